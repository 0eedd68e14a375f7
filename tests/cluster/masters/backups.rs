//! Tests backup and restore. A backup of a live cluster replaces the data of all masters, and
//! agents that are ahead of it lose no data.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chaos::cluster::Member;
use serde_json::{Value, json};

use crate::cli::tasks::{AWAIT_GO, Background, cli};
use crate::support::harness::{
    DEADLINE, DevCluster, ROLE, assert_success, free_port, holdfast, reserved, stderr_of, volume,
    without_holdfast_env,
};
use crate::support::load::{applied_load_calls, load};
use crate::support::wait;

fn snapshot(dev: &DevCluster, arguments: &[&str]) -> std::process::Output {
    let masters = dev.cluster.masters().join(",");
    holdfast(&[&["--master", &masters, "-o", "json", "snapshot"], arguments].concat())
}

fn json_of(output: &std::process::Output) -> Value {
    assert_success(output);
    serde_json::from_slice(&output.stdout).unwrap()
}

fn save_backup(dev: &DevCluster) -> PathBuf {
    let file = dev.dir().join("backup");
    assert_success(&snapshot(dev, &["save", file.to_str().unwrap()]));
    file
}

/// Stops all masters, replaces their work directories with restores of `file`, and restarts them.
async fn restore(dev: &mut DevCluster, file: &Path) {
    let masters: Vec<Member> = (0..3).map(Member::Master).collect();
    dev.cluster.stop_members(&masters).await.unwrap();
    let layout = dev.cluster.layout().clone();
    let peers = layout.masters.iter().map(|master| format!("{}={}", master.id, master.peer));
    let peers = peers.collect::<Vec<_>>().join(",");
    for master in &layout.masters {
        fs::remove_dir_all(&master.work_dir).unwrap();
        let (file, id) = (file.to_str().unwrap(), master.id.to_string());
        let arguments =
            ["restore", file, "--id", &id, "--peers", &peers, "--work-dir", &master.work_dir];
        assert_success(&snapshot(dev, &arguments));
    }
    assert_success(&dev.resume());
}

async fn make_volume(dev: &DevCluster, id: &str) -> PathBuf {
    dev.operate(0, "RESERVE_RESOURCES", &[reserved("disk", 16.0)]).await;
    dev.operate(0, "CREATE_VOLUMES", &[volume(id, 16.0)]).await;
    let directory = dev.work_dir(0).join("volumes/roles").join(ROLE).join(id);
    fs::write(directory.join("data"), id).unwrap();
    directory
}

#[tokio::test]
async fn scheduled_backups_report_a_failure_and_keep_the_newest() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("backups");
    fs::write(&directory, "not a directory").unwrap();
    let flag = format!("--master-flag=snapshot-dir={}", directory.display());
    let flags = [&flag, "--master-flag=snapshot-interval=1secs", "--master-flag=snapshot-keep=1"];
    let dev = DevCluster::start_with(1, 1, &flags);
    let masters = dev.cluster.masters().join(",");
    let is_reported = || {
        let findings = holdfast(&["--master", &masters, "-o", "json", "doctor"]).stdout;
        String::from_utf8_lossy(&findings).contains("master 1 cannot save a backup")
    };
    let reported = async || is_reported().then_some(()).ok_or_else(String::new);
    wait::until("the finding", DEADLINE, reported).await.unwrap();

    fs::remove_file(&directory).unwrap();
    let newest = || {
        let paths = fs::read_dir(&directory).into_iter().flatten().map(|it| it.unwrap().path());
        paths.filter(|it| it.extension().is_some_and(|it| it == "snap")).max()
    };
    let saved = async || newest().ok_or_else(String::new);
    let first = wait::until("a backup", DEADLINE, saved).await.unwrap();
    let deleted = async || (!first.exists()).then_some(()).ok_or_else(String::new);
    wait::until("its deletion", DEADLINE, deleted).await.unwrap();
    assert!(!is_reported());
    dev.cluster.stop_members(&[Member::Master(0)]).await.unwrap();
    assert_success(&snapshot(&dev, &["verify", newest().unwrap().to_str().unwrap()]));
}

