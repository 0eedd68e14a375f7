//! Uses offers: places new instances, reserves what is missing, creates and resizes volumes, and
//! launches tasks. Every offer is accepted or declined in the pass that sees it. An instance that
//! has all its reservations starts without one.
//!
//! A new instance goes to the offered agent with the best disks, and then to the one with the
//! fewest instances of its service. If that agent cannot create the first volumes and another disk
//! can take them, the instance is placed again. One that has any volume there, even in the trash,
//! stays.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use agent_protocol::usage::size_bytes;
use master_leader::leader::types::scheduler::{Demand, Offer};
use master_leader::state::Agent;
use master_leader::state::codec::encoded_bytes;
use master_leader::state::command::limits::COMMAND_BYTES_MAX;
use master_leader::state::placement::choice::Chooser;
use master_leader::state::placement::disks::{DiskPicker, Disks, Risk};
use master_leader::state::placement::room::Room;
use master_leader::state::services::Scope;
use master_leader::state::services::cycle::DataState;
use master_leader::state::services::definition::{Definition, PEERS_MAX, port_variable};
use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, OfferId, TaskId};
use resources::types::role::Role;

use super::decision::{Instance, Want};
use super::instance::{Context, host};
use super::layout::{Need, Tenant};
use super::memory::{Memory, task_id};
use super::template::launch::{Addresses, LAUNCHES_MAX, with_fixed_ports};
use super::template::{OUTPUT_BYTES_MAX, has_templates};

/// An upper estimate of the log bytes that one resource of an instance takes in an ACCEPT.
const RESOURCE_BYTES: u64 = 4 << 10;
/// An upper estimate of the bytes of one peer's address.
const PEER_BYTES: u64 = 128;
/// Agents whose numbers of running services and frameworks are in the same step of this size count
/// as equally crowded. A few services thus share an agent, and leave others free for large ones.
/// Hundreds must not, because each change on an agent costs time linear in its reservations.
const CROWD_STEP: usize = 16;
/// Maximum number of demands in one call. Each makes the allocator count an agent again.
const DEMANDS_MAX: usize = 32;
/// The time for which a new instance declines a disk with a risk while another agent has none. That
/// agent may never be offered, so the wait has to end.
const BETTER_OFFER_WAIT: Duration = Duration::from_secs(5);

/// One ACCEPT call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acceptance {
    /// The offers, all of one agent and role.
    pub offer_ids: Vec<OfferId>,
    /// The instances' own reservations, which a call without offers uses.
    pub reserved: Vec<Resource>,
    /// Their agent.
    pub agent_id: AgentId,
    /// Their role.
    pub role: Role,
    /// The instances that the call serves.
    pub indexes: Vec<u32>,
    /// The operations, which come before the launches.
    pub operations: Vec<Operation>,
    /// The tasks to launch.
    pub launches: Vec<Launch>,
}

/// The task of an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Launch {
    /// The task's id, which is never reused.
    pub task_id: TaskId,
    /// The instance's index.
    pub index: u32,
    /// The definition to run, with plain text in place of its templates.
    pub definition: Arc<Definition>,
    /// The task's resources.
    pub resources: Vec<Resource>,
    /// The reserved ports by name.
    pub ports: BTreeMap<String, u64>,
    /// The environment, apart from secrets.
    pub environment: BTreeMap<String, String>,
    /// Scratch directories, and volumes with a longer path: the name in the sandbox, and the path
    /// to mount it at.
    pub mounts: Vec<(String, String)>,
    /// Whether its templates have left the paths of volumes to the agent.
    pub has_placeholders: bool,
    /// The same launch for `start == "restart"`, if its templates give another text then.
    pub once_ready: Option<Box<Self>>,
}

/// The offers of one agent and role, and the call that is being built from them.
struct Pool<'a> {
    agent: &'a Agent,
    remaining: Resources,
    /// The agent's disks with the volumes of the call, once an instance has needed them.
    disks: Option<Disks>,
    call: Acceptance,
}

impl<'a> Pool<'a> {
    fn new(agent: &'a Agent, role: &Role) -> Self {
        let (offer_ids, reserved, indexes, operations, launches) = Default::default();
        let (agent_id, role) = (agent.id.clone(), role.clone());
        let call =
            Acceptance { offer_ids, reserved, agent_id, role, indexes, operations, launches };
        Self { agent, remaining: Resources::new(), disks: None, call }
    }

