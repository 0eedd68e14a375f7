//! Applies an ACCEPT by running its steps in order against the offered resources. A step that fails
//! is reported to the framework and skipped. The steps work on copies of the agent and the
//! framework, which are stored only at the end, so a fault changes nothing. See
//! docs/reference/operations.md.
//!
//! - `operation.rs`: reservation and volume operations
//! - `launch.rs`: LAUNCH and LAUNCH_GROUP
//! - `reject.rs`: status updates for an ACCEPT that is void as a whole

mod launch;
mod operation;
mod reject;

use std::collections::BTreeMap;
use std::sync::Arc;

use resources::resource::Resource;
use resources::set::Resources;
use resources::task::{StatusReason, TaskState};
use resources::types::id::OperationId;
use resources::types::raw_message::Opaque;

use super::Framework;
use crate::state::agents::Agent;
use crate::state::agents::activation::Activation;
use crate::state::command::accept::{Accept, Step};
use crate::state::command::rejection::Rejection;
use crate::state::command::{Effect, FeedbackState, Response, level};
use crate::state::operations::{OperationRecord, Stamp};
use crate::state::{Moment, State};

pub use self::reject::VoidAccept;

/// The working state of one ACCEPT.
struct Judge<'a> {
    state: &'a State,
    now: Moment,
    /// The prefix of the order ids.
    name: &'a OperationId,
    accept: &'a Accept,
    agent: Arc<Agent>,
    framework: Arc<Framework>,
    /// The encoded framework info for agents, shared by all launches of the call.
    framework_info: Opaque,
    /// The offered resources, as changed by the steps so far.
    remaining: Resources,
    /// Resized volumes and the disk freed by shrinking, which later steps may not use.
    set_aside: Resources,
    /// Shared volumes used by this call's tasks. They stay in `remaining` for further tasks.
    shared: Resources,
    /// Operations that became orders.
    records: Vec<Arc<OperationRecord>>,
    /// The records that have a framework-assigned id, by cluster operation id.
    named: BTreeMap<OperationId, Arc<OperationRecord>>,
    /// Number of orders that this ACCEPT has issued.
    given: u64,
    effects: Vec<Effect>,
}

impl State {
    pub(crate) fn judge(
        &mut self,
        now: Moment,
        name: &OperationId,
        accept: &Accept,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let framework = Arc::clone(self.known_framework(&accept.framework_id)?);
        let void = |void: VoidAccept| {
            let effects = self.refuse_accept(now.wall, accept, void);
            let (unused, made) = (accept.offered.clone(), Vec::new());
            Ok((Response::Judged { unused, made }, effects))
        };
        let Some(agent) = self.agents.get(&accept.agent_id).cloned() else {
            return void(VoidAccept::AGENT_REMOVED);
        };
        if !agent.is_counted() {
            return void(VoidAccept::AGENT_REMOVED);
        }
        match agent.activation {
            Activation::Active => {}
            Activation::Deactivated => return void(VoidAccept::AGENT_DEACTIVATED),
            Activation::Draining(_) | Activation::Drained(_) => {
                return void(VoidAccept::AGENT_DRAINING);
            }
        }
        let offered = offered(&accept.offered);
        if agent.accepts_operations().is_err() {
            return void(VoidAccept::AGENT_ASTRAY);
        }
        // Since the offers were made, resources may have been trashed, claimed by a purge, or
        // guarded for another principal.
        let mut free = agent.free(&accept.offered);
        free.subtract_all(&agent.leaving_unused());
        let principal = framework.info.principal.as_ref();
        let is_own = offered.iter().all(|one| self.guarded_roles.may_use(one, principal));
        // The leader may not have noticed yet that a lease has run out.
        let mut leases = offered.iter().filter_map(|one| agent.lease(&one.reservations));
        let is_expired =
            self.level >= level::HARDENING && leases.any(|lease| lease.has_run_out(now.clock));
        drop(leases);
        if !free.contains(&offered) || !is_own || is_expired {
            return void(VoidAccept::OFFERS_GONE);
        }
        let mut judge = Judge {
            state: self,
            now,
            name,
            accept,
            agent,
            framework_info: framework.info.named(&framework.id),
            framework,
            remaining: offered.clone(),
            set_aside: Resources::new(),
            shared: Resources::new(),
            records: Vec::new(),
            named: BTreeMap::new(),
            given: 0,
            effects: Vec::new(),
        };
        for step in &accept.steps {
            judge.step(step)?;
        }
        Ok(self.install(accept, &offered, judge.finish()))
    }

