//! Field report L14: the disks of a majority are full. Reads are served, calls that free resources
//! use the disk reserve, and other calls get 507. The masters start on such disks, and recover
//! automatically once there is space.

use std::fs;
use std::path::Path;

use chaos::client::Outcome;
use chaos::cluster::Member;
use chaos::cluster::namespace::{Namespace, Space, fill, free};
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, operator_call, reserved};
use crate::support::wait;

const DISK_KILOBYTES: u64 = 24 << 10;

/// Moves a master's work directory to a small file system.
async fn on_small_disk(dev: &mut DevCluster, master: usize) -> Namespace {
    let dir = dev.cluster.layout().masters[master].work_dir.clone();
    let dir = Path::new(&dir);
    let namespace =
        Namespace::with_small_disk(dir, DISK_KILOBYTES).expect("this test needs a mount namespace");
    dev.cluster.stop_members(&[Member::Master(master)]).await.unwrap();
    for entry in fs::read_dir(dir).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), namespace.path(dir).join(entry.file_name())).unwrap();
    }
    dev.cluster.start_under(Member::Master(master), &namespace.wrapper()).unwrap();
    dev.leader().await;
    namespace
}

async fn wait_for_disk_full(dev: &DevCluster, master: usize, expected: bool) {
    wait::until("the state of the disk", DEADLINE, async || {
        let server: Value =
            dev.client.get(&dev.cluster.masters()[master], "/api/v1/server").await?;
        let is_expected = server["disk_full"] == expected;
        if is_expected { Ok(()) } else { Err(server.to_string()) }
    })
    .await
    .unwrap();
}

/// Sends a call to the current leader. A master with a full disk transfers leadership to one with
/// space.
async fn call_leader(dev: &DevCluster, call: &Value) -> Outcome {
    let final_outcome = wait::until("a leader's answer", DEADLINE, async || {
        match dev.client.call(&dev.cluster.masters()[dev.leader().await], call).await {
            Outcome::NotExecuted { .. } => Err("no longer the leader".to_owned()),
            outcome => Ok(outcome),
        }
    });
    final_outcome.await.unwrap()
}

/// Waits until the leader has the followers' reports, and so accepts the call or answers 507.
async fn wait_for_reserve(dev: &DevCluster, call: &Value, has_space: bool) {
    let verdict = wait::until("the leader's verdict on the disks", DEADLINE, async || {
        let address = &dev.cluster.masters()[dev.leader().await];
        let query = if has_space { "" } else { "?dry_run=true" };
        match dev.client.call_with(address, query, call).await {
            Outcome::Accepted if has_space => Ok(()),
            Outcome::Refused { status: 507, .. } if !has_space => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    verdict.await.unwrap();
}

/// Fills `count` disks, those of the followers first.
async fn check_full_disks(mut dev: DevCluster, count: usize) {
    dev.operate(0, "RESERVE_RESOURCES", &[reserved("cpus", 0.5)]).await;
    let mut disks = Vec::new();
    for master in 0..dev.cluster.masters().len() {
        let namespace = on_small_disk(&mut dev, master).await;
        let dir = namespace.path(Path::new(&dev.cluster.layout().masters[master].work_dir));
        disks.push((master, dir, namespace));
    }
    let agent = dev.agent_id(0).await;
    // Fill the leader's disk last, so that it has no master to transfer leadership to.
    let leader = dev.leader().await;
    disks.sort_by_key(|(master, ..)| *master == leader);
    let call = |kind: &str| operator_call(&agent, kind, &[reserved("cpus", 0.5)]);
    let reserve = call("RESERVE_RESOURCES");
    let address = &dev.cluster.masters()[leader];
    assert_eq!(dev.client.call_keyed(address, "early", &reserve).await, Outcome::Accepted);
    for (master, dir, _) in &disks[..count] {
        fill(&dir.join("ballast"), Space::Bytes).unwrap();
        wait_for_disk_full(&dev, *master, true).await;
    }
    for (master, _, namespace) in &disks[..count] {
        dev.cluster.stop_members(&[Member::Master(*master)]).await.unwrap();
        dev.cluster.start_under(Member::Master(*master), &namespace.wrapper()).unwrap();
        wait_for_disk_full(&dev, *master, true).await;
    }
    wait_for_reserve(&dev, &reserve, false).await;
    let address = &dev.cluster.masters()[dev.leader().await];
    let weights = json!({"type": "UPDATE_WEIGHTS",
        "update_weights": {"weight_infos": [{"role": "ads", "weight": 2}]}});
    let subscribe = json!({"type": "SUBSCRIBE",
        "subscribe": {"framework_info": {"user": "nobody", "name": "new"}}});
    for refused in [
        call_leader(&dev, &reserve).await,
        call_leader(&dev, &weights).await,
        dev.client.send(address, "/api/v1/acls?force=true", &json!({"permissive": true})).await,
        dev.client.send(address, "/api/v1/scheduler", &subscribe).await,
    ] {
        assert!(matches!(refused, Outcome::Refused { status: 507, .. }), "{refused:?}");
    }
    assert_eq!(dev.client.call_keyed(address, "early", &reserve).await, Outcome::Accepted);
    for path in ["/slaves", "/slaves?consistency=stale"] {
        let address = &dev.cluster.masters()[dev.leader().await];
        assert_eq!(dev.client.get(address, path).await.unwrap()["slaves"][0]["id"], *agent);
    }
    assert_eq!(call_leader(&dev, &call("UNRESERVE_RESOURCES")).await, Outcome::Accepted);
    for (master, dir, _) in disks[..count].iter().rev() {
        free(&dir.join("ballast")).unwrap();
        wait_for_disk_full(&dev, *master, false).await;
    }
    wait_for_reserve(&dev, &call("RESERVE_RESOURCES"), true).await;
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn l14_full_disk_accepts_only_releasing_calls() {
    check_full_disks(DevCluster::start(1, 1), 1).await;
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn l14_three_full_disks_accept_only_releasing_calls() {
    check_full_disks(DevCluster::start(3, 1), 3).await;
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn two_full_followers_accept_only_releasing_calls() {
    check_full_disks(DevCluster::start(3, 1), 2).await;
}
