//! Serves `/containers` and `/monitor/statistics`: the running executors and their current resource
//! usage, from their cgroups or else from `/proc`.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use resources::resource::Resource;
use resources::set::Resources;
use serde_json::{Value, json};

use super::{frameworks, render};
use crate::core::event::VolumeKey;
use crate::driver::{ExecutorView, View};
use crate::exec::isolation::usage::Usage;
use crate::exec::system::process;
use crate::exec::system::process::ProcessUsage;

/// Bytes of one MB of a resource.
const MEGABYTE: f64 = 1_048_576.0;

/// `/containers`: every executor with the status of its container.
pub(super) fn containers(view: &View) -> Value {
    let usage = usage_by_session();
    let rendered = view.executors.iter().map(|executor| {
        let mut rendered = entry(view, executor, &usage);
        if let Value::Object(fields) = &mut rendered {
            fields.insert("container_id".to_owned(), json!(executor.row.container));
            let status = render::container_status(view, executor);
            fields.insert(
                "status".to_owned(),
                status.as_ref().map_or(json!({}), frameworks::to_json),
            );
        }
        rendered
    });
    rendered.collect()
}

/// `/monitor/statistics`: the resource usage of every executor.
pub(super) fn statistics(view: &View) -> Value {
    let usage = usage_by_session();
    view.executors.iter().map(|executor| entry(view, executor, &usage)).collect()
}

fn entry(view: &View, executor: &ExecutorView, usage: &BTreeMap<u32, ProcessUsage>) -> Value {
    let info = render::executor_info(executor);
    json!({
        "framework_id": executor.name.framework_id.to_string(),
        "executor_id": executor.name.executor_id.to_string(),
        "executor_name": info.name(),
        "source": info.source(),
        "statistics": executor_statistics(view, executor, usage),
    })
}

fn executor_statistics(
    view: &View,
    executor: &ExecutorView,
    usage: &BTreeMap<u32, ProcessUsage>,
) -> Value {
    let tasks = view.tasks.iter().filter(|task| executor.owns(task));
    let tasks = tasks.filter(|task| !task.status.state.is_terminal());
    let own = executor.row.info.iter().flat_map(|info| &info.resources);
    let used: Resources = own.chain(tasks.flat_map(|task| &task.row.info.resources)).collect();
    let amounts = used.quantities();
    let amount = |name: &str| amounts.get(name).map_or(0.0, |amount| amount.to_f64());
    let pid = render::container_status(view, executor).and_then(|status| status.executor_pid);
    let session = pid.and_then(process::session);
    let usage = session.and_then(|session| usage.get(&session)).copied().unwrap_or_default();
    let mut statistics = json!({
        "timestamp": SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64(),
        "processes": usage.processes,
        "cpus_limit": amount("cpus"),
        "cpus_user_time_secs": seconds(usage.user),
        "cpus_system_time_secs": seconds(usage.system),
        "mem_limit_bytes": amount("mem") * MEGABYTE,
        "mem_rss_bytes": usage.resident_bytes,
        "disk_limit_bytes": amount("disk") * MEGABYTE,
    });
    add_isolated(&mut statistics, &Usage::of(&executor.run_dir));
    let volumes: Vec<Value> = used.volumes().filter_map(|it| volume(view, it)).collect();
    if !volumes.is_empty() {
        // Omitted when empty: monitoring tools sum the values of this object and fail on a list.
        statistics["disk_statistics"] = json!(volumes);
    }
    statistics
}

/// Replaces the requests and the sums over processes with what the isolators enforce and count.
fn add_isolated(statistics: &mut Value, usage: &Usage) {
    if let Some(processes) = usage.processes {
        statistics["processes"] = json!(processes.count);
        statistics["threads"] = json!(processes.threads);
    }
    if let Some(cpu) = usage.cpu {
        statistics["cpus_user_time_secs"] = json!(seconds(cpu.user));
        statistics["cpus_system_time_secs"] = json!(seconds(cpu.system));
        statistics["cpus_soft_limit"] = statistics["cpus_limit"].clone();
        if let Some(cap) = cpu.cap.and_then(|cap| u32::try_from(cap).ok()) {
            statistics["cpus_limit"] = json!(f64::from(cap) / 1_000.0);
            statistics["cpus_nr_periods"] = json!(cpu.periods);
            statistics["cpus_nr_throttled"] = json!(cpu.throttled_periods);
            statistics["cpus_throttled_time_secs"] = json!(seconds(cpu.throttled));
        }
    }
    if let Some(memory) = usage.memory {
        statistics["mem_total_bytes"] = json!(memory.total);
        statistics["mem_rss_bytes"] = json!(memory.anonymous);
        statistics["mem_cache_bytes"] = json!(memory.cache);
        statistics["mem_soft_limit_bytes"] = statistics["mem_limit_bytes"].clone();
        if let Some(limit) = memory.limit {
            statistics["mem_limit_bytes"] = json!(limit);
        }
    }
    if let Some(bytes) = usage.sandbox_bytes {
        statistics["disk_used_bytes"] = json!(bytes);
    }
}

/// Renders a volume's disk usage, if it has been measured.
fn volume(view: &View, volume: &Resource) -> Option<Value> {
    let persistence = volume.disk.as_ref()?.persistence.as_ref()?;
    let used = view.disk_usage.get(&VolumeKey::of(volume)?)?;
    let principal = persistence.principal.as_ref().map(ToString::to_string);
    Some(json!({
        "persistence": {"id": persistence.id.to_string(), "principal": principal},
        "limit_bytes": used.limit_bytes,
        "used_bytes": used.bytes,
    }))
}

fn seconds(duration: Duration) -> f64 {
    duration.as_secs_f64()
}

/// Sums resource usage by session. An executor and its descendants share one session.
fn usage_by_session() -> BTreeMap<u32, ProcessUsage> {
    let mut sessions: BTreeMap<u32, ProcessUsage> = BTreeMap::new();
    for pid in process::processes() {
        if let Some((session, usage)) = process::usage(pid) {
            sessions.entry(session).or_default().add(usage);
        }
    }
    sessions
}