#[tokio::test]
async fn lost_masters_are_restored_from_a_backup() {
    let mut dev = DevCluster::start(3, 1);
    let directory = make_volume(&dev, "v1").await;
    let before = dev.slave(0).await;
    let file = save_backup(&dev);
    let summary = json_of(&snapshot(&dev, &["verify", file.to_str().unwrap()]));
    assert_eq!(summary["agents"][0]["volumes"], 1);
    let inspected = snapshot(&dev, &["inspect", file.to_str().unwrap(), "--agents"]);
    assert_eq!(json_of(&inspected)["compared"][0]["found"], "the same");

    restore(&mut dev, &file).await;
    let after = dev.slave(0).await;
    for key in ["id", "reserved_resources_full"] {
        assert_eq!(after[key], before[key], "{key}");
    }
    assert_eq!(fs::read(directory.join("data")).unwrap(), b"v1");
    make_volume(&dev, "v2").await;
    dev.assert_no_errors();
}

#[tokio::test]
async fn agents_ahead_of_a_backup_keep_their_data() {
    let mut dev = DevCluster::start(3, 1);
    let old = make_volume(&dev, "old").await;
    let file = save_backup(&dev);
    let new = make_volume(&dev, "new").await;
    let inspected = snapshot(&dev, &["inspect", file.to_str().unwrap(), "--agents"]);
    assert_eq!(json_of(&inspected)["compared"][0]["found"], "2 orders newer");

    restore(&mut dev, &file).await;
    let id = dev.agent_id(0).await;
    let entry = async || {
        let agents = dev.client.get(&dev.leader_address().await, "/api/v1/agents").await?;
        let agents = agents.as_array().cloned().unwrap_or_default();
        let entry = agents.into_iter().find(|agent| agent["id"] == *id);
        entry.ok_or_else(|| "no such agent".to_owned())
    };
    wait::until("a visible difference", DEADLINE, async || {
        let entry = entry().await?;
        let is_diverged = entry["status"].as_str().is_some_and(|s| s.starts_with("DIVERGED"));
        if is_diverged { Ok(()) } else { Err(entry.to_string()) }
    })
    .await
    .unwrap();
    let masters = dev.cluster.masters().join(",");
    let accept = ["--master", &masters, "agent", "reconcile", &id, "--accept", "--yes"];
    wait::until("the operator's choice", DEADLINE, async || {
        let output = holdfast(&accept);
        if output.status.success() { Ok(()) } else { Err(stderr_of(&output)) }
    })
    .await
    .unwrap();
    for (directory, data) in [(old, "old"), (new, "new")] {
        assert_eq!(fs::read_to_string(directory.join("data")).unwrap(), data);
    }
    let volumes = dev.slave(0).await["reserved_resources_full"][ROLE].clone();
    let ids: Vec<&Value> = volumes.as_array().unwrap().iter().map(volume_id).collect();
    assert_eq!(ids.iter().filter(|id| **id == "old").count(), 1, "{volumes}");
    assert_eq!(ids.iter().filter(|id| **id == "new").count(), 1, "{volumes}");
    make_volume(&dev, "later").await;
}

/// The restored masters do not know the task, and answer no reconciliation until its agent is back.
#[tokio::test]
async fn run_ends_although_its_task_ended_during_a_restore() {
    let mut dev = DevCluster::start(3, 1);
    let file = save_backup(&dev);
    let mut run = Background::start(cli(&dev, "run", Some(&format!("echo up; {AWAIT_GO}"))));
    assert_eq!(run.line(), "up");
    dev.cluster.stop_members(&[0, 1, 2].map(Member::Master)).await.unwrap();
    fs::write(dev.dir().join("go"), "").unwrap();
    restore(&mut dev, &file).await;
    assert!(run.exit_code().is_some());
}

