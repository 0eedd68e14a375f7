//! Tests the disruption budget, and that instances keep running through blocked changes.

use master_leader::state::command::service::{Disruption, FreezeStep};

use super::*;

fn three_members(changes: &Value) -> World {
    let mut world = World::new(&["rack:a", "rack:b", "rack:c"]);
    let mut changes = changes.clone();
    changes["instances"] = 3.into();
    world.deploy(&changes);
    world
}

impl World {
    pub(super) fn drain(&mut self, number: u32) {
        self.apply(CommandKind::Drain {
            agent_id: agent(number),
            max_grace: None,
            mark_gone: false,
        });
    }

    pub(super) fn restart(&mut self, index: usize) {
        self.request(ServiceAction::Restart { instance: Some(format!("db-{index}")) }).unwrap();
    }

    fn task_of(&self, index: usize) -> resources::types::id::TaskId {
        self.each("task_id")[index].as_str().unwrap().parse().unwrap()
    }

    fn kill_instance(&mut self, index: usize) {
        let framework_id = self.state.service("db").unwrap().framework_id.clone();
        self.apply(CommandKind::Kill { framework_id, task_id: self.task_of(index), grace: None });
        self.settle();
    }
}

#[test]
fn drains_stop_no_more_than_the_budget_and_the_rest_restart_in_place() {
    for (max, healthy) in [(1, [false, true, true]), (2, [false, false, true])] {
        let mut world = three_members(&json!({"max_unavailable": max}));
        world.has_offers = false;
        (0..3).for_each(|number| world.drain(number));
        world.settle();
        assert_eq!(world.each("healthy"), json!(healthy));
        assert!(world.reason(2).contains("db-0 is down"), "{}", world.reason(2));
        world.kill_instance(2);
        assert_eq!(world.each("healthy"), json!(healthy));
        assert!(world.replace("db-2", false).unwrap_err().contains("disruption budget"));
    }
}

#[test]
fn apply_ignores_the_second_of_two_stops() {
    let mut world = three_members(&json!({}));
    for index in 0..2_u32 {
        world.restart(index as usize);
        let task_id = Some(world.task_of(index as usize));
        world.request(ServiceAction::Stop { index, task_id, cause: Disruption::Restart }).unwrap();
    }
    assert_eq!(world.each("state"), json!(["stopping", "running", "running"]));
}

#[test]
fn restarts_wait_for_a_disconnected_member_and_can_be_cancelled() {
    let mut world = three_members(&json!({}));
    let tasks = world.each("task_id");
    world.fails_over = true;
    world.disconnected.insert(agent(2));
    world.restart(1);
    world.request(ServiceAction::Restart { instance: None }).unwrap();
    world.settle();
    assert!(world.reason(1).contains("db-2 is not known to be healthy"), "{}", world.reason(1));
    world.request(ServiceAction::CancelRestart { instance: None }).unwrap();
    world.disconnected.clear();
    world.settle();
    assert_eq!((world.each("task_id"), &world.status()["state"]), (tasks, &json!("ready")));
}

#[test]
fn a_freeze_counts_until_its_lease_ends() {
    let mut world = three_members(&json!({}));
    let freeze = |world: &mut World, index: usize| {
        let step = FreezeStep::Begin(world.task_of(index));
        world.request(ServiceAction::Freeze { token: index.to_string(), step })
    };
    freeze(&mut world, 0).unwrap();
    assert!(freeze(&mut world, 1).unwrap_err().contains("db-0 is frozen"));
    let task = world.task_of(0);
    world.restart(0);
    assert_eq!(world.plan().actions, []);
    world.settle();
    assert_ne!(world.task_of(0), task);
}

#[test]
fn growth_that_does_not_fit_keeps_nothing_down_and_is_undone_without_a_loss() {
    let mut world = three_members(&json!({}));
    world.deploy(&json!({"instances": 3, "volumes": [{"name": "data", "size": "64GiB"}]}));
    world.kill_instance(0);
    assert_eq!(world.each("healthy"), json!([true, true, true]));
    let tasks = world.each("task_id");
    world.define(&json!({"instances": 3}), false).unwrap();
    world.settle();
    assert_eq!((world.each("task_id"), &world.status()["state"]), (tasks, &json!("ready")));
}

#[test]
fn restarts_and_updates_wait_for_a_deactivated_agent() {
    let changes: [fn(&mut World); 3] = [
        |it| it.restart(0),
        |it| it.request(ServiceAction::Restart { instance: None }).unwrap(),
        |it| it.deploy(&json!({"instances": 3, "command": "newer"})),
    ];
    for change in changes {
        let mut world = three_members(&json!({}));
        let task = world.task_of(0);
        world.apply(CommandKind::Deactivate { agent_id: agent(0) });
        change(&mut world);
        world.settle();
        assert_eq!(world.task_of(0), task);
        assert!(world.reason(0).contains("c-S0 is deactivated"), "{}", world.reason(0));
        world.apply(CommandKind::Reactivate { agent_id: agent(0) });
        world.settle();
        assert_ne!(world.task_of(0), task);
        assert_eq!(world.status()["state"], "ready");
    }
}