    /// Returns the position of the pool among those for a new instance, given its number of
    /// instances. A safe disk comes before an even spread, and that before the smallest MOUNT disk.
    fn rank(&mut self, context: &Context<'_>, tenant: Tenant<'_>, count: usize) -> Rank {
        let disks = self.disks.get_or_insert_with(|| (context.disks)(self.agent));
        let fit = tenant.fit(&self.remaining, disks).unwrap_or_default();
        Rank {
            risk: fit.risk,
            count,
            excess_bytes: fit.excess_bytes,
            crowd: self.agent.used_by.size() / CROWD_STEP,
        }
    }
}

/// Sorts better pools first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    risk: Risk,
    count: usize,
    excess_bytes: u64,
    crowd: usize,
}

/// Assigns the offers of one pass to instances.
struct Matcher<'a, 'c> {
    context: &'c Context<'a>,
    pools: BTreeMap<(AgentId, Role), Pool<'a>>,
    /// The host and ports of each instance, including those placed in this pass.
    addresses: Addresses<'a>,
    number: u64,
    /// The number of launches that have templates.
    renderings: usize,
    /// The resources that each served instance took, if the pools are not real offers.
    demands: Option<Vec<Demand>>,
}

/// Returns the ACCEPT calls and the offers to decline. `number` makes the task ids unique.
pub(super) fn assign<'a>(
    context: &Context<'a>,
    instances: &[Instance<'a>],
    memory: &mut Memory,
    offers: &[Offer],
    number: u64,
) -> (Vec<Acceptance>, Vec<OfferId>) {
    let (mut pools, mut declined) = (BTreeMap::new(), Vec::new());
    for Offer { offer_id, agent_id, role, resources, .. } in offers {
        let Some(agent) = context.state.agent(agent_id) else {
            declined.push(offer_id.clone());
            continue;
        };
        let key = (agent_id.clone(), role.clone());
        let pool = pools.entry(key).or_insert_with(|| Pool::new(agent, role));
        pool.remaining.add_all(resources);
        pool.call.offer_ids.push(offer_id.clone());
    }
    let wanting = || instances.iter().filter(|it| it.want() != Want::Nothing);
    if pools.is_empty() && wanting().all(|it| it.home.site().is_none()) {
        return (Vec::new(), declined);
    }
    // Only the launches of a small service list their peers.
    let addresses = if context.service.desired() <= PEERS_MAX {
        context.addresses()
    } else {
        context.addresses_of(instances.iter().map(|it| &it.facts))
    };
    let mut matcher = Matcher { context, pools, addresses, number, renderings: 0, demands: None };
    let mut unserved = Vec::new();
    // Instances that have a home go first, because they can use only one agent.
    for (instance, site) in wanting().filter_map(|it| Some((it, it.home.site()?))) {
        let key = (site.agent_id.clone(), site.role.clone());
        if matcher.serve(instance, &key).is_none() {
            unserved.push((instance, key));
        }
    }
    let mut new = wanting().filter(|it| it.home.site().is_none()).peekable();
    if new.peek().is_some() && !matcher.pools.is_empty() {
        let waited = context.now.since(memory.demand_since);
        matcher.place(new, memory.demand.is_empty() || waited < BETTER_OFFER_WAIT);
    }
    let offered = std::mem::take(&mut matcher.pools);
    for (instance, key) in unserved {
        // An accepted offer may hold a part of its reservations, and the calls must not overlap.
        if offered.get(&key).is_none_or(|pool| pool.call.indexes.is_empty()) {
            matcher.serve_from_reservations(instance, &key);
        }
    }
    let peers = matcher.peers();
    let mut calls = Vec::new();
    for Pool { mut call, .. } in offered.into_values().chain(matcher.pools.into_values()) {
        call.launches.retain_mut(|launch| {
            let Err(error) = context.render(launch, &matcher.addresses, &memory.hidden_services)
            else {
                return true;
            };
            // The instance keeps its reservations, and tries again after a growing delay.
            memory.record_error(launch.index, &error);
            if call.operations.is_empty() {
                call.indexes.retain(|index| *index != launch.index);
                memory.record_attempt(launch.index, false, context.now);
            }
            false
        });
        for launch in &mut call.launches {
            launch.environment.extend(peers.clone());
            launch.once_ready.iter_mut().for_each(|it| it.environment.extend(peers.clone()));
        }
        if call.indexes.is_empty() { declined.extend(call.offer_ids) } else { calls.push(call) }
    }
    (calls, declined)
}

