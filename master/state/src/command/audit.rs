//! Audit log support. Every applied command is already in the Raft log with its principal and
//! source, covered by the digest chain. Dry runs and requests that the API layer denied never
//! become commands, so they are recorded afterwards, in batches.

use std::fmt;

use resources::types::id::{AgentId, Principal};
use resources::types::shared_str::SharedStr;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{CommandKind, SourceAddr};
use crate::command::Message;
use crate::values::DrillStep;

/// A request that the API layer answered without a command. Identical ones are merged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeRequest {
    /// Wall time of the first occurrence.
    pub at: Timestamp,
    /// The authenticated principal, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
    /// The caller's address without the port, so that requests from one host are merged.
    pub source: SourceAddr,
    /// The Mesos call name or the endpoint.
    pub call: SharedStr,
    pub outcome: EdgeOutcome,
    /// Number of merged occurrences.
    pub times: u32,
    /// The request's target, if the request was parsed that far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Subject>,
}

/// A short summary of the change that a request asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    /// The target agent, if there is exactly one.
    pub agent_id: Option<AgentId>,
    /// The resources that the request would have consumed.
    pub before: Vec<SharedStr>,
    /// The resources that the request would have produced.
    pub after: Vec<SharedStr>,
}

/// The outcome of a request that did not become a command.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EdgeOutcome {
    /// The request was a dry run.
    #[serde(rename = "Tried")]
    DryRun,
    /// The request was rejected.
    Refused {
        /// The HTTP status code.
        status: u16,
        reason: SharedStr,
    },
    /// An authorized membership change started outside the state machine. If it fails, a `Refused`
    /// record follows.
    #[serde(rename = "Begun")]
    Started,
}

impl fmt::Display for EdgeRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.outcome {
            EdgeOutcome::DryRun => write!(f, "{} tried", self.call)?,
            EdgeOutcome::Started => write!(f, "{} begun", self.call)?,
            EdgeOutcome::Refused { status, .. } => write!(f, "{} refused {status}", self.call)?,
        }
        write!(f, " ×{}", self.times)
    }
}

impl CommandKind {
    /// Returns the single agent that a request targets, if any.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "most commands target no single agent")]
    pub fn agent_id(&self) -> Option<&AgentId> {
        match self {
            Self::Operate { agent_id, .. }
            | Self::Safeguard { agent_id, .. }
            | Self::EmptyTrash { agent_id, .. }
            | Self::Renew { agent_id, .. }
            | Self::Reclaim { agent_id, .. }
            | Self::Reconcile { agent_id, .. }
            | Self::MarkGone { agent_id }
            | Self::AdoptGone { agent_id }
            | Self::Deactivate { agent_id }
            | Self::Reactivate { agent_id }
            | Self::SetAgentPrincipal { agent_id, .. }
            | Self::Move(super::moves::MoveCommand::Drain(agent_id, _))
            | Self::Drain { agent_id, .. } => Some(agent_id),
            Self::Accept { accept, .. } => Some(&accept.agent_id),
            Self::Transact { members, .. } | Self::Declare { members, .. } => {
                let first = &members.first()?.agent_id;
                members.iter().all(|member| member.agent_id == *first).then_some(first)
            }
            _ => None,
        }
    }

    /// Returns whether the command comes from an external request and not from the cluster itself.
    #[must_use]
    pub const fn is_request(&self) -> bool {
        match self {
            Self::Service(command) => command.is_request(),
            Self::Move(command) => command.is_request(),
            Self::Volume(command) => !matches!(command, super::VolumeCommand::NoteImport { .. }),
            Self::Backup(command) => command.is_request(),
            Self::Client(command) => command.is_request(),
            Self::Drill(command) => !matches!(command.step, DrillStep::Renew | DrillStep::Expire),
            Self::RegisterAgent(_)
            | Self::Operate { .. }
            | Self::Safeguard { .. }
            | Self::Renew { .. }
            | Self::Purge { .. }
            | Self::CancelPurge { .. }
            | Self::ChangeMembers(_)
            | Self::DrillLog(_)
            | Self::Heal(_)
            | Self::Transact { .. }
            | Self::Declare { .. }
            | Self::Reconcile { .. }
            | Self::Restore(_)
            | Self::Subscribe { .. }
            | Self::UpdateFramework { .. }
            | Self::Accept { .. }
            | Self::Kill { .. }
            | Self::SetRule(_)
            | Self::Secret(_)
            | Self::MarkGone { .. }
            | Self::AdoptGone { .. }
            | Self::Deactivate { .. }
            | Self::Reactivate { .. }
            | Self::Token(_)
            | Self::SetAgentPrincipal { .. }
            | Self::Drain { .. }
            | Self::RemoveFramework { expected: None, .. }
            | Self::RecordRequests { .. } => true,
            Self::FormCluster { .. }
            | Self::AnnounceLeader { .. }
            | Self::PlanElection { .. }
            | Self::Confirm { .. }
            | Self::RecordDivergence { .. }
            | Self::NewIncarnation { .. }
            | Self::RaiseLevel { .. }
            | Self::SetSuppressed { .. }
            | Self::Disconnect { .. }
            | Self::RemoveFramework { expected: Some(_), .. }
            | Self::UpdateTasks { .. }
            | Self::AcknowledgeTask { .. }
            | Self::AcknowledgeOperation { .. }
            | Self::MarkAway { .. }
            | Self::MarkPresent { .. }
            | Self::MarkUnreachable { .. }
            | Self::Unregister { .. }
            | Self::BindAgent { .. }
            | Self::Forget { .. }
            | Self::CompleteDrain { .. }
            | Self::EmptyTrash { .. }
            | Self::Reclaim { .. }
            | Self::EndMemberChange { .. }
            | Self::RaiseAlarm { .. } => false,
        }
    }
}

/// The lines that a command removed and added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditDiff {
    /// Lines that were true only before the command.
    pub before: Vec<Message>,
    /// Lines that are true only after it.
    pub after: Vec<Message>,
}
