//! Implements openraft's network interface for calls to peers.
//!
//! Each peer has three connections, so that neither entries nor snapshots delay a heartbeat or a
//! vote. Every transport failure is reported as `Unreachable`, so that openraft backs off at once.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, TryStreamExt, stream};
use hyper_util::rt::TokioIo;
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::vote::RaftLeaderId as _;
use parking_lot::Mutex;
use proto::holdfast::raft::raft_service_client::RaftServiceClient;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Response, Status};

use super::acknowledged::Ack;
use super::heartbeats::{HeartbeatResult, Heartbeats};
use super::{
    CALL_TIMEOUT, CONNECT_TIMEOUT, CONNECTION_WINDOW, Handshake, KEEPALIVE_INTERVAL,
    KEEPALIVE_TIMEOUT, STREAM_WINDOW, Trials, VOTE_TIMEOUT, commits, transfer,
};
use crate::adapter::codec;
use crate::adapter::codec::DecodeError;
use crate::adapter::env::Network;
use crate::adapter::types::{CommittedLeaderId, Membership, Peer, Raft, Types, Vote};
use crate::apply::state_machine::StateMachine;
use crate::leadership::quorum_loss::Silence;
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::membership::peers::Members;
use crate::snapshot::store::SnapshotHandle;

pub(super) type RpcError<M> = RPCError<Types<M>>;
type Client = RaftServiceClient<Channel>;

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// Heartbeats, votes, transfers of leadership.
    Control,
    /// Entries.
    Log,
    /// Snapshots.
    Bulk,
}

/// Connects to peers.
pub(crate) struct Dialer<M: Machine> {
    shared: Arc<DialerShared<M>>,
}

struct DialerShared<M: Machine> {
    log: LogStore<M>,
    network: Arc<dyn Network>,
    handshake: Arc<Handshake>,
    message_bytes: usize,
    backoff: Duration,
    members: Arc<Members>,
    silence: Arc<Silence>,
    channels: Mutex<BTreeMap<(u64, Lane), (String, Channel)>>,
}

impl<M: Machine> Clone for Dialer<M> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<M: Machine> Dialer<M> {
    pub(crate) fn new(
        log: LogStore<M>,
        network: Arc<dyn Network>,
        handshake: Arc<Handshake>,
        members: Arc<Members>,
        message_bytes: usize,
        backoff: Duration,
    ) -> Self {
        let (channels, silence) = (Mutex::default(), Arc::default());
        let shared = DialerShared {
            log,
            network,
            handshake,
            message_bytes,
            backoff,
            members,
            silence,
            channels,
        };
        Self { shared: Arc::new(shared) }
    }

    /// Returns the switch that withholds messages which would renew a follower's lease.
    pub(crate) fn silence(&self) -> Arc<Silence> {
        self.shared.silence.clone()
    }

    /// Returns the address at which a member is called.
    pub(crate) fn address_of(&self, member: u64) -> Option<String> {
        self.shared.members.address_of(member)
    }

    /// Returns the trials of the node that this belongs to.
    pub(crate) fn trials(&self, raft: Raft<M>, state: StateMachine<M>) -> Trials<M> {
        let (shared, dialer) = (&self.shared, self.clone());
        let (log, network) = (shared.log.clone(), shared.network.clone());
        let (members, handshake) = (shared.members.clone(), shared.handshake.clone());
        Trials { raft, log, state, members, handshake, network, dialer }
    }

    /// Returns a connection to a member, for calls that do not come from openraft.
    pub(super) fn member(&self, target: u64, lane: Lane) -> io::Result<Connection<M>> {
        let address = self.shared.members.address_of(target);
        let addr = address.ok_or_else(|| io::Error::other("the peer is not a member"))?;
        Ok(self.connection(target, &Peer { addr, store: 0 }, lane))
    }

    /// Returns whether a member responds to a pre-vote request and grants it.
    pub(crate) async fn grants_pre_vote(
        &self,
        target: u64,
        request: &VoteRequest<Types<M>>,
    ) -> bool {
        let Ok(peer) = self.member(target, Lane::Control) else { return false };
        peer.request_vote(request, CALL_TIMEOUT, true).await.is_ok_and(|it| it.vote_granted)
    }

