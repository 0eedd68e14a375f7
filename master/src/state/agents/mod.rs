//! Agents: what each durably confirmed, the orders it has not confirmed yet, and the fold of
//! both. Also how an agent is admitted. What its registration means is decided in
//! `reconcile.rs`. Next: `agents/status.rs`.

pub mod activation;
mod confirm;
pub mod gc;
pub mod gone;
pub mod presence;
mod principal;
pub mod reconcile;
mod sync_status;
pub mod usage;

use std::fmt;
use std::sync::Arc;

use resources::cluster::message::{AgentInfo, Order, Registration};
use resources::containers::persistent::{PersistentMap, Shared};
use resources::containers::trie::Trie;
use resources::resource::Resource;
use resources::set::Resources;
use resources::set::reverse_diff::Earlier;
use resources::task::ExecutorName;
use resources::types::id::{AgentId, CheckpointId, FrameworkId, LogIndex, Principal, Seq};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use self::activation::Activation;
use self::presence::Presence;
use self::reconcile::{Comparison, Held, Naming, Reregistered, compare, surplus};
pub use self::sync_status::{AgentStatus, Divergence, Regression};
use super::command::rejection::{RegistrationRefusal, Rejection};
use super::command::{Change, Effect, Response, Standing};
use super::frameworks::tasks::{Executor, StoppingTable, TaskName, once_per_agent};
use super::operations::OperationRecord;
use super::reservations::ownership::Tenure;
use super::{Moment, State};

/// An agent on record. `total = fold(confirmed, pending)` always.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agent {
    /// Its name.
    pub id: AgentId,
    /// Its work directory: what everything here belongs to.
    pub checkpoint_id: CheckpointId,
    /// The only principal that may register it; none until it has authenticated.
    pub principal: Option<Principal>,
    /// Of its last registration.
    pub boot_counter: u64,
    /// What it says of itself.
    pub info: Arc<AgentInfo>,
    /// How its disk compares with the log.
    pub status: AgentStatus,
    /// Whether it is there.
    pub presence: Presence,
    /// How often it has been away.
    pub absences: u64,
    /// Whether it is to be used.
    pub activation: Activation,
    /// Wall time of its admission, for display.
    pub registered_at: Timestamp,
    /// Wall time of its last registration that was written, for display.
    pub reregistered_at: Option<Timestamp>,
    /// What it declares, as a set.
    pub base: Arc<Resources>,
    /// What it durably reported, at `confirmed_seq`: the total before the orders after it.
    pub(super) confirmed: Earlier,
    /// The last order that it confirmed.
    pub confirmed_seq: Seq,
    /// Orders after `confirmed_seq`, dense. One that has failed already stays until the agent
    /// has gone past it, and takes no part in the fold.
    pub pending: Trie<Seq, Arc<OperationRecord>>,
    /// `fold(confirmed, pending)`: what commands work on.
    pub total: Resources,
    /// The number of the next order.
    pub next_seq: Seq,
    /// Raised by every change of its resources: the index of the entry, or one more than before
    /// where an entry changes them several times.
    pub resource_version: u64,
    /// What it held when an operator chose, and at which order: it goes on from `confirmed_seq`
    /// once it is told. None after its next confirmation.
    pub adopts: Option<Box<Held>>,
    /// Volumes whose directory is missing or not the one that was made.
    pub unavailable: Vec<Resource>,
    /// On which terms its reservations and volumes are held.
    pub(super) tenure: Shared<Tenure>,
    /// What tasks that have not ended and executors use; a shared volume has a share for each.
    pub used: Resources,
    /// The same by framework and role.
    pub used_by: PersistentMap<(FrameworkId, Role), Resources>,
    /// Tasks that are not forgotten, and the orders that launched them.
    pub tasks: Trie<TaskName, Seq>,
    /// Executors other than those of commands.
    pub executors: PersistentMap<ExecutorName, Arc<Executor>>,
    /// Processes whose end it has yet to confirm. Their resources are part of `used`.
    pub stopping: StoppingTable,
}

