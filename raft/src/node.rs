//! The handle to the local replica: proposals, reads, leadership, status and shutdown. Startup is
//! in `lifecycle/assembly.rs`.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::vote::RaftLeaderId as _;
use parking_lot::Mutex;
use resources::types::id::{LogIndex, MasterId, Term};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::adapter::env::Network;
use crate::adapter::types::{LogId, Proposal, Raft};
use crate::apply::audit_log::{AuditLog, AuditRange, EncodedAuditEntry};
use crate::apply::levels;
use crate::apply::reads::{ReadBarrier, not_leader_error};
use crate::apply::state_machine::StateMachine;
use crate::config::NodeConfig;
use crate::error::{ClusterIdError, ProposeError};
use crate::health::disk_reserve::{CHECK_INTERVAL, DiskReserve, lacks_space};
use crate::health::divergence::ReplicaDigests;
use crate::leadership::backoff::Backoff;
use crate::leadership::failover::FailoverCounters;
use crate::leadership::handover::best_successor;
use crate::leadership::{LeaderContact, Leadership, handover};
use crate::lifecycle::assembly;
use crate::log::store::LogStore;
use crate::machine::{AppliedBatch, Batch, Committed, Machine};
use crate::membership::peers::Members;
use crate::network::{Dialer, Handshake, Mailbox, Trials};
use crate::progress::Stage;
use crate::snapshot::builder;
use crate::snapshot::download::SnapshotDownload;
use crate::snapshot::store::SnapshotStore;
use crate::status::{PeerStatus, Status, Timing};

/// The local replica. Clones share the same replica.
pub struct Node<M: Machine> {
    pub(crate) inner: Arc<Inner<M>>,
}

impl<M: Machine> Clone for Node<M> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

/// State shared by all clones of a `Node`.
pub(crate) struct Inner<M: Machine> {
    pub(crate) config: NodeConfig,
    pub(crate) backoff: Backoff<M>,
    pub(crate) failover: Arc<FailoverCounters>,
    pub(crate) raft: Raft<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) state: StateMachine<M>,
    pub(crate) handshake: Arc<Handshake>,
    pub(crate) members: Arc<Members>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) dialer: Dialer<M>,
    pub(crate) mailbox: Arc<Mailbox>,
    /// Serializes membership changes.
    pub(crate) membership_lock: Arc<tokio::sync::Mutex<()>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) barrier: ReadBarrier,
    pub(crate) trials: Arc<Trials<M>>,
    pub(crate) digests: Arc<ReplicaDigests<M>>,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) disk_reserve: Arc<DiskReserve>,
    /// The term and time at which [`Node::is_out_of_space`] first missed a voter's answer.
    pub(crate) space_asked: Mutex<Option<(u64, Instant)>>,
    pub(crate) audit_log: AuditLog,
    pub(crate) download: Arc<SnapshotDownload>,
    pub(crate) closing: CancellationToken,
    pub(crate) tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl<M: Machine> Drop for Inner<M> {
    /// Stops the listener and the tasks even if `shutdown` was never called.
    fn drop(&mut self) {
        self.closing.cancel();
    }
}

impl<M: Machine> Node<M> {
    pub(crate) fn from_inner(inner: Inner<M>) -> Self {
        Self { inner: Arc::new(inner) }
    }

    /// Proposes one batch and waits until it is committed by a quorum and applied locally.
    ///
    /// There is no deadline: without a quorum this waits until leadership ends. A caller that stops
    /// waiting must treat the outcome as unknown. The caller limits its proposals in flight, which
    /// bounds the leader's queue of entries to apply.
    ///
    /// # Errors
    /// Every [`ProposeError`] except `Unknown` guarantees that nothing was proposed.
    pub async fn propose(
        &self,
        batch: Batch<M::Command>,
    ) -> Result<Committed<M::Response>, ProposeError> {
        let encoded = batch.commands.iter().map(levels::encode_command).collect();
        self.propose_encoded(batch, encoded).await
    }

