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
use resources::types::id::{LogIndex, OperationId};
use resources::types::raw_message::RawMessage;
use resources::types::time::Timestamp;

use super::Framework;
use crate::agents::Agent;
use crate::agents::activation::Activation;
use crate::command::accept::{Accept, Step};
use crate::command::refusal::{Cause, Refusal};
use crate::command::rejection::Rejection;
use crate::command::{Effect, FeedbackState, Response, level, limits};
use crate::operations::{OperationRecord, OrderContext};
use crate::{Moment, State};

pub use self::reject::VoidAccept;

/// The working state of one ACCEPT.
struct AcceptApplier<'a> {
    state: &'a State,
    now: Moment,
    /// The prefix of the order ids.
    id_prefix: &'a OperationId,
    accept: &'a Accept,
    agent: Arc<Agent>,
    framework: Arc<Framework>,
    /// The encoded framework info for agents, shared by all launches of the call.
    framework_info: RawMessage,
    /// The offered resources, as changed by the steps so far.
    remaining: Resources,
    /// Resized volumes and the disk freed by shrinking, which later steps may not use.
    resized: Resources,
    /// Shared volumes used by this call's tasks. They stay in `remaining` for further tasks.
    shared: Resources,
    /// Operations that became orders.
    records: Vec<Arc<OperationRecord>>,
    /// The records that have a framework-assigned id, by cluster operation id.
    named_records: BTreeMap<OperationId, Arc<OperationRecord>>,
    /// Number of orders that this ACCEPT has issued.
    order_count: u64,
    /// Number of parts that have run or were refused.
    position: usize,
    refused: Vec<Refusal>,
    effects: Vec<Effect>,
}

impl State {
    pub(crate) fn apply_accept(
        &mut self,
        now: Moment,
        id_prefix: &OperationId,
        accept: &Accept,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let framework = Arc::clone(self.known_framework(&accept.framework_id)?);
        let mut applier = match self.begin_accept(now, id_prefix, accept, framework) {
            Ok(applier) => applier,
            Err(void) => {
                let (refused, effects) = self.void_accept(now.wall, accept, &void);
                let (unused, refused) = (accept.offered.clone(), self.replicated(refused));
                let response = Response::AcceptApplied { unused, produced: Vec::new(), refused };
                return Ok((response, effects));
            }
        };
        let offered = applier.remaining.clone();
        for step in &accept.steps {
            applier.step(step)?;
        }
        let outcome = applier.finish();
        Ok(self.install(accept, &offered, outcome))
    }

    /// Returns the refusals and effects of an ACCEPT if applying it would change nothing.
    pub fn futile_accept(
        &self,
        accept: &Accept,
        clock: Timestamp,
        wall: Timestamp,
    ) -> Option<(Vec<Refusal>, Vec<Effect>)> {
        let framework = Arc::clone(self.known_framework(&accept.framework_id).ok()?);
        // Only orders would carry the index and the id.
        let now = Moment { index: LogIndex(0), clock, wall };
        let id_prefix = OperationId::parse("trial").expect("a constant of the form of an id");
        let mut applier = match self.begin_accept(now, &id_prefix, accept, framework) {
            Ok(applier) => applier,
            Err(void) => return Some(self.void_accept(wall, accept, &void)),
        };
        let is_futile =
            accept.steps.iter().all(|step| applier.step(step).is_ok() && applier.order_count == 0);
        is_futile.then_some((applier.refused, applier.effects))
    }

    /// Returns refusals as a response has them. A cause can be much larger than its request.
    fn replicated(&self, mut refused: Vec<Refusal>) -> Vec<Refusal> {
        refused
            .iter_mut()
            .skip(limits::REFUSAL_CAUSES_MAX)
            .for_each(|it| it.cause = Cause::Omitted);
        if self.level >= level::REFUSALS { refused } else { Vec::new() }
    }

