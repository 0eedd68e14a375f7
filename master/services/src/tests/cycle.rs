//! Tests readiness, the order of starts and stops with their reasons, and stopped instances.

use master_leader::state::Presence;
use master_leader::state::services::cycle::StartReason;
use resources::task::TaskStatus;

use super::*;

fn cluster() -> World {
    World::new(&["rack:a", "rack:b", "rack:c"])
}

fn serial() -> Value {
    json!({"instances": 3, "order": "serial", "ready": {"tcp": "main"}})
}

fn running(changes: &Value) -> World {
    let mut world = cluster();
    world.deploy(changes);
    world.events.clear();
    world
}

fn stop(instance: Option<&str>, is_forced: bool) -> ServiceAction {
    ServiceAction::Suspend { instance: instance.map(str::to_owned), is_forced }
}

fn start(instance: Option<&str>, is_forced: bool) -> ServiceAction {
    ServiceAction::Resume { instance: instance.map(str::to_owned), is_forced }
}

impl World {
    /// Settles, and returns the starts (`+`) and stops (`-`), with commas between the passes.
    pub(super) fn settled_events(&mut self) -> String {
        self.settle();
        std::mem::take(&mut self.events).join(", ")
    }

    pub(super) fn events_after(&mut self, action: ServiceAction) -> String {
        self.request(action).unwrap();
        self.settled_events()
    }

    pub(super) fn events_of(&mut self, changes: &Value) -> String {
        self.define(changes, false).unwrap();
        self.settled_events()
    }

    fn crash_all(&mut self, healthy: Option<bool>) {
        let state = self.state.snapshot();
        for task in state.live_tasks(state.service("db").unwrap()).into_values() {
            let (latest, reason) = (TaskState::Failed, StatusReason::Reconciliation);
            let status =
                master_status(task.task_id.clone(), latest, reason, String::new(), self.now);
            let (framework_id, status) =
                (task.framework_id.clone(), TaskStatus { healthy, ..status });
            let updates = vec![StatusUpdate { framework_id, status, latest }];
            let (agent_id, exited) = (task.agent_id.clone(), Vec::new());
            self.apply(CommandKind::UpdateTasks { agent_id, updates, exited });
        }
    }
}

#[test]
fn a_serial_start_waits_for_readiness_but_a_restart_after_a_crash_does_not() {
    let mut world = cluster();
    world.fails_over = true;
    world.unready = vec!["db-1"];
    assert_eq!(world.events_of(&serial()), "+0 bootstrap, +1 bootstrap");
    assert_eq!(world.reason(1), "its readiness check does not pass");
    assert_eq!(world.reason(2), "it starts when db-1 is ready");
    assert_eq!(world.status()["state"], "deploying");
    world.crash_all(None);
    assert_eq!(world.settled_events(), "+0 restart +1 bootstrap");
    world.unready.clear();
    assert_eq!(world.settled_events(), "+2 bootstrap");
}

#[test]
fn each_operation_has_its_reasons_and_its_order() {
    let mut world = running(&serial());
    let ports = world.each("ports");
    assert_eq!(world.events_after(stop(None, false)), "-2 restart/3, -1 restart/3, -0 restart/3");
    assert_eq!((&world.status()["stopped"], world.each("ports")), (&json!(true), ports));
    let replace = ServiceAction::Replace { instance: "db-0".to_owned(), is_forced: false };
    for (action, expected) in [
        (start(None, false), "+0 restart, +1 restart, +2 restart"),
        (replace, "-0 remove/3, +0 replace"),
        (ServiceAction::Scale { instances: 1 }, "-2 remove/1, -1 remove/1"),
        (ServiceAction::Scale { instances: 2 }, "+1 join"),
        (ServiceAction::Delete { deletes_volumes: false }, "-1 remove/0, -0 remove/0"),
    ] {
        assert_eq!(world.events_after(action), expected);
    }
    assert_eq!(world.events_of(&serial()), "+0 restart, +1 restart, +2 join");
    world.request(ServiceAction::Delete { deletes_volumes: true }).unwrap();
    assert_eq!(
        world.events_of(&serial()),
        "-2 remove/0, -1 remove/0, -0 remove/0, +0 bootstrap, +1 bootstrap, +2 bootstrap"
    );
}

