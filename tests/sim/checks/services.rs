//! Invariants of services: no reservation or volume is made twice or leaked. That no instance runs
//! twice is checked on the machines, in `nodes/processes.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use master::state::operations::OperationState;
use master::state::services::holdings::{Holdings, owner};
use master::state::services::{Lifecycle, Service};
use master::state::{Agent, State};
use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::task::TaskState;
use resources::types::id::LogIndex;

use super::Violation;
use crate::clients::borrower;
use crate::nodes::master::Masters;
use crate::nodes::processes::ProcessTable;

/// The most instances that a simulated service has.
pub(crate) const INSTANCES_MAX: u32 = 3;
/// The most memory that a simulated instance asks for, in MB.
pub(crate) const MEM_MAX: i64 = 33;
/// A size in MB that no simulated volume reaches.
const VOLUME_MB_MAX: i64 = 64;

/// What the checks know about services, apart from the state.
#[derive(Debug, Default)]
pub(crate) struct ServiceObservations {
    /// The processes of all machines.
    pub(crate) machines: Vec<Weak<ProcessTable>>,
    /// For each instance, the requests that allow it a new volume.
    pub(crate) replacements: BTreeMap<String, usize>,
    /// Set by the operator after its last change, and cleared once the services have converged.
    pub(crate) awaits_convergence: bool,
    /// How often an instance was started.
    pub(crate) starts: u64,
    /// Whether agents may restart instances in place, and how often they did.
    pub(crate) has_restarts: bool,
    pub(crate) restarts: u64,
    /// The situations of `borrower::REQUIRED` that some state has shown.
    pub(crate) reached: BTreeSet<&'static str>,
    /// The agents that were named as the target of a move of the borrower's instances.
    pub(crate) named_targets: BTreeSet<String>,
    /// The last log position that was checked.
    checked: LogIndex,
}

/// Checks each new state that any master reaches.
pub(crate) fn check(masters: &Masters, seen: &mut ServiceObservations) -> Result<(), Violation> {
    for running in masters.values() {
        running.master.node().read_at(|applied, replica| {
            let (state, is_new) = (replica.state(), applied > seen.checked);
            seen.checked = seen.checked.max(applied);
            if seen.awaits_convergence && applied == seen.checked {
                seen.awaits_convergence = !state.services().all(|it| has_converged(state, it));
            }
            if is_new {
                borrower::check(state, seen)?;
            }
            state.services().filter(|_| is_new).try_for_each(|it| is_reserved_once(state, it))
        })?;
    }
    Ok(())
}

/// Checks that an instance has one site, apart from abandoned ones, with one set of resources.
fn is_reserved_once(state: &State, service: &Service) -> Result<(), Violation> {
    let holdings = Holdings::of(state, service.name());
    for index in 0..INSTANCES_MAX {
        let mut sites = service.sites(&holdings, index);
        sites.retain(|site| service.abandonment(site).is_none());
        let plain: Vec<&Resource> = sites.iter().flat_map(|site| site.plain()).collect();
        let sum = |name: &str| -> i64 {
            let matching = plain.iter().filter(|it| it.name.as_str() == name);
            matching.map(|it| it.value.quantity().milli()).sum()
        };
        let volumes: usize = sites.iter().map(|site| service.volumes(state, site).len()).sum();
        if sum("mem") > MEM_MAX * 1_000 || sum("ports") > 1_000 || volumes > 1 {
            return Err(format!("{}-{index} is reserved twice: {sites:?}", service.name()));
        }
    }
    Ok(())
}

/// Returns whether exactly the desired instances run, and all other reservations are volumes.
fn has_converged(state: &State, service: &Service) -> bool {
    let tasks = state.framework(&service.framework_id).into_iter().flat_map(|it| it.tasks.values());
    let running: Vec<_> = tasks.filter(|task| task.state == TaskState::Running).collect();
    let used: Resources = running.iter().flat_map(|task| task.resources.iter()).collect();
    let holdings = Holdings::of(state, service.name());
    let sites = service.all_sites(&holdings);
    let reserved: Resources = sites.iter().flat_map(|site| site.plain()).collect();
    // The other operators may leave too little disk, which keeps an instance pending for good.
    let is_full = |agent: &Agent| {
        let free = agent.total.unreserved();
        let mut disks = free.iter().filter(|it| it.name.as_str() == "disk");
        !disks.any(|disk| disk.value.quantity().milli() >= VOLUME_MB_MAX * 1_000)
    };
    let may_be_pending = !service.definition.volumes.is_empty() && state.agents().any(is_full);
    let is_exact = running.len() == service.desired() as usize
        && reserved == used.filter(|it| !it.is_persistent_volume());
    !matches!(service.lifecycle, Lifecycle::Deleting { .. }) && (is_exact || may_be_pending)
}

/// Returns whether all that is left of the services is in the trash.
pub(crate) fn are_deleted(state: &State) -> bool {
    let is_clean = |agent: &Agent| {
        let is_trashed = |it: &Resource| agent.trashed().any(|trashed| trashed == it);
        agent.total.iter().all(|it| owner(it).is_none() || is_trashed(it))
    };
    state.services().all(|it| it.lifecycle == Lifecycle::Deleted) && state.agents().all(is_clean)
}

/// Checks that an instance got a new volume only after a request that discards its old one.
pub(crate) fn volumes_are_made_once(
    state: &State,
    seen: &ServiceObservations,
) -> Result<(), Violation> {
    let mut made: BTreeMap<String, usize> = BTreeMap::new();
    // A move makes a copy of a volume, not a new one.
    let own = state.operations().filter(|it| !it.operation_id.as_str().starts_with("move-"));
    for record in own.filter(|it| it.state == OperationState::Finished) {
        let Operation::Create { volumes } = &record.operation else { continue };
        for owner in volumes.iter().filter_map(owner) {
            *made.entry(format!("{}-{}", owner.service, owner.index)).or_default() += 1;
        }
    }
    let allowed = |instance: &String| 1 + seen.replacements.get(instance).copied().unwrap_or(0);
    let excess = made.iter().find(|(instance, count)| **count > allowed(instance));
    excess.map_or(Ok(()), |(instance, count)| Err(format!("{instance} got {count} volumes")))
}
