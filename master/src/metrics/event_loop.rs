//! Metrics of the leader's messages, queues and allocation cycles, under their Mesos names.

use super::{Sample, count, milliseconds, number, timer};
use crate::leader::Counts;

pub(super) fn samples(counts: &Counts) -> Vec<Sample> {
    let Counts { messages, queues, cycles, .. } = counts;
    let to_frameworks = messages.to_frameworks.valid + messages.to_frameworks.invalid;
    let values = [
        ("master/dropped_messages", count(messages.dropped)),
        ("master/messages_authenticate", count(messages.authenticated)),
        ("master/messages_deactivate_framework", count(messages.streams_closed)),
        ("master/messages_executor_to_framework", count(to_frameworks)),
        ("master/messages_exited_executor", count(messages.executor_exits)),
        ("master/messages_launch_tasks", count(messages.launches)),
        ("master/messages_reregister_framework", count(messages.resubscriptions)),
        ("master/event_queue_http_requests", number(queues.calls)),
        ("master/event_queue_messages", number(queues.agent_messages)),
        ("master/event_queue_dispatches", number(queues.applied_entries)),
        ("registrar/queued_operations", number(queues.proposals)),
        ("registrar/state_fetch_ms", milliseconds(counts.takeover_time)),
        ("allocator/mesos/allocation_runs", count(cycles.runs)),
    ];
    let mut samples = Vec::from(values.map(|(name, value)| Sample::only_mesos(name, value)));
    for (name, delivery) in [
        ("status_updates", messages.statuses),
        ("status_update_acknowledgements", messages.acknowledgements),
        ("framework_to_executor_messages", messages.to_executors),
        ("executor_to_framework_messages", messages.to_frameworks),
    ] {
        samples.push(Sample::only_mesos(format!("master/valid_{name}"), count(delivery.valid)));
        samples.push(Sample::only_mesos(format!("master/invalid_{name}"), count(delivery.invalid)));
    }
    samples.extend(timer("allocator/mesos/allocation_run_ms", &cycles.times.0));
    samples.extend(timer("allocator/mesos/allocation_run_latency_ms", &cycles.delays.0));
    samples
}
