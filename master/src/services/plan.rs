//! One pass of the scheduler over one service: advances its update, stops tasks, releases what no
//! instance needs, uses the offers and asks for more.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, OfferId, TaskId};

use super::instance::{Context, Instance, Want};
use super::memory::{Memory, is_passing};
use super::offers::{Acceptance, assign};
use super::status::{ServiceCounts, count};
use crate::leader::types::scheduler::Offer;
use crate::state::command::service::ServiceAction;

/// For this long after its demand has changed, a service revives its offers repeatedly. Each REVIVE
/// starts an allocation cycle, so services that need the same agent do not wait an interval each.
const EAGER_FOR: Duration = Duration::from_secs(2);
const REVIVE_INTERVAL: Duration = Duration::from_millis(200);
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

/// A change to the flow of offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    /// Clear the filters and resume offers.
    Revive,
    /// Stop offers.
    Suppress,
}

/// Plans one pass, and adds the service to the counts. `number` must exceed that of every earlier
/// pass that launched a task.
pub fn plan(
    context: &Context<'_>,
    memory: &mut Memory,
    offers: &[Offer],
    number: u64,
    counts: &mut ServiceCounts,
) -> Plan {
    let Context { state, holdings, service, now, .. } = *context;
    if let Some(framework) = context.framework() {
        memory.observe(service, framework, now);
    }
    let mut instances = context.survey(memory);
    count(context, &instances, counts);
    let mut plan = Plan::default();
    if let Some(indexes) = next_in_update(context, &instances) {
        // They would start on the revision that they are about to leave.
        let advancing = instances.iter_mut().filter(|it| indexes.contains(&it.tenant.index));
        advancing.for_each(|instance| instance.want = Want::Nothing);
        let indexes = indexes.into_iter().collect();
        plan.actions.push(ServiceAction::Advance { revision: service.revision, indexes });
    }
    if state.is_cleanup_due(service, holdings) {
        plan.actions.push(ServiceAction::CleanUp);
    }
    let to_stop = instances.iter().flat_map(|instance| &instance.to_stop);
    plan.kills = to_stop.filter(|it| it.kill.is_none()).map(|it| it.task_id.clone()).collect();
    if memory.release_error.as_ref().is_none_or(|(_, at)| now.since(*at) >= RELEASE_RETRY_DELAY) {
        plan.releases = releases(context, &instances);
        memory.release_error.take_if(|_| plan.releases.is_empty());
    }
    (plan.accepts, plan.declines) = assign(context, &instances, offers, number);
    let served: BTreeSet<u32> = plan.accepts.iter().flat_map(|it| &it.indexes).copied().collect();
    served.iter().for_each(|index| memory.record_attempt(*index, now));
    plan.flow = flow(context, memory, &instances, &served);
    plan
}

/// Returns the instances whose turn has come in an update, or an empty set to end it.
fn next_in_update(context: &Context<'_>, instances: &[Instance<'_>]) -> Option<BTreeSet<u32>> {
    let rollout = context.service.rollout.as_ref()?;
    let desired = instances.iter().filter(|it| it.tenant.index < context.service.desired());
    let (behind, updated): (Vec<&Instance<'_>>, Vec<&Instance<'_>>) =
        desired.partition(|it| rollout.behind.contains_key(&it.tenant.index));
    // This reads only the log: right after a failover, no agent is connected.
    let is_down = |it: &&&Instance<'_>| {
        let has_check = it.tenant.definition.health.is_some() && it.is_up_to_date;
        !it.is_frozen && it.task.is_none_or(|task| !is_passing(task, has_check))
    };
    let mut down = behind.iter().filter(is_down).map(|it| it.tenant.index).peekable();
    if !rollout.has_started && down.peek().is_some() {
        // These serve nobody, and the new revision may be their repair. They go together, because
        // the members of a quorum become healthy only together.
        return Some(down.collect());
    }
    let is_done = |it: &&Instance<'_>| {
        let was_never_placed = it.home.is_none() && it.task.is_none();
        was_never_placed || it.is_up_to_date && it.is_healthy && it.history.failures == 0
    };
    if !updated.iter().all(is_done) {
        return None;
    }
    if let Some(index) = down.next() {
        return Some([index].into());
    }
    let is_safe = behind.iter().all(|it| it.is_healthy && !it.is_frozen);
    is_safe.then(|| behind.iter().take(1).map(|it| it.tenant.index).collect())
}

/// Returns the reservations that no instance needs and no task uses.
fn releases(context: &Context<'_>, instances: &[Instance<'_>]) -> BTreeMap<AgentId, Vec<Resource>> {
    let Context { state, holdings, service, .. } = *context;
    let mut releases: BTreeMap<AgentId, Vec<Resource>> = BTreeMap::new();
    for site in service.all_sites(holdings) {
        let agent = state.agent(&site.agent_id).filter(|it| it.accepts_operations().is_ok());
        let Some(agent) = agent else { continue };
        let found = instances.binary_search_by_key(&site.index, |it| it.tenant.index);
        let instance = found.ok().map(|at| &instances[at]);
        let is_home = |it: &Instance<'_>| {
            let is_desired = site.index < service.desired() && !it.vacates;
            is_desired && it.home.is_some_and(|home| std::ptr::eq(home, site))
        };
        let surplus = match instance {
            Some(instance) if instance.is_frozen => continue,
            Some(instance) if is_home(instance) => instance.layout.surplus.clone(),
            Some(_) | None if site.is_used(state) => continue,
            Some(_) | None => site.plain().cloned().collect(),
        };
        if surplus.is_empty() || !agent.free(&surplus).contains(&Resources::from_iter(&surplus)) {
            continue;
        }
        let release = releases.entry(agent.id.clone()).or_default();
        if release.len() < RELEASE_RESOURCES_MAX {
            release.extend(surplus);
        }
    }
    releases
}

/// Revives offers while an instance needs one, and suppresses them otherwise.
fn flow(
    context: &Context<'_>,
    memory: &mut Memory,
    instances: &[Instance<'_>],
    served: &BTreeSet<u32>,
) -> Option<Flow> {
    let (framework, now) = (context.framework()?, context.now);
    let wanting = instances.iter().filter(|it| it.want != Want::Nothing);
    let wanting = wanting.filter(|it| !served.contains(&it.tenant.index));
    let demand: BTreeSet<(u32, bool)> =
        wanting.map(|it| (it.tenant.index, it.want == Want::Start)).collect();
    let has_changed = !served.is_empty() || !demand.is_subset(&memory.demand);
    memory.demand = demand;
    if memory.demand.is_empty() {
        return (framework.suppressed != framework.info.roles).then_some(Flow::Suppress);
    }
    if has_changed {
        memory.demand_since = now;
    }
    let is_eager = now.since(memory.demand_since) < EAGER_FOR
        && now.since(memory.revived_at) >= REVIVE_INTERVAL;
    (has_changed || is_eager || !framework.suppressed.is_empty()).then(|| {
        memory.revived_at = now;
        Flow::Revive
    })
}
