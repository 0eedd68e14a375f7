//! Tests transactions: atomic commit in one log entry, the PARTIAL state when an agent cannot
//! create a directory, and dry runs.

use std::fs;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, ROLE, holdfast, reserved, stderr_of, volume};
use crate::support::wait;

const PATH: &str = "/api/v1/transaction";

fn reserve(agent: &str, resources: &[Value]) -> Value {
    json!({"agent_id": agent, "type": "RESERVE", "reserve": {"resources": resources}})
}

fn create(agent: &str, volumes: &[Value]) -> Value {
    json!({"agent_id": agent, "type": "CREATE", "create": {"volumes": volumes}})
}

async fn agents(dev: &DevCluster) -> [String; 2] {
    [dev.agent_id(0).await, dev.agent_id(1).await]
}

#[tokio::test]
async fn all_or_nothing_over_two_agents_and_a_killed_leader() {
    let dev = DevCluster::start_stable(2, &[]);
    let [one, two] = &agents(&dev).await;
    let good = reserve(one, &[reserved("mem", 32.0)]);
    let before = [dev.slave(0).await, dev.slave(1).await];
    let index = dev.last_log_index().await;
    for (bad, status, case) in [
        (reserve(two, &[reserved("cpus", 1e6)]), 409, "too much on the other agent"),
        (reserve(two, &[reserved("cpus", -1.0)]), 400, "a wrong form"),
        (reserve("nobody-S9", &[reserved("cpus", 1.0)]), 400, "an unknown agent"),
    ] {
        let body = json!({"operations": [good, bad]});
        let response = dev.post(PATH, &[("holdfast-errors", "json")], &body).await;
        response.expect(case, status, "");
        assert_eq!(response.json()["index"], 1, "{case}: {}", response.text);
    }
    for (agent, before) in before.iter().enumerate() {
        let after = dev.slave(agent).await;
        assert_eq!(after["reserved_resources_full"], before["reserved_resources_full"]);
        assert_eq!(after["resource_version"], before["resource_version"]);
    }
    assert_eq!(dev.last_log_index().await, index, "a rejected request reached the log");

    // Later operations see the results of earlier ones.
    let body = json!({"operations": [
        good,
        reserve(two, &[reserved("disk", 64.0)]),
        create(two, &[volume("t1", 48.0)]),
    ]});
    let headers = [("idempotency-key", "all")];
    let response = dev.post(PATH, &headers, &body).await;
    response.expect("all", 202, "");
    let accepted = response.json();
    assert_eq!(accepted["operation_ids"].as_array().unwrap().len(), 3);
    let leader = Member::Master(dev.leader().await);
    dev.cluster.signal(leader, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[leader], DEADLINE).await.unwrap();
    let again = dev.post(PATH, &headers, &body).await.json();
    assert_eq!(again["transaction_id"], accepted["transaction_id"]);
    assert_eq!(dev.slave(0).await["reserved_resources"][ROLE]["mem"], 32.0);
    assert_eq!(dev.slave(1).await["reserved_resources"][ROLE]["disk"], 64.0);
    let transaction = wait_until_settled(&dev, &accepted).await;
    assert_eq!(transaction["state"], "TRANSACTION_FINISHED");
    assert!(dev.work_dir(1).join("volumes/roles").join(ROLE).join("t1").is_dir());
}

/// Waits until all agents have reported, and returns the transaction's record.
async fn wait_until_settled(dev: &DevCluster, accepted: &Value) -> Value {
    let path = format!("/api/v1/transactions/{}", accepted["transaction_id"].as_str().unwrap());
    wait::until("the transaction is settled", DEADLINE, async || {
        let response = dev.request(Method::GET, &path, &[], "").await;
        if response.status == 200 && response.json()["settled_at"].is_number() {
            Ok(response.json())
        } else {
            Err(response.text)
        }
    })
    .await
    .unwrap()
}

