//! Tests the statuses that masters generate: they are complete, and none reports an end too early.
//! Framework `c-0000` is partition-aware, and `c-0001` is not.

use agent_protocol::message::AgentMessage;
use master_leader::leader::types::event::{Event, SessionId};
use master_leader::state::command::{CommandKind, Notice, level};
use master_leader::state::{Effect, codec};
use resources::task::status_view::CheckResults;
use resources::task::{TaskState, TaskStatus};

use super::{Line, Runner, registration};
use crate::lines::command;

const FRAMEWORKS: [&str; 2] = ["new timeout=60 caps=PARTITION_AWARE", "old timeout=60"];
const REGISTER: &str = "register w1 id=c-S0 declares=cpus:4;disk:20";
const MAINTENANCE: &str = "maintain h1 from=0\ndown h1";

/// Returns a cluster in which `c-0000` has accepted an offer with these steps.
fn accepted(level: u32, steps: &str) -> Runner {
    let mut runner = Runner::new();
    runner.told(&format!("form c\nraise {level}\nregister w1 declares=cpus:4;disk:20"));
    for framework in FRAMEWORKS {
        runner.told(&format!("subscribe {framework}"));
    }
    let accept = format!("accept 1-1 c-0000 c-S0 ads cpus:3;disk:20 | {steps}");
    assert_eq!(runner.told(&accept), "");
    runner
}

fn launched() -> Runner {
    accepted(level::TASK_STATUSES, "launch t1 cpus:1")
}

impl Runner {
    /// Applies one state command per line, and returns the task statuses that they send.
    fn statuses(&mut self, commands: &str) -> Vec<TaskStatus> {
        let mut statuses = Vec::new();
        for effect in commands.lines().flat_map(|it| self.apply(&command(it)).1) {
            if let Effect::Notify(_, notice) = effect
                && let Notice::Task(status) = *notice
            {
                statuses.push(status);
            }
        }
        statuses
    }

    /// Like `statuses`, but lists only their tasks and states.
    fn told(&mut self, commands: &str) -> String {
        let statuses = self.statuses(commands).into_iter();
        statuses.map(|it| format!("{} {}", it.task_id, it.state)).collect::<Vec<_>>().join(", ")
    }

    /// Runs a scheduler's call, and lists the states in the resulting updates.
    fn answers(&mut self, call: &str) -> String {
        let lines = self.line(call);
        let updates = lines.iter().filter_map(|it| it.strip_prefix("event x1 update "));
        updates.filter_map(|it| it.split(' ').nth(1)).collect::<Vec<_>>().join(", ")
    }

    /// Returns a new leader that has started from a snapshot, with the framework on stream `x1`.
    fn successor(&self, framework: usize) -> Self {
        let state = codec::from_chunks(codec::chunks(&self.state.snapshot())).unwrap();
        let mut next = Self { state, index: self.index, ..Self::new() };
        let subscribe = format!("subscribe a1 x1 {} id=c-000{framework}", FRAMEWORKS[framework]);
        let output = ["lead 2", "commit", subscribe.as_str(), "commit"].map(|it| next.line(it));
        assert!(output.concat().iter().any(|it| it.contains("SUBSCRIBED")), "{output:?}");
        next
    }

    fn reconciled(&self, framework: usize, tasks: &str) -> String {
        self.successor(framework).answers(&format!("reconcile a2 c-000{framework} x1 {tasks}"))
    }
}

#[test]
fn a_task_keeps_its_checks_and_container_while_its_agent_is_unreachable() {
    for (level, is_kept) in [(level::TASK_STATUSES, true), (level::TASK_STATUSES - 1, false)] {
        let mut runner = accepted(level, "launch t1 cpus:1");
        let mut report = command("status c-S0 c-0000 t1 TASK_RUNNING uuid=1");
        let CommandKind::UpdateTasks { updates, .. } = &mut report.kind else { panic!() };
        let update = &mut updates[0];
        update.status.healthy = Some(true);
        update.status.data = b"data".to_vec().into();
        // A `check_status` with exit code 0.
        update.status.wire = vec![0x7a_u8, 4, 0x12, 2, 0x08, 0].into();
        let (id, sent) = (update.framework_id.clone(), update.status.clone());
        runner.apply(&report);
        let mut statuses = runner.statuses(&format!(
            "confirm c-S0 1\ndepart c-S0@0\nmark-unreachable c-S0\n\
             {REGISTER} applied=1 tasks=c-0000/t1:TASK_RUNNING"
        ));
        let next = runner.successor(0);
        statuses.push(next.state.task(&id, &sent.task_id).unwrap().current_status(next.now));
        let states: Vec<TaskState> = statuses.iter().map(|it| it.state).collect();
        assert_eq!(states, [TaskState::Unreachable, TaskState::Running, TaskState::Running]);
        for it in statuses {
            let kept = [it.healthy == sent.healthy, it.data == sent.data, it.wire == sent.wire];
            assert_eq!(kept, [is_kept; 3], "{it:?}");
            assert_eq!(it.unreachable_at.is_some(), it.state == TaskState::Unreachable);
        }
    }
}

