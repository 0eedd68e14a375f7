//! The gRPC service for peers. It checks each caller and passes Raft calls to openraft.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::Snapshot;
use openraft::vote::RaftLeaderId;
use proto::holdfast::raft as wire;
use proto::holdfast::raft::raft_service_server::{RaftService, RaftServiceServer};
use resources::types::id::LogIndex;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use super::socket::{Origin, incoming};
use super::{
    CONNECTION_WINDOW, Handshake, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, Mailbox, STREAM_WINDOW,
    transfer,
};
use crate::adapter::codec;
use crate::adapter::codec::{Undecodable, check_version};
use crate::adapter::env::{FatalHook, Listener};
use crate::adapter::types::{Raft, Types};
use crate::error::FatalError;
use crate::health::divergence;
use crate::health::divergence::{Audited, digests_from_wire, digests_to_wire};
use crate::health::watchdog::Stall;
use crate::leadership::Heard;
use crate::leadership::failover::{Failover, Incarnation, Line};
use crate::machine::Machine;
use crate::membership::peers::Members;
use crate::snapshot::builder;
use crate::snapshot::download::{Partial, Reached};
use crate::snapshot::store::{Head, Image, SnapshotStore, Source};

type AppendEntries<M> = AppendEntriesRequest<Types<M>>;

/// The peer service of one node.
pub(crate) struct PeerService<M: Machine> {
    pub(crate) raft: Raft<M>,
    pub(crate) handshake: Arc<Handshake>,
    pub(crate) heard: Arc<Heard>,
    pub(crate) failover: Arc<Failover<M>>,
    pub(crate) members: Arc<Members>,
    pub(crate) stall: Arc<Stall>,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) audited: Arc<Audited<M>>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) partial: Arc<Partial>,
    pub(crate) heartbeat: Duration,
    pub(crate) fatal: Arc<dyn FatalHook>,
    /// Whether this node waits to be added to a cluster instead of forming one.
    pub(crate) is_joining: bool,
}

/// The caller's incarnation and connection.
struct Caller {
    boot: u64,
    line: Line,
}

/// Serves peers until `closing`.
pub(crate) async fn serve<M: Machine>(
    listener: Box<dyn Listener>,
    service: PeerService<M>,
    message_bytes: usize,
    closing: CancellationToken,
) {
    let (members, lines) = (service.members.clone(), service.failover.lines.clone());
    let service = RaftServiceServer::new(service)
        .max_decoding_message_size(message_bytes)
        .max_encoding_message_size(message_bytes);
    let served = Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .add_service(service)
        .serve_with_incoming_shutdown(
            incoming(listener, members, lines, closing.clone()),
            closing.cancelled_owned(),
        )
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "the peer server has stopped");
    }
}

pub(super) fn invalid(error: impl ToString) -> Status {
    Status::invalid_argument(error.to_string())
}

fn origin<T>(request: &Request<T>) -> &Origin {
    request.extensions().get().expect("each connection has its origin")
}

fn stopped(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}

