//! The choice among the copies of a volume after a restore of the masters, with their stamps.

use agent_protocol::copy::Flaw;
use agent_protocol::message::Registration;
use master_leader::state::command::moves::MoveCommand;
use master_leader::state::reservations::volumes::CopyState::{Current, InDoubt, Trashed};
use master_leader::state::reservations::volumes::{CopyState, Doubt};
use resources::types::id::Seq;

use super::world::backups::{RECOVER, RESTORE, backed_up, policy};
use super::*;

type Steps = fn(&mut World);

/// A cluster of three agents with `db-0` on the first, whose masters have just been restored.
/// Also returns the lost state.
fn restored(before_backup: Steps, after_backup: Steps) -> (World, State) {
    let mut world = backed_up(&policy(&json!({})));
    // Failovers in every pass are slow, so `states` checks the snapshot instead.
    world.fails_over = false;
    before_backup(&mut world);
    let backup = world.state.clone();
    after_backup(&mut world);
    world.settle();
    let lost = world.restore(backup);
    (world.fails_over, world.memory) = (false, Memory::default());
    (world, lost)
}

fn moved() -> (World, State) {
    restored(|_| {}, |it| it.relocate(1))
}

fn recover(world: &mut World) {
    world.disconnected.insert(agent(0));
    world.start_job(RECOVER).unwrap();
    world.complete_jobs();
}

/// Returns the states of all copies, by agent and id.
fn states(World { state, .. }: &World) -> Vec<CopyState> {
    assert_eq!(codec::from_chunks(codec::chunks(&state.snapshot())).unwrap(), *state);
    let all = state.agents().flat_map(|agent| agent.total.volumes().map(move |it| (agent, it)));
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|(agent, it)| (agent.id.clone(), it.volume_id().cloned()));
    all.into_iter().map(|(agent, it)| state.copy_state(agent, it)).collect()
}

#[test]
fn stamps_choose_the_copy_that_replaced_the_others() {
    let restore: Steps = |it| {
        it.start_job(RESTORE).unwrap();
        it.complete_jobs();
    };
    let histories: [(Steps, Steps, u32, &[CopyState]); 7] = [
        (|_| {}, |it| it.relocate(1), 1, &[Trashed, Current]),
        (|_| {}, |it| (1..3).for_each(|to| it.relocate(to)), 2, &[Trashed, Trashed, Current]),
        (|it| it.relocate(1), |it| it.relocate(0), 0, &[Current, Trashed]),
        (|it| it.begin_move(1), World::complete_move, 1, &[Trashed, Current]),
        (|_| {}, |it| it.begin_move(1), 0, &[Current, Trashed]),
        (|_| {}, restore, 0, &[Trashed, Current]),
        (|_| {}, |it| it.start_job(RESTORE).unwrap(), 0, &[Current, Trashed]),
    ];
    for (case, (before, after, newest, expected)) in histories.into_iter().enumerate() {
        for order in [[0, 1, 2], [2, 1, 0]] {
            let (mut world, lost) = restored(before, after);
            order.into_iter().for_each(|number| world.rejoin(&lost, number));
            assert_eq!(states(&world), expected, "{case}");
            assert_eq!(world.runs_on(), [agent(newest)], "{case}");
            world.now = world.now + Duration::from_secs(48 * 3_600);
            assert_eq!(world.reclaim(), expected.len(), "{case}");
            world.finish(false).unwrap();
            assert_eq!(world.reclaim(), expected.len(), "{case}");
        }
    }
}

