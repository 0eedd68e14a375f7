//! The client of one agent's port, for logs, exec and volume data. Its requests have no timeout and
//! are not retried, because they may stream for hours.

use std::io;

use bytes::Bytes;
use client::{Transport, root_cause};
use http_body_util::StreamBody;
use hyper::body::Frame;
use reqwest::{Body, Method, RequestBuilder, Response, StatusCode};
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use super::{Client, Credential, error};
use crate::exit::{DETAIL_INDENT, Failure};

/// Number of chunks that a streamed request body buffers.
const CHUNKS_MAX: usize = 4;

/// The settings in which agents' ports differ from the masters'.
#[derive(Debug, Clone, Default)]
pub(crate) struct AgentSettings {
    pub(crate) credential: Option<Credential>,
    /// Whether agents serve HTTP although the masters use TLS.
    pub(crate) is_plaintext: bool,
}

/// A client of one agent.
#[derive(Debug, Clone)]
pub(crate) struct AgentClient {
    transport: Transport,
    address: String,
    /// Scheme and address.
    base: String,
}

impl Client {
    /// Asks the leader for an agent's address and returns a client for it.
    pub(crate) async fn agent(&mut self, agent_id: &str) -> Result<AgentClient, Failure> {
        let address = &self.get(schema::routes::get_agent(agent_id)).await?.value.address;
        Ok(self.agent_at(address))
    }

    /// Returns a client for the agent at `host:port`.
    pub(crate) fn agent_at(&self, address: &str) -> AgentClient {
        let mut transport = self.api.transport().clone();
        if let Some(credential) = &self.agents.credential {
            transport = transport.with_credential(credential.clone());
        }
        let base = if self.agents.is_plaintext {
            format!("http://{address}")
        } else {
            transport.url(address, "")
        };
        AgentClient { transport, address: address.to_owned(), base }
    }
}

impl AgentClient {
    /// Starts a request for a path with query, with the caller's credential.
    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.transport.builder(method, &format!("{}{path}", self.base))
    }

    /// Sends a request and returns its response if the status is a success.
    pub(crate) async fn send(&self, request: RequestBuilder) -> Result<Response, Failure> {
        // The connect timeout must not cover the lookup. If that fails, so does the request.
        drop(tls::connect::resolve(&self.address).await);
        self.check(request.send().await.map_err(|error| self.failure(&error))?).await
    }

    /// Turns an error status into a failure.
    pub(crate) async fn check(&self, response: Response) -> Result<Response, Failure> {
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = response.bytes().await.unwrap_or_default();
        if status == StatusCode::UNAUTHORIZED {
            return Err(Failure::Refused(format!(
                "agent {}: {}\n{DETAIL_INDENT}next: if the agents have other credentials than the \
                 masters, pass --agent-credential",
                self.base,
                error::text(status, &body)
            )));
        }
        Err(error::failure(status, &body))
    }

    /// Describes a failed connection, or a response body that broke off.
    pub(crate) fn failure(&self, error: &reqwest::Error) -> Failure {
        let mut cause = root_cause(error);
        // This is how rustls describes any connection that its peer has dropped.
        if cause.contains("close_notify") {
            cause = "it closed the connection; it has stopped, or your access was revoked".into();
        }
        let text = format!("agent {}: {cause}", self.base);
        if tls::reason(error).is_some() {
            let hint = "see `holdfast doctor`; if agents have no TLS, pass --agent-plaintext";
            return Failure::Refused(format!("{text}\n{DETAIL_INDENT}next: {hint}"));
        }
        Failure::Refused(text)
    }
}

/// Returns a request body that streams what is sent to the channel. Dropping the sender ends the
/// body; sending an error aborts the request.
pub(crate) fn streamed_body() -> (mpsc::Sender<io::Result<Bytes>>, Body) {
    let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
    let frames = ReceiverStream::new(chunks).map(|chunk: io::Result<Bytes>| chunk.map(Frame::data));
    (sender, Body::wrap(StreamBody::new(frames)))
}
