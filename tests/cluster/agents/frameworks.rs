//! Tests frameworks end to end: the state of a new leader without agents, two bugs observed in
//! Mesos, and field report V05.

use std::fs;
use std::path::PathBuf;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::scheduler::{
    Framework, amount, create, launch, reserve, reserved_for, unreserved, volume_for,
};
use crate::support::wait;

const FLAGS: [&str; 4] =
    ["--master-flag", "allocation-interval=50ms", "--agent-resources", "cpus:4;mem:1024;disk:1024"];

/// Reserves disk, creates a 64 MB volume and starts a task on it, all in one ACCEPT.
async fn task_on_volume(framework: &mut Framework, task_id: &str, command: &str) -> Value {
    let offer = framework.offers().await.remove(0);
    let disk = reserved_for("a", "disk", 64.0);
    let volume = volume_for("a", "v1", 64.0);
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0), volume.clone()];
    let operations = [
        reserve("reserve", &[disk]),
        create("create", &[volume]),
        launch(task_id, &offer, &resources, command),
    ];
    framework.accept(&[&offer], &operations).await;
    framework.wait_for_state(task_id, "TASK_RUNNING").await;
    offer
}

fn volume_dir(dev: &DevCluster) -> PathBuf {
    dev.work_dir(0).join("volumes/roles/a/v1")
}

/// With all agents stopped, a new leader lists every reservation, volume, task, quota and weight.
#[tokio::test]
async fn new_leader_has_full_state_without_agents() {
    let mut dev = DevCluster::start_with(3, 1, &FLAGS);
    let mut framework = Framework::subscribe(&dev, "a").await;
    task_on_volume(&mut framework, "t1", "sleep 1000").await;
    let config = json!({"role": "a", "guarantees": {"cpus": {"value": 1.0}},
        "limits": {"cpus": {"value": 2.0}}});
    let quota =
        json!({"type": "UPDATE_QUOTA", "update_quota": {"quota_configs": [config.clone()]}});
    let infos = json!([{"role": "a", "weight": 2.5}]);
    let weights = json!({"type": "UPDATE_WEIGHTS", "update_weights": {"weight_infos": infos}});
    for call in [quota, weights] {
        dev.post("/api/v1", &[], &call).await.expect("a rule", 200, "");
    }
    let rules = [dev.read("/quota").await, dev.read("/weights").await];
    let before = dev.slave(0).await;
    dev.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[Member::Agent(0)], DEADLINE).await.unwrap();
    let leader = Member::Master(dev.leader().await);
    dev.cluster.signal(leader, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[leader], DEADLINE).await.unwrap();

    let after = dev.slave(0).await;
    for key in ["reserved_resources_full", "resources", "used_resources", "id"] {
        assert_eq!(after[key], before[key], "{key}");
    }
    assert!(after["reserved_resources_full"].to_string().contains("\"v1\""), "{after}");
    assert_eq!(after["active"], false);
    assert_eq!([dev.read("/quota").await, dev.read("/weights").await], rules);
    assert_eq!(rules[0]["configs"], json!([config]));
    let tasks = dev.read("/tasks").await;
    assert_eq!(tasks["tasks"][0]["id"], "t1", "{tasks}");
    assert_eq!(tasks["tasks"][0]["state"], "TASK_RUNNING", "{tasks}");
    framework.resubscribe().await;
    framework.call("RECONCILE", "reconcile", json!({"tasks": []})).await;
    let status = framework.status("t1").await;
    assert_eq!(status["state"], "TASK_RUNNING", "{status}");
    assert_eq!(status["reason"], "REASON_RECONCILIATION", "{status}");
    // Restart the agent so that it can stop the task at teardown.
    crate::support::harness::assert_success(&dev.resume());
}

