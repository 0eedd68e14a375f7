//! One pass of the scheduler over one service: advances its update, stops tasks, releases what no
//! instance needs, uses the offers and asks for more.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use master_leader::leader::types::scheduler::{Demand, Offer};
use master_leader::state::command::service::ServiceAction;
use master_leader::state::{Agent, Task};
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, OfferId, TaskId};

use super::agenda::{POLL_INTERVAL, next_pass, unsettled};
use super::decision::{Decision, Instance, StopCause, Want};
use super::instance::Context;
use super::memory::Memory;
use super::offers::{Acceptance, assign, demands};
use super::reason::Reason;
use super::status::count;

/// For this long after its demand has changed, a service revives its offers repeatedly. Each REVIVE
/// starts an allocation cycle, so services that need the same agent do not wait an interval each.
const EAGER_FOR: Duration = Duration::from_secs(2);
const REVIVE_INTERVAL: Duration = Duration::from_millis(200);
/// The time that instances wait for an ordinary offer before each demand.
const DEMAND_DELAY: Duration = Duration::from_secs(2);
/// The time between searches of all agents for room, while none has any.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);
/// The delay after a failed release.
const RELEASE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of resources in one UNRESERVE, so that it fits a log entry.
const RELEASE_RESOURCES_MAX: usize = 256;

/// The calls of one pass. They are independent of each other.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Commands on the service.
    pub actions: Vec<ServiceAction>,
    /// Tasks to kill.
    pub kills: Vec<TaskId>,
    /// Resources to unreserve. This takes no offer, so that it works on drained agents too.
    pub releases: BTreeMap<AgentId, Vec<Resource>>,
    /// ACCEPT calls.
    pub accepts: Vec<Acceptance>,
    /// Offers to decline.
    pub declines: Vec<OfferId>,
    /// The call that changes the flow of offers, after the others.
    pub flow: Option<Flow>,
}

impl Plan {
    /// Returns whether it does more than decline offers.
    #[must_use]
    pub fn has_work(&self) -> bool {
        let Self { actions, kills, releases, accepts, declines: _, flow } = self;
        flow.is_some() || actions.len() + kills.len() + releases.len() + accepts.len() > 0
    }
}

/// A change to the flow of offers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Flow {
    /// Clear the filters and resume offers.
    Revive,
    /// Stop offers.
    Suppress,
    /// Ask for these resources, even if other frameworks have them on offer.
    Demand(Vec<Demand>),
}

/// Plans one pass, and leaves the service's counts and the time of its next pass in the memory.
/// `number` must exceed that of every earlier pass that launched a task.
pub fn plan(context: &Context<'_>, memory: &mut Memory, offers: &[Offer], number: u64) -> Plan {
    let Context { state, holdings, service, now, .. } = *context;
    let sample = state.sample(service, &memory.unsettled);
    memory.observe(state, service, &sample, now);
    context.observe_dependencies(memory);
    let mut instances = context.survey_of(memory, &sample);
    memory.unsettled = unsettled(context, &instances);
    memory.counts = count(context, &instances);
    let mut plan = Plan::default();
    if let Some(indexes) = context.next_in_update(&instances)
        && !memory.key_errors.contains_key(&service.revision)
    {
        // They would start on the revision that they are about to leave.
        let advancing = instances.iter_mut().filter(|it| indexes.contains(&it.tenant.index));
        for instance in advancing.filter(|it| it.want() != Want::Nothing) {
            instance.decision = Decision::Wait(Reason::Transition);
        }
        let indexes = indexes.into_iter().collect();
        plan.actions.push(ServiceAction::Advance { revision: service.revision, indexes });
    }
    plan.actions.extend(context.next_member_command(&instances));
    if state.is_cleanup_due(service, holdings) {
        plan.actions.push(ServiceAction::CleanUp);
    }
    if state.has_one_view() {
        plan.actions.extend(new_refusal(memory, &instances));
    }
    instances.iter().for_each(|instance| plan_tasks(context, instance, &mut plan));
    let surplus = surplus(context, &instances);
    let has_surplus = !surplus.is_empty() || memory.release_error.is_some();
    if memory.release_error.as_ref().is_none_or(|(_, at)| now.since(*at) >= RELEASE_RETRY_DELAY) {
        plan.releases = releases(surplus);
        memory.release_error.take_if(|_| plan.releases.is_empty());
    }
    (plan.accepts, plan.declines) = assign(context, &instances, memory, offers, number);
    let served: BTreeSet<u32> = plan.accepts.iter().flat_map(|it| &it.indexes).copied().collect();
    for instance in instances.iter().filter(|it| served.contains(&it.tenant.index)) {
        let is_resize = instance.want() == Want::Start && !instance.layout.resizes.is_empty();
        memory.record_attempt(instance.tenant.index, is_resize, now);
    }
    plan.flow =
        flow(context, memory, &instances, &served).or_else(|| insist(context, memory, &instances));
    // A call may fail without a trace in the state, so another pass follows each one.
    memory.next_pass = if has_surplus || plan.has_work() {
        Some(now + POLL_INTERVAL)
    } else {
        next_pass(context, memory, &instances)
    };
    plan
}

