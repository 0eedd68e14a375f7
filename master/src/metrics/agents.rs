//! Metrics of agent states, absences, registrations and transitions.

use schema::{Absence, AbsenceKind};

use super::inputs::MetricInputs;
use super::{Sample, count, number};
use crate::leader::AgentCounts;

/// Only this many absent agents are named, which bounds the size of a scrape.
const ABSENCES_MAX: usize = 1_000;

/// Counts the agents that are not serving, and names their hosts.
pub(crate) fn absences(mut all: Vec<Absence>) -> Vec<Sample> {
    let counts = ["planned", "brief", "lost"].map(|kind| {
        let count = all.iter().filter(|it| it.kind.as_str() == kind).count();
        Sample::gauge("master_agents_absent", "Agents that are not serving.", number(count))
            .label("kind", kind)
    });
    // A large maintenance must not displace a lost machine.
    all.sort_by_key(|it| it.kind == AbsenceKind::Planned);
    let named = all.into_iter().take(ABSENCES_MAX).map(|it| {
        let help = "When an agent stopped serving.";
        Sample::gauge("master_agent_absent_timestamp_seconds", help, it.since)
            .label("agent", it.agent_id)
            .label("cause", it.cause.as_str())
            .label("host", it.hostname)
            .label("kind", it.kind.as_str())
    });
    counts.into_iter().chain(named).collect()
}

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
