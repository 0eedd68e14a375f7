//! The gRPC service for peers. It checks each caller and passes Raft calls to openraft.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::storage::Snapshot;
use openraft::vote::RaftLeaderId;
use proto::holdfast::raft as wire;
use proto::holdfast::raft::raft_service_server::{RaftService, RaftServiceServer};
use resources::types::id::LogIndex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use super::socket::{Origin, incoming};
use super::{
    CONNECTION_WINDOW, Handshake, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, Mailbox, STREAM_WINDOW,
    Trials, forks, transfer,
};
use crate::adapter::codec;
use crate::adapter::codec::{DecodeError, check_version};
use crate::adapter::env::{FatalHook, Listener};
use crate::adapter::runtime::system_time;
use crate::adapter::types::{LogId, Raft, Types};
use crate::apply::reads::ReadBarrier;
use crate::error::FatalError;
use crate::health::divergence;
use crate::health::divergence::{ReplicaDigests, digests_from_wire, digests_to_wire};
use crate::leadership::LeaderContact;
use crate::leadership::failover::{Failover, Incarnation, PeerConnection};
use crate::machine::Machine;
use crate::membership::peers::Members;
use crate::snapshot::builder;
use crate::snapshot::download::{DownloadProgress, SnapshotDownload};
use crate::snapshot::store::{SnapshotHandle, SnapshotHeader, SnapshotSource, SnapshotStore};

type AppendEntries<M> = AppendEntriesRequest<Types<M>>;

/// The peer service of one node.
pub(crate) struct PeerService<M: Machine> {
    pub(crate) raft: Raft<M>,
    pub(crate) handshake: Arc<Handshake>,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) failover: Arc<Failover<M>>,
    pub(crate) members: Arc<Members>,
    pub(crate) trials: Arc<Trials<M>>,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) barrier: ReadBarrier,
    pub(crate) digests: Arc<ReplicaDigests<M>>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) download: Arc<SnapshotDownload>,
    pub(crate) heartbeat: Duration,
    pub(crate) apply_backlog: u64,
    pub(crate) fatal: Arc<dyn FatalHook>,
    /// Whether this node waits to be added to a cluster instead of forming one.
    pub(crate) is_joining: bool,
}

/// The caller's incarnation and connection.
struct Caller {
    boot: u64,
    connection: PeerConnection,
}

/// Backpressure on a leader that commits entries faster than this node applies them.
struct Backlog<M: Machine> {
    raft: Raft<M>,
    applied: watch::Receiver<Option<LogId>>,
    limit: u64,
}

impl<M: Machine> Backlog<M> {
    /// Waits until at most `limit` entries remain to be applied. Only committed ones count, because
    /// the others may need the waiting request to commit. Returns `None` if the connection has
    /// closed meanwhile: its buffered requests would keep renewing the lease of a lost leader.
    async fn wait_for_room(&mut self, connection: &PeerConnection) -> Option<()> {
        let committed = self.raft.metrics().borrow_watched().local_committed;
        let needed = committed.and_then(|id| id.index.checked_sub(self.limit));
        let has_room = move |applied: &Option<LogId>| applied.map(|id| id.index) >= needed;
        if has_room(&self.applied.borrow()) {
            return Some(());
        }
        self.applied.wait_for(has_room).await.ok()?;
        connection.is_open().then_some(())
    }
}

