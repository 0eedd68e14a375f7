//! Tests real tasks. Their supervisors are re-executions of this test binary.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent_protocol::message::MasterMessage;
use proto::mesos::v1;
use resources::resource::{Resource, VolumeMode};
use resources::task::{StatusReason, TaskState};

use super::harness;
use super::harness::{DiskKind, Fixture};
use super::live_agent::{
    LiveAgent, Task, default_executor, executor_name, launch, sandbox, wait_for,
};
use crate::driver::{Driver, State};
use crate::startup::progress::Progress;
use crate::startup::recovery::recover;

/// Not a real test: `harness::supervisor_command` runs it by name to start a supervisor.
#[test]
fn supervisor_process() {
    let name = "tests::supervised::supervisor_process";
    if std::env::args().any(|argument| argument == name) && stdin_is_socket() {
        let _ended = crate::supervise();
    }
}

fn stdin_is_socket() -> bool {
    let found = rustix::fs::fstat(std::io::stdin()).unwrap();
    rustix::fs::FileType::from_raw_mode(found.st_mode) == rustix::fs::FileType::Socket
}

#[tokio::test]
async fn a_command_runs_in_its_sandbox() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let started_at = Instant::now();
    let line = "echo out; echo err >&2; echo $MESOS_TASK_ID $MESOS_SANDBOX $X; pwd";
    let task = Task::shell("t1", line).change(|info| {
        let variable = v1::environment::Variable {
            name: "X".to_owned(),
            value: Some("y".to_owned()),
            ..Default::default()
        };
        let environment = v1::Environment { variables: vec![variable] };
        info.command.as_mut().unwrap().environment = Some(environment);
    });
    live.send(MasterMessage::Orders(vec![launch(1, &[task], None, true)])).await;
    live.until_state("t1", TaskState::Finished).await;
    eprintln!("launch to TASK_FINISHED: {:?}", started_at.elapsed());
    let states = [TaskState::Starting, TaskState::Running, TaskState::Finished];
    assert_eq!(live.states("t1"), states);
    assert_eq!(live.message_of("t1"), "Command exited with status 0");
    let directory = sandbox(&fixture, "t1");
    let path = directory.display();
    let out = fs::read_to_string(directory.join("stdout")).unwrap();
    assert_eq!(out, format!("out\nt1 {path} y\n{path}\n"));
    assert_eq!(fs::read_to_string(directory.join("stderr")).unwrap(), "err\n");
    live.stop().await;
}

pub(super) fn with_mode(volume: &Resource, mode: VolumeMode) -> Resource {
    let mut volume = volume.clone();
    let disk = Arc::make_mut(volume.disk.as_mut().unwrap());
    disk.volume.as_mut().unwrap().mode = mode;
    volume
}

#[tokio::test]
async fn volumes_appear_at_their_container_path() {
    let mut fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let orders = vec![fixture.reserve(64), fixture.create(&[("v1", 64)])];
    let write = Task::shell("t1", "echo here > data/file").with(fixture.volume("v1", 64));
    let orders = orders.into_iter().chain([launch(3, &[write], None, true)]).collect();
    live.send(MasterMessage::Orders(orders)).await;
    live.until_state("t1", TaskState::Finished).await;
    assert_eq!(fs::read_to_string(fixture.directory("v1").join("file")).unwrap(), "here\n");
    let read_only = with_mode(&fixture.volume("v1", 64), VolumeMode::Ro);
    let line = "cat data/file && if touch data/new; then exit 7; fi";
    let read = Task::shell("t2", line).with(read_only);
    live.send(MasterMessage::Orders(vec![launch(4, &[read], None, true)])).await;
    live.wait_until(|live| live.states("t2").last().is_some_and(|s| s.is_terminal())).await;
    let out = fs::read_to_string(sandbox(&fixture, "t2").join("stdout")).unwrap();
    assert_eq!(out, "here\n");
    // Only root can make a read-only mount.
    if rustix::process::geteuid().is_root() {
        assert_eq!(live.states("t2").last(), Some(&TaskState::Finished));
        assert!(!fixture.directory("v1").join("new").exists());
    } else {
        let text = fs::read_to_string(sandbox(&fixture, "t2").join("stderr")).unwrap();
        assert!(text.contains("nothing keeps this task from writing to data"), "{text}");
    }
    live.stop().await;
}

