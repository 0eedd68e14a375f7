//! The gRPC service for agents. It authenticates a session and passes messages between the stream
//! and the leader without interpreting them.
//!
//! - `admission.rs`: authentication and authorization
//! - `frames.rs`: gRPC message framing, with a limit of 16 MiB per message
//! - `names/`: the stream of DNS names beside a session
//! - `queue.rs`: staggers reconnects after a failover
//! - `record.rs`: serves an agent that rebuilds its checkpoint

mod admission;
mod frames;
pub(crate) mod names;
mod queue;
mod record;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use agent_protocol::message::AgentMessage;
use agent_protocol::rivals::Sighting;
use axum::body::Body;
use bytes::Bytes;
use edge::version::Release;
use futures::Stream;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response};
use hyper::body::Body as _;
use proto::convert::agent::{
    ACCEPTS_HEARTBEATS, ACCEPTS_USAGE, LABEL, MASTER_HOSTNAME, RELEASE, SIGHTING, TERM,
};
use proto::holdfast::agent::AgentEnvelope;
use proto::holdfast::agent::agent_service_server::SERVICE_NAME;
use resources::types::id::{Principal, Term};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::server::NamedService;
use tonic::{Code, Extensions, Status};

use self::admission::Admission;
use self::frames::{Inbound, Outbound};
use self::queue::{ReconnectQueue, ReconnectSlot};
use super::secrets::{SessionToken, Tokens};
use crate::api::request::ClientCertified;
use crate::api::request::audit_buffer::AuditBuffer;
use crate::api::request::refusals::{Attempt, Refusals};
use crate::api::request::releases::{self, Releases};
use crate::api::request::returns::Returns;
use crate::config::Config;
use crate::leader::{Handle, Leadership};
use crate::state::command::SourceAddr;

/// The one method of the service.
const SESSION_PATH: &str = "/holdfast.agent.AgentService/Session";
/// How long a session request waits for a leader. Well below the agent's own timeout.
const LEADER_WAIT_MAX: Duration = Duration::from_millis(250);
/// The metadata key with which a follower returns the leader's address.
pub(crate) const LEADER: &str = "holdfast-leader";

/// The metadata key for the agent's reconnect delay after it loses this session, in milliseconds.
const RECONNECT_DELAY_KEY: &str = "holdfast-return-after-ms";
/// The metadata key that tells an agent to open the stream of names.
const SERVES_NAMES_KEY: &str = "holdfast-serves-names";

/// `holdfast.agent.AgentService`, on which agents open their sessions.
pub(crate) struct AgentGrpcService {
    handle: Handle,
    admission: Arc<Admission>,
    refusals: Arc<Refusals>,
    releases: Arc<Releases>,
    queue: Arc<ReconnectQueue>,
    hostname: Option<HeaderValue>,
    pub(crate) tokens: Tokens,
}

impl NamedService for AgentGrpcService {
    const NAME: &'static str = SERVICE_NAME;
}

impl AgentGrpcService {
    pub(crate) fn new(
        handle: Handle,
        config: &Config,
        audit_buffer: Arc<AuditBuffer>,
        returns: Arc<Returns>,
        refusals: Arc<Refusals>,
        releases: Arc<Releases>,
    ) -> Self {
        Self {
            admission: Arc::new(Admission::new(handle.clone(), config, audit_buffer, returns)),
            handle,
            refusals,
            releases,
            tokens: Tokens::default(),
            queue: ReconnectQueue::new(config.agent_ping_timeout),
            hostname: HeaderValue::from_str(&config.description.hostname)
                .ok()
                .filter(|name| name != config.advertise.host()),
        }
    }

    /// Returns the service for names, which admits the same agents.
    pub(crate) fn name_service(&self) -> names::NameGrpcService {
        names::NameGrpcService::new(self.handle.clone(), Arc::clone(&self.admission))
    }

    /// Handles a call to the service.
    pub(crate) async fn handle_request(&self, request: Request<Body>) -> Response<Body> {
        match request.uri().path() {
            SESSION_PATH => self.session(request).await.unwrap_or_else(Status::into_http),
            _ => Status::unimplemented("").into_http(),
        }
    }