impl Agent {
    /// A new agent that holds what it declares.
    #[must_use]
    pub(super) fn admitted(id: AgentId, registration: &Registration, now: Moment) -> Self {
        let base: Resources = registration.info.resources.iter().cloned().collect();
        Self {
            id,
            checkpoint_id: registration.checkpoint_id.clone(),
            principal: None,
            boot_counter: registration.boot_counter,
            info: Arc::new(registration.info.clone()),
            status: AgentStatus::Registered,
            presence: Presence::Here,
            absences: 0,
            activation: Activation::Active,
            registered_at: now.wall,
            reregistered_at: None,
            confirmed: Earlier::default(),
            confirmed_seq: Seq(0),
            pending: Trie::default(),
            total: base.clone(),
            base: Arc::new(base),
            next_seq: Seq(1),
            resource_version: now.index.0,
            adopts: None,
            unavailable: registration.unavailable.clone(),
            tenure: Shared::default(),
            used: Resources::new(),
            used_by: PersistentMap::default(),
            tasks: Trie::default(),
            executors: PersistentMap::default(),
            stopping: StoppingTable::default(),
        }
    }

    /// What it durably reported, at `confirmed_seq`. Costs what its open orders touch.
    #[must_use]
    pub fn confirmed(&self) -> Resources {
        self.confirmed.of(&self.total)
    }

    /// The number of the last order that it was given.
    #[must_use]
    pub const fn last_given(&self) -> Seq {
        Seq(self.next_seq.0.saturating_sub(1))
    }

    /// Its resources have changed: no two states of an agent share a version.
    pub(super) fn moved(&mut self, index: LogIndex) {
        self.resource_version = index.0.max(self.resource_version.saturating_add(1));
    }

    /// Orders that it has to be sent from `from` on. None while its disk disagrees with the
    /// log: an order must not run on something else than it was made for.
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
        if !self.presence.is_here() {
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
        if self.forgotten.contains_key(&registration.checkpoint_id) && !is_refused {
            self.recall(now, registration);
            comparison = compare(self, registration);
        }
        match comparison {
            Comparison::Admit => Ok(self.admit(now, registration)),
            Comparison::Unchanged { agent_id, standing } => {
                Ok((Response::Registered { agent_id, standing }, Vec::new()))
            }
            Comparison::Confirm { agent_id, upto, exceptions } => {
                let (_, effects) = self.confirm(now, &agent_id, upto, &exceptions)?;
                let standing = Standing::InStep;
                Ok((Response::Registered { agent_id, standing }, effects))
            }
            Comparison::Change(found) => Ok(self.reregister(now, *found, registration)),
            Comparison::Refuse(refusal) => {
                if refusal.is_alarming() {
                    self.raise_alarm(
                        now.index,
                        format!("{}: {refusal}", registration.checkpoint_id),
                    );
                }
                Err(Rejection::Registration(refusal))
            }
        }
    }

    fn admit(&mut self, now: Moment, registration: &Registration) -> (Response, Vec<Effect>) {
        let id = self.former_id(registration).unwrap_or_else(|| self.fresh_agent_id());
        let mut agent = Agent::admitted(id.clone(), registration, now);
        self.share_declared(&mut agent);
        let alarm = agent.count_from_before(registration);
        let standing = agent.status.standing();
        let checkpoint_id = agent.checkpoint_id.clone();
        self.by_checkpoint.insert(checkpoint_id.clone(), id.clone());
        self.agents.insert(id.clone(), Arc::new(agent));
        let change = Change::AgentAdded(id.clone(), checkpoint_id);
        let mut effects = vec![Effect::Change(change)];
        if let Some(text) = alarm {
            effects.extend(self.raise_alarm(now.index, text));
        }
        self.note_unknown_processes(&id, registration);
        let response = Response::Registered { agent_id: id.clone(), standing };
        effects.push(Effect::CapacityChanged(id));
        (response, effects)
    }

