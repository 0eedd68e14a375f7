//! Agent records and registration.
//!
//! Each committed operation becomes an order with a per-agent sequence number. The agent executes
//! its orders in sequence and confirms them once they are durable. The state keeps the confirmed
//! resources, the pending orders, and the fold of both (`total`), against which new commands are
//! checked. An agent has at most `limits::PENDING_ORDERS_MAX` pending orders.
//!
//! - `confirm.rs`: applies an agent's confirmation of orders
//! - `reconcile/`: compares a registration with the log and resolves differences
//! - `rebuild.rs`: the record from which an agent rebuilds its checkpoint
//! - `import.rs`: admits agents that come from Mesos
//! - `sync_status.rs`: whether the agent's disk matches the log
//! - `usage.rs`: used and free resources
//! - `presence/`: away, unreachable and unregistered agents
//! - `activation.rs`: deactivation and draining
//! - `gone.rs`, `gc.rs`: removal by an operator and by garbage collection
//! - `adoption.rs`: takes back an agent that was marked gone
//! - `principal.rs`: binds an agent to a principal
//! - `rivals.rs`: whether these masters or those of another incarnation are the cluster
//! - `tokens.rs`: join tokens and joined hosts

pub mod activation;
pub(crate) mod adoption;
mod confirm;
pub mod gc;
pub mod gone;
mod import;
pub mod presence;
mod principal;
pub mod rebuild;
pub mod reconcile;
pub mod rivals;
mod sync_status;
pub mod tokens;
pub mod usage;

use std::fmt;
use std::sync::Arc;

use agent_protocol::disk::FailedDisk;
use agent_protocol::message::{AgentInfo, Order, Registration};
use resources::containers::persistent::{PersistentMap, Shared};
use resources::containers::trie::Trie;
use resources::resource::Resource;
use resources::set::Resources;
use resources::set::reverse_diff::ReverseDiff;
use resources::task::ExecutorName;
use resources::types::id::{AgentId, CheckpointId, FrameworkId, LogIndex, Principal, Seq};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use self::activation::Activation;
use self::gc::ForgottenAgent;
use self::gone::GoneAgent;
use self::presence::{Absences, Presence};
use self::reconcile::{Comparison, DiskState, IdChange, Reregistration, compare, stop_unwanted};
pub use self::sync_status::{AgentStatus, Divergence, Regression};
use self::tokens::{RotationStep, Token};
use super::command::rejection::{RegistrationRefusal, Rejection};
use super::command::{Change, Code, Effect, Response, SyncStatus};
use super::frameworks::tasks::{Executor, StoppingTable, TaskName, dedup_capacity_changes};
use super::reservations::ownership::Ownership;
use super::{Moment, State};
use crate::command::records::OperationRecord;

/// The fields of the state that this folder owns.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Agents {
    pub(crate) by_id: Trie<AgentId, Arc<Agent>>,
    pub(crate) by_checkpoint: Trie<CheckpointId, AgentId>,
    pub(crate) next_number: u64,
    /// Agents that an operator marked gone. Only an adoption removes one.
    pub(crate) gone: PersistentMap<AgentId, Arc<GoneAgent>>,
    pub(crate) gone_checkpoints: PersistentMap<CheckpointId, AgentId>,
    pub(crate) gone_order: PersistentMap<u64, AgentId>,
    /// Garbage-collected agents by work directory, so that none is mistaken for a new agent.
    pub(crate) forgotten: PersistentMap<CheckpointId, ForgottenAgent>,
    pub(crate) forgotten_ids: PersistentMap<AgentId, CheckpointId>,
    pub(crate) tokens: PersistentMap<String, Token>,
    pub(crate) rotation: RotationStep,
}