#[test]
fn move_that_was_cancelled_after_the_backup_does_not_finish_without_its_source() {
    fn report(world: &mut World, pass: u32) {
        let move_id = world.state.moves().next().unwrap().id;
        let copied = MoveCommand::Copied { move_id, pass, boot_counter: 1, bytes: 0 };
        world.apply(CommandKind::Move(copied));
        world.settle();
    }
    let phase = |world: &World| world.state.moves().next().unwrap().phase.name();
    let (mut world, lost) = restored(
        |it| {
            it.begin_move(1);
            report(it, 1);
            let move_id = it.state.moves().next().unwrap().id;
            it.apply(CommandKind::Move(MoveCommand::Advance(move_id)));
        },
        |it| {
            // The target is cut off, and completes the final pass without learning of the cancel.
            it.disconnected.insert(agent(1));
            let move_id = it.state.moves().next().unwrap().id;
            it.apply(CommandKind::Move(MoveCommand::Cancel(move_id)));
        },
    );
    assert_eq!(phase(&world), "SYNCING");
    let unchanged = world.state.clone();
    (1..3).for_each(|number| world.rejoin(&unchanged, number));
    report(&mut world, 2);
    assert_eq!(phase(&world), "SYNCING");

    world.rejoin(&lost, 0);
    assert_eq!(phase(&world), "FAILED");
    let likeliest = world.state.restore_conflicts().remove(0).copies.remove(0);
    assert_eq!(likeliest.agent_id, agent(0));
}

#[test]
fn stamps_do_not_choose_a_copy_that_its_instance_has_left() {
    let (mut world, lost) = restored(|_| {}, |it| (1..3).for_each(|to| it.relocate(to)));
    (0..2).for_each(|number| world.rejoin(&lost, number));
    assert!(world.finish(true).is_err());
    assert_eq!(world.runs_on(), []);
    world.rejoin(&lost, 2);
    assert_eq!(world.runs_on(), [agent(2)]);
}

#[test]
fn operator_may_confirm_or_overrule_the_stamps_once() {
    for (kept, expected) in [(0, [Current, Trashed]), (1, [Trashed, Current])] {
        let (mut world, lost) = moved();
        (0..3).for_each(|number| world.rejoin(&lost, number));
        assert_eq!(world.runs_on(), [agent(1)]);
        world.keep(kept).unwrap();
        assert_eq!(world.state.settled_copies().len(), 0);
        world.finish(false).unwrap();
        assert_eq!((world.runs_on(), states(&world)), (vec![agent(kept)], expected.to_vec()));
    }
}

#[test]
fn copies_in_doubt_are_neither_started_on_nor_destroyed() {
    type Edit = fn(&mut Registration);
    let faults: [(Edit, Doubt); 4] = [
        (|it| it.copies.clear(), Doubt::Flawed(Flaw::Missing)),
        (|it| it.copies[0].stamp.flaw = Some(Flaw::Damaged), Doubt::Flawed(Flaw::Damaged)),
        (|it| it.copies[0].stamp.flaw = Some(Flaw::Duplicated), Doubt::Flawed(Flaw::Duplicated)),
        (|it| it.copies[0].stamp.used_seq = Seq(999), Doubt::Diverged),
    ];
    for (edit, doubt) in faults {
        let (mut world, lost) = moved();
        world.register_with(&lost, 0, false, edit);
        world.reconcile(0);
        (1..3).for_each(|number| world.rejoin(&lost, number));
        assert_eq!((world.runs_on(), states(&world)), (vec![], vec![InDoubt(doubt); 2]));
        assert_eq!(world.state.restore_conflicts()[0].copies[0].agent_id, agent(1));
        for id in [agent(0), agent(1)] {
            let volumes = world.state.agent(&id).unwrap().total.volumes().cloned().collect();
            let destroy = rig::operate(id, "destroy", Operation::Destroy { volumes });
            assert!(world.try_apply(destroy).unwrap_err().contains("restore keep"));
        }
        assert!(world.finish(true).is_err());
        world.keep(1).unwrap();
        assert_eq!(world.runs_on(), [agent(1)]);

        // The same stamp does not hold up a lone copy.
        let (mut world, lost) = restored(|_| {}, |_| {});
        world.register_with(&lost, 0, false, edit);
        world.reconcile(0);
        (1..3).for_each(|number| world.rejoin(&lost, number));
        assert_eq!((world.runs_on(), states(&world)), (vec![agent(0)], vec![Current]));
    }
}