    async fn session(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let token = SessionToken::of(request.headers(), &self.tokens);
        let (head, body) = request.into_parts();
        let source = source(&head.extensions);
        let certified = head.extensions.get::<ClientCertified>().cloned();
        let sighting = head.headers.get(SIGHTING).map(parse_sighting);
        let release = head.headers.get(RELEASE).and_then(|it| Release::of(it.to_str().ok()?));
        let header = authorization(&MetadataMap::from_headers(head.headers))?;
        let attempt = Attempt::new(&self.refusals, &source);
        let identity = self.admission.identify(&source, certified.as_ref(), header.as_deref());
        let principal = identity.await.inspect_err(|status| {
            if status.code() != Code::Unavailable {
                attempt.refuse(status.message());
            }
        })?;
        let leading = self.check_leader().await;
        let label = self.handle.label().and_then(|it| HeaderValue::try_from(it.to_string()).ok());
        let term = leading.map_err(|status| with_label(status, label.as_ref()))?;
        // An agent would take a leader without a label for one of an earlier release.
        let label = label.ok_or_else(|| Status::unavailable("a new incarnation is starting"))?;
        if let Some(sighting) = sighting.transpose()? {
            let (admission, id) = (&self.admission, &sighting.checkpoint_id);
            admission.check_not_revoked(&source, certified.as_ref())?;
            admission.check_owner(&source, principal.as_ref(), id)?;
            self.handle.report_sighting(sighting).await;
        }
        let (close_status, close_receiver) = oneshot::channel();
        let slot = self.queue.join();
        let wait_ms = slot.wait_ms();
        let reader = Box::pin(Reader {
            body,
            inbound: Inbound::default(),
            principal: principal.clone(),
            certified,
            source: source.clone(),
            admission: Arc::clone(&self.admission),
            attempt: Arc::clone(&attempt),
            close_status: Some(close_status),
            release,
            releases: Arc::clone(&self.releases),
            release_entry: None,
            _slot: slot,
        });
        let messages = self
            .handle
            .open_session(principal, source, reader)
            .await
            .ok_or_else(|| Status::unavailable("this master is stopping"))?;
        let outbound = Outbound::new(messages, close_receiver, token, attempt);
        let mut response = Response::new(Body::new(outbound));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        let mut wait_ms = HeaderValue::from(wait_ms);
        // The value differs between responses, so keep it out of the HPACK table.
        wait_ms.set_sensitive(true);
        response.headers_mut().insert(RECONNECT_DELAY_KEY, wait_ms);
        response.headers_mut().insert(TERM, term.0.into());
        response.headers_mut().insert(LABEL, label);
        for key in [ACCEPTS_USAGE, ACCEPTS_HEARTBEATS, SERVES_NAMES_KEY] {
            response.headers_mut().insert(key, HeaderValue::from_static("1"));
        }
        if let Some(hostname) = &self.hostname {
            response.headers_mut().insert(MASTER_HOSTNAME, hostname.clone());
        }
        Ok(response)
    }

    /// Returns the term that this master leads. During an election it waits briefly, so that many
    /// retrying agents do not take CPU from the election.
    async fn check_leader(&self) -> Result<Term, Status> {
        let mut changes = self.handle.leadership_changes();
        let leader_known = changes.wait_for(|leadership| *leadership != Leadership::Unknown);
        // A timeout or shutdown is handled by the match below.
        drop(timeout(LEADER_WAIT_MAX, leader_known).await);
        match self.handle.leadership() {
            Leadership::Leading { term } => Ok(term),
            Leadership::Unknown => Err(Status::unavailable("no leader elected")),
            Leadership::Following { master_id, advertise, .. } => {
                let mut status =
                    Status::unavailable(format!("master {master_id} leads at {advertise}"));
                if let Ok(leader) = MetadataValue::try_from(advertise.as_str()) {
                    status.metadata_mut().insert(LEADER, leader);
                }
                Err(status)
            }
        }
    }
}

fn parse_sighting(json: &HeaderValue) -> Result<Sighting, Status> {
    let sighting = serde_json::from_slice(json.as_bytes()).ok().filter(Sighting::is_valid);
    sighting.ok_or_else(|| Status::invalid_argument(format!("invalid {SIGHTING}")))
}

