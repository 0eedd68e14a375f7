//! Tests details of Mesos that frameworks and monitoring tools rely on, all on one cluster.

use std::io::Read as _;

use chaos::cluster::Member;
use flate2::Compression;
use flate2::read::GzEncoder;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::scheduler::{Framework, info, launch, reserve, reserved_for, unreserved};
use crate::support::wait;

#[tokio::test]
async fn statuses_bodies_and_metrics_match_mesos() {
    let mut dev = DevCluster::start(1, 1);
    dev.cluster.stop_members(&[Member::Agent(0)]).await.unwrap();
    let high_limit = ["sh", "-c", r#"ulimit -n 4096 && exec "$@""#, "sh"].map(str::to_owned);
    dev.cluster.start_under(Member::Agent(0), &high_limit).unwrap();
    let mut framework = Framework::subscribe(&dev, "db").await;
    every_status_has_the_results_of_checks(&dev, &mut framework).await;

    let offer = framework.offers().await.remove(0);
    framework.accept(&[&offer], &[reserve("o", &[reserved_for("db", "cpus", 1e6)])]).await;
    let status = framework.operation_status("o").await;
    assert!(status["state"] == "OPERATION_ERROR" && status["agent_id"].is_null(), "{status}");

    let mut changed = info("db");
    (changed["id"], changed["checkpoint"]) = (json!({"value": framework.id}), json!(false));
    let _second = Framework::subscribe_as(&dev, changed).await;
    let listed = dev.post("/api/v1", &[], &json!({"type": "GET_FRAMEWORKS"})).await.json();
    assert_eq!(listed["get_frameworks"]["frameworks"][0]["framework_info"]["checkpoint"], true);
    assert_eq!(dev.read("/frameworks").await["frameworks"][0]["checkpoint"], true);

    let (master, agent) = (dev.leader_address().await, &dev.cluster.layout().agents[0].http);
    gzip_bodies_are_decompressed(&master).await;
    gzip_bodies_are_decompressed(agent).await;
    let expected = [
        ("master/valid_status_updates", 5.0),
        ("master/valid_status_update_acknowledgements", 5.0),
        ("master/messages_launch_tasks", 1.0),
        ("master/messages_reregister_framework", 1.0),
        ("allocator/mesos/allocation_run_ms/count", 2.0),
        ("registrar/state_store_ms/count", 5.0),
    ];
    wait_for_metrics(&dev, &master, &expected).await;
    let expected = [
        ("slave/valid_status_updates", 5.0),
        ("slave/executors_terminated", 1.0),
        ("gc/path_removals_pending", 1.0),
        ("containerizer/fetcher/task_fetches_succeeded", 1.0),
    ];
    wait_for_metrics(&dev, agent, &expected).await;
}

async fn every_status_has_the_results_of_checks(dev: &DevCluster, framework: &mut Framework) {
    let offer = framework.offers().await.remove(0);
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0)];
    let line = "test $(ulimit -Sn):$(ulimit -Hn) = 1024:4096 && sleep 1000";
    let mut operation = launch("t", &offer, &resources, line);
    let task = &mut operation["launch"]["task_infos"][0];
    task["command"]["uris"] = json!([{"value": "/bin/true"}]);
    task["check"] = json!({"type": "TCP", "tcp": {"port": dev.port}, "delay_seconds": 0,
        "timeout_seconds": 0});
    task["health_check"] = json!({"type": "COMMAND", "command": {"value": "sleep 0.1"},
        "delay_seconds": 0, "timeout_seconds": 0});
    framework.accept(&[&offer], &[operation]).await;
    for state in ["TASK_STARTING", "TASK_RUNNING"] {
        let status = framework.wait_for_state("t", state).await;
        assert_eq!(status["check_status"], json!({"type": "TCP", "tcp": {}}), "{status}");
    }
    let assert_both = |status: Value| {
        let is_ready = status["check_status"]["tcp"]["succeeded"] == true;
        assert!(is_ready && status["healthy"] == true, "{status}");
    };
    // The two results arrive in either order.
    assert!(framework.wait_for_state("t", "TASK_RUNNING").await["check_status"].is_object());
    assert_both(framework.wait_for_state("t", "TASK_RUNNING").await);
    framework.call("RECONCILE", "reconcile", json!({})).await;
    assert_both(framework.status("t").await);
    framework.call("KILL", "kill", json!({"task_id": {"value": "t"}})).await;
    assert_both(framework.wait_for_state("t", "TASK_KILLED").await);
    framework.resubscribe().await;
}

async fn gzip_bodies_are_decompressed(address: &str) {
    let gzip = |plain: &[u8]| {
        let mut compressed = Vec::new();
        GzEncoder::new(plain, Compression::fast()).read_to_end(&mut compressed).unwrap();
        compressed
    };
    let call = br#"{"type": "GET_HEALTH"}"#;
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    for (encoding, body, status, expected) in [
        ("GZip", gzip(call), 200, "healthy"),
        ("UTF-8", call.to_vec(), 200, "healthy"),
        ("gzip", gzip(call)[..20].to_vec(), 400, "decompress"),
        ("gzip", gzip(&vec![b' '; 1 << 16]).repeat(129), 413, ""),
        ("br", call.to_vec(), 400, "'br' is not supported"),
    ] {
        let request = http.post(format!("http://{address}/api/v1")).body(body);
        let request = request.header("content-type", "application/json");
        let response = request.header("content-encoding", encoding).send().await.unwrap();
        let (found, text) = (response.status().as_u16(), response.text().await.unwrap());
        assert!(found == status && text.contains(expected), "{encoding}: {found} {text}");
    }
}

async fn wait_for_metrics(dev: &DevCluster, address: &str, minimums: &[(&str, f64)]) {
    let reached = wait::until("the metrics", DEADLINE, async || {
        let metrics = dev.client.get(address, "/metrics/snapshot").await?;
        let low = minimums.iter().find(|(name, min)| metrics[*name].as_f64() < Some(*min));
        low.map_or(Ok(()), |(name, _)| Err(format!("{name} is {}", metrics[*name])))
    });
    reached.await.unwrap();
}
