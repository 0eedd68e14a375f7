//! Linearizable reads: a round of heartbeats proves that the leader still led when the read began
//! (ReadIndex, Raft dissertation section 6.4). Lease reads would be unsafe, because fast failover
//! releases leases early. openraft supplies the index and `network/confirmations.rs` the proof.

use std::sync::Arc;
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ForwardReason, LinearizableReadError, RaftError};
use openraft::vote::RaftLeaderId;
use resources::types::id::{LogIndex, MasterId};
use tokio::sync::{mpsc, oneshot};

use crate::adapter::types::{Raft, Types};
use crate::error::ProposeError;
use crate::machine::Machine;
use crate::membership::peers::Members;

type ReadResult = Result<LogIndex, ProposeError>;

/// Batches readers. One round serves all readers that arrived before it began; those that arrive
/// during a round share the next one.
#[derive(Clone)]
pub(crate) struct ReadBarrier {
    waiting: mpsc::UnboundedSender<oneshot::Sender<ReadResult>>,
}

impl ReadBarrier {
    /// Returns the barrier and the task that serves it until the barrier is dropped.
    pub(crate) fn new<M: Machine>(
        raft: Raft<M>,
        members: Arc<Members>,
        timeout: Duration,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (waiting, readers) = mpsc::unbounded_channel();
        (Self { waiting }, serve(raft, members, timeout, readers))
    }

    /// Waits until everything committed before the call is applied locally.
    pub(crate) async fn wait(&self) -> ReadResult {
        let (answer, response) = oneshot::channel();
        self.waiting.send(answer).map_err(|_| ProposeError::Stopped)?;
        response.await.map_err(|_| ProposeError::Stopped)?
    }
}

async fn serve<M: Machine>(
    raft: Raft<M>,
    members: Arc<Members>,
    timeout: Duration,
    mut readers: mpsc::UnboundedReceiver<oneshot::Sender<ReadResult>>,
) {
    while let Some(first) = readers.recv().await {
        let mut batch = vec![first];
        while let Ok(reader) = readers.try_recv() {
            batch.push(reader);
        }
        let answer = match tokio::time::timeout(timeout, read_index_round(&raft, &members)).await {
            Ok(answer) => answer,
            Err(_) => Err(ProposeError::NoQuorum),
        };
        for reader in batch {
            // The reader may have dropped its receiver.
            let _ = reader.send(answer.clone());
        }
    }
}

async fn read_index_round<M: Machine>(raft: &Raft<M>, members: &Members) -> ReadResult {
    // Taken before calling openraft, so that the heartbeats it sends for this read count.
    let began = members.confirmations.now();
    let linearizer = raft
        .get_read_linearizer(ReadPolicy::ReadIndex)
        .await
        .map_err(|error| to_propose_error(&error))?;
    let ready = linearizer.await_ready(raft).await.map_err(|_| ProposeError::Stopped)?;
    let (index, term) =
        (ready.read_log_id().index(), ready.read_log_id().committed_leader_id().term);
    let mut metrics = raft.server_metrics();
    loop {
        let current = metrics.borrow_and_update().clone();
        if !current.state.is_leader() || current.vote.leader_id().term() > term {
            return Err(ProposeError::NotLeader { leader: current.current_leader.map(MasterId) });
        }
        let voters = current.membership_config.membership().get_joint_config();
        tokio::select! {
            biased;
            () = members.confirmations.wait_for_quorum(current.id, voters, term, began) => {
                return Ok(LogIndex(index));
            }
            changed = metrics.changed() => changed.map_err(|_| ProposeError::Stopped)?,
        }
    }
}

fn to_propose_error<M: Machine>(
    error: &RaftError<Types<M>, LinearizableReadError<Types<M>>>,
) -> ProposeError {
    match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
            not_leader_error(forward.leader_id, forward.reason)
        }
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => ProposeError::NoQuorum,
        RaftError::Fatal(_) => ProposeError::Stopped,
    }
}

/// Converts openraft's reason for forwarding a request into a `ProposeError`.
pub(crate) fn not_leader_error(leader: Option<u64>, reason: ForwardReason) -> ProposeError {
    match reason {
        ForwardReason::LeaseExpired => ProposeError::NoQuorum,
        ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
            ProposeError::NotLeader { leader: leader.map(MasterId) }
        }
    }
}