/// Returns the resources that these instances would take if all that is unused were offered to
/// them, except on the `skipped` agents.
pub(super) fn demands<'a>(
    context: &Context<'a>,
    waiting: &[&Instance<'a>],
    skipped: &BTreeSet<AgentId>,
) -> Vec<Demand> {
    let (pools, addresses) = Default::default();
    let mut matcher =
        Matcher { context, pools, addresses, number: 0, renderings: 0, demands: Some(Vec::new()) };
    let is_usable = |it: &Agent| context.obstacle(it).is_none() && !skipped.contains(&it.id);
    let unused = |agent: &'a Agent, role: &Role| Pool {
        remaining: Room::unreserved(agent).0,
        ..Pool::new(agent, role)
    };
    let placed = waiting.iter().filter_map(|it| Some((*it, it.home.site()?, it.agent?)));
    for (instance, site, agent) in placed.filter(|it| is_usable(it.2)).take(DEMANDS_MAX) {
        let key = (agent.id.clone(), site.role.clone());
        let pool = matcher.pools.entry(key.clone()).or_insert_with(|| unused(agent, &site.role));
        instance.held.iter().for_each(|(_, resource)| pool.remaining.add(resource));
        matcher.serve(instance, &key);
    }
    let new = || waiting.iter().copied().filter(|it| it.home.site().is_none());
    if let Some(first) = new().next() {
        let role = &first.tenant.definition.role;
        for agent in context.state.agents().filter(|it| is_usable(it)) {
            let key = (agent.id.clone(), role.clone());
            matcher.pools.entry(key).or_insert_with(|| unused(agent, role));
        }
        matcher.place(new().take(DEMANDS_MAX), false);
    }
    matcher.demands.into_iter().flatten().take(DEMANDS_MAX).collect()
}

