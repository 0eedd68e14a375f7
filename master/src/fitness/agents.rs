//! Sends requests to the agents' ports, and probes the paths to and from a sample of the agents.

use std::cmp::Reverse;
use std::time::Duration;

use client::{Method, Request, Response, SendError, Transport};
use futures::future::{BoxFuture, join_all};
use http::StatusCode;
use proto::convert::agent::{NO_SESSION, PROBE_PATH};
use tls::Tls;
use tokio::time::timeout;

use super::report::{Link, Outcome};
use crate::config::Address;
use crate::leader::View;
use crate::state::{Agent, Presence};

/// The number of agents that are probed.
const SAMPLE_MAX: usize = 4;
pub(super) const BODY_BYTES_MAX: usize = 1024;

/// Asks the agent at the first address to connect to the master at the second. A simulation uses it
/// in place of HTTP.
pub type AskAgent = fn(&str, &str) -> BoxFuture<'static, Result<Response, SendError>>;

/// Sends requests that need no credentials and contain nothing secret.
#[derive(Clone)]
pub(crate) struct AgentClient {
    preferred: Transport,
    plain: Transport,
    timeout: Duration,
}

impl AgentClient {
    pub(crate) fn new(tls: Option<&Tls>, timeout: Duration) -> Option<Self> {
        let transport = |tls| {
            Some(Transport::bounded(tls, timeout, BODY_BYTES_MAX).ok()?.with_timeout(timeout))
        };
        Some(Self { preferred: transport(tls)?, plain: transport(None)?, timeout })
    }

    pub(crate) fn address(agent: &Agent) -> Option<String> {
        let address = Address { host: agent.info.host.clone(), port: agent.info.port }.to_string();
        // The agent has chosen its host, which must not add a path to the URL.
        (!address.contains(['/', '\\', '?', '#', '@'])).then_some(address)
    }

    pub(crate) async fn send(&self, to: &str, request: &Request) -> Result<Response, SendError> {
        match self.preferred.send(to, request).await {
            // An agent without a certificate serves plain HTTP. Any other rejects that with 400.
            Err(error @ SendError::Invalid(_)) => {
                let response = self.plain.send(to, request).await.ok();
                response.filter(|it| it.status != StatusCode::BAD_REQUEST).ok_or(error)
            }
            result => result,
        }
    }

    /// Asks each agent, given by id and address, to connect back to `master`.
    pub(super) async fn probe(&self, agents: &[(String, String)], master: &str) -> Vec<Outcome> {
        let request = Request::new(Method::POST, PROBE_PATH).query([("master", master)]);
        probe_with(agents, master, self.timeout, |to| self.send(to, &request)).await
    }
}

/// Like [`AgentClient::probe`]. `ask` sends the request to an address.
pub(super) async fn probe_with<'a, F: Future<Output = Result<Response, SendError>>>(
    agents: &'a [(String, String)],
    master: &str,
    limit: Duration,
    ask: impl Fn(&'a str) -> F,
) -> Vec<Outcome> {
    // The transport's timeout does not cover the lookup of a name.
    let sent: Vec<_> = agents.iter().map(|(_, to)| timeout(limit, ask(to))).collect();
    let mut outcomes = Vec::new();
    for (result, (id, address)) in join_all(sent).await.into_iter().zip(agents) {
        let result = result.unwrap_or_else(|_| Err(SendError::NoResponse("timed out".into())));
        let error = result.as_ref().err().map(|error| format!("{address}: {error}"));
        outcomes.push((Link::ToAgent(id.clone()), error));
        let Ok(response) = result else { continue };
        // The leader notices a silent session much later than the agent does.
        let lost = response.header(NO_SESSION).map(|_| "the agent has none".to_owned());
        outcomes.extend(lost.map(|error| (Link::Session(id.clone()), Some(error))));
        let error = match response.status {
            StatusCode::NO_CONTENT => None,
            StatusCode::BAD_GATEWAY => {
                Some(format!("{master}: {}", String::from_utf8_lossy(&response.body)))
            }
            // It runs an earlier release, is recovering, or does not know this member yet.
            _ => continue,
        };
        outcomes.push((Link::FromAgent(id.clone()), error));
    }
    outcomes
}

/// Chooses the same agents on every master, so that their outcomes can be compared.
pub(super) fn sample(view: &View) -> Vec<&Agent> {
    lowest(view.state.agents().filter_map(|agent| {
        // Absent agents count too, because the leader may be the reason for their absence.
        let absence = match &agent.presence {
            Presence::Present | Presence::Away(_) => None,
            Presence::Unreachable { since } => Some(Reverse(*since)),
            Presence::Unregistered { .. } => return None,
        };
        Some(((absence, hash(agent.id.as_str())), agent))
    }))
}

/// Spreads the sample over old and new agents. Unlike the standard hasher, it is the same in all
/// builds.
fn hash(id: &str) -> u64 {
    let mix = |sum: u64, byte| sum.rotate_left(5) ^ u64::from(byte);
    id.bytes().fold(0, |sum, byte: u8| mix(sum, byte).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn lowest<K: Ord, T>(all: impl Iterator<Item = (K, T)>) -> Vec<T> {
    let mut kept: Vec<(K, T)> = Vec::new();
    for entry in all {
        kept.insert(kept.partition_point(|it| it.0 <= entry.0), entry);
        kept.truncate(SAMPLE_MAX);
    }
    kept.into_iter().map(|(_, value)| value).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Probes a fleet whose agents all give one status. Returns the outcomes and the connections.
    async fn round(agents: usize, status: u16) -> (Vec<Outcome>, usize) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let connections = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                counter.fetch_add(1, Ordering::Relaxed);
                let mut lines = BufReader::new(&mut stream).lines();
                while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
                let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n");
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        let ids = (0..agents).map(|number| format!("c-S{number}"));
        let sample = lowest(ids.map(|id| (hash(&id), (id, address.clone()))));
        let client = AgentClient::new(None, Duration::from_secs(60)).unwrap();
        (client.probe(&sample, "m:1").await, connections.load(Ordering::Relaxed))
    }

    #[tokio::test]
    async fn traffic_does_not_grow_with_the_number_of_agents() {
        for (agents, expected) in [(0, 0), (3, 3), (10, 4), (50_000, 4)] {
            let (outcomes, connections) = round(agents, 204).await;
            assert_eq!((outcomes.len(), connections), (2 * expected, expected));
        }
    }

    #[tokio::test]
    async fn only_an_attempt_of_the_agent_is_evidence_of_the_path_back() {
        for (status, expected) in [(204, Some(true)), (502, Some(false)), (401, None), (404, None)]
        {
            let (outcomes, _) = round(1, status).await;
            assert_eq!(outcomes[0], (Link::ToAgent("c-S0".to_owned()), None));
            assert_eq!(outcomes.get(1).map(|(_, error)| error.is_none()), expected, "{status}");
        }
    }
}
