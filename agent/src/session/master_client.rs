//! Sends single HTTP requests to the leading master, on connections of their own.

use std::collections::VecDeque;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::LOCATION;
use axum::http::{HeaderMap, Request, Response, StatusCode};
use tls::Tls;
use tokio::time::timeout;
use tower::ServiceExt as _;

use super::leader_finder::Timeouts;
use super::pool::ConnectionPool;
use crate::config::{Address, Config};

const TIMEOUTS: Timeouts =
    Timeouts { connect: Duration::from_secs(2), response: Duration::from_secs(5) };
/// The maximum number of masters that are tried, including the targets of redirects.
const ATTEMPTS_MAX: usize = 16;
/// The maximum size of a response.
const BODY_BYTES_MAX: usize = 64 << 10;

/// The addresses and the TLS settings with which the agent reaches its masters.
#[derive(Debug, Clone, Default)]
pub(crate) struct MasterClient {
    configured: Vec<Address>,
    tls: Option<Tls>,
}

impl MasterClient {
    pub(crate) fn new(config: &Config) -> Self {
        let tls = config.identity.as_ref().map(|identity| identity.tls.clone());
        Self { configured: config.masters.clone(), tls }
    }

    /// POSTs an empty body and returns the leader's response. `learned` are the masters that the
    /// cluster has listed. The error describes the last attempt.
    pub(crate) async fn post(
        &self,
        learned: &[String],
        path: &str,
        headers: &HeaderMap,
    ) -> Result<Response<String>, String> {
        let learned = learned.iter().filter_map(|address| address.parse().ok());
        let mut masters: VecDeque<Address> = learned.chain(self.configured.clone()).collect();
        let mut failure = "no master is known".to_owned();
        for _ in 0..ATTEMPTS_MAX {
            let Some(master) = masters.pop_front() else { break };
            let limit = TIMEOUTS.connect + TIMEOUTS.response;
            let reason = match timeout(limit, self.attempt(&master, path, headers)).await {
                Ok(Ok(response)) if response.status() == StatusCode::TEMPORARY_REDIRECT => {
                    redirect_target(&response).into_iter().for_each(|it| masters.push_front(it));
                    "not the leader".to_owned()
                }
                Ok(Ok(response)) if response.status().is_server_error() => response.into_body(),
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(reason)) => reason,
                Err(_) => format!("no answer within {} s", limit.as_secs()),
            };
            failure = format!("{master}: {reason}");
        }
        Err(failure)
    }

    async fn attempt(
        &self,
        master: &Address,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<Response<String>, String> {
        let pool = self.tls.clone().map_or_else(ConnectionPool::default, ConnectionPool::with_tls);
        let (_, channel) = pool.get(master, TIMEOUTS).await.map_err(|_| "cannot connect")?;
        let request = Request::post(path).body(tonic::body::Body::empty());
        let mut request = request.map_err(|error| error.to_string())?;
        request.headers_mut().clone_from(headers);
        let response = channel.oneshot(request).await;
        let (head, body) = response.map_err(|error| error.to_string())?.into_parts();
        let body = to_bytes(Body::new(body), BODY_BYTES_MAX).await.map_err(|it| it.to_string())?;
        Ok(Response::from_parts(head, String::from_utf8_lossy(&body).into_owned()))
    }
}

fn redirect_target(response: &Response<String>) -> Option<Address> {
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    location.split_once("//")?.1.split('/').next()?.parse().ok()
}
