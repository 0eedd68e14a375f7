//! Faults that similar systems have had in their isolation.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::process::Command;

use serde_json::json;

use super::support::{
    Isolated, MEMORY_HOG, assert_exceeded, is_alive, pid_of, read_when_written, sandbox_volume,
    task, until_exists, with_resource, with_volumes,
};
use crate::support::harness::{DEADLINE, assert_success};
use crate::support::wait;

const AUTO: &str = "--isolation=auto";
const NOBODY: u32 = 65_534;

/// MESOS-7366, MESOS-8830, MESOS-9352, Kubernetes 72257.
#[tokio::test]
#[ignore = "system: needs root"]
async fn cleanup_deletes_nothing_through_a_mount() {
    let mut agent = Isolated::start(&[AUTO, "--gc-delay=0secs"]).await;
    let volume = agent.volume("v", 8.0).await;
    let host = tempfile::tempdir().unwrap();
    let volumes = [json!({"container_path": "host", "host_path": host.path(), "mode": "RW"})];
    // The task adds a mount of its own, and its supervisor gets no chance to undo anything.
    let line = "echo kept | tee data/file host/file; mkdir again; mount --bind data again; \
                kill -9 $PPID; sleep 1000";
    agent.run(with_volumes(with_resource(task("t", line, 32.0), &volume), &volumes)).await;
    assert_eq!(agent.ended("t").await["state"], "TASK_FAILED");
    let runs = agent.sandbox("t").parent().unwrap().to_owned();
    let is_removed = async || if runs.exists() { Err("it exists".to_owned()) } else { Ok(()) };
    wait::until("the removal of the sandbox", DEADLINE, is_removed).await.unwrap();
    for directory in [&agent.volume_path("v"), host.path()] {
        assert_eq!(fs::read_to_string(directory.join("file")).unwrap(), "kept\n");
    }
    agent.assert_nothing_is_left();
}

/// MESOS-7208, MESOS-8356, Kubernetes 69699.
#[tokio::test]
#[ignore = "system: needs root"]
async fn only_the_top_directory_of_a_volume_goes_to_the_tasks_user() {
    let mut agent = Isolated::start(&[AUTO]).await;
    let (volume, path) = (agent.volume("v", 8.0).await, agent.volume_path("v"));
    let line = "mkdir data/old; touch data/old/file";
    agent.output_of(with_resource(task("root", line, 32.0), &volume)).await;
    let changed_at =
        |name: &str| fs::metadata(path.join(name)).map(|it| (it.ctime(), it.ctime_nsec()));
    let before = changed_at("old/file").unwrap();

    let mut second = with_resource(task("nobody", "touch data/new sub/new", 32.0), &volume);
    // The task's user counts, not the framework's.
    second["command"]["user"] = json!("nobody");
    agent.output_of(with_volumes(second, &[sandbox_volume("sub", "SELF", "data/sub")])).await;
    let owners =
        ["", "sub", "old", "old/file"].map(|it| fs::metadata(path.join(it)).unwrap().uid());
    assert_eq!(owners, [NOBODY, NOBODY, 0, 0]);
    assert_eq!(changed_at("old/file").unwrap(), before);
}

/// MESOS-671.
#[tokio::test]
#[ignore = "system: needs root"]
async fn a_breach_is_noticed_while_the_agent_is_down_and_after_its_restart() {
    let mut agent = Isolated::start(&[AUTO]).await;
    let line = format!("{}; {MEMORY_HOG}; sleep 1000", until_exists("go"));
    for id in ["during", "after"] {
        agent.run(task(id, &line, 32.0)).await;
        agent.running(id).await;
    }
    let pid = pid_of(&agent.running("during").await);
    agent.kill_agent().await;
    fs::write(agent.sandbox("during").join("go"), "").unwrap();
    let has_ended = async || if is_alive(pid) { Err("it runs".to_owned()) } else { Ok(()) };
    wait::until("the end of the task", DEADLINE, has_ended).await.unwrap();
    assert_success(&agent.dev.resume());
    assert_exceeded(&agent.ended("during").await, "mem", "of 32 MiB");
    fs::write(agent.sandbox("after").join("go"), "").unwrap();
    assert_exceeded(&agent.ended("after").await, "mem", "of 32 MiB");
}

/// MESOS-1758.
#[tokio::test]
#[ignore = "system: needs root"]
async fn a_frozen_task_can_be_killed() {
    let mut agent = Isolated::start(&[AUTO]).await;
    let mut forks = task("t", "sleep 1000 & echo $! > child; while :; do /bin/true; done", 32.0);
    forks["kill_policy"] = json!({"grace_period": {"nanoseconds": 1_000_000}});
    agent.run(forks).await;
    let child = read_when_written(&agent.sandbox("t").join("child")).await;
    let controls = [("freezer.state", "FROZEN"), ("cgroup.freeze", "1")];
    let mut frozen = 0;
    for cgroup in agent.cgroups.executors() {
        for (name, value) in controls.iter().filter(|(name, _)| cgroup.join(name).exists()) {
            fs::write(cgroup.join(name), value).unwrap();
            frozen += 1;
        }
    }
    assert!(frozen > 0);
    agent.kill("t").await;
    assert_eq!(agent.ended("t").await["state"], "TASK_KILLED");
    assert!(!is_alive(child.trim()));
    agent.assert_nothing_is_left();
}

/// CVE-2021-25741.
#[tokio::test]
#[ignore = "system: needs root"]
async fn a_link_in_the_path_of_a_mount_does_not_lead_to_the_host() {
    let mut agent = Isolated::start(&[AUTO]).await;
    let volume = agent.volume("v", 8.0).await;
    let folder = tempfile::tempdir().unwrap();
    let outside = folder.path().join("outside");
    fs::create_dir(&outside).unwrap();
    // One link was left in the volume by an earlier task, and another comes with an archive.
    symlink(&outside, agent.volume_path("v").join("link")).unwrap();
    symlink(".", folder.path().join("fetched")).unwrap();
    let mut tar = Command::new("tar");
    assert_success(&tar.args(["-cf", "a.tar", "fetched"]).current_dir(&folder).output().unwrap());
    for (id, container_path, path) in [
        ("source", "x", "data/link"),
        ("below-source", "x", "data/link/new"),
        ("target", "data/link/new", "x"),
        ("fetched-source", "x", "fetched/new"),
        ("fetched-target", "fetched/new", "x"),
    ] {
        let mut task = with_resource(task(id, "touch x/written", 32.0), &volume);
        task["command"]["uris"] = json!([{"value": folder.path().join("a.tar")}]);
        let task = with_volumes(task, &[sandbox_volume(container_path, "SELF", path)]);
        agent.assert_launch_fails(task, "is a symbolic link").await;
    }
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    assert_eq!(fs::read_dir(agent.volume_path("v")).unwrap().count(), 1);
    agent.assert_nothing_is_left();
}
