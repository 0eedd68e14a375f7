//! Compares what instances need with what their agents have free. A change that does not fit, or a
//! resize that fails, must keep no instance from running as it is.

use std::collections::BTreeMap;

use master_leader::state::Agent;
use master_leader::state::operations::{OperationRecord, OperationState};
use master_leader::state::placement::disks::Risk;
use master_leader::state::placement::room::Room;
use master_leader::state::services::cycle::StartReason;
use master_leader::state::services::framework_name;
use resources::operation::Operation;
use resources::types::id::AgentId;

use super::instance::{Context, Facts};
use super::layout::{Need, Tenant};
use super::memory::History;
use super::reason::Reason;

/// ACCEPTs with a resize after which an instance starts without it, although no agent has reported
/// a failure. The master may be refusing it.
const RESIZE_ATTEMPTS_MAX: u32 = 3;

/// Returns the first need that an agent's unreserved resources cannot meet.
pub(super) fn shortage(tenant: Tenant<'_>, missing: &[Need], agent: &Agent) -> Option<Need> {
    missing.first()?;
    tenant.reserve(missing, &Room::unreserved(agent).0).err()
}

impl<'a> Context<'a> {
    /// Returns why a placed instance cannot take its turn in an update. Once it had switched, it
    /// could not restart after a crash.
    pub(super) fn lack_of_room(&self, instance: &Facts<'_>) -> Option<Reason> {
        let agent = instance.agent.filter(|_| instance.record.is_behind())?;
        let next =
            Tenant { definition: &self.service.definition, keeps_sizes: false, ..instance.tenant };
        if next.definition.role != instance.tenant.definition.role {
            return None;
        }
        let layout = next.layout(&instance.held);
        let is_same = layout.missing.is_empty() && layout.resizes.is_empty();
        let lack = match shortage(next, &layout.missing, agent) {
            Some(need) => next.describe(&need, agent),
            None if is_same || agent.activation.is_active() => return None,
            None => self.obstacle(agent)?.to_string(),
        };
        Some(Reason::NoRoom(agent.id.clone(), lack))
    }

    /// Returns whether an instance starts without the resizes that its definition asks for.
    pub(super) fn keeps_sizes(&self, instance: &Facts<'_>) -> bool {
        let Facts { tenant, layout, task, history, agent, .. } = instance;
        agent.filter(|_| task.is_none() && !layout.resizes.is_empty()).is_some_and(|agent| {
            instance.is_locked()
                || !agent.activation.is_active()
                || history.resizes >= RESIZE_ATTEMPTS_MAX
                || history.resizes > 0 && self.failed_resize(instance).is_some()
                || matches!(shortage(*tenant, &layout.missing, agent), Some(Need::Growth(..)))
        })
    }

    /// Lets the instances that lack ports prefer the numbers of their last tasks.
    pub(super) fn recall_ports(&self, instances: &mut [Facts<'a>]) {
        let lacks_port = |it: &Facts<'_>| {
            it.tenant.former.is_empty() && it.layout.ports.len() < it.tenant.definition.ports.len()
        };
        if !instances.iter().any(lacks_port) {
            return;
        }
        // A service that was deleted and applied again has a new framework.
        let name = framework_name(self.service.name());
        let earlier = self.state.completed_frameworks().filter(|it| it.info.name == name);
        let tasks = earlier.chain(self.framework()).flat_map(|it| it.completed_tasks.values());
        let last: BTreeMap<_, _> =
            tasks.filter_map(|it| Some((self.service.parse_task_id(&it.task_id)?.0, it))).collect();
        for Facts { tenant, .. } in instances.iter_mut().filter(|it| lacks_port(it)) {
            if let Some(&task) = last.get(&tenant.index) {
                tenant.former = &task.resources;
            }
        }
    }