/// A registered agent. Invariant: `total = fold(confirmed, pending)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agent {
    pub id: AgentId,
    /// Identifies the agent's work directory, to which all of this record belongs.
    pub checkpoint_id: CheckpointId,
    /// The only principal that may register it; none until it has authenticated.
    pub principal: Option<Principal>,
    /// The boot counter of the last registration.
    pub boot_counter: u64,
    /// Hostname, attributes and declared resources from the last registration.
    pub info: Arc<AgentInfo>,
    /// Whether the agent's disk matches the log.
    pub status: AgentStatus,
    /// Whether the agent is reachable.
    pub presence: Presence,
    /// The number of its absences, and the times of the current one.
    pub absences: Shared<Absences>,
    /// Whether the agent is active, deactivated or draining.
    pub activation: Activation,
    /// Wall time of the first registration, for display.
    pub registered_at: Timestamp,
    /// Wall time of the last re-registration that was logged, for display.
    pub reregistered_at: Option<Timestamp>,
    /// The declared resources, as a set.
    pub base: Arc<Resources>,
    /// The resources at `confirmed_seq`, stored as a reverse diff against `total`. It spans the
    /// pending orders that have not failed.
    pub(super) confirmed: ReverseDiff,
    /// The last order that the agent confirmed.
    pub confirmed_seq: Seq,
    /// Orders after `confirmed_seq`, without gaps. An order that has already failed stays until the
    /// agent confirms it, but is left out of the fold.
    pub pending: Trie<Seq, Arc<OperationRecord>>,
    /// `fold(confirmed, pending)`: the resources that commands are checked against.
    pub total: Resources,
    /// Sequence number of the next order.
    pub next_seq: Seq,
    /// Increases with every resource change: the index of the log entry, or the previous version
    /// plus one if an entry makes several changes.
    pub resource_version: u64,
    /// The disk state that the masters accepted in a reconciliation. The agent continues from
    /// `confirmed_seq` once it learns of this. Cleared by its next confirmation.
    pub adopted: Option<Box<DiskState>>,
    /// Volumes whose directory is missing, was replaced or is on a failed disk, by role and id.
    pub unavailable: Box<[Resource]>,
    /// Disks that return errors or are read-only.
    pub failed_disks: Shared<Vec<FailedDisk>>,
    /// Owners, leases, purge claims and safeguards of the reservations and volumes.
    pub(super) ownership: Shared<Ownership>,
    /// Resources used by live tasks and executors. A shared volume is counted once per user.
    pub used: Resources,
    /// `used`, split by framework and role.
    pub used_by: PersistentMap<(FrameworkId, Role), Resources>,
    /// Live and unacknowledged tasks, each with the order that launched it.
    pub tasks: Trie<TaskName, Seq>,
    /// Executors, excluding command executors.
    pub executors: PersistentMap<ExecutorName, Arc<Executor>>,
    /// Processes whose termination the agent has yet to confirm. Their resources are part of
    /// `used`.
    pub stopping: StoppingTable,
}

impl Agent {
    /// Returns its host, port and host name. Only one running agent can have them.
    #[must_use]
    pub fn location(&self) -> (&str, u16, &str) {
        (&self.info.host, self.info.port, &self.info.hostname)
    }

    /// Returns whether it is a later work directory at the location of `other`, as when a host
    /// starts without its data disk.
    #[must_use]
    pub fn displaces(&self, other: &Self) -> bool {
        self.registered_at > other.registered_at && self.location() == other.location()
    }

    /// Creates the record of a new agent, whose total is its declared resources.
    #[must_use]
    pub(super) fn from_registration(id: AgentId, registration: &Registration, now: Moment) -> Self {
        Self {
            boot_counter: registration.boot_counter,
            unavailable: registration.unavailable.clone().into(),
            failed_disks: registration.failed_disks.clone().into(),
            ..Self::new(id, &registration.checkpoint_id, &registration.info, now)
        }
    }

    fn new(id: AgentId, checkpoint_id: &CheckpointId, info: &AgentInfo, now: Moment) -> Self {
        let base: Resources = info.resources.iter().cloned().collect();
        Self {
            id,
            checkpoint_id: checkpoint_id.clone(),
            principal: None,
            boot_counter: 0,
            info: Arc::new(info.clone()),
            status: AgentStatus::Registered,
            presence: Presence::Present,
            absences: Shared::default(),
            activation: Activation::Active,
            registered_at: now.wall,
            reregistered_at: None,
            confirmed: ReverseDiff::default(),
            confirmed_seq: Seq(0),
            pending: Trie::default(),
            total: base.clone(),
            base: Arc::new(base),
            next_seq: Seq(1),
            resource_version: now.index.0,
            adopted: None,
            unavailable: Box::default(),
            failed_disks: Shared::default(),
            ownership: Shared::default(),
            used: Resources::new(),
            used_by: PersistentMap::default(),
            tasks: Trie::default(),
            executors: PersistentMap::default(),
            stopping: StoppingTable::default(),
        }
    }

    /// Returns the resources at `confirmed_seq`. The cost grows with the entries that pending
    /// orders touch.
    #[must_use]
    pub fn confirmed(&self) -> Resources {
        self.confirmed.reconstruct(&self.total)
    }

    /// Returns the sequence number of the last order issued to the agent.
    #[must_use]
    pub const fn last_issued(&self) -> Seq {
        Seq(self.next_seq.0.saturating_sub(1))
    }

    /// Increases the resource version, so that no two resource states of an agent share one.
    pub(super) fn bump_version(&mut self, index: LogIndex) {
        self.resource_version = index.0.max(self.resource_version.saturating_add(1));
    }

