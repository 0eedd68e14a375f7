//! Tests the user and environment of tasks, and the permissions of their files and volumes.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use agent_protocol::message::MasterMessage;
use proto::mesos::v1;
use resources::operation::Operation;
use resources::resource::{Resource, VolumeMode};
use resources::task::TaskState;

use super::harness::{DiskKind, Fixture};
use super::live_agent::{LiveAgent, Task, default_executor, launch, sandbox, wait_for};

fn uid(user: &str) -> u32 {
    uzers::get_user_by_name(user).unwrap().uid()
}

/// Owner and permission bits.
fn owner_and_mode(path: &Path) -> (u32, u32) {
    let found = fs::metadata(path).unwrap();
    (found.uid(), found.mode() & 0o7777)
}

/// The last status of a task.
struct TaskEnd {
    state: TaskState,
    message: String,
}

/// Launches a command task under the number `seq`, and waits for its end.
async fn run(agent: &mut LiveAgent, seq: u64, task: Task) -> TaskEnd {
    let id = task.info.task_id.value.clone();
    agent.send(MasterMessage::Orders(vec![launch(seq, &[task], None, true)])).await;
    TaskEnd { state: agent.terminal_state(&id).await, message: agent.message_of(&id) }
}

#[track_caller]
fn assert_finished(TaskEnd { state, message }: TaskEnd) {
    assert_eq!(state, TaskState::Finished, "{message}");
}

#[track_caller]
fn assert_failed(TaskEnd { state, message }: TaskEnd, text: &str) {
    assert!(state == TaskState::Failed && message.contains(text), "{state:?}: {message}");
}

fn with_uri(task: Task, file: &Path) -> Task {
    let uri = v1::command_info::Uri { value: file.display().to_string(), ..Default::default() };
    task.change(|info| info.command.as_mut().unwrap().uris.push(uri))
}

/// Builds a tar archive of the files that a shell command creates.
fn archive(fixture: &Fixture, name: &str, make: &str) -> PathBuf {
    let line = format!("mkdir {name} && cd {name} && {make} && tar -cf ../{name}.tar .");
    let mut shell = Command::new("sh");
    assert!(shell.args(["-c", &line]).current_dir(fixture.work_dir()).status().unwrap().success());
    fixture.work_dir().join(format!("{name}.tar"))
}

/// Starts an agent and creates the volume `v1` with orders 1 and 2.
async fn with_volume(fixture: &mut Fixture, shared: bool) -> (LiveAgent, Resource) {
    let agent = LiveAgent::start(fixture, &[]).await;
    let mut volume = fixture.volume("v1", 64);
    volume.shared = shared;
    let orders = vec![
        fixture.reserve(64),
        fixture.order(Operation::Create { volumes: vec![volume.clone()] }),
    ];
    agent.send(MasterMessage::Orders(orders)).await;
    (agent, volume)
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_task_of_an_unknown_or_empty_user_never_runs() {
    test_support::require::root();
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &[]).await;
    let cases =
        [("no-such-user", "\"no-such-user\" is unknown"), ("-1", "outside 0 to"), ("", "empty")];
    for (seq, (user, text)) in (1..).zip(cases) {
        let task = Task::shell(&format!("t{seq}"), "true").run_as(user);
        assert_failed(run(&mut agent, seq, task).await, text);
    }
    agent.stop().await;
}

