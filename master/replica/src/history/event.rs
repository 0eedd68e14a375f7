//! Derives events from the effects of one command. Large values are shared with the state.
//! Operations are referenced by id, because the state retains them longer than any event.

use std::sync::Arc;

use resources::cluster::quota::Quota;
use resources::resource::Resource;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{AgentId, OperationId};
use resources::types::role::Role;

use crate::state::command::{Change, CommandKind, Effect};
use crate::state::operations::OperationState;
use crate::state::reservations::ownership::leases::LeaseWarning;
use crate::state::reservations::safeguards::SafeguardChange;
use crate::state::reservations::volumes::{CopyChange, Loss};
use crate::state::values::Choice;
use crate::state::{Agent, Framework, State, Task};

/// A change in the cluster that subscribers are notified of.
#[derive(Debug, Clone)]
pub enum Event {
    /// A task was launched.
    TaskAdded(Arc<Task>, Arc<FrameworkInfo>),
    /// A task's status changed.
    TaskUpdated(Arc<Task>, Arc<FrameworkInfo>),
    /// An agent was added, or returned after it was unreachable or unregistered.
    AgentAdded(Arc<Agent>),
    /// An agent went away or returned, or its info or activation changed.
    AgentUpdated(Arc<Agent>),
    /// An agent became unreachable, unregistered or gone.
    AgentRemoved(AgentId, Removal),
    /// A framework was added. Framework events omit the tasks.
    FrameworkAdded(Arc<Framework>),
    /// A framework connected, disconnected or changed its info.
    FrameworkUpdated(Arc<Framework>),
    /// A framework was removed.
    FrameworkRemoved(Arc<Framework>),
    /// An operation was accepted or completed.
    OperationUpdated(OperationId, OperationState),
    /// An operation's resource conversion was applied on acceptance, or undone on failure.
    ResourcesConverted(OperationId, Outcome),
    /// A resource's agent was marked gone, or a reconciliation forgot the resource.
    ResourceLost(AgentId, Box<Resource>),
    /// A reconciliation adopted a resource from its agent's disk.
    ResourceAdopted(AgentId, Box<Resource>),
    /// A role's quota was set or removed.
    QuotaUpdated(Role, Option<Box<Quota>>),
    /// A reservation's lease expires soon unless it is renewed.
    LeaseExpiring(Box<LeaseWarning>),
    /// Volumes were protected, unprotected, trashed or restored.
    SafeguardChanged(Box<SafeguardChange>),
    /// A copy of a volume has another state, or is destroyed.
    CopyChanged(Box<CopyChange>),
    /// A volume has lost its current copy.
    LossRecorded(Arc<Loss>),
    /// A loss was confirmed, or a copy of the volume is current again.
    LossCleared(Arc<Loss>),
}

/// The cause of an agent's removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// It stopped answering, and may return.
    Unreachable,
    /// It has left, and may return.
    Unregistered,
    /// It was marked gone.
    Gone,
    /// It has a new id.
    Superseded,
}

/// The direction of an operation's resource conversion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The consumed resources were replaced by the produced ones.
    Applied,
    /// The conversion was rolled back.
    RolledBack,
}

impl Event {
    /// Returns the event's relative memory cost.
    pub(super) const fn weight(&self) -> usize {
        match self {
            Self::AgentAdded(_)
            | Self::AgentUpdated(_)
            | Self::FrameworkAdded(_)
            | Self::FrameworkUpdated(_)
            | Self::FrameworkRemoved(_) => 16,
            Self::TaskAdded(..)
            | Self::TaskUpdated(..)
            | Self::ResourceLost(..)
            | Self::ResourceAdopted(..)
            | Self::LeaseExpiring(_)
            | Self::SafeguardChanged(_)
            | Self::CopyChanged(_)
            | Self::LossRecorded(_)
            | Self::LossCleared(_) => 4,
            Self::AgentRemoved(..)
            | Self::OperationUpdated(..)
            | Self::ResourcesConverted(..)
            | Self::QuotaUpdated(..) => 1,
        }
    }
}

/// Derives the events of one command.
pub(super) fn from_command(state: &State, kind: &CommandKind, effects: &[Effect]) -> Vec<Event> {
    // A reconciliation that was rejected or repeated has no `Resync`.
    if let CommandKind::Reconcile { agent_id, choices, .. } = kind
        && let Some(resync) = effects.iter().position(|it| matches!(it, Effect::Resync(_)))
    {
        // The choices apply to the resources without the failed orders. New orders build on them.
        let (settled, issued) = effects.split_at(resync);
        let (mut events, mut adopted) = (from_effects(state, settled), Vec::new());
        for choice in choices {
            match choice {
                Choice::Forget(it) | Choice::Recreate(it) => {
                    events.push(Event::ResourceLost(agent_id.clone(), Box::new(it.clone())));
                }
                Choice::Adopt(it) => {
                    adopted.push(Event::ResourceAdopted(agent_id.clone(), Box::new(it.clone())));
                }
            }
        }
        // Removals come first, because a resized volume is forgotten and adopted under one id.
        events.extend(adopted);
        events.extend(from_effects(state, issued));
        // The agent's event has the final total, to which a subscriber must not add the changes.
        events.sort_by_key(|event| matches!(event, Event::AgentUpdated(_)));
        return events;
    }
    from_effects(state, effects)
}

