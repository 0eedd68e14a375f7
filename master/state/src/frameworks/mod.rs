//! Framework records and subscriptions. A framework is either subscribed, or disconnected with a
//! failover deadline at which the leader removes it. Each subscription increases its epoch, so that
//! a late disconnect or timeout from an earlier stream is ignored.
//!
//! - `apply_accept/`: applies an ACCEPT
//! - `tasks/`: task records and their lifecycle
//! - `removal.rs`: teardown and failover timeout

pub(super) mod apply_accept;
mod removal;
pub mod tasks;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use agent_protocol::message::Instruction;
use resources::cluster::capability::FrameworkCapability;
use resources::containers::persistent::PersistentMap;
use resources::containers::trie::Trie;
use resources::task::TaskState;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{AgentId, FrameworkId, OperationId, TaskId};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use self::tasks::Task;
use super::command::rejection::{FrameworkRefusal, RegistrationRefusal, Rejection};
use super::command::{Absence, Change, Effect, Response, Subscription, limits};
use super::table::Table;
use super::{Moment, State};

/// The fields of the state that this folder owns.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Frameworks {
    pub(crate) by_id: Table<FrameworkId, Framework>,
    pub(crate) next_number: u64,
    /// Removed frameworks with their removal numbers. A tombstone is permanent unless this
    /// cluster's counter issued the id; see `State::was_issued`.
    pub(crate) tombstones: PersistentMap<FrameworkId, u64>,
    /// The most recently removed frameworks, by removal number.
    pub(crate) completed: PersistentMap<u64, Arc<Framework>>,
}

/// A framework known to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Framework {
    pub id: FrameworkId,
    /// The info from the last SUBSCRIBE or UPDATE_FRAMEWORK.
    pub info: Arc<FrameworkInfo>,
    /// Roles for which the framework wants no offers.
    pub suppressed: BTreeSet<Role>,
    /// The encoded `mesos.v1.scheduler.OfferConstraints`, or empty.
    pub constraints: RawMessage,
    /// Number of subscriptions so far.
    pub epoch: u64,
    /// Whether the framework is subscribed or disconnected.
    pub connection: Connection,
    /// Wall time of the first subscription, for display.
    pub subscribed_at: Timestamp,
    /// Wall time of the last resubscription, for display.
    pub resubscribed_at: Option<Timestamp>,
    /// Wall time of the last disconnect, for display.
    pub disconnected_at: Option<Timestamp>,
    /// Wall time of the removal, for display.
    pub removed_at: Option<Timestamp>,
    /// Tasks that are live or whose terminal status is unacknowledged.
    pub tasks: Trie<TaskId, Arc<Task>>,
    /// Number of entries in `tasks` that are TASK_UNREACHABLE.
    pub unreachable_tasks: usize,
    /// The most recently completed tasks, oldest first.
    pub completed_tasks: PersistentMap<u64, Arc<Task>>,
    /// Maps framework-assigned operation ids to cluster ids, until the final status is
    /// acknowledged.
    pub operations: PersistentMap<OperationId, OperationId>,
    /// Number of the framework's tasks and executors on each agent.
    pub agents: Trie<AgentId, u64>,
}

/// A framework's connection state as recorded in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Connection {
    /// No disconnect has been logged since the last subscription.
    Subscribed,
    /// The framework is disconnected and is removed at the deadline.
    Absent(Absence),
}

impl Framework {
    fn new(id: FrameworkId, subscription: &Subscription, wall: Timestamp) -> Self {
        Self {
            id,
            info: Arc::new(subscription.info.clone()),
            suppressed: subscription.suppressed.clone(),
            constraints: subscription.constraints.clone(),
            epoch: 1,
            connection: Connection::Subscribed,
            subscribed_at: wall,
            resubscribed_at: None,
            disconnected_at: None,
            removed_at: None,
            tasks: Trie::default(),
            unreachable_tasks: 0,
            completed_tasks: PersistentMap::default(),
            operations: PersistentMap::default(),
            agents: Trie::default(),
        }
    }

    /// Returns whether the log shows the framework as subscribed.
    #[must_use]
    pub const fn is_subscribed(&self) -> bool {
        match self.connection {
            Connection::Subscribed => true,
            Connection::Absent(_) => false,
        }
    }