impl<M: Machine> PeerService<M> {
    fn answer<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        self.handshake.stamp(response.metadata_mut(), 0);
        response
    }

    /// Validates the caller and attributes the connection to its process.
    fn admit<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let Origin { line, is_known } = origin(request);
        if !is_known {
            return Err(self.handshake.refuse_unknown(request.metadata()));
        }
        let hello = self.handshake.check(request.metadata())?;
        self.may_promise_to(&hello)?;
        line.claim(Incarnation { node: hello.node, boot: hello.boot });
        Ok(Caller { boot: hello.boot, line: line.clone() })
    }

    /// Rejects calls while a node without history might have a wiped disk (see
    /// `membership/formation.rs`). A joining node is admitted once a leader sends its store id.
    fn may_promise_to(&self, caller: &wire::Hello) -> Result<(), Status> {
        let members = &self.members;
        if members.may_promise() {
            return Ok(());
        }
        if !self.is_joining || caller.you != members.own() {
            return Err(Status::unavailable("this master is not a member yet"));
        }
        self.handshake.join(caller);
        members.admit();
        Ok(())
    }

    /// Fails if the disk is stalled or the state is quarantined. A vote that cannot be written
    /// would block the core and the candidate.
    fn expect_fitness(&self) -> Result<(), Status> {
        if self.stall.is_on() {
            return Err(Status::unavailable("the disk of this master does not answer"));
        }
        match self.audited.found() {
            Some(_) => Err(Status::unavailable("the state of this master is being rebuilt")),
            None => Ok(()),
        }
    }

    /// Checks that `vote` is that of this node's leader. Only the leader may compare or quarantine.
    fn expect_leader(&self, vote: Option<&wire::Vote>) -> Result<(), Status> {
        let vote = vote.ok_or_else(|| invalid("there is no vote"))?;
        let metrics = self.raft.server_metrics();
        let followed = metrics.borrow_watched().vote;
        match followed.is_committed() && followed == codec::vote_from_wire(vote) {
            true => Ok(()),
            false => Err(Status::failed_precondition("another master leads")),
        }
    }

    /// Decodes the requests of one stream. An undecodable request ends the stream, since skipping
    /// it would leave a gap in the pipeline.
    fn requests(
        &self,
        input: Streaming<wire::AppendRequest>,
        caller: Caller,
    ) -> impl Stream<Item = AppendEntries<M>> + Send + use<M> {
        let (heard, fatal) = (self.heard.clone(), self.fatal.clone());
        stream::unfold((input, heard, fatal, caller), |from| async move {
            let (mut input, heard, fatal, caller) = from;
            let message = match input.message().await {
                Ok(message) => message?,
                Err(status) => {
                    tracing::debug!(%status, "a peer's entry stream failed");
                    return None;
                }
            };
            match codec::append_from_wire::<M>(message) {
                Ok(request) => {
                    // Buffered messages from a closed connection do not show that the leader is
                    // alive.
                    if caller.line.is_open() {
                        heard.note(&request.vote, caller.boot);
                    }
                    Some((request, (input, heard, fatal, caller)))
                }
                Err(Undecodable::Version { found, known }) => {
                    let what = "an entry of the leader".to_owned();
                    fatal.fatal(&FatalError::TooNew { what, needs: found, known });
                    None
                }
                Err(error) => {
                    tracing::error!(%error, "a peer sent entries that cannot be read");
                    None
                }
            }
        })
    }
}

#[tonic::async_trait]
impl<M: Machine> RaftService for PeerService<M> {
    /// The connection is not attributed to the caller, since it closes after the response and that
    /// must not trigger a failover.
    async fn greet(&self, request: Request<wire::Hello>) -> Result<Response<wire::Hello>, Status> {
        // A master that was removed long ago is unknown, but needs the response to learn of its
        // removal. Its hello is not recorded.
        if origin(&request).is_known {
            self.handshake.check_greeting(request.metadata())?;
        }
        Ok(self.answer(self.handshake.introduction()))
    }

    async fn relay(
        &self,
        request: Request<wire::Relayed>,
    ) -> Result<Response<wire::Empty>, Status> {
        self.admit(&request)?;
        self.mailbox.put(request.into_inner())?;
        Ok(self.answer(wire::Empty {}))
    }

    type StreamAppendStream =
        Pin<Box<dyn Stream<Item = Result<wire::AppendResponse, Status>> + Send>>;

    async fn stream_append(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Result<Response<Self::StreamAppendStream>, Status> {
        let caller = self.admit(&request)?;
        let results = self.raft.stream_append(self.requests(request.into_inner(), caller));
        let answers = results.map(|result| match result {
            Ok(result) => Ok(codec::appended_to_wire::<M>(&result)),
            Err(fatal) => Err(stopped(fatal)),
        });
        Ok(self.answer(Box::pin(answers)))
    }

    async fn vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        self.admit(&request)?;
        self.expect_fitness()?;
        let request = codec::vote_request_from_wire::<M>(request.get_ref()).map_err(invalid)?;
        // A transfer is authorised by a live leader, so no probe is needed.
        match request.leadership_transfer {
            true => self.heard.note_handover(),
            false => self.failover.before_vote(request.vote.leader_id().term()).await,
        }
        let response = self.raft.vote(request).await.map_err(stopped)?;
        Ok(self.answer(codec::vote_response_to_wire::<M>(&response)))
    }

