//! A process' copy of the principals that are created at run time and of the rotated secrets, and
//! the end of open requests at a revocation.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use agent_protocol::account::{Account, Accounts, FileSecret, Rights};
use agent_protocol::rotated::{AGENT_PREFIX, RotatedSecrets};
use arc_swap::ArcSwapOption;
use axum::body::{Body, Bytes, HttpBody};
use axum::response::Response;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use hyper::body::Frame;
use resources::types::id::Principal;
use resources::types::role::Role;
use subtle::ConstantTimeEq as _;
use tokio::sync::watch;

use super::acls::Acls;
use super::authn::parse_basic;
use super::credentials::{Credentials, digest};

/// The error of a request that a revocation has ended.
pub const REVOKED: &str = "the credential was revoked";

/// Returns the stored form of a secret.
#[must_use]
pub fn secret_digest(secret: &str) -> String {
    hex::encode(digest(secret))
}

/// The current accounts. Clones share them. A principal in the process' credentials file hides an
/// account of the same name, unless that has taken it over.
#[derive(Debug, Clone, Default)]
pub struct Principals {
    accounts: watch::Sender<Arc<Accounts>>,
    file: Arc<Credentials>,
    /// On an agent, the masters' rules on who may run as which user.
    pub(super) run_rules: Arc<ArcSwapOption<Acls>>,
}

impl Principals {
    pub(super) fn new(file: Arc<Credentials>, accounts: Arc<Accounts>) -> Self {
        Self { accounts: watch::Sender::new(accounts), file, run_rules: Arc::default() }
    }

    /// Returns the accounts.
    #[must_use]
    pub fn accounts(&self) -> Arc<Accounts> {
        Arc::clone(&self.accounts.borrow())
    }

    /// Replaces the accounts. A rotated secret gives way only to a later one.
    pub fn replace(&self, accounts: &Arc<Accounts>) {
        self.accounts.send_modify(|own| {
            let old = std::mem::replace(own, Arc::clone(accounts));
            take_later(own, &old.rotated);
        });
    }

    /// Takes the rotated secrets that are later than the current ones.
    pub fn add_rotated(&self, rotated: &RotatedSecrets) {
        self.accounts.send_if_modified(|own| take_later(own, rotated));
    }

    /// Returns whether a role is that of a team.
    #[must_use]
    pub fn is_team_role(&self, role: &Role) -> bool {
        self.accounts.borrow().team_roles().contains(role)
    }

    /// Replaces the masters' rules by a result of [`Acls::run_rules`], or by none if it is empty.
    pub fn replace_run_rules(&self, text: &str) {
        self.run_rules.store(Acls::parse(text).ok().map(Arc::new));
    }

    /// Returns the users that the tasks of a team's role must not run as, under any name.
    #[must_use]
    pub fn foreign_users(&self, role: &Role) -> Vec<String> {
        let accounts = self.accounts.borrow();
        if accounts.teams.is_empty() || !accounts.team_roles().contains(role) {
            return Vec::new();
        }
        accounts.teams.others(role).flat_map(|(_, team)| team.users.iter().cloned()).collect()
    }

