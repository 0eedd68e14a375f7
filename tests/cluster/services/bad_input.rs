//! Definitions that are invalid, lose data, do not fit or crash.

use chaos::client::Outcome;
use serde_json::json;

use super::cli::{IDLE, apply, failure, inspect, run, stdout};
use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::wait;

#[tokio::test]
async fn refused_definition_changes_nothing() {
    let dev = DevCluster::start(1, 1);
    stdout(apply(&dev, IDLE, &["--wait"]));
    // Usage changes with each of the agent's samples.
    let without_usage = || {
        let mut service = inspect(&dev, "idle");
        for instance in service["instances"].as_array_mut().unwrap() {
            instance["usage"].take();
        }
        service
    };
    let before = without_usage();
    for (from, to, code, part) in [
        ("instances", "replicas", 2, "line 3: unknown key 'replicas' in the service; did you mean"),
        ("32MiB", "32MiBs", 2, "line 5: mem: unknown unit 'MiBs'; did you mean 32MiB?"),
        ("[main]", "[main, main]", 2, "line 6: ports: a port named 'main' is already on line 6"),
        ("64MiB", "32MiB", 5, "--allow-data-loss"),
        ("name: data", "name: other", 5, "--allow-data-loss"),
        ("role: db", "role: web", 5, "--allow-data-loss"),
    ] {
        let message = failure(&apply(&dev, &IDLE.replace(from, to), &[]), code);
        assert!(message.contains(part), "{to}: {message}");
    }
    // The masters check the file too.
    let leader = dev.leader_address().await;
    let outcome = dev.client.send(&leader, "/api/v1/services", &json!({"nmae": "idle"})).await;
    let is_explained = |text: &str| text.contains("line 1") && text.contains("did you mean 'name'");
    assert!(
        matches!(&outcome, Outcome::Refused { status: 400, text } if is_explained(text)),
        "{outcome:?}"
    );
    assert_eq!(without_usage(), before);

    stdout(apply(&dev, &IDLE.replace("64MiB", "32MiB"), &["--allow-data-loss", "--wait"]));
    assert_eq!(inspect(&dev, "idle")["definition"]["volumes"][0]["size"], "32MiB");
}

#[test]
fn crash_loop_shows_the_exit_status_and_the_log() {
    let dev = DevCluster::start(1, 1);
    let crashing = IDLE.replace("exec sleep 600", "echo no license >&2; exit 3");
    let crashing = crashing.replace("'true'", "'false'");
    let message = failure(&apply(&dev, &crashing, &["--wait"]), 1);
    assert!(message.contains("status 3") && message.contains("| no license"), "{message}");

    // The earlier failures do not fail the wait for the fix.
    stdout(apply(&dev, IDLE, &["--wait"]));
    let before = inspect(&dev, "idle");

    let message = failure(&apply(&dev, &crashing, &["--wait"]), 1);
    assert!(message.contains("has halted") && message.contains("| no license"), "{message}");
    let shown = stdout(run(&dev, &["service", "inspect", "idle"]));
    assert!(shown.contains("status 3") && shown.contains("| no license"), "{shown}");
    let after = inspect(&dev, "idle");
    let is_kept = |i: &usize| after["instances"][i]["task_id"] == before["instances"][i]["task_id"];
    assert_eq!((0..2).filter(is_kept).count(), 1, "{after:#}");
}

#[tokio::test]
async fn pending_instance_says_why() {
    let dev = DevCluster::start(1, 1);
    let huge = IDLE.replace("cpus: 0.1", "cpus: 100");
    let message = failure(&apply(&dev, &huge, &["--wait", "--timeout=100ms"]), 4);
    assert!(message.contains("the change continues"), "{message}");
    wait::until("the reason", DEADLINE, async || {
        let shown = stdout(run(&dev, &["service", "inspect", "idle"]));
        let is_reason = |line: &str| line.starts_with("idle-0: ") && line.contains("cpus");
        if shown.lines().any(is_reason) { Ok(()) } else { Err(shown) }
    })
    .await
    .unwrap();
}
