//! Tests idempotency keys and `If-Match`. A call with a key executes once, and any later leader
//! returns the same outcome.

use chaos::client::Outcome;
use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::json;

use crate::support::harness::{DEADLINE, DevCluster, ROLE, operator_call, reserved, volume};

const KEY: &str = "idempotency-key";

/// R07: a client retries five times on a new leader. There is still one reservation and one
/// operation.
#[tokio::test]
async fn r07_same_key_is_one_operation_across_a_killed_leader() {
    let dev = DevCluster::start_stable(1, &[]);
    let agent = dev.agent_id(0).await;
    let call = operator_call(&agent, "RESERVE_RESOURCES", &[reserved("mem", 64.0)]);
    let headers = [(KEY, "r07")];
    let first = dev.post("/api/v1", &headers, &call).await;
    let operation = first.operation_id().to_owned();
    assert!(!operation.is_empty());

    let leader = Member::Master(dev.leader().await);
    dev.cluster.signal(leader, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[leader], DEADLINE).await.unwrap();
    for _ in 0..5 {
        assert_eq!(dev.post("/api/v1", &headers, &call).await.operation_id(), operation);
    }
    assert_eq!(dev.slave(0).await["reserved_resources"][ROLE]["mem"], 64.0);

    // Reusing the key with a different body is rejected and has no effect.
    let other = operator_call(&agent, "RESERVE_RESOURCES", &[reserved("mem", 65.0)]);
    dev.post("/api/v1", &headers, &other).await.expect("another body", 422, "");
    assert_eq!(dev.slave(0).await["reserved_resources"][ROLE]["mem"], 64.0);

    // Control: without a key, repeating the call reserves the amount again.
    assert_eq!(
        dev.operate(0, "RESERVE_RESOURCES", &[reserved("mem", 64.0)]).await,
        Outcome::Accepted
    );
    assert_eq!(dev.slave(0).await["reserved_resources"][ROLE]["mem"], 128.0);
}

/// A rejection by the state machine is stored under the key, and is returned even if the call would
/// now succeed. Validation errors are not stored.
#[tokio::test]
async fn key_stores_conflicts_but_not_validation_errors() {
    let dev = DevCluster::start(1, 1);
    let agent = dev.agent_id(0).await;
    let create = operator_call(&agent, "CREATE_VOLUMES", &[volume("v1", 32.0)]);
    let early = [(KEY, "early")];
    dev.post("/api/v1", &early, &create).await.expect("no disk yet", 409, "");
    dev.call(0, "RESERVE_RESOURCES", &[reserved("disk", 64.0)]).await.expect("disk", 202, "");
    dev.post("/api/v1", &early, &create).await.expect("still that outcome", 409, "");
    dev.post("/api/v1", &[(KEY, "later")], &create).await.expect("a new call", 202, "");

    let bad = operator_call(&agent, "RESERVE_RESOURCES", &[reserved("cpus", -1.0)]);
    let good = operator_call(&agent, "RESERVE_RESOURCES", &[reserved("cpus", 1.0)]);
    dev.post("/api/v1", &[(KEY, "form")], &bad).await.expect("form", 400, "");
    dev.post("/api/v1", &[(KEY, "form")], &good).await.expect("the key is free", 202, "");
}

/// `If-Match` carries the resource version that the caller has seen.
#[tokio::test]
async fn if_match_rejects_a_stale_version() {
    let dev = DevCluster::start(1, 1);
    let call = operator_call(&dev.agent_id(0).await, "RESERVE_RESOURCES", &[reserved("mem", 1.0)]);
    let version = dev.slave(0).await["resource_version"].as_u64().unwrap();
    let matching = json!(version).to_string();
    let first = dev.post("/api/v1", &[("if-match", &format!("\"{matching}\""))], &call).await;
    first.expect("the version", 202, "");
    let new_version = first.header("etag").to_owned();
    assert_ne!(new_version, format!("\"{matching}\""));
    dev.post("/api/v1", &[("if-match", &matching)], &call).await.expect("moved", 412, "");
    dev.post("/api/v1", &[("if-match", &new_version)], &call).await.expect("the new one", 202, "");
    assert_eq!(dev.slave(0).await["reserved_resources"][ROLE]["mem"], 2.0);
}
