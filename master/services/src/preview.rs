//! Describes what a new service would reserve, and where. The order of offers decides among the
//! agents that have room, so the preview lists them instead of predicting one for each instance.

use resources::resource::value::Scalar;

use super::instance::Context;
use super::layout::Tenant;
use super::memory::History;
use super::room::shortage;

/// Maximum number of agents or instances in one line.
const NAMES_MAX: usize = 8;

/// Returns the lines for a dry run. The context has the state after the service's creation.
#[must_use]
pub fn preview(context: &Context<'_>) -> Vec<String> {
    let Context { state, service, holdings, .. } = *context;
    let definition = &*service.definition;
    let amount = |(name, amount): (String, Scalar)| match name.as_str() {
        "mem" | "disk" => format!("{name} {amount} MiB"),
        _ => format!("{name} {amount}"),
    };
    let mut needs: Vec<String> = definition.total_resources().into_iter().map(amount).collect();
    needs.extend(definition.ports.iter().map(|name| format!("port {name}")));
    needs.extend(definition.volumes.iter().map(|it| format!("volume {} {} MiB", it.name, it.size)));
    let mut lines = vec![
        format!("instances: {}, in the role {}", definition.instances, definition.role),
        format!("each instance reserves: {}", needs.join(", ")),
    ];
    let home = |index: u32| service.home(state, holdings, index).site();
    let kept = (0..definition.instances).filter_map(|index| {
        Some(format!("{} on {}", definition.instance_name(index), home(index)?.agent_id))
    });
    lines.extend(listed(kept).map(|it| format!("instances that return to kept volumes: {it}")));
    let Some(index) = (0..definition.instances).find(|it| home(*it).is_none()) else {
        return lines;
    };
    let tenant = Tenant { service, definition, index, keeps_sizes: false, former: &[] };
    let (missing, domains) = (tenant.layout(&[]).missing, context.domains());
    let agents = state.agents().filter(|agent| {
        context.obstacle(agent).is_none()
            && context.admits(index, agent, &domains).is_ok()
            && shortage(tenant, &missing, agent).is_none()
    });
    let names = agents.map(|agent| {
        let suffix = agent.id.as_str().rsplit('-').next().unwrap_or_default();
        format!("{} ({suffix})", agent.info.hostname)
    });
    lines.push(match listed(names) {
        Some(names) => format!("agents with room for an instance: {names}"),
        None => "warning: no active agent has room for an instance and meets its placement".into(),
    });
    lines
}

/// Returns a warning if the next new instance can get only a disk with a risk.
#[must_use]
pub fn disk_warning(context: &Context<'_>) -> Option<String> {
    let Context { state, service, holdings, .. } = *context;
    let index =
        (0..service.desired()).find(|it| service.home(state, holdings, *it).site().is_none())?;
    let instance = context.facts(index, &[], History::default());
    let mut least = None;
    for risk in context.risks(&instance) {
        least = Some(risk.exists().then_some(risk)?.min(least.unwrap_or(risk)));
    }
    let (name, warning) = (service.definition.instance_name(index), least?.warning()?);
    Some(format!("warning: at best, {name} goes to an agent {warning}"))
}

fn listed(mut names: impl Iterator<Item = String>) -> Option<String> {
    let first: Vec<String> = names.by_ref().take(NAMES_MAX).collect();
    let more = if names.next().is_some() { " and more" } else { "" };
    (!first.is_empty()).then(|| format!("{}{more}", first.join(", ")))
}
