//! Finds the labelled reservations that no instance accounts for.

use std::collections::BTreeSet;

use master_leader::state::State;
use master_leader::state::reservations::safeguards::volume_name;
use master_leader::state::services::Lifecycle;
use master_leader::state::services::holdings::{Owner, Part, owner};
use resources::resource::Resource;

/// Maximum number of entries of one kind.
const ENTRIES_MAX: usize = 100;

/// Returns the services that have reservations but no definition, and the instances with two usable
/// copies of a volume. Scans the cluster's resources.
pub fn stray_reservations(
    state: &State,
    can_view: impl Fn(&Resource) -> bool,
) -> (Vec<String>, Vec<String>) {
    let (mut undefined, mut ambiguous) = (BTreeSet::new(), BTreeSet::new());
    let mut volumes = BTreeSet::new();
    for agent in state.agents() {
        for resource in agent.total.iter() {
            let found = owner(resource).filter(|_| can_view(resource));
            let Some(Owner { service, index, part }) = found else { continue };
            let record = state.service(service).filter(|it| it.lifecycle != Lifecycle::Deleted);
            // A deleted service may keep its volumes, but not its CPUs and memory.
            if record.is_none() && part == Part::Amounts {
                undefined.insert(service.to_owned());
            } else if let (Part::Volume(name), Some((role, _))) = (part, volume_name(resource))
                && !state.recorded_state(agent, resource).is_given_up()
                && !volumes.insert((role, service, index, name))
            {
                ambiguous.insert(format!("{service}-{index}"));
            }
        }
    }
    let first = |names: BTreeSet<String>| names.into_iter().take(ENTRIES_MAX).collect();
    (first(undefined), first(ambiguous))
}