    /// Asks the successor of this leader to campaign without the last entries, for which openraft's
    /// request makes it wait. Voters compare logs as always, so no committed entry can be lost.
    pub(crate) async fn request_takeover(&self, term: u64, to: u64) {
        let Ok(mut peer) = self.member(to, Lane::Control) else { return };
        let vote = Vote::new_committed(term, self.shared.handshake.node());
        let request = TransferLeaderRequest::new(vote, to, None);
        if let Err(error) = peer.transfer_leader(request, RPCOption::new(CALL_TIMEOUT)).await {
            tracing::debug!(to, %error, "the successor did not take over");
        }
    }

    fn connection(&self, target: u64, node: &Peer, lane: Lane) -> Connection<M> {
        let (shared, address) = (self.shared.clone(), node.addr.clone());
        Connection { shared, target, address, lane, heartbeats: Heartbeats::new() }
    }
}

impl<M: Machine> DialerShared<M> {
    /// Returns the channel for a peer and lane, replacing one to an outdated address. It connects
    /// lazily and reconnects after a failure.
    fn channel(
        &self,
        target: u64,
        lane: Lane,
        address: &str,
    ) -> Result<Channel, tonic::transport::Error> {
        let mut channels = self.channels.lock();
        match channels.get(&(target, lane)) {
            Some((at, channel)) if at == address => return Ok(channel.clone()),
            Some(_) | None => {}
        }
        let (network, to) = (self.network.clone(), address.to_owned());
        let connector = tower::service_fn(move |_: Uri| {
            let connecting = network.connect(to.clone());
            async move {
                match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
                    Ok(connected) => connected.map(TokioIo::new),
                    Err(_) => Err(io::ErrorKind::TimedOut.into()),
                }
            }
        });
        let channel = Endpoint::from_shared(format!("http://{address}"))?
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .connect_with_connector_lazy(connector);
        channels.insert((target, lane), (address.to_owned(), channel.clone()));
        Ok(channel)
    }
}

impl<M: Machine> RaftNetworkFactory<Types<M>> for Dialer<M> {
    type Network = Connection<M>;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Connection<M> {
        self.connection(target, node, Lane::Log)
    }
    async fn new_heartbeat_client(&mut self, target: u64, node: &Peer) -> Connection<M> {
        self.connection(target, node, Lane::Control)
    }
    async fn new_snapshot_client(&mut self, target: u64, node: &Peer) -> Connection<M> {
        self.connection(target, node, Lane::Bulk)
    }
}

/// A client for one peer.
pub(crate) struct Connection<M: Machine> {
    shared: Arc<DialerShared<M>>,
    target: u64,
    address: String,
    lane: Lane,
    heartbeats: Heartbeats<M>,
}

impl<M: Machine> Connection<M> {
    /// Returns another handle, for a call that runs as a task.
    fn detached(&self) -> Self {
        let (shared, address) = (self.shared.clone(), self.address.clone());
        Self { shared, address, heartbeats: Heartbeats::new(), ..*self }
    }

