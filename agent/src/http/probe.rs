//! Connects back to a master that tests whether agents could reach it. Anyone can ask, so the agent
//! connects only to the members that the cluster has listed, and limits the rate.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use client::{Request, Transport};
use futures::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::Mutex;
use proto::convert::agent::NO_SESSION;
use tls::Tls;
use tokio::time::Instant;

use super::{Server, method_not_allowed, plain, ready_driver, recovering};

/// The time within which requests for one master share a connection.
const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(2);

type Attempt = Shared<BoxFuture<'static, Result<(), String>>>;

/// The latest attempt for each member, with its start.
#[derive(Debug, Default)]
pub(crate) struct Probes(Mutex<BTreeMap<String, (Instant, Attempt)>>);

impl Probes {
    /// Runs `connect` or joins a recent attempt, unless `master` is not among `members`.
    fn attempt(
        &self,
        master: &str,
        members: &[String],
        connect: impl Future<Output = Result<(), String>> + Send + 'static,
    ) -> Option<Attempt> {
        let member = members.iter().find(|member| *member == master)?;
        let mut recent = self.0.lock();
        recent.retain(|_, (started, _)| started.elapsed() < INTERVAL);
        let (_, attempt) = recent.entry(member.clone()).or_insert_with(|| {
            let attempt = connect.boxed().shared();
            // The connection must close even if the caller has gone.
            tokio::spawn(attempt.clone());
            (Instant::now(), attempt)
        });
        Some(attempt.clone())
    }
}

pub(super) async fn serve(server: &Server, method: &Method, query: Option<&str>) -> Response {
    if method != Method::POST {
        return method_not_allowed(method);
    }
    let query = edge::form::parse(query.unwrap_or_default()).unwrap_or_default();
    let Some(master) = query.get("master") else {
        return plain(StatusCode::BAD_REQUEST, "Expecting 'master=host:port' in the query");
    };
    let Some(driver) = ready_driver(server) else { return recovering() };
    let connect = connect(master.clone(), server.masters.tls().cloned());
    let Some(attempt) = server.probes.attempt(master, &driver.masters(), connect) else {
        return plain(StatusCode::FORBIDDEN, "'master' is not a member that this agent knows");
    };
    match attempt.await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(error) => {
            let is_lost = driver.view().await.is_some_and(|view| !view.is_registered);
            (StatusCode::BAD_GATEWAY, is_lost.then_some([(NO_SESSION, "1")]), error).into_response()
        }
    }
}

async fn connect(master: String, tls: Option<Tls>) -> Result<(), String> {
    let transport = Transport::bounded(tls.as_ref(), TIMEOUT, 0).map_err(|it| it.to_string())?;
    let response = transport.with_timeout(TIMEOUT).send(&master, &Request::get("/health")).await;
    match response.map_err(|error| error.to_string())?.status {
        StatusCode::OK => Ok(()),
        status => Err(format!("it responded with {status}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_members_are_probed_and_at_a_limited_rate() {
        let (probes, members) = (Probes::default(), ["a:1", "b:1"].map(str::to_owned));
        let ask = async |master: &str, label: &str| {
            probes.attempt(master, &members, std::future::ready(Err(label.to_owned())))?.await.err()
        };
        for stranger in ["", "a:2", "a:1/x", "a:1@c:1"] {
            assert_eq!(ask(stranger, "never").await, None);
        }
        assert_eq!(ask("a:1", "first").await.unwrap(), "first");
        assert_eq!(ask("a:1", "second").await.unwrap(), "first");
        assert_eq!(ask("b:1", "other").await.unwrap(), "other");
        tokio::time::advance(INTERVAL).await;
        assert_eq!(ask("a:1", "third").await.unwrap(), "third");
    }
}
