//! Follows the CPUs, memory and disk that the agent detects. Masters need the declared resources to
//! contain all reservations, so an agent that has less declares the rest as its *shortfall*.
//!
//! The listed total thus includes the shortfall, but no new work is placed on it. Tasks start in
//! the order of their launches while they fit the CPUs and memory, and a smaller disk stops no
//! task.

use agent_protocol::message::AgentInfo;
use resources::operation::conversion::declared_form;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::Seq;
use tracing::warn;

use crate::RunError;
use crate::config::Config;
use crate::core::event::{DurableState, Write};
use crate::storage::checkpoint::{Checkpoint, Stored};

/// Returns whether the amount of a declared resource was measured on the machine.
pub(super) fn is_detected(config: &Config, resource: &Resource) -> bool {
    let name = resource.name.as_str();
    matches!(name, "cpus" | "mem" | "disk") && !config.resource_names.contains(name)
}

/// Sets the selected resources to their amounts at the last start, so that a comparison skips them.
pub(super) fn with_last_amounts(
    current: &[Resource],
    last: &AgentInfo,
    is_selected: impl Fn(&Resource) -> bool,
) -> Resources {
    let last: Resources = last.resources.iter().collect();
    current
        .iter()
        .map(|it| last.counterpart(it).filter(|_| is_selected(it)).unwrap_or(it))
        .collect()
}

/// Raises each detected amount to what is reserved or in use, and records the shortfall.
pub(crate) fn cover(config: &Config, stored: &Stored, boot_id: &str, info: AgentInfo) -> AgentInfo {
    let committed = committed(stored, boot_id);
    let (mut resources, mut shortfall) = (info.resources.to_vec(), Vec::new());
    for found in resources.iter_mut().filter(|it| is_detected(config, it)) {
        let Some(needed) = committed.counterpart(found) else { continue };
        if !found.value.contains(&needed.value) {
            warn!(
                detected = %found.human().mib(), needed = %needed.human().mib(),
                "the machine has less than is reserved or in use; only tasks that fit will start"
            );
            let value = needed.value.subtract(&found.value);
            shortfall.push(Resource { value, ..found.clone() });
            found.value = needed.value.clone();
        }
    }
    AgentInfo { resources: resources.into(), shortfall, ..info }
}

/// Returns the part of the last start's resources that must stay declared.
fn committed(stored: &Stored, boot_id: &str) -> Resources {
    let Some((last_boot_id, last)) = &stored.last_start else { return Resources::new() };
    // An interrupted batch may have created directories, so its replay must succeed as well.
    if !stored.durable.intents.is_empty() {
        return last.resources.iter().collect();
    }
    let running = &stored.durable.tasks;
    let tasks = running.tasks.values().filter(|(_, status)| !status.state.is_terminal());
    let executors = running.executors.values().filter_map(|(row, _)| row.info.as_ref());
    let used = tasks.flat_map(|(row, _)| &row.info.resources);
    let used = used.chain(executors.flat_map(|info| &info.resources));
    // No task survives a reboot.
    let used = used.filter(|it| last_boot_id == boot_id && !it.needs_checkpoint());
    let reserved = stored.total.iter_with_shares().filter(|it| it.needs_checkpoint());
    reserved.chain(used).map(|it| Resource { allocation_role: None, ..declared_form(it) }).collect()
}

/// Lets the next orders fail if the resources have shrunk. The masters may have checked them
/// against the earlier amounts, and an order that does not fit would otherwise stop the agent.
pub(crate) fn expect_failures(
    last: Option<&AgentInfo>,
    info: &AgentInfo,
    durable: &mut DurableState,
    checkpoint: &Checkpoint,
) -> Result<(), RunError> {
    let declared: Resources = info.resources.iter().collect();
    if last.is_none_or(|last| last.resources.iter().all(|it| declared.contains_one(it))) {
        return Ok(());
    }
    let seq = durable.applied_seq;
    // Zero means that no order has failed.
    durable.failed_seq = seq.max(Seq(1));
    let committed = checkpoint.commit(&[Write::Applied { seq, failed: durable.failed_seq }]);
    committed.map_err(|failure| RunError::Storage(failure.to_string()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use resources::format::parse::resources_text;
    use resources::types::id::CheckpointId;
    use resources::types::role::Role;

    use super::*;
    use crate::config::tests::parse_flags;
    use crate::startup::reconfiguration::compare;
    use crate::startup::recovery::describe_agent;

    #[test]
    fn a09_detected_amounts_may_change() {
        for (was_explicit, flag, found, is_allowed) in [
            ("x", "x:1", "cpus:2;mem:99;disk:5000;ports:[1-9]", true),
            ("x", "x:1", "cpus:8;mem:200;disk:10;ports:[1-9]", true),
            ("x", "x:1", "cpus:4;mem:100;disk:1000;ports:[1-8]", false),
            ("x", "x:1", "cpus(ads):4;mem:100;disk:1000;ports:[1-9]", false),
            ("cpus", "cpus:4", "cpus:4;mem:50;disk:1000;ports:[1-9]", true),
            ("cpus", "cpus:2", "cpus:2;mem:100;disk:1000;ports:[1-9]", false),
            ("cpus", "x:1", "cpus:2;mem:100;disk:1000;ports:[1-9]", false),
            ("x", "cpus:2", "cpus:2;mem:100;disk:1000;ports:[1-9]", false),
        ] {
            let config = parse_flags(&["--resources", flag]).unwrap();
            let info = |text: &str| {
                let resources = resources_text(text, &Role::star()).unwrap();
                describe_agent(&config, resources.iter().cloned().collect())
            };
            let mut stored = Stored::fresh(CheckpointId::parse("k1").unwrap());
            stored.last_start = Some(("b1".into(), info("cpus:4;mem:100;disk:1000;ports:[1-9]")));
            stored.explicit_names.insert(was_explicit.to_owned());
            let forgets_id = |boot| compare(&config, &stored, &info(found), boot, Path::new(""));
            assert_eq!(forgets_id("b1").ok(), is_allowed.then_some(false), "{flag} {found}");
            assert_eq!(forgets_id("b2").ok(), Some(!is_allowed), "{flag} {found}");
        }
    }
}