/// Only CREATE can fail on an agent. The other operations stay in effect, and the record shows
/// PARTIAL.
#[tokio::test]
async fn create_that_fails_on_its_agent_makes_it_partial() {
    let dev = DevCluster::start(1, 2);
    let [one, two] = &agents(&dev).await;
    // Put a file where the role's directory would be created.
    let roles = dev.work_dir(1).join("volumes/roles");
    fs::create_dir_all(&roles).unwrap();
    fs::write(roles.join(ROLE), "in the way").unwrap();
    let body = json!({"operations": [
        reserve(one, &[reserved("mem", 32.0)]),
        reserve(two, &[reserved("disk", 64.0)]),
        create(two, &[volume("t1", 48.0)]),
    ]});
    let response = dev.post(PATH, &[], &body).await;
    response.expect("committed", 202, "");
    let accepted = response.json();
    let record = wait_until_settled(&dev, &accepted).await;
    assert_eq!(record["state"], "TRANSACTION_PARTIAL", "{record}");
    assert_eq!(record["failed"], json!([accepted["operation_ids"][2]]));
    let failed = accepted["operation_ids"][2].as_str().unwrap();
    let operation = dev.read(&format!("/api/v1/operations/{failed}")).await;
    assert_eq!(operation["state"], "OPERATION_FAILED");
    assert_eq!(dev.slave(0).await["reserved_resources"][ROLE]["mem"], 32.0);
    let slave = dev.slave(1).await;
    assert_eq!(slave["reserved_resources"][ROLE]["disk"], 64.0);
    assert!(!slave["reserved_resources_full"].to_string().contains("t1"), "{slave}");
    assert_eq!(fs::read_to_string(roles.join(ROLE)).unwrap(), "in the way");

    // The CLI reports the partial failure.
    let id = accepted["transaction_id"].as_str().unwrap();
    let output = holdfast(&["--master", &dev.leader_address().await, "operation", "wait", id]);
    assert_eq!(output.status.code(), Some(1), "{}", stderr_of(&output));
    assert!(stderr_of(&output).contains("is partial"), "{}", stderr_of(&output));
}

#[tokio::test]
async fn dry_run_reports_changes_and_writes_nothing() {
    let dev = DevCluster::start(1, 2);
    let [one, two] = &agents(&dev).await;
    let before = [dev.reserved_on(0).await, dev.reserved_on(1).await];
    let index = dev.last_log_index().await;
    let valid = json!({"operations": [
        reserve(one, &[reserved("disk", 64.0)]),
        create(one, &[volume("t1", 48.0)]),
    ]});
    let path = format!("{PATH}?dry_run=true");
    let response = dev.post(&path, &[], &valid).await;
    response.expect("fine", 200, "");
    let response = response.json();
    assert_eq!(response["would_be_accepted"], true, "{response}");
    assert_eq!(response["changes"][0]["agent_id"], one.as_str());
    assert!(response["changes"][0]["added"].to_string().contains("t1"), "{response}");

    // All failing checks are reported at once, each with its quantities.
    let invalid = json!({"operations": [
        reserve(one, &[reserved("cpus", 1e6)]),
        reserve(one, &[reserved("cpus", 1.0)]),
        create(two, &[volume("t1", 48.0)]),
    ]});
    let response = dev.post(&path, &[], &invalid).await.json();
    assert_eq!(response["would_be_accepted"], false, "{response}");
    let failing = response["failing"].as_array().unwrap();
    let indexes: Vec<&Value> = failing.iter().map(|check| &check["index"]).collect();
    assert_eq!(indexes, [&json!(0), &json!(2)], "{response}");
    for check in failing {
        assert_eq!(check["status"], 409, "{check}");
        assert!(!check["wanted"].as_array().unwrap().is_empty(), "{check}");
    }
    assert_eq!(dev.last_log_index().await, index);
    assert_eq!([dev.reserved_on(0).await, dev.reserved_on(1).await], before);
}

#[tokio::test]
async fn apply_takes_a_file() {
    let dev = DevCluster::start(1, 2);
    let masters = dev.leader_address().await;
    let [one, two] = &agents(&dev).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("operations.json");
    let apply = |extra_flags: &[&str]| {
        let file = file.to_str().unwrap();
        holdfast(&[&["--master", &masters, "apply", "-f", file], extra_flags].concat())
    };
    let short_id = |id: &str| id.rsplit('-').next().unwrap().to_owned();
    let body = json!({"operations": [
        reserve(&short_id(one), &[reserved("mem", 32.0)]),
        reserve(&short_id(two), &[reserved("disk", 64.0)]),
    ]});
    fs::write(&file, body.to_string()).unwrap();
    let output = apply(&["--dry-run"]);
    assert!(output.status.success(), "{}", stderr_of(&output));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(text.contains(&format!("agent {one}")) && text.contains("+ mem"), "{text}");
    assert_eq!(dev.reserved_on(0).await, json!({}));

    let output = apply(&["--wait", "--key", "file"]);
    assert!(output.status.success(), "{}", stderr_of(&output));
    let first = String::from_utf8_lossy(&output.stdout).into_owned();
    let again = apply(&["--wait", "--key", "file"]);
    assert_eq!(String::from_utf8_lossy(&again.stdout), first, "{}", stderr_of(&again));
    assert_eq!(dev.slave(0).await["reserved_resources"][ROLE]["mem"], 32.0);

    let body = json!({"operations": [reserve(one, &[reserved("mem", 1e6)])]});
    fs::write(&file, body.to_string()).unwrap();
    for extra_flags in [&["--dry-run"][..], &[]] {
        let output = apply(extra_flags);
        assert_eq!(output.status.code(), Some(5), "{}", stderr_of(&output));
        assert!(stderr_of(&output).contains("\n  available: "), "{}", stderr_of(&output));
    }
    let output = apply(&["--key", "file"]);
    assert_eq!(output.status.code(), Some(5), "{}", stderr_of(&output));
}