#[tokio::test]
async fn links_to_volumes_end_with_their_task_or_executor() {
    let mut fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let mut orders = vec![fixture.reserve(3), fixture.create(&[("a", 1), ("b", 1), ("c", 1)])];
    let task = |id: &str, line: &str| Task::shell(id, line).with(fixture.volume(id, 1));
    let group = [task("a", "touch data/file"), task("b", "sleep 1000")];
    orders.push(launch(3, &group, Some((default_executor("e"), true)), true));
    orders.push(launch(4, &[task("c", "touch data/file; kill -9 $PPID; sleep 1000")], None, true));
    live.send(MasterMessage::Orders(orders)).await;
    live.until_state("a", TaskState::Finished).await;
    live.until_state("b", TaskState::Running).await;
    live.until_state("c", TaskState::Failed).await;
    let links = [("e", "tasks/a/data"), ("e", "tasks/b/data"), ("c", "data")];
    let exist = || links.map(|(executor, link)| sandbox(&fixture, executor).join(link).exists());
    assert_eq!(exist(), [false, true, false]);
    live.stop().await;
    assert_eq!(exist(), [false; 3]);
    assert!(["a", "c"].iter().all(|id| fixture.directory(id).join("file").exists()));
}

#[tokio::test]
async fn launch_failure_reports_its_cause() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let program = Task::shell("t1", "/nowhere/program").change(|info| {
        info.command.as_mut().unwrap().shell = Some(false);
    });
    let fetched = Task::shell("t2", "true").change(|info| {
        let uri =
            |value: &str| v1::command_info::Uri { value: value.to_owned(), ..Default::default() };
        info.command.as_mut().unwrap().uris = vec![uri("http://127.0.0.1:1/x")];
    });
    let orders = vec![launch(1, &[program], None, true), launch(2, &[fetched], None, true)];
    live.send(MasterMessage::Orders(orders)).await;
    live.until_state("t1", TaskState::Failed).await;
    assert!(live.message_of("t1").contains("No such file"), "{}", live.message_of("t1"));
    live.until_state("t2", TaskState::Failed).await;
    assert!(live.message_of("t2").contains("cannot fetch http"), "{}", live.message_of("t2"));
    for update in &live.statuses {
        if update.status.state == TaskState::Failed {
            assert_eq!(update.status.reason, Some(StatusReason::ContainerLaunchFailed));
        }
    }
    live.stop().await;
}

#[tokio::test]
async fn kill_escalates_after_the_grace_period() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let ignores_term = "trap '' TERM; echo x > ready; while true; do sleep 0.01; done";
    let exits_on_term = "trap 'exit 3' TERM; echo x > ready; while true; do sleep 0.01; done";
    let orders = vec![
        launch(1, &[Task::shell("t1", ignores_term)], None, true),
        launch(2, &[Task::shell("t2", exits_on_term)], None, true),
    ];
    live.send(MasterMessage::Orders(orders)).await;
    for task in ["t1", "t2"] {
        live.until_state(task, TaskState::Running).await;
        wait_for(&sandbox(&fixture, task).join("ready")).await;
        live.kill(task, Some(Duration::from_millis(300))).await;
    }
    live.until_state("t1", TaskState::Killed).await;
    live.until_state("t2", TaskState::Killed).await;
    assert_eq!(live.message_of("t1"), "Command terminated with signal Killed");
    assert_eq!(live.message_of("t2"), "Command exited with status 3");
    live.stop().await;
}

/// A task that ends while the agent is down is reported with its real exit status.
#[tokio::test]
async fn tasks_outlive_the_agent() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let fails = "while ! test -e go; do sleep 0.01; done; exit 4";
    let succeeds = "while ! test -e go; do sleep 0.01; done; exit 0";
    let orders = vec![
        launch(1, &[Task::shell("t1", fails)], None, true),
        launch(2, &[Task::shell("t2", succeeds)], None, true),
    ];
    live.send(MasterMessage::Orders(orders)).await;
    live.until_state("t1", TaskState::Running).await;
    live.until_state("t2", TaskState::Running).await;
    live.stop_keeping_tasks().await;
    fs::write(sandbox(&fixture, "t1").join("go"), "").unwrap();
    let mut live = LiveAgent::start(&fixture, &[]).await;
    live.until_state("t1", TaskState::Failed).await;
    assert_eq!(live.message_of("t1"), "Command exited with status 4");
    assert_eq!(live.states("t2"), []);
    fs::write(sandbox(&fixture, "t2").join("go"), "").unwrap();
    live.until_state("t2", TaskState::Finished).await;
    live.stop().await;
}

