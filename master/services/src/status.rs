//! The state of a service and its instances as users see it, with the reason for every delay.

use std::collections::{BTreeMap, BTreeSet};

use master_leader::allocator::obstacle::{Evidence, Finding, Holder, Obstacle};
use master_leader::leader::types::confirmation::Lapse;
use master_leader::state::Agent;
use master_leader::state::command::service::Disruption;
use master_leader::state::services::Lifecycle;
use resources::resource::value::Scalar;
use resources::task::restarts::Restarts;
use resources::task::sidecars::SidecarFault;
use resources::types::id::{AgentId, VolumeId};
pub use schema::ServiceState as Condition;
use schema::{InstanceExit, InstanceState, InstanceStatus, KeptVolume, ServiceStatus, build};

use super::decision::{Instance, Want};
use super::diagnosis::{diagnose, restarting};
use super::instance::{Context, Phase, host};
use super::layout::Need;
use super::memory::{Memory, was_unhealthy};
use super::names::{instance_name, service_name};
use super::reason::{Reason, StepProgress};
use super::room::shortage;

/// Maximum number of agents that the reason of a pending instance considers.
pub const EXPLAINED_AGENTS_MAX: usize = 256;
/// Maximum number of pending instances of one service that get a detailed reason.
const EXPLAINED_INSTANCES_MAX: usize = 16;
/// Maximum number of different causes in one reason.
const CAUSES_MAX: usize = 4;
/// The leader rescinds such an offer whenever that helps, so it is never the lasting cause.
const HELD: &str = "has resources on offer to another framework; if this lasts, the service lacks \
                    the quota or the permission to take them";

/// Services and instances by state, for metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceCounts {
    /// The number of services in each state.
    pub services: BTreeMap<Condition, usize>,
    /// The number of instances in each state.
    pub instances: BTreeMap<Phase, usize>,
    /// The number of services that should run and have no healthy instance.
    pub down: usize,
    /// The number of stopped services, which `services` leaves out.
    pub stopped_services: usize,
    /// The number of stopped instances, which `instances` leaves out.
    pub stopped_instances: usize,
    /// The number of healthy instances.
    pub healthy: usize,
    /// Tasks of instances that ended without being asked to, while this process led.
    pub failures: u64,
}

impl ServiceCounts {
    /// Replaces one service's share of these totals.
    pub fn replace(&mut self, old: &Self, new: &Self) {
        fn by_key<K: Ord + Copy>(
            all: &mut BTreeMap<K, usize>,
            [old, new]: [&BTreeMap<K, usize>; 2],
        ) {
            new.iter().for_each(|(key, count)| *all.entry(*key).or_default() += count);
            old.iter().for_each(|(key, count)| *all.entry(*key).or_default() -= count);
        }
        by_key(&mut self.services, [&old.services, &new.services]);
        by_key(&mut self.instances, [&old.instances, &new.instances]);
        self.down = self.down + new.down - old.down;
        self.healthy = self.healthy + new.healthy - old.healthy;
        self.stopped_services = self.stopped_services + new.stopped_services - old.stopped_services;
        self.stopped_instances =
            self.stopped_instances + new.stopped_instances - old.stopped_instances;
    }
}

