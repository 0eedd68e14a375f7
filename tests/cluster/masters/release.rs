//! Checks that the current build opens the data of release 28d7c57 and returns the same responses.
//! `tests/data/release-28d7c57/README.md` describes the data.

use std::fs::{self, File};
use std::path::PathBuf;

use chaos::client::{Outcome, wait};
use chaos::cluster::Member;
use flate2::read::GzDecoder;
use rustix::fs::XattrFlags;
use serde_json::Value;

use crate::support::harness::{DEADLINE, DevCluster, assert_success, holdfast, reserved, volume};

const ARCHIVE: &[u8] = include_bytes!("../../data/release-28d7c57/cluster.tar.gz");
/// The masters' peer addresses, which are part of the stored log.
const PEERS: [&str; 3] = ["127.0.0.1:8450", "127.0.0.1:8451", "127.0.0.1:8452"];
const ROLES: [&str; 2] = ["in-snapshot", "in-log"];
/// Keys whose values depend on the agent's current port or on sessions, which only a leader knows.
const VOLATILE: [&str; 5] = ["pid", "port", "reregistered_time", "active", "recovered_slaves"];
/// Keys whose values count down in seconds.
const COUNTDOWNS: [&str; 2] = ["expires_in", "restorable_for"];

/// Returns a stopped cluster with the release's work directories, and the recorded responses.
async fn unpack_release() -> (DevCluster, Value) {
    let mut dev = DevCluster::start_with(
        3,
        1,
        &["--agent-flag=hostname=release-agent", "--master-flag=audit-trail-mb=64"],
    );
    let members: Vec<Member> = dev.cluster.members().collect();
    dev.cluster.stop_members(&members).await.unwrap();
    for name in ["master1", "master2", "master3", "agent1"] {
        fs::remove_dir_all(dev.dir().join(name)).unwrap();
    }
    tar::Archive::new(GzDecoder::new(ARCHIVE)).unpack(dev.dir()).unwrap();
    let responses = fs::read(dev.dir().join("answers.json")).unwrap();
    let responses: Value = serde_json::from_slice(&responses).unwrap();
    // Unpacked directories have new inodes; as after any restore, their stamps identify them.
    let namespace = if rustix::process::geteuid().is_root() { "trusted" } else { "user" };
    for (path, stamp) in responses["stamps"].as_object().unwrap() {
        let (name, stamp) = (format!("{namespace}.holdfast.made"), stamp.as_str().unwrap());
        rustix::fs::setxattr(dev.dir().join(path), name, stamp.as_bytes(), XattrFlags::empty())
            .unwrap();
    }
    dev.cluster.save().unwrap();
    (dev, responses)
}

/// Lists the differences between `recorded` and `found`. Objects may have gained keys.
fn differences(path: &str, recorded: &Value, found: &Value) -> Vec<String> {
    let key = path.rsplit('.').next().unwrap();
    match (recorded, found) {
        _ if VOLATILE.contains(&key) => Vec::new(),
        (Value::Number(before), Value::Number(now))
            if COUNTDOWNS.contains(&key)
                && (before.as_f64().unwrap() - now.as_f64().unwrap()).abs() < 3_600.0 =>
        {
            Vec::new()
        }
        (Value::Object(recorded), Value::Object(_)) => recorded
            .iter()
            .flat_map(|(key, value)| differences(&format!("{path}.{key}"), value, &found[key]))
            .collect(),
        (Value::Array(recorded), Value::Array(found)) if recorded.len() == found.len() => (0..)
            .zip(recorded.iter().zip(found))
            .flat_map(|(n, (recorded, found))| differences(&format!("{path}.{n}"), recorded, found))
            .collect(),
        _ if recorded == found => Vec::new(),
        _ => vec![format!("{path} was {recorded}, and is {found}")],
    }
}

/// Waits until every master returns the recorded responses from its local state.
async fn assert_recorded_responses(dev: &DevCluster, responses: &Value) {
    wait::until("the release's answers", DEADLINE, async || {
        let mut found = Vec::new();
        for master in dev.cluster.masters() {
            for (path, recorded) in responses["reads"].as_object().unwrap() {
                let response =
                    dev.client.get(&master, &format!("{path}?consistency=stale")).await?;
                found.extend(differences(path, recorded, &response));
            }
        }
        if found.is_empty() { Ok(()) } else { Err(found.join("\n")) }
    })
    .await
    .unwrap();
}