#[test]
fn newest_copy_is_not_chosen_while_it_is_unavailable() {
    let (mut world, lost) = moved();
    let volumes = lost.agent(&agent(1)).unwrap().total.volumes().cloned().collect();
    world.register_with(&lost, 1, false, |it| it.unavailable = volumes);
    world.reconcile(1);
    [0, 2].into_iter().for_each(|number| world.rejoin(&lost, number));
    assert_eq!(states(&world), [InDoubt(Doubt::Unusable); 2]);
    world.rejoin(&lost, 1);
    assert_eq!(states(&world), [Trashed, Current]);
}

#[test]
fn copy_that_is_kept_instead_of_a_lost_one_waits_for_the_backups() {
    let (mut world, lost) = moved();
    let volumes = lost.agent(&agent(1)).unwrap().total.volumes().cloned().collect();
    world.register_with(&lost, 1, false, |it| it.unavailable = volumes);
    world.reconcile(1);
    [0, 2].into_iter().for_each(|number| world.rejoin(&lost, number));
    world.keep(0).unwrap();
    world.settle();
    world.finish(false).unwrap();
    assert_eq!(world.runs_on(), []);
    assert!(world.reason(0).starts_with("it had left c-S0"), "{}", world.reason(0));
    world.keep(0).unwrap();
    assert_eq!(world.runs_on(), [agent(0)]);
}

#[test]
fn trash_destroys_an_unavailable_copy_only_if_it_was_never_filled() {
    let cases: [(Steps, &str, bool); 2] = [
        (|it| it.start_job(RESTORE).unwrap(), "db-0-data.2", true),
        (|it| it.relocate(1), "db-0-data", false),
    ];
    for (history, id, expected) in cases {
        let (mut world, lost) = restored(|_| {}, history);
        let name = (Role::parse("data").unwrap(), id.parse().unwrap());
        let volume = lost.agent(&agent(0)).unwrap().total.find_volume(&name.0, &name.1).cloned();
        world.register_with(&lost, 0, false, |it| it.unavailable.extend(volume));
        world.reconcile(0);
        (1..3).for_each(|number| world.rejoin(&lost, number));
        world.finish(false).unwrap();
        assert!(states(&world).contains(&Trashed));
        assert_eq!(world.state.agent(&agent(0)).unwrap().is_destroyable(&name), expected);
    }
}

#[test]
fn start_on_the_old_copy_voids_the_proof_of_a_late_agent() {
    for (starts, expected) in [(false, [Trashed, Current]), (true, [InDoubt(Doubt::Diverged); 2])] {
        let (mut world, lost) = moved();
        [0, 2].into_iter().for_each(|number| world.rejoin(&lost, number));
        world.finish(true).unwrap();
        assert_eq!(world.runs_on(), []);
        assert!(world.reason(0).starts_with("it had left c-S0"), "{}", world.reason(0));
        if starts {
            world.keep(0).unwrap();
            assert_eq!(world.runs_on(), [agent(0)]);
        }
        world.rejoin(&lost, 1);
        assert_eq!(states(&world), expected);
        world.keep(1).unwrap();
        assert_eq!(world.runs_on(), [agent(1)]);
    }
}

#[test]
fn kept_copy_runs_while_the_old_machine_is_off() {
    for history in [recover as Steps, |it| it.relocate(1)] {
        let (mut world, lost) = restored(|_| {}, history);
        (1..3).for_each(|number| world.rejoin(&lost, number));
        assert_eq!(world.state.restore_conflicts()[0].copies[0].agent_id, agent(1));
        world.keep(1).unwrap();
        assert!(!world.runs_on().contains(&agent(1)));
        world.finish(true).unwrap();
        assert!(world.runs_on().contains(&agent(1)));
        assert_eq!(states(&world), [Trashed, Current]);
    }
}

#[test]
fn recovery_is_left_to_the_operator_and_the_choice_stops_the_other_copy() {
    let (mut world, lost) = restored(|_| {}, recover);
    world.register(&lost, 0, true);
    world.reconcile(0);
    (1..3).for_each(|number| world.rejoin(&lost, number));
    assert_eq!(states(&world), [InDoubt(Doubt::Diverged); 2]);
    assert_eq!(world.state.restore_conflicts()[0].copies[0].agent_id, agent(1));
    assert_eq!(world.runs_on(), [agent(0)]);
    world.keep(1).unwrap();
    assert_eq!(world.runs_on(), [agent(1)]);
}