/// Returns the state of a service, and the index in `instances` of the one that is the cause.
/// Stopped instances count as ready here.
fn condition(context: &Context<'_>, instances: &[Instance<'_>]) -> (Condition, Option<usize>) {
    let service = context.service;
    let find = |test: &dyn Fn(&Instance<'_>) -> bool| instances.iter().position(test);
    let is_ready = |it: &Instance<'_>| {
        it.is_ready() && service.member_step(it.index()).is_none() || it.is_stopped()
    };
    let member_step = |it: &Instance<'_>| {
        let reason = context.member_reason(it, instances.iter().map(|it| &it.facts))?;
        if let Reason::Member(_, progress) = reason { Some(progress) } else { None }
    };
    let unready = find(&|it| !is_ready(it) || it.tenant.index >= service.desired());
    if service.lifecycle != Lifecycle::Active {
        return (Condition::Deleting, unready);
    }
    if service.rollout.is_some() {
        // One exit is not yet a verdict on the revision: the task may have been killed.
        let failing = find(&|it| {
            let history = &it.history;
            let was_unhealthy = history.last_exit.as_deref().is_some_and(was_unhealthy);
            let fails = history.failures > 1 || history.failures == 1 && was_unhealthy;
            let has_failed = !is_ready(it) && (fails || history.is_stuck() || it.has_old_size());
            let lacks_sidecar =
                it.is_up_to_date() && it.new_sidecar_fault() == Some(SidecarFault::Failing);
            it.record.revision == service.revision && (has_failed || lacks_sidecar)
        });
        let cause = unready.or_else(|| find(&|it| context.lack_of_room(it).is_some()));
        let cause = cause.or_else(|| find(&|it| context.min_ready_left(it).is_some()));
        return failing.map_or((Condition::Updating, cause), |at| (Condition::Halted, Some(at)));
    }
    let failing = find(&|it| {
        if it.awaits_leave() {
            return false;
        }
        let is_reconnecting = it.agent.is_some_and(|agent| context.is_reconnecting(&agent.id));
        let is_stuck = matches!(it.phase, Phase::Waiting | Phase::Backoff) && !it.awaits_turn()
            || it.has_old_size();
        let is_frozen = it.task.is_some_and(|task| service.is_frozen(&task.task_id, context.now));
        let has_failed = it.history.failures > 0 && !is_reconnecting;
        let lapse = it.task.filter(|_| it.phase == Phase::Running).and_then(context.lapse);
        let is_lapsed = lapse.is_some_and(|it| it != Lapse::Awaited);
        !is_ready(it)
            && (is_stuck || is_frozen || has_failed || is_lapsed || it.has_lost_readiness())
    });
    let failing = failing.or_else(|| find(&|it| member_step(it).is_some_and(|it| it.is_stuck())));
    // The steps go one at a time, so the one that has failed keeps the others waiting.
    let unready =
        find(&|it| matches!(member_step(it), Some(StepProgress::Failing(..)))).or(unready);
    let is_restarting = |it: &Instance<'_>| {
        context.state.needs_stop(service, it.tenant.index, it.task, Disruption::Restart)
    };
    let unready = unready.or_else(|| find(&is_restarting));
    match (failing, unready) {
        (Some(at), _) => (Condition::Degraded, Some(at)),
        (None, Some(at)) => (Condition::Deploying, Some(at)),
        (None, None) => (Condition::Ready, None),
    }
}

/// Like `condition`, but a stopped instance degrades the service. Released clients decode no
/// further state, and must not take the service for ready.
fn visible_condition(
    context: &Context<'_>,
    instances: &[Instance<'_>],
) -> (Condition, Option<usize>) {
    match (condition(context, instances), instances.iter().position(|it| it.is_stopped())) {
        ((Condition::Ready, _), Some(at)) => (Condition::Degraded, Some(at)),
        (other, _) => other,
    }
}

/// Returns whether an operator has stopped the whole service, and all its tasks have ended.
fn is_stopped(context: &Context<'_>, instances: &[Instance<'_>]) -> bool {
    context.service.is_all_stopped() && instances.iter().all(|it| it.task.is_none())
}