    /// Returns the orders to send, starting at `from`. Returns none while the agent's disk
    /// disagrees with the log, because an order must run on the resources that it was checked
    /// against.
    pub fn outstanding(&self, from: Seq) -> impl Iterator<Item = Order> + '_ {
        let sendable = match self.status {
            AgentStatus::Registered => true,
            AgentStatus::Regressed(_) | AgentStatus::Diverged(_) => false,
        };
        let orders = sendable.then(|| self.pending.iter().skip_while(move |(seq, _)| **seq < from));
        orders.into_iter().flatten().map(|(_, record)| record.order())
    }
}

impl fmt::Display for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} confirmed {} pending {} version {}",
            self.id,
            self.status,
            self.confirmed_seq,
            self.pending.len(),
            self.resource_version
        )?;
        if !self.presence.is_present() {
            write!(f, " {}", self.presence)?;
        }
        if self.activation.is_active() { Ok(()) } else { write!(f, " {}", self.activation) }
    }
}

impl State {
    pub(super) fn register_agent(
        &mut self,
        now: Moment,
        registration: &Registration,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let mut comparison = compare(self, registration);
        let is_refused = matches!(comparison, Comparison::Refuse(_));
        // The branches below need a full record, so restore a garbage-collected agent first.
        if self.agents.forgotten.contains_key(&registration.checkpoint_id) && !is_refused {
            self.restore_forgotten(now, registration);
            self.on_agent_recorded(registration);
            comparison = compare(self, registration);
        }
        match comparison {
            Comparison::Admit => Ok(self.admit(now, registration)),
            Comparison::Unchanged { agent_id, sync_status } => {
                Ok((Response::Registered { agent_id, sync_status }, Vec::new()))
            }
            Comparison::Confirm { agent_id, upto, exceptions } => {
                let (_, effects) = self.confirm(now, &agent_id, upto, &exceptions)?;
                let sync_status = SyncStatus::InSync;
                Ok((Response::Registered { agent_id, sync_status }, effects))
            }
            Comparison::Change(reregistration) => {
                Ok(self.reregister(now, *reregistration, registration))
            }
            Comparison::Refuse(refusal) => {
                if refusal.raises_alarm() {
                    let id = registration.checkpoint_id.clone();
                    self.raise_alarm(now.index, Code::RegistrationRefused(id, refusal.clone()));
                }
                let effects = self.confirm_ends_in_maintenance(now, registration);
                let rejection = Rejection::Registration(refusal);
                if effects.is_empty() {
                    return Err(rejection);
                }
                // An error cannot carry effects.
                Ok((Response::Rejected(rejection), effects))
            }
        }
    }

    fn admit(&mut self, now: Moment, registration: &Registration) -> (Response, Vec<Effect>) {
        let id = self.imported_id(registration).or_else(|| self.former_id(registration));
        let id = id.unwrap_or_else(|| self.fresh_agent_id());
        let mut agent = Agent::from_registration(id.clone(), registration, now);
        self.share_declared(&mut agent);
        let alarm = if agent.adopt_imported(registration) {
            None
        } else {
            agent.adopt_unknown_history(registration)
        };
        let checkpoint_id = agent.checkpoint_id.clone();
        self.agents.by_checkpoint.insert(checkpoint_id.clone(), id.clone());
        self.agents.by_id.insert(id.clone(), Arc::new(agent));
        let change = Change::AgentAdded(id.clone(), checkpoint_id);
        let mut effects = vec![Effect::Change(change)];
        for text in alarm.into_iter().chain(import::id_alarm(&id, registration)) {
            effects.extend(self.raise_alarm(now.index, text));
        }
        self.on_agent_recorded(registration);
        effects.extend(self.on_agent_registered(now, &id, true));
        self.record_unknown_processes(&id, registration);
        let sync_status = self.agent(&id).expect("inserted above").status.sync_status();
        let response = Response::Registered { agent_id: id.clone(), sync_status };
        effects.push(Effect::CapacityChanged(id));
        (response, effects)
    }

    /// Saves memory by sharing declared resources and ownership with an agent that has a nearby id.
    /// Machines that register in succession are usually identical.
    pub(super) fn share_declared(&self, agent: &mut Agent) {
        let Some(neighbor) = self.agents.by_id.near(&agent.id) else {
            return agent.index_volumes();
        };
        if neighbor.info.resources == agent.info.resources {
            agent.total = agent.total.shared_with(&neighbor.base);
            agent.base = Arc::clone(&neighbor.base);
            Arc::make_mut(&mut agent.info).resources = Arc::clone(&neighbor.info.resources);
        }
        if neighbor.failed_disks == agent.failed_disks {
            agent.failed_disks = neighbor.failed_disks.clone();
        }
        if neighbor.ownership == agent.ownership {
            agent.ownership = neighbor.ownership.clone();
        }
        agent.index_volumes();
    }

