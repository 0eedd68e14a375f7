//! Restores an older state, and lets the agents of the newer one register with it.

use master_leader::state::command::level;
use master_leader::state::command::restore::RestoreCommand;
use master_leader::state::reservations::ownership::purges::Scope;
use resources::types::id::Term;

use super::*;

/// A cluster of two agents, with `db-0` on the first.
fn deployed() -> World {
    let mut world = World::new(&["", ""]);
    world.deploy(&json!({"instances": 1}));
    assert_eq!(world.runs_on(), [agent(0)]);
    world
}

#[test]
fn moved_instance_waits_for_the_choice_of_its_copy_in_any_order() {
    type Steps = fn(&mut World);
    // The steps before and after the backup, and the agent with the newest copy.
    let histories: [(Steps, Steps, u32); 4] = [
        (|_| {}, |it| it.relocate(1), 1),
        (|it| it.relocate(1), |it| it.relocate(0), 0),
        (|it| it.begin_move(1), World::complete_move, 1),
        (|_| {}, |it| it.begin_move(1), 0),
    ];
    for (before, after, newest) in histories {
        for order in [[0, 1], [1, 0]] {
            let mut world = deployed();
            before(&mut world);
            let backup = world.state.clone();
            after(&mut world);
            let lost = world.restore(backup);
            for number in order {
                world.rejoin_unstamped(&lost, number);
                assert!(!world.runs_on().contains(&agent(number)));
                world.reclaim();
            }
            assert_eq!((world.runs_on(), world.reclaim()), (vec![], 2));
            assert_eq!(world.state.running_moves().count(), 0);
            assert!(world.reason(0).contains("restore keep"));
            assert!(world.finish(true).unwrap_err().contains("data/db-0-data"));
            world.keep(newest).unwrap();
            assert_eq!(world.runs_on(), [agent(newest)]);
            assert!(world.keep(1 - newest).is_err());
            world.finish(false).unwrap();
            assert_eq!(world.reclaim(), 2);
            assert_eq!(world.reserved(1 - newest), "data/db-0-data:64!");
        }
    }
}

#[test]
fn wrong_choice_can_be_corrected_once_the_instance_has_stopped() {
    let mut world = deployed();
    let backup = world.state.clone();
    world.relocate(1);
    let lost = world.restore(backup);
    (0..2).for_each(|number| world.rejoin(&lost, number));
    world.keep(0).unwrap();
    world.deploy(&json!({"instances": 0}));
    world.keep(1).unwrap();
    world.finish(false).unwrap();
    world.deploy(&json!({"instances": 1}));
    assert_eq!(world.runs_on(), [agent(1)]);
    assert_eq!(world.reserved(0), "data/db-0-data:64!");
}

#[test]
fn both_copies_on_the_agent_of_an_instance_are_marked() {
    let mut world = World::new(&[""]);
    world.deploy(&json!({"instances": 1}));
    let backup = world.state.clone();
    world.replace("db-0", false).unwrap();
    world.settle();
    let lost = world.restore(backup);
    world.rejoin_unstamped(&lost, 0);
    let copies = world.state.restore_conflicts().remove(0).copies;
    let marks: BTreeSet<_> =
        copies.iter().map(|it| (it.name.1.as_str(), it.has_instance)).collect();
    assert_eq!(marks, BTreeSet::from([("db-0-data", true), ("db-0-data.2", true)]));
}

#[test]
fn lost_service_and_second_copy_are_diagnosed() {
    let diagnose = |world: &World| crate::strays::stray_reservations(&world.state, |_| true);
    let mut world = World::new(&["", ""]);
    let backup = world.state.clone();
    world.deploy(&json!({"instances": 1}));
    let lost = world.restore(backup);
    (0..2).for_each(|number| world.rejoin(&lost, number));
    world.finish(false).unwrap();
    assert_eq!(diagnose(&world), (vec!["db".to_owned()], vec![]));
    world.deploy(&json!({"instances": 1}));
    world.apply(CommandKind::Deactivate { agent_id: agent(0) });
    world.replace("db-0", false).unwrap();
    assert_eq!(world.runs_on(), [agent(1)]);
    assert_eq!(diagnose(&world), (vec![], vec![]));
    world.safeguard(0, SafeguardAction::Restore);
    assert_eq!(diagnose(&world), (vec![], vec!["db-0".to_owned()]));
}

#[test]
fn leftover_of_a_move_that_became_the_only_copy_needs_a_decision() {
    type Steps = fn(&mut World);
    let histories: [(Steps, Steps, u32); 2] = [
        (|it| it.begin_move(1), World::complete_move, 1),
        (|it| it.relocate(1), |it| it.relocate(0), 0),
    ];
    let two_days = Duration::from_secs(48 * 3_600);
    for (before, after, newest) in histories {
        let mut world = deployed();
        before(&mut world);
        let backup = world.state.clone();
        after(&mut world);
        world.deploy(&json!({"instances": 0}));
        world.now = world.now + two_days;
        assert_eq!(world.reclaim(), 1);
        world.settle();
        let lost = world.restore(backup);
        (0..2).for_each(|number| world.rejoin(&lost, number));
        assert!(world.finish(false).unwrap_err().contains("data/db-0-data"));
        assert!(world.state.try_restore(&RestoreCommand::Finish { is_forced: true }).is_ok());
        world.keep(newest).unwrap();
        world.finish(false).unwrap();
        assert_eq!(world.runs_on(), [agent(newest)]);
        assert_eq!(world.reclaim(), 1);
    }
}

