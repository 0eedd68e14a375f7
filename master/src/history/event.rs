//! Events, as they follow from the effects of one command. Whatever is large is shared with the
//! state; operations are named only, because the state keeps them for longer than any event.
//! Pure. Next: `../machine.rs`.

use std::sync::Arc;

use resources::cluster::quota::Quota;
use resources::resource::Resource;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{AgentId, OperationId};
use resources::types::role::Role;

use crate::state::command::{Change, Effect};
use crate::state::operations::OperationState;
use crate::state::reservations::ownership::leases::Warning;
use crate::state::reservations::safeguards::Safeguarded;
use crate::state::{Agent, Framework, State, Task};

/// Something that happened.
#[derive(Debug, Clone)]
pub enum Event {
    /// A task of a framework is launched.
    TaskAdded(Arc<Task>, Arc<FrameworkInfo>),
    /// A task stands elsewhere.
    TaskUpdated(Arc<Task>, Arc<FrameworkInfo>),
    /// An agent is new, or back after nobody waited for it.
    AgentAdded(Arc<Agent>),
    /// An agent is away or back, differs in what it says of itself, or is to be used otherwise.
    AgentUpdated(Arc<Agent>),
    /// Nobody waits for an agent: it is unreachable, has left, or was given up.
    AgentRemoved(AgentId),
    /// A framework is new. Without its tasks, as in the next.
    FrameworkAdded(Arc<Framework>),
    /// A framework comes, goes, or says other things of itself.
    FrameworkUpdated(Arc<Framework>),
    /// A framework is no more.
    FrameworkRemoved(Arc<Framework>),
    /// An operation is accepted, or has ended.
    OperationUpdated(OperationId, OperationState),
    /// The resources of an operation are others: from its acceptance on, and back if it fails.
    Converted(OperationId, Outcome),
    /// Something reserved, or a volume, was given up with its agent.
    Lost(AgentId, Box<Resource>),
    /// A role has another quota, or none.
    QuotaUpdated(Role, Option<Box<Quota>>),
    /// A reservation is given back soon, unless it is renewed.
    Expiring(Box<Warning>),
    /// Volumes are protected, thrown away, or no longer so.
    Safeguarded(Box<Safeguarded>),
}

/// What became of an operation's resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// What it takes is gone, and what it makes is there.
    Done,
    /// All is as it was before it.
    Undone,
}

impl Event {
    /// How much of the history it takes up.
    pub(super) const fn weight(&self) -> usize {
        match self {
            Self::AgentAdded(_)
            | Self::AgentUpdated(_)
            | Self::FrameworkAdded(_)
            | Self::FrameworkUpdated(_)
            | Self::FrameworkRemoved(_) => 16,
            Self::TaskAdded(..)
            | Self::TaskUpdated(..)
            | Self::Lost(..)
            | Self::Expiring(_)
            | Self::Safeguarded(_) => 4,
            Self::AgentRemoved(_)
            | Self::OperationUpdated(..)
            | Self::Converted(..)
            | Self::QuotaUpdated(..) => 1,
        }
    }
}

/// What a command's effects tell. What failed is undone after everything else, the last
/// first: one operation may have worked on what another one made.
pub(super) fn of(state: &State, effects: &[Effect]) -> Vec<Event> {
    let (mut events, mut undone) = (Vec::new(), Vec::new());
    for effect in effects {
        match effect {
            Effect::Order(record) if !record.is_launch() => {
                let id = &record.operation_id;
                events.push(Event::OperationUpdated(id.clone(), OperationState::Pending));
                events.push(Event::Converted(id.clone(), Outcome::Done));
            }
            Effect::Change(Change::OperationSettled(id, outcome)) => {
                events.push(Event::OperationUpdated(id.clone(), *outcome));
                if *outcome == OperationState::Failed {
                    undone.push(Event::Converted(id.clone(), Outcome::Undone));
                }
            }
            Effect::Change(change) => changed(state, change, &mut events),
            Effect::Order(_)
            | Effect::Acknowledge(..)
            | Effect::Resync(_)
            | Effect::Instruct(..)
            | Effect::Tell(..)
            | Effect::CapacityChanged(_) => {}
        }
    }
    events.extend(undone.into_iter().rev());
    events
}

fn changed(state: &State, change: &Change, events: &mut Vec<Event>) {
    let agent = |id: &AgentId| state.shared_agent(id);
    let owner = |task: &Task| {
        state.last_framework(&task.framework_id).map(|framework| Arc::clone(&framework.info))
    };
    match change {
        Change::TaskAdded(task) => {
            events.extend(owner(task).map(|owner| Event::TaskAdded(Arc::clone(task), owner)));
        }
        Change::TaskMoved(task) => {
            events.extend(owner(task).map(|owner| Event::TaskUpdated(Arc::clone(task), owner)));
        }
        Change::AgentAdded(id, _) => events.extend(agent(id).map(Event::AgentAdded)),
        Change::AgentReturned(id, was) if !was.is_counted() => {
            events.extend(agent(id).map(Event::AgentAdded));
        }
        Change::AgentUpdated(id) | Change::AgentAway(id) | Change::AgentReturned(id, _) => {
            events.extend(agent(id).map(Event::AgentUpdated));
        }
        Change::AgentSuperseded { old, new } => {
            events.push(Event::AgentRemoved(old.clone()));
            events.extend(agent(new).map(Event::AgentAdded));
        }
        Change::AgentUnreachable(id) | Change::AgentUnregistered(id) | Change::AgentGone(id) => {
            events.push(Event::AgentRemoved(id.clone()));
        }
        Change::ReservationGone { agent_id, resource }
        | Change::VolumeGone { agent_id, resource } => {
            events.push(Event::Lost(agent_id.clone(), resource.clone()));
        }
        Change::FrameworkSubscribed(id)
        | Change::FrameworkUpdated(id)
        | Change::FrameworkDisconnected(id) => {
            // One that is removed in the same moment is told of as removed alone.
            events.extend(state.framework(id).map(|framework| {
                let outline = Arc::new(framework.outline());
                match change {
                    Change::FrameworkSubscribed(_) if framework.epoch == 1 => {
                        Event::FrameworkAdded(outline)
                    }
                    _ => Event::FrameworkUpdated(outline),
                }
            }));
        }
        Change::FrameworkRemoved(id) => {
            let outline = state.last_framework(id).map(|framework| Arc::new(framework.outline()));
            events.extend(outline.map(Event::FrameworkRemoved));
        }
        Change::Safeguarded(what) => events.push(Event::Safeguarded(what.clone())),
        Change::LeaseExpiring(warning) => events.push(Event::Expiring(warning.clone())),
        Change::QuotaUpdated(roles) | Change::QuotaSet(roles) => {
            let quotas = roles.iter().map(|role| (role.clone(), state.quota(role).cloned()));
            let told =
                |(role, quota): (_, Option<Quota>)| Event::QuotaUpdated(role, quota.map(Box::new));
            events.extend(quotas.map(told));
        }
        Change::OperationSettled(..)
        | Change::ClusterFormed(_)
        | Change::LeaderAnnounced(..)
        | Change::AgentForgotten(_)
        | Change::AgentShutDown(_)
        | Change::TransactionMoved(..)
        | Change::MaintenanceScheduled(_)
        | Change::MachinesUp(_)
        | Change::WeightsUpdated(_)
        | Change::AclsReplaced
        | Change::PurgeStarted(..)
        | Change::PurgeLeft(..)
        | Change::PurgeCancelled(_)
        | Change::GuardUpdated(_)
        | Change::AlarmRaised(_) => {}
    }
}