/// Adds the calls that confirm or stop the tasks of an instance.
fn plan_tasks(context: &Context<'_>, instance: &Instance<'_>, plan: &mut Plan) {
    let Context { state, service, .. } = *context;
    let task_id = || instance.task.map(|it| it.task_id.clone());
    // No report says that an instance without a check has become ready.
    if service.has_untried_copy(instance.index()) && instance.is_healthy && state.has_one_view() {
        plan.actions.extend(task_id().map(ServiceAction::ConfirmStart));
    }
    let killed = match instance.decision {
        Decision::Stop(StopCause::Disruption(cause)) if state.has_budget() => {
            let index = instance.index();
            plan.actions.push(ServiceAction::Stop { index, task_id: task_id(), cause });
            None
        }
        // During an upgrade of the masters, only this leader checks the budget.
        Decision::Stop(_) => instance.task,
        Decision::Run | Decision::Start | Decision::Wait(_) => None,
    };
    // A replaced member still votes on its own removal, unless an operator has written it off.
    let may_stop = |task: &&Task| {
        let place = state.agent(&task.agent_id).map(|it| &it.checkpoint_id);
        let abandonment = place.and_then(|it| instance.record.abandonment(it));
        !instance.awaits_leave() || abandonment.is_some_and(|it| it.is_forced)
    };
    let tasks = instance.replaced.iter().copied().filter(may_stop).chain(killed);
    plan.kills.extend(tasks.filter(|it| it.kill.is_none()).map(|it| it.task_id.clone()));
}

/// Returns the event for the first instance whose starts keep being refused, once.
fn new_refusal(memory: &mut Memory, instances: &[Instance<'_>]) -> Option<ServiceAction> {
    let refused = instances.iter().filter(|it| it.history.is_stuck()).find_map(|it| {
        Some((it.index(), it.history.error.as_ref().or(it.history.dropped.as_ref())?))
    });
    let was_logged = std::mem::replace(&mut memory.has_logged_refusal, refused.is_some());
    let (index, error) = refused.filter(|_| !was_logged)?;
    Some(ServiceAction::LogRefusal(index, format!("it cannot start: {error}")))
}

/// Returns the reservations that no instance needs, by site.
fn surplus<'a>(
    context: &Context<'a>,
    instances: &[Instance<'_>],
) -> Vec<(&'a Agent, Vec<Resource>)> {
    let Context { state, holdings, service, .. } = *context;
    let mut all = Vec::new();
    let desired = instances.iter().filter(|it| it.index() < service.desired());
    let sites = desired.flat_map(|it| holdings.sites(it.index()));
    let sites = sites.chain(holdings.sites_from(service.desired()));
    for site in sites.filter(|site| service.roles.contains(&site.role)) {
        let agent = state.agent(&site.agent_id).filter(|it| it.accepts_operations().is_ok());
        let Some(agent) = agent else { continue };
        let found = instances.binary_search_by_key(&site.index, |it| it.tenant.index);
        let instance = found.ok().map(|at| &instances[at]);
        let is_home = |it: &Instance<'_>| {
            let is_desired = site.index < service.desired() && !it.vacates(context);
            is_desired && it.home.site().is_some_and(|home| std::ptr::eq(home, site))
        };
        let surplus = match instance {
            Some(instance) if instance.is_locked() => continue,
            // A move fails if its resources change, so a scale-down releases them on the target.
            None if state
                .move_of_instance(&service.definition.instance_name(site.index))
                .is_some() =>
            {
                continue;
            }
            Some(instance) if is_home(instance) => instance.layout.surplus.clone(),
            Some(_) | None if site.is_used(state) => continue,
            Some(_) | None => site.plain().cloned().collect(),
        };
        all.extend((!surplus.is_empty()).then_some((agent, surplus)));
    }
    all
}