#[test]
fn unfilled_target_is_not_taken_for_the_copy_that_had_its_id() {
    for order in [[0, 1], [1, 0]] {
        let mut world = deployed();
        let backup = world.state.clone();
        world.relocate(1);
        world.begin_move(0);
        let target = world.state.agent(&agent(0)).unwrap();
        let ids = Vec::from_iter(target.total.volumes().map(|it| it.volume_id().unwrap().as_str()));
        assert_eq!(ids, ["db-0-data"]);
        let lost = world.restore(backup);
        order.into_iter().for_each(|number| world.rejoin(&lost, number));
        assert_eq!(world.state.restore_conflicts(), []);
        assert!(world.keep(0).is_err());
        world.finish(false).unwrap();
        assert_eq!(world.runs_on(), [agent(1)]);
    }
}

#[test]
fn move_continues_if_its_agents_have_not_acted() {
    let mut world = deployed();
    world.begin_move(1);
    let lost = world.restore(world.state.clone());
    (0..2).for_each(|number| world.rejoin(&lost, number));
    world.complete_move();
    assert_eq!(world.runs_on(), [agent(1)]);
}

#[test]
fn instance_waits_for_an_agent_that_the_backup_does_not_know() {
    for is_in_backup in [false, true] {
        let mut world = if is_in_backup { deployed() } else { World::new(&["", ""]) };
        let backup = world.state.clone();
        world.deploy(&json!({"instances": 1}));
        world.add_agent("", plain(AGENT));
        world.relocate(2);
        if !is_in_backup {
            assert_eq!(world.reclaim(), 1);
            world.settle();
        }
        let lost = world.restore(backup);
        (0..2).for_each(|number| world.rejoin(&lost, number));
        world.deploy(&json!({"instances": 1}));
        assert_eq!(world.runs_on(), []);
        assert!(world.reason(0).contains("restore finish"));
        world.register(&lost, 2, false);
        assert!(world.finish(true).unwrap_err().contains("c-S2"));
        world.reconcile(2);
        assert_eq!(world.keep(2).is_ok(), is_in_backup);
        assert_eq!(world.runs_on(), [agent(2)]);
    }
}

#[test]
fn scheduled_deletions_wait_until_the_restore_is_finished() {
    let schedules: [fn(&mut World); 4] = [
        |it| it.safeguard(0, SafeguardAction::Trash { grace: Duration::ZERO }),
        |it| it.apply(CommandKind::Purge { scope: Scope::Role(Role::parse("data").unwrap()) }),
        |it| it.request(ServiceAction::Delete { deletes_volumes: true }).unwrap(),
        |it| {
            let volumes = it.state.agent(&agent(0)).unwrap().total.volumes().cloned().collect();
            it.apply(rig::operate(agent(0), "pending", Operation::Destroy { volumes }));
        },
    ];
    let two_days = Duration::from_secs(48 * 3_600);
    for schedule in schedules {
        let mut world = deployed();
        world.deploy(&json!({"instances": 0}));
        schedule(&mut world);
        let lost = world.restore(world.state.clone());
        world.register(&lost, 0, false);
        assert_eq!(world.state.outstanding(&agent(0)).count(), 0);
        world.reconcile(0);
        world.rejoin(&lost, 1);
        world.now = world.now + two_days;
        assert_eq!(world.reclaim(), 1);
        assert_eq!(world.state.agent(&agent(0)).unwrap().held_deletions().len(), 1);
        world.finish(false).unwrap();
        world.now = world.now + two_days;
        assert_eq!(world.reclaim(), 0);
    }
}

#[test]
fn old_permission_does_not_shrink_a_volume_that_has_grown() {
    let sized = |size: u32| json!({"instances": 1, "volumes": [{"name": "data", "size": size}]});
    let mut world = deployed();
    world.deploy(&sized(32));
    let backup = world.state.clone();
    world.deploy(&sized(128));
    let lost = world.restore(backup);
    (0..2).for_each(|number| world.rejoin(&lost, number));
    assert_eq!(world.runs_on(), [agent(0)]);
    assert!(world.reserved(0).contains("db-0-data:128"));
}

