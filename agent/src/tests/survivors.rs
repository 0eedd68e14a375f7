//! Tests that no task outlives the agent's knowledge of it, whatever happens to its records.

use std::fs;
use std::process::Command;

use agent_protocol::message::MasterMessage;
use proto::mesos::v1;
use resources::task::TaskState;

use super::harness::{DiskKind, Fixture, temp_dir};
use super::live_agent::{LiveAgent, Task, launch, wait_for};
use crate::exec::system::process;

/// Like a database, it saves when it stops. `$1` is its supervisor.
const SERVER: &str = r#"sh -c 'trap "touch $0/saved; exit" TERM; echo $1 > $0/supervisor
    echo $$ > $0/new; mv $0/new $0/pid; while :; do sleep 0.1; done'"#;

/// A stopped agent with a running task. `$OUT/old` is its work directory from before the launch.
struct Scene {
    fixture: Fixture,
    out: tempfile::TempDir,
}

impl Scene {
    /// With the prefix `env -i`, the task has none of the agent's variables, like PostgreSQL.
    async fn new(prefix: &str) -> Self {
        let scene = Self { fixture: Fixture::new(DiskKind::Root), out: temp_dir() };
        drop(scene.fixture.start());
        scene.run("cp -a . $OUT/old");
        let mut agent = LiveAgent::start(&scene.fixture, &[]).await;
        let line = format!("exec {prefix} {SERVER} {} $PPID", scene.out.path().display());
        let grace_period = Some(v1::DurationInfo { nanoseconds: 1 << 42 });
        let task = Task::shell("t1", &line)
            .change(|info| info.kill_policy = Some(v1::KillPolicy { grace_period }));
        agent.send(MasterMessage::Orders(vec![launch(1, &[task], None, true)])).await;
        agent.until_state("t1", TaskState::Running).await;
        wait_for(&scene.out.path().join("pid")).await;
        agent.stop_keeping_tasks().await;
        scene
    }

    fn run(&self, script: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).env("OUT", self.out.path());
        assert!(shell.current_dir(self.fixture.work_dir()).status().unwrap().success(), "{script}");
    }

    fn is_running(&self) -> bool {
        let pid = fs::read_to_string(self.out.path().join("pid")).unwrap();
        process::is_alive(pid.trim().parse().unwrap())
    }

    fn has_stopped_cleanly(&self) -> bool {
        !self.is_running() && self.out.path().join("saved").exists()
    }
}

#[tokio::test]
async fn a_task_that_the_checkpoint_lacks_stops_before_the_agent_registers() {
    for damage in [
        "cp $OUT/old/meta/agent.redb meta",
        "mv meta $OUT/bad; cp -a $OUT/old/meta .",
        "rm -r meta",
        "mkdir $OUT/bad; mv * $OUT/bad; cp -a $OUT/old/* .",
    ] {
        let scene = Scene::new("env -i").await;
        scene.run(damage);
        drop(scene.fixture.start());
        assert!(scene.has_stopped_cleanly(), "{damage}");
    }
}

#[tokio::test]
async fn an_unknown_task_is_killed_if_its_supervisor_is_gone_too() {
    let scene = Scene::new("").await;
    let supervisor = fs::read_to_string(scene.out.path().join("supervisor")).unwrap();
    process::kill_until_gone(|| vec![supervisor.trim().parse().unwrap()]);
    scene.run("rm -r meta");
    assert!(scene.is_running());
    drop(scene.fixture.start());
    assert!(!scene.is_running());
}

#[tokio::test]
async fn a_task_with_a_damaged_run_directory_stops_before_its_end_is_reported() {
    for damage in [
        "rm -r meta/runs",
        "cd meta/runs/*; echo garbage > proof",
        "cd meta/runs/*; sed -i s/b1/b2/ proof",
        "rm meta/runs/*/s",
        "rm meta/runs/*/words",
        r"cd meta/runs/*; printf '\1' | dd of=words bs=1 seek=1 conv=notrunc status=none",
    ] {
        let scene = Scene::new("env -i").await;
        scene.run(damage);
        let mut agent = LiveAgent::start(&scene.fixture, &[]).await;
        assert_eq!(agent.terminal_state("t1").await, TaskState::Failed, "{damage}");
        assert!(scene.has_stopped_cleanly(), "{damage}");
        agent.stop().await;
    }
}

#[tokio::test]
async fn a_copy_of_the_work_directory_spares_the_tasks_of_the_original() {
    let scene = Scene::new("").await;
    scene.run("cp -a slaves $OUT/old");
    crate::stop_tasks(&scene.out.path().join("old")).unwrap();
    assert!(scene.is_running());
    crate::stop_tasks(scene.fixture.work_dir()).unwrap();
    assert!(scene.has_stopped_cleanly());
}
