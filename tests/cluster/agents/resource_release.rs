//! Tests when resources are released. A volume stays in use until its agent confirms that its last
//! user has exited. Reservations count against quota for as long as their agent may return.

use std::fs;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, assert_success, holdfast, stderr_of};
use crate::support::scheduler::{
    Framework, create, launch, reserve, reserved_for, unreserved, volume_for,
};
use crate::support::wait;

const FLAGS: [&str; 4] =
    ["--master-flag", "allocation-interval=50ms", "--agent-resources", "cpus:4;mem:1024;disk:1024"];

/// Ignores SIGTERM, and runs until the test puts a file `release` into its volume.
const IGNORES_SIGTERM: &str =
    "trap '' TERM; touch data/ready; until [ -e data/release ]; do sleep 0.05; done";

fn has_volume(offer: &Value) -> bool {
    offer["resources"].as_array().unwrap().iter().any(|it| it["disk"]["persistence"].is_object())
}

/// Starts [`IGNORES_SIGTERM`] on a new volume, with a grace period that outlasts the test.
async fn start_task_ignoring_sigterm(dev: &DevCluster, framework: &mut Framework) {
    let offer = framework.offers().await.remove(0);
    let volume = volume_for("a", "v1", 64.0);
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0), volume.clone()];
    let mut task = launch("t1", &offer, &resources, IGNORES_SIGTERM);
    let grace = json!({"grace_period": {"nanoseconds": 600_000_000_000_u64}});
    task["launch"]["task_infos"][0]["kill_policy"] = grace;
    let disk = reserved_for("a", "disk", 64.0);
    framework.accept(&[&offer], &[reserve("r", &[disk]), create("c", &[volume]), task]).await;
    // TASK_RUNNING stays unacknowledged, and must not hold up the terminal status.
    framework.wait_for_state("t1", "TASK_STARTING").await;
    let ready = dev.work_dir(0).join("volumes/roles/a/v1/ready");
    wait::until("the task's start", DEADLINE, async || {
        if ready.exists() { Ok(()) } else { Err("no file yet".to_owned()) }
    })
    .await
    .unwrap();
}

async fn assert_volume_is_withheld(dev: &DevCluster, successor: &mut Framework) {
    let offers = successor.offers().await;
    assert!(!offers.iter().any(has_volume), "{offers:#?}");
    let destroyed = dev.call(0, "DESTROY_VOLUMES", &[volume_for("a", "v1", 64.0)]).await;
    destroyed.expect("DESTROY", 400, "Persistent volumes in use");
}

#[tokio::test]
async fn torn_down_task_keeps_its_volume_over_a_failover_and_an_agent_restart() {
    let mut dev = DevCluster::start_with(3, 1, &FLAGS);
    // Also waits for the highest feature level.
    dev.last_log_index().await;
    let mut owner = Framework::subscribe(&dev, "a").await;
    start_task_ignoring_sigterm(&dev, &mut owner).await;
    owner.call("TEARDOWN", "teardown", Value::Null).await;
    let mut successor = Framework::subscribe(&dev, "a").await;
    assert_volume_is_withheld(&dev, &mut successor).await;

    let killed = [Member::Master(dev.leader().await), Member::Agent(0)];
    killed.iter().for_each(|member| dev.cluster.signal(*member, Signal::KILL).unwrap());
    dev.cluster.wait_for_exit(&killed, DEADLINE).await.unwrap();
    assert_success(&dev.resume());
    successor.resubscribe().await;
    assert_volume_is_withheld(&dev, &mut successor).await;

    fs::write(dev.work_dir(0).join("volumes/roles/a/v1/release"), "").unwrap();
    // A volume alone is below the minimum offer size, so resubscribe to release the outstanding
    // offer.
    successor.resubscribe().await;
    loop {
        let offers = successor.offers().await;
        if offers.iter().any(has_volume) {
            break;
        }
        successor.decline(0.0, &offers).await;
    }
    dev.assert_no_errors();
}

#[tokio::test]
async fn reservations_of_an_agent_that_left_count_and_the_cli_warns_above_the_limit() {
    let dev = DevCluster::start_with(1, 2, &FLAGS);
    let master = dev.leader_address().await;
    let run = |arguments: &[&str]| {
        let output = holdfast(&[arguments, &["--master", &master]].concat());
        assert_success(&output);
        stderr_of(&output)
    };
    let (first, second) = (dev.agent_id(0).await, dev.agent_id(1).await);
    let create = ["reservation", "create", "--role", "a/b", "--resources", "cpus:2", "--agent"];
    run(&["quota", "set", "a", "--limit", "cpus:2"]);
    assert_eq!(run(&[&create[..], &[&first, "--wait"]].concat()), "");
    dev.cluster.signal(Member::Agent(0), Signal::USR1).unwrap();
    dev.cluster.wait_for_exit(&[Member::Agent(0)], DEADLINE).await.unwrap();
    let warning = "role a now consumes cpus 4, above its limit of cpus 2";
    let stderr = run(&[&create[..], &[&second]].concat());
    assert!(stderr.contains(warning), "{stderr}");

    let mut operation = json!({"type": "RESERVE", "agent_id": second});
    operation["reserve"] = json!({"resources": [reserved_for("a", "cpus", 1.0)]});
    let file = dev.dir().join("plan.json");
    fs::write(&file, json!({"operations": [operation]}).to_string()).unwrap();
    let stderr = run(&["apply", "-f", file.to_str().unwrap()]);
    assert!(stderr.contains("consumes cpus 5"), "{stderr}");
}