/// Adds the label to a follower's answer, by which an agent can tell whose leader it names.
fn with_label(mut status: Status, label: Option<&HeaderValue>) -> Status {
    if let Some(label) = label.and_then(|it| MetadataValue::try_from(it.as_bytes()).ok()) {
        status.metadata_mut().insert(LABEL, label);
    }
    status
}

/// The inbound half of an agent's stream.
struct Reader {
    body: Body,
    inbound: Inbound,
    principal: Option<Principal>,
    certified: Option<ClientCertified>,
    source: SourceAddr,
    admission: Arc<Admission>,
    attempt: Arc<Attempt>,
    /// Receives the closing status when a message is forbidden or cannot be decoded.
    close_status: Option<oneshot::Sender<Status>>,
    release: Option<Release>,
    releases: Arc<Releases>,
    release_entry: Option<releases::Entry>,
    _slot: ReconnectSlot,
}

/// Yields the agent's messages until the stream ends or a message is invalid or forbidden.
impl Stream for Reader {
    type Item = Box<AgentMessage>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(bytes) = ready!(self.poll_bytes(context)) else { return Poll::Ready(None) };
        let status = match bytes.and_then(proto::codec::decode).map(convert_message) {
            Ok(message) => match message.as_ref().map(|message| self.authorize(message)) {
                Some(Err(status)) => status,
                Some(Ok(())) | None => return Poll::Ready(message),
            },
            Err(status) => {
                tracing::warn!(error = status.message(), "cannot decode an agent's message");
                status
            }
        };
        self.attempt.refuse(status.message());
        // The receiver is dropped only with the stream.
        drop(self.close_status.take().map(|close_status| close_status.send(status)));
        Poll::Ready(None)
    }
}

impl Reader {
    /// Returns the bytes of the next message, or `None` at the end of the stream.
    fn poll_bytes(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            if let Some(popped) = self.inbound.pop().transpose() {
                return Poll::Ready(Some(popped.map_err(Status::from)));
            }
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
            let Ok(frame) = frame.transpose().map_err(log_stream_error) else {
                return Poll::Ready(None);
            };
            match frame.and_then(|frame| frame.into_data().ok()) {
                Some(data) => self.inbound.push(&data),
                None => return Poll::Ready(self.inbound.finish().err().map(|bad| Err(bad.into()))),
            }
        }
    }

    /// Authorizes a registration. Later messages concern the same agent and need no check.
    fn authorize(&mut self, message: &AgentMessage) -> Result<(), Status> {
        let AgentMessage::Register(registration) = message else { return Ok(()) };
        self.attempt.identify(&registration.checkpoint_id);
        self.admission.authorize(
            &self.source,
            self.principal.as_ref(),
            self.certified.as_ref(),
            registration,
        )?;
        self.release_entry = Some(self.releases.record(&registration.checkpoint_id, self.release));
        Ok(())
    }
}

/// Converts a wire message. An invalid one ends the stream and the agent reconnects, since skipping
/// it would hide a gap.
fn convert_message(envelope: AgentEnvelope) -> Option<Box<AgentMessage>> {
    let message = AgentMessage::try_from(envelope).map(Box::new);
    message.map_err(|error| tracing::warn!(%error, "an agent sent an invalid message")).ok()
}

fn log_stream_error(error: impl std::error::Error) {
    tracing::debug!(%error, "agent stream failed");
}

/// Returns the call's `authorization` header, if any.
pub(crate) fn authorization(metadata: &MetadataMap) -> Result<Option<String>, Status> {
    let header = metadata.get("authorization").map(|value| value.to_str().map(str::to_owned));
    header.transpose().map_err(|_| unauthenticated())
}

/// Returns the status for a failed authentication.
pub(crate) fn unauthenticated() -> Status {
    Status::unauthenticated("missing or wrong credential")
}

/// Returns the client address that the server put in the request extensions.
pub(crate) fn source(extensions: &Extensions) -> SourceAddr {
    extensions.get::<SourceAddr>().cloned().unwrap_or_else(|| SourceAddr("unknown".into()))
}
