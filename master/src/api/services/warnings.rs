//! The consequences of a request for which its response warns. They depend on what the caller may
//! view, so the state machine does not write them.

use std::collections::BTreeSet;

use resources::resource::value::{Scalar, Value};

use crate::advice::visibility::is_visible;
use crate::auth::Viewer;
use crate::state::State;
use crate::state::command::service::{ServiceAction, ServiceCommand};
use crate::state::services::definition::Definition;
use crate::state::services::ports::port_set;
use crate::state::services::{Lifecycle, Service};

/// Maximum number of names in one warning.
const NAMES_MAX: usize = 8;

/// Returns the warnings for a command on the state before it.
pub(super) fn of(viewer: &Viewer<'_>, state: &State, command: &ServiceCommand) -> Vec<String> {
    let old = state.service(&command.name);
    let all = match &command.action {
        ServiceAction::Apply { definition, .. } => vec![
            missing_ports(state, definition),
            too_large(state, definition),
            old.and_then(|old| skipped_stops(state, old, definition.instances)),
        ],
        ServiceAction::Scale { instances } => {
            vec![old.and_then(|old| skipped_stops(state, old, *instances))]
        }
        ServiceAction::Delete { .. } => vec![dependants(viewer, state, &command.name)],
        _ => Vec::new(),
    };
    all.into_iter().flatten().map(|text| format!("warning: {text}")).collect()
}

fn listed(names: impl Iterator<Item = String>) -> Option<String> {
    let mut names: Vec<String> = names.take(NAMES_MAX + 1).collect();
    names.iter_mut().skip(NAMES_MAX).for_each(|it| "…".clone_into(it));
    (!names.is_empty()).then(|| names.join(", "))
}

fn missing_ports(state: &State, definition: &Definition) -> Option<String> {
    state.agents().next()?;
    let is_offered = |number: &u16| {
        let port = Value::Ranges(port_set([u64::from(*number)]));
        let mut declared = state.agents().flat_map(|it| it.info.resources.iter());
        declared.any(|it| it.name.as_str() == "ports" && it.value.contains(&port))
    };
    let missing = definition.fixed_ports.values().filter(|it| !is_offered(it));
    let missing = listed(missing.map(ToString::to_string))?;
    Some(format!("no agent offers the port {missing}; see \"Ports\" in docs/services/names.md"))
}

/// Names an amount of one instance that no agent has, even when it is empty.
fn too_large(state: &State, definition: &Definition) -> Option<String> {
    let mut wanted = definition.total_resources();
    for volume in &definition.volumes {
        let disk = wanted.entry("disk".to_owned()).or_default();
        *disk = disk.saturating_add(volume.size);
    }
    wanted.iter().find_map(|(name, amount)| {
        let sizes = state.agents().map(|agent| {
            let declared = agent.info.resources.iter().filter(|it| it.name.as_str() == name);
            declared.fold(Scalar::default(), |sum, it| sum.saturating_add(it.value.quantity()))
        });
        let largest = sizes.max().filter(|it| it < amount)?;
        let unit = if matches!(name.as_str(), "mem" | "disk") { " MiB" } else { "" };
        Some(format!(
            "an instance needs {name} {amount}{unit}, and the largest agent has {largest}{unit}"
        ))
    })
}

/// Names the instances that a scale-down removes without their stop command.
fn skipped_stops(state: &State, service: &Service, instances: u32) -> Option<String> {
    let definition = &service.definition;
    let has_leave = definition.members.as_ref().is_some_and(|it| it.leave.is_some());
    definition.stop.command.as_ref().filter(|_| instances > 0 && !has_leave)?;
    let budget = state.budget(service);
    let down: BTreeSet<u32> =
        (instances..service.desired()).filter(|it| !budget.is_available(*it)).collect();
    let names = listed(down.into_iter().map(|index| definition.instance_name(index)))?;
    Some(format!(
        "the stop command may not run for {names}, which is not healthy; `members.leave` can \
         remove such a member"
    ))
}

fn dependants(viewer: &Viewer<'_>, state: &State, name: &String) -> Option<String> {
    let all = state.services().filter(|it| {
        it.lifecycle == Lifecycle::Active
            && it.definition.after.contains(name)
            && is_visible(viewer, it)
    });
    let names = listed(all.map(|it| it.name().to_owned()))?;
    Some(format!("these services depend on {name}, through `after`: {names}"))
}