#[test]
fn maintenance_reports_the_end_of_a_task_once_it_is_confirmed() {
    let returns = format!("up h1\n{REGISTER} applied=1");
    let runs = format!("{returns} tasks=c-0000/t1:TASK_RUNNING");
    let group_runs = format!("{runs} executors=c-0000/default");
    let (task, group) = ("launch t1 cpus:1", "group default/cpus:1 t1 cpus:1");
    let cases: [(&str, &str, &str, &str); 5] = [
        (task, "", &returns, "t1 TASK_GONE"),
        (group, "", &returns, "t1 TASK_GONE"),
        (task, &runs, "status c-S0 c-0000 t1 TASK_KILLED uuid=1", "t1 TASK_KILLED"),
        (group, &group_runs, "exited c-S0 c-0000 default 0", "t1 TASK_GONE"),
        (task, "", "mark-gone c-S0", "t1 TASK_GONE_BY_OPERATOR"),
    ];
    for (steps, meanwhile, confirmation, end) in cases {
        let mut runner = accepted(level::TASK_STATUSES, steps);
        runner.told("confirm c-S0 1");
        assert_eq!(runner.told(MAINTENANCE), "t1 TASK_UNREACHABLE");
        assert_eq!(runner.told(meanwhile), "");
        assert_eq!(runner.reconciled(0, "t1@c-S0"), "TASK_UNREACHABLE", "{confirmation}");
        assert_eq!(runner.told(confirmation), end);
        assert_eq!(runner.told(confirmation), "");
        assert!(runner.reconciled(0, "t1@c-S0").starts_with("TASK_GONE"), "{confirmation}");
    }
}

#[test]
fn an_agent_confirms_the_end_of_a_task_while_its_machine_is_down() {
    let (task, group) = ("launch t1 cpus:1", "group default/cpus:1 t1 cpus:1");
    let new = level::ENDS_IN_MAINTENANCE;
    for (level, steps, report, has_ended) in [
        (new, task, "fence=c/1/1 applied=1 tasks=c-0000/t1:TASK_KILLED", true),
        (new, group, "fence=c/1/1 applied=1", true),
        (new - 1, task, "fence=c/1/1 applied=1", false),
        (new, task, "fence=c/1/1 applied=1 tasks=c-0000/t1:TASK_KILLING", false),
        (new, group, "fence=c/1/1 applied=1 executors=c-0000/default", false),
        (new, task, "fence=c/1/1 applied=0", false),
        (new, task, "fence=c/1/1 applied=2", false),
        (new, task, "fence=c/2/1 applied=1", false),
        (new, task, "fence=d/1/1 applied=1", false),
    ] {
        let mut runner = accepted(level, steps);
        runner.told("confirm c-S0 1");
        assert_eq!(runner.told(MAINTENANCE), "t1 TASK_UNREACHABLE");
        let (told, state) =
            if has_ended { ("t1 TASK_GONE", "TASK_GONE") } else { ("", "TASK_UNREACHABLE") };
        let retry = format!("{REGISTER} {report}");
        assert_eq!([runner.told(&retry), runner.told(&retry)], [told, ""], "{report}");
        assert_eq!(runner.reconciled(0, "t1@c-S0"), state, "{report}");
        assert!(runner.state.agents().all(|it| !it.presence.is_present()));
    }
}

