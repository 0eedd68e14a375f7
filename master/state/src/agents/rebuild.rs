//! Describes an agent that has lost its checkpoint, so that it can write a new one. This is a
//! query: the state changes only when the agent then registers as usual.

use agent_protocol::copy::{Contents, CopyReport, CopyStamp, Fill, Flaw};
use agent_protocol::message::{AgentRecord, Fence, Registration};
use resources::cluster::capability::Features;
use resources::set::Resources;
use resources::types::id::{AgentId, CheckpointId, ClusterId, Incarnation, Seq, Term};
use thiserror::Error;

use super::{Agent, AgentStatus};
use crate::State;
use crate::reservations::safeguards::volume_name;

/// The reason that the masters give no record.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RebuildRefusal {
    /// No current agent has the work directory.
    #[error(
        "cluster {0} has no agent with the checkpoint id {1}: the disk belongs to \
         another cluster, or these masters have no record of it; check --master and \
         meta/checkpoint_id, and see \"A corrupt checkpoint\" in docs/recover/runbook.md"
    )]
    Unknown(ClusterId, CheckpointId),
    /// An operator has removed the agent.
    #[error("agent {0} was marked gone; `holdfast agent adopt {0}` takes it back")]
    Gone(AgentId),
    /// The checkpoint still exists, in a running agent.
    #[error(
        "agent {0} is connected; stop it first, or try again once `holdfast agent list` shows \
         that the masters have lost its connection"
    )]
    Connected(AgentId),
    /// The new checkpoint would lack objects that the lost one is known to have had.
    #[error(
        "agent {0} has reported reservations or volumes that the masters have not adopted; run \
         `holdfast agent reconcile {0}` first"
    )]
    Unreconciled(AgentId),
}

impl State {
    /// Returns the record of a work directory's agent. `fence` is that of the leader.
    ///
    /// # Errors
    /// Refuses if the agent must not continue from this state.
    pub fn agent_record(
        &self,
        checkpoint_id: &CheckpointId,
        mut fence: Fence,
        is_connected: impl Fn(&AgentId) -> bool,
    ) -> Result<AgentRecord, RebuildRefusal> {
        if let Some(gone) = self.gone_agent_by_checkpoint(checkpoint_id) {
            return Err(RebuildRefusal::Gone(gone.agent_id.clone()));
        }
        let Some(agent) = self.agent_by_checkpoint(checkpoint_id) else {
            return Err(RebuildRefusal::Unknown(fence.cluster_id, checkpoint_id.clone()));
        };
        if is_connected(&agent.id) {
            return Err(RebuildRefusal::Connected(agent.id.clone()));
        }
        if matches!(&agent.status, AgentStatus::Diverged(it) if !it.foreign.is_empty()) {
            return Err(RebuildRefusal::Unreconciled(agent.id.clone()));
        }
        let (mut applied_seq, issued_seq) = (agent.confirmed_seq, agent.last_issued());
        if agent.is_awaited() {
            // Restored masters would take their own record, echoed back, as proof that nothing has
            // happened since the backup. So the agent returns as one that has worked on.
            applied_seq = agent.next_seq;
            fence.incarnation = Incarnation(fence.incarnation.0.saturating_sub(1));
            fence.term = Term(0);
        }
        let total = agent.confirmed();
        let registration = Registration {
            checkpoint_id: checkpoint_id.clone(),
            boot_counter: agent.boot_counter,
            agent_id: Some(agent.id.clone()),
            fence: Some(fence),
            info: (*agent.info).clone(),
            applied_seq,
            resources_digest: total.reported_digest(),
            copies: copies(agent, &total, issued_seq.max(applied_seq)),
            settled: Vec::new(),
            unavailable: Vec::new(),
            unavailable_bits: Vec::new(),
            failed_disks: Vec::new(),
            tasks: Vec::new(),
            executors: Vec::new(),
            imported: None,
            process_nonce: None,
            seen_version: None,
            ahead_of: None,
            transfer_scheme: None,
            features: Features::NONE,
        };
        let total = total.iter_with_shares().cloned().collect();
        Ok(AgentRecord { registration, total, issued_seq })
    }
}

/// Returns stamps that prove nothing, because the history of the copies is lost. A job that is
/// filling a copy marks it again when it repeats its pass.
fn copies(agent: &Agent, total: &Resources, used_seq: Seq) -> Vec<CopyReport> {
    let reports = total.volumes().filter_map(volume_name).map(|name| {
        let contents = if agent.is_copy_abandoned(&name) {
            Contents::Abandoned
        } else if agent.ownership.imports.contains_key(&name) {
            Contents::Filling(Fill::Restore)
        } else {
            Contents::Complete
        };
        let flaw = Some(Flaw::Missing);
        let stamp = CopyStamp { contents, used_seq, flaw, ..CopyStamp::default() };
        CopyReport { role: name.0, volume_id: name.1, stamp, is_in_use: false }
    });
    reports.collect()
}
