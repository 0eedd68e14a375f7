//! Compares what instances need with what their agents have free. A change that does not fit, or a
//! resize that fails, must keep no instance from running as it is.

use std::collections::BTreeMap;

use master_core::state::Agent;
use master_core::state::operations::{OperationRecord, OperationState};
use master_core::state::services::framework_name;
use resources::operation::Operation;

use super::instance::{Context, Instance};
use super::layout::{Need, Tenant};

/// ACCEPTs with a resize after which an instance starts without it, although no agent has reported
/// a failure. The master may be refusing it.
const RESIZE_ATTEMPTS_MAX: u32 = 3;

/// Returns the first need that an agent's unreserved resources cannot meet.
pub(super) fn shortage(tenant: Tenant<'_>, missing: &[Need], agent: &Agent) -> Option<Need> {
    missing.first()?;
    let mut free = agent.total.unreserved();
    free.subtract_all(&agent.used);
    tenant.reserve(missing, &free).err()
}

impl<'a> Context<'a> {
    /// Decides whether a placed instance can take its turn in an update, and its new sizes.
    pub(super) fn check_room(&self, instance: &mut Instance<'a>) {
        let Some(agent) = instance.agent else { return };
        let (tenant, is_active) = (instance.tenant, agent.activation.is_active());
        let next = Tenant { definition: &self.service.definition, ..tenant };
        if instance.revision != self.service.revision
            && next.definition.role == tenant.definition.role
        {
            // Once it has switched, it could not restart after a crash.
            let layout = next.layout(&instance.held);
            let is_same = layout.missing.is_empty() && layout.resizes.is_empty();
            let obstacle = match shortage(next, &layout.missing, agent) {
                Some(need) => Some(next.describe(&need, agent)),
                None => self.obstacle(agent).filter(|_| !is_active && !is_same).map(str::to_owned),
            };
            instance.lacks_room = obstacle.is_some();
            instance.reason =
                obstacle.map(|it| format!("its update waits: agent {} {it}", agent.id));
        }
        if instance.task.is_some() || instance.layout.resizes.is_empty() {
            return;
        }
        let attempts = instance.history.resizes;
        if instance.is_locked
            || !is_active
            || attempts >= RESIZE_ATTEMPTS_MAX
            || attempts > 0 && self.failed_resize(instance).is_some()
            || matches!(shortage(tenant, &instance.layout.missing, agent), Some(Need::Growth(..)))
        {
            instance.tenant.keeps_sizes = true;
            instance.layout = instance.tenant.layout(&instance.held);
        }
    }

    /// Lets the instances that lack ports prefer the numbers of their last tasks.
    pub(super) fn recall_ports(&self, instances: &mut [Instance<'a>]) {
        let lacks_port = |it: &Instance<'_>| {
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
        for Instance { tenant, .. } in instances.iter_mut().filter(|it| lacks_port(it)) {
            if let Some(&task) = last.get(&tenant.index) {
                tenant.former = &task.resources;
            }
        }
    }

    /// Returns the latest failure of a resize that an instance still needs. Scans all operations.
    fn failed_resize(&self, instance: &Instance<'_>) -> Option<&'a OperationRecord> {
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
    pub(super) fn old_size_reason(&self, instance: &Instance<'_>) -> Option<String> {
        let volume = resized(instance.layout.resizes.first().filter(|_| instance.has_old_size())?)?;
        let (tenant, agent) = (instance.tenant, instance.agent?);
        let need = shortage(tenant, &instance.layout.missing, agent);
        let cause = need.map(|need| format!("its agent {}", tenant.describe(&need, agent)));
        let cause = cause.or_else(|| Some(self.failed_resize(instance)?.failure().to_string()));
        Some(format!(
            "its volume {volume} could not be resized and keeps its old size{}; restart the \
             instance to try again, or apply the old size",
            cause.map(|it| format!(" ({it})")).unwrap_or_default()
        ))
    }

    /// Returns whether an offer could meet the needs of an instance.
    pub(super) fn has_room(&self, instance: &Instance<'_>) -> bool {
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