    pub(super) fn client(&self, lane: Lane) -> Result<Client, RpcError<M>> {
        let route = self.shared.members.address_of(self.target);
        let address = route.as_ref().unwrap_or(&self.address);
        let channel =
            self.shared.channel(self.target, lane, address).map_err(|e| unreachable(&e))?;
        Ok(RaftServiceClient::new(channel)
            .max_decoding_message_size(self.shared.message_bytes)
            .max_encoding_message_size(self.shared.message_bytes))
    }

    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.shared.handshake.attach_hello(request.metadata_mut(), self.target);
        request
    }

    /// Verifies the responder's hello and returns the response's message.
    pub(super) fn check_response<T>(
        &self,
        response: Result<Response<T>, Status>,
    ) -> Result<T, RpcError<M>> {
        let response = response.map_err(|status| {
            self.shared.handshake.record_rejection(self.target, &status);
            unreachable(&status)
        })?;
        self.shared.handshake.check(response.metadata()).map_err(|status| unreachable(&status))?;
        Ok(response.into_inner())
    }

    fn check_not_silenced(&self, term: u64) -> Result<(), RpcError<M>> {
        if self.shared.silence.covers(term) {
            Err(unreachable(&io::Error::other("no quorum acknowledges this leader")))
        } else {
            Ok(())
        }
    }

    /// Returns a function that checks a stream's responses against the peer's earlier
    /// acknowledgements.
    fn ack_checker(&self, term: u64) -> impl Fn(&AppendResult<Types<M>>) + use<M> {
        let (members, peer, lane) = (self.shared.members.clone(), self.target, self.lane);
        let last_ack = members.acknowledged.last_ack(peer, term);
        move |response| match response {
            Ok(Some(matched)) if lane == Lane::Log => {
                members.acknowledged.record(peer, Ack { term, index: matched.index });
            }
            Err(AppendError::Conflict { log_id, .. }) => {
                members.acknowledged.record_conflict(peer, log_id.index, last_ack)
            }
            Ok(_) | Err(AppendError::HigherVote(_)) => {}
        }
    }

    /// Sends one heartbeat, and records the round trip and the confirmation of leadership.
    async fn heartbeat(self, heartbeat: AppendEntriesRequest<Types<M>>) -> HeartbeatResult<M> {
        let (term, members) = (heartbeat.vote.leader_id().term(), &self.shared.members);
        let (check_ack, mut client) = (self.ack_checker(term), self.client(Lane::Control)?);
        let request = self.request(stream::iter([codec::append_to_wire::<M>(&heartbeat)]));
        let (sent_at, began) = (members.confirmations.now(), Instant::now());
        let mut responses = self.check_response(client.stream_append(request).await)?;
        // Measure here: the peer opens the stream at once, but its response may wait for its disk.
        members.round_trips.record(self.target, began);
        let response = responses.message().await.map_err(|status| unreachable(&status))?;
        let response = response.ok_or(DecodeError::Missing("answer"));
        let result = decoded::<M, _>(response.and_then(codec::append_response_from_wire::<M>))?;
        check_ack(&result);
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            members.confirmations.record(self.target, term, sent_at);
        }
        // Read to the end, because dropping the stream earlier resets it.
        drop(responses.message().await);
        Ok(result)
    }

    async fn request_vote(
        &self,
        request: &VoteRequest<Types<M>>,
        deadline: Duration,
        is_pre_vote: bool,
    ) -> Result<VoteResponse<Types<M>>, RpcError<M>> {
        let mut client = self.client(Lane::Control)?;
        let request = self.request(codec::vote_request_to_wire::<M>(request));
        let began = Instant::now();
        let response = with_timeout::<M, _>(deadline.max(CALL_TIMEOUT), async {
            if is_pre_vote { client.pre_vote(request).await } else { client.vote(request).await }
        })
        .await?;
        let response = self.check_response(response)?;
        if is_pre_vote {
            self.shared.members.round_trips.record(self.target, began);
        }
        decoded::<M, _>(codec::vote_response_from_wire::<M>(&response))
    }
}