#[test]
fn newer_task_runs_until_its_agent_is_reconciled() {
    let mut world = deployed();
    let backup = world.state.clone();
    world.deploy(&json!({"instances": 1, "command": "newer"}));
    let lost = world.restore(backup);
    for _ in 0..2 {
        world.register(&lost, 0, true);
        assert_eq!(world.state.agent(&agent(0)).unwrap().spared_processes().count(), 1);
        assert_eq!(world.state.instructions(&agent(0)).count(), 0);
    }
    let name = lost.agent(&agent(0)).unwrap().tasks.keys().next().unwrap().clone();
    let (latest, reason) = (TaskState::Running, StatusReason::Reconciliation);
    let status = master_status(name.task_id, latest, reason, String::new(), world.now);
    let update = StatusUpdate { framework_id: name.framework_id, status, latest };
    assert_eq!(world.state.answer_unknown_task(&agent(0), &update).count(), 0);
    world.reconcile(0);
    assert_eq!(world.state.instructions(&agent(0)).count(), 1);
}

#[test]
fn absent_agent_can_be_skipped_and_reopens_the_restore() {
    let mut world = deployed();
    let lost = world.restore(world.state.clone());
    world.rejoin(&lost, 0);
    assert_eq!(world.runs_on(), []);
    assert!(world.reason(0).contains("c-S1"));
    assert!(world.finish(false).unwrap_err().contains("c-S1"));
    world.finish(true).unwrap();
    assert_eq!(world.runs_on(), [agent(0)]);
    assert!(world.state.agent(&agent(1)).unwrap().holds_deletions());
    world.rejoin(&lost, 1);
    assert!(world.state.is_restore_open());
}

#[test]
fn volume_with_the_id_of_an_instance_is_used_or_named() {
    let (old, new) = (level::BORROWED_VOLUMES - 1, level::BORROWED_VOLUMES);
    for (has_labels, level) in [(false, old), (false, new), (true, new)] {
        let model = deployed().state;
        let mut volume = model.agent(&agent(0)).unwrap().total.volumes().next().unwrap().clone();
        if !has_labels {
            let mut top = volume.reservations.last().unwrap().clone();
            top.labels = Labels::default();
            volume.reservations = vec![top].into();
        }
        let mut world = World::at_level(level, &["", ""]);
        let (resources, source) = (vec![volume.to_plain_disk()], Vec::new());
        world.apply(rig::operate(agent(1), "reserve", Operation::Reserve { resources, source }));
        world.apply(rig::operate(agent(1), "create", Operation::Create { volumes: vec![volume] }));
        world.deploy(&json!({"instances": 1}));
        if level == new {
            assert_eq!((world.runs_on(), world.reclaim()), (vec![agent(1)], 1));
        } else {
            assert_eq!((world.runs_on(), world.reclaim()), (vec![], 1));
            assert!(world.reason(0).contains("db-0-data on c-S1 lacks the labels"));
        }
    }
}

/// The masters go back to the time before `db` was applied, and its agent shows that it is ahead.
fn reverted_before_the_service(level: u32) -> World {
    let mut world = World::at_level(level, &["", ""]);
    let image = world.state.clone();
    world.deploy(&json!({"instances": 1}));
    assert_eq!(world.runs_on(), [agent(0)]);
    let lost = std::mem::replace(&mut world.state, image);
    world.fails_over = true;
    world.disconnected.insert(agent(0));
    world.register_with(&lost, 0, false, |it| it.ahead_of = Some(Term(1)));
    world
}

#[test]
fn reverted_masters_do_not_place_an_instance_that_an_agent_ahead_has() {
    let mut world = reverted_before_the_service(level::CLAIMED_INSTANCES);
    world.deploy(&json!({"instances": 1}));
    assert_eq!(world.reserved(1), "");
    assert!(world.reason(0).contains("its data may be on c-S0"), "{}", world.reason(0));
    world.reconcile(0);
    world.finish(false).unwrap();
    assert_eq!(world.runs_on(), [agent(0)], "{}", world.reason(0));
    assert_eq!(world.reserved(1), "");
}

#[test]
fn reverted_masters_place_no_instance_beside_a_truncated_difference() {
    let mut world = reverted_before_the_service(level::CLAIMED_INSTANCES);
    let whole = world.state.agent(&agent(0)).unwrap().status.difference().unwrap();
    let (foreign, missing, held) = (Vec::new(), whole.missing, Some(whole.disk_state));
    world.apply(CommandKind::RecordDivergence { agent_id: agent(0), foreign, missing, held });
    world.deploy(&json!({"instances": 1}));
    assert_eq!(world.reserved(1), "");
}

#[test]
fn claim_to_be_ahead_holds_no_other_instance() {
    let mut world = reverted_before_the_service(level::CLAIMED_INSTANCES);
    world.deploy(&json!({"instances": 2}));
    assert!(world.reserved(1).contains("db-1-data"), "{}", world.reserved(1));
    assert!(!world.reserved(1).contains("db-0-data"));
}

#[test]
fn claim_to_be_ahead_holds_no_instance_before_the_upgrade_is_finished() {
    let mut world = reverted_before_the_service(level::CLAIMED_INSTANCES - 1);
    world.deploy(&json!({"instances": 1}));
    assert_eq!(world.runs_on(), [agent(1)]);
}