#[test]
fn no_end_is_reported_after_task_lost_or_for_a_reused_id() {
    let mut runner = launched();
    runner.told("accept 1-2 c-0001 c-S0 ads cpus:1 | launch t2 cpus:1\nconfirm c-S0 2");
    assert_eq!(runner.told(MAINTENANCE), "t1 TASK_UNREACHABLE, t2 TASK_LOST");
    assert_eq!(runner.reconciled(1, "t2@c-S0"), "TASK_LOST");
    runner.told("register w2 host=h2 declares=cpus:4");
    runner.told("accept 1-3 c-0000 c-S1 ads cpus:1 | launch t1 cpus:1");
    assert_eq!(runner.told(&format!("up h1\n{REGISTER} applied=2")), "");
    assert!(runner.state.agents().all(|it| it.stopping.is_empty()));
}

#[test]
fn a_launch_that_is_pending_at_a_shutdown_has_not_ended() {
    let mut runner = accepted(level::TASK_STATUSES, "launch t1 cpus:1 | launch t2 cpus:1");
    assert_eq!(runner.told("confirm c-S0 1\nunregister c-S0"), "t1 TASK_GONE, t2 TASK_UNREACHABLE");
    assert_eq!(runner.told(&format!("{REGISTER} applied=1")), "");
    assert_eq!(runner.reconciled(0, "t1@c-S0 t2@c-S0"), "TASK_GONE, TASK_UNREACHABLE");
    assert_eq!(runner.told("confirm c-S0 2 2!no_space"), "t2 TASK_DROPPED");
}

#[test]
fn a_task_that_is_removed_before_its_final_status_is_not_reported_as_running() {
    for removal in ["unregister c-S0", "mark-gone c-S0", MAINTENANCE] {
        let mut runner = launched();
        runner.told("status c-S0 c-0000 t1 TASK_RUNNING uuid=1 latest=TASK_FINISHED");
        assert_eq!(runner.told(removal), "t1 TASK_FINISHED");
    }
}

fn running_on_a_volume_of_a_custom_executor() -> Runner {
    let steps =
        "reserve disk:20@ads | create disk:20@ads#v1 | launch t1 disk:20@ads#v1 by=e/cpus:1";
    let mut runner = accepted(level::TASK_STATUSES, steps);
    runner.told("confirm c-S0 3\nstatus c-S0 c-0000 t1 TASK_RUNNING uuid=1");
    runner
}

#[test]
fn a_task_whose_executor_retains_its_volume_ends_once() {
    let mut runner = running_on_a_volume_of_a_custom_executor();
    runner.told("status c-S0 c-0000 t1 TASK_FINISHED uuid=2\nacknowledge c-0000 t1 uuid=2");
    assert!(runner.state.agents().any(|it| !it.stopping.is_empty()));
    assert_eq!(runner.reconciled(0, "t1@c-S0"), "TASK_GONE");
    assert_eq!(runner.told("exited c-S0 c-0000 e 0"), "");
}

#[test]
fn a_registration_after_a_reboot_ends_the_tasks_and_frees_their_volumes() {
    let mut runner = running_on_a_volume_of_a_custom_executor();
    let report = "boot=2 applied=3 holds=cpus:4;disk:20@ads#v1 tasks=c-0000/t1:TASK_FAILED";
    runner.told(&format!("{REGISTER} {report}"));
    assert!(runner.state.agents().all(|it| it.used.is_empty()));
}

#[test]
fn restored_masters_report_no_end_of_a_task_that_they_do_not_know() {
    let mut runner = launched();
    runner.told("confirm c-S0 1");
    runner.state.mark_restored();
    let tasks = "tasks=c-0000/t2:TASK_RUNNING,c-0001/t2:TASK_RUNNING";
    let returns = format!("{REGISTER} fence=c/1/1 applied=3 {tasks}");
    let disk = "c-S0 applied=3 holds=cpus:4;disk:20";
    let reconciles = format!("diverge {disk}\nreconcile {disk}");
    // `t1` is staging in the backup, so it may have run.
    let steps: [(&str, &str); 3] =
        [("incarnation 2", ""), (&returns, "t1 TASK_GONE"), (&reconciles, "")];
    for (commands, told) in steps {
        assert_eq!(runner.told(commands), told);
        let asked = "t2@c-S0 t2@c-S9 t2";
        assert_eq!(runner.reconciled(0, asked), "TASK_UNREACHABLE, TASK_UNREACHABLE, TASK_UNKNOWN");
        assert_eq!(runner.reconciled(1, asked), "", "TASK_LOST would start a second copy");
        let killed = runner.successor(0).answers("kill a2 c-0000 x1 t2 agent=c-S0");
        assert_eq!(killed, "TASK_UNREACHABLE");
    }
    assert_eq!(runner.reconciled(0, "t3@c-S0 t3@invented"), "TASK_GONE, TASK_UNKNOWN");
    assert_eq!(runner.told("status c-S0 c-0000 t2 TASK_KILLED uuid=1"), "t2 TASK_KILLED");
    assert_eq!(runner.told("status c-S0 c-0001 t2 TASK_FINISHED uuid=2"), "t2 TASK_FINISHED");
    assert_eq!(runner.reconciled(0, "t2@c-S0"), "TASK_GONE");
    assert_eq!(runner.reconciled(1, "t2@c-S0 t2"), "TASK_LOST, TASK_LOST");
}