#[test]
fn half_moved_copy_is_not_kept_even_if_its_source_is_gone() {
    let (mut world, lost) = restored(|_| {}, |it| it.begin_move(1));
    (1..3).for_each(|number| world.rejoin(&lost, number));
    assert!(world.keep(1).unwrap_err().contains("incomplete"));
    world.apply(CommandKind::MarkGone { agent_id: agent(0) });
    world.finish(false).unwrap();
    assert_eq!((world.runs_on(), states(&world)), (vec![], vec![Trashed]));
    assert!(world.reason(0).contains("gone"), "{}", world.reason(0));
}

#[test]
fn instance_with_backups_does_not_start_empty_without_its_agent() {
    let (mut world, lost) = restored(
        |_| {},
        |it| {
            it.relocate(1);
            assert_eq!(it.reclaim(), 1);
        },
    );
    [0, 2].into_iter().for_each(|number| world.rejoin(&lost, number));
    world.finish(true).unwrap();
    assert_eq!((world.runs_on(), states(&world)), (vec![], vec![]));
    assert_eq!(world.reason(0), "its data was not restored (see `holdfast backup jobs`)");
    world.rejoin(&lost, 1);
    assert_eq!(world.runs_on(), [agent(1)]);
}

#[test]
fn replaced_volume_reaches_the_trash_after_an_unknown_task_has_ended() {
    let (mut world, lost) = restored(
        |_| {},
        |it| {
            let mut keys = policy(&json!({}));
            keys["command"] = json!("newer");
            it.deploy(&keys);
        },
    );
    world.register(&lost, 0, true);
    (1..3).for_each(|number| world.rejoin(&lost, number));
    world.replace("db-0", false).unwrap();
    world.reconcile(0);
    world.settle();
    assert_eq!(states(&world), [Trashed]);
    assert!(!world.reserved(0).contains('!'));

    let name = lost.agent(&agent(0)).unwrap().tasks.keys().next().unwrap().clone();
    let (latest, reason) = (TaskState::Killed, StatusReason::Reconciliation);
    let status = master_status(name.task_id, latest, reason, String::new(), world.now);
    let updates = vec![StatusUpdate { framework_id: name.framework_id, status, latest }];
    world.apply(CommandKind::UpdateTasks { agent_id: agent(0), updates, exited: Vec::new() });
    world.finish(false).unwrap();
    assert_eq!((world.runs_on().len(), states(&world)), (1, vec![Trashed, Current]));
    assert!(world.reserved(0).contains("db-0-data:64!"));
}

#[test]
fn replacement_does_not_bring_back_an_older_copy() {
    let restore: Steps = |it| {
        it.start_job(RESTORE).unwrap();
        it.complete_jobs();
    };
    for before in [restore, |it| it.relocate(1)] {
        let (mut world, lost) = restored(before, |_| {});
        (0..3).for_each(|number| world.rejoin(&lost, number));
        world.replace("db-0", false).unwrap();
        world.settle();
        assert_eq!(world.state.restore_conflicts(), []);
        assert_eq!(states(&world), [Trashed, Trashed]);
        world.finish(false).unwrap();
        assert_eq!((world.runs_on().len(), states(&world).len()), (1, 3));
    }
}

#[test]
fn launch_in_flight_is_dropped_if_its_volume_was_given_up() {
    let (mut world, lost) = restored(|_| {}, |_| {});
    (0..3).for_each(|number| world.rejoin(&lost, number));
    world.finish(false).unwrap();
    let launch = (0..60).find_map(|_| {
        world.now = world.now + Duration::from_secs(1);
        world.plan().accepts.pop()
    });
    world.replace("db-0", true).unwrap();
    world.accept(launch.unwrap());
    assert!(world.state.agents().all(|it| it.used.is_empty()));
}
