//! Field reports about masters: F06, F09, F13, F15 and L25.

use chaos::client::{Outcome, observe};
use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use crate::field_reports::agents::{FLAGS, wait_until_active, wait_until_unreachable};
use crate::support::harness::{
    DEADLINE, DevCluster, assert_success, holdfast, operator_call, reserved, stderr_of,
};
use crate::support::request::send_once;
use crate::support::scheduler::{Framework, create, info, reserve, reserved_for, volume_for};
use crate::support::wait;

/// Sends `signal` to every master except the leader.
fn signal_followers(dev: &DevCluster, leader: usize, signal: Signal) {
    for index in (0..3).filter(|index| *index != leader) {
        dev.cluster.signal(Member::Master(index), signal).unwrap();
    }
}

/// F06 and F13: a leader whose peers are paused acknowledges no write and exposes no uncommitted
/// state. Only stale reads succeed. Afterwards, only calls with an unknown outcome may have been
/// applied.
#[tokio::test]
async fn f06_without_a_quorum_nothing_is_acknowledged_or_shown() {
    let dev = DevCluster::start(3, 1);
    let (leader, agent) = (dev.leader().await, dev.agent_id(0).await);
    let address = dev.cluster.masters()[leader].clone();
    signal_followers(&dev, leader, Signal::STOP);
    let call = operator_call(&agent, "RESERVE_RESOURCES", &[reserved("mem", 1.0)]);
    let calls = (0..20).map(|_| dev.client.call(&address, &call));
    let writes = join_all(calls);
    let reading = async {
        wait::until("no answer without a quorum", DEADLINE, async || {
            let read = send_once(Method::GET, &address, "/slaves", &[], "").await;
            let read = read.map_err(|error| error.to_string())?;
            let body = &read.text;
            assert!(read.status != 200 || !body.contains("\"ads\""), "{body}");
            if read.status == 503 { Ok(()) } else { Err(format!("{}", read.status)) }
        })
        .await
        .unwrap();
        let stale = send_once(Method::GET, &address, "/slaves?consistency=stale", &[], "").await;
        stale.unwrap()
    };
    let (outcomes, stale) = tokio::join!(writes, reading);
    let is_acknowledged = |outcome: &&Outcome| **outcome == Outcome::Accepted;
    assert_eq!(outcomes.iter().filter(is_acknowledged).count(), 0, "{outcomes:?}");
    assert_eq!(stale.status, 200, "{}", stale.text);
    assert!(!stale.text.contains("\"ads\""), "{}", stale.text);

    signal_followers(&dev, leader, Signal::CONT);
    dev.leader().await;
    let masters = dev.cluster.masters();
    observe::digests_agree(&dev.client, &masters, DEADLINE).await.unwrap();
    let unknown = |outcome: &&Outcome| matches!(outcome, Outcome::Unknown { .. });
    let unknown = outcomes.iter().filter(unknown).count();
    let applied = dev.slave(0).await["reserved_resources"]["ads"]["mem"].as_f64();
    assert!(
        applied.unwrap_or_default() <= unknown as f64,
        "{applied:?} of {unknown} unknown calls"
    );
}

/// F09: an agent dies together with the leader. The next leader marks only that agent unreachable,
/// after `--agent-reregister-timeout`.
#[tokio::test]
async fn f09_agent_that_dies_with_the_leader_becomes_unreachable() {
    let flags = [&FLAGS[..], &["--master-flag", "agent-reregister-timeout=3s"]].concat();
    let dev = DevCluster::start_with(3, 2, &flags);
    let (dead_id, live_id) = (dev.agent_id(0).await, dev.agent_id(1).await);
    let dead = [Member::Master(dev.leader().await), Member::Agent(0)];
    for member in dead {
        dev.cluster.signal(member, Signal::KILL).unwrap();
    }
    dev.cluster.wait_for_exit(&dead, DEADLINE).await.unwrap();
    wait_until_unreachable(&dev, &dead_id).await;
    let slaves = wait_until_active(&dev, &live_id).await;
    assert_eq!(slaves["id"], live_id.as_str());
    // The event loop updates the counter, and may be one step behind a read.
    wait::until("one agent counted", DEADLINE, async || {
        let metrics = dev.read("/metrics/snapshot").await;
        let count = &metrics["master/slave_unreachable_completed"];
        if *count == 1.0 { Ok(()) } else { Err(count.to_string()) }
    })
    .await
    .unwrap();
}

/// Waits until a framework is listed as completed.
async fn wait_until_completed(dev: &DevCluster, id: &str) {
    wait::until("the framework is removed", DEADLINE, async || {
        let frameworks = dev.post("/api/v1", &[], &json!({"type": "GET_FRAMEWORKS"})).await.json();
        let list = frameworks["get_frameworks"]["completed_frameworks"].as_array().cloned();
        let mut list = list.unwrap_or_default().into_iter();
        let is_completed = list.any(|entry| entry["framework_info"]["id"]["value"] == id);
        is_completed.then_some(()).ok_or_else(|| frameworks.to_string())
    })
    .await
    .unwrap();
}