pub(super) fn unreachable<M: Machine>(error: &(impl std::error::Error + 'static)) -> RpcError<M> {
    RPCError::Unreachable(Unreachable::new(error))
}

async fn with_timeout<M: Machine, T>(
    deadline: Duration,
    call: impl Future<Output = T>,
) -> Result<T, RpcError<M>> {
    tokio::time::timeout(deadline, call).await.map_err(|elapsed| unreachable(&elapsed))
}

fn decoded<M: Machine, T>(result: Result<T, DecodeError>) -> Result<T, RpcError<M>> {
    result.map_err(|error| unreachable(&error))
}

type AppendResults<'s, M> = BoxStream<'s, Result<AppendResult<Types<M>>, RPCError<Types<M>>>>;

impl<M: Machine> NetStreamAppend<Types<M>> for Connection<M> {
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s, M>, RpcError<M>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types<M>>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let Some(first) = input.next().await else {
                return Ok(Box::pin(stream::empty()) as AppendResults<'s, M>);
            };
            let term = first.vote.leader_id().term();
            self.check_not_silenced(term)?;
            if self.lane == Lane::Control {
                let (previous, call) = (first.prev_log_id, self.detached().heartbeat(first));
                let call = async move { with_timeout::<M, _>(CALL_TIMEOUT, call).await? };
                let sending = self.heartbeats.send(previous, option.soft_ttl(), call);
                let result = with_timeout::<M, _>(option.hard_ttl(), sending).await??;
                return Ok(Box::pin(stream::iter([Ok(result)])) as AppendResults<'s, M>);
            }
            // openraft postpones a purge while a stream needs the entries. A stream that needs a
            // damaged one therefore fails, and the follower gets a snapshot after the purge.
            let log = self.shared.log.clone();
            let is_intact = move |request: &AppendEntriesRequest<Types<M>>| {
                !request.entries.is_empty()
                    || log.damaged_index() <= request.prev_log_id.map(|id| id.index)
            };
            if !is_intact(&first) {
                return Err(unreachable(&io::Error::other("an entry is damaged")));
            }
            let (check_ack, silence) = (self.ack_checker(term), self.shared.silence.clone());
            let mut client = self.client(self.lane)?;
            let requests = stream::once(std::future::ready(first))
                .chain(commits::merge_commits::<M, _>(input))
                .take_while(move |next| {
                    std::future::ready(is_intact(next) && !silence.covers(term))
                })
                .map(|request| codec::append_to_wire::<M>(&request));
            let request = self.request(requests);
            let response =
                with_timeout::<M, _>(CALL_TIMEOUT, client.stream_append(request)).await?;
            let results = self.check_response(response)?.map(|response| {
                let response = response.map_err(|status| unreachable(&status))?;
                decoded::<M, _>(codec::append_response_from_wire::<M>(response))
            });
            Ok(Box::pin(results.inspect_ok(check_ack)) as AppendResults<'s, M>)
        })
    }
}

impl<M: Machine> NetVote<Types<M>> for Connection<M> {
    async fn vote(
        &mut self,
        request: VoteRequest<Types<M>>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types<M>>, RpcError<M>> {
        self.request_vote(&request, option.soft_ttl().max(VOTE_TIMEOUT), false).await
    }

    /// Overrides openraft's default, which grants a pre-vote without asking the peer.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types<M>>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types<M>>, RpcError<M>> {
        let (term, sent_at) = (request.vote.leader_id().term(), Instant::now());
        let mut response = self.request_vote(&request, option.soft_ttl(), true).await?;
        response.vote_granted &= !self.shared.members.tie_break.has_yielded(term, sent_at);
        Ok(response)
    }
}

impl<M: Machine> NetTransferLeader<Types<M>> for Connection<M> {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types<M>>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types<M>>, RpcError<M>> {
        let mut client = self.client(Lane::Control)?;
        let request = self.request(codec::transfer_to_wire::<M>(&request));
        let deadline = option.soft_ttl().max(CALL_TIMEOUT);
        let response = with_timeout::<M, _>(deadline, client.transfer_leader(request)).await?;
        decoded::<M, _>(codec::transfer_response_from_wire::<M>(self.check_response(response)?))
    }
}

impl<M: Machine> NetBackoff<Types<M>> for Connection<M> {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(self.shared.backoff)))
    }
}

impl<M: Machine> NetSnapshot<Types<M>> for Connection<M> {
    type SnapshotData = SnapshotHandle;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<CommittedLeaderId, Membership, SnapshotHandle>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types<M>>, StreamingError<Types<M>>> {
        self.check_not_silenced(vote.leader_id().term())?;
        let mut client = self.client(Lane::Bulk)?;
        let head = self.request(snapshot.snapshot.head.to_wire());
        // An older peer cannot report its progress, so it gets the whole snapshot.
        let progress = with_timeout::<M, _>(CALL_TIMEOUT, client.snapshot_offset(head)).await;
        let progress =
            progress.and_then(|response| self.check_response(response)).unwrap_or_default();
        let from = transfer::first_chunk(&snapshot.snapshot, &progress).await;
        let request = self.request(transfer::parts(&vote, snapshot.snapshot, from));
        let sending = with_timeout::<M, _>(option.soft_ttl(), client.snapshot(request));
        let response = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            response = sending => response?,
        };
        let response = self.check_response(response)?;
        let vote = response.vote.as_ref().ok_or(DecodeError::Missing("vote"));
        let vote = decoded::<M, _>(vote)?;
        Ok(SnapshotResponse::new(codec::vote_from_wire(vote)))
    }
}
