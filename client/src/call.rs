//! Typed calls of the declared routes, and their replies.

use std::marker::PhantomData;
use std::ops::Deref;
use std::time::Duration;

use reqwest::{Method, StatusCode};
use schema::routes::{Endpoint, Route};
use schema::{ApplyResult, DryRun, ServiceResponse, TransactionResponse};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::Error;
use crate::leader::Client;
use crate::request::Request;
use crate::response::Response;

/// Entries per page, which bounds the size of each response.
const PAGE_SIZE: &str = "10000";
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(3600);
/// The time for which the leader holds the response to a membership change.
const MEMBERSHIP_WAIT: Duration = Duration::from_secs(25);

/// A prepared call. It returns `T`, and its dry run returns `P`.
#[derive(Debug)]
#[must_use = "a call does nothing until `send` or `dry_run`"]
pub struct Call<'a, T, P = DryRun> {
    client: &'a Client,
    request: Request,
    types: PhantomData<fn() -> (T, P)>,
}

impl<T: DeserializeOwned, P: DeserializeOwned> Call<'_, T, P> {
    /// Changes the request.
    pub fn map(self, change: impl FnOnce(Request) -> Request) -> Self {
        Self { request: change(self.request), ..self }
    }

    fn flag(self, name: &str) -> Self {
        self.map(|request| request.query([(name, "true")]))
    }

    fn checkpointed(self, timeout: Duration) -> Self {
        let text = format!("{}ms", timeout.as_millis());
        self.map(|it| {
            it.query([("wait", "checkpointed"), ("timeout", text.as_str())]).may_take(timeout)
        })
    }

    /// Replaces the idempotency key, so that a later call can repeat this one within 5 minutes.
    pub fn key(self, key: &str) -> Self {
        self.map(|request| request.key(key))
    }

    /// Requires this `resource_version` of the agent. Cluster-wide calls refuse it.
    pub fn if_version(self, version: u64) -> Self {
        self.map(|request| request.if_version(version))
    }

    /// Overrides the call's safety check, if it has one.
    pub fn force(self) -> Self {
        self.flag("force")
    }

    /// Executes the call at most once.
    ///
    /// # Errors
    /// The variant says whether the call may have been executed.
    pub async fn send(self) -> Result<T, Error> {
        Ok(self.reply().await?.value)
    }

    /// Like [`Self::send`], and also returns the response as it was sent.
    pub async fn reply(self) -> Result<Reply<T>, Error> {
        Reply::decode(self.client.send(self.request).await?)
    }

    /// Like [`Self::reply`], but returns `None` on 404.
    pub async fn find(self) -> Result<Option<Reply<T>>, Error> {
        match self.reply().await {
            Err(Error::Refused(response)) if response.status == StatusCode::NOT_FOUND => Ok(None),
            result => result.map(Some),
        }
    }

    /// Authorizes and checks the call without executing it.
    ///
    /// # Errors
    /// Fails if the call is refused, unless `P` lists failing checks.
    pub async fn dry_run(self) -> Result<P, Error> {
        Ok(self.preview().await?.value)
    }

    /// Like [`Self::dry_run`], and also returns the response as it was sent.
    pub async fn preview(self) -> Result<Reply<P>, Error> {
        let request = self.request.query([("dry_run", "true")]).read_only();
        Reply::decode(self.client.send(request).await?)
    }
}

impl Call<'_, ApplyResult, ApplyResult> {
    /// Returns only once the items are on the agents' disks. If that takes longer than `timeout`,
    /// the error is [`Error::Unknown`] with the reason `WaitTimeout`, and the change stays pending.
    pub fn wait_for_agents(self, timeout: Duration) -> Self {
        self.checkpointed(timeout)
    }

    /// Confirms a smaller volume, or the removal of an item.
    pub fn allow_data_loss(self) -> Self {
        self.flag("allow_data_loss")
    }
}

impl Call<'_, TransactionResponse> {
    /// Returns only once the change is on the agents' disks. If that takes longer than `timeout`,
    /// the error is [`Error::Unknown`] with the reason `WaitTimeout`, and the change stays pending.
    pub fn wait_for_agents(self, timeout: Duration) -> Self {
        self.checkpointed(timeout)
    }
}