    async fn pre_vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        self.admit(&request)?;
        self.expect_fitness()?;
        let request = codec::vote_request_from_wire::<M>(request.get_ref()).map_err(invalid)?;
        self.failover.before_vote(request.vote.leader_id().term()).await;
        let response = self.raft.pre_vote(request).await.map_err(stopped)?;
        Ok(self.answer(codec::vote_response_to_wire::<M>(&response)))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferRequest>,
    ) -> Result<Response<wire::TransferResponse>, Status> {
        self.admit(&request)?;
        let request = codec::transfer_from_wire::<M>(request.get_ref()).map_err(invalid)?;
        if *request.to_node_id() == self.handshake.node() {
            self.expect_fitness()?;
        }
        self.heard.note_handover();
        let response = self.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        Ok(self.answer(codec::transferred_to_wire::<M>(&response)))
    }

    async fn snapshot_offset(
        &self,
        request: Request<wire::SnapshotHead>,
    ) -> Result<Response<wire::SnapshotReached>, Status> {
        self.admit(&request)?;
        let head = Head::from_wire(request.into_inner()).map_err(invalid)?;
        let Reached { chunks, checksum } = self.partial.reached(&head).map_err(stopped)?;
        Ok(self.answer(wire::SnapshotReached { chunks, checksum: checksum.to_vec().into() }))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotPart>>,
    ) -> Result<Response<wire::SnapshotResponse>, Status> {
        let caller = self.admit(&request)?;
        let received = transfer::receive(&self.partial, request.into_inner()).await?;
        let (vote, image) = (received.vote, received.image.clone());
        if caller.line.is_open() {
            self.heard.note(&vote, caller.boot);
        }
        let snapshot = Snapshot { meta: image.head.meta(), snapshot: image };
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        received.forget();
        let vote = Some(codec::vote_to_wire(&response.vote));
        Ok(self.answer(wire::SnapshotResponse { vote }))
    }

    async fn digest(
        &self,
        request: Request<wire::DigestRequest>,
    ) -> Result<Response<wire::DigestResponse>, Status> {
        use wire::digest_response::Result as Answer;
        self.admit(&request)?;
        let request = request.get_ref();
        check_version(request.version, divergence::VERSION).map_err(invalid)?;
        self.expect_leader(request.vote.as_ref())?;
        let told = self.audited.tell(LogIndex(request.index)).await;
        let result = match told {
            Some(digests) => Answer::Digests(digests_to_wire(&digests)),
            None => Answer::Nothing(wire::Empty {}),
        };
        Ok(self.answer(wire::DigestResponse { result: Some(result) }))
    }

    async fn quarantine(
        &self,
        request: Request<wire::QuarantineRequest>,
    ) -> Result<Response<wire::Empty>, Status> {
        self.admit(&request)?;
        let request = request.get_ref();
        check_version(request.version, divergence::VERSION).map_err(invalid)?;
        self.expect_leader(request.vote.as_ref())?;
        let ours = digests_from_wire(request.yours.as_ref()).map_err(invalid)?;
        let theirs = digests_from_wire(request.right.as_ref()).map_err(invalid)?;
        self.audited.hear(&ours, &theirs);
        Ok(self.answer(wire::Empty {}))
    }

    type FetchSnapshotStream =
        Pin<Box<dyn Stream<Item = Result<wire::SnapshotPart, Status>> + Send>>;

    async fn fetch_snapshot(
        &self,
        request: Request<wire::FetchRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        self.admit(&request)?;
        self.expect_fitness()?;
        let request = request.into_inner();
        check_version(request.version, divergence::VERSION).map_err(invalid)?;
        let reaches =
            |head: &Head| head.covers.last.map_or(0, |last| last.index) >= request.at_least;
        if !self.snapshots.head().as_ref().is_some_and(reaches) {
            let state = &self.audited.state;
            builder::build(&self.raft, state, self.heartbeat).await.map_err(stopped)?;
        }
        let head = self.snapshots.head().filter(reaches);
        let head = head.ok_or_else(|| stopped("the snapshot does not reach so far yet"))?;
        let vote = self.raft.server_metrics().borrow_watched().vote;
        let image = Image { head, source: Source::Stored(self.snapshots.clone()) };
        let has_some = request.partial.as_ref() == Some(&image.head.to_wire());
        let reached = request.reached.filter(|_| has_some).unwrap_or_default();
        let from = transfer::first_chunk(&image, &reached);
        Ok(self.answer(Box::pin(transfer::parts(&vote, image, from).map(Ok))))
    }
}