    /// Like [`Self::propose`], for a caller that has the result of
    /// [`encode_command`](crate::encode_command) for each command.
    ///
    /// # Errors
    /// As for [`Self::propose`].
    pub async fn propose_encoded(
        &self,
        batch: Batch<M::Command>,
        encoded: Vec<Vec<u8>>,
    ) -> Result<Committed<M::Response>, ProposeError> {
        if self.inner.closing.is_cancelled() {
            return Err(ProposeError::Stopped);
        }
        self.check_not_quarantined()?;
        let supported = self.common_level();
        levels::check::<M>(&batch, self.inner.state.summary().level, supported)?;
        let bytes = levels::encode::<M>(&batch, &encoded);
        let limit = self.inner.config.limits.batch_bytes;
        if bytes.len() > limit {
            return Err(ProposeError::TooLarge { bytes: bytes.len(), limit });
        }
        // Kept alive until the response, so that `apply` need not decode the batch.
        let batch = Arc::new(batch);
        let config = &self.inner.config;
        let deadline = Instant::now() + config.election_timeout_max();
        let mut metrics = self.inner.raft.metrics();
        loop {
            let before = metrics.borrow_and_update().last_quorum_acked;
            let written = self.write(Proposal::new(bytes.clone(), &batch)).await;
            if !matches!(written, Err(ProposeError::NoQuorum)) {
                return written;
            }
            // A new leader rejects proposals until a quorum has acknowledged it, so retry briefly.
            let acknowledged = metrics.borrow_watched().last_quorum_acked;
            let is_quorum_lost =
                acknowledged.is_some_and(|at| at.elapsed() > config.election_timeout_max());
            let retry_at = deadline.min(Instant::now() + config.heartbeat);
            if is_quorum_lost || Instant::now() >= deadline {
                return written;
            }
            // Every attempt changes some metric, so retry only on a new acknowledgement.
            let next_ack = async {
                while metrics.borrow_and_update().last_quorum_acked == before {
                    metrics.changed().await?;
                }
                Ok::<_, openraft::async_runtime::watch::RecvError>(())
            };
            if let Ok(Err(_)) = tokio::time::timeout_at(retry_at, next_ack).await {
                return Err(ProposeError::Stopped);
            }
        }
    }

    async fn write(
        &self,
        proposal: Proposal<M::Command>,
    ) -> Result<Committed<M::Response>, ProposeError> {
        match self.inner.raft.client_write(proposal).await {
            Ok(response) => {
                Ok(Committed { index: LogIndex(response.log_id.index), responses: response.data })
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                Err(not_leader_error(forward.leader_id, forward.reason))
            }
            // The entry was dropped from this node's log but another node may have committed it, or
            // the core stopped while the entry was in flight.
            Err(
                RaftError::APIError(
                    ClientWriteError::LogEntryDiscarded(_)
                    | ClientWriteError::ChangeMembershipError(_)
                    | ClientWriteError::PreconditionFailed(_),
                )
                | RaftError::Fatal(_),
            ) => Err(ProposeError::Unknown),
        }
    }

    /// Waits until everything committed before the call is applied locally. Works only on the
    /// leader. Concurrent callers share one ReadIndex round.
    ///
    /// # Errors
    /// Any [`ProposeError`] except `Unknown`, since a read changes nothing.
    pub async fn read_barrier(&self) -> Result<LogIndex, ProposeError> {
        self.check_not_quarantined()?;
        self.inner.barrier.wait().await
    }

    /// Checks that the state may be read, i.e. is not known to differ from the majority's.
    ///
    /// # Errors
    /// `NoQuorum` until the state is rebuilt.
    pub fn check_not_quarantined(&self) -> Result<(), ProposeError> {
        match self.inner.digests.divergence() {
            Some(_) => Err(ProposeError::NoQuorum),
            None => Ok(()),
        }
    }