fn volume_dir(dev: &DevCluster, role: &str, id: &str) -> PathBuf {
    dev.work_dir(0).join("volumes/roles").join(role).join(id)
}

/// Asserts that the cluster has all state and volume data, also after a restart, and accepts new
/// operations.
async fn assert_intact(dev: &mut DevCluster, responses: &Value) {
    assert_recorded_responses(dev, responses).await;
    // If an idempotency key were lost, its call would be rejected or would change the responses.
    for keyed in responses["keyed"].as_array().unwrap() {
        let key = keyed["key"].as_str().unwrap();
        let outcome = wait::until("an outcome", DEADLINE, async || {
            match dev.client.call_keyed(&dev.leader_address().await, key, &keyed["call"]).await {
                Outcome::NotExecuted { leader } => Err(format!("leader is {leader:?}")),
                outcome => Ok(outcome),
            }
        });
        assert_eq!(outcome.await.unwrap(), Outcome::Accepted, "{key}");
    }
    let members: Vec<Member> = dev.cluster.members().collect();
    dev.cluster.stop_members(&members).await.unwrap();
    dev.cluster.save().unwrap();
    assert_success(&dev.resume());
    assert_recorded_responses(dev, responses).await;
    for role in ROLES {
        let data = fs::read_to_string(volume_dir(dev, role, "written").join("file")).unwrap();
        assert_eq!(data, "writer\nloser\n", "{role}");
    }

    let volumes = responses["reads"]["/api/v1/volumes"].as_array().unwrap();
    let old = volumes.iter().find(|it| it["role"] == "in-log" && it["id"] == "written").unwrap();
    for (kind, resource) in [
        ("DESTROY_VOLUMES", old["resource"].clone()),
        ("RESERVE_RESOURCES", reserved("disk", 16.0)),
        ("CREATE_VOLUMES", volume("new", 16.0)),
    ] {
        assert_eq!(dev.operate(0, kind, &[resource]).await, Outcome::Accepted, "{kind}");
    }
    assert!(!volume_dir(dev, "in-log", "written").exists());
    assert!(volume_dir(dev, "ads", "new").is_dir());
    dev.assert_no_errors();
}

#[tokio::test]
async fn opens_work_directories_of_the_release() {
    // Other test runs on this machine need the same peer ports.
    let ports = File::create(std::env::temp_dir().join("holdfast-test-ports-release")).unwrap();
    ports.lock().unwrap();
    let (mut dev, responses) = unpack_release().await;
    let peers: Vec<String> = (1..).zip(PEERS).map(|(id, peer)| format!("{id}={peer}")).collect();
    for (place, peer) in PEERS.into_iter().enumerate() {
        dev.cluster.set_flag(Member::Master(place), "peer-listen", peer);
        dev.cluster.set_flag(Member::Master(place), "peers", &peers.join(","));
    }
    dev.cluster.save().unwrap();
    assert_success(&dev.resume());
    assert_intact(&mut dev, &responses).await;
}

#[tokio::test]
async fn restores_backup_of_the_release() {
    let (mut dev, responses) = unpack_release().await;
    let backup = dev.dir().join("backup");
    let backup = backup.to_str().unwrap();
    assert_success(&holdfast(&["snapshot", "verify", backup]));
    let masters = dev.cluster.layout().masters.clone();
    let peers: Vec<String> = masters.iter().map(|it| format!("{}={}", it.id, it.peer)).collect();
    for master in &masters {
        fs::remove_dir_all(&master.work_dir).unwrap();
        let (id, peers) = (master.id.to_string(), peers.join(","));
        let place = ["--id", &id, "--peers", &peers, "--work-dir", &master.work_dir];
        assert_success(&holdfast(&[&["snapshot", "restore", backup], &place[..]].concat()));
    }
    assert_success(&dev.resume());
    assert_intact(&mut dev, &responses).await;
}