    /// Stores the result of the steps and builds the response.
    fn install(
        &mut self,
        accept: &Accept,
        offered: &Resources,
        judged: Judged,
    ) -> (Response, Vec<Effect>) {
        let Judged { agent, framework, remaining, set_aside, shared, records, mut effects } =
            judged;
        for record in records {
            self.operations.insert(record.operation_id.clone(), record);
        }
        self.agents.insert(agent.id.clone(), agent);
        self.frameworks.insert_mut(framework.id.clone(), framework);
        effects.push(Effect::CapacityChanged(accept.agent_id.clone()));
        // Produced resources return to the allocator without a filter, unused ones with one.
        let mut made = remaining.clone();
        made.subtract_all(offered);
        let mut unused = remaining;
        unused.subtract_all(&made);
        unused.subtract_all(&shared);
        made.subtract_all(&shared);
        made.add_all(&set_aside);
        let list = |set: &Resources| set.iter().cloned().collect();
        (Response::Judged { unused: list(&unused), made: list(&made) }, effects)
    }
}

/// The result of running all steps.
struct Judged {
    agent: Arc<Agent>,
    framework: Arc<Framework>,
    remaining: Resources,
    set_aside: Resources,
    shared: Resources,
    records: Vec<Arc<OperationRecord>>,
    effects: Vec<Effect>,
}

impl Judge<'_> {
    fn step(&mut self, step: &Step) -> Result<(), Rejection> {
        match step {
            Step::Operate { own_id, operation } => self.operate(own_id.as_ref(), operation),
            Step::Launch { tasks } => tasks.iter().try_for_each(|task| self.launch(task)),
            Step::LaunchGroup { executor, tasks, refused } => {
                self.launch_group(executor, tasks, refused.as_ref())
            }
        }
    }

    fn finish(self) -> Judged {
        let Self { agent, framework, remaining, set_aside, shared, records, effects, .. } = self;
        Judged { agent, framework, remaining, set_aside, shared, records, effects }
    }

    /// Returns the id of the next order.
    fn next_name(&mut self) -> OperationId {
        self.given += 1;
        OperationId::parse(format!("{}.{}", self.name, self.given))
            .expect("names of commands are short, and a number is added")
    }
}

/// Sums the offers of one agent. A shared volume may appear in several and counts once.
fn offered(resources: &[Resource]) -> Resources {
    let mut offered = Resources::new();
    for resource in resources {
        if !(resource.shared && offered.contains_one(resource)) {
            offered.add(resource);
        }
    }
    offered
}

impl VoidAccept {
    /// The offers are stale or unknown.
    pub const OFFERS_GONE: Self = Self {
        reason: StatusReason::InvalidOffers,
        state: TaskState::Dropped,
        feedback: FeedbackState::Error,
        message: "the offers are no longer valid",
    };
    /// The agent is unknown, unreachable or unregistered.
    pub const AGENT_REMOVED: Self = Self {
        reason: StatusReason::AgentRemoved,
        state: TaskState::Dropped,
        feedback: FeedbackState::Dropped,
        message: "the agent of the offers is gone",
    };
    /// The agent has disconnected since the offers were made.
    pub const AGENT_DISCONNECTED: Self = Self {
        reason: StatusReason::AgentDisconnected,
        state: TaskState::Dropped,
        feedback: FeedbackState::Dropped,
        message: "the agent of the offers is disconnected",
    };
    /// The agent is deactivated.
    const AGENT_DEACTIVATED: Self = Self {
        reason: StatusReason::InvalidOffers,
        state: TaskState::Dropped,
        feedback: FeedbackState::Dropped,
        message: "the agent of the offers is deactivated",
    };
    /// The agent is draining or drained.
    const AGENT_DRAINING: Self = Self {
        reason: StatusReason::AgentDraining,
        state: TaskState::Dropped,
        feedback: FeedbackState::Dropped,
        message: "the agent of the offers is being drained",
    };
    /// The agent's disk disagrees with the log.
    const AGENT_ASTRAY: Self = Self {
        reason: StatusReason::InvalidOffers,
        state: TaskState::Dropped,
        feedback: FeedbackState::Dropped,
        message: "the agent of the offers holds other resources than the log says",
    };
}
