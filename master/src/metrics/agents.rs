//! Metrics of agent states, registrations and transitions.

use super::inputs::MetricInputs;
use super::{Sample, count, number};
use crate::leader::AgentCounts;

pub(super) fn samples(inputs: &MetricInputs) -> Vec<Sample> {
    let (all, counts) = (inputs.state.agents, &inputs.counts);
    let connected = inputs.agents_connected.min(all);
    let active = inputs.agents_active.min(connected);
    let agents = &counts.agents;
    let gauge = |mesos: &'static str, state: &'static str, value: usize| {
        Sample::gauge("master_agents", "Agents by state.", number(value))
            .label("state", state)
            .mesos(mesos)
    };
    let registrations = |mesos: &'static str, kind: &'static str, value: u64| {
        let help = "Agent registrations handled by this process as leader.";
        Sample::counter("master_agent_registrations_total", help, value)
            .label("kind", kind)
            .mesos(mesos)
    };
    vec![
        gauge("master/slaves_connected", "connected", connected),
        gauge("master/slaves_disconnected", "disconnected", all - connected),
        gauge("master/slaves_active", "active", active),
        gauge("master/slaves_inactive", "inactive", all - active),
        gauge("master/slaves_unreachable", "unreachable", inputs.state.unreachable_agents),
        registrations("master/slave_registrations", "new_or_changed", counts.agents_registered),
        registrations("master/slave_reregistrations", "unchanged", counts.agents_reregistered),
        Sample::only_mesos("master/messages_register_slave", count(counts.agents_registered)),
        Sample::only_mesos("master/messages_reregister_slave", count(counts.agents_reregistered)),
        Sample::only_mesos("master/messages_unregister_slave", count(agents.unregistered)),
        transitions("departed", agents.marked_away).mesos("master/slave_unreachable_scheduled"),
        transitions("back_in_time", agents.reconnected).mesos("master/slave_unreachable_canceled"),
        transitions("returned", agents.returned),
        transitions("unreachable", agents.unreachable).mesos("master/slave_unreachable_completed"),
        transitions("unregistered", agents.unregistered)
            .mesos("master/slave_removals/reason_unregistered"),
        transitions("gone", agents.gone),
        transitions("forgotten", agents.forgotten),
    ]
    .into_iter()
    .chain(removals(agents))
    .collect()
}

fn transitions(to: &'static str, value: u64) -> Sample {
    let help = "Agent state transitions while this process was leader.";
    Sample::counter("master_agent_changes_total", help, value).label("to", to)
}

/// Returns Mesos' removal counters. Some are always zero: this master never shuts down an agent for
/// being away, and a registration never replaces another agent.
fn removals(agents: &AgentCounts) -> impl Iterator<Item = Sample> {
    let removed = agents.unreachable + agents.unregistered + agents.gone;
    let named = [
        ("master/slave_removals", removed),
        ("master/slave_removals/reason_unhealthy", agents.unreachable),
        ("master/slave_removals/reason_registered", 0),
        ("master/recovery_slave_removals", agents.not_recovered),
        ("master/slave_shutdowns_scheduled", 0),
        ("master/slave_shutdowns_canceled", 0),
        ("master/slave_shutdowns_completed", 0),
    ];
    named.into_iter().map(|(name, value)| Sample::only_mesos(name, count(value)))
}