impl<'a> Matcher<'a, '_> {
    /// Places new instances in the order of [`Rank`]. With `may_wait`, none takes a disk with a
    /// risk while an agent that is not offered has a better one.
    fn place<'i>(&mut self, new: impl Iterator<Item = &'i Instance<'a>>, may_wait: bool)
    where
        'a: 'i,
    {
        let mut new = new.peekable();
        let Some(&first) = new.peek() else { return };
        let (context, mut counts) = (self.context, BTreeMap::<&AgentId, usize>::new());
        let Context { state, service, holdings, .. } = *context;
        let all = state.sample(service, &Scope::All).into_iter();
        for site in all.filter_map(|index| service.home(state, holdings, index).site()) {
            *counts.entry(&site.agent_id).or_default() += 1;
        }
        let placement = &context.service.definition.placement;
        let mut domains = context.domains();
        let count = |agent_id: &AgentId| counts.get(agent_id).copied().unwrap_or_default();
        let ranks = self.pools.iter_mut().map(|(key, pool)| {
            ((pool.rank(context, first.tenant, count(&key.0)), key.clone()), pool.agent)
        });
        let mut ranking: BTreeMap<_, _> = ranks.collect();
        let is_risky = |(rank, _): &(Rank, _)| rank.risk.exists();
        if may_wait && ranking.keys().any(is_risky) && context.risks(first).any(|it| !it.exists()) {
            ranking.retain(|entry, _| !is_risky(entry));
        }
        for instance in new {
            let (tenant, role) = (instance.tenant, &instance.tenant.definition.role);
            // An agent that has earlier reservations of the instance, such as the volumes that a
            // replacement put in the trash, is the last resort.
            let earlier = context.service.sites(context.holdings, tenant.index);
            let is_earlier = |agent: &Agent| earlier.iter().any(|it| it.agent_id == agent.id);
            let offered = ranking.iter().filter(|((_, key), _)| key.1 == *role);
            let last_resorts = offered.clone().rev().filter(|it| is_earlier(it.1));
            let (mut tried, mut skipped) = (Vec::new(), BTreeSet::new());
            let candidates = offered.filter(|it| !is_earlier(it.1)).chain(last_resorts);
            let candidates = candidates.inspect(|it| tried.push(it.0.clone())).map(|it| *it.1);
            let found = Chooser { state, placement, taken: &domains }.choose(candidates, |agent| {
                if context.admits(tenant.index, agent, &domains).is_err() {
                    skipped.insert(&agent.id);
                    return Err(());
                }
                self.serve(instance, &(agent.id.clone(), role.clone())).ok_or(())
            });
            // An agent that is full or fails the placement cannot take a later instance either.
            for entry in tried.iter().filter(|(_, key)| !skipped.contains(&key.0)) {
                ranking.remove(entry);
            }
            if let (Ok((agent, ())), Some((rank, key))) = (found, tried.pop())
                && let Some(pool) = self.pools.get_mut(&key)
            {
                domains.extend(placement.domain(agent));
                let next = pool.rank(context, tenant, rank.count + 1);
                // An agent that has just got its first risk is compared with all others next pass.
                if !(may_wait && next.risk.exists() && !rank.risk.exists()) {
                    ranking.insert((next, key), agent);
                }
            }
        }
    }

    /// Starts an instance on what it has reserved, if that is all there and could be offered.
    fn serve_from_reservations(
        &mut self,
        instance: &Instance<'a>,
        key: &(AgentId, Role),
    ) -> Option<()> {
        let Context { state, service, .. } = *self.context;
        let is_complete = instance.want() == Want::Start && instance.layout.missing.is_empty();
        let agent = instance.agent.filter(|_| is_complete)?;
        let mut own: Resources = instance.held.iter().map(|(_, resource)| resource).collect();
        // The surplus may be released in this pass.
        instance.layout.surplus.iter().for_each(|resource| own.subtract(resource));
        own.subtract_all(&agent.withheld_among(&Vec::from_iter(own.iter().cloned())));
        own.subtract_all(&agent.unconfirmed());
        let own = own.filter(|it| state.guarded_roles().may_use(it, service.principal.as_ref()));
        let pool = self.pools.entry(key.clone()).or_insert_with(|| Pool::new(agent, &key.1));
        pool.remaining.clone_from(&own);
        self.serve(instance, key)?;
        self.pools.get_mut(key)?.call.reserved.extend(own.iter().cloned());
        Some(())
    }

    /// Adds an instance's steps to the call of a pool, if all of them fit.
    fn serve(&mut self, instance: &Instance<'a>, key: &(AgentId, Role)) -> Option<()> {
        let (tenant, pool) = (instance.tenant, self.pools.get_mut(key)?);
        if pool.call.indexes.len() >= instances_per_call(tenant.definition)
            || self.renderings >= LAUNCHES_MAX
        {
            return None;
        }
        let missing = &instance.layout.missing;
        let reserve =
            |picker: &mut DiskPicker| tenant.reserve_with(missing, &pool.remaining, picker);
        let reserved = if missing.iter().any(|it| matches!(it, Need::Disk(..))) {
            let disks = pool.disks.get_or_insert_with(|| (self.context.disks)(pool.agent));
            disks.pick(reserve).ok()?.0
        } else {
            reserve(&mut DiskPicker::default()).ok()?
        };
        let layout = tenant.layout(&[instance.held.as_slice(), &reserved].concat());
        let volumes = tenant.new_volumes(pool.agent, &layout);
        let mut operations = Vec::new();
        if !reserved.is_empty() {
            let resources = reserved.into_iter().map(|(_, resource)| resource).collect();
            operations.push(Operation::Reserve { resources, source: Vec::new() });
        }
        if !volumes.is_empty() {
            operations.push(Operation::Create { volumes: volumes.clone() });
        }
        let is_start = instance.want() == Want::Start;
        operations.extend(layout.resizes.iter().filter(|_| is_start).cloned());
        let mut remaining = pool.remaining.clone();
        operations.iter().try_for_each(|operation| remaining.apply(operation)).ok()?;
        let address = host(&pool.agent.info);
        if is_start && layout.resizes.is_empty() {
            let resources = [&layout.task[..], &volumes[..]].concat();
            let needed: Resources = resources.iter().collect();
            remaining.contains(&needed).then_some(())?;
            remaining.subtract_all(&needed);
            self.renderings += usize::from(has_templates(tenant.definition));
            let ports = layout.ports.clone();
            pool.call.launches.push(launch(instance, resources, ports, address, self.number));
        }
        if let Some(demands) = &mut self.demands {
            pool.remaining.subtract_all(&remaining);
            demands.push((key.0.clone(), key.1.clone(), std::mem::take(&mut pool.remaining)));
        }
        pool.remaining = remaining;
        if let Some(disks) = &mut pool.disks {
            volumes.iter().for_each(|it| disks.promise(it, size_bytes(it)));
        }
        pool.call.operations.extend(operations);
        pool.call.indexes.push(tenant.index);
        self.addresses.insert(tenant.index, (&pool.agent.id, address, layout.ports));
        Some(())
    }

    /// Returns one variable per port, with the address of every placed instance.
    fn peers(&self) -> BTreeMap<String, String> {
        let definition = &self.context.service.definition;
        let mut peers: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let listed = self.addresses.iter().filter(|_| definition.instances <= PEERS_MAX);
        for (index, (_, host, ports)) in listed {
            let ports = with_fixed_ports(definition, ports.clone());
            let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
            let host = if is_bare_ipv6 { format!("[{host}]") } else { (*host).to_owned() };
            for (name, port) in &ports {
                let list = peers.entry(format!("HOLDFAST_PEERS_{}", port_variable(name)));
                list.or_default()
                    .push(format!("{}={host}:{port}", definition.instance_name(*index)));
            }
        }
        peers.into_iter().map(|(variable, list)| (variable, list.join(","))).collect()
    }
}

