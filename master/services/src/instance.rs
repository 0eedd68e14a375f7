//! Derives the condition of each instance from the state: where it belongs, whether it runs, and
//! what it needs next.

use std::collections::{BTreeMap, BTreeSet};

use agent_protocol::message::AgentInfo;
use master_core::state::command::service::Disruption;
use master_core::state::jobs::Move;
use master_core::state::jobs::backups::Job;
use master_core::state::reservations::safeguards::volume_name;
use master_core::state::services::cycle::StartReason;
use master_core::state::services::holdings::{Holdings, Part, Site};
use master_core::state::services::{Home, Service};
use master_core::state::{Activation, Agent, AgentStatus, Framework, State, Task};
use resources::cluster::capability::Features;
use resources::resource::Resource;
use resources::task::TaskState;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;
pub use schema::InstanceState as Phase;

use super::layout::{Layout, Need, Tenant};
use super::memory::{History, Memory};
use super::template;

/// The predicate of an agent whose release has no containers.
const NEEDS_UPGRADE: &str = "must be upgraded to run an image or mount a volume";

/// The predicate of an agent that would ignore the extras of a task.
const LACKS_EXTRAS: &str = "must be upgraded for secrets, `files`, `init`, `sidecars`, `ready`, \
                            `stop`, `args`, `limits` and `capabilities`";

/// The predicate of an agent that has yet to find a new leader.
const RECONNECTING: &str = schema::InstanceStatus::RECONNECTING;

/// The inputs of a pass over one service.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The replicated state.
    pub state: &'a State,
    /// The sites of the service's instances in that state.
    pub holdings: &'a Holdings,
    /// The service.
    pub service: &'a Service,
    /// Returns whether an agent has a session with the leader.
    pub is_connected: &'a (dyn Fn(&AgentId) -> bool + Sync),
    /// Returns whether an agent has had a session with this leader.
    pub has_registered: &'a (dyn Fn(&AgentId) -> bool + Sync),
    /// Returns whether an agent runs a release without containers.
    pub is_outdated: &'a (dyn Fn(&AgentId) -> bool + Sync),
    /// Returns the features of an agent, or `None` if it is not connected.
    pub features: &'a (dyn Fn(&AgentId) -> Option<Features> + Sync),
    /// Cluster time.
    pub now: Timestamp,
}

/// The use that an instance has for an offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Want {
    Nothing,
    /// Reserve resources and create volumes, but not start yet.
    Reserve,
    Start,
}

/// One instance that is desired or still has a task.
pub(super) struct Instance<'a> {
    pub(super) tenant: Tenant<'a>,
    /// The revision that it should run.
    pub(super) revision: u64,
    pub(super) home: Option<&'a Site>,
    /// The agent of its home, unless that is gone.
    pub(super) agent: Option<&'a Agent>,
    /// The reservations at its home, without volumes that are in the trash or discarded.
    pub(super) held: Vec<(Part, Resource)>,
    pub(super) layout: Layout,
    /// Its live task, other than one on an abandoned site.
    pub(super) task: Option<&'a Task>,
    pub(super) is_up_to_date: bool,
    pub(super) is_healthy: bool,
    pub(super) history: History,
    pub(super) phase: Phase,
    pub(super) reason: Option<String>,
    pub(super) want: Want,
    /// Whether it could start, but is stopped or waits for `order` or `after`.
    pub(super) awaits_turn: bool,
    /// The operation that waits for it to stop.
    pub(super) disruption: Option<Disruption>,
    /// Whether the disruption budget lets that operation stop it now.
    pub(super) may_stop: bool,
    /// Whether it is behind in an update for which its agent has no room.
    pub(super) lacks_room: bool,
    /// The live tasks that must end regardless of the budget: those replaced, removed or stopped.
    pub(super) to_stop: Vec<&'a Task>,
    /// Whether it gives up its home, having no volumes there and an agent that is out of service.
    pub(super) vacates: bool,
    /// Whether its reservations must not change.
    pub(super) is_locked: bool,
    /// Whether a restore keeps it from starting, so that nothing may stop it either.
    pub(super) is_held: bool,
}