    /// Returns whether a current, gone or garbage-collected agent has this id.
    fn is_agent_id_taken(&self, id: &AgentId) -> bool {
        self.agents.by_id.contains_key(id)
            || self.gone_agent(id).is_some()
            || self.agents.forgotten_ids.contains_key(id)
    }

    /// Returns a new id, `<cluster id>-S<n>`. The counter is replicated, so no id is issued twice.
    pub(super) fn fresh_agent_id(&mut self) -> AgentId {
        let cluster_id = self.cluster_id.as_ref().expect("compare() requires a formed cluster");
        let number = self.agents.next_number;
        self.agents.next_number += 1;
        AgentId::parse(format!("{cluster_id}-S{number}"))
            .expect("a cluster id is short, and the rest are letters and digits")
    }

    fn reregister(
        &mut self,
        now: Moment,
        reregistration: Reregistration,
        registration: &Registration,
    ) -> (Response, Vec<Effect>) {
        let Reregistration { mut agent, old_id, id_change, mut settled, alarm, process_diff } =
            reregistration;
        let mut effects = Vec::new();
        agent.reregistered_at = Some(now.wall);
        let known =
            self.agents.by_id.get(&old_id).expect("compare() found the agent in this state");
        if known.total != agent.total {
            agent.bump_version(now.index);
        }
        let previous = known.presence;
        let is_ahead = registration.applied_seq > known.last_issued();
        effects.push(Effect::Change(match id_change {
            IdChange::Keep => Change::AgentUpdated(old_id),
            IdChange::Supersede => {
                let id = self.fresh_agent_id();
                self.rename(&mut agent, &old_id, id.clone());
                for record in &mut settled {
                    Arc::make_mut(record).agent_id = id.clone();
                }
                Change::AgentSuperseded { old: old_id, new: id }
            }
        }));
        if !previous.is_present() {
            effects.push(Effect::Change(Change::AgentReturned(agent.id.clone(), previous)));
        }
        if let Some(text) = alarm {
            effects.extend(self.raise_alarm(now.index, text));
        }
        let (agent_id, sync_status) = (agent.id.clone(), agent.status.sync_status());
        if !settled.is_empty() {
            effects.push(Effect::Acknowledge(agent_id.clone(), agent.confirmed_seq));
        }
        let stamped = agent.set_settled_at(settled, now.wall, self.level);
        self.agents.by_id.insert(agent_id.clone(), Arc::new(*agent));
        effects.extend(self.record_settled(stamped));
        effects.extend(self.end_lost_processes(now, &agent_id, &process_diff));
        effects.extend(self.restore_unreachable_tasks(now, &agent_id, registration));
        effects.extend(self.on_agent_registered(now, &agent_id, is_ahead));
        self.record_unknown_processes(&agent_id, registration);
        let instruction = stop_unwanted(self, registration).into_iter();
        effects.extend(
            instruction
                .map(|instruction| Effect::Instruct(agent_id.clone(), Box::new(instruction))),
        );
        effects.push(Effect::CapacityChanged(agent_id.clone()));
        (Response::Registered { agent_id, sync_status }, dedup_capacity_changes(effects))
    }

    /// Moves an agent's orders and tasks to a new id and removes the old one.
    fn rename(&mut self, agent: &mut Agent, old: &AgentId, new: AgentId) {
        let mut renamed = Trie::default();
        for record in agent.pending.values() {
            let record = Arc::new(OperationRecord { agent_id: new.clone(), ..(**record).clone() });
            if !record.is_launch() {
                self.operations.records.put(Arc::clone(&record));
            }
            renamed.insert(record.seq, record);
        }
        agent.pending = renamed;
        self.move_tasks(agent, old, &new);
        self.agents.by_id.remove(old);
        self.agents.by_checkpoint.insert(agent.checkpoint_id.clone(), new.clone());
        agent.id = new;
    }
}

/// Rejects a registration that declares more than plain or statically reserved resources.
pub(super) fn check_declared(registration: &Registration) -> Option<RegistrationRefusal> {
    let declared = &registration.info.resources;
    let invalid = declared.iter().find(|resource| {
        resource.needs_checkpoint()
            || resource.allocation_role.is_some()
            || resource.revocable
            || resource.shared
            || resource.provider_id.is_some()
    })?;
    Some(RegistrationRefusal::NotDeclarable { resource: invalid.to_string() })
}
