//! What a refusal is about, as values: its reason, its agent, the resources that it tells of, and
//! the tasks in the way. One list of all kinds for each question, so that a new kind answers them
//! all. Must not know of texts. Next: `help.rs`.

use resources::resource::Resource;
use resources::types::id::AgentId;

use super::{Rejection, TaskName};

/// What a refusal tells of what is in use.
pub(crate) struct InUse<'a> {
    /// Where.
    pub(crate) agent_id: &'a AgentId,
    /// What was wanted.
    pub(crate) wanted: &'a [Resource],
    /// Who uses it.
    pub(crate) tasks: &'a mut Vec<TaskName>,
}

/// What of a refusal an operator must look at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Concern {
    /// Nothing.
    None,
    /// What whoever refused has raised an alarm for, if anything.
    Raised,
    /// An invariant that would have broken.
    Broken(String),
}

impl Rejection {
    /// The reason itself: that of the refused operation, when a transaction is refused.
    #[must_use]
    pub const fn root(&self) -> &Self {
        match self {
            Self::Member { rejection, .. } => rejection.root(),
            Self::UnknownAgent { .. }
            | Self::Invalid { .. }
            | Self::VolumeExists { .. }
            | Self::VolumesNotFound { .. }
            | Self::Insufficient { .. }
            | Self::SharesRemain { .. }
            | Self::VolumesInUse { .. }
            | Self::VolumesGuarded { .. }
            | Self::Framework { .. }
            | Self::Quota { .. }
            | Self::Activation { .. }
            | Self::Reconcile { .. }
            | Self::Maintenance { .. }
            | Self::Overloaded { .. }
            | Self::Regressed { .. }
            | Self::Diverged { .. }
            | Self::VersionMoved { .. }
            | Self::DuplicateOperation { .. }
            | Self::KeyReused { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::ClusterFormed { .. }
            | Self::NeverGiven { .. }
            | Self::Registration(_)
            | Self::Fault { .. } => self,
        }
    }

    /// The agent that it is about, if it is about one.
    #[must_use]
    pub fn agent_id(&self) -> Option<&AgentId> {
        match self.root() {
            Self::UnknownAgent { agent_id }
            | Self::Invalid { agent_id, .. }
            | Self::VolumeExists { agent_id, .. }
            | Self::VolumesNotFound { agent_id, .. }
            | Self::Insufficient { agent_id, .. }
            | Self::SharesRemain { agent_id, .. }
            | Self::VolumesInUse { agent_id, .. }
            | Self::VolumesGuarded { agent_id, .. }
            | Self::Overloaded { agent_id, .. }
            | Self::Regressed { agent_id, .. }
            | Self::Diverged { agent_id }
            | Self::VersionMoved { agent_id, .. }
            | Self::Activation { agent_id, .. }
            | Self::Reconcile { agent_id, .. }
            | Self::NeverGiven { agent_id, .. } => Some(agent_id),
            Self::Framework { .. }
            | Self::Quota { .. }
            | Self::Maintenance { .. }
            | Self::DuplicateOperation { .. }
            | Self::KeyReused { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::Member { .. }
            | Self::ClusterFormed { .. }
            | Self::Registration(_)
            | Self::Fault { .. } => None,
        }
    }

    /// Resources of the state that it tells about.
    #[must_use]
    pub fn resources(&self) -> Vec<&Resource> {
        match self.root() {
            Self::VolumeExists { existing, .. } => vec![existing],
            Self::VolumesNotFound { volumes, available, .. } => {
                volumes.iter().chain(available).collect()
            }
            Self::Insufficient { wanted, available, volumes, .. } => {
                wanted.iter().chain(available).chain(volumes).collect()
            }
            Self::SharesRemain { volume, .. } => vec![volume],
            Self::VolumesInUse { volumes, .. } | Self::VolumesGuarded { volumes, .. } => {
                volumes.iter().collect()
            }
            Self::UnknownAgent { .. }
            | Self::Framework { .. }
            | Self::Quota { .. }
            | Self::Activation { .. }
            | Self::Reconcile { .. }
            | Self::Maintenance { .. }
            | Self::Invalid { .. }
            | Self::Overloaded { .. }
            | Self::Regressed { .. }
            | Self::Diverged { .. }
            | Self::VersionMoved { .. }
            | Self::DuplicateOperation { .. }
            | Self::KeyReused { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::Member { .. }
            | Self::ClusterFormed { .. }
            | Self::NeverGiven { .. }
            | Self::Registration(_)
            | Self::Fault { .. } => Vec::new(),
        }
    }

    /// Tasks in the way.
    #[must_use]
    pub fn tasks(&self) -> &[TaskName] {
        match self.root() {
            Self::Insufficient { tasks, .. } | Self::VolumesInUse { tasks, .. } => tasks,
            Self::VolumeExists { .. }
            | Self::VolumesNotFound { .. }
            | Self::VolumesGuarded { .. }
            | Self::SharesRemain { .. } => &[],
            Self::UnknownAgent { .. }
            | Self::Framework { .. }
            | Self::Quota { .. }
            | Self::Activation { .. }
            | Self::Reconcile { .. }
            | Self::Maintenance { .. }
            | Self::Invalid { .. }
            | Self::Overloaded { .. }
            | Self::Regressed { .. }
            | Self::Diverged { .. }
            | Self::VersionMoved { .. }
            | Self::DuplicateOperation { .. }
            | Self::KeyReused { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::Member { .. }
            | Self::ClusterFormed { .. }
            | Self::NeverGiven { .. }
            | Self::Registration(_)
            | Self::Fault { .. } => &[],
        }
    }

    /// What of it tasks may use, where it says so of itself: a transaction's has been told.
    pub(crate) fn in_use(&mut self) -> Option<InUse<'_>> {
        match self {
            Self::Insufficient { agent_id, wanted, tasks, .. }
            | Self::VolumesInUse { agent_id, volumes: wanted, tasks } => {
                Some(InUse { agent_id, wanted, tasks })
            }
            Self::VolumeExists { .. }
            | Self::VolumesNotFound { .. }
            | Self::VolumesGuarded { .. }
            | Self::SharesRemain { .. } => None,
            Self::UnknownAgent { .. }
            | Self::Framework { .. }
            | Self::Quota { .. }
            | Self::Activation { .. }
            | Self::Reconcile { .. }
            | Self::Maintenance { .. }
            | Self::Invalid { .. }
            | Self::Overloaded { .. }
            | Self::Regressed { .. }
            | Self::Diverged { .. }
            | Self::VersionMoved { .. }
            | Self::DuplicateOperation { .. }
            | Self::KeyReused { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::Member { .. }
            | Self::ClusterFormed { .. }
            | Self::NeverGiven { .. }
            | Self::Registration(_)
            | Self::Fault { .. } => None,
        }
    }

    /// What an operator must look at.
    pub(crate) fn concern(&self) -> Concern {
        match self.root() {
            Self::Fault { what, .. } => Concern::Broken(what.clone()),
            Self::NeverGiven { .. } | Self::Registration(_) => Concern::Raised,
            Self::VolumeExists { .. }
            | Self::VolumesNotFound { .. }
            | Self::Insufficient { .. }
            | Self::SharesRemain { .. }
            | Self::VolumesInUse { .. }
            | Self::VolumesGuarded { .. }
            | Self::UnknownAgent { .. }
            | Self::Framework { .. }
            | Self::Quota { .. }
            | Self::Activation { .. }
            | Self::Reconcile { .. }
            | Self::Maintenance { .. }
            | Self::Invalid { .. }
            | Self::Overloaded { .. }
            | Self::Regressed { .. }
            | Self::Diverged { .. }
            | Self::VersionMoved { .. }
            | Self::DuplicateOperation { .. }
            | Self::KeyReused { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::Member { .. }
            | Self::ClusterFormed { .. } => Concern::None,
        }
    }
}