/// Counts a service and its instances. Those that the sample leaves out are settled.
pub(super) fn count(context: &Context<'_>, instances: &[Instance<'_>]) -> ServiceCounts {
    let mut counts = ServiceCounts::default();
    if is_stopped(context, instances) {
        counts.stopped_services += 1;
    } else if context.service.lifecycle != Lifecycle::Deleted {
        *counts.services.entry(visible_condition(context, instances).0).or_default() += 1;
    }
    let has_healthy = instances.iter().any(|it| it.is_healthy);
    let should_run = context.service.desired() > 0 && !context.service.is_all_stopped();
    counts.down += usize::from(should_run && !has_healthy);
    for instance in instances {
        if instance.is_stopped() {
            counts.stopped_instances += 1;
        } else {
            *counts.instances.entry(instance.phase).or_default() += 1;
        }
        counts.healthy += usize::from(instance.is_healthy);
    }
    let desired = context.service.desired();
    let settled = desired as usize - instances.partition_point(|it| it.index() < desired);
    counts.instances.entry(Phase::Running).and_modify(|count| *count += settled);
    counts.healthy += settled;
    counts
}

fn agents_to_explain(context: &Context<'_>, instances: &[Instance<'_>]) -> Vec<AgentId> {
    let wanting = instances.iter().filter(|it| it.want() != Want::Nothing);
    let wanting: Vec<&Instance<'_>> = wanting.take(EXPLAINED_INSTANCES_MAX).collect();
    let mut agents: BTreeSet<&AgentId> =
        wanting.iter().filter_map(|it| Some(&it.agent?.id)).collect();
    if wanting.iter().any(|it| it.home.site().is_none()) {
        agents.extend(context.state.agents().take(EXPLAINED_AGENTS_MAX).map(|agent| &agent.id));
    }
    agents.into_iter().cloned().collect()
}

/// Describes a service. Also returns the agents for which the allocator's findings would say more.
#[must_use]
pub fn status(
    context: &Context<'_>,
    memory: &Memory,
    findings: &[Finding],
) -> (ServiceStatus, Vec<AgentId>) {
    let (service, instances) = (context.service, context.survey(memory));
    let (state, cause) = visible_condition(context, &instances);
    let explainer = Explainer { context, findings, domains: context.domains() };
    let mut budget = EXPLAINED_INSTANCES_MAX;
    let reasons = diagnose(context, memory, &instances);
    let described = instances.iter().zip(reasons).map(|(instance, reason)| {
        let reason = reason.and_then(|reason| {
            if matches!(reason, Reason::Offer) && budget > 0 {
                budget -= 1;
                return memory
                    .subscribe_error
                    .clone()
                    .or_else(|| Some(explainer.explain(instance)));
            }
            reason.describe(context, instance)
        });
        describe(context, instance, reason)
    });
    let described: Vec<InstanceStatus> = described.collect();
    let cause = cause.and_then(|at| described.get(at)).map(|it| match &it.reason {
        Some(reason) => format!("{}: {reason}", it.name),
        None if it.state == InstanceState::Running && !it.healthy => {
            format!("{} is running, but is not healthy yet", it.name)
        }
        None => format!("{} is {:?}", it.name, it.state).to_lowercase(),
    });
    let release_error = memory.release_error.as_ref().map(|(error, _)| error.clone());
    let name = |index| service.definition.instance_name(index);
    let primaries = || Vec::from_iter(context.roster().primaries().into_iter().map(name));
    let status = build!(ServiceStatus {
        name: service.name().to_owned(),
        dns_name: Some(service_name(service.name())),
        role: service.definition.role.to_string(),
        principal: service.principal.as_ref().map(ToString::to_string),
        revision: service.revision,
        framework_id: service.framework_id.to_string(),
        state,
        reason: (memory.subscribe_error.clone().or(cause).or(release_error))
            .or_else(|| deletion_delay(context)),
        stopped: is_stopped(context, &instances),
        settled: condition(context, &instances).0 == Condition::Ready,
        desired: service.desired(),
        running: instances.iter().filter(|it| it.phase == Phase::Running).count(),
        ready: instances.iter().filter(|it| it.is_healthy && !it.awaits_leave()).count(),
        definition: super::file::render(&service.definition),
        instances: described,
        kept_volumes: kept_volumes(context, &instances),
        primaries: service.definition.primary.is_some().then(primaries),
    });
    (status, agents_to_explain(context, &instances))
}