/// A backup under load contains every call acknowledged before it began and none sent after it
/// ended. The load continues, so the agent ends up ahead of the backup. After a restore the agent
/// is reported as diverged, and no volume loses data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_under_load_restores_and_agents_are_newer() {
    let mut dev = DevCluster::start(3, 1);
    let volume = make_volume(&dev, "v1").await;
    let agent = dev.agent_id(0).await;
    let stop = Arc::new(AtomicBool::new(false));
    let masters = dev.cluster.masters();
    let load_task = tokio::spawn(load(dev.client.clone(), masters, agent.clone(), stop.clone()));
    let applied_calls = async |dev: &DevCluster, more_than: u64| {
        wait::until("more load", DEADLINE, async || {
            let applied_calls = applied_load_calls(&dev.slave(0).await);
            if applied_calls > more_than {
                Ok(applied_calls)
            } else {
                Err(applied_calls.to_string())
            }
        })
        .await
        .unwrap()
    };
    let before = applied_calls(&dev, 20).await;
    let file = dev.dir().join("backup");
    let (out_path, all) = (file.to_str().unwrap().to_owned(), dev.cluster.masters().join(","));
    let save_task = tokio::task::spawn_blocking(move || {
        holdfast(&["--master", &all, "-o", "json", "snapshot", "save", &out_path])
    });
    assert_success(&save_task.await.unwrap());
    let after = applied_calls(&dev, before).await;
    // Continue the load, so that the agent gets ahead of the backup.
    applied_calls(&dev, after + 20).await;
    stop.store(true, Ordering::Release);
    let acknowledged = load_task.await.unwrap();
    let inspected = snapshot(&dev, &["inspect", file.to_str().unwrap(), "--agents"]);
    let found = json_of(&inspected)["compared"][0]["found"].as_str().unwrap().to_owned();
    assert!(found.ends_with("orders newer"), "{found}");
    let newer: u64 = found.split(' ').next().unwrap().parse().unwrap();
    assert!((20..=acknowledged - before).contains(&newer), "{newer} of {acknowledged}: {before}");

    restore(&mut dev, &file).await;
    let restored_calls = wait::until("what the backup holds", DEADLINE, async || {
        let agents = dev.client.get(&dev.leader_address().await, "/api/v1/agents").await?;
        let agents = agents.as_array().cloned().unwrap_or_default();
        let entry = agents.into_iter().find(|entry| entry["id"] == *agent);
        let entry = entry.ok_or_else(|| "no such agent".to_owned())?;
        let is_diverged = entry["status"].as_str().is_some_and(|s| s.starts_with("DIVERGED"));
        if is_diverged {
            Ok(applied_load_calls(&dev.slave(0).await))
        } else {
            Err(entry.to_string())
        }
    })
    .await
    .unwrap();
    assert!(restored_calls >= before, "{restored_calls} of {before} that were acknowledged before");
    assert_eq!(restored_calls + newer, acknowledged, "the rest is what the agent did since");
    assert_eq!(fs::read_to_string(volume.join("data")).unwrap(), "v1");
    let masters = dev.cluster.masters().join(",");
    let accept = ["--master", &masters, "agent", "reconcile", &agent, "--accept", "--yes"];
    wait::until("the operator's choice", DEADLINE, async || {
        let output = holdfast(&accept);
        if output.status.success() { Ok(()) } else { Err(stderr_of(&output)) }
    })
    .await
    .unwrap();
    assert_eq!(applied_calls(&dev, acknowledged - 1).await, acknowledged, "adopted");
    assert_eq!(fs::read_to_string(volume.join("data")).unwrap(), "v1");
}

fn volume_id(resource: &Value) -> &Value {
    &resource["disk"]["persistence"]["id"]
}

