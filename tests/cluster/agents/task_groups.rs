//! Tests task groups under the default executor: the tasks start together and survive an agent
//! restart.

use std::collections::BTreeSet;
use std::fs;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, assert_success};
use crate::support::scheduler::{Framework, unreserved};

const TASKS: [&str; 2] = ["t1", "t2"];

/// Builds a LAUNCH_GROUP of both tasks. Each runs until `stop_file` exists.
fn launch_group(offer: &Value, stop_file: &str) -> Value {
    let script = format!("until [ -e {stop_file} ]; do sleep 0.05; done");
    let tasks = TASKS.map(|id| {
        json!({
            "name": id,
            "task_id": {"value": id},
            "agent_id": offer["agent_id"],
            "resources": [unreserved("cpus", 0.1), unreserved("mem", 32.0)],
            "command": {"value": script},
        })
    });
    let executor = json!({
        "type": "DEFAULT",
        "executor_id": {"value": "pod"},
        "resources": [unreserved("cpus", 0.1), unreserved("mem", 32.0), unreserved("disk", 32.0)],
    });
    let group = json!({"executor": executor, "task_group": {"tasks": tasks}});
    json!({"type": "LAUNCH_GROUP", "launch_group": group})
}

/// Acknowledges status updates until every task has reported `state`.
async fn wait_for_all(framework: &mut Framework, state: &str) {
    let mut pending = BTreeSet::from(TASKS.map(str::to_owned));
    while !pending.is_empty() {
        let status = framework
            .next(&format!("{state} of {pending:?}"), |event| {
                let status = &event["update"]["status"];
                status.is_object().then(|| status.clone())
            })
            .await;
        if status["uuid"].is_string() {
            let body = json!({"agent_id": status["agent_id"], "task_id": status["task_id"],
                "uuid": status["uuid"]});
            framework.call("ACKNOWLEDGE", "acknowledge", body).await;
        }
        assert_eq!(status["executor_id"]["value"], "pod", "{status}");
        if status["state"] == state {
            pending.remove(status["task_id"]["value"].as_str().unwrap());
        }
    }
}

#[tokio::test]
async fn task_group_survives_an_agent_restart() {
    let mut dev = DevCluster::start(1, 1);
    let stop_file = dev.dir().join("stop");
    let mut framework = Framework::subscribe(&dev, "pods").await;
    let offer = framework.offers().await[0].clone();
    framework.accept(&[&offer], &[launch_group(&offer, stop_file.to_str().unwrap())]).await;
    wait_for_all(&mut framework, "TASK_RUNNING").await;

    let agent = Member::Agent(0);
    dev.cluster.signal(agent, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[agent], DEADLINE).await.unwrap();
    assert_success(&dev.resume());
    fs::write(stop_file, "").unwrap();
    wait_for_all(&mut framework, "TASK_FINISHED").await;
    let states =
        framework.received.iter().filter_map(|event| event["update"]["status"]["state"].as_str());
    let known = ["TASK_STARTING", "TASK_RUNNING", "TASK_FINISHED"];
    assert!(states.clone().all(|state| known.contains(&state)), "{:?}", states.collect::<Vec<_>>());
}