    pub fn is_partition_aware(&self) -> bool {
        self.info.has(FrameworkCapability::PartitionAware)
    }

    /// Returns `state` for a partition-aware framework, and TASK_LOST for any other.
    #[must_use]
    pub fn lost_as(&self, state: TaskState) -> TaskState {
        if self.is_partition_aware() { state } else { TaskState::Lost }
    }

    /// Returns a copy without tasks and operations, for holders that must not keep those alive.
    #[must_use]
    pub fn without_tasks(&self) -> Self {
        Self {
            tasks: Trie::default(),
            unreachable_tasks: 0,
            completed_tasks: PersistentMap::default(),
            operations: PersistentMap::default(),
            ..self.clone()
        }
    }

    /// Adds a completed task and evicts the oldest beyond the limit.
    pub(super) fn add_completed_task(&mut self, task: Arc<Task>) {
        let number = self.completed_tasks.last().map_or(0, |(number, _)| number + 1);
        self.completed_tasks.insert_mut(number, task);
        while self.completed_tasks.size() > limits::COMPLETED_TASKS_MAX {
            let Some((oldest, _)) = self.completed_tasks.first() else { return };
            let oldest = *oldest;
            self.completed_tasks.remove_mut(&oldest);
        }
    }

    fn update(&mut self, subscription: &Subscription, info: FrameworkInfo) {
        self.info = Arc::new(info);
        self.suppressed.clone_from(&subscription.suppressed);
        self.constraints = subscription.constraints.clone();
    }

    /// Sends the current info to every agent where the framework has tasks or executors.
    fn update_agents(&self) -> impl Iterator<Item = Effect> + '_ {
        self.agents.keys().map(|agent_id| {
            let (framework_id, info) = (self.id.clone(), self.info.encode_with_id(&self.id));
            let instruction = Instruction::UpdateFramework { framework_id, info };
            Effect::Instruct(agent_id.clone(), Box::new(instruction))
        })
    }
}

impl fmt::Display for Framework {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{} '{}'", self.id, self.epoch, self.info.name)?;
        match self.connection {
            Connection::Subscribed => f.write_str(" subscribed"),
            Connection::Absent(Absence { epoch: _, deadline }) => {
                write!(f, " absent until {deadline}")
            }
        }
    }
}

fn refused(framework_id: &FrameworkId, refusal: FrameworkRefusal) -> Rejection {
    Rejection::Framework { framework_id: framework_id.clone(), refusal }
}

impl State {
    pub(super) fn known_framework(&self, id: &FrameworkId) -> Result<&Arc<Framework>, Rejection> {
        let refusal = || {
            let is_removed = self.is_framework_removed(id);
            if is_removed { FrameworkRefusal::Removed } else { FrameworkRefusal::Unknown }
        };
        self.frameworks.by_id.get(id).ok_or_else(|| refused(id, refusal()))
    }

    pub(super) fn subscribe(
        &mut self,
        now: Moment,
        framework_id: Option<&FrameworkId>,
        subscription: &Subscription,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let Some(id) = framework_id else {
            let id = self.fresh_framework_id()?;
            return Ok(self.admit_framework(now, id, subscription));
        };
        if self.is_framework_removed(id) {
            return Err(refused(id, FrameworkRefusal::Removed));
        }
        let Some(known) = self.frameworks.by_id.get_mut(id) else {
            // Mesos masters do not persist frameworks, so clients expect an unknown id to be
            // accepted.
            return Ok(self.admit_framework(now, id.clone(), subscription));
        };
        if known.info.principal != subscription.info.principal {
            return Err(refused(id, FrameworkRefusal::PrincipalChanged));
        }
        let framework = Arc::make_mut(known);
        // As in Mesos, a resubscription cannot change these two; new values are ignored.
        let info = FrameworkInfo {
            user: framework.info.user.clone(),
            checkpoint: framework.info.checkpoint,
            ..subscription.info.clone()
        };
        let is_changed = *framework.info != info;
        framework.update(subscription, info);
        framework.epoch += 1;
        framework.connection = Connection::Subscribed;
        framework.resubscribed_at = Some(now.wall);
        let mut effects = vec![Effect::Change(Change::FrameworkSubscribed(id.clone()))];
        if is_changed {
            effects.extend(framework.update_agents());
        }
        let (framework_id, epoch) = (id.clone(), framework.epoch);
        Ok((Response::Subscribed { framework_id, epoch }, effects))
    }

