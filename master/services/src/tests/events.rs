//! The events of a service, and the restart counts of its instances.

use master_leader::state::command::backup::JobAction;
use master_leader::state::events::EVENTS_MAX;
use resources::task::restarts::Restarts;
use resources::task::{StatusSource, TaskStatus};

use super::world::backups::{RECOVER, RESTORE, cluster, fail, policy};
use super::*;
use crate::events::sentence;

fn deployed(keys: &Value) -> World {
    let mut world = cluster();
    world.deploy(keys);
    world
}

impl World {
    fn event_lines(&self) -> Vec<String> {
        let service = self.state.service("db").unwrap();
        let events = self.state.events_of(service).map(|it| &it.kind);
        events.map(|it| format!("{}: {}", it.name(), sentence(it, &service.versions()))).collect()
    }

    /// Makes a change, settles, and returns the new events.
    fn logged(&mut self, change: impl FnOnce(&mut Self)) -> Vec<String> {
        let known = self.event_lines().len();
        change(self);
        self.settle();
        self.event_lines().split_off(known)
    }

    fn restart_count(&self) -> u64 {
        self.state.restarts_of(self.state.service("db").unwrap(), 0)
    }

    /// Sends a status of `db-0` twice, as an agent does that gets no acknowledgement.
    fn send_status(&mut self, latest: TaskState, text: &str, edit: impl FnOnce(&mut TaskStatus)) {
        let task = self.state.live_tasks(self.state.service("db").unwrap())[&0].clone();
        let (task_id, reason) = (task.task_id.clone(), StatusReason::Reconciliation);
        let mut status = master_status(task_id, latest, reason, text.to_owned(), self.now);
        (status.source, status.reason) = (StatusSource::Executor, None);
        status.message.take_if(|it| it.is_empty());
        edit(&mut status);
        let update = StatusUpdate { framework_id: task.framework_id.clone(), status, latest };
        let (updates, exited) = (vec![update; 2], Vec::new());
        self.apply(CommandKind::UpdateTasks { agent_id: task.agent_id, updates, exited });
    }
}

#[test]
fn every_stop_names_its_cause_and_counts_as_no_restart() {
    type Change = fn(&mut World);
    let rows: [(Change, &str, &str); 9] = [
        (
            |it| it.deploy(&json!({"instances": 1, "env": {"A": "private"}})),
            "env.A: changed",
            "for a new revision",
        ),
        (
            |it| it.request(ServiceAction::Scale { instances: 0 }).unwrap(),
            "scaled: instances: 1 -> 0",
            "for scaling down",
        ),
        (
            |it| it.request(ServiceAction::Suspend { instance: None, is_forced: false }).unwrap(),
            "requested: all instances stop",
            "until `service start`",
        ),
        (|it| it.restart(0), "requested: db-0 restarts", "for a restart"),
        (|it| it.replace("db-0", false).unwrap(), "db-0 leaves agent c-S0", "for a replacement"),
        (|it| it.relocate(1), "move: move 2 from c-S0 to c-S1 finished", "for a move"),
        (|it| it.drain(0), "drain: drain of agent c-S0 started", "for a drain"),
        (
            |it| {
                it.start_job(RESTORE).unwrap();
                it.complete_jobs();
            },
            "restore: restore from backup 1 finished",
            "for a restore",
        ),
        (
            |it| {
                it.disconnected.insert(agent(0));
                it.start_job(RECOVER).unwrap();
                it.complete_jobs();
                it.disconnected.clear();
            },
            "recover: recovery from backup 1 finished",
            "for a recovery",
        ),
    ];
    for (change, event, cause) in rows {
        let mut world = deployed(&policy(&json!({})));
        world.back_up();
        let lines = world.logged(change);
        assert!(lines.iter().any(|it| it.contains(event)), "{event}: {lines:#?}");
        let stops: Vec<_> = lines.iter().filter_map(|it| it.strip_prefix("stopped: ")).collect();
        assert_eq!((stops, world.restart_count()), (vec![cause], 0), "{lines:#?}");
    }
}

#[test]
fn failures_are_told_apart_and_counted_once() {
    let mut world = deployed(&json!({"instances": 1}));
    let rows = [
        (TaskState::Failed, None, None, "crashed"),
        (TaskState::Finished, None, None, "crashed"),
        (TaskState::Killed, None, Some(false), "unhealthy"),
        (TaskState::Failed, Some(StatusReason::ContainerLimitationMemory), None, "oom"),
        (TaskState::Failed, Some(StatusReason::ContainerLaunchFailed), None, "failed"),
    ];
    for (count, (state, reason, healthy, kind)) in (1..).zip(rows) {
        let edit = |it: &mut TaskStatus| (it.reason, it.healthy) = (reason, healthy);
        let lines = world.logged(|it| it.send_status(state, "why", edit));
        let restart = format!("restarted: restart {count} after a failure, on agent c-S0");
        assert_eq!(lines, [format!("{kind}: why"), restart]);
        assert_eq!(world.restart_count(), count);
    }
}