/// Disk that SHRINK_VOLUME frees in an ACCEPT is offered again. Mesos loses it.
#[tokio::test]
async fn disk_freed_by_shrink_is_offered_again() {
    let dev = DevCluster::start_with(1, 1, &FLAGS);
    let mut framework = Framework::subscribe(&dev, "a").await;
    let offer = framework.offers().await.remove(0);
    // Leave non-volume disk of the same reservation in the offer. This triggers the Mesos bug.
    let operations = [
        reserve("reserve", &[reserved_for("a", "disk", 200.0)]),
        create("create", &[volume_for("a", "v1", 100.0)]),
    ];
    framework.accept(&[&offer], &operations).await;
    // Resources are not offered until the agent has confirmed them.
    let offer = loop {
        let offer = framework.offers().await.remove(0);
        if amount(&offer["resources"], "disk") == 1024.0 {
            break offer;
        }
        framework.decline(0.0, &[offer]).await;
    };
    let shrink = json!({
        "type": "SHRINK_VOLUME",
        "id": {"value": "shrink"},
        "shrink_volume": {"volume": volume_for("a", "v1", 100.0), "subtract": {"value": 60.0}},
    });
    framework.accept(&[&offer], &[shrink]).await;
    // Waiting for the operation's status would discard an offer that arrives before it.
    loop {
        let offer = framework.offers().await.remove(0);
        let reserved: f64 = offer["resources"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|resource| resource["name"] == "disk" && resource["disk"].is_null())
            .filter(|resource| {
                resource["reservations"].as_array().is_some_and(|stack| !stack.is_empty())
            })
            .filter_map(|resource| resource["scalar"]["value"].as_f64())
            .sum();
        if reserved == 160.0 {
            break;
        }
        framework.decline(0.0, &[offer]).await;
    }
}

/// An ACCEPT or DECLINE that names another framework's offer does not affect that offer.
#[tokio::test]
async fn offers_of_other_frameworks_cannot_be_used() {
    let dev = DevCluster::start_with(1, 1, &FLAGS);
    let mut owner = Framework::subscribe(&dev, "a").await;
    let offer = owner.offers().await.remove(0);
    let mut other = Framework::subscribe(&dev, "b").await;
    other.decline(0.0, std::slice::from_ref(&offer)).await;
    let stolen = [reserve("stolen", &[reserved_for("b", "cpus", 1.0)])];
    other.accept(&[&offer], &stolen).await;
    assert_eq!(other.operation_status("stolen").await["state"], "OPERATION_ERROR");

    let own = [reserve("own", &[reserved_for("a", "cpus", 1.0)])];
    owner.accept(&[&offer], &own).await;
    assert_eq!(owner.operation_status("own").await["state"], "OPERATION_FINISHED");
    let rescinded = owner.received.iter().find(|event| event["type"] == "RESCIND");
    assert_eq!(rescinded, None);
}

/// V05: sandbox garbage collection never follows a symlink into a volume.
#[tokio::test]
async fn v05_cleaning_a_sandbox_leaves_the_volume() {
    let flags = [&FLAGS[..], &["--agent-flag", "gc-delay=10ms"]].concat();
    let mut dev = DevCluster::start_with(1, 1, &flags);
    let mut framework = Framework::subscribe(&dev, "a").await;
    let command = "echo kept > data/marker; ln -s \"$PWD/data\" second; sleep 1000";
    let offer = task_on_volume(&mut framework, "t1", command).await;
    let marker = volume_dir(&dev).join("marker");
    wait::until("the marker", DEADLINE, async || match fs::read_to_string(&marker) {
        Ok(text) if text == "kept\n" => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await
    .unwrap();
    let agent_id = offer["agent_id"]["value"].as_str().unwrap().to_owned();
    let sandbox = dev
        .work_dir(0)
        .join("slaves")
        .join(agent_id)
        .join("frameworks")
        .join(&framework.id)
        .join("executors/t1/runs/latest");
    assert!(sandbox.is_dir(), "{}", sandbox.display());

    dev.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[Member::Agent(0)], DEADLINE).await.unwrap();
    crate::support::harness::assert_success(&dev.resume());
    framework.call("KILL", "kill", json!({"task_id": {"value": "t1"}})).await;
    framework.wait_for_state("t1", "TASK_KILLED").await;
    wait::until("the sandbox is gone", DEADLINE, async || {
        if sandbox.exists() { Err(format!("{} is there", sandbox.display())) } else { Ok(()) }
    })
    .await
    .unwrap();
    assert_eq!(fs::read_to_string(&marker).unwrap(), "kept\n");
}
