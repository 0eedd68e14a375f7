//! Tests that every kind of stop lets all processes of a task finish.

use std::fs;
use std::path::Path;

use agent_protocol::message::MasterMessage;
use proto::mesos::v1;
use resources::task::TaskState;
use rustix::process::Signal;

use super::harness::{DiskKind, Fixture};
use super::live_agent::{LiveAgent, Task, default_executor, launch, sandbox, wait_for, wait_until};
use crate::exec::system::process;

/// A server that outlives its shell after SIGTERM, and logs before it saves.
const SERVER: &str = r#"sh -c 'trap "sleep 0.1; echo saving; touch saved; exit" TERM
    echo $0 > pid; mv pid ready; echo up; while :; do sleep 0.02; done' $PPID"#;

fn patient(id: &str, line: &str) -> Task {
    let grace_period = Some(v1::DurationInfo { nanoseconds: 1 << 42 });
    Task::shell(id, line).change(|info| info.kill_policy = Some(v1::KillPolicy { grace_period }))
}

#[tokio::test]
async fn children_pipelines_and_daemons_get_the_grace_period() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &[]).await;
    let lines = ["@; true", "@ | cat | cat", "sleep 1000 | @", "(setsid @ &); exec sleep 1000"];
    let cases = lines.into_iter().flat_map(|line| [(line, false), (line, true)]);
    for (seq, (line, is_group)) in (1..).zip(cases) {
        let id = format!("t{seq}");
        let task = patient(&id, &line.replace('@', SERVER));
        let executor = is_group.then(|| (default_executor(&id), true));
        agent.send(MasterMessage::Orders(vec![launch(seq, &[task], executor, true)])).await;
        agent.until_state(&id, TaskState::Running).await;
        let directory = sandbox(&fixture, &id);
        let directory = if is_group { directory.join("tasks").join(&id) } else { directory };
        // The server may run before the shell has connected the rest of its pipeline. A stop at
        // that time breaks the pipe, so wait until a line has passed through.
        let is_up = |path: &Path| fs::read_to_string(path).is_ok_and(|text| text.contains("up\n"));
        wait_until(&directory.join("stdout"), is_up).await;
        agent.kill(&id, None).await;
        agent.terminal_state(&id).await;
        assert!(directory.join("saved").exists(), "{line}, in a group: {is_group}");
    }
    agent.stop().await;
}

#[tokio::test]
async fn stops_without_a_kill_are_clean() {
    for cause in ["shutdown", "signal", "restart without checkpointing"] {
        let fixture = Fixture::new(DiskKind::Root);
        let mut agent = LiveAgent::start(&fixture, &[]).await;
        let task = patient("t", &format!("{SERVER}; true"));
        let is_checkpointing = !cause.starts_with("restart");
        agent.send(MasterMessage::Orders(vec![launch(1, &[task], None, is_checkpointing)])).await;
        agent.until_state("t", TaskState::Running).await;
        let [ready, saved] = ["ready", "saved"].map(|name| sandbox(&fixture, "t").join(name));
        wait_for(&ready).await;
        agent.stop_keeping_tasks().await;
        if cause == "shutdown" {
            crate::stop_tasks(fixture.work_dir()).unwrap();
            assert!(saved.exists());
        } else if cause == "signal" {
            let supervisor = fs::read_to_string(ready).unwrap().trim().parse().unwrap();
            process::signal(supervisor, Signal::TERM);
        }
        let mut agent = LiveAgent::start(&fixture, &[]).await;
        agent.terminal_state("t").await;
        assert!(saved.exists(), "{cause}");
        agent.stop().await;
    }
}