    /// Machines that came one after the other mostly declare the same and have no terms, which is
    /// then kept once.
    pub(super) fn share_declared(&self, agent: &mut Agent) {
        let Some(like) = self.agents.near(&agent.id) else { return };
        if like.info.resources == agent.info.resources {
            agent.total = agent.total.shared_with(&like.base);
            agent.base = Arc::clone(&like.base);
            Arc::make_mut(&mut agent.info).resources = Arc::clone(&like.info.resources);
        }
        if like.tenure == agent.tenure {
            agent.tenure = like.tenure.clone();
        }
    }

    /// `<cluster id>-S<n>`, from a replicated counter: never used twice.
    pub(super) fn fresh_agent_id(&mut self) -> AgentId {
        let cluster_id = self.cluster_id.as_ref().expect("compare() admits only to a cluster");
        let number = self.agents_made;
        self.agents_made += 1;
        AgentId::parse(format!("{cluster_id}-S{number}"))
            .expect("a cluster id is short, and the rest are letters and digits")
    }

    fn reregister(
        &mut self,
        now: Moment,
        found: Reregistered,
        registration: &Registration,
    ) -> (Response, Vec<Effect>) {
        let Reregistered { mut agent, known_as, naming, mut settled, alarm, lost } = found;
        let mut effects = Vec::new();
        agent.reregistered_at = Some(now.wall);
        let known = self.agents.get(&known_as).expect("compare() found it in the same state");
        if known.total != agent.total {
            agent.moved(now.index);
        }
        let was = known.presence;
        effects.push(Effect::Change(match naming {
            Naming::Keeps => Change::AgentUpdated(known_as),
            Naming::Supersedes => {
                let id = self.fresh_agent_id();
                self.rename(&mut agent, &known_as, id.clone());
                for record in &mut settled {
                    Arc::make_mut(record).agent_id = id.clone();
                }
                Change::AgentSuperseded { old: known_as, new: id }
            }
        }));
        if !was.is_here() {
            effects.push(Effect::Change(Change::AgentReturned(agent.id.clone(), was)));
        }
        if let Some(text) = alarm {
            effects.extend(self.raise_alarm(now.index, text));
        }
        let (agent_id, standing) = (agent.id.clone(), agent.status.standing());
        if !settled.is_empty() {
            effects.push(Effect::Acknowledge(agent_id.clone(), agent.confirmed_seq));
        }
        let stamped = agent.stamp(settled, now.wall);
        self.agents.insert(agent_id.clone(), Arc::new(*agent));
        effects.extend(self.keep_settled(stamped));
        effects.extend(self.lose(now, &agent_id, &lost));
        effects.extend(self.regain_touch(now, &agent_id, registration));
        self.note_unknown_processes(&agent_id, registration);
        let asked = surplus(self, registration).into_iter();
        effects.extend(asked.map(|asked| Effect::Instruct(agent_id.clone(), Box::new(asked))));
        effects.push(Effect::CapacityChanged(agent_id.clone()));
        (Response::Registered { agent_id, standing }, once_per_agent(effects))
    }

    /// The old id is gone, the orders and the tasks go on under the new one.
    fn rename(&mut self, agent: &mut Agent, old: &AgentId, new: AgentId) {
        let mut renamed = Trie::default();
        for record in agent.pending.values() {
            let record = Arc::new(OperationRecord { agent_id: new.clone(), ..(**record).clone() });
            if !record.is_launch() {
                self.operations.insert(record.operation_id.clone(), Arc::clone(&record));
            }
            renamed.insert(record.seq, record);
        }
        agent.pending = renamed;
        self.move_tasks(agent, old, &new);
        self.agents.remove(old);
        self.by_checkpoint.insert(agent.checkpoint_id.clone(), new.clone());
        agent.id = new;
    }
}

/// Why a declared resource is none.
pub(super) fn undeclarable(registration: &Registration) -> Option<RegistrationRefusal> {
    let declared = &registration.info.resources;
    let wrong = declared.iter().find(|resource| {
        resource.needs_checkpoint()
            || resource.allocation_role.is_some()
            || resource.revocable
            || resource.shared
            || resource.provider_id.is_some()
    })?;
    Some(RegistrationRefusal::NotDeclarable { resource: wrong.to_string() })
}