/// Failed operations are undone last and in reverse order, because an operation may have used the
/// output of an earlier one.
fn from_effects(state: &State, effects: &[Effect]) -> Vec<Event> {
    let (mut events, mut rollbacks) = (Vec::new(), Vec::new());
    for effect in effects {
        match effect {
            Effect::Order(record) if !record.is_launch() => {
                let id = &record.operation_id;
                events.push(Event::OperationUpdated(id.clone(), OperationState::Pending));
                events.push(Event::ResourcesConverted(id.clone(), Outcome::Applied));
            }
            Effect::Change(Change::OperationSettled(id, outcome)) => {
                events.push(Event::OperationUpdated(id.clone(), *outcome));
                if *outcome == OperationState::Failed {
                    rollbacks.push(Event::ResourcesConverted(id.clone(), Outcome::RolledBack));
                }
            }
            Effect::Change(change) => push_change_events(state, change, &mut events),
            Effect::Order(_)
            | Effect::Acknowledge(..)
            | Effect::Resync(_)
            | Effect::Instruct(..)
            | Effect::Notify(..)
            | Effect::CountRefusal(..)
            | Effect::CapacityChanged(_) => {}
        }
    }
    events.extend(rollbacks.into_iter().rev());
    events
}

#[expect(clippy::too_many_lines, reason = "one arm for each change")]
fn push_change_events(state: &State, change: &Change, events: &mut Vec<Event>) {
    let agent = |id: &AgentId| state.shared_agent(id);
    let owner = |task: &Task| {
        state
            .live_or_completed_framework(&task.framework_id)
            .map(|framework| Arc::clone(&framework.info))
    };
    match change {
        Change::TaskAdded(task) => {
            events.extend(owner(task).map(|owner| Event::TaskAdded(Arc::clone(task), owner)));
        }
        Change::TaskUpdated(task) => {
            events.extend(owner(task).map(|owner| Event::TaskUpdated(Arc::clone(task), owner)));
        }
        Change::AgentAdded(id, _) => events.extend(agent(id).map(Event::AgentAdded)),
        Change::AgentReturned(id, previous) if !previous.is_counted() => {
            events.extend(agent(id).map(Event::AgentAdded));
        }
        Change::AgentUpdated(id) | Change::AgentAway(id) | Change::AgentReturned(id, _) => {
            events.extend(agent(id).map(Event::AgentUpdated));
        }
        Change::AgentSuperseded { old, new } => {
            events.push(Event::AgentRemoved(old.clone(), Removal::Superseded));
            events.extend(agent(new).map(Event::AgentAdded));
        }
        Change::AgentUnreachable(id) => {
            events.push(Event::AgentRemoved(id.clone(), Removal::Unreachable));
        }
        Change::AgentUnregistered(id) => {
            events.push(Event::AgentRemoved(id.clone(), Removal::Unregistered));
        }
        Change::AgentGone(id) => {
            events.push(Event::AgentRemoved(id.clone(), Removal::Gone));
        }
        Change::ReservationGone { agent_id, resource }
        | Change::VolumeGone { agent_id, resource } => {
            events.push(Event::ResourceLost(agent_id.clone(), resource.clone()));
        }
        Change::FrameworkSubscribed(id)
        | Change::FrameworkUpdated(id)
        | Change::FrameworkDisconnected(id) => {
            // A framework that the same command removes is reported only as removed.
            events.extend(state.framework(id).map(|framework| {
                let without_tasks = Arc::new(framework.without_tasks());
                match change {
                    Change::FrameworkSubscribed(_) if framework.epoch == 1 => {
                        Event::FrameworkAdded(without_tasks)
                    }
                    _ => Event::FrameworkUpdated(without_tasks),
                }
            }));
        }
        Change::FrameworkRemoved(id) => {
            let without_tasks = state
                .live_or_completed_framework(id)
                .map(|framework| Arc::new(framework.without_tasks()));
            events.extend(without_tasks.map(Event::FrameworkRemoved));
        }
        Change::SafeguardChanged(safeguard) => {
            events.push(Event::SafeguardChanged(safeguard.clone()))
        }
        Change::CopyChanged(copy) => events.push(Event::CopyChanged(copy.clone())),
        Change::LossRecorded(loss) => events.push(Event::LossRecorded(Arc::clone(loss))),
        Change::LossCleared(loss) => events.push(Event::LossCleared(Arc::clone(loss))),
        Change::LeaseExpiring(warning) => events.push(Event::LeaseExpiring(warning.clone())),
        Change::QuotaUpdated(roles) | Change::QuotaSet(roles) => {
            let quotas = roles.iter().map(|role| (role.clone(), state.quota(role).cloned()));
            let to_event =
                |(role, quota): (_, Option<Quota>)| Event::QuotaUpdated(role, quota.map(Box::new));
            events.extend(quotas.map(to_event));
        }
        Change::OperationSettled(..)
        | Change::ClusterFormed(_)
        | Change::LeaderAnnounced(..)
        | Change::AgentForgotten(_)
        | Change::AgentShutDown(_)
        | Change::TransactionUpdated(..)
        | Change::MaintenanceScheduled(_)
        | Change::MachinesUp(_)
        | Change::WeightsUpdated(_)
        | Change::AclsReplaced
        | Change::PurgeStarted(..)
        | Change::PurgeAgentFinished(..)
        | Change::PurgeCancelled(_)
        | Change::GuardUpdated(_)
        | Change::AlarmRaised(_) => {}
    }
}
