//! Declares the class and subject of each rejection, in one exhaustive match.

use std::slice;

use resources::resource::Resource;
use resources::types::id::AgentId;

use super::{QuotaRefusal, Rejection};
use crate::command::Message;
use crate::command::backup::JobError::{UnknownBackup, UnknownInstance};
use crate::command::service::ServiceRefusal;
use crate::command::service::secret::SecretRefusal;
use crate::values::TeamRefusal;
use crate::values::{PrincipalRefusal, TaskName};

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

/// The kind of a rejection. Each has one HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// The request is wrong, or Mesos reports it so.
    Invalid,
    /// Its object does not exist.
    NotFound,
    /// The state does not allow it.
    Conflict,
    /// It expects another version.
    Stale,
    /// Its idempotency key belongs to another request.
    KeyReused,
    /// The caller has made too many requests.
    Throttled,
    /// The agent has too much to do.
    Overloaded,
    /// It exceeds a size limit.
    TooLarge,
    /// It has met a bug.
    Fault,
}

/// The properties of one rejection. The accessors of [`Rejection`] explain them.
struct Facts<'a> {
    class: Class,
    agent_id: Option<&'a AgentId>,
    resources: Vec<&'a Resource>,
    is_retryable: bool,
    is_stored: bool,
}

impl<'a> Facts<'a> {
    const fn new(class: Class, agent_id: Option<&'a AgentId>) -> Self {
        Self { class, agent_id, resources: Vec::new(), is_retryable: false, is_stored: false }
    }

    fn naming(mut self, resources: &'a [Resource]) -> Self {
        self.resources.extend(resources);
        self
    }

    fn retryable(self) -> Self {
        Self { is_retryable: true, ..self }
    }

    fn stored(self) -> Self {
        Self { is_stored: true, ..self }
    }
}