#[test]
fn a_leader_asks_for_an_acknowledged_status_only_if_it_lacks_it() {
    let running = "confirm c-S0 1\nstatus c-S0 c-0000 t1 TASK_RUNNING uuid=1";
    let unchecked = CheckResults::default();
    let cases = [
        (running, Some(unchecked), false),
        (running, Some(CheckResults { healthy: Some(true), ..unchecked }), true),
        (running, Some(CheckResults { passes_check: Some(true), ..unchecked }), true),
        ("confirm c-S0 1", Some(unchecked), true),
        // The status is still queued, or the agent is of an earlier release.
        ("confirm c-S0 1", None, false),
    ];
    for (recorded, acknowledged, asks) in cases {
        let mut runner = launched();
        runner.told(recorded);
        let mut runner = runner.successor(0);
        runner.line("open s1");
        let text = format!("{REGISTER} applied=1 tasks=c-0000/t1:TASK_RUNNING");
        let mut registration = Box::new(registration("w1", &Line::new(&text)));
        registration.tasks[0].acknowledged = acknowledged;
        let message = AgentMessage::Register(registration);
        let event = Event::AgentMessage { session_id: SessionId(1), message };
        let actions = runner.core.step(&runner.state, event, runner.now);
        let sent = Vec::from_iter(actions.iter().map(ToString::to_string)).join("\n");
        assert!(sent.contains("Welcome"), "{sent}");
        assert_eq!(sent.contains("repeat the status of c-0000/t1"), asks, "{recorded}: {sent}");
    }
}

#[test]
fn a_launch_whose_outcome_is_discarded_ends_with_its_process() {
    let mut runner = launched();
    runner.state.mark_restored();
    let disk = "applied=2 holds=cpus:4;disk:20";
    runner.told("incarnation 2");
    runner.told(&format!("{REGISTER} fence=c/1/1 {disk} tasks=c-0000/t1:TASK_RUNNING"));
    let reconciles = format!("diverge c-S0 {disk}\nreconcile c-S0 {disk}");
    assert_eq!(runner.told(&reconciles), "t1 TASK_UNREACHABLE");
    assert_eq!(runner.told("status c-S0 c-0000 t1 TASK_KILLED uuid=1"), "t1 TASK_KILLED");
}

#[test]
fn an_accept_in_flight_is_pending_and_its_task_can_be_killed() {
    let mut runner = Runner::new();
    for line in [
        "lead 2",
        "commit",
        "open s1",
        "register s1 w1 declares=cpus:4;mem:1024",
        "subscribe a1 x1 web timeout=60",
        "commit",
        "tick 1",
        "accept a2 c-0000 x1 2-1 | launch t1 cpus:1 | reserve cpus:1@ads id=r1",
    ] {
        runner.line(line);
    }
    assert_eq!(runner.answers("reconcile a3 c-0000 x1 t1@c-S0 t2@c-S0"), "TASK_STAGING, TASK_LOST");
    assert_eq!(runner.answers("kill a4 c-0000 x1 t1"), "");
    let operations = runner.line("operations a5 c-0000 x1 r1");
    assert_eq!(operations[0], "event x1 operation 'r1' OPERATION_PENDING");
    let output = runner.line("commit").join("\n");
    assert!(output.contains("Instruct kill c-0000/t1"), "{output}");
}