/// Returns the part of the surplus that nothing uses or withholds.
fn releases(all: Vec<(&Agent, Vec<Resource>)>) -> BTreeMap<AgentId, Vec<Resource>> {
    let mut releases: BTreeMap<AgentId, Vec<Resource>> = BTreeMap::new();
    for (agent, surplus) in all {
        if !agent.free(&surplus).contains(&Resources::from_iter(&surplus)) {
            continue;
        }
        let release = releases.entry(agent.id.clone()).or_default();
        if release.len() < RELEASE_RESOURCES_MAX {
            release.extend(surplus);
        }
    }
    releases
}

/// Revives offers while an instance could use one, and suppresses them otherwise.
fn flow(
    context: &Context<'_>,
    memory: &mut Memory,
    instances: &[Instance<'_>],
    served: &BTreeSet<u32>,
) -> Option<Flow> {
    let (framework, now) = (context.framework()?, context.now);
    let wanting = instances.iter().filter(|it| it.want() != Want::Nothing);
    let wanting = wanting.filter(|it| !served.contains(&it.tenant.index));
    // An offer that cannot be used would only keep the agent from the services that fit.
    let mut has_room = None;
    let wanting = wanting.filter(|instance| {
        if instance.home.site().is_some() {
            return context.has_room(instance);
        }
        *has_room.get_or_insert_with(|| {
            if memory.no_room_at.is_none_or(|at| now.since(at) >= SEARCH_INTERVAL) {
                memory.no_room_at = (!context.has_room(instance)).then_some(now);
            }
            memory.no_room_at.is_none()
        })
    });
    let demand: BTreeSet<(u32, bool)> =
        wanting.map(|it| (it.tenant.index, it.want() == Want::Start)).collect();
    let has_changed = !served.is_empty() || !demand.is_subset(&memory.demand);
    memory.demand = demand;
    if memory.demand.is_empty() {
        return (framework.suppressed != framework.info.roles).then_some(Flow::Suppress);
    }
    if has_changed {
        memory.demand_since = now;
        memory.demanded.clear();
    }
    let is_eager = now.since(memory.demand_since) < EAGER_FOR
        && now.since(memory.revived_at) >= REVIVE_INTERVAL;
    (has_changed || is_eager || !framework.suppressed.is_empty()).then(|| {
        memory.revived_at = now;
        Flow::Revive
    })
}

/// Demands resources for the instances that fit an agent and still have no offer.
fn insist<'a>(
    context: &Context<'a>,
    memory: &mut Memory,
    instances: &[Instance<'a>],
) -> Option<Flow> {
    let waited = context.now.since(memory.demand_since.max(memory.demanded_at));
    if !memory.may_demand || memory.demand.is_empty() || waited < DEMAND_DELAY {
        return None;
    }
    memory.demanded_at = context.now;
    let waits =
        |it: &&Instance<'a>| memory.demand.contains(&(it.index(), it.want() == Want::Start));
    let waiting: Vec<&Instance<'a>> = instances.iter().filter(waits).collect();
    let mut all = demands(context, &waiting, &memory.demanded);
    if all.is_empty() && !memory.demanded.is_empty() {
        memory.demanded.clear();
        all = demands(context, &waiting, &memory.demanded);
    }
    memory.demanded.extend(all.iter().map(|(agent_id, ..)| agent_id.clone()));
    (!all.is_empty()).then_some(Flow::Demand(all))
}