/// The agent crashes between the checkpoint and the supervisor's start. The task is reported lost
/// and never runs.
#[tokio::test]
async fn task_reported_lost_is_never_started() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    live.stop_keeping_tasks().await;
    let mut agent = fixture.start();
    agent.launch_without_runner(launch(1, &[Task::shell("t1", "echo x > ran")], None, true));
    drop(agent);
    live = LiveAgent::start(&fixture, &[]).await;
    live.until_state("t1", TaskState::Lost).await;
    assert_eq!(live.statuses[0].status.reason, Some(StatusReason::AgentRestarted));
    assert!(!fixture.work_dir().join("slaves").exists());
    live.until_no_task().await;
    live.stop().await;
}

/// No process of a task survives the death of its supervisor.
#[tokio::test]
async fn task_is_killed_when_its_supervisor_dies() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let line = "echo $$ > pid; mv pid ready; while true; do sleep 0.01; done";
    live.send(MasterMessage::Orders(vec![launch(1, &[Task::shell("t1", line)], None, true)])).await;
    live.until_state("t1", TaskState::Running).await;
    let ready = sandbox(&fixture, "t1").join("ready");
    wait_for(&ready).await;
    let task: u32 = fs::read_to_string(&ready).unwrap().trim().parse().unwrap();
    let supervisor = crate::exec::system::process::session(task).unwrap();
    let pid = rustix::process::Pid::from_raw(i32::try_from(supervisor).unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
    live.until_state("t1", TaskState::Failed).await;
    assert_eq!(live.statuses.last().unwrap().status.reason, {
        Some(StatusReason::CommandExecutorFailed)
    });
    assert!(!crate::exec::system::process::is_alive(task));
    live.stop().await;
}

/// A framework that does not checkpoint does not keep its tasks over a restart of the agent.
#[tokio::test]
async fn tasks_of_frameworks_without_checkpoint_end_with_the_agent() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let order = launch(1, &[Task::shell("t1", "sleep 1000")], None, false);
    live.send(MasterMessage::Orders(vec![order])).await;
    live.until_state("t1", TaskState::Running).await;
    live.stop_keeping_tasks().await;
    let mut live = LiveAgent::start(&fixture, &[]).await;
    live.until_state("t1", TaskState::Lost).await;
    assert_eq!(live.statuses.last().unwrap().status.reason, Some(StatusReason::AgentRestarted));
    live.stop().await;
}

#[tokio::test]
async fn a_failed_task_kills_only_its_group() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let group = [Task::shell("t1", "while ! test -e go; do sleep 0.01; done; exit 5"), {
        Task::shell("t2", "sleep 1000")
    }];
    let order = launch(1, &group, Some((default_executor("e"), true)), true);
    live.send(MasterMessage::Orders(vec![order])).await;
    live.until_state("t2", TaskState::Running).await;
    // One more group for the same executor.
    let task = Task::shell("t3", "pwd; echo $MESOS_CONTAINER_IP");
    let order = launch(2, &[task], Some((default_executor("e"), false)), true);
    live.send(MasterMessage::Orders(vec![order])).await;
    live.until_state("t3", TaskState::Finished).await;
    let directory = sandbox(&fixture, "e").join("tasks");
    let out = fs::read_to_string(directory.join("t3/stdout")).unwrap();
    assert_eq!(out, format!("{}\n127.0.0.1\n", directory.join("t3").display()));
    assert!(!live.states("t2").contains(&TaskState::Killed));
    fs::write(directory.join("t1/go"), "").unwrap();
    live.until_state("t1", TaskState::Failed).await;
    live.until_state("t2", TaskState::Killed).await;
    live.wait_until(|live| live.exits.len() == 1).await;
    assert_eq!(live.exits[0].executor, executor_name("e"));
    live.stop().await;
}

#[tokio::test]
async fn graceful_shutdown_kills_every_task() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    live.send(MasterMessage::Orders(vec![launch(
        1,
        &[Task::shell("t1", "sleep 1000")],
        None,
        true,
    )]))
    .await;
    live.until_state("t1", TaskState::Running).await;
    live.handle.retire().await;
    live.until_state("t1", TaskState::Killed).await;
    let mut state = live.handle.state();
    state.wait_for(|state| *state == State::Retired).await.unwrap();
    live.stop().await;
}

/// A supervisor outlives the agent, so it must not hold inherited pipes or locks open.
#[tokio::test]
async fn supervisors_inherit_no_files() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let marker = fixture.work_dir().join("inherited");
    fs::write(&marker, "x").unwrap();
    // Deliberately without `O_CLOEXEC`.
    let flags = rustix::fs::OFlags::RDONLY;
    let _kept = rustix::fs::open(&marker, flags, rustix::fs::Mode::empty()).unwrap();
    // The supervisor closes descriptors while they are listed, so the listing's status is ignored.
    let task = Task::shell("t1", "ls -l /proc/$PPID/fd > parent; ls -l /proc/$$/fd > own; true");
    live.send(MasterMessage::Orders(vec![launch(1, &[task], None, true)])).await;
    live.until_state("t1", TaskState::Finished).await;
    for listing in ["parent", "own"] {
        let files = fs::read_to_string(sandbox(&fixture, "t1").join(listing)).unwrap();
        assert!(files.contains(" 2 -> ") && !files.contains("inherited"), "{listing}: {files}");
    }
    live.stop().await;
}

