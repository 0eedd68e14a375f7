//! Builds the operations of one job: a task on a volume of its own.

use proto::mesos::v1::offer::Operation;
use serde_json::{Value, json};

use crate::client::observe::LABEL_KEY;
use crate::drills::workload::ROLE;

/// Disk of a job's volume, in MB.
const VOLUME_MB: u32 = 1;

/// The volume's path in the task's sandbox.
const MOUNT: &str = "data";

/// File in the volume to which each start of the task adds its process id.
pub(in crate::drills) const STARTS_FILE: &str = "starts";

/// The resources of one job: CPUs, and memory and disk in MB.
pub(in crate::drills) const JOB_RESOURCES: (f64, f64, f64) = (0.01, 1.0, 1.0);

/// RESERVE, CREATE and LAUNCH of one job. Operations are named after the attempt.
pub(super) fn operations(
    task_id: &str,
    attempt: u32,
    agent_id: &str,
    principal: Option<&str>,
) -> [Operation; 3] {
    let mut reservation = json!({
        "type": "DYNAMIC",
        "role": ROLE,
        "labels": {"labels": [{"key": LABEL_KEY, "value": task_id}]},
    });
    let mut persistence = json!({"id": task_id});
    if let Some(principal) = principal {
        reservation["principal"] = json!(principal);
        persistence["principal"] = json!(principal);
    }
    let mut disk = scalar("disk", f64::from(VOLUME_MB));
    disk["reservations"] = json!([reservation]);
    let mut volume = disk.clone();
    volume["disk"] = json!({
        "persistence": persistence,
        "volume": {"container_path": MOUNT, "mode": "RW"},
    });
    let (cpus, mem, _) = JOB_RESOURCES;
    let task = json!({
        "name": task_id,
        "task_id": {"value": task_id},
        "agent_id": {"value": agent_id},
        "resources": [scalar("cpus", cpus), scalar("mem", mem), volume],
        "command": {"value": format!("echo $$ >> {MOUNT}/{STARTS_FILE}; exec sleep 86400")},
    });
    let id = |step: &str| json!({"value": operation_id(task_id, attempt, step)});
    [
        json!({"type": "RESERVE", "id": id("reserve"), "reserve": {"resources": [disk]}}),
        json!({"type": "CREATE", "id": id("create"), "create": {"volumes": [volume]}}),
        json!({"type": "LAUNCH", "launch": {"task_infos": [task]}}),
    ]
    .map(|it| proto::json::decode(it.to_string().as_bytes()).expect("a well-formed operation"))
}

/// Builds the framework's id for an operation.
pub(in crate::drills) fn operation_id(task_id: &str, attempt: u32, step: &str) -> String {
    format!("{task_id}.{attempt}.{step}")
}

fn scalar(name: &str, value: f64) -> Value {
    json!({"name": name, "type": "SCALAR", "scalar": {"value": value}})
}