/// Returns the index and reason of each instance that has one. A healthy instance may too.
#[must_use]
pub fn reasons(context: &Context<'_>, memory: &Memory) -> Vec<(u32, Reason)> {
    let instances = context.survey(memory);
    let (reasons, restarting) =
        (diagnose(context, memory, &instances), restarting(context, &instances));
    let all = instances.iter().zip(reasons).filter_map(|(it, reason)| {
        Some((
            it.index(),
            if restarting.contains(&it.index()) { Reason::Restarting } else { reason? },
        ))
    });
    all.collect()
}

fn deletion_delay(context: &Context<'_>) -> Option<String> {
    let Context { state, holdings, service, .. } = *context;
    let mut sites = service.all_sites(holdings).into_iter();
    let is_deleting = service.lifecycle != Lifecycle::Active;
    let site = sites.find(|site| is_deleting && service.delays_deletion(state, site))?;
    let name = service.definition.instance_name(site.index);
    Some(format!("{name}: its resources on {} are not released yet", site.agent_id))
}

fn describe(context: &Context<'_>, it: &Instance<'_>, reason: Option<String>) -> InstanceStatus {
    let agent_id = it.agent_id();
    let agent = agent_id.and_then(|id| context.state.agent(id));
    build!(InstanceStatus {
        name: it.tenant.definition.instance_name(it.tenant.index),
        index: it.tenant.index,
        state: it.phase,
        stopped: it.is_stopped(),
        healthy: it.is_healthy,
        up_to_date: it.is_up_to_date() && it.record.revision == context.service.revision,
        agent_id: agent_id.map(ToString::to_string),
        host: agent.map(|agent| host(&agent.info).to_owned()),
        dns_name: agent_id.map(|_| instance_name(context.service.name(), it.tenant.index)),
        ports: it.layout.ports.clone(),
        task_id: it.task.map(|task| task.task_id.to_string()),
        volumes: it
            .layout
            .task
            .iter()
            .filter_map(|it| it.volume_id().map(ToString::to_string))
            .collect(),
        reason,
        // Clients judge an update by this count, so it leaves out earlier revisions.
        failures: if it.record.revision == context.service.revision {
            it.history.failures
        } else {
            0
        },
        slow_starts: it.history.slow_starts,
        last_exit: last_exit(it),
    })
}

/// Returns the crash after which its agent restarted the live task, or else the last failed task.
fn last_exit(instance: &Instance<'_>) -> Option<InstanceExit> {
    let in_place = instance
        .task
        .and_then(|task| Restarts::of(task.status()?.wire).map(|it| (task, it.state, it.message)));
    let (task, state, message) = in_place.or_else(|| {
        let task = instance.history.last_exit.as_deref()?;
        let message = task.status().and_then(|it| it.message).unwrap_or_default();
        Some((task, task.state, message.to_owned()))
    })?;
    let (task_id, agent_id) = (task.task_id.to_string(), task.agent_id.to_string());
    Some(build!(InstanceExit { task_id, agent_id, state: state.to_string(), message }))
}

fn kept_volumes(context: &Context<'_>, instances: &[Instance<'_>]) -> Vec<KeptVolume> {
    let Context { state, holdings, service, .. } = *context;
    let desired = instances.iter().filter(|it| it.tenant.index < service.desired());
    let used: BTreeSet<(&AgentId, &VolumeId)> = desired
        .flat_map(|it| {
            it.layout.task.iter().filter_map(|r| Some((&it.home.site()?.agent_id, r.volume_id()?)))
        })
        .collect();
    let mut kept = Vec::new();
    for site in service.all_sites(holdings) {
        let volumes = service.volumes(state, site).into_iter();
        for (_, volume) in volumes.filter(|_| state.agent(&site.agent_id).is_some()) {
            if let Some(id) = volume.volume_id().filter(|id| !used.contains(&(&site.agent_id, *id)))
            {
                let size_mb = volume.value.as_scalar().map_or(0, Scalar::milli) / 1_000;
                kept.push(build!(KeptVolume {
                    id: id.to_string(),
                    agent_id: site.agent_id.to_string(),
                    size_mb,
                }));
            }
        }
    }
    kept
}

