//! Gathers the facts about each instance from the state: where it belongs, what it has reserved,
//! and whether it runs. `decision.rs` draws the conclusion.

use std::collections::BTreeSet;

use agent_protocol::message::AgentInfo;
use master_leader::leader::types::confirmation::Lapse;
use master_leader::state::placement::choice::Chooser;
use master_leader::state::placement::disks::Disks;
use master_leader::state::restore::StartHold;
use master_leader::state::services::holdings::{Holdings, Part, Site};
use master_leader::state::services::roster::Roster;
use master_leader::state::services::{Home, InstanceRecord, Intent, Service};
use master_leader::state::{Activation, Agent, AgentStatus, Framework, Message, State, Task};
use resources::cluster::capability::Features;
use resources::resource::Resource;
use resources::task::sidecars::SidecarFault;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;
pub use schema::InstanceState as Phase;

use super::layout::{Layout, Need, Tenant};
use super::memory::{History, Memory};
use super::reason::{AgentFault, JobKind, Lack, RunningJob};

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
    /// Returns why the heartbeats of its agent do not confirm a task's last status.
    pub lapse: &'a (dyn Fn(&Task) -> Option<Lapse> + Sync),
    /// Returns whether an agent runs a release without containers.
    pub is_outdated: &'a (dyn Fn(&AgentId) -> bool + Sync),
    /// Returns the features of an agent, or `None` if it is not connected.
    pub features: &'a (dyn Fn(&AgentId) -> Option<Features> + Sync),
    /// Returns the real condition of an agent's disks.
    pub disks: &'a (dyn Fn(&Agent) -> Disks + Sync),
    /// Cluster time.
    pub now: Timestamp,
}

/// The facts about one instance that is desired, still has a task or has yet to leave.
pub(super) struct Facts<'a> {
    pub(super) record: InstanceRecord<'a>,
    pub(super) tenant: Tenant<'a>,
    pub(super) home: Home<'a>,
    /// The agent of its home, unless that is gone.
    pub(super) agent: Option<&'a Agent>,
    /// The reservations at its home, without volumes that are in the trash or discarded.
    pub(super) held: Vec<(Part, Resource)>,
    pub(super) layout: Layout,
    /// Its live task, other than one on an abandoned site.
    pub(super) task: Option<&'a Task>,
    /// Its live tasks on abandoned sites, which must end regardless of the budget.
    pub(super) replaced: Vec<&'a Task>,
    /// A task that has ended on a connected agent, and whose final status is not acknowledged.
    pub(super) ended: Option<&'a Task>,
    pub(super) is_healthy: bool,
    pub(super) history: History,
    /// The job that replaces its volumes.
    pub(super) job: Option<RunningJob>,
    /// Why it could not start, so that nothing may stop it either.
    pub(super) hold: Option<StartHold>,
}

impl Facts<'_> {
    pub(super) const fn index(&self) -> u32 {
        self.record.id.index
    }

    /// Returns the agent of its task, or else of its home.
    pub(super) fn agent_id(&self) -> Option<&AgentId> {
        self.task.map(|task| &task.agent_id).or(self.home.site().map(|site| &site.agent_id))
    }

    /// Returns whether it has a task of the revision that it should run.
    pub(super) fn is_up_to_date(&self) -> bool {
        self.task.is_some_and(|task| self.record.is_current(&task.task_id))
    }

    /// Returns whether its reservations must not change.
    pub(super) const fn is_locked(&self) -> bool {
        self.job.is_some() || self.hold.is_some() || matches!(self.home, Home::Ambiguous(..))
    }

    /// Returns whether it runs with a volume that could not be resized before its start.
    pub(super) fn has_old_size(&self) -> bool {
        !self.layout.resizes.is_empty() && self.is_up_to_date() && !self.is_locked()
    }

    /// Returns whether it runs as its revision defines it, and is healthy.
    pub(super) fn is_ready(&self) -> bool {
        self.is_healthy && self.is_up_to_date() && !self.has_old_size() && !self.is_leaving()
    }

    /// Returns whether its task has been ready, and now runs without passing its checks.
    pub(super) fn has_lost_readiness(&self) -> bool {
        self.task.is_some_and(|task| self.tenant.service.has_lost_readiness(self.index(), task))
    }

    pub(super) fn sidecar_fault(&self) -> Option<SidecarFault> {
        SidecarFault::of(self.task?.status()?.wire)
    }

    /// Returns the fault of a sidecar, unless that was failing before the update began.
    pub(super) fn new_sidecar_fault(&self) -> Option<SidecarFault> {
        let Service { rollout, definition, .. } = self.tenant.service;
        let is_old = rollout.as_ref().is_some_and(|it| it.failing_sidecars.contains(&self.index()));
        self.sidecar_fault().filter(|_| !is_old || definition.min_ready_ms.is_some())
    }

    /// Returns whether an operator has stopped it, and its task has ended.
    pub(super) fn is_stopped(&self) -> bool {
        self.task.is_none() && self.record.intent == Intent::Stop
    }

    /// Returns whether its task must end without a restart.
    pub(super) fn is_leaving(&self) -> bool {
        self.task.is_some_and(|task| match self.record.intent {
            Intent::Stop | Intent::Remove => true,
            Intent::Run | Intent::RunInTurn => self.tenant.service.is_left_over(self.index(), task),
        })
    }

    /// Returns whether it runs an earlier revision, and has yet to reserve a port of the newest one
    /// that its peers wait for.
    pub(super) fn lacks_upcoming_port(&self) -> bool {
        let mut upcoming = self.tenant.upcoming_ports();
        self.task.is_some() && upcoming.any(|name| !self.layout.ports.contains_key(name))
    }

    /// Returns whether it has all its reservations and volumes.
    pub(super) fn is_complete(&self) -> bool {
        self.layout.missing.is_empty() && self.layout.new_volumes.is_empty()
    }
}