/// Serves peers until `closing`.
pub(crate) async fn serve<M: Machine>(
    listener: Box<dyn Listener>,
    service: PeerService<M>,
    message_bytes: usize,
    closing: CancellationToken,
) {
    let (members, connections) = (service.members.clone(), service.failover.connections.clone());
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
            incoming(listener, members, connections, closing.clone()),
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
    fn respond<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        self.handshake.attach_hello(response.metadata_mut(), 0);
        response
    }

    /// Validates the caller and attributes the connection to its process.
    fn check_caller<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let Origin { connection, is_known, .. } = origin(request);
        if !is_known {
            self.record_unknown(request);
            return Err(self.handshake.reject_unknown(request.metadata()));
        }
        let hello = self.handshake.check(request.metadata())?;
        if self.members.routes().is_unverified(&hello) {
            return Err(Status::unavailable("the caller's new address is not verified yet"));
        }
        self.check_may_participate(&hello)?;
        origin(request).claim(Incarnation { node: hello.node, boot: hello.boot });
        Ok(Caller { boot: hello.boot, connection: connection.clone() })
    }

    /// Takes note of a master whose certificate may be unknown because it has moved.
    fn record_unknown<T>(&self, request: &Request<T>) {
        if origin(request).is_master {
            self.handshake.record_claim(request.metadata());
        }
    }

    /// Rejects calls while a node without history might have a wiped disk (see
    /// `membership/formation.rs`). A joining node is admitted once a leader sends its store id.
    fn check_may_participate(&self, caller: &wire::Hello) -> Result<(), Status> {
        let members = &self.members;
        if members.may_participate() {
            return Ok(());
        }
        if !self.is_joining || caller.you != members.own_store_id() {
            return Err(Status::unavailable("this master is not a member yet"));
        }
        self.handshake.join(caller);
        members.admit();
        Ok(())
    }

    /// Fails if the node is stuck or the state is quarantined. A vote that cannot be written
    /// would block the core and the candidate.
    fn check_healthy(&self) -> Result<(), Status> {
        if let Some(stage) = self.members.progress.down() {
            return Err(Status::unavailable(stage.symptom()));
        }
        match self.digests.divergence() {
            Some(_) => Err(Status::unavailable("the state of this master is being rebuilt")),
            None => Ok(()),
        }
    }

    /// Checks that `vote` is that of this node's leader. Only the leader may compare or quarantine.
    fn check_leader(&self, vote: Option<&wire::Vote>) -> Result<(), Status> {
        let vote = vote.ok_or_else(|| invalid("the request has no vote"))?;
        let metrics = self.raft.server_metrics();
        let followed = metrics.borrow_watched().vote;
        if followed.is_committed() && followed == codec::vote_from_wire(vote) {
            Ok(())
        } else {
            Err(Status::failed_precondition("another master leads"))
        }
    }

    /// Decodes a vote or pre-vote request, if this node may answer it.
    fn vote_request(
        &self,
        request: &Request<wire::VoteRequest>,
    ) -> Result<VoteRequest<Types<M>>, Status> {
        self.check_caller(request)?;
        self.check_healthy()?;
        let own = self.raft.server_metrics().borrow_watched().vote;
        codec::vote_request_from_wire::<M>(request.get_ref(), own).map_err(invalid)
    }

    /// Decodes the requests of one stream. An undecodable request ends the stream, since skipping
    /// it would leave a gap in the pipeline.
    fn requests(
        &self,
        input: Streaming<wire::AppendRequest>,
        caller: Caller,
    ) -> impl Stream<Item = AppendEntries<M>> + Send + use<M> {
        let (leader_contact, fatal) = (self.leader_contact.clone(), self.fatal.clone());
        let (raft, applied) = (self.raft.clone(), self.digests.state.applied());
        let backlog = Backlog { raft, applied, limit: self.apply_backlog };
        stream::unfold((input, leader_contact, fatal, caller, backlog), |from| async move {
            let (mut input, leader_contact, fatal, caller, mut backlog) = from;
            let message = match input.message().await {
                Ok(message) => message?,
                Err(status) => {
                    tracing::debug!(%status, "a peer's entry stream failed");
                    return None;
                }
            };
            match codec::append_from_wire::<M>(message) {
                Ok(request) => {
                    forks::check(&backlog.raft, &request).map_err(|it| fatal.fatal(&it)).ok()?;
                    // Buffered messages from a closed connection do not show that the leader is
                    // alive.
                    if caller.connection.is_open() {
                        leader_contact.record(&request.vote, caller.boot);
                    }
                    // Heartbeats have a connection of their own, so they pass entries that wait.
                    if !request.entries.is_empty() {
                        backlog.wait_for_room(&caller.connection).await?;
                    }
                    Some((request, (input, leader_contact, fatal, caller, backlog)))
                }
                Err(DecodeError::Version { found, known }) => {
                    let what = "an entry of the leader".to_owned();
                    fatal.fatal(&FatalError::TooNew { what, needs: found, known });
                    None
                }
                Err(error @ DecodeError::LaterTerm { .. }) => {
                    tracing::debug!(%error, "a peer's entry stream has outlived its term");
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
        // A node looks for itself or for others, and has reached itself or a copy.
        let (wire::Hello { node, to, .. }, own) = (request.get_ref(), self.handshake.node());
        if *node == own && [0, own].contains(to) {
            return Ok(self.respond(self.handshake.hello(0)));
        }
        // A master that was removed long ago is unknown, but needs the response to learn of its
        // removal. Its hello is not recorded.
        let (report, refusal) = if origin(&request).is_known {
            self.handshake.check_greeting(request.metadata())?;
            (self.members.report.lock().clone(), "")
        } else {
            self.record_unknown(&request);
            (Bytes::new(), "the caller's certificate matches none of the known masters")
        };
        let unhealthy =
            self.check_healthy().err().map(|it| it.message().to_owned()).unwrap_or_default();
        let wall = system_time().duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(self.respond(wire::Hello {
            unhealthy,
            report,
            refusal: refusal.to_owned(),
            wall_micros: u64::try_from(wall.as_micros()).unwrap_or(u64::MAX),
            ..self.handshake.greeting_response()
        }))
    }

    /// Like a greeting, this does not attribute the connection to the caller.
    async fn trial(
        &self,
        request: Request<wire::TrialRequest>,
    ) -> Result<Response<wire::Empty>, Status> {
        if !origin(&request).is_known {
            return Err(self.handshake.reject_unknown(request.metadata()));
        }
        self.check_may_participate(&self.handshake.check(request.metadata())?)?;
        if request.get_ref().budget_millis > 0 {
            self.check_healthy()?;
            if !self.trials.passes(request.get_ref()).await {
                return Err(Status::unavailable("this master has failed the trial"));
            }
        }
        Ok(self.respond(wire::Empty {}))
    }

    async fn relay(
        &self,
        request: Request<wire::Relayed>,
    ) -> Result<Response<wire::Empty>, Status> {
        self.check_caller(&request)?;
        self.mailbox.put(request.into_inner())?;
        Ok(self.respond(wire::Empty {}))
    }

    async fn read_index(
        &self,
        request: Request<wire::Empty>,
    ) -> Result<Response<wire::ReadIndexResponse>, Status> {
        self.check_caller(&request)?;
        let index = self.barrier.wait().await.map_err(|it| Status::unavailable(it.to_string()))?;
        Ok(self.respond(wire::ReadIndexResponse { index: index.0 }))
    }

    async fn member_call(
        &self,
        request: Request<wire::Opaque>,
    ) -> Result<Response<wire::Opaque>, Status> {
        self.check_caller(&request)?;
        let hello = self.handshake.check(request.metadata())?;
        let is_member = self.members.address_of(hello.node).is_some()
            && self.members.has_store_of(&hello)
            && self.handshake.cluster().id == hello.cluster_id;
        if !is_member {
            return Err(Status::permission_denied("it does not know the caller as a member"));
        }
        Ok(self.respond(self.mailbox.answer(request.into_inner()).await?))
    }

    type StreamAppendStream =
        Pin<Box<dyn Stream<Item = Result<wire::AppendResponse, Status>> + Send>>;

    async fn stream_append(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Result<Response<Self::StreamAppendStream>, Status> {
        let caller = self.check_caller(&request)?;
        let results = self.raft.stream_append(self.requests(request.into_inner(), caller));
        let progress = self.members.progress.clone();
        let responses = results.map(move |result| match (result, progress.down()) {
            (Ok(result), None) => Ok(codec::append_response_to_wire::<M>(&result)),
            (Ok(_), Some(stage)) => Err(Status::unavailable(stage.symptom())),
            (Err(fatal), _) => Err(stopped(fatal)),
        });
        Ok(self.respond(Box::pin(responses)))
    }

    async fn vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        let request = self.vote_request(&request)?;
        // A live leader or a quorum of early pre-votes has authorised this, so no probe is needed.
        if request.leadership_transfer_from.is_some() {
            self.leader_contact.record_handover()
        } else {
            self.failover.before_vote(request.vote.leader_id().term()).await
        }
        let response = self.raft.vote(request).await.map_err(stopped)?;
        Ok(self.respond(codec::vote_response_to_wire::<M>(&response)))
    }

    async fn pre_vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        let request = self.vote_request(&request)?;
        if let Some(response) = self.failover.grant_early(&request).await {
            return Ok(self.respond(codec::vote_response_to_wire::<M>(&response)));
        }
        let candidate = *request.vote.leader_id();
        self.failover.before_vote(candidate.term()).await;
        let response = self.raft.pre_vote(request).await.map_err(stopped)?;
        if response.vote_granted && *candidate.node_id() < self.failover.id {
            // Time for three attempts, of which the first may only open connections.
            let limit = self.failover.timeout * 3;
            self.members.tie_break.record_grant(
                candidate.term(),
                tokio::time::Instant::now(),
                limit,
            );
        }
        Ok(self.respond(codec::vote_response_to_wire::<M>(&response)))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferRequest>,
    ) -> Result<Response<wire::TransferResponse>, Status> {
        self.check_caller(&request)?;
        let request = codec::transfer_from_wire::<M>(request.get_ref()).map_err(invalid)?;
        if *request.to_node_id() == self.handshake.node() {
            self.check_healthy()?;
        }
        self.leader_contact.record_transfer(request.from_leader().leader_id().term());
        let response = self.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        Ok(self.respond(codec::transfer_response_to_wire::<M>(&response)))
    }

    async fn snapshot_offset(
        &self,
        request: Request<wire::SnapshotHead>,
    ) -> Result<Response<wire::SnapshotReached>, Status> {
        self.check_caller(&request)?;
        let head = SnapshotHeader::from_wire(request.into_inner()).map_err(invalid)?;
        let DownloadProgress { chunks, checksum } =
            self.download.run(move |it| it.progress(&head)).await.map_err(stopped)?;
        Ok(self.respond(wire::SnapshotReached { chunks, checksum: checksum.to_vec().into() }))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotPart>>,
    ) -> Result<Response<wire::SnapshotResponse>, Status> {
        let caller = self.check_caller(&request)?;
        let received = transfer::receive(&self.download, request.into_inner()).await?;
        let (vote, handle) = (received.vote, received.handle.clone());
        if caller.connection.is_open() {
            self.leader_contact.record(&vote, caller.boot);
        }
        let snapshot = Snapshot { meta: handle.head.meta(), snapshot: handle };
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        received.discard().await;
        let vote = Some(codec::vote_to_wire(&response.vote));
        Ok(self.respond(wire::SnapshotResponse { vote }))
    }

    async fn digest(
        &self,
        request: Request<wire::DigestRequest>,
    ) -> Result<Response<wire::DigestResponse>, Status> {
        use wire::digest_response::Result as Answer;
        self.check_caller(&request)?;
        let request = request.get_ref();
        check_version(request.version, divergence::VERSION).map_err(invalid)?;
        self.check_leader(request.vote.as_ref())?;
        let reported = self.digests.report(LogIndex(request.index)).await;
        let result = match reported {
            Some(digests) => Answer::Digests(digests_to_wire(&digests)),
            None => Answer::Nothing(wire::Empty {}),
        };
        Ok(self.respond(wire::DigestResponse { result: Some(result) }))
    }

    async fn quarantine(
        &self,
        request: Request<wire::QuarantineRequest>,
    ) -> Result<Response<wire::Empty>, Status> {
        self.check_caller(&request)?;
        let request = request.get_ref();
        check_version(request.version, divergence::VERSION).map_err(invalid)?;
        self.check_leader(request.vote.as_ref())?;
        let local = digests_from_wire(request.yours.as_ref()).map_err(invalid)?;
        let majority = digests_from_wire(request.right.as_ref()).map_err(invalid)?;
        self.digests.handle_verdict(&local, &majority).await;
        Ok(self.respond(wire::Empty {}))
    }

    type FetchSnapshotStream =
        Pin<Box<dyn Stream<Item = Result<wire::SnapshotPart, Status>> + Send>>;

    async fn fetch_snapshot(
        &self,
        request: Request<wire::FetchRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        self.check_caller(&request)?;
        self.check_healthy()?;
        let request = request.into_inner();
        check_version(request.version, divergence::VERSION).map_err(invalid)?;
        let covers_index = |head: &SnapshotHeader| {
            head.position.last.map_or(0, |last| last.index) >= request.at_least
        };
        if !self.snapshots.head().as_ref().is_some_and(covers_index) {
            let state = &self.digests.state;
            builder::build(&self.raft, state, self.heartbeat).await.map_err(stopped)?;
        }
        let head = self.snapshots.head().filter(covers_index);
        let head =
            head.ok_or_else(|| stopped("the snapshot does not cover the requested index yet"))?;
        let vote = self.raft.server_metrics().borrow_watched().vote;
        let handle =
            SnapshotHandle { head, source: SnapshotSource::Stored(self.snapshots.clone()) };
        let is_resumable = request.partial.as_ref() == Some(&handle.head.to_wire());
        let progress = request.reached.filter(|_| is_resumable).unwrap_or_default();
        let from = transfer::first_chunk(&handle, &progress).await;
        Ok(self.respond(Box::pin(transfer::parts(&vote, handle, from).map(Ok))))
    }
}