/// Explains why instances get no suitable offer.
struct Explainer<'a, 'c> {
    context: &'c Context<'a>,
    findings: &'c [Finding],
    domains: BTreeSet<String>,
}

impl Explainer<'_, '_> {
    fn explain(&self, instance: &Instance<'_>) -> String {
        let agents: Vec<&Agent> = match instance.agent {
            Some(agent) => vec![agent],
            None => self.context.state.agents().take(EXPLAINED_AGENTS_MAX).collect(),
        };
        let mut causes: BTreeMap<String, Vec<&AgentId>> = BTreeMap::new();
        for agent in agents {
            let Some(cause) = self.cause(instance, agent) else {
                return format!("it waits for an offer from agent {}", agent.id);
            };
            causes.entry(cause).or_default().push(&agent.id);
        }
        let mut causes: Vec<(String, Vec<&AgentId>)> = causes.into_iter().collect();
        causes.sort_by_key(|(_, agents)| std::cmp::Reverse(agents.len()));
        let lines = causes.iter().take(CAUSES_MAX).map(|(cause, agents)| match agents.as_slice() {
            [only] => format!("agent {only} {cause}"),
            all => format!("each of {} agents {cause}", all.len()),
        });
        let lines: Vec<String> = lines.collect();
        if lines.is_empty() { "no agent is registered".to_owned() } else { lines.join("; ") }
    }

    /// Returns what keeps an instance from an agent, as a predicate of the agent.
    fn cause(&self, instance: &Instance<'_>, agent: &Agent) -> Option<String> {
        let (context, tenant) = (self.context, instance.tenant);
        if let Some(obstacle) = context.obstacle(agent) {
            return Some(obstacle.to_string());
        }
        let admitted = context.admits(tenant.index, agent, &self.domains);
        if let Some(constraint) = admitted.err().filter(|_| instance.home.site().is_none()) {
            return Some(constraint);
        }
        if let Some(need) = shortage(tenant, &instance.layout.missing, agent) {
            return Some(tenant.describe(&need, agent));
        }
        let role = &tenant.definition.role;
        let finding = self.findings.iter().find(|finding| {
            finding.role == *role && finding.agent_id.as_ref().is_none_or(|id| *id == agent.id)
        })?;
        let explained = |it: Obstacle| Some(format!("is not offered: {it}. {}", it.hint()));
        let lack = tenant.reserve(&instance.layout.missing, &finding.free).err();
        // Quota never withholds ports.
        let has_quota =
            context.state.quotas().next().is_some() && !matches!(lack, Some(Need::Port(_)));
        let is_short = lack.is_some();
        match (finding.obstacle, &finding.evidence) {
            (Some(Obstacle::Resources), Evidence::Resources { taken, .. }) => {
                let own = Holder::Offer(context.service.framework_id.clone());
                let mut holders = taken.iter().map(|(holder, _)| holder);
                let is_held = holders.any(|it| matches!(it, Holder::Offer(_)) && *it != own);
                is_held.then(|| HELD.to_owned())
            }
            // Offers that quota has trimmed are too small, so the service declines them.
            (Some(Obstacle::Refused), _) if has_quota && !is_short => explained(Obstacle::Quota),
            (None, _) if has_quota && is_short => explained(Obstacle::Quota),
            (None | Some(Obstacle::Refused), _) if is_short => Some(HELD.to_owned()),
            (None | Some(Obstacle::Refused | Obstacle::Suppressed | Obstacle::Offered), _) => None,
            (Some(obstacle), _) => explained(obstacle),
        }
    }
}