#[tokio::test]
async fn a_task_inherits_only_the_listed_variables() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent =
        LiveAgent::start(&fixture, &["--executor-environment-variables", r#"{"A":"b"}"#]).await;
    let task = Task::shell("t", "env").change(|info| {
        info.command.as_mut().unwrap().shell = Some(false);
    });
    assert_finished(run(&mut agent, 1, task).await);
    let listed = ["MESOS_", "LC_", "LANG=", "LANGUAGE=", "TZ=", "PATH="];
    let all = fs::read_to_string(sandbox(&fixture, "t").join("stdout")).unwrap();
    let others = all.lines().filter(|line| !listed.iter().any(|start| line.starts_with(start)));
    let names: Vec<&str> = others.map(|line| line.split('=').next().unwrap()).collect();
    assert_eq!(names, ["A"]);
    agent.stop().await;
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn files_are_fetched_with_the_rights_of_the_task() {
    test_support::require::root();
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &[]).await;
    let secret = fixture.work_dir().join("secret");
    fs::write(&secret, "of root").unwrap();
    fs::set_permissions(&secret, Permissions::from_mode(0o600)).unwrap();
    let task = with_uri(Task::shell("t1", "true").run_as("nobody"), &secret);
    assert_failed(run(&mut agent, 1, task).await, "Permission denied");
    assert!(!sandbox(&fixture, "t1").join("secret").exists());

    let tarball = archive(&fixture, "a", "echo x > file && echo y | gzip > ../plain.gz");
    let task =
        with_uri(Task::shell("t2", "grep x file && grep y plain").run_as("nobody"), &tarball);
    assert_finished(run(&mut agent, 2, with_uri(task, &fixture.work_dir().join("plain.gz"))).await);
    assert_eq!(owner_and_mode(&sandbox(&fixture, "t2").join("file")).0, uid("nobody"));
    assert_eq!(owner_and_mode(&sandbox(&fixture, "t2")), (uid("nobody"), 0o700));
    agent.stop().await;
}

#[tokio::test]
async fn an_archive_cannot_redirect_the_logs() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &[]).await;
    let victim = fixture.work_dir().join("victim");
    fs::write(&victim, "").unwrap();
    let link = format!("ln -s {}", victim.display());
    let cases = [(link.as_str(), "stdout"), (&link, "stderr"), ("mkfifo", "stdout")];
    for (seq, (make, log)) in (1..).zip(cases) {
        let id = format!("t{seq}");
        let tarball = archive(&fixture, &id, &format!("{make} {log}"));
        let task = with_uri(Task::shell(&id, "echo out; echo err >&2"), &tarball);
        assert_failed(run(&mut agent, seq, task).await, &format!("/{log}: "));
        assert_eq!(fs::read(&victim).unwrap(), b"");
    }
    agent.stop().await;
}

#[tokio::test]
async fn an_archive_cannot_replace_a_volume() {
    let mut fixture = Fixture::new(DiskKind::Root);
    let (mut agent, volume) = with_volume(&mut fixture, false).await;
    let tarball = archive(&fixture, "a", "mkdir data && echo x > data/packed");
    let task = with_uri(Task::shell("t", "echo x > data/file").with(volume), &tarball);
    assert_failed(run(&mut agent, 3, task).await, "container path 'data' exists");
    assert_eq!(fs::read_dir(fixture.directory("v1")).unwrap().count(), 0);
    agent.stop().await;
}

