//! The end of a task is reported only when all its processes are gone, and only those are killed.

use std::fs;
use std::path::Path;
use std::time::Duration;

use agent_protocol::message::MasterMessage;
use resources::task::TaskState;

use super::harness::{DiskKind, Fixture};
use super::live_agent::{LiveAgent, Task, default_executor, launch, sandbox, wait_for};
use crate::exec::system::process;

const UNTIL_GO: &str = "until test -e go; do sleep 0.01; done";

/// Returns a shell command that starts a daemon in its own session. The daemon runs `first` and
/// writes its pid to the file `daemon`.
fn daemon(prefix: &str, first: &str) -> String {
    let body = format!("{first}; echo $$ > new; mv new daemon; while sleep 0.01; do :; done");
    format!("({prefix} setsid sh -c '{body}' &); until test -e daemon; do sleep 0.01; done")
}

async fn pid_in(file: &Path) -> u32 {
    wait_for(file).await;
    fs::read_to_string(file).unwrap().trim().parse().unwrap()
}

/// Asserts that the process has exited, and kills it otherwise.
#[track_caller]
fn assert_gone(pid: u32) {
    let stat = fs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
    let is_gone = stat.is_empty() || String::from_utf8_lossy(&stat).contains(") Z ");
    if !is_gone {
        process::kill(pid);
    }
    assert!(is_gone, "process {pid} survived its task");
}

#[tokio::test]
async fn a_process_whose_name_is_not_utf8_ends_with_its_task() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &[]).await;
    let line = daemon("", r#"printf "a) \377" > /proc/$$/comm"#) + "; " + UNTIL_GO;
    agent
        .send(MasterMessage::Orders(vec![launch(1, &[Task::shell("t", &line)], None, true)]))
        .await;
    agent.until_state("t", TaskState::Running).await;
    let pid = pid_in(&sandbox(&fixture, "t").join("daemon")).await;
    assert_eq!(fs::read(format!("/proc/{pid}/comm")).unwrap(), b"a) \xff\n");
    fs::write(sandbox(&fixture, "t").join("go"), "").unwrap();
    assert_eq!(agent.terminal_state("t").await, TaskState::Finished);
    assert_gone(pid);
    agent.stop().await;
}

#[tokio::test]
async fn a_daemon_ends_with_its_own_task_of_a_group() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &[]).await;
    let line = daemon("env -i PATH=$PATH", "true") + "; " + UNTIL_GO;
    let group = ["t1", "t2"].map(|id| Task::shell(id, &line));
    let order = launch(1, &group, Some((default_executor("e"), true)), true);
    agent.send(MasterMessage::Orders(vec![order])).await;
    agent.until_state("t2", TaskState::Running).await;
    let tasks = sandbox(&fixture, "e").join("tasks");
    let (first, second) =
        (pid_in(&tasks.join("t1/daemon")).await, pid_in(&tasks.join("t2/daemon")).await);
    fs::write(tasks.join("t1/go"), "").unwrap();
    assert_eq!(agent.terminal_state("t1").await, TaskState::Finished);
    assert_gone(first);
    assert!(process::is_alive(second));
    agent.kill("t2", None).await;
    assert_eq!(agent.terminal_state("t2").await, TaskState::Killed);
    assert_gone(second);
    agent.stop().await;
}

#[tokio::test]
async fn a_daemon_ends_when_the_supervisor_is_killed() {
    for is_agent_up in [true, false] {
        let fixture = Fixture::new(DiskKind::Root);
        let mut agent = LiveAgent::start(&fixture, &[]).await;
        let line = format!("echo $PPID > supervisor; {}; {UNTIL_GO}", daemon("", "true"));
        let order = launch(1, &[Task::shell("t", &line)], None, true);
        agent.send(MasterMessage::Orders(vec![order])).await;
        agent.until_state("t", TaskState::Running).await;
        let pid = pid_in(&sandbox(&fixture, "t").join("daemon")).await;
        let supervisor = pid_in(&sandbox(&fixture, "t").join("supervisor")).await;
        if is_agent_up {
            process::kill(supervisor);
        } else {
            agent.stop_keeping_tasks().await;
            process::kill_until_gone(|| vec![supervisor]);
            agent = LiveAgent::start(&fixture, &[]).await;
        }
        assert_eq!(agent.terminal_state("t").await, TaskState::Failed);
        assert_gone(pid);
        agent.stop().await;
    }
}

/// A stopping agent must not treat its recovered supervisors as lost.
#[tokio::test]
async fn a_task_outlives_several_agents() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &[]).await;
    let order = launch(1, &[Task::shell("t", UNTIL_GO)], None, true);
    agent.send(MasterMessage::Orders(vec![order])).await;
    agent.until_state("t", TaskState::Running).await;
    for _ in 0..3 {
        agent.stop_keeping_tasks().await;
        agent = LiveAgent::start(&fixture, &[]).await;
    }
    fs::write(sandbox(&fixture, "t").join("go"), "").unwrap();
    assert_eq!(agent.terminal_state("t").await, TaskState::Finished);
    agent.stop().await;
}

#[tokio::test]
async fn reused_task_id_gets_a_new_directory_and_can_be_killed() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &[]).await;
    let group = |seq, id, line| {
        let executor = Some((default_executor("e"), seq == 1));
        MasterMessage::Orders(vec![launch(seq, &[Task::shell(id, line)], executor, true)])
    };
    agent.send(group(1, "other", UNTIL_GO)).await;
    agent.send(group(2, "t", "touch go")).await;
    assert_eq!(agent.terminal_state("t").await, TaskState::Finished);
    agent.statuses.clear();
    agent.send(group(3, "t", UNTIL_GO)).await;
    agent.until_state("t", TaskState::Running).await;
    assert!(sandbox(&fixture, "e").join("ended-task-1/go").exists());
    agent.kill("t", Some(Duration::ZERO)).await;
    assert_eq!(agent.terminal_state("t").await, TaskState::Killed);
    agent.stop().await;
}

#[tokio::test]
async fn a_group_that_is_refused_leaves_the_others_running() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &[]).await;
    let limited = Task::shell("t2", "true").change(|info| {
        info.limits.insert("mem".to_owned(), proto::mesos::v1::value::Scalar { value: 64.0 });
    });
    let orders = vec![
        launch(1, &[Task::shell("t1", UNTIL_GO)], Some((default_executor("e"), true)), true),
        launch(2, &[limited], Some((default_executor("e"), false)), true),
    ];
    agent.send(MasterMessage::Orders(orders)).await;
    assert_eq!(agent.terminal_state("t2").await, TaskState::Failed);
    assert!(agent.message_of("t2").contains("cgroups/mem"), "{}", agent.message_of("t2"));
    agent.until_state("t1", TaskState::Running).await;
    fs::write(sandbox(&fixture, "e").join("tasks/t1/go"), "").unwrap();
    assert_eq!(agent.terminal_state("t1").await, TaskState::Finished);
    agent.stop().await;
}