impl Instance<'_> {
    /// Returns whether it runs with a volume that could not be resized before its start.
    pub(super) fn has_old_size(&self) -> bool {
        self.is_up_to_date && !self.is_locked && !self.layout.resizes.is_empty()
    }

    /// Returns whether it runs as its revision defines it, and is healthy.
    pub(super) fn is_ready(&self) -> bool {
        self.is_up_to_date && self.is_healthy && !self.has_old_size() && !self.is_leaving()
    }

    /// Leaves the reservations to a move or restore. The instance may restart until that stops it.
    fn yield_to(&mut self, stops_instance: bool, reason: String) {
        let changes = !(self.layout.missing.is_empty() && self.layout.new_volumes.is_empty());
        if stops_instance || changes {
            self.want = Want::Nothing;
            if self.phase == Phase::Pending {
                self.phase = Phase::Waiting;
            }
        }
        if stops_instance || self.reason.is_none() {
            self.reason = Some(reason);
        }
    }

    fn yield_to_jobs(&mut self, moving: Option<&Move>, restoring: Option<&Job>) {
        if let Some(job) = moving {
            let reason = format!("move {} takes it to {}", job.id, job.request.target);
            self.yield_to(job.stops_instance(), reason);
        }
        if let Some(job) = restoring {
            let reason = format!("{} job {} replaces its volumes", job.kind.name(), job.id);
            self.yield_to(job.stops_instance(), reason);
        }
    }
}