    /// Checks the agent and the offers.
    fn begin_accept<'a>(
        &'a self,
        now: Moment,
        id_prefix: &'a OperationId,
        accept: &'a Accept,
        framework: Arc<Framework>,
    ) -> Result<AcceptApplier<'a>, VoidAccept> {
        let Some(agent) = self.agents.by_id.get(&accept.agent_id).cloned() else {
            return Err(VoidAccept::AGENT_REMOVED);
        };
        if !agent.is_counted() {
            return Err(VoidAccept::AGENT_REMOVED);
        }
        match agent.activation {
            Activation::Active => {}
            _ if self.is_restart_during_drain(&agent, accept) => {}
            Activation::Deactivated => return Err(VoidAccept::AGENT_DEACTIVATED),
            Activation::Draining(_) | Activation::Drained(_) => {
                return Err(VoidAccept::AGENT_DRAINING);
            }
        }
        let offered = sum_offers(&accept.offered);
        if agent.accepts_operations().is_err() {
            return Err(VoidAccept::AGENT_OUT_OF_SYNC);
        }
        // Since the offers were made, resources may have been trashed, claimed by a purge, or
        // guarded for another principal.
        let free = agent.usable(&accept.offered);
        let principal = framework.info.principal.as_ref();
        let is_permitted = offered
            .iter()
            .all(|resource| self.reservations.guarded_roles.may_use(resource, principal));
        // The leader may not have noticed yet that a lease has run out.
        let mut leases = offered.iter().filter_map(|resource| agent.lease(&resource.reservations));
        let is_expired =
            self.level >= level::HARDENING && leases.any(|lease| lease.has_run_out(now.clock));
        drop(leases);
        if !free.contains(&offered) || !is_permitted || is_expired {
            return Err(VoidAccept::OFFERS_GONE);
        }
        Ok(AcceptApplier {
            state: self,
            now,
            id_prefix,
            accept,
            agent,
            framework_info: framework.info.encode_with_id(&framework.id),
            framework,
            remaining: offered,
            resized: Resources::new(),
            shared: Resources::new(),
            records: Vec::new(),
            named_records: BTreeMap::new(),
            order_count: 0,
            position: 0,
            refused: Vec::new(),
            effects: Vec::new(),
        })
    }

    /// Stores the result of the steps and builds the response.
    fn install(
        &mut self,
        accept: &Accept,
        offered: &Resources,
        outcome: AcceptOutcome,
    ) -> (Response, Vec<Effect>) {
        let AcceptOutcome { agent, framework, remaining, resized, shared, records, .. } = outcome;
        let (refused, mut effects) = (self.replicated(outcome.refused), outcome.effects);
        for record in records {
            self.operations.records.put(record);
        }
        self.agents.by_id.insert(agent.id.clone(), agent);
        self.frameworks.by_id.insert_mut(framework.id.clone(), framework);
        effects.push(Effect::CapacityChanged(accept.agent_id.clone()));
        // Produced resources return to the allocator without a filter, unused ones with one.
        let mut produced = remaining.clone();
        produced.subtract_all(offered);
        let mut unused = remaining;
        unused.subtract_all(&produced);
        unused.subtract_all(&shared);
        produced.subtract_all(&shared);
        produced.add_all(&resized);
        let list = |set: &Resources| set.iter().cloned().collect();
        let (unused, produced) = (list(&unused), list(&produced));
        (Response::AcceptApplied { unused, produced, refused }, effects)
    }
}

/// The result of running all steps.
struct AcceptOutcome {
    agent: Arc<Agent>,
    framework: Arc<Framework>,
    remaining: Resources,
    resized: Resources,
    shared: Resources,
    records: Vec<Arc<OperationRecord>>,
    refused: Vec<Refusal>,
    effects: Vec<Effect>,
}

impl AcceptApplier<'_> {
    fn step(&mut self, step: &Step) -> Result<(), Rejection> {
        match step {
            Step::Operate { framework_operation_id, operation, .. } => {
                self.operate(framework_operation_id.as_ref(), operation)?;
                self.position += 1;
            }
            Step::Launch { tasks } => {
                for task in tasks {
                    self.launch(task)?;
                    self.position += 1;
                }
            }
            Step::LaunchGroup { executor, tasks, refused } => {
                self.launch_group(executor, tasks, refused.as_ref())?;
                self.position += 1;
            }
        }
        Ok(())
    }

    fn record_refusal(&mut self, cause: Cause) {
        self.refused.push(Refusal { position: self.position, cause });
    }

    fn finish(self) -> AcceptOutcome {
        let Self {
            agent, framework, remaining, resized, shared, records, refused, effects, ..
        } = self;
        AcceptOutcome { agent, framework, remaining, resized, shared, records, refused, effects }
    }

    /// Returns the id of the next order.
    fn next_order_id(&mut self) -> OperationId {
        self.order_count += 1;
        OperationId::parse(format!("{}.{}", self.id_prefix, self.order_count))
            .expect("names of commands are short, and a number is added")
    }
}

/// Sums the offers of one agent. A shared volume may appear in several and counts once.
fn sum_offers(resources: &[Resource]) -> Resources {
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
        cause: Cause::OffersGone,
    };
    /// The agent is unknown, unreachable or unregistered.
    pub const AGENT_REMOVED: Self = Self {
        reason: StatusReason::AgentRemoved,
        state: TaskState::Dropped,
        feedback: FeedbackState::Dropped,
        cause: Cause::AgentRemoved,
    };
    /// The agent is deactivated.
    const AGENT_DEACTIVATED: Self = Self {
        reason: StatusReason::InvalidOffers,
        state: TaskState::Dropped,
        feedback: FeedbackState::Dropped,
        cause: Cause::AgentDeactivated,
    };
    /// The agent is draining or drained.
    const AGENT_DRAINING: Self = Self {
        reason: StatusReason::AgentDraining,
        state: TaskState::Dropped,
        feedback: FeedbackState::Dropped,
        cause: Cause::AgentDraining,
    };
    /// The agent's disk disagrees with the log.
    const AGENT_OUT_OF_SYNC: Self = Self {
        reason: StatusReason::InvalidOffers,
        state: TaskState::Dropped,
        feedback: FeedbackState::Dropped,
        cause: Cause::AgentOutOfSync,
    };
}
