//! Tests `holdfast doctor` and `holdfast status` before and after a failure, and the resource
//! metrics.

use chaos::client::wait;
use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::Value;

use crate::support::harness::{DEADLINE, Dev, holdfast, reserved};

/// Returns the exit code and findings, without findings about this machine's disk speed.
fn doctor(masters: &str) -> (Option<i32>, Vec<String>) {
    let output = holdfast(&["--master", masters, "-o", "json", "doctor"]);
    let said: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(said["masters"].as_array().unwrap().len(), 3, "{said:#}");
    let findings = said["findings"].as_array().unwrap().iter();
    let findings = findings.map(|finding| finding["what"].as_str().unwrap().to_owned());
    (output.status.code(), findings.filter(|what| !what.contains("writes of master")).collect())
}

#[tokio::test]
async fn what_is_wrong_is_named() {
    let dev = Dev::start(3, 1);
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
    dev.cluster.ended(&[member], DEADLINE).await.unwrap();
    let (code, findings) = doctor(&dev.cluster.masters()[leader]);
    let silent = format!("{} does not answer", dev.cluster.masters()[follower]);
    assert!(findings.iter().any(|what| what.starts_with(&silent)), "{findings:#?}");
    assert_eq!(code, Some(1));
}

#[tokio::test]
async fn status_shows_the_dead_that_nobody_named() {
    let dev = Dev::start(3, 0);
    let leader = dev.leader().await;
    let becomes = async |code: i32, answering: [bool; 3]| {
        let look = async || {
            let output =
                holdfast(&["--master", &dev.cluster.masters()[leader], "-o", "json", "status"]);
            let said: Value = serde_json::from_slice(&output.stdout).unwrap();
            let found = said["servers"].as_array().unwrap().iter().map(|it| it["error"].is_null());
            let is_so = output.status.code() == Some(code) && found.eq(answering);
            is_so.then_some(()).ok_or_else(|| format!("{}: {said}", output.status))
        };
        wait::until("the status", DEADLINE, look).await.unwrap();
    };
    becomes(0, [true; 3]).await;
    for other in [1, 2] {
        dev.cluster.signal(Member::Master((leader + other) % 3), Signal::KILL).unwrap();
    }
    becomes(3, [true, false, false]).await;
}

#[tokio::test]
async fn metrics_tell_who_holds_what() {
    let dev = Dev::start(1, 1);
    let outcome = dev.operate(0, "RESERVE_RESOURCES", &[reserved("disk", 64.0)]).await;
    let text = dev.client.text(&dev.leader_address().await, "/metrics").await.unwrap();
    for line in [
        r#"master_role_resources_reserved{role="ads",resource="disk",disk="root"} 64"#,
        r#"master_resources_reserved{resource="disk"} 64"#,
        "master_raft_disk_stalled_seconds 0",
    ] {
        assert!(text.lines().any(|said| said == line), "{outcome:?}\n{text}");
    }
    assert!(text.contains("\nprocess_resident_memory_bytes "), "{text}");
}