impl<'a> Context<'a> {
    pub(super) fn framework(&self) -> Option<&'a Framework> {
        self.state.framework(&self.service.framework_id)
    }

    /// Returns why nothing can start on an agent now, as a predicate of the agent.
    pub(super) fn obstacle(&self, agent: &Agent) -> Option<&'static str> {
        match agent.activation {
            Activation::Draining(_) | Activation::Drained(_) => Some("is drained"),
            Activation::Deactivated => Some("is deactivated"),
            Activation::Active => self.fault(agent),
        }
    }

    /// Returns why an agent can execute no order now, as a predicate of the agent.
    fn fault(&self, agent: &Agent) -> Option<&'static str> {
        if self.is_reconnecting(&agent.id) {
            Some(RECONNECTING)
        } else if !(self.is_connected)(&agent.id) {
            Some("is disconnected")
        } else if agent.status != AgentStatus::Registered {
            Some("disagrees with the log (see `holdfast agent reconcile`)")
        } else {
            None
        }
    }

    /// Returns whether an agent has yet to find this leader, and is not overdue.
    pub(super) fn is_reconnecting(&self, id: &AgentId) -> bool {
        !(self.is_connected)(id)
            && !(self.has_registered)(id)
            && self.state.agent(id).is_some_and(|agent| agent.presence.is_present())
    }

    /// Returns all instances by index.
    pub(super) fn survey(&self, memory: &Memory) -> Vec<Instance<'a>> {
        let mut tasks: BTreeMap<u32, Vec<&'a Task>> = BTreeMap::new();
        for task in self.framework().into_iter().flat_map(|framework| framework.tasks.values()) {
            if let Some((index, _)) = self.service.parse_task_id(&task.task_id) {
                tasks.entry(index).or_default().push(task);
            }
        }
        let indexes: BTreeSet<u32> =
            (0..self.service.desired()).chain(tasks.keys().copied()).collect();
        let instances = indexes.into_iter().map(|index| {
            // A read may see a new revision before the scheduler's next pass does.
            let (revision, _) = self.service.target(index);
            let history = memory.instances.get(&index).map(|it| it.for_revision(revision));
            let history = history.unwrap_or_default();
            self.instance(index, tasks.get(&index).map_or(&[], Vec::as_slice), history)
        });
        let mut instances: Vec<Instance<'a>> = instances.collect();
        self.recall_ports(&mut instances);
        self.keep_spread(&mut instances);
        self.order_stops(&mut instances);
        self.order_starts(&mut instances, memory);
        self.wait_for_peers(&mut instances);
        self.schedule_stops(&mut instances, memory);
        instances
    }

    fn instance(&self, index: u32, tasks: &[&'a Task], history: History) -> Instance<'a> {
        let Self { state, holdings, service, now, .. } = *self;
        let (revision, definition) = service.target(index);
        let newest = tasks.iter().copied().max_by_key(|task| task.launched_at);
        let former = newest.map_or(&[][..], |task| &task.resources);
        let tenant = Tenant { service, definition, index, keeps_sizes: false, former };
        let home = service.home(state, holdings, index);
        let held = home.site().map(|site| self.held(site)).unwrap_or_default();
        let sites = service.sites(holdings, index);
        let is_abandoned = |task: &&Task| {
            sites.iter().any(|it| it.agent_id == task.agent_id && service.abandonment(it).is_some())
        };
        let live = tasks.iter().copied().filter(|task| !task.is_ended());
        let (to_stop, own): (Vec<&Task>, Vec<&Task>) = live.partition(is_abandoned);
        let task = own.first().copied();
        let is_current = |it: &Task| service.parse_task_id(&it.task_id) == Some((index, revision));
        let is_healthy = |task: &Task| {
            (self.is_connected)(&task.agent_id)
                && !service.is_frozen(&task.task_id, now)
                && history.is_healthy(service, task, now)
        };
        let moving = state.move_of_instance(&definition.instance_name(index));
        let restoring = state.restore_of(service, index);
        let mut instance = Instance {
            tenant,
            revision,
            home: home.site(),
            agent: home.site().and_then(|site| state.agent(&site.agent_id)),
            layout: tenant.layout(&held),
            held,
            task,
            is_up_to_date: task.is_some_and(is_current),
            is_healthy: task.is_some_and(is_healthy),
            history,
            phase: Phase::Waiting,
            reason: None,
            want: Want::Nothing,
            to_stop,
            vacates: false,
            awaits_turn: false,
            disruption: None,
            may_stop: false,
            lacks_room: false,
            is_held: false,
            is_locked: moving.is_some()
                || restoring.is_some()
                || matches!(home, Home::Ambiguous(..)),
        };
        self.check_room(&mut instance);
        match (task, home) {
            (Some(task), _) => self.assess_live(&mut instance, task),
            (None, _) if index >= service.desired() => instance.phase = Phase::Stopping,
            (None, Home::Ambiguous(one, other)) => {
                instance.reason = Some(format!(
                    "it has volumes on both {} and {}; destroy or move those of one agent",
                    one.agent_id, other.agent_id
                ));
            }
            (None, Home::None | Home::At(_)) => self.assess_stopped(&mut instance, &sites, tasks),
        }
        instance.yield_to_jobs(moving, restoring);
        if let Some(reason) = state.start_hold(service, holdings, index) {
            (instance.want, instance.is_locked, instance.is_held) = (Want::Nothing, true, true);
            if task.is_none() {
                instance.phase = Phase::Waiting;
            }
            instance.reason = Some(reason);
        }
        instance
    }

    fn held(&self, site: &Site) -> Vec<(Part, Resource)> {
        let volumes = self.service.volumes(self.state, site);
        let is_usable = |(_, it): &&(Part, Resource)| {
            !it.is_persistent_volume() || volumes.iter().any(|(_, volume)| *volume == it)
        };
        site.parts.iter().filter(is_usable).cloned().collect()
    }

    fn assess_live(&self, instance: &mut Instance<'a>, task: &'a Task) {
        if !instance.is_leaving() && !instance.is_up_to_date && !instance.is_locked {
            // Reserve first, so that an update that does not fit stops nothing.
            if let Some(lack) = self.needs_upgrade(instance.tenant.index, &task.agent_id) {
                instance.reason = Some(format!("its agent {} {lack}", task.agent_id));
            } else if instance.layout.missing.is_empty() {
                instance.disruption = task.kill.is_none().then_some(Disruption::Update);
            } else if self.now >= instance.history.not_before {
                instance.want = Want::Reserve;
            }
        }
        let is_reconnecting = self.is_reconnecting(&task.agent_id);
        if is_reconnecting {
            instance.reason = Some(format!("its agent {} {RECONNECTING}", task.agent_id));
        } else if self.service.is_frozen(&task.task_id, self.now) {
            instance.reason = Some("it is frozen for an export".to_owned());
        }
        instance.phase = if !(self.is_connected)(&task.agent_id) && !is_reconnecting {
            instance.reason = Some(format!(
                "its agent {} is disconnected, and it may still run there; bring the agent back, \
                 or give up its data with `holdfast service replace {} --force`{}",
                task.agent_id,
                task.name,
                self.recovery_advice(instance.tenant.index)
            ));
            Phase::Waiting
        } else if task.kill.is_some() || task.state == TaskState::Killing {
            Phase::Stopping
        } else if task.state == TaskState::Running {
            Phase::Running
        } else {
            Phase::Starting
        };
    }

    fn assess_stopped(&self, instance: &mut Instance<'a>, sites: &[&Site], tasks: &[&Task]) {
        instance.reason = self.home_obstacle(instance);
        if instance.reason.is_some() {
            return;
        }
        if self.now < instance.history.not_before {
            instance.phase = Phase::Backoff;
            return;
        }
        let is_written_off = |site: &Site| {
            let is_forced = self.service.abandonment(site).is_some_and(|it| it.is_forced);
            is_forced && !(self.is_connected)(&site.agent_id)
        };
        if let Some(site) = sites.iter().find(|it| it.is_used(self.state) && !is_written_off(it)) {
            let agent_id = &site.agent_id;
            instance.reason = Some(format!("a task may still use its resources on {agent_id}"));
            if !instance.layout.missing.is_empty() {
                instance.want = Want::Reserve;
            }
        } else if tasks.iter().any(|it| it.is_ended() && (self.is_connected)(&it.agent_id)) {
            // The task's final status decides the backoff.
            instance.phase = Phase::Stopping;
        } else {
            (instance.phase, instance.want) = (Phase::Pending, Want::Start);
        }
    }

    /// Returns a clause for the reason of a lost instance, which is empty if it has no backup.
    fn recovery_advice(&self, index: u32) -> String {
        let definition = &self.service.definition;
        let catalog = self.state.catalog(&definition.role, &definition.name, index);
        catalog.and_then(|it| it.newest_current()).map_or_else(String::new, |backup| {
            let (name, id) = (backup.instance(), backup.id);
            format!("; `holdfast service recover {name}` starts it on backup {id}")
        })
    }

    /// Returns why an instance cannot start at its home.
    fn home_obstacle(&self, instance: &mut Instance<'a>) -> Option<String> {
        let (site, Tenant { definition, index, .. }) = (instance.home?, instance.tenant);
        let (agent_id, name) = (&site.agent_id, definition.instance_name(index));
        let recover = self.recovery_advice(index);
        let replace = format!(
            "`holdfast service replace {name}` gives up its data and starts it elsewhere{recover}"
        );
        let Some(agent) = instance.agent else {
            return Some(format!("its agent {agent_id} is gone, with its volumes; {replace}"));
        };
        let volumes = instance.layout.task.iter().filter_map(volume_name).collect::<Vec<_>>();
        let stays = self.state.restarts_in_place(agent, &self.service.framework_id, &name)
            && instance.layout.missing.is_empty()
            && instance.layout.new_volumes.is_empty();
        if let Some(obstacle) = if stays { self.fault(agent) } else { self.obstacle(agent) } {
            instance.vacates = volumes.is_empty() && !agent.activation.is_active() && !stays;
            let advice = if !(self.is_connected)(agent_id) && !self.is_reconnecting(agent_id) {
                format!("; bring the agent back, or else {replace}")
            } else if stays || agent.activation.is_active() {
                String::new()
            } else {
                format!("; reactivate the agent, or use `holdfast service move {name}`")
            };
            return Some(format!("its agent {agent_id} {obstacle}{advice}"));
        }
        if let Some(lack) = self.needs_upgrade(index, agent_id) {
            return Some(format!("its agent {agent_id} {lack}"));
        }
        let (_, id) = volumes.iter().find(|volume| !agent.is_available(volume))?;
        Some(format!(
            "the directory of its volume {id} on {agent_id} is missing or was replaced or \
             damaged, or a job left it incomplete{recover}"
        ))
    }

    /// Holds back an instance that returns to kept volumes where another instance has gone since.
    fn keep_spread(&self, instances: &mut [Instance<'a>]) {
        let placement = &self.service.definition.placement;
        let returns = |it: &&mut Instance<'a>| {
            it.want != Want::Nothing && it.home.is_some_and(|site| !site.is_occupied())
        };
        let mut taken = None;
        for instance in instances.iter_mut().filter(returns) {
            let Some(agent) = instance.agent else { continue };
            let Some(domain) = placement.domain(agent) else { continue };
            let taken = taken.get_or_insert_with(|| {
                self.state.taken_domains(self.service, self.holdings, |_, occupies| occupies)
            });
            if !taken.insert(domain) {
                let name = self.service.definition.instance_name(instance.tenant.index);
                (instance.phase, instance.want) = (Phase::Waiting, Want::Nothing);
                instance.reason = Some(format!(
                    "its volumes are on agent {}, where `spread` allows no further instance; use \
                     `holdfast service move {name}`",
                    agent.id
                ));
            }
        }
    }

    /// Delays starts until all instances have their addresses: all with `wait_for_peers`, and
    /// otherwise those that found a cluster from a template's `peers`.
    fn wait_for_peers(&self, instances: &mut [Instance<'a>]) {
        let definition = &self.service.definition;
        let waits = |it: &Instance<'a>| {
            it.want == Want::Start
                && (definition.wait_for_peers
                    || self.service.start_reason(it.tenant.index) == StartReason::Bootstrap)
        };
        if !instances.iter().any(waits)
            || !(definition.wait_for_peers || template::reads(definition, "peers"))
        {
            return;
        }
        let is_late = |it: &&Instance<'a>| {
            let lacks_port = it.layout.missing.iter().any(|need| matches!(need, Need::Port(_)));
            let is_desired = it.tenant.index < self.service.desired();
            is_desired && it.task.is_none() && (it.home.is_none() || lacks_port)
        };
        let Some(late) = instances.iter().find(is_late) else { return };
        let late = late.tenant.definition.instance_name(late.tenant.index);
        for instance in instances.iter_mut().filter(|it| waits(it)) {
            if instance.layout.missing.is_empty() {
                (instance.phase, instance.want) = (Phase::Waiting, Want::Nothing);
                instance.reason = Some(format!("its peer {late} has no address yet"));
            } else {
                instance.want = Want::Reserve;
            }
        }
    }

    /// Returns the failure domains that a new instance must avoid.
    pub(super) fn domains(&self) -> BTreeSet<String> {
        self.state.taken_domains(self.service, self.holdings, |_, _| true)
    }

    /// Checks that an instance without a home may be placed on an agent.
    pub(super) fn admits(
        &self,
        index: u32,
        agent: &Agent,
        domains: &BTreeSet<String>,
    ) -> Result<(), String> {
        let mut abandoned = self.service.abandoned.iter();
        if abandoned.any(|it| it.index == index && it.checkpoint_id == agent.checkpoint_id) {
            return Err("has yet to release the replaced instance".to_owned());
        }
        if let Some(lack) = self.needs_upgrade(index, &agent.id) {
            return Err(lack.to_owned());
        }
        self.service.definition.placement.check(agent, domains).map_err(|it| it.to_string())
    }

    /// Returns why the agent's release cannot run an instance.
    fn needs_upgrade(&self, index: u32, agent_id: &AgentId) -> Option<&'static str> {
        let (_, definition) = self.service.target(index);
        let has_mounts = definition.volumes.iter().any(|volume| volume.path.contains('/'));
        if (definition.image.is_some() || has_mounts) && (self.is_outdated)(agent_id) {
            return Some(NEEDS_UPGRADE);
        }
        let is_old = (self.features)(agent_id).is_some_and(|it| !it.has(Features::TASK_EXTRAS));
        (is_old && definition.has_task_extras()).then_some(LACKS_EXTRAS)
    }
}

/// Returns the address at which other machines reach an agent's tasks.
pub(super) fn host(agent: &AgentInfo) -> &str {
    let is_usable = !matches!(agent.host.as_str(), "" | "0.0.0.0" | "::" | "[::]");
    if is_usable { &agent.host } else { &agent.hostname }
}