impl Call<'_, schema::ServiceResponses, schema::ServiceResponses> {
    /// Confirms updates that give up the data of volumes.
    pub fn allow_data_loss(self) -> Self {
        self.flag("allow_data_loss")
    }
}

impl Call<'_, ServiceResponse, ServiceResponse> {
    /// Confirms an update that gives up the data of volumes.
    pub fn allow_data_loss(self) -> Self {
        self.flag("allow_data_loss")
    }

    /// Makes a deletion move the service's volumes to the trash.
    pub fn delete_volumes(self) -> Self {
        self.flag("delete_volumes")
    }
}

impl<E: DeserializeOwned> Call<'_, Vec<E>> {
    /// Reads all pages of a list. The body of the reply has the entries of all of them.
    pub async fn pages(self) -> Result<Reply<Vec<E>>, Error> {
        let client = self.client;
        let mut all = self.map(|it| it.query([("limit", PAGE_SIZE)])).reply().await?;
        while let Some(next) = all.response.next_page().map(Request::get) {
            let page = Reply::<Vec<E>>::decode(client.send(next).await?)?;
            // Both bodies were decoded as arrays, so they have brackets to cut off.
            let (head, tail) = (all.response.body.trim_ascii(), page.response.body.trim_ascii());
            let comma = if all.is_empty() || page.is_empty() { "" } else { "," };
            let body = [&head[..head.len() - 1], comma.as_bytes(), &tail[1..]].concat().into();
            all.value.extend(page.value);
            all.response = Response { body, ..page.response };
        }
        Ok(all)
    }
}

/// A decoded response.
#[derive(Debug)]
pub struct Reply<T> {
    /// The fields that this version knows.
    pub value: T,
    /// The response as it was sent.
    pub response: Response,
}

impl<T: DeserializeOwned> Reply<T> {
    /// Decodes a response, whatever its status. An empty body counts as `{}`.
    pub fn decode(response: Response) -> Result<Self, Error> {
        let body = if response.body.is_empty() { b"{}".as_slice() } else { &response.body[..] };
        Ok(Self { value: serde_json::from_slice(body)?, response })
    }
}

impl<T> Reply<T> {
    /// Returns the body with the keys and states that this version does not know, or null if empty.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.response.body).unwrap_or_default()
    }
}

impl<E> Reply<Vec<E>> {
    /// Pairs each entry with its JSON.
    #[must_use]
    pub fn entries(self) -> Vec<(E, Value)> {
        let raw: Vec<Value> = serde_json::from_slice(&self.response.body).unwrap_or_default();
        self.value.into_iter().zip(raw).collect()
    }
}

impl<T> Deref for Reply<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T, P> From<Endpoint<T, P>> for Request {
    fn from(endpoint: Endpoint<T, P>) -> Self {
        let method = endpoint.route.declaration().method.parse().expect("a declared method");
        let body = endpoint.body.map(Into::into);
        let request = Self { body, ..Self::new(method, &endpoint.path) };
        match endpoint.route {
            Route::GetSnapshot => request.may_take(DOWNLOAD_TIMEOUT),
            Route::AddServer
            | Route::PromoteServer
            | Route::RemoveServer
            | Route::ReplaceServer
            | Route::TransferLeader => request.random_key().may_take(MEMBERSHIP_WAIT),
            // A lost ticket expires unused, so a repeat is harmless.
            Route::IssueVolumeTicket => request.read_only(),
            // A repeat is rejected even with a key; that of the first only up to release 0.4.0.
            Route::ReconcileAgent | Route::RedeemVolumeTicket => request,
            _ if request.is_read => request,
            _ => request.random_key(),
        }
    }
}

impl Client {
    /// Prepares a call of a declared route. A write gets a random idempotency key.
    pub fn call<T, P>(&self, endpoint: Endpoint<T, P>) -> Call<'_, T, P> {
        self.request(endpoint.into())
    }

    /// Prepares a call of any path.
    pub fn request<T, P>(&self, request: Request) -> Call<'_, T, P> {
        let is_stale = self.allows_stale && request.method == Method::GET;
        let request = request.query(is_stale.then_some(("consistency", "stale")));
        Call { client: self, request, types: PhantomData }
    }
}