    /// Returns the latest failure of a resize that an instance still needs. Scans all operations.
    fn failed_resize(&self, instance: &Facts<'_>) -> Option<&'a OperationRecord> {
        let agent_id = &instance.agent?.id;
        let failed = self.state.operations().filter(|it| it.state == OperationState::Failed);
        let own = failed.filter(|record| {
            let mut wanted = instance.layout.resizes.iter();
            record.agent_id == *agent_id
                && wanted.any(|it| resized(it) == resized(&record.operation))
        });
        own.max_by_key(|record| record.seq)
    }

    /// Explains an instance that runs with a volume at its old size.
    pub(super) fn old_size_reason(&self, instance: &Facts<'_>) -> Option<Reason> {
        let volume = resized(instance.layout.resizes.first().filter(|_| instance.has_old_size())?)?;
        let (tenant, agent) = (instance.tenant, instance.agent?);
        let need = shortage(tenant, &instance.layout.missing, agent);
        let cause = need.map(|need| format!("its agent {}", tenant.describe(&need, agent)));
        let cause = cause.or_else(|| Some(self.failed_resize(instance)?.failure().to_string()));
        Some(Reason::OldSize(volume.to_owned(), cause))
    }

    /// Returns the risk of the disks on each agent that could take an instance anew. What the
    /// instance has reserved counts as free.
    pub(super) fn risks<'i>(&'i self, instance: &'i Facts<'_>) -> impl Iterator<Item = Risk> {
        let (Self { state, service, holdings, .. }, tenant) = (*self, instance.tenant);
        let taken = state.taken_domains(service, holdings, |other, _| other != tenant.index);
        let missing = tenant.layout(&[]).missing;
        state.agents().filter_map(move |agent| {
            self.admits(tenant.index, agent, &taken)
                .ok()
                .filter(|()| self.obstacle(agent).is_none())?;
            let Room(mut free) = Room::unreserved(agent);
            if instance.agent.is_some_and(|own| own.id == agent.id) {
                instance.held.iter().for_each(|(_, it)| free.add(&it.to_unreserved()));
            }
            let placed = (self.disks)(agent).pick(|it| tenant.reserve_with(&missing, &free, it));
            Some(placed.ok()?.1.risk)
        })
    }

    /// Returns whether an instance gives up its home because its volumes cannot be created there,
    /// and can be elsewhere. An instance with any volume at its home stays, even one in the trash.
    pub(super) fn leaves_faulty_disk(&self, instance: &Facts<'_>) -> bool {
        let Some((site, agent)) = instance.home.site().zip(instance.agent) else { return false };
        let new = &instance.layout.new_volumes;
        if new.is_empty()
            || instance.is_locked()
            || site.parts.iter().any(|it| it.1.is_persistent_volume())
        {
            return false;
        }
        let disks = (self.disks)(agent);
        new.iter().any(|(_, disk)| disks.risk(disk, 0).fault.is_some())
            && self.risks(instance).any(|it| it.fault.is_none())
    }

    /// Returns whether an offer could meet the needs of an instance.
    pub(super) fn has_room(&self, instance: &Facts<'_>) -> bool {
        let fits = |agent| shortage(instance.tenant, &instance.layout.missing, agent).is_none();
        if let Some(agent) = instance.agent {
            return fits(agent);
        }
        let domains = self.domains();
        self.state.agents().any(|agent| {
            self.obstacle(agent).is_none()
                && self.admits(instance.tenant.index, agent, &domains).is_ok()
                && fits(agent)
        })
    }
}

/// Returns the id of the volume that an operation resizes.
fn resized(operation: &Operation) -> Option<&str> {
    let (Operation::Grow { volume, .. } | Operation::Shrink { volume, .. }) = operation else {
        return None;
    };
    Some(volume.volume_id()?.as_str())
}

impl Context<'_> {
    /// Returns whether the replacement of an instance would find room on a usable agent.
    pub fn has_room_to_replace(&self, index: u32, is_usable: impl Fn(&AgentId) -> bool) -> bool {
        let Context { state, service, holdings, .. } = *self;
        let facts = self.facts(index, &[], History::default());
        let taken = state.taken_domains(service, holdings, |other, _| other != index);
        // Its own agent releases all but the volumes.
        let mut released = facts.held.clone();
        released.retain(|(_, it)| !it.is_persistent_volume());
        let [here, elsewhere] = [&released[..], &[]].map(|it| facts.tenant.layout(it).missing);
        let fitting = state.agents().filter(|agent| {
            let is_own = facts.agent.is_some_and(|own| own.id == agent.id);
            self.obstacle(agent).is_none()
                && is_usable(&agent.id)
                && self.admits(index, agent, &taken).is_ok()
                && shortage(facts.tenant, if is_own { &here } else { &elsewhere }, agent).is_none()
        });
        // Earlier replacements get the first agents.
        let earlier = (0..service.desired()).filter(|it| {
            *it != index
                && service.start_reason(*it) == StartReason::Replace
                && service.home(state, holdings, *it).site().is_none()
        });
        let needed = earlier.count() + 1;
        fitting.take(needed).count() == needed
    }
}