/// Sends SUBSCRIBE with a framework id until a leader responds, and returns the first event.
async fn first_event(dev: &DevCluster, info: &Value, id: &str) -> Value {
    let mut info = info.clone();
    info["id"] = json!({"value": id});
    let call = json!({"type": "SUBSCRIBE", "framework_id": {"value": id},
        "subscribe": {"framework_info": info}});
    let headers = [("content-type", "application/json"), ("accept", "application/json")];
    let response = wait::until("an answer to SUBSCRIBE", DEADLINE, async || {
        let address = dev.leader_address().await;
        let path = "/api/v1/scheduler";
        let response = send_once(Method::POST, &address, path, &headers, &call.to_string()).await;
        let response = response.map_err(|error| error.to_string())?;
        if response.status == 200 { Ok(response) } else { Err(format!("{}", response.status)) }
    })
    .await
    .unwrap();
    let (_, event) = response.text.split_once('\n').unwrap();
    serde_json::from_str(event).unwrap()
}

/// F15: a framework is removed after its failover timeout, and every leader rejects its
/// resubscription. Its role's reservations are offered to the next framework.
#[tokio::test]
async fn f15_removed_framework_is_rejected_and_its_role_keeps_reservations() {
    let dev = DevCluster::start_with(3, 1, &FLAGS);
    let mut short_timeout_info = info("ads");
    short_timeout_info["failover_timeout"] = json!(0.2);
    let mut framework = Framework::subscribe_as(&dev, short_timeout_info.clone()).await;
    let offer = framework.offers().await.remove(0);
    let volume = volume_for("ads", "v1", 64.0);
    let operations = [reserve("r", &[reserved_for("ads", "disk", 64.0)]), create("c", &[volume])];
    framework.accept(&[&offer], &operations).await;
    assert_eq!(framework.operation_status("c").await["state"], "OPERATION_FINISHED");
    let data = dev.work_dir(0).join("volumes/roles/ads/v1/data");
    std::fs::write(&data, "kept").unwrap();
    let id = framework.id.clone();
    drop(framework);
    wait_until_completed(&dev, &id).await;
    for _ in 0..2 {
        let event = first_event(&dev, &short_timeout_info, &id).await;
        assert_eq!(event["type"], "ERROR", "{event}");
        assert_eq!(event["error"]["message"], "Framework has been removed");
        let leader = Member::Master(dev.leader().await);
        dev.cluster.signal(leader, Signal::STOP).unwrap();
        // On a busy machine, other threads still answer before one has handled the signal.
        let has_changed = async || {
            (Member::Master(dev.leader().await) != leader).then_some(()).ok_or_else(String::new)
        };
        wait::until("another leader", DEADLINE, has_changed).await.unwrap();
        dev.cluster.signal(leader, Signal::CONT).unwrap();
    }
    let mut successor = Framework::subscribe(&dev, "ads").await;
    loop {
        let offers = successor.offers().await;
        if offers.iter().any(|offer| offer["resources"].to_string().contains("\"v1\"")) {
            break;
        }
        successor.decline(0.0, &offers).await;
    }
    assert_eq!(std::fs::read_to_string(&data).unwrap(), "kept");
}

/// L25: a paused leader keeps its connections open without responding. The CLI, agents and masters
/// move to a new leader. When the old one resumes, it ends its streams and redirects.
#[tokio::test]
async fn l25_paused_leader_does_not_block_the_cluster() {
    let dev = DevCluster::start_with(3, 1, &FLAGS);
    let id = dev.agent_id(0).await;
    let mut framework = Framework::subscribe(&dev, "ads").await;
    framework.offers().await;
    let paused = dev.leader().await;
    let mut masters = dev.cluster.masters();
    masters.swap(0, paused);
    let masters = masters.join(",");
    dev.cluster.signal(Member::Master(paused), Signal::STOP).unwrap();
    let listed = holdfast(&["--master", &masters, "agent", "list"]);
    assert_success(&listed);
    assert!(String::from_utf8_lossy(&listed.stdout).contains(&id), "{}", stderr_of(&listed));
    let reserve = ["--agent", &id, "--role", "ads", "--resources", "cpus:1", "--wait"];
    let arguments = [&["--master", &masters, "reservation", "create"], &reserve[..]].concat();
    assert_success(&holdfast(&arguments));
    dev.cluster.signal(Member::Master(paused), Signal::CONT).unwrap();
    framework.wait_for_end().await;
    framework.resubscribe().await;
    framework.offers().await;
    wait_until_active(&dev, &id).await;
    wait::until("a redirect from the old leader", DEADLINE, async || {
        let response =
            send_once(Method::GET, &dev.cluster.masters()[paused], "/slaves", &[], "").await;
        let response = response.map_err(|error| error.to_string())?;
        if response.status == 307 { Ok(()) } else { Err(response.status.to_string()) }
    })
    .await
    .unwrap();
}
