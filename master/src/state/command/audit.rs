//! The trail of requests. Whatever the log decides stands in the log, with who asked and from
//! where, and the digest over all entries binds it. Requests that were refused before that, or only
//! tried, are told to the log afterwards, many at a time. Must not know where they came in. Next:
//! `amendment.rs`.

use std::fmt;

use resources::types::id::{AgentId, Principal};
use resources::types::shared_str::Text;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{CommandKind, SourceAddr};

/// A request that the log did not decide.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeRequest {
    /// Wall time of the first one.
    pub at: Timestamp,
    /// Who asked, as far as that was proved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
    /// From where: an address without its port, as many come from one.
    pub source: SourceAddr,
    /// What for: Mesos' name of the call, or the endpoint.
    pub call: Text,
    /// What came of it.
    pub outcome: EdgeOutcome,
    /// How many there were of this kind.
    pub times: u32,
    /// What it was about, where it was read so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Subject>,
}

/// What a request wanted to change, in few words.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    /// Its one agent.
    pub agent_id: Option<AgentId>,
    /// What it would have taken.
    pub before: Vec<Text>,
    /// What it would have made.
    pub after: Vec<Text>,
}

/// What came of a request without the log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EdgeOutcome {
    /// It was a dry run.
    Tried,
    /// It was refused.
    Refused {
        /// With this HTTP status.
        status: u16,
        /// And these words.
        reason: Text,
    },
    /// It is permitted, and is carried out beside the state: a change of the members. If it fails,
    /// a refusal follows.
    Begun,
}

impl fmt::Display for EdgeRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.outcome {
            EdgeOutcome::Tried => write!(f, "{} tried", self.call)?,
            EdgeOutcome::Begun => write!(f, "{} begun", self.call)?,
            EdgeOutcome::Refused { status, .. } => write!(f, "{} refused {status}", self.call)?,
        }
        write!(f, " ×{}", self.times)
    }
}

impl CommandKind {
    /// The one agent that a request is about.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "most are about none, or are no requests")]
    pub fn agent_id(&self) -> Option<&AgentId> {
        match self {
            Self::Operate { agent_id, .. }
            | Self::Safeguard { agent_id, .. }
            | Self::EmptyTrash { agent_id, .. }
            | Self::Renew { agent_id, .. }
            | Self::Reclaim { agent_id, .. }
            | Self::Reconcile { agent_id, .. }
            | Self::MarkGone { agent_id }
            | Self::Deactivate { agent_id }
            | Self::Reactivate { agent_id }
            | Self::SetAgentPrincipal { agent_id, .. }
            | Self::Drain { agent_id, .. } => Some(agent_id),
            Self::Accept { accept, .. } => Some(&accept.agent_id),
            _ => None,
        }
    }

    /// Whether somebody outside asks for this, rather than the cluster itself.
    #[must_use]
    pub const fn is_request(&self) -> bool {
        match self {
            Self::RegisterAgent(_)
            | Self::Operate { .. }
            | Self::Safeguard { .. }
            | Self::Renew { .. }
            | Self::Purge { .. }
            | Self::CancelPurge { .. }
            | Self::ChangeMembers(_)
            | Self::Transact { .. }
            | Self::Reconcile { .. }
            | Self::Subscribe { .. }
            | Self::UpdateFramework { .. }
            | Self::Accept { .. }
            | Self::Kill { .. }
            | Self::SetRule(_)
            | Self::MarkGone { .. }
            | Self::Deactivate { .. }
            | Self::Reactivate { .. }
            | Self::SetAgentPrincipal { .. }
            | Self::Drain { .. }
            | Self::RemoveFramework { witness: None, .. }
            | Self::RecordRequests { .. } => true,
            Self::FormCluster { .. }
            | Self::TakeOffice { .. }
            | Self::Confirm { .. }
            | Self::RecordDivergence { .. }
            | Self::NewIncarnation { .. }
            | Self::RaiseLevel { .. }
            | Self::SetSuppressed { .. }
            | Self::Disconnect { .. }
            | Self::RemoveFramework { witness: Some(_), .. }
            | Self::UpdateTasks { .. }
            | Self::AcknowledgeTask { .. }
            | Self::AcknowledgeOperation { .. }
            | Self::Depart { .. }
            | Self::Return { .. }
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