#[test]
fn a_stop_command_serializes_a_scale_down_but_not_a_deletion() {
    let mut world = running(&json!({"instances": 4, "stop": {"command": "leave"}}));
    assert_eq!(
        world.events_after(ServiceAction::Scale { instances: 2 }),
        "-3 remove/2, -2 remove/2"
    );
    let delete = ServiceAction::Delete { deletes_volumes: false };
    assert_eq!(world.events_after(delete), "-0 remove/0 -1 remove/0");
    assert_eq!(world.events_of(&json!({})), "+0 restart +1 restart");
}

#[test]
fn a_bootstrap_that_never_succeeded_outlasts_a_deletion_but_not_a_restore() {
    let mut world = cluster();
    world.unready = vec!["db-0"];
    world.deploy(&serial());
    world.events_after(ServiceAction::Delete { deletes_volumes: false });
    assert_eq!(world.events_of(&serial()), "+0 bootstrap");
    world.state.mark_restored();
    assert_eq!(world.state.service("db").unwrap().start_reason(0), StartReason::Restart);

    let mut world = cluster();
    world.state.mark_restored();
    world.define(&serial(), false).unwrap();
    assert_eq!(world.state.service("db").unwrap().start_reason(0), StartReason::Restart);
}

#[test]
fn a_service_created_during_a_restore_bootstraps_only_if_no_agent_can_have_its_data() {
    for (has_data, returning, expected) in [
        (false, 3, StartReason::Bootstrap),
        (true, 3, StartReason::Restart),
        (false, 2, StartReason::Restart),
    ] {
        let mut world = cluster();
        let older = world.state.clone();
        if has_data {
            world.deploy(&json!({}));
        }
        let lost = world.restore(older);
        world.define(&json!({}), false).unwrap();
        (0..returning).for_each(|number| world.rejoin(&lost, number));
        world.finish(returning < 3).unwrap();
        let service = world.state.service("db").unwrap();
        assert_eq!([0, 1].map(|index| service.start_reason(index)), [expected; 2]);
    }
}

#[test]
fn instances_from_before_the_upgrade_restart() {
    let mut world = World::at_level(level::SERVICES, &["rack:a"]);
    world.events_of(&json!({}));
    assert_eq!(world.state.service("db").unwrap().cycle, Default::default());
    world.apply(CommandKind::RaiseLevel { level: level::LIFE_CYCLE });
    world.crash_all(None);
    assert_eq!(world.events_of(&json!({"instances": 3})), "+0 restart +1 restart +2 join");
}

#[test]
fn a_lost_agent_delays_no_stop_and_its_replaced_task_removes_no_successor() {
    let mut world = running(&serial());
    world.disconnected.insert(agent(2));
    assert_eq!(world.events_after(stop(None, false)), "-1 restart/3, -0 restart/3");
    assert_eq!(world.status()["stopped"], false);
    world.events_after(start(None, false));
    world.replace("db-2", true).unwrap();
    assert_eq!(world.settled_events(), "+2 replace");
    world.disconnected.clear();
    assert_eq!(world.settled_events(), "-2 restart/3");
}