#[tokio::test]
async fn the_volume_of_a_default_executor_is_placed() {
    let mut fixture = Fixture::new(DiskKind::Root);
    let (mut agent, volume) = with_volume(&mut fixture, false).await;
    let group = [Task::shell("t", "echo x > ../../data/file")];
    let mut order = launch(3, &group, Some((default_executor("e"), true)), true);
    let Operation::Launch(launch) = &mut order.operation else { unreachable!() };
    launch.executor.as_mut().unwrap().resources.push(volume);
    agent.send(MasterMessage::Orders(vec![order])).await;
    assert_eq!(agent.terminal_state("t").await, TaskState::Finished);
    assert_eq!(fs::read_to_string(fixture.directory("v1").join("file")).unwrap(), "x\n");
    agent.stop().await;
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn sandboxes_and_volumes_are_closed_to_other_users() {
    test_support::require::root();
    let mut fixture = Fixture::new(DiskKind::Root);
    let (mut agent, volume) = with_volume(&mut fixture, false).await;
    let task = Task::shell("t1", "echo x > $MESOS_SANDBOX/data/file").run_as("nobody");
    assert_finished(run(&mut agent, 3, task.with(volume.clone())).await);
    for path in [sandbox(&fixture, "t1"), fixture.directory("v1")] {
        assert_eq!(owner_and_mode(&path), (uid("nobody"), 0o700), "{}", path.display());
    }
    assert_eq!(owner_and_mode(&fixture.work_dir().join("meta/runs")), (0, 0o700));
    let next = Task::shell("t2", "cat data/file && touch data/more").run_as("daemon").with(volume);
    assert_finished(run(&mut agent, 4, next).await);
    assert_eq!(owner_and_mode(&fixture.directory("v1")), (uid("daemon"), 0o700));

    let group = [
        Task::shell("g1", "touch $MESOS_SANDBOX/own").run_as("nobody"),
        Task::shell("g2", "touch own && ! ls ../g1 && ! touch ../g3").run_as("daemon"),
    ];
    let order = launch(5, &group, Some((default_executor("e"), true)), true);
    agent.send(MasterMessage::Orders(vec![order])).await;
    for task in ["g1", "g2"] {
        assert_eq!(agent.terminal_state(task).await, TaskState::Finished, "{task}");
    }
    agent.stop().await;
}

#[tokio::test]
async fn a_script_gets_its_interpreter_and_all_its_variables() {
    let fixture = Fixture::new(DiskKind::Root);
    let flags = ["--executor-environment-variables", r#"{"node.name": "a"}"#];
    let mut agent = LiveAgent::start(&fixture, &flags).await;
    let scripts = [
        "printenv node.name",
        "#!/bin/sh -e\nprintenv node.name",
        "#!/usr/bin/env bash\n[[ -d . ]]",
        "#!/usr/bin/perl -w\nexit(0);",
    ];
    for (seq, script) in (1..).zip(scripts) {
        assert_finished(run(&mut agent, seq, Task::shell(&format!("t{seq}"), script)).await);
    }
    assert_failed(run(&mut agent, 5, Task::shell("t5", "#!/bin/awk -f\n{}")).await, "#!/bin/awk");
    agent.stop().await;
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_shared_volume_is_open_to_its_tasks_only() {
    test_support::require::root();
    let mut fixture = Fixture::new(DiskKind::Root);
    let (mut agent, volume) = with_volume(&mut fixture, true).await;
    let line = "echo x > data/first; until test -e data/go; do sleep 0.01; done";
    let first = Task::shell("t1", line).run_as("nobody").with(volume.clone());
    agent.send(MasterMessage::Orders(vec![launch(3, &[first], None, true)])).await;
    wait_for(&fixture.directory("v1").join("first")).await;
    let unrelated = Task::shell("t2", &format!("! ls {}", fixture.directory("v1").display()));
    assert_finished(run(&mut agent, 4, unrelated.run_as("daemon")).await);
    let second = Task::shell("t3", "cat data/first && touch data/go").run_as("daemon").with(volume);
    assert_finished(run(&mut agent, 5, second).await);
    assert_eq!(agent.terminal_state("t1").await, TaskState::Finished);
    assert_eq!(owner_and_mode(&fixture.directory("v1")), (uid("nobody"), 0o2770));
    agent.stop().await;
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_volume_that_was_read_only_goes_to_the_next_task_of_the_executor() {
    test_support::require::root();
    let mut fixture = Fixture::new(DiskKind::Root);
    let (mut agent, volume) = with_volume(&mut fixture, false).await;
    let read_only = super::supervised::with_mode(&volume, VolumeMode::Ro);
    let group = |seq, task| {
        let executor = Some((default_executor("e"), seq == 3));
        MasterMessage::Orders(vec![launch(seq, &[task], executor, true)])
    };
    agent.send(group(3, Task::shell("other", "sleep 1000"))).await;
    agent
        .send(group(4, Task::shell("t1", "! touch data/x").run_as("nobody").with(read_only)))
        .await;
    assert_eq!(agent.terminal_state("t1").await, TaskState::Finished);
    agent.send(group(5, Task::shell("t2", "touch data/x").run_as("daemon").with(volume))).await;
    assert_eq!(agent.terminal_state("t2").await, TaskState::Finished);
    agent.stop().await;
}
