//! Tests operations that meet a move, a failure or the remains of an earlier operation.

use master_leader::state::command::moves::{CopyOptions, DrainAction, DrainRequest, MoveCommand};
use master_leader::state::jobs::drains::DrainPhase;

use super::*;

fn deployed(agents: usize, changes: &Value) -> World {
    let mut world = World::new(&vec![""; agents]);
    world.deploy(changes);
    assert_eq!(world.status()["state"], "ready");
    world
}

impl World {
    fn scale(&mut self, instances: u32) {
        self.request(ServiceAction::Scale { instances }).unwrap();
        self.settle();
    }

    #[track_caller]
    fn assert_reason(&self, index: usize, part: &str) {
        assert!(self.reason(index).contains(part), "{}", self.reason(index));
    }
}

#[test]
fn after_a_failed_resize_the_instance_runs_and_the_old_size_is_no_loss() {
    for size in ["96MiB", "32MiB"] {
        let mut world = deployed(1, &json!({"instances": 1}));
        let reserved = world.reserved(0);
        world.fails_resizes = true;
        world.deploy(&json!({"instances": 1, "volumes": [{"name": "data", "size": size}]}));
        assert_eq!(world.each("healthy"), json!([true]), "{size}");
        world.assert_reason(0, "keeps its old size (no space left)");
        world.define(&json!({"instances": 1}), false).unwrap();
        world.settle();
        assert_eq!((&world.status()["state"], world.reserved(0)), (&json!("ready"), reserved));
    }
}

#[test]
fn spread_counts_both_agents_of_a_move() {
    let mut world = deployed(2, &json!({"instances": 1, "placement": {"spread": "agent"}}));
    world.begin_move(1);
    world.scale(2);
    assert_eq!(world.each("agent_id"), json!(["c-S0", null]));
    world.assert_reason(1, "spread");
    world.complete_move();
    assert_eq!(world.each("agent_id"), json!(["c-S1", "c-S0"]));
}

#[test]
fn spread_holds_back_an_instance_whose_kept_volume_is_beside_another_member() {
    let mut world = deployed(2, &json!({"placement": {"spread": "agent"}}));
    world.scale(1);
    world.relocate(1);
    world.scale(2);
    assert_eq!(world.each("state"), json!(["running", "waiting"]));
    world.assert_reason(1, "on agent c-S1, where `spread` allows no further instance");
}

#[test]
fn peers_are_awaited_at_a_later_start_too() {
    let mut world = deployed(2, &json!({"wait_for_peers": true, "resources": {"cpus": 3}}));
    world.scale(0);
    // Both keep their volumes but have no ports, and the second cannot get one.
    world.disconnected.insert(agent(1));
    world.scale(2);
    assert_eq!(world.each("task_id"), json!([null, null]));
    world.assert_reason(0, "its peer db-1 has no address yet");
    world.disconnected.clear();
    world.settle();
    assert_eq!(world.status()["state"], "ready");
}

#[test]
fn agents_that_have_yet_to_find_a_new_leader_degrade_nothing() {
    let mut world = deployed(2, &json!({"instances": 1}));
    (world.memory, world.is_new_leader) = (Memory::default(), true);
    world.disconnected.insert(agent(0));
    assert_eq!(world.status()["state"], "deploying");
    assert_eq!(world.reason(0), "its agent c-S0 is reconnecting after a change of leader");
    world.is_new_leader = false;
    assert_eq!(world.status()["state"], "degraded");
    world.assert_reason(0, "its agent c-S0 is disconnected");
}

#[test]
fn a_move_finishes_although_its_instance_is_scaled_away() {
    let mut world = deployed(2, &json!({"instances": 1}));
    world.begin_move(1);
    world.scale(0);
    world.complete_move();
    assert_eq!(world.reserved(1), "data/db-0-data:64");
    world.scale(1);
    assert_eq!((world.each("agent_id"), world.each("healthy")), (json!(["c-S1"]), json!([true])));
}

#[test]
fn an_instance_moves_to_the_agent_that_has_its_replaced_volume_in_the_trash() {
    let mut world = deployed(2, &json!({"instances": 1, "placement": {"spread": "agent"}}));
    world.replace("db-0", false).unwrap();
    world.settle();
    world.relocate(0);
    assert_eq!(
        world.reserved(0),
        "data/cpus:1 data/db-0-data.2:64 data/db-0-data:64! data/ports:1"
    );
    assert_eq!(world.each("volumes"), json!([["db-0-data.2"]]));
    assert_eq!(world.status()["state"], "ready");
}

#[test]
fn a_failed_drain_is_dismissed_by_a_cancel_or_a_reactivation() {
    let drain = |action| CommandKind::Move(MoveCommand::Drain(agent(0), action));
    let copy = Some(CopyOptions {
        bytes_per_second: None,
        grace: Duration::ZERO,
        moves_reservations: false,
    });
    let request = DrainRequest { copy, ..DrainRequest::default() };
    let phase = |world: &World| world.state.drains().next().unwrap().1.phase.clone();
    for command in [drain(DrainAction::Cancel), CommandKind::Reactivate { agent_id: agent(0) }] {
        let mut world = World::at_level(level::DISRUPTION_BUDGET, &[""; 2]);
        world.deploy(&json!({"instances": 1}));
        world.apply(drain(DrainAction::Start(request.clone())));
        world.restore(world.state.clone());
        drop(world.try_apply(command.clone()));
        assert!(matches!(phase(&world), DrainPhase::Failed(_)), "an earlier level keeps it");
        world.apply(CommandKind::RaiseLevel { level: level::COPY_STATES });
        world.apply(command);
        assert_eq!(phase(&world), DrainPhase::Cancelled);
    }
}
