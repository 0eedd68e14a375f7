//! Replicated jobs. A move, a restore, a recovery and a clone follow one sequence, and differ in
//! the origin of the data: another agent, a repository or an upload.
//!
//! ```text
//! place ──► fill ──► stop the instance ──► switch ──► release the old copy
//!   └────────┴──────────────┴── cancelled or failed ──► release the new copy
//! ```
//!
//! The new copy cannot be used before the switch, which is one command, and the old copy cannot be
//! used after it. The locks are stored with their agents, so what remains to be released waits for
//! an absent agent and disappears with a gone one.
//!
//! - `conflicts.rs`: which operations on an instance exclude each other
//! - `target.rs`: reserves, creates and locks the new copy
//! - `sequence.rs`: the step loop, and the early end of a job
//! - `switch.rs`: makes the new copy the current one
//! - `locks.rs`: what a lock forbids
//! - `release.rs`: destroys and unreserves what an ended job has left
//! - `moves/`, `backups/`: the requests, records and phases of each kind of job
//! - `drains.rs`: the job that moves or stops all instances of an agent

pub mod backups;
mod conflicts;
pub mod drains;
mod locks;
mod moves;
mod release;
mod sequence;
mod switch;
mod target;

use std::sync::Arc;

use agent_protocol::transfer::{JOB_PREFIX, JobId};
use resources::containers::persistent::PersistentMap;
use resources::operation::Operation;
use resources::types::id::{AgentId, CheckpointId, OperationId};

use self::backups::Backups;
use self::drains::DrainJob;
pub use self::moves::{Move, Phase, RUNNING_MOVES_MAX};
use crate::agents::Agent;
use crate::command::{Effect, Rejection};
use crate::{Moment, State};

/// Retained moves that have ended.
const ENDED_MOVES_MAX: usize = 1_000;

/// The jobs of the cluster: moves, drains and backup jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Jobs {
    running_moves: PersistentMap<JobId, Arc<Move>>,
    ended_moves: PersistentMap<JobId, Arc<Move>>,
    /// The latest drain of each agent, until the agent is reactivated.
    pub(crate) drains: PersistentMap<CheckpointId, Arc<DrainJob>>,
    pub(crate) backups: Backups,
}

/// Evicts first, so that a long job can be read after its end although its id is the lowest.
fn insert_ended<T>(ended: &mut PersistentMap<JobId, Arc<T>>, (id, job): (JobId, T), max: usize) {
    if let Some(oldest) = ended.first().map(|(id, _)| *id).filter(|_| ended.size() >= max) {
        ended.remove_mut(&oldest);
    }
    ended.insert_mut(id, Arc::new(job));
}

impl Jobs {
    /// Stores a new or changed move.
    pub(crate) fn insert_move(&mut self, job: Move) {
        if job.is_running() {
            self.running_moves.insert_mut(job.id, Arc::new(job));
            return;
        }
        self.running_moves.remove_mut(&job.id);
        insert_ended(&mut self.ended_moves, (job.id, job), ENDED_MOVES_MAX);
    }

    fn next_id(&self) -> JobId {
        let ids = self
            .running_moves
            .last()
            .into_iter()
            .chain(self.ended_moves.last())
            .map(|(id, _)| id.0);
        JobId(ids.chain(self.backups.last_id.map(|id| id.0)).max().unwrap_or(0) + 1)
    }
}

impl State {
    fn agent_by_checkpoint_mut(&mut self, checkpoint_id: &CheckpointId) -> Option<&mut Agent> {
        let agent_id = self.agents.by_checkpoint.get(checkpoint_id)?.clone();
        self.agent_mut(&agent_id)
    }

    /// Issues an operation for a job. It has no principal, because the reservations and volumes
    /// keep theirs.
    fn order_for_job(
        &mut self,
        now: Moment,
        (prefix, id): (&str, JobId),
        agent_id: &AgentId,
        operation: &Operation,
        effects: &mut Vec<Effect>,
    ) -> Result<OperationId, Rejection> {
        let seq = self.known_agent(agent_id)?.next_seq;
        let operation_id = OperationId::parse(format!("{prefix}{id}-{}.{}", now.index.0, seq.0))
            .expect("letters, digits, dashes and dots form a valid id");
        effects.extend(self.operate(now, None, agent_id, &operation_id, operation)?.1);
        Ok(operation_id)
    }
}