    /// Subscribes to the accounts.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<Accounts>> {
        self.accounts.subscribe()
    }

    /// Returns the process' credentials file.
    #[must_use]
    pub const fn file(&self) -> &Arc<Credentials> {
        &self.file
    }

    pub(super) fn is_empty(&self) -> bool {
        self.accounts.borrow().by_name.is_empty()
    }

    pub(super) fn read<T>(
        &self,
        name: &Principal,
        read: impl FnOnce(&Accounts, &Account) -> T,
    ) -> Option<T> {
        let accounts = self.accounts.borrow();
        let account = accounts.by_name.get(name)?;
        (account.file_secret.is_some() || !self.file.contains(name))
            .then(|| read(&accounts, account))
    }

    /// Returns whether a principal's entry in the credentials file no longer counts.
    #[must_use]
    pub fn is_revoked_in_file(&self, name: &Principal) -> bool {
        self.is_rotated(name)
            || self.read(name, |_, account| account.file_secret) == Some(Some(FileSecret::Revoked))
    }

    /// Returns whether a rotation has retired a principal's secret in the credentials file.
    #[must_use]
    pub fn is_rotated(&self, name: &Principal) -> bool {
        self.accounts.borrow().rotated.retiring(name).is_some() && self.file.contains(name)
    }

    /// Returns the digest of a principal's secret, if the cluster keeps that secret.
    fn stored_digest(&self, name: &Principal) -> Option<String> {
        self.read(name, |_, account| account.digest.clone()).unwrap_or_else(|| {
            // Agents get no new secret, because they are identified by their certificates.
            let has_one = self.file.contains(name) && !name.as_str().starts_with(AGENT_PREFIX);
            self.accounts
                .borrow()
                .rotated
                .0
                .get(name)
                .filter(|_| has_one)
                .map(|it| it.digest.clone())
        })
    }

    /// Returns the revocation of a principal's current secret, also of one in the file.
    #[must_use]
    pub fn revocation_of(&self, name: &Principal) -> Revocation {
        let presented =
            self.stored_digest(name).and_then(|it| hex::decode(it).ok()?.try_into().ok());
        Revocation { principals: self.clone(), name: name.clone(), presented }
    }

    /// Returns the rights of an account, or `None` if the ACLs govern the principal.
    #[must_use]
    pub fn rights(&self, name: Option<&Principal>) -> Option<Rights> {
        self.read(name?, |_, account| account.rights.clone())
    }

    /// Returns whether the masters refuse a principal until their restore is finished.
    #[must_use]
    pub fn is_suspended(&self, name: &Principal) -> bool {
        self.read(name, Accounts::is_suspended) == Some(true)
    }

    pub(super) fn accepts(&self, name: &Principal, presented: &[u8; 32]) -> bool {
        let matches = |it: String| it.as_bytes().ct_eq(hex::encode(presented).as_bytes()).into();
        self.stored_digest(name).is_some_and(matches)
    }

    /// Returns whether an `Authorization` header has a secret that was rotated or deleted.
    #[must_use]
    pub fn is_revoked(&self, authorization: Option<&str>) -> bool {
        let presented = authorization.and_then(parse_basic).map(|it| secret_digest(&it.1));
        presented.is_some_and(|it| self.accounts.borrow().revoked.contains(&it))
    }

    /// Returns the revocation of a request's credential, if that names a known principal.
    #[must_use]
    pub fn revocation(&self, headers: &HeaderMap) -> Option<Revocation> {
        let (name, secret) = parse_basic(headers.get(AUTHORIZATION)?.to_str().ok()?)?;
        let name = Principal::new(name);
        let is_known = self.file.contains(&name) || self.read(&name, |_, _| ()).is_some();
        let presented = Some(digest(&secret));
        is_known.then(|| Revocation { principals: self.clone(), name, presented })
    }
}

/// Returns whether any secret was later. Otherwise the accounts stay shared.
fn take_later(accounts: &mut Arc<Accounts>, rotated: &RotatedSecrets) -> bool {
    let is_later = rotated.later_than(&accounts.rotated).next().is_some();
    if is_later {
        Arc::make_mut(accounts).rotated.merge(rotated);
    }
    is_later
}

/// The moment at which a credential stops being valid.
#[derive(Debug, Clone)]
pub struct Revocation {
    principals: Principals,
    name: Principal,
    /// `None` for a secret in the credentials file.
    presented: Option<[u8; 32]>,
}

impl Revocation {
    /// Returns whether the credential is still valid.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        let Self { principals, name, presented } = self;
        presented.is_some_and(|it| principals.accepts(name, &it))
            || principals.file.contains(name) && !principals.is_revoked_in_file(name)
    }

    /// Waits until the credential is invalid.
    pub async fn wait(self) {
        let mut changes = self.principals.subscribe();
        while self.is_pending() && changes.changed().await.is_ok() {}
    }

    /// Makes a streamed response fail at the revocation, if there is one.
    #[must_use]
    pub fn limit(revocation: Option<Self>, response: Response) -> Response {
        match revocation.filter(|_| response.body().size_hint().exact().is_none()) {
            Some(it) => response.map(|body| Body::new(Revocable(Some((body, it.wait().boxed()))))),
            None => response,
        }
    }
}

/// A body with its revocation, until that happens.
struct Revocable(Option<(Body, BoxFuture<'static, ()>)>);

impl HttpBody for Revocable {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Some((body, revocation)) = &mut self.0 else { return Poll::Ready(None) };
        if revocation.poll_unpin(context).is_pending() {
            return Pin::new(body).poll_frame(context);
        }
        self.0 = None;
        // A clean end would make a truncated export or log look complete.
        Poll::Ready(Some(Err(axum::Error::new(io::Error::other(REVOKED)))))
    }
}
