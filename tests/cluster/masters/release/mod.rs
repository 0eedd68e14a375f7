//! Checks that the current build opens the data of releases 28d7c57 and 604c3a8e. The READMEs in
//! `tests/data/` describe the data.
//!
//! - `restores.rs`: the same for release 7a9f6a56, whose cluster has TLS and ACLs
//! - `teams.rs`: the same for release aa4a335e, with a team's record and a waiting `leave`
//! - `declared.rs`: the same for release ff94c85b, with declared volumes and a moved reservation
//! - `upgrade.rs`: that cluster before and after `holdfast upgrade finish`
//! - `self_managed.rs`: the self-managed cluster of release 0bda1998, and its keys file
//! - `secured.rs`: runs the clusters of those four
//! - `exchanges.rs`: replays a release's HTTP requests, whose answers `pattern.rs` compares

mod declared;
mod exchanges;
mod pattern;
mod restores;
mod secured;
mod self_managed;
mod teams;
mod upgrade;

use std::fs;
use std::path::{Path, PathBuf};

use chaos::client::{Outcome, wait};
use chaos::cluster::Member;
use flate2::read::GzDecoder;
use rustix::fs::XattrFlags;
use serde_json::Value;
use test_support::ports::PortLock;

use crate::support::harness::{DEADLINE, DevCluster, assert_success, holdfast, reserved, volume};

const ARCHIVE: &[u8] = include_bytes!("../../../data/release-28d7c57/cluster.tar.gz");
const SERVICES_ARCHIVE: &[u8] = include_bytes!("../../../data/release-604c3a8e/cluster.tar.gz");
const ROLES: [&str; 2] = ["in-snapshot", "in-log"];
/// Keys whose values depend on the agent's current port or on sessions, which only a leader knows.
const VOLATILE: [&str; 5] = ["pid", "port", "reregistered_time", "active", "recovered_slaves"];
/// The resources of the releases' agents. With others, an agent would register under a new id.
const RESOURCES: &str = "--agent-resources=cpus:4;mem:4096;disk:20480;ports:[31000-32000]";
/// Keys whose values count down in seconds.
const COUNTDOWNS: [&str; 2] = ["expires_in", "restorable_for"];

/// Returns a stopped cluster with the release's work directories, and the recorded responses.
async fn unpack_release() -> (DevCluster, Value) {
    let flags =
        [RESOURCES, "--agent-flag=hostname=release-agent", "--master-flag=audit-trail-mb=64"];
    unpack(ARCHIVE, DevCluster::start_stable(1, &flags)).await
}

/// Stops `dev` and replaces its work directories with those of an archive.
async fn unpack(archive: &[u8], mut dev: DevCluster) -> (DevCluster, Value) {
    let members: Vec<Member> = dev.cluster.members().collect();
    dev.cluster.stop_members(&members).await.unwrap();
    for member in members {
        fs::remove_dir_all(dev.cluster.log(member).with_extension("")).unwrap();
    }
    tar::Archive::new(GzDecoder::new(archive)).unpack(dev.dir()).unwrap();
    let responses = restore_stamps(&dev.dir());
    dev.cluster.save().unwrap();
    (dev, responses)
}

/// Restores the extended attributes of the volumes in `dir`, and returns the recorded responses.
fn restore_stamps(dir: &Path) -> Value {
    let responses = fs::read(dir.join("answers.json")).unwrap();
    let responses: Value = serde_json::from_slice(&responses).unwrap();
    // Unpacked directories have new inodes; as after any restore, their stamps identify them.
    let namespace = if rustix::process::geteuid().is_root() { "trusted" } else { "user" };
    for (path, stamp) in responses["stamps"].as_object().unwrap() {
        let (name, stamp) = (format!("{namespace}.holdfast.made"), stamp.as_str().unwrap());
        rustix::fs::setxattr(dir.join(path), name, stamp.as_bytes(), XattrFlags::empty()).unwrap();
    }
    responses
}