#[tokio::test]
async fn restore_rejects_invalid_files_and_used_directories() {
    let dev = DevCluster::start(1, 1);
    let file = save_backup(&dev);
    let bytes = fs::read(&file).unwrap();
    let bad = dev.dir().join("bad");
    let peers = "1=127.0.0.1:6050";
    let empty = dev.dir().join("empty");
    let restore_error = |file: &Path, dir: &Path| {
        let (file, dir) = (file.to_str().unwrap(), dir.to_str().unwrap());
        let arguments = ["restore", file, "--id", "1", "--peers", peers, "--work-dir", dir];
        stderr_of(&snapshot(&dev, &arguments))
    };
    let flipped = {
        let mut bytes = bytes.clone();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        bytes
    };
    for (content, text) in [
        (vec![], "not a Holdfast snapshot"),
        (bytes[..bytes.len() - 1].to_vec(), "it is truncated after"),
        (flipped, "damaged"),
        (b"{\"json\": true, \"and\": 7}".to_vec(), "not a Holdfast snapshot"),
    ] {
        fs::write(&bad, content).unwrap();
        let stderr = restore_error(&bad, &empty);
        assert!(stderr.contains(text) && stderr.contains("bad"), "{stderr}");
        assert!(!empty.exists());
    }
    let used = dev.cluster.layout().masters[0].work_dir.clone();
    let stderr = restore_error(&file, Path::new(&used));
    assert!(stderr.contains("in use by another process"), "{stderr}");
    dev.cluster.stop_members(&[Member::Master(0)]).await.unwrap();
    let stderr = restore_error(&file, Path::new(&used));
    assert!(stderr.contains("already contains data"), "{stderr}");
    let output = snapshot(&dev, &["verify", "/nowhere/at/all"]);
    assert_eq!(output.status.code(), Some(1));
    let output = snapshot(&dev, &["restore", "x", "--id", "1", "--peers", "1", "--work-dir", "y"]);
    assert_eq!(output.status.code(), Some(2));
    assert_eq!(
        json!(fs::read(&file).unwrap().len()),
        json!(bytes.len()),
        "the backup was modified"
    );
}

/// Without these two capabilities, root is denied another user's files, as under `root_squash`.
#[test]
#[ignore = "system: needs root"]
fn root_reads_backups_that_only_their_owner_may() {
    test_support::require::root();
    let (dev, share) = (DevCluster::start(1, 0), tempfile::tempdir().unwrap());
    let (folder, file) = (share.path().join("1"), share.path().join("1/a.snap"));
    fs::create_dir(&folder).unwrap();
    fs::copy(save_backup(&dev), &file).unwrap();
    for (path, mode) in [(&*file, 0o600), (&folder, 0o700), (share.path(), 0o700)] {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        // No user of this host has that id.
        std::os::unix::fs::chown(path, Some(54_321), Some(54_321)).unwrap();
    }
    let squashed = |arguments: &[&str]| {
        let mut setpriv = std::process::Command::new("setpriv");
        setpriv.args(
            ["--bounding-set", "--inh-caps"]
                .map(|it| format!("{it}=-dac_override,-dac_read_search")),
        );
        without_holdfast_env(&mut setpriv).args(arguments).output().unwrap()
    };
    let (program, file) = (env!("CARGO_BIN_EXE_holdfast"), file.to_str().unwrap());
    assert!(stderr_of(&squashed(&["cat", file])).contains("Permission denied"));
    assert_success(&squashed(&[program, "snapshot", "verify", file]));
    let (share, work_dir) = (share.path().to_str().unwrap(), dev.dir().join("restored"));
    let peers = format!("--peers=1=127.0.0.1:{}", free_port());
    let flags = ["--id=1", &peers, "--work-dir", work_dir.to_str().unwrap()];
    assert_success(&holdfast(&["dev", "stop", &format!("--dir={}", dev.dir().display())]));
    assert_success(&squashed(&[&[program, "snapshot", "restore", share], &flags[..]].concat()));
    assert!(work_dir.join("raft-log.redb").exists());
}