    /// Reads the entries of one audit log file, oldest first. The newest file has `age` 0. Returns
    /// `None` if there is no such file.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn read_audit_log(&self, age: usize) -> io::Result<Option<Vec<EncodedAuditEntry>>> {
        self.inner.audit_log.read(age).await
    }

    /// Returns the first index of each audit log file, newest file first.
    ///
    /// # Errors
    /// Any I/O error.
    pub async fn audit_log_first_indexes(&self) -> io::Result<Vec<LogIndex>> {
        self.inner.audit_log.first_indexes().await
    }

    /// Returns the ranges of the audit log up to `upto` whose digest chain is intact.
    ///
    /// # Errors
    /// Any I/O error.
    pub async fn verify_audit_log(&self, upto: LogIndex) -> io::Result<Vec<AuditRange>> {
        self.inner.audit_log.verify(upto).await
    }

    /// Returns whether this node leads, and its commits need a voter whose disk is full. Commands
    /// that add data must not be proposed then, because they would use up that voter's reserve. A
    /// voter that has reported nothing counts as having space, as long as it answers.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        let Inner { raft, handshake, config, disk_reserve, space_asked, .. } = &*self.inner;
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(last_acks) = &metrics.heartbeat else { return false };
        let is_own = |id| id == config.id.0;
        let is_full = |id| if is_own(id) { disk_reserve.is_full() } else { handshake.is_full(id) };
        let silence = |id| match last_acks.get(&id).copied().flatten() {
            Some(at) => at.elapsed(),
            // A new leader, often the successor of a full one, has heard from nobody yet.
            None => {
                let mut asked = space_asked.lock();
                asked.take_if(|(term, _)| *term != metrics.current_term);
                asked.get_or_insert((metrics.current_term, Instant::now())).1.elapsed()
            }
        };
        let answers = |id| is_own(id) || silence(id) < config.election_timeout_max() * 2;
        lacks_space(metrics.membership_config.membership().get_joint_config(), is_full, answers)
    }

    /// Modifies this replica's state outside the log, as a memory fault would. For tests of
    /// divergence detection.
    #[doc(hidden)]
    pub fn corrupt_state(&self, fault: impl FnOnce(&mut M)) {
        self.inner.state.corrupt(fault);
    }

    /// Subscribes to leadership changes.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Runs `f` on the state under the apply lock. Keep it short: nothing is applied meanwhile.
    /// Do not hold a borrow of [`Node::leadership`] during the call: it would block consensus.
    pub fn read<T>(&self, f: impl FnOnce(&M) -> T) -> T {
        self.inner.state.read(f)
    }

    /// Like [`Node::read`], but also passes the applied index.
    pub fn read_at<T>(&self, f: impl FnOnce(LogIndex, &M) -> T) -> T {
        self.inner.state.read_at(f)
    }

    /// Returns the applied index and an in-memory snapshot of the state at that index.
    #[must_use]
    pub fn state_snapshot(&self) -> (LogIndex, M::Snapshot) {
        self.inner.state.snapshot()
    }

    /// Waits until an entry after `index` is applied, which may be never.
    pub async fn applied_after(&self, index: LogIndex) {
        let mut applied = self.inner.state.applied();
        let is_after = |last: &Option<LogId>| last.is_some_and(|last| last.index > index.0);
        if applied.wait_for(is_after).await.is_err() {
            std::future::pending().await
        }
    }

    /// Starts acting as the leader of `term`. Waits until an entry of that term is applied (at the
    /// latest its blank entry), then installs a new sink and runs `f`, both under the apply lock.
    /// The sink thus receives every entry applied after the state that `f` sees. It replaces the
    /// previous sink and closes at the first entry of a later term.
    ///
    /// # Errors
    /// `NotLeader` as soon as this node no longer leads that term, or `Stopped`.
    pub async fn become_leader<T>(
        &self,
        term: Term,
        f: impl FnOnce(LogIndex, &M) -> T,
    ) -> Result<(T, mpsc::UnboundedReceiver<AppliedBatch<M>>), ProposeError> {
        let mut applied = self.inner.state.applied();
        let mut leadership = self.inner.leadership.clone();
        let term_of = |id: &Option<LogId>| id.map(|id| id.committed_leader_id().term);
        loop {
            match *leadership.borrow_and_update() {
                Leadership::Leading { term: current } if current == term => {}
                Leadership::Following { leader, .. } => {
                    return Err(ProposeError::NotLeader { leader: Some(leader) });
                }
                Leadership::Leading { .. } | Leadership::Unknown { .. } => {
                    return Err(ProposeError::NotLeader { leader: None });
                }
            }
            if term_of(&applied.borrow_and_update()) >= Some(term.0) {
                break;
            }
            tokio::select! {
                changed = applied.changed() => changed.map_err(|_| ProposeError::Stopped)?,
                changed = leadership.changed() => changed.map_err(|_| ProposeError::Stopped)?,
            }
        }
        self.inner.state.install_sink(term.0, f).ok_or(ProposeError::NotLeader { leader: None })
    }

    /// Transfers leadership to `to`, or else to the best other voter (see [`Node::set_unfit`]),
    /// and waits until this node no longer leads.
    ///
    /// # Errors
    /// `NotLeader` if this node does not lead, `NoQuorum` if there is no other voter, `Unknown` if
    /// the peer did not take over in time.
    pub async fn transfer_leadership(&self, to: Option<MasterId>) -> Result<(), ProposeError> {
        let mut leadership = self.leadership();
        let term = match *leadership.borrow_and_update() {
            Leadership::Leading { term } => term,
            Leadership::Following { leader, .. } => {
                return Err(ProposeError::NotLeader { leader: Some(leader) });
            }
            Leadership::Unknown { .. } => return Err(ProposeError::NotLeader { leader: None }),
        };
        let target = match to {
            Some(to) => Some(to.0),
            None => {
                let (raft, timeout) = (&self.inner.raft, self.inner.config.election_timeout_max());
                best_successor(raft, &self.inner.handshake, &self.inner.members, timeout, |_| true)
            }
        };
        let target = target.ok_or(ProposeError::NoQuorum)?;
        self.inner.leader_contact.record_handover();
        self.inner
            .raft
            .trigger()
            .transfer_leader(target)
            .await
            .map_err(|_| ProposeError::Stopped)?;
        let syncs = self.inner.backoff.sync_time() * 4;
        let timeout = self.inner.config.election_timeout_max() * 2 + syncs;
        let has_lost_leadership = |now: &Leadership| *now != Leadership::Leading { term };
        // The watch guard must not be held across an await.
        let stepped_down = async { leadership.wait_for(has_lost_leadership).await.map(drop) };
        match tokio::time::timeout(timeout, stepped_down).await {
            Ok(Ok(())) => {
                // openraft campaigns again when the successor has not taken over in time.
                let vote = self.inner.raft.server_metrics().borrow_watched().vote;
                let is_candidate = vote.leader_id.term() > term.0
                    && *vote.leader_id.node_id() == self.inner.config.id.0;
                if is_candidate { Err(ProposeError::Unknown) } else { Ok(()) }
            }
            Ok(Err(_)) => Err(ProposeError::Stopped),
            Err(_) => {
                // After starting a transfer, openraft no longer acts as leader in this term.
                handover::step_down(&self.inner.raft, term.0, target).await;
                Err(ProposeError::Unknown)
            }
        }
    }

    /// Returns whether the leader of `term` may have handed over the lead: it said so, or was
    /// replaced without going silent. Its announcement can be late, and reaches no learner.
    #[must_use]
    pub fn was_transferred(&self, term: Term) -> bool {
        self.inner.leader_contact.was_transferred(term.0, self.inner.config.election_timeout)
    }

    /// Returns the deadline of an ongoing leadership transfer that this node knows of. Until then,
    /// callers can expect a new leader shortly.
    #[must_use]
    pub fn handover_deadline(&self) -> Option<Instant> {
        self.inner.leader_contact.handover_deadline()
    }

    /// Returns the time since another node last sent a message as leader, if one has.
    #[must_use]
    pub fn leader_silence(&self) -> Option<Duration> {
        self.inner.leader_contact.last().map(|at| at.elapsed())
    }

    /// Builds a snapshot now and waits until it is durable.
    ///
    /// # Errors
    /// `Stopped`, `NotLeader` in quarantine, or `DiskFull`. After that, the build goes on.
    pub async fn build_snapshot(&self) -> Result<LogIndex, ProposeError> {
        let inner = &self.inner;
        let lack_of_space = async {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                if inner.disk_reserve.disk.is_behind() {
                    return Err(ProposeError::DiskFull);
                }
            }
        };
        tokio::select! {
            biased;
            built = builder::build(&inner.raft, &inner.state, inner.config.heartbeat) => built,
            failed = lack_of_space => failed,
        }
    }

    /// Returns the active feature level, without waiting for the apply lock.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.inner.state.summary().level
    }

    /// Returns the highest feature level that a member supports, or 0 if it has not been in contact
    /// since this node started.
    #[must_use]
    pub fn level_of(&self, id: MasterId) -> u32 {
        if id == self.inner.config.id { M::LEVEL } else { self.inner.handshake.level_of(id.0) }
    }

    /// Returns the highest feature level that all members support, or 0 if some member has not been
    /// in contact since this node started.
    #[must_use]
    pub fn common_level(&self) -> u32 {
        let metrics = self.inner.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let others = metrics.membership_config.nodes().map(|(id, _)| *id);
        let others = others.filter(|id| *id != self.inner.config.id.0);
        let supported = others.map(|id| self.inner.handshake.level_of(id)).min();
        supported.map_or(M::LEVEL, |supported| supported.min(M::LEVEL))
    }

    /// Returns the cluster id, once it is stored.
    #[must_use]
    pub fn cluster_id(&self) -> Option<String> {
        self.inner.handshake.cluster_id()
    }

    /// Stores the cluster id durably. From then on, peers of other clusters are rejected.
    /// Idempotent.
    ///
    /// # Errors
    /// [`ClusterIdError::Other`] if a different id is stored.
    pub async fn set_cluster_id(&self, id: &str) -> Result<(), ClusterIdError> {
        match self.cluster_id() {
            Some(stored) if stored == id => return Ok(()),
            Some(stored) => {
                return Err(ClusterIdError::Other { stored, given: id.to_owned() });
            }
            None => {}
        }
        let mut identity = self.inner.log.identity().unwrap_or_default();
        id.clone_into(&mut identity.cluster_id);
        self.inner.log.set_identity(identity).await.map_err(ClusterIdError::Io)?;
        self.inner.handshake.set_cluster_id(id);
        Ok(())
    }

    /// Returns whether a member has answered that it was restored or recovered apart from this one.
    #[must_use]
    pub fn has_member_of_other_lineage(&self) -> bool {
        self.inner.handshake.has_member_of_other_lineage()
    }

    /// Returns the public address that a peer last announced.
    #[must_use]
    pub fn peer_advertise(&self, id: MasterId) -> Option<String> {
        self.inner.handshake.advertise_of(id.0)
    }

    /// Returns the durations of recent group commits, oldest first.
    #[must_use]
    pub fn commit_times(&self) -> Vec<Duration> {
        self.inner.log.commit_times()
    }

    /// Returns the size of the newest snapshot, or 0 without one.
    #[must_use]
    pub fn snapshot_bytes(&self) -> u64 {
        self.inner.snapshots.length()
    }

    /// Returns this node's current status, without waiting for the apply lock.
    #[must_use]
    pub fn status(&self) -> Status {
        let inner = &self.inner;
        let metrics = inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leadership = *inner.leadership.borrow();
        let is_leading = matches!(leadership, Leadership::Leading { .. });
        let index = |id: Option<LogId>| id.map(|id| LogIndex(id.index));
        let mut voters = metrics.membership_config.voter_ids();
        let is_sole_voter = voters.next() == Some(inner.config.id.0) && voters.next().is_none();
        let matched = metrics.replication.as_ref().filter(|_| is_leading);
        let peers = metrics
            .membership_config
            .nodes()
            .filter(|(id, _)| **id != inner.config.id.0)
            .map(|(id, node)| PeerStatus {
                id: MasterId(*id),
                address: node.addr.clone(),
                advertise: inner.handshake.advertise_of(*id),
                matched: index(matched.and_then(|matched| matched.get(id).copied().flatten())),
            })
            .collect();
        let last_quorum_ack = if is_leading && is_sole_voter {
            // A sole voter is its own quorum and receives no acknowledgements.
            Some(Duration::ZERO)
        } else {
            metrics.last_quorum_acked.map(|at| at.elapsed())
        };
        let (summary, stalls) = (inner.state.summary(), self.progress().stalls());
        Status {
            id: inner.config.id,
            term: Term(metrics.current_term),
            leadership,
            last_log: metrics.last_log_index.map(LogIndex),
            committed: index(metrics.local_committed),
            applied: index(*inner.state.applied().borrow()),
            digest: (summary.index, summary.digest),
            snapshot: index(inner.snapshots.last()),
            purged: index(metrics.purged),
            peers,
            commit_p50: inner.log.commit_p50(),
            commit_p99: inner.log.commit_p99(),
            last_quorum_ack,
            staleness: if is_leading { last_quorum_ack } else { self.leader_silence() },
            cluster_id: inner.handshake.cluster_id(),
            timing: Timing {
                heartbeat: inner.config.heartbeat,
                election_timeout: inner.config.election_timeout.max(inner.backoff.wait()),
                first_sync: inner.log.first_commit_time(),
            },
            failover: inner.failover.read(),
            disk_stalled: stalls.iter().find(|it| it.stage == Stage::Log).map(|it| it.duration),
            has_caught_up: self.progress().has_caught_up.load(Ordering::Relaxed)
                || Some(summary.index)
                    >= index(metrics.local_committed.max(metrics.cluster_committed)),
            snapshot_chunks: inner.download.counts(),
            is_disk_full: inner.disk_reserve.is_full(),
            quarantine: inner.digests.divergence(),
            comparisons: inner.digests.stats(),
            follower_losses: inner.members.acknowledged.losses(),
        }
    }

    /// Stops the listener and the consensus core and closes the files, so that the directory can be
    /// reopened once this returns. Other handles then return `Stopped`. Does not transfer
    /// leadership; see [`Node::transfer_leadership`].
    pub async fn shutdown(self) {
        let inner = &self.inner;
        inner.closing.cancel();
        inner.mailbox.handler.lock().take();
        assembly::stop(&inner.raft, &inner.log, &inner.snapshots).await;
        let tasks = std::mem::take(&mut *inner.tasks.lock());
        for task in tasks {
            if let Err(error) = task.await
                && error.is_panic()
            {
                tracing::error!(%error, "a Raft background task panicked");
            }
        }
    }
}
