//! Metrics of frameworks, offers, tasks and scheduler calls. Per-framework metrics appear only
//! under Mesos names.

use std::fmt::Write as _;

use resources::task::TaskState;

use super::inputs::MetricInputs;
use super::totals::FrameworkStats;
use super::{Sample, count, flag, number};
use crate::leader::OfferCounts;

/// Non-terminal task states, with their names in metrics.
const ACTIVE_STATES: [(TaskState, &str); 5] = [
    (TaskState::Staging, "staging"),
    (TaskState::Starting, "starting"),
    (TaskState::Running, "running"),
    (TaskState::Killing, "killing"),
    (TaskState::Unreachable, "unreachable"),
];

/// Terminal task states, with their names in metrics.
const TERMINAL_STATES: [(TaskState, &str); 8] = [
    (TaskState::Finished, "finished"),
    (TaskState::Failed, "failed"),
    (TaskState::Killed, "killed"),
    (TaskState::Lost, "lost"),
    (TaskState::Error, "error"),
    (TaskState::Dropped, "dropped"),
    (TaskState::Gone, "gone"),
    (TaskState::GoneByOperator, "gone_by_operator"),
];

/// Scheduler calls, with the names of the corresponding Mesos message counters.
const CALLS: [(&str, &str); 11] = [
    ("TEARDOWN", "master/messages_unregister_framework"),
    ("DECLINE", "master/messages_decline_offers"),
    ("REVIVE", "master/messages_revive_offers"),
    ("SUPPRESS", "master/messages_suppress_offers"),
    ("KILL", "master/messages_kill_task"),
    ("ACKNOWLEDGE", "master/messages_status_update_acknowledgement"),
    ("ACKNOWLEDGE_OPERATION_STATUS", "master/messages_operation_status_update_acknowledgement"),
    ("RECONCILE", "master/messages_reconcile_tasks"),
    ("RECONCILE_OPERATIONS", "master/messages_reconcile_operations"),
    ("MESSAGE", "master/messages_framework_to_executor"),
    ("REQUEST", "master/messages_resource_request"),
];

pub(super) fn samples(inputs: &MetricInputs) -> Vec<Sample> {
    let mut samples = connections(inputs);
    samples.extend(offers(inputs));
    samples.extend(tasks(inputs));
    samples.extend(calls(inputs));
    for framework in &inputs.state.frameworks {
        let offers = inputs.counts.by_framework.get(&framework.id);
        framework_samples(framework, offers.copied().unwrap_or_default(), &mut samples);
    }
    samples
}

fn connections(inputs: &MetricInputs) -> Vec<Sample> {
    let frameworks = &inputs.state.frameworks;
    let connected = frameworks.iter().filter(|framework| framework.is_subscribed).count();
    let away = frameworks.len() - connected;
    let gauge = |mesos: &'static str, state: &'static str, value: usize| {
        Sample::gauge("master_frameworks", "Frameworks by state.", number(value))
            .label("state", state)
            .mesos(mesos)
    };
    vec![
        gauge("master/frameworks_connected", "connected", connected),
        gauge("master/frameworks_disconnected", "disconnected", away),
        gauge("master/frameworks_active", "active", connected),
        gauge("master/frameworks_inactive", "inactive", away),
    ]
}

fn offers(inputs: &MetricInputs) -> Vec<Sample> {
    let outstanding = number(inputs.state.offers);
    let mut samples = vec![
        Sample::gauge("master_offers_outstanding", "Outstanding offers.", outstanding)
            .mesos("master/outstanding_offers"),
    ];
    samples.extend(offer_counts(inputs.counts.offers).map(|(event, value)| {
        let help = "Offers sent, accepted, declined and rescinded.";
        Sample::counter("master_offers_total", help, value).label("event", event)
    }));
    samples
}

fn offer_counts(offers: OfferCounts) -> [(&'static str, u64); 4] {
    [
        ("sent", offers.sent),
        ("accepted", offers.accepted),
        ("declined", offers.declined),
        ("rescinded", offers.rescinded),
    ]
}

fn tasks(inputs: &MetricInputs) -> Vec<Sample> {
    let active = ACTIVE_STATES.into_iter().map(|(state, name)| {
        let value = inputs.state.tasks.get(&state).copied().unwrap_or_default();
        Sample::gauge("master_tasks", "Tasks by state.", count(value))
            .label("state", name)
            .mesos(format!("master/tasks_{name}"))
    });
    let ended = TERMINAL_STATES.into_iter().map(|(state, name)| {
        let value = inputs.counts.tasks.get(&state).copied().unwrap_or_default();
        let help = "Tasks that terminated while this process was leader, by state.";
        Sample::counter("master_tasks_ended_total", help, value)
            .label("state", name)
            .mesos(format!("master/tasks_{name}"))
    });
    active.chain(ended).collect()
}

fn calls(inputs: &MetricInputs) -> Vec<Sample> {
    let counts = &inputs.counts;
    let calls_to = |name: &str| counts.calls.get(name).copied().unwrap_or_default();
    let mut samples: Vec<Sample> = CALLS
        .into_iter()
        .map(|(call, mesos)| {
            Sample::counter("master_scheduler_calls_total", "Scheduler calls.", calls_to(call))
                .label("call", call)
                .mesos(mesos)
        })
        .collect();
    for call in ["ACCEPT", "SHUTDOWN", "UPDATE_FRAMEWORK"] {
        samples.push(
            Sample::counter("master_scheduler_calls_total", "Scheduler calls.", calls_to(call))
                .label("call", call),
        );
    }
    samples.push(
        Sample::counter(
            "master_framework_subscriptions_total",
            "Framework subscriptions while this process was leader.",
            counts.frameworks_subscribed,
        )
        .mesos("master/messages_register_framework"),
    );
    samples.push(
        Sample::counter(
            "master_task_status_updates_total",
            "Task status updates received from agents.",
            counts.status_updates,
        )
        .mesos("master/messages_status_update"),
    );
    samples
}

/// Appends the metrics of one framework.
fn framework_samples(framework: &FrameworkStats, offers: OfferCounts, samples: &mut Vec<Sample>) {
    let prefix = format!("master/frameworks/{}/{}", escaped(&framework.name), framework.id);
    let mut put = |name: &str, value: f64| {
        samples.push(Sample::for_tenant(format!("{prefix}/{name}"), value));
    };
    put("subscribed", flag(framework.is_subscribed));
    for (event, value) in offer_counts(offers) {
        put(&format!("offers/{event}"), count(value));
    }
    for (state, _) in ACTIVE_STATES {
        let value = framework.tasks.get(&state).copied().unwrap_or_default();
        put(&format!("tasks/active/{}", state.as_str().to_lowercase()), count(value));
    }
    for (role, is_suppressed) in &framework.roles {
        put(&format!("roles/{role}/suppressed"), flag(*is_suppressed));
    }
}

/// Percent-encodes everything except letters, digits and `-_.~`, so that a name cannot add segments
/// to the metric path.
fn escaped(name: &str) -> String {
    let mut text = String::with_capacity(name.len());
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            text.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(text, "%{byte:02X}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_paths() {
        assert_eq!(escaped("web-1.x_y~"), "web-1.x_y~");
        assert_eq!(escaped("a b/ü"), "a%20b%2F%C3%BC");
    }
}