#[test]
fn a_stop_by_the_host_is_no_failure() {
    let shutdown = |it: &mut World| it.send_status(TaskState::Killed, "status 0", |_| ());
    let mut world = deployed(&json!({"instances": 1}));
    let stop = "stopped: for a shutdown of its host or agent: status 0";
    assert_eq!(world.logged(shutdown), [stop, "started: revision 1 on agent c-S0"]);
    assert_eq!(world.restart_count(), 0);

    let mut world = World::at_level(level::HOST_SHUTDOWNS - 1, &[""]);
    world.deploy(&json!({"instances": 1}));
    assert_eq!(world.logged(shutdown)[0], "failed: status 0");
    assert_eq!(world.restart_count(), 1);
}

#[test]
fn a_kill_counts_once_its_late_status_shows_a_failure() {
    for (healthy, event, count) in [(None, "stopped", 0), (Some(false), "unhealthy", 1)] {
        let mut world = deployed(&json!({"instances": 1}));
        let task = world.state.live_tasks(world.state.service("db").unwrap())[&0].clone();
        world
            .logged(|it| it.send_status(TaskState::Killed, "", |it| it.state = TaskState::Running));
        let (latest, reason) = (TaskState::Killed, StatusReason::Reconciliation);
        let mut status =
            master_status(task.task_id.clone(), latest, reason, "why".into(), world.now);
        (status.source, status.reason, status.healthy) = (StatusSource::Executor, None, healthy);
        let updates =
            vec![StatusUpdate { framework_id: task.framework_id.clone(), status, latest }];
        let update =
            CommandKind::UpdateTasks { agent_id: task.agent_id, updates, exited: Vec::new() };
        let lines = world.logged(|it| it.apply(update));
        assert!(lines[0].starts_with(event), "{lines:#?}");
        assert_eq!(world.restart_count(), count);
    }
}

#[test]
fn restarts_in_place_count_even_if_statuses_were_dropped() {
    let mut world = deployed(&json!({"instances": 1}));
    for count in [1, 4] {
        let (state, message) = (TaskState::Failed, "status 3".to_owned());
        let mut labels = resources::task::labels::StatusLabels::default();
        Restarts { count, state, reason: None, message, at: world.now }.add_to(&mut labels);
        let wire = labels.into_field();
        world.send_status(TaskState::Running, "", |it| it.wire = wire.into());
    }
    let restart = |count| format!("restarted: restart {count} by agent c-S0 as no leader answered");
    let crash = || "crashed: status 3".to_owned();
    assert_eq!(world.event_lines()[2..], [crash(), restart(1), crash(), restart(4)]);
    assert_eq!(world.restart_count(), 4);
}

#[test]
fn backups_and_secrets_have_events_and_an_unchanged_file_has_none() {
    let mut keys = policy(&json!({}));
    keys["env"] = json!({"A": {"secret": "key"}});
    let mut world = deployed(&keys);
    world.fails_over = true;
    assert_eq!(world.logged(|it| it.deploy(&keys)), [""; 0]);
    assert_eq!(world.logged(|it| drop(it.back_up())), ["backup: backup 1 finished"]);
    world.start_job(JobAction::Backup(0)).unwrap();
    assert_eq!(world.logged(|it| drop(it.work(fail))), ["backup: backup failed: wrong password"]);
    let lines = world.logged(|it| it.set_secret("data", "key", "other").unwrap());
    assert_eq!(lines[0], "secret: secret key changed; updating to revision 2");
}

#[test]
fn a_flapping_check_stays_bounded_and_displaces_no_rare_event() {
    let mut world = deployed(&json!({"instances": 1, "health": {"tcp": "main"}}));
    for _ in 0..EVENTS_MAX {
        world.send_status(TaskState::Running, "", |it| it.healthy = Some(true));
        world.send_status(TaskState::Running, &"é".repeat(999), |it| it.healthy = Some(false));
    }
    let lines = world.event_lines();
    assert_eq!(lines[..2], ["applied: version 1", "started: revision 1 on agent c-S0 (bootstrap)"]);
    let last = ["ready: its checks pass".to_owned(), format!("warning: {}", "é".repeat(384))];
    assert_eq!(lines[EVENTS_MAX - 2..], last);
}

#[test]
fn events_need_their_feature_level_and_end_with_the_service_or_its_role() {
    let mut world = World::at_level(level::SERVICES, &[""]);
    world.deploy(&json!({"instances": 1}));
    assert_eq!(world.event_lines(), [""; 0]);
    world.apply(CommandKind::RaiseLevel { level: level::SERVICE_EVENTS });
    world.logged(|it| it.send_status(TaskState::Failed, "", |_| ()));
    assert_eq!(world.restart_count(), 1);
    world.define(&json!({"role": "other"}), true).unwrap();
    assert_eq!((world.event_lines().len(), world.restart_count()), (1, 0));
    world.request(ServiceAction::Delete { deletes_volumes: false }).unwrap();
    world.settle();
    assert_eq!(world.event_lines(), [""; 0]);
}