/// `--recover=cleanup` kills the executors of earlier runs without needing a master.
#[tokio::test]
async fn cleanup_recovery_kills_old_executors() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let task = Task::shell("t1", "echo $$ > new; mv new pid; exec sleep 1000");
    live.send(MasterMessage::Orders(vec![launch(1, &[task], None, true)])).await;
    live.until_state("t1", TaskState::Running).await;
    let file = sandbox(&fixture, "t1").join("pid");
    wait_for(&file).await;
    let pid: u32 = fs::read_to_string(&file).unwrap().trim().parse().unwrap();
    live.stop_keeping_tasks().await;
    assert!(crate::exec::system::process::is_alive(pid), "it outlives its agent");
    let recovered =
        recover(&fixture.config(&["--recover", "cleanup"]), &Progress::default()).unwrap();
    let driver = Driver::start(recovered, harness::supervisor_command()).unwrap();
    let mut state = driver.handle().state();
    state.wait_for(|state| *state == State::Retired).await.unwrap();
    assert!(!crate::exec::system::process::is_alive(pid));
    driver.stop().await;
    // The terminal status is reported at the next start.
    let live = LiveAgent::start(&fixture, &[]).await;
    let view = live.handle.view().await.unwrap();
    assert!(view.tasks.iter().all(|task| task.status.state.is_terminal()));
    live.stop().await;
}

#[tokio::test]
async fn an_unhealthy_task_is_killed() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let task = Task::shell("t1", "touch well; sleep 1000").change(|info| {
        let command =
            v1::CommandInfo { value: Some("test -e well".to_owned()), ..Default::default() };
        info.health_check = Some(v1::HealthCheck {
            r#type: Some(v1::health_check::Type::Command.into()),
            command: Some(command),
            delay_seconds: Some(0.0),
            interval_seconds: Some(0.01),
            // Failures count only after the first success, because the task may start slowly.
            grace_period_seconds: Some(3600.0),
            consecutive_failures: Some(2),
            ..Default::default()
        });
    });
    live.send(MasterMessage::Orders(vec![launch(1, &[task], None, true)])).await;
    live.wait_until(|live| live.statuses.iter().any(|u| u.status.healthy == Some(true))).await;
    fs::remove_file(sandbox(&fixture, "t1").join("well")).unwrap();
    live.until_state("t1", TaskState::Killed).await;
    assert_eq!(live.statuses.last().unwrap().status.healthy, Some(false));
    let cause = "Killed because its health check failed: Command exited with status 1; ";
    assert!(live.message_of("t1").starts_with(cause), "{}", live.message_of("t1"));
    live.stop().await;
}

#[tokio::test]
async fn max_completion_time_fails_the_task() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let task = Task::shell("t1", "sleep 1000").change(|info| {
        info.max_completion_time = Some(v1::DurationInfo { nanoseconds: 50_000_000 });
    });
    live.send(MasterMessage::Orders(vec![launch(1, &[task], None, true)])).await;
    live.until_state("t1", TaskState::Failed).await;
    let reason = live.statuses.last().unwrap().status.reason;
    assert_eq!(reason, Some(StatusReason::MaxCompletionTimeReached));
    live.stop().await;
}

/// V05: the clean-up of old sandboxes leaves volumes alone.
#[tokio::test]
async fn v05_gc_removes_sandboxes_and_keeps_volumes() {
    let mut fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &["--gc-delay", "1ms"]).await;
    let orders = vec![fixture.reserve(64), fixture.create(&[("v1", 64)])];
    let task = Task::shell("t1", "echo x > data/precious").with(fixture.volume("v1", 64));
    let orders = orders.into_iter().chain([launch(3, &[task], None, true)]).collect();
    live.send(MasterMessage::Orders(orders)).await;
    live.until_state("t1", TaskState::Finished).await;
    let deadline = Instant::now() + Duration::from_secs(20);
    while fixture.work_dir().join("slaves/S0/frameworks/f").exists() {
        assert!(Instant::now() < deadline, "the sandbox stays");
        tokio::task::yield_now().await;
    }
    assert_eq!(fs::read_to_string(fixture.directory("v1").join("precious")).unwrap(), "x\n");
    live.stop().await;
}