/// Returns how many instances one ACCEPT may serve, so that it fits a log entry.
fn instances_per_call(definition: &Definition) -> usize {
    let ports = definition.ports.len() as u64;
    let resources = (definition.total_resources().len() + definition.volumes.len()) as u64 + ports;
    let peers = if definition.instances <= PEERS_MAX { definition.instances } else { 0 };
    // The commands of the checks repeat the rendered environment.
    let rendered = if has_templates(definition) { 2 * OUTPUT_BYTES_MAX as u64 } else { 0 };
    let own = encoded_bytes(definition) + rendered + u64::from(peers) * ports * PEER_BYTES;
    let copies = 1 + u64::from(super::template::reads(definition, "start"));
    let count = COMMAND_BYTES_MAX / 2 / (copies * own + resources * RESOURCE_BYTES);
    usize::try_from(count).unwrap_or(usize::MAX).max(1)
}

fn launch(
    instance: &Instance<'_>,
    resources: Vec<Resource>,
    ports: BTreeMap<String, u64>,
    host: &str,
    number: u64,
) -> Launch {
    let (service, index) = (instance.tenant.service, instance.tenant.index);
    let mut definition = instance.history.with_grown_grace(service.target(index).1);
    if definition.has_indexed_secrets() {
        Arc::make_mut(&mut definition).name_secrets_for(index);
    }
    let name = definition.instance_name(index);
    let plain =
        definition.env.iter().filter_map(|(name, it)| Some((name.clone(), it.plain()?.to_owned())));
    let mut environment: BTreeMap<String, String> = plain.collect();
    let own = [
        ("HOLDFAST_SERVICE", service.name().to_owned()),
        ("HOLDFAST_INSTANCE", name.clone()),
        ("HOLDFAST_INDEX", index.to_string()),
        ("HOLDFAST_INSTANCES", service.desired().to_string()),
        ("HOLDFAST_HOST", host.to_owned()),
    ];
    environment.extend(own.map(|(variable, value)| (variable.to_owned(), value)));
    // Files of earlier releases may set this variable themselves.
    let start = service.start_reason(index).as_str();
    environment.entry("HOLDFAST_START".to_owned()).or_insert_with(|| start.to_owned());
    let data = service.data_state(index).as_str();
    environment.entry("HOLDFAST_DATA".to_owned()).or_insert_with(|| data.to_owned());
    if service.data_state(index) == DataState::Returned {
        environment.entry("HOLDFAST_RETURNED".to_owned()).or_insert_with(|| "true".to_owned());
    }
    if service.has_hostnames {
        let hostname = environment.entry("HOLDFAST_HOSTNAME".to_owned());
        hostname.or_insert_with(|| super::names::instance_name(service.name(), index));
    }
    for (name, port) in &ports {
        environment.insert(format!("PORT_{}", port_variable(name)), port.to_string());
    }
    let mounts = definition.volumes.iter().map(|it| (it.sandbox_name(), it.path.clone()));
    let scratch = definition.scratch.iter().enumerate();
    let scratch = scratch.map(|(number, path)| (format!(".scratch-{number}"), path.clone()));
    let mounts = mounts.filter(|(name, path)| name != path).chain(scratch).collect();
    let task_id = task_id(&name, instance.record.revision, number);
    let (has_placeholders, once_ready) = (false, None);
    Launch {
        task_id,
        index,
        definition,
        resources,
        ports,
        environment,
        mounts,
        has_placeholders,
        once_ready,
    }
}
