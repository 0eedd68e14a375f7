//! `holdfast drill live`. `tests/workloads/live_drill.py` also kills it halfway.

use chaos::client::wait;
use chaos::cluster::Member;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, assert_success, holdfast, stderr_of};

#[tokio::test]
#[ignore = "system: needs the CPUs to itself"]
async fn fails_over_twice_and_then_refuses_a_degraded_cluster() {
    let dev = DevCluster::start(3, 1);
    let (master, page) = (dev.leader_address().await, dev.dir().join("drill.html"));
    let flag = format!("--report={}", page.display());
    let drill = || holdfast(&["drill", "live", "--master", &master, "--yes", "-o=json", &flag]);
    // The drill refuses to start until the followers have caught up.
    let output = wait::until("the drill starts", DEADLINE, async || {
        let output = drill();
        let text = stderr_of(&output);
        let is_refused = output.stdout.is_empty() && text.contains("cannot spare");
        if is_refused { Err(text) } else { Ok(output) }
    })
    .await
    .unwrap();
    assert_success(&output);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["failovers"][0]["fault"], "transfer");
    assert_eq!(report["failovers"][1]["fault"], "isolate");
    assert_eq!(report["skipped"], json!([]));
    assert!(std::fs::read_to_string(page).unwrap().contains("FRAMEWORKS MS"));
    assert_eq!(dev.read("/api/v1/reservations").await, json!([]));
    assert_eq!(dev.read("/frameworks").await["frameworks"], json!([]));

    let other = dev.cluster.masters().iter().position(|it| *it != master).unwrap();
    dev.cluster.stop_members(&[Member::Master(other)]).await.unwrap();
    dev.leader().await;
    let refusal = stderr_of(&drill());
    assert!(refusal.contains("cannot spare a master: it is degraded"), "{refusal}");
    assert!(refusal.contains("(409)"), "{refusal}");
}
