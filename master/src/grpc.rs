//! The agents' gRPC edge: authentication, and messages between a stream and its session. Must
//! not decide anything about what is said. Next: `http/mod.rs`, which serves it on the public
//! listener.

mod queue;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use proto::convert::agent::master_to_wire;
use proto::holdfast::agent::agent_service_server::{AgentService, AgentServiceServer};
use proto::holdfast::agent::{AgentEnvelope, MasterEnvelope};
use resources::id::Principal;
use resources::message::AgentMessage;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Extensions, Request, Response, Status, Streaming};

use self::queue::Queue;
use crate::auth::{Authenticator, Authorizer};
use crate::config::Config;
use crate::http::Certified;
use crate::leader::{Fenced, Handle, Leadership, Session};
use crate::state::command::SourceAddr;

/// Largest message of an agent: its registration holds everything that it declares.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// How long an agent waits for a leader to be known, well below its own patience.
const ELECTION_TIME_MAX: Duration = Duration::from_millis(250);
/// Metadata that names the leader to who asked another master.
pub(crate) const LEADER: &str = "holdfast-leader";

/// Metadata that tells an agent how many milliseconds to wait when it has lost this session.
const RETURN_AFTER: &str = "holdfast-return-after-ms";

/// The service that agents open their sessions on.
#[must_use]
pub(crate) fn service(handle: Handle, config: &Config) -> AgentServiceServer<Agents> {
    let agents = Agents {
        handle,
        authenticator: config.authenticator.clone(),
        authorizer: config.authorizer.clone(),
        wants_certificates: config.identities.certifies_agents,
        queue: Queue::new(config.agent_ping_timeout),
    };
    AgentServiceServer::new(agents)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The implementation of `holdfast.agent.AgentService`.
pub(crate) struct Agents {
    handle: Handle,
    authenticator: Authenticator,
    authorizer: Authorizer,
    wants_certificates: bool,
    queue: Arc<Queue>,
}

impl Agents {
    async fn authenticate(&self, header: Option<String>) -> Result<Option<Principal>, Status> {
        self.authenticator.agent(header.as_deref()).await.map_err(|_| unauthenticated())
    }

    /// While nobody leads, agents wait here for the end of the election instead of asking again
    /// and again: there are many of them, and the election needs the processors too.
    async fn leads(&self) -> Result<(), Status> {
        let mut changes = self.handle.leadership_changes();
        let known = changes.wait_for(|leadership| *leadership != Leadership::Unknown);
        // Nobody by then, or the master stops: either is said below.
        drop(timeout(ELECTION_TIME_MAX, known).await);
        match self.handle.leadership() {
            Leadership::Leading { .. } => Ok(()),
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

#[tonic::async_trait]
impl AgentService for Agents {
    type SessionStream = Pin<Box<dyn Stream<Item = Result<MasterEnvelope, Status>> + Send>>;

    async fn session(
        &self,
        request: Request<Streaming<AgentEnvelope>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let is_certified = request.extensions().get::<Certified>().is_some();
        if self.wants_certificates && !is_certified {
            return Err(Status::permission_denied("an agent must show a certificate (--tls-cert)"));
        }
        let principal = self.authenticate(authorization(request.metadata())?).await?;
        self.leads().await?;
        let address = source(request.extensions());
        let (forbid, forbidden) = oneshot::channel();
        let door = Door { principal: principal.clone(), authorizer: self.authorizer.clone() };
        let inbound = request.into_inner();
        let place = self.queue.join();
        let wait_ms = place.wait_ms();
        let reader = |session| async move {
            let _place = place;
            read(inbound, session, door, forbid).await;
        };
        let outbound = self
            .handle
            .open_session(principal, address, reader)
            .await
            .ok_or_else(|| Status::unavailable("this master is stopping"))?;
        let envelopes = ReceiverStream::new(outbound)
            .map(|fenced: Fenced| Ok(master_to_wire(&fenced.0, &fenced.1)));
        // A stream that the lists forbid ends with the reason.
        let reason = futures::stream::once(forbidden).filter_map(Result::ok).map(Err);
        let mut response = Response::<Self::SessionStream>::new(Box::pin(envelopes.chain(reason)));
        response.metadata_mut().insert(RETURN_AFTER, wait_ms.into());
        Ok(response)
    }
}

/// Whom the lists let in.
struct Door {
    principal: Option<Principal>,
    authorizer: Authorizer,
}

impl Door {
    /// Only a registration needs a permission; what follows is about the same agent.
    fn admits(&self, message: &AgentMessage) -> Result<(), Status> {
        let AgentMessage::Register(registration) = message else { return Ok(()) };
        self.authorizer
            .registration(self.principal.as_ref(), registration)
            .map_err(|forbidden| Status::permission_denied(forbidden.to_string()))
    }
}

/// Hands on what the agent says until either side ends the session.
async fn read(
    mut inbound: Streaming<AgentEnvelope>,
    session: Session,
    door: Door,
    forbid: oneshot::Sender<Status>,
) {
    loop {
        let envelope = tokio::select! {
            () = session.over() => break,
            envelope = inbound.message() => envelope,
        };
        let message = match envelope {
            Ok(Some(envelope)) => AgentMessage::try_from(envelope),
            Ok(None) => break,
            Err(status) => {
                tracing::debug!(%status, "an agent's stream broke");
                break;
            }
        };
        match message {
            Ok(message) => {
                if let Err(status) = door.admits(&message) {
                    // The receiver is gone only when the stream is.
                    drop(forbid.send(status));
                    break;
                }
                if !session.say(message).await {
                    break;
                }
            }
            // Skipping one message would hide a gap: the stream ends, and the agent starts over.
            Err(error) => {
                tracing::warn!(%error, "an agent sent what has no meaning");
                break;
            }
        }
    }
}

/// The credential that a call presents, if any.
pub(crate) fn authorization(metadata: &MetadataMap) -> Result<Option<String>, Status> {
    let header = metadata.get("authorization").map(|value| value.to_str().map(str::to_owned));
    header.transpose().map_err(|_| unauthenticated())
}

/// What is said to whoever did not prove who they are.
pub(crate) fn unauthenticated() -> Status {
    Status::unauthenticated("missing or wrong credential")
}

/// Who calls: the HTTP edge says so in a request's extensions.
pub(crate) fn source(extensions: &Extensions) -> SourceAddr {
    extensions.get::<SourceAddr>().cloned().unwrap_or_else(|| SourceAddr("unknown".into()))
}
