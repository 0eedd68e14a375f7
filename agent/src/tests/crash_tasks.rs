//! Kills the agent at every step of a launch and of recovery. Each task must be started at most
//! once, and never after it was reported lost.

use std::collections::BTreeSet;
use std::fs;

use agent_protocol::message::Order;
use resources::task::TaskState;

use super::harness::{Agent, DiskKind, Fixture, STARTED};
use super::live_agent::{Task, launch};

const TASKS: [&str; 3] = ["t1", "t2", "t3"];

fn scenario() -> (Fixture, Vec<Vec<Order>>) {
    let mut fixture = Fixture::new(DiskKind::Root);
    let reserve = fixture.reserve(64);
    let create = fixture.create(&[("v1", 64)]);
    let task = |id: &str| Task::shell(id, "true");
    let with_volume = task("t1").with(fixture.volume("v1", 64));
    let batches = vec![
        vec![reserve, create, launch(3, &[with_volume], None, true)],
        vec![launch(4, &[task("t2")], None, true), launch(5, &[task("t3")], None, true)],
    ];
    (fixture, batches)
}

fn state_of(agent: &Agent, id: &str) -> TaskState {
    let mut tasks = agent.recovered.core.tasks();
    let found = tasks.find(|(name, _, _)| name.task_id.as_str() == id);
    found.unwrap_or_else(|| panic!("{id} is unknown")).2.state
}

#[test]
fn killed_anywhere_while_tasks_are_launched() {
    let mut failpoints = BTreeSet::new();
    for kill_at in 1.. {
        let (fixture, batches) = scenario();
        drop(fixture.start());
        let result =
            fixture.run_until_killed(kill_at, &mut failpoints, |agent| agent.serve(&batches));
        let mut recoveries = 1;
        while fixture.run_until_killed(recoveries, &mut failpoints, |_| ()).is_none() {
            recoveries += 1;
        }
        let mut agent = fixture.start();
        agent.serve(&batches);
        let started = fs::read_to_string(fixture.work_dir().join(STARTED)).unwrap_or_default();
        for id in TASKS {
            let starts = started.lines().filter(|line| *line == id).count();
            let state = state_of(&agent, id);
            let is_consistent = match state {
                // The harness may have been killed between the claim and the start.
                TaskState::Staging => starts <= 1,
                TaskState::Lost => starts == 0,
                _ => false,
            };
            assert!(is_consistent, "{id} {state}, started {starts} times, killed at {kill_at}");
        }
        if result.is_some() {
            assert_eq!(started.lines().count(), TASKS.len());
            assert!(kill_at > 8, "the agent was killed only {kill_at} times");
            break;
        }
    }
    for failpoint in [
        "an executor is looked for",
        "the directory of a run is made",
        "the next action",
        "the proof is there",
    ] {
        assert!(failpoints.contains(failpoint), "{failpoints:?}");
    }
}