    fn admit_framework(
        &mut self,
        now: Moment,
        id: FrameworkId,
        subscription: &Subscription,
    ) -> (Response, Vec<Effect>) {
        let framework = Framework::new(id.clone(), subscription, now.wall);
        let epoch = framework.epoch;
        self.frameworks.by_id.insert_mut(id.clone(), Arc::new(framework));
        let change = Effect::Change(Change::FrameworkSubscribed(id.clone()));
        (Response::Subscribed { framework_id: id, epoch }, vec![change])
    }

    /// Returns a new id, `<cluster id>-NNNN`, from a replicated counter. Skips numbers that a
    /// framework has already supplied as its own id.
    fn fresh_framework_id(&mut self) -> Result<FrameworkId, Rejection> {
        let cluster_id = self.cluster_id.clone();
        let cluster_id =
            cluster_id.ok_or(Rejection::Registration(RegistrationRefusal::NoCluster))?;
        loop {
            let number = self.frameworks.next_number;
            self.frameworks.next_number += 1;
            let id = FrameworkId::parse(format!("{cluster_id}-{number:04}"))
                .expect("a cluster id is short, and the rest are digits");
            if !self.frameworks.by_id.contains_key(&id)
                && !self.frameworks.tombstones.contains_key(&id)
            {
                return Ok(id);
            }
        }
    }

    /// Applies UPDATE_FRAMEWORK. Unlike SUBSCRIBE, it rejects a changed user or checkpoint flag.
    pub(super) fn update_framework(
        &mut self,
        id: &FrameworkId,
        subscription: &Subscription,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let (known, info) = (&self.known_framework(id)?.info, &subscription.info);
        if known.principal != info.principal {
            return Err(refused(id, FrameworkRefusal::PrincipalChanged));
        }
        if known.user != info.user {
            return Err(refused(id, FrameworkRefusal::UserChanged));
        }
        if known.checkpoint != info.checkpoint {
            return Err(refused(id, FrameworkRefusal::CheckpointChanged));
        }
        let is_changed = **known != *info;
        let framework = Arc::make_mut(self.frameworks.by_id.get_mut(id).expect("looked up above"));
        framework.update(subscription, info.clone());
        let mut effects = vec![Effect::Change(Change::FrameworkUpdated(id.clone()))];
        if is_changed {
            effects.extend(framework.update_agents());
        }
        Ok((Response::Done, effects))
    }

    pub(super) fn set_suppressed(
        &mut self,
        id: &FrameworkId,
        suppressed: &BTreeSet<Role>,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        if self.known_framework(id)?.suppressed == *suppressed {
            return Ok((Response::Done, Vec::new()));
        }
        let framework = self.frameworks.by_id.get_mut(id).expect("looked up above");
        Arc::make_mut(framework).suppressed.clone_from(suppressed);
        let change = Effect::Change(Change::FrameworkUpdated(id.clone()));
        Ok((Response::Done, vec![change]))
    }

    /// Starts the failover timeout of disconnected frameworks. A zero timeout removes one
    /// immediately.
    pub(super) fn disconnect(
        &mut self,
        now: Moment,
        frameworks: &[(FrameworkId, u64)],
        grace: Duration,
    ) -> (Response, Vec<Effect>) {
        let mut effects = Vec::new();
        for (id, epoch) in frameworks {
            let Some(known) = self.frameworks.by_id.get_mut(id) else { continue };
            if known.epoch != *epoch || !known.is_subscribed() {
                continue;
            }
            let wait = known.info.failover_timeout.max(grace);
            let framework = Arc::make_mut(known);
            let absence = Absence { epoch: *epoch, deadline: now.clock + wait };
            framework.connection = Connection::Absent(absence);
            framework.disconnected_at = Some(now.wall);
            effects.push(Effect::Change(Change::FrameworkDisconnected(id.clone())));
            if wait.is_zero() {
                effects.extend(self.discard_framework(now, id));
            }
        }
        (Response::Done, tasks::dedup_capacity_changes(effects))
    }
}
