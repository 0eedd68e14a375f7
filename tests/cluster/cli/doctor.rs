//! Tests `holdfast doctor` and `holdfast status` before and after a failure, and the resource
//! metrics.

use chaos::client::wait;
use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::Value;

use crate::support::harness::{DEADLINE, DevCluster, holdfast, reserved};

/// Returns the exit code and findings, without findings about this machine's disk speed.
fn doctor(masters: &str) -> (Option<i32>, Vec<String>) {
    let output = holdfast(&["--master", masters, "-o", "json", "doctor"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["masters"].as_array().unwrap().len(), 3, "{report:#}");
    let findings = report["findings"].as_array().unwrap().iter();
    let findings = findings.map(|finding| finding["what"].as_str().unwrap().to_owned());
    (
        output.status.code(),
        findings.filter(|message| !message.contains("writes of master")).collect(),
    )
}

#[tokio::test]
async fn doctor_reports_a_dead_master() {
    let dev = DevCluster::start(3, 1);
    let leader = dev.leader().await;
    let follower = (leader + 1) % 3;
    // Doctor discovers the other masters from the given one. The feature level is raised shortly
    // after startup.
    wait::until("nothing is wrong", DEADLINE, async || {
        let (_, findings) = doctor(&dev.cluster.masters()[leader]);
        if findings.is_empty() { Ok(()) } else { Err(format!("{findings:#?}")) }
    })
    .await
    .unwrap();

    let member = Member::Master(follower);
    dev.cluster.signal(member, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[member], DEADLINE).await.unwrap();
    let (code, findings) = doctor(&dev.cluster.masters()[leader]);
    let no_response = format!("{} does not answer", dev.cluster.masters()[follower]);
    assert!(findings.iter().any(|message| message.starts_with(&no_response)), "{findings:#?}");
    assert_eq!(code, Some(1));
}

#[tokio::test]
async fn status_shows_dead_masters_that_were_not_listed() {
    let dev = DevCluster::start(3, 0);
    let leader = dev.leader().await;
    let wait_for_status = async |code: i32, responding: [bool; 3]| {
        let probe = async || {
            let output =
                holdfast(&["--master", &dev.cluster.masters()[leader], "-o", "json", "status"]);
            let report: Value = serde_json::from_slice(&output.stdout).unwrap();
            let found =
                report["servers"].as_array().unwrap().iter().map(|it| it["error"].is_null());
            let is_expected = output.status.code() == Some(code) && found.eq(responding);
            is_expected.then_some(()).ok_or_else(|| format!("{}: {report}", output.status))
        };
        wait::until("the status", DEADLINE, probe).await.unwrap();
    };
    wait_for_status(0, [true; 3]).await;
    for other in [1, 2] {
        dev.cluster.signal(Member::Master((leader + other) % 3), Signal::KILL).unwrap();
    }
    wait_for_status(3, [true, false, false]).await;
}

#[tokio::test]
async fn metrics_report_reservations_by_role() {
    let dev = DevCluster::start(1, 1);
    let outcome = dev.operate(0, "RESERVE_RESOURCES", &[reserved("disk", 64.0)]).await;
    let text = dev.client.text(&dev.leader_address().await, "/metrics").await.unwrap();
    for line in [
        r#"master_role_resources_reserved{role="ads",resource="disk",disk="root"} 64"#,
        r#"master_resources_reserved{resource="disk"} 64"#,
        "master_raft_disk_stalled_seconds 0",
    ] {
        assert!(text.lines().any(|report| report == line), "{outcome:?}\n{text}");
    }
    assert!(text.contains("\nprocess_resident_memory_bytes "), "{text}");
}
