//! Field report F04: after a failover, agents, frameworks and status updates arrive in any order,
//! some of them twice. In every order, the leader must end with nothing lost, nothing duplicated
//! and no alarm. A failure prints its seed.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use master_leader::state::Presence;
use resources::task::TaskState;

use super::leader::Runner;
use super::lines::schedulers::framework_id;

const SEEDS: u64 = 500;
const AGENTS: usize = 5;
const FRAMEWORKS: usize = 3;

/// Builds the cluster before the failover. Each framework has a confirmed, running task on each
/// agent, and each agent has an unconfirmed reservation.
fn setup_lines() -> Vec<String> {
    let mut lines = vec!["form c".to_owned()];
    lines.extend((0..AGENTS).map(|agent| format!("register w{agent} declares=cpus:8;disk:100")));
    lines.extend((0..FRAMEWORKS).map(|f| format!("subscribe f{f} roles=r{f} timeout=600")));
    for agent in 0..AGENTS {
        for framework in 0..FRAMEWORKS {
            lines.push(format!(
                "accept 1-{agent}{framework} c-000{framework} c-S{agent} r{framework} cpus:1 | \
                 launch t{agent} cpus:1"
            ));
        }
        lines.push(format!("confirm c-S{agent} {FRAMEWORKS}"));
        for framework in 0..FRAMEWORKS {
            lines.push(format!("status c-S{agent} c-000{framework} t{agent} TASK_RUNNING uuid=1"));
        }
        lines.push(format!("reserve c-S{agent} 1-9{agent} disk:10@ops"));
    }
    lines.iter().map(|line| format!("state {line}")).collect()
}

/// Returns one agent's messages in order, sometimes with a reconnect on a second stream.
fn agent(number: usize, random: &mut StdRng) -> Vec<String> {
    let declared = "cpus:8;disk:100";
    let tasks: Vec<String> =
        (0..FRAMEWORKS).map(|f| format!("c-000{f}/t{number}:TASK_RUNNING")).collect();
    let has_applied = random.random_bool(0.5);
    let progress = if has_applied {
        format!("applied=4 settled=4:1-9{number} holds=cpus:8;disk:90;disk:10@ops")
    } else {
        format!("applied=3 holds={declared}")
    };
    let mut lines = Vec::new();
    let streams = if random.random_bool(0.3) { 2 } else { 1 };
    for stream in 0..streams {
        let session = format!("s{}", number * 10 + stream);
        lines.push(format!("open {session}"));
        let id_argument =
            if random.random_bool(0.8) { format!("id=c-S{number} ") } else { String::new() };
        lines.push(format!(
            "register {session} w{number} {id_argument}declares={declared} boot=1 {progress} \
             tasks={}",
            tasks.join(",")
        ));
        if stream + 1 < streams {
            lines.push(format!("close {session}"));
        } else {
            let state = if random.random_bool(0.5) { "TASK_FINISHED" } else { "TASK_RUNNING" };
            lines.push(format!("status {session} c-0000 t{number} {state} uuid=2"));
            lines.push(format!("report {session} 4"));
        }
    }
    lines
}

fn framework(number: usize) -> Vec<String> {
    let line = |at: usize| {
        let stream = number * 10 + at;
        format!("subscribe a{stream} x{stream} f{number} id=c-000{number} roles=r{number}")
    };
    vec![
        line(1),
        line(2),
        format!("reconcile a{} c-000{number} x{}", number * 10 + 5, number * 10 + 2),
    ]
}

fn run_seed(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut runner = Runner::new();
    for line in setup_lines().iter().map(String::as_str).chain(["lead 2", "commit"]) {
        runner.line(line);
    }
    let agents: Vec<Vec<String>> = (0..AGENTS).map(|number| agent(number, &mut random)).collect();
    let mut queues: Vec<_> = agents.into_iter().map(Vec::into_iter).collect();
    queues.extend((0..FRAMEWORKS).map(|number| framework(number).into_iter()));
    loop {
        let open: Vec<usize> = (0..queues.len()).filter(|queue| queues[*queue].len() > 0).collect();
        let Some(queue) = open.choose(&mut random) else { break };
        let line = queues[*queue].next().unwrap();
        // A real peer sends nothing more until its registration is committed.
        if !line.starts_with("open") && !line.starts_with("register") {
            runner.line("commit");
        }
        runner.line(&line);
        if random.random_bool(0.4) {
            runner.line("commit");
        }
        if random.random_bool(0.1) {
            runner.line("tick 1");
            runner.line("commit");
        }
    }
    for line in ["commit", "tick 1", "commit", "tick 1", "commit"] {
        runner.line(line);
    }
    let state = &runner.state;
    assert_eq!(state.alarms().count(), 0, "{:?}", state.alarms().collect::<Vec<_>>());
    assert_eq!(state.agents_len(), AGENTS);
    let mut live = BTreeSet::new();
    for agent in state.agents() {
        assert_eq!(agent.presence, Presence::Present, "{agent}");
        assert_eq!(agent.pending.len(), 0, "{agent}");
        assert!(runner.core.session_views().live.contains_key(&agent.id), "{agent} has no session");
        live.insert(agent.id.clone());
    }
    assert_eq!(live.len(), AGENTS);
    assert_eq!(state.frameworks().filter(|f| f.is_subscribed()).count(), FRAMEWORKS);
    for number in 0..FRAMEWORKS {
        let framework = state.framework(&framework_id(&format!("c-000{number}"))).unwrap();
        assert_eq!(framework.tasks.len(), AGENTS, "{framework}");
        for task in framework.tasks.values() {
            let is_known = matches!(task.state, TaskState::Running | TaskState::Finished);
            assert!(is_known, "{task}");
        }
    }
}

#[test]
fn f04_failover_converges_in_any_arrival_order() {
    for seed in 0..SEEDS {
        let outcome = std::panic::catch_unwind(|| run_seed(seed));
        assert!(outcome.is_ok(), "seed {seed}");
    }
}