impl Rejection {
    fn facts(&self) -> Facts<'_> {
        use self::Class::{Conflict, Invalid, NotFound};
        let (of, on) = (|class| Facts::new(class, None), |id, class| Facts::new(class, Some(id)));
        match self {
            Self::Member { rejection, .. } => rejection.facts(),
            Self::UnknownAgent { agent_id } => on(agent_id, Invalid).stored(),
            Self::Invalid { agent_id, .. } => on(agent_id, Invalid),
            Self::Activation { agent_id, .. } => on(agent_id, Invalid),
            Self::VolumeExists { agent_id, existing, .. } => {
                on(agent_id, Invalid).stored().naming(slice::from_ref(&**existing))
            }
            Self::VolumesNotFound { agent_id, volumes, available } => {
                on(agent_id, Invalid).stored().naming(volumes).naming(available)
            }
            Self::VolumesInUse { agent_id, volumes, .. } => {
                on(agent_id, Invalid).stored().retryable().naming(volumes)
            }
            Self::Insufficient { agent_id, wanted, available, volumes, .. } => {
                let facts = on(agent_id, Conflict).stored().retryable();
                facts.naming(wanted).naming(available).naming(volumes)
            }
            Self::SharesRemain { agent_id, volume, .. } => {
                on(agent_id, Conflict).stored().retryable().naming(slice::from_ref(&**volume))
            }
            Self::VolumesGuarded { agent_id, volumes, .. } => {
                on(agent_id, Conflict).stored().naming(volumes)
            }
            Self::Regressed { agent_id, .. } => on(agent_id, Conflict).stored(),
            Self::Diverged { agent_id } => on(agent_id, Conflict).stored(),
            Self::Reconcile { agent_id, .. } => on(agent_id, Conflict),
            Self::NeverIssued { agent_id, .. } => on(agent_id, Conflict),
            Self::VersionMismatch { agent_id, .. } => on(agent_id, Class::Stale).stored(),
            Self::Overloaded { agent_id, .. } => on(agent_id, Class::Overloaded).retryable(),
            Self::Quota { refusal, .. } => {
                let is_old =
                    matches!(refusal, QuotaRefusal::Overcommitted { by_old_call: true, .. });
                let (is_retryable, is_stored) =
                    (refusal.is_retryable(), refusal.depends_on_state());
                Facts { is_retryable, is_stored, ..of(if is_old { Conflict } else { Invalid }) }
            }
            Self::Maintenance { refusal } => {
                Facts { is_stored: refusal.depends_on_state(), ..of(Invalid) }
            }
            Self::Secret { refusal: SecretRefusal::Unknown, .. }
            | Self::Principal { refusal: PrincipalRefusal::Unknown, .. }
            | Self::Team { refusal: TeamRefusal::Unknown, .. }
            | Self::Service {
                refusal:
                    ServiceRefusal::Unknown
                    | ServiceRefusal::UnknownInstance(_)
                    | ServiceRefusal::Job(UnknownInstance(_) | UnknownBackup(_)),
                ..
            } => of(NotFound),
            Self::Service { refusal: ServiceRefusal::Invalid(_), .. } => of(Invalid),
            Self::Service { .. } | Self::Secret { .. } | Self::Principal { .. } => of(Conflict),
            Self::Framework { .. } | Self::TransactionSize { .. } => of(Invalid),
            Self::Drill { .. } | Self::Token { .. } | Self::Team { .. } => of(Conflict),
            Self::ClusterFormed { .. } | Self::Registration(_) => of(Conflict),
            Self::NotTheCluster { .. } => of(Conflict),
            Self::PlanOutdated => of(Conflict).retryable(),
            Self::DuplicateOperation { .. } => of(Conflict).stored(),
            Self::KeyReused { .. } => of(Class::KeyReused),
            Self::KeyTableFull { .. } => of(Class::Throttled).retryable(),
            Self::TooLarge { .. } => of(Class::TooLarge),
            Self::Fault { .. } => of(Class::Fault),
        }
    }

    /// Returns the underlying rejection: for a transaction, that of the rejected operation.
    #[must_use]
    pub const fn root(&self) -> &Self {
        if let Self::Member { rejection, .. } = self { rejection.root() } else { self }
    }

    /// Returns the kind of the rejection.
    #[must_use]
    pub fn class(&self) -> Class {
        self.facts().class
    }

    /// Returns whether the same call may succeed later.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.facts().is_retryable
    }

    /// Returns whether this rejection is stored under the idempotency key and repeated on a retry.
    /// Validation errors, overload and faults are not.
    #[must_use]
    pub fn is_stored_under_key(&self) -> bool {
        self.facts().is_stored
    }

    /// Returns the agent that the rejection is about, if any.
    #[must_use]
    pub fn agent_id(&self) -> Option<&AgentId> {
        self.facts().agent_id
    }

    /// Returns the resources that the rejection mentions.
    #[must_use]
    pub fn resources(&self) -> Vec<&Resource> {
        self.facts().resources
    }

    /// Returns the tasks that block the request.
    #[must_use]
    pub fn tasks(&self) -> &[TaskName] {
        let (Self::Insufficient { tasks, .. } | Self::VolumesInUse { tasks, .. }) = self.root()
        else {
            return &[];
        };
        tasks
    }

    /// Returns the fields for listing blocking tasks. Does not unwrap a transaction's rejection,
    /// whose tasks are already listed.
    pub(crate) fn in_use(&mut self) -> Option<InUse<'_>> {
        let (Self::Insufficient { agent_id, wanted, tasks, .. }
        | Self::VolumesInUse { agent_id, volumes: wanted, tasks }) = self
        else {
            return None;
        };
        Some(InUse { agent_id, wanted, tasks })
    }

    /// Returns whether the rejection comes with an alarm.
    pub(crate) fn alarm_action(&self) -> AlarmAction {
        if let Self::Fault { what, .. } = self.root() {
            return AlarmAction::Raise(what.clone());
        }
        let is_raised = matches!(self.root(), Self::NeverIssued { .. } | Self::Registration(_));
        if is_raised { AlarmAction::AlreadyRaised } else { AlarmAction::None }
    }
}