#[test]
fn unready_and_stopped_instances_use_the_budget() {
    let mut world = running(&serial());
    world.unready = vec!["db-2"];
    assert_eq!(world.settled_events(), "");
    assert!(world.request(stop(Some("db-0"), false)).unwrap_err().contains("db-2 is not healthy"));
    assert_eq!(world.events_after(stop(Some("db-0"), true)), "-0 restart/3");
    world.unready.clear();
    world.settle();
    let restart = ServiceAction::Restart { instance: Some("db-0".to_owned()) };
    assert!(world.request(restart).unwrap_err().contains("service start db-0"));
    assert_eq!(world.events_after(ServiceAction::Restart { instance: None }), "");
    assert!(world.reason(1).contains("db-0 is stopped"), "{}", world.reason(1));
    assert_eq!(
        world.events_after(start(Some("db-0"), false)),
        "+0 restart, -1 restart/3, +1 restart, -2 restart/3, +2 restart"
    );
}

#[test]
fn a_stopped_service_is_updated_and_scaled_without_a_start() {
    let mut world = running(&json!({}));
    world.events_after(stop(None, false));
    assert_eq!(world.events_of(&json!({"instances": 3, "command": "newer"})), "");
    assert_eq!(world.status()["settled"], true);
    assert_eq!(world.reserved(2), "data/cpus:1 data/db-2-data:64 data/ports:1");
    assert_eq!(world.events_after(start(Some("db-1"), false)), "+1 restart");
    assert_eq!(world.events_after(start(None, false)), "+0 restart +2 join");
    assert_eq!(world.each("up_to_date"), json!([true, true, true]));
}

#[test]
fn after_waits_for_the_other_service_and_refuses_a_cycle() {
    let mut world = running(&json!({"after": ["a"]}));
    assert_eq!(world.reason(0), "it starts after the service a, which does not exist");
    let mut apply = |name: &str, after: &str| {
        let text = file(&json!({"name": name, "after": [after]}));
        let definition = Box::new(crate::file::parse(&text).unwrap());
        world.try_apply(CommandKind::Service(Box::new(ServiceCommand {
            name: name.to_owned(),
            authorized_role: None,
            action: ServiceAction::Apply { definition, allows_data_loss: false, based_on: None },
            overrides_budget: false,
        })))
    };
    apply("a", "b").unwrap();
    assert!(apply("b", "db").unwrap_err().contains("b -> db -> a -> b"));
    assert_eq!(world.reason(1), "it starts after the service a, whose instance a-0 is not ready");
    assert_eq!(world.events_after(start(Some("db-1"), true)), "+1 bootstrap");
}

#[test]
fn the_grace_doubles_after_each_start_that_the_health_check_ended() {
    let mut world = running(&json!({"instances": 1, "health": {"tcp": "main"}}));
    for expected in [120_000, 240_000, 480_000] {
        world.crash_all(Some(false));
        // A new leader counts the earlier starts too.
        world.memory = Memory::default();
        world.plan();
        world.now = world.now + Duration::from_secs(60);
        let launch = world.plan().accepts.remove(0).launches.remove(0);
        assert_eq!(launch.definition.health.as_ref().unwrap().grace_ms, Some(expected));
        world.settle();
    }
    assert_eq!(world.each("slow_starts"), json!([3]));
}

#[test]
fn the_readiness_of_an_unreachable_instance_is_kept_for_its_return() {
    let mut world = running(&serial());
    world.apply(CommandKind::MarkAway { agents: vec![(agent(0), world.now)], since: Vec::new() });
    let Presence::Away(expected) = world.state.agent(&agent(0)).unwrap().presence else {
        panic!("the agent is not away")
    };
    world.apply(CommandKind::MarkUnreachable { agent_id: agent(0), expected });
    let task = world.state.live_tasks(world.state.service("db").unwrap())[&0];
    assert_eq!(task.state, TaskState::Unreachable);
    assert_eq!(task.status().unwrap().passes_check(), Some(true));
}

#[test]
fn a_follower_shows_running_instances_without_a_check_as_ready() {
    let mut world = World::new(&["", ""]);
    world.deploy(&json!({}));
    world.memory = Memory::of_follower(world.state.service("db").unwrap());
    let status = world.status();
    assert_eq!((&status["state"], &status["ready"]), (&json!("ready"), &json!(2)));
}