/// Waits for the ports of a pinned cluster, which other tests on this machine may be using.
async fn lock_ports(first: u16) -> PortLock {
    let acquire = async || PortLock::acquire(first).ok_or_else(|| "in use".to_owned());
    wait::until("the release's ports", 30 * DEADLINE, acquire).await.unwrap()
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

/// Starts the masters on the peer ports that their log names. Returns a lock, because other test
/// runs on this machine need the same ports.
async fn resume_on_ports(dev: &mut DevCluster, first: u16) -> PortLock {
    let lock = lock_ports(first).await;
    let addresses = [0, 1, 2].map(|offset| format!("127.0.0.1:{}", first + offset));
    let peers: Vec<String> = (1..).zip(&addresses).map(|(id, it)| format!("{id}={it}")).collect();
    for (place, address) in addresses.iter().enumerate() {
        dev.cluster.set_flag(Member::Master(place), "peer-listen", address);
        dev.cluster.set_flag(Member::Master(place), "peers", &peers.join(","));
    }
    dev.cluster.save().unwrap();
    assert_success(&dev.resume());
    lock
}

fn resume_from_backup(dev: &mut DevCluster) {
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
}

/// Asserts that the interrupted move finishes, and that the service and the trash keep their data.
async fn assert_move_finishes(dev: &DevCluster, responses: &Value) {
    let (before, job) = (&responses["service"], &responses["move"]);
    assert_eq!(job["state"], "COPYING");
    let service = wait::until("the moved instance", DEADLINE, async || {
        let (service, now) =
            (dev.read("/api/v1/services/db").await, dev.read("/api/v1/moves/1").await);
        let has_moved =
            now["state"] == "FINISHED" && service["instances"][0]["agent_id"] == job["to"];
        if has_moved && service["state"] == "ready" {
            Ok(service)
        } else {
            Err(format!("{now} {service}"))
        }
    });
    let service = service.await.unwrap();
    for key in ["/definition", "/revision", "/framework_id", "/instances/0/ports"] {
        assert_eq!(service.pointer(key), before.pointer(key), "{key}");
    }
    let masters = dev.cluster.masters().join(",");
    let cli = |line: &str| {
        let output = holdfast(&[vec!["--master", &masters], line.split(' ').collect()].concat());
        assert_success(&output);
        output.stdout
    };
    let rows: String = (0..4096).map(|number| format!("{number:01023}\n")).collect();
    assert!(cli("task exec db-0 -- cat data/rows") == rows.as_bytes(), "the moved data differs");
    cli("volume restore trashed");
    let agent = usize::from(!dev.agent_id(0).await.ends_with("S0"));
    let restored = fs::read(dev.work_dir(agent).join("volumes/roles/db/trashed/rows")).unwrap();
    assert!(restored == rows.as_bytes(), "the restored data differs");
    dev.assert_no_errors();
}

#[tokio::test]
async fn opens_work_directories_of_the_release() {
    let (mut dev, responses) = unpack_release().await;
    let _ports = resume_on_ports(&mut dev, 8450).await;
    assert_intact(&mut dev, &responses).await;
    drop(dev);
}

#[tokio::test]
async fn restores_backup_of_the_release() {
    let (mut dev, responses) = unpack_release().await;
    resume_from_backup(&mut dev);
    assert_intact(&mut dev, &responses).await;
}

#[tokio::test]
async fn finishes_a_move_from_work_directories_of_the_release() {
    let (mut dev, responses) =
        unpack(SERVICES_ARCHIVE, DevCluster::start_stable(2, &[RESOURCES])).await;
    let _ports = resume_on_ports(&mut dev, 8470).await;
    assert_move_finishes(&dev, &responses).await;
    drop(dev);
}

#[tokio::test]
async fn finishes_a_move_from_a_backup_of_the_release() {
    let (mut dev, responses) =
        unpack(SERVICES_ARCHIVE, DevCluster::start_stable(2, &[RESOURCES])).await;
    resume_from_backup(&mut dev);
    assert_move_finishes(&dev, &responses).await;
}
