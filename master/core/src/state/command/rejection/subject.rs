//! Accessors for the agent, resources and tasks that a rejection involves. Each match is
//! exhaustive, so that a new variant must be handled in all of them.

use resources::resource::Resource;
use resources::types::id::AgentId;

use super::Rejection;
use crate::state::command::Message;
use crate::state::values::TaskName;

/// The parts of a rejection needed to list the tasks that block a request.
pub(crate) struct InUse<'a> {
    /// The target agent.
    pub(crate) agent_id: &'a AgentId,
    /// The requested resources.
    pub(crate) wanted: &'a [Resource],
    /// The list of blocking tasks to fill in.
    pub(crate) tasks: &'a mut Vec<TaskName>,
}

/// Whether a rejection comes with an alarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AlarmAction {
    /// No alarm.
    None,
    /// The code that rejected the command may already have raised an alarm.
    AlreadyRaised,
    /// An invariant would have broken, so an alarm with this text must be raised.
    Raise(Message),
}

impl Rejection {
    /// Returns the underlying rejection: for a transaction, that of the rejected operation.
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
            | Self::VersionMismatch { .. }
            | Self::DuplicateOperation { .. }
            | Self::KeyReused { .. }
            | Self::Service { .. }
            | Self::Token { .. }
            | Self::Secret { .. }
            | Self::Principal { .. }
            | Self::Drill { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::ClusterFormed { .. }
            | Self::NeverIssued { .. }
            | Self::Registration(_)
            | Self::Fault { .. } => self,
        }
    }

    /// Returns the agent that the rejection is about, if any.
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
            | Self::VersionMismatch { agent_id, .. }
            | Self::Activation { agent_id, .. }
            | Self::Reconcile { agent_id, .. }
            | Self::NeverIssued { agent_id, .. } => Some(agent_id),
            Self::Framework { .. }
            | Self::Quota { .. }
            | Self::Maintenance { .. }
            | Self::DuplicateOperation { .. }
            | Self::KeyReused { .. }
            | Self::Service { .. }
            | Self::Token { .. }
            | Self::Secret { .. }
            | Self::Principal { .. }
            | Self::Drill { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::Member { .. }
            | Self::ClusterFormed { .. }
            | Self::Registration(_)
            | Self::Fault { .. } => None,
        }
    }

    /// Returns the resources that the rejection mentions.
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
            | Self::VersionMismatch { .. }
            | Self::DuplicateOperation { .. }
            | Self::KeyReused { .. }
            | Self::Service { .. }
            | Self::Token { .. }
            | Self::Secret { .. }
            | Self::Principal { .. }
            | Self::Drill { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::Member { .. }
            | Self::ClusterFormed { .. }
            | Self::NeverIssued { .. }
            | Self::Registration(_)
            | Self::Fault { .. } => Vec::new(),
        }
    }

    /// Returns the tasks that block the request.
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
            | Self::VersionMismatch { .. }
            | Self::DuplicateOperation { .. }
            | Self::KeyReused { .. }
            | Self::Service { .. }
            | Self::Token { .. }
            | Self::Secret { .. }
            | Self::Principal { .. }
            | Self::Drill { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::Member { .. }
            | Self::ClusterFormed { .. }
            | Self::NeverIssued { .. }
            | Self::Registration(_)
            | Self::Fault { .. } => &[],
        }
    }

    /// Returns the fields for listing blocking tasks. Does not unwrap a transaction's rejection,
    /// whose tasks are already listed.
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
            | Self::VersionMismatch { .. }
            | Self::DuplicateOperation { .. }
            | Self::KeyReused { .. }
            | Self::Service { .. }
            | Self::Token { .. }
            | Self::Secret { .. }
            | Self::Principal { .. }
            | Self::Drill { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::Member { .. }
            | Self::ClusterFormed { .. }
            | Self::NeverIssued { .. }
            | Self::Registration(_)
            | Self::Fault { .. } => None,
        }
    }

    /// Returns whether the rejection comes with an alarm.
    pub(crate) fn alarm_action(&self) -> AlarmAction {
        match self.root() {
            Self::Fault { what, .. } => AlarmAction::Raise(what.clone()),
            Self::NeverIssued { .. } | Self::Registration(_) => AlarmAction::AlreadyRaised,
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
            | Self::VersionMismatch { .. }
            | Self::DuplicateOperation { .. }
            | Self::KeyReused { .. }
            | Self::Service { .. }
            | Self::Token { .. }
            | Self::Secret { .. }
            | Self::Principal { .. }
            | Self::Drill { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::Member { .. }
            | Self::ClusterFormed { .. } => AlarmAction::None,
        }
    }
}