impl<'a> Context<'a> {
    pub(super) fn framework(&self) -> Option<&'a Framework> {
        self.state.framework(&self.service.framework_id)
    }

    /// Returns why nothing can start on an agent now.
    pub(super) fn obstacle(&self, agent: &Agent) -> Option<AgentFault> {
        match agent.activation {
            Activation::Draining(_) | Activation::Drained(_) => Some(AgentFault::Drained),
            Activation::Deactivated => Some(AgentFault::Deactivated),
            Activation::Active => self.fault(agent),
        }
    }

    /// Returns why an agent can execute no order now.
    pub(super) fn fault(&self, agent: &Agent) -> Option<AgentFault> {
        if self.is_reconnecting(&agent.id) {
            Some(AgentFault::Reconnecting)
        } else if !(self.is_connected)(&agent.id) {
            Some(AgentFault::Disconnected)
        } else {
            (agent.status != AgentStatus::Registered).then_some(AgentFault::Unreconciled)
        }
    }

    /// Returns whether an agent has yet to find this leader, and is not overdue.
    pub(super) fn is_reconnecting(&self, id: &AgentId) -> bool {
        !(self.is_connected)(id)
            && !(self.has_registered)(id)
            && self.state.agent(id).is_some_and(|agent| agent.presence.is_present())
    }

    /// Returns whether an agent is neither connected nor expected to be in a moment.
    #[must_use]
    pub fn is_absent(&self, id: &AgentId) -> bool {
        !(self.is_connected)(id) && !self.is_reconnecting(id)
    }

    /// Returns whether a task's last status is known to be current.
    #[must_use]
    pub fn is_confirmed(&self, task: &Task) -> bool {
        (self.is_connected)(&task.agent_id) && (self.lapse)(task).is_none()
    }

    /// Returns the members as this leader knows them.
    #[must_use]
    pub fn roster(&self) -> Roster<'a> {
        Roster::new(self.state, self.service, self.holdings, self.now, &|it| self.is_confirmed(it))
    }

    /// Returns whether a drain lets an instance start on an agent that is not offered.
    pub(super) fn restarts_in_place(&self, it: &Facts<'_>, agent: &Agent) -> bool {
        self.state.restarts_in_place(agent, &self.service.framework_id, &it.record.id.to_string())
    }

    /// Returns the facts about some instances, by index.
    pub(super) fn gather(&self, memory: &Memory, indexes: &BTreeSet<u32>) -> Vec<Facts<'a>> {
        let instances = indexes.iter().map(|&index| {
            // A read may see a new revision before the scheduler's next pass does.
            let (revision, _) = self.service.target(index);
            let history = memory.instances.get(&index).map(|it| it.for_revision(revision));
            let history = history.unwrap_or_default();
            self.facts(index, &Vec::from_iter(self.state.tasks_of(self.service, index)), history)
        });
        let mut instances: Vec<Facts<'a>> = instances.collect();
        self.recall_ports(&mut instances);
        instances
    }

    pub(super) fn facts(&self, index: u32, tasks: &[&'a Task], history: History) -> Facts<'a> {
        let Self { state, holdings, service, now, .. } = *self;
        let record = service.instance(index);
        let definition = record.definition;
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
        let (replaced, own): (Vec<&Task>, Vec<&Task>) = live.partition(is_abandoned);
        let task = own.first().copied();
        let is_healthy = |task: &Task| {
            self.is_confirmed(task)
                && !service.is_frozen(&task.task_id, now)
                && history.is_healthy(service, task, now)
        };
        let mut facts = Facts {
            record,
            tenant,
            home,
            agent: home.site().and_then(|site| state.agent(&site.agent_id)),
            layout: tenant.layout(&held),
            held,
            task,
            replaced,
            ended: tasks
                .iter()
                .copied()
                .find(|it| it.is_ended() && (self.is_connected)(&it.agent_id)),
            is_healthy: task.is_some_and(is_healthy),
            history,
            job: self.job(&record),
            hold: state.start_hold(service, holdings, index),
        };
        if self.keeps_sizes(&facts) {
            facts.tenant.keeps_sizes = true;
            facts.layout = facts.tenant.layout(&facts.held);
        }
        if task.is_none() {
            // A restart must not wait for the ports of a later revision.
            let is_upcoming =
                |need: &Need| matches!(need, Need::Port(it) if !definition.ports.contains(it));
            facts.layout.missing.retain(|need| !is_upcoming(need));
        }
        facts
    }

    fn job(&self, record: &InstanceRecord<'_>) -> Option<RunningJob> {
        if let Some(job) = self.state.restore_of(self.service, record.id.index) {
            let (id, kind, target) = (job.id, JobKind::Restore(job.kind.name()), job.agent.clone());
            return Some(RunningJob { id, kind, target, stops_instance: job.stops_instance() });
        }
        let job = self.state.move_of_instance(&record.id.to_string())?;
        let (kind, target) = (JobKind::Move(job.request.target.clone()), job.target.clone());
        Some(RunningJob { id: job.id, kind, target, stops_instance: job.stops_instance() })
    }

    fn held(&self, site: &Site) -> Vec<(Part, Resource)> {
        let volumes = self.service.volumes(self.state, site);
        let is_usable = |(_, it): &&(Part, Resource)| {
            !it.is_persistent_volume() || volumes.iter().any(|(_, volume)| *volume == it)
        };
        site.parts.iter().filter(is_usable).cloned().collect()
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
        if self.service.instance(index).abandonment(&agent.checkpoint_id).is_some() {
            return Err("has yet to release the replaced instance".to_owned());
        }
        if let Some(lack) = self.needs_upgrade(index, &agent.id) {
            return Err(lack.to_string());
        }
        let placement = &self.service.definition.placement;
        let chooser = Chooser { state: self.state, placement, taken: domains };
        chooser.check(agent).map_err(|it| Message::from(it).to_string())
    }

    /// Returns why the agent's release cannot run an instance.
    pub(super) fn needs_upgrade(&self, index: u32, agent_id: &AgentId) -> Option<Lack> {
        let (_, definition) = self.service.target(index);
        let has_mounts = definition.volumes.iter().any(|volume| volume.path.contains('/'));
        if (definition.image.is_some() || has_mounts) && (self.is_outdated)(agent_id) {
            return Some(Lack::Containers);
        }
        let (features, needed) = ((self.features)(agent_id)?, definition.required_features());
        let all = [(Features::TASK_EXTRAS, Lack::TaskExtras), (Features::MEMBERS, Lack::Members)];
        all.into_iter().find(|(it, _)| needed.has(*it) && !features.has(*it)).map(|(_, lack)| lack)
    }
}

/// Describes an agent, even one that is gone: its instances stay members until they are replaced.
pub(super) fn agent_info<'a>(state: &'a State, id: &AgentId) -> Option<&'a AgentInfo> {
    Some(match state.agent(id) {
        Some(agent) => &agent.info,
        None => &state.gone_agent(id)?.info,
    })
}

/// Returns the address at which other machines reach an agent's tasks.
pub(super) fn host(agent: &AgentInfo) -> &str {
    let is_usable = !matches!(agent.host.as_str(), "" | "0.0.0.0" | "::" | "[::]");
    if is_usable { &agent.host } else { &agent.hostname }
}
