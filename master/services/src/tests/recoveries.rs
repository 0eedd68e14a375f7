//! The jobs that switch an instance to other volumes: restores, recoveries and clones.

use agent_protocol::backup::WorkStatus;
use agent_protocol::disk::FailedDisk;
use agent_protocol::transfer::JobId;
use master_leader::state::command::backup::{
    BackupCommand, DataSource, JobAction, PassOutcome, RestoreRequest,
};
use master_leader::state::command::restore::RestoreCommand;
use master_leader::state::services::definition::Definition;
use resources::resource::value::Scalar;

use super::world::backups::{
    KEEP_RETURNED, NEWEST, RECOVER, RESTORE, backed_up, fail, policy, succeed,
};
use super::*;

fn keys(changes: &Value) -> Value {
    let mut keys = policy(&json!({}));
    keys.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    keys
}

/// Returns a backed-up instance.
pub(super) fn current() -> World {
    backed_up(&keys(&json!({})))
}

impl World {
    pub(super) fn clone_as(&self, name: &str) -> JobAction {
        let stored =
            self.state.backed_up_definition(&Role::parse("data").unwrap(), "db", None).unwrap();
        let definition = Box::new(Definition { name: name.to_owned(), ..stored });
        JobAction::Clone { definition, backup: None }
    }

    /// Lists all volumes, with `*` after one in use, `!` if in the trash and `?` if superseded.
    fn copies(&self) -> String {
        let all = self.state.agents().flat_map(|agent| {
            agent.total.volumes().map(move |volume| {
                let marks = [
                    agent.used.contains_one(volume).then_some('*'),
                    agent.trashed().any(|it| it == volume).then_some('!'),
                    agent.superseded().any(|(_, it)| it == volume).then_some('?'),
                ];
                let marks: String = marks.into_iter().flatten().collect();
                format!("{}/{}{marks}", agent.id, volume.volume_id().unwrap())
            })
        });
        Vec::from_iter(all.collect::<BTreeSet<_>>()).join(" ")
    }

    fn guard_first_volume(&mut self, action: SafeguardAction) {
        let all = self.state.agent(&agent(0)).unwrap().total.volumes();
        let volumes = all.min_by_key(|it| it.volume_id()).into_iter().cloned().collect();
        self.apply(CommandKind::Safeguard { agent_id: agent(0), volumes, action });
    }
}

#[test]
fn restore_stops_the_instance_only_once_the_new_volumes_are_full() {
    for (target, expected) in [
        (None, "c-S0/db-0-data! c-S0/db-0-data.2*"),
        (Some(agent(2)), "c-S0/db-0-data! c-S2/db-0-data*"),
    ] {
        let mut world = current();
        let (task, ports) = (world.each("task_id"), world.each("ports"));
        world.start_job(JobAction::Restore(RestoreRequest { target, ..NEWEST })).unwrap();
        world.work(|_| WorkStatus::Running);
        world.settle();
        assert_eq!(world.each("task_id"), task);
        world.refuses_job(RESTORE, "job 2 is replacing");
        world.complete_jobs();
        assert_eq!((world.copies().as_str(), world.each("ports")), (expected, ports));
        world.pass_minutes(24 * 60);
        assert_eq!(world.reclaim(), 1);
        world.settle();
        assert!(!world.reserved(0).contains("disk"), "{}", world.reserved(0));
    }
}

#[test]
fn restore_that_ends_early_leaves_instance_and_data_untouched() {
    type Step = fn(&mut World);
    let endings: [(Step, &str); 5] = [
        (|it| drop(it.work(fail)), "wrong password"),
        (|it| it.apply(CommandKind::Backup(BackupCommand::Cancel(JobId(2)))), "CANCELLED"),
        (|it| it.guard_first_volume(SafeguardAction::Protect), "is protected"),
        (|it| it.apply(CommandKind::Deactivate { agent_id: agent(0) }), "deactivated"),
        (
            |it| {
                (0..2).for_each(|instances| it.request(ServiceAction::Scale { instances }).unwrap())
            },
            "scaled away",
        ),
    ];
    for (end, reason) in endings {
        let mut world = current();
        let before = (world.each("task_id"), world.reserved(0));
        world.start_job(RESTORE).unwrap();
        end(&mut world);
        world.complete_jobs();
        world.expect_job(2, reason);
        assert_eq!((world.each("task_id"), world.reserved(0)), before, "{reason}");
    }
}

#[test]
fn replacement_and_deletion_take_precedence_and_an_update_waits() {
    let replace = ServiceAction::Replace { instance: "db-0".to_owned(), is_forced: false };
    for action in [replace, ServiceAction::Delete { deletes_volumes: true }] {
        let mut world = current();
        world.start_job(RESTORE).unwrap();
        world.request(action).unwrap();
        world.complete_jobs();
        world.expect_job(2, "FAILED");
        assert_eq!(world.reserved(0), "data/db-0-data:64!");
    }
    let mut world = current();
    let task = world.each("task_id");
    world.start_job(RESTORE).unwrap();
    world.deploy(&keys(&json!({"volumes": [{"name": "data", "size": 100}]})));
    assert_eq!(world.each("task_id"), task);
    world.complete_jobs();
    assert!(world.reserved(0).contains("db-0-data.2:100 data/db-0-data:64!"));
}

#[test]
fn restore_is_refused_without_room_or_with_other_volumes_or_during_a_move() {
    let mut world = current();
    let from = |source| JobAction::Restore(RestoreRequest { source, ..NEWEST });
    world.refuses_job(from(DataSource::Backup(JobId(9))), "no backup 9");
    world
        .refuses_job(JobAction::Restore(RestoreRequest { index: 1, ..NEWEST }), "no instance db-1");
    world.guard_first_volume(SafeguardAction::Protect);
    world.refuses_job(RESTORE, "db-0-data is protected");
    world.guard_first_volume(SafeguardAction::Unprotect);
    world.begin_move(1);
    world.refuses_job(RESTORE, "move 2 is moving");
    world.complete_move();
    world.deploy(&keys(&json!({"volumes": [{"name": "data", "size": 600}]})));
    world.refuses_job(RESTORE, "c-S1 has too little free");
    world.deploy(&keys(&json!({"volumes": [{"name": "renamed", "size": 64}]})));
    world.refuses_job(RESTORE, "no volume 'data'");
}

#[test]
fn restore_waits_for_the_budget_and_a_backup_does_not() {
    let mut world = backed_up(&keys(&json!({"instances": 2})));
    world.disconnected.insert(agent(1));
    world.back_up();
    assert_eq!(world.listed(), [1, 2]);
    world.start_job(RESTORE).unwrap();
    world.complete_jobs();
    assert!(world.reason(0).contains("its restore waits for the disruption budget"));
    let forced = RestoreRequest { overrides_budget: true, ..NEWEST };
    world.start_job(JobAction::Restore(forced)).unwrap();
    world.complete_jobs();
    assert!(world.copies().contains("db-0-data.2*"));
}

#[test]
fn stopped_instance_is_restored_and_stays_stopped() {
    let mut world = current();
    world.request(ServiceAction::Suspend { instance: None, is_forced: false }).unwrap();
    world.start_job(RESTORE).unwrap();
    world.complete_jobs();
    assert_eq!(world.copies(), "c-S0/db-0-data! c-S0/db-0-data.2");
}

#[test]
fn report_from_before_a_restart_of_the_agent_switches_nothing() {
    let mut world = current();
    world.start_job(RESTORE).unwrap();
    world.work(|_| WorkStatus::Running);
    world.reboot(0, false);
    for (boot_counter, phase) in [(1, "RUNNING"), (2, "FINISHED")] {
        let (job_id, outcome) = (JobId(2), Box::new(PassOutcome::Done));
        world.apply(CommandKind::Backup(BackupCommand::Report {
            job_id,
            readers: Vec::new(),
            pass: 1,
            boot_counter,
            outcome,
        }));
        world.expect_job(2, phase);
    }
}

#[test]
fn upload_replaces_only_its_volumes_and_expires() {
    let volumes = json!([{"name": "data", "size": 64}, {"name": "wal", "size": 64}]);
    let mut world = backed_up(&keys(&json!({"volumes": volumes})));
    let upload = |target| {
        let source = DataSource::Upload(["wal".to_owned()].into());
        JobAction::Restore(RestoreRequest { source, target, ..NEWEST })
    };
    let uploaded = |id| CommandKind::Backup(BackupCommand::Uploaded(JobId(id)));
    world.refuses_job(upload(Some(agent(1))), "lacks volume 'data'");
    world.start_job(upload(None)).unwrap();
    assert!(world.try_apply(uploaded(2)).is_err(), "the volume does not exist yet");
    world.pass_minutes(24 * 60);
    world.work(succeed);
    assert!(world.try_apply(uploaded(2)).unwrap_err().contains("within 24 hours"));
    world.start_job(upload(None)).unwrap();
    world.work(succeed);
    world.apply(uploaded(3));
    world.complete_jobs();
    assert_eq!(world.copies(), "c-S0/db-0-data* c-S0/db-0-wal! c-S0/db-0-wal.2*");
}

#[test]
fn recovery_needs_a_loss_and_a_confirmation_and_never_starts_empty() {
    let losses: [fn(&mut World); 3] = [
        |it| _ = it.disconnected.insert(agent(0)),
        |it| it.apply(CommandKind::MarkGone { agent_id: agent(0) }),
        |it| it.reboot(0, true),
    ];
    for lose in losses {
        let mut world = current();
        world.refuses_job(RECOVER, "has lost no agent or disk");
        lose(&mut world);
        world.outdated.insert(agent(1));
        world.settle();
        world.refuses_job(JobAction::Recover { restore: NEWEST, is_confirmed: false }, "--yes");
        world.start_job(RECOVER).unwrap();
        world.work(fail);
        world.settle();
        assert_eq!(world.reserved(1) + &world.reserved(2), "");
        // The agent that has failed would come last.
        let restore = RestoreRequest { target: Some(agent(2)), ..NEWEST };
        world.start_job(JobAction::Recover { restore, is_confirmed: true }).unwrap();
        world.settle();
        assert!(world.copies().ends_with("c-S2/db-0-data"));
        world.complete_jobs();
        assert!(world.copies().ends_with("c-S2/db-0-data*"), "{}", world.status());
        assert_eq!(world.back_up()[0], "c-S2: back up db-0 to /backups/db/db-0.3");
    }
}

#[test]
fn returned_volume_is_neither_used_nor_destroyed_until_an_operator_decides() {
    for (returns_early, decision, expected) in [
        (true, JobAction::KeepRecovered(0), "c-S0/db-0-data! c-S1/db-0-data*"),
        (false, KEEP_RETURNED, "c-S0/db-0-data* c-S1/db-0-data!"),
    ] {
        let mut world = current();
        world.start_job(JobAction::Backup(0)).unwrap();
        world.disconnected.insert(agent(0));
        world.refuses_job(RESTORE, "service recover db-0");
        world.start_job(RECOVER).unwrap();
        world.expect_job(2, "job 3 recovers");
        if !returns_early {
            world.complete_jobs();
            world.refuses_job(KEEP_RETURNED, "c-S0 is disconnected");
        }
        world.disconnected.clear();
        assert!(!world.runs_on().contains(&agent(0)));
        world.complete_jobs();
        world.pass_minutes(100 * 24 * 60);
        world.reclaim();
        // Cancelling the switch back must not discard the volume as it would a new one.
        world.start_job(KEEP_RETURNED).unwrap();
        world.apply(CommandKind::Backup(BackupCommand::Cancel(JobId(4))));
        assert_eq!(world.copies(), "c-S0/db-0-data? c-S1/db-0-data*");
        assert_eq!(world.reserved(0), "data/db-0-data:64");
        world.start_job(decision.clone()).unwrap();
        world.complete_jobs();
        assert_eq!(world.copies(), expected);
        world.refuses_job(decision, "no recovery has left");
        world.pass_minutes(24 * 60);
        world.reclaim();
        world.settle();
        assert_eq!(world.reserved(u32::from(!returns_early)), "");
    }
}

#[test]
fn recovery_keeps_spread_and_protection_and_is_exempt_from_quota() {
    let mut world = backed_up(&keys(&json!({"instances": 2, "placement": {"spread": "agent"}})));
    let quota = json!({"limits": {"disk": Scalar::from_milli(128_000)}});
    let rule = json!({"Quota": {"configs": [{"role": "data", "quota": quota}]}});
    world.apply(CommandKind::SetRule(serde_json::from_value(rule).unwrap()));
    world.refuses_job(RESTORE, "quota limit");
    world.guard_first_volume(SafeguardAction::Protect);
    world.disconnected.insert(agent(0));
    let restore = RestoreRequest { target: Some(agent(1)), ..NEWEST };
    world.refuses_job(JobAction::Recover { restore, is_confirmed: true }, "c-S1 cannot take");
    world.start_job(RECOVER).unwrap();
    world.complete_jobs();
    assert!(world.copies().ends_with("c-S2/db-0-data*"));
    assert!(world.replace("db-0", true).unwrap_err().contains("protected"));
    world.refuses_job(JobAction::KeepRecovered(0), "protected");
}

#[test]
fn failed_clone_waits_for_its_data_unless_it_is_replaced() {
    let remedies: [fn(&mut World) -> _; 2] =
        [|it| it.start_job(RESTORE), |it| it.replace("db-0", false)];
    for (remedy, home) in remedies.into_iter().zip([2, 1]) {
        let mut world = current();
        for deletes_volumes in [false, true] {
            world.refuses_job(world.clone_as("db"), "exists or still has volumes");
            world.request(ServiceAction::Delete { deletes_volumes }).unwrap();
            world.settle();
        }
        world.start_job(world.clone_as("db")).unwrap();
        world.work(fail);
        world.settle();
        assert_eq!(world.copies(), "c-S0/db-0-data!");
        assert!(world.reason(0).contains("its data was not restored"));
        remedy(&mut world).unwrap();
        world.complete_jobs();
        assert_eq!(world.copies(), format!("c-S0/db-0-data! c-S{home}/db-0-data*"));
    }
}

#[test]
fn clone_needs_a_backup_of_each_instance_and_spreads_them() {
    let mut world = backed_up(&keys(&json!({"instances": 2, "placement": {"spread": "agent"}})));
    world.refuses_job(world.clone_as("copy"), "db-1 has no backup");
    assert!(world.state.service("copy").is_none());
    world.start_job(JobAction::Backup(1)).unwrap();
    world.complete_jobs();
    world.start_job(world.clone_as("copy")).unwrap();
    let expected =
        ["c-S0: restore a2 from /backups/db/db-1", "c-S2: restore a1 from /backups/db/db-0"];
    assert_eq!(world.work(succeed), expected);
    assert_eq!(world.state.locate_instance("copy-0").unwrap().1, agent(2));
}

#[test]
fn restored_masters_never_fill_a_volume_again_that_has_been_switched_to() {
    let mut world = current();
    world.start_job(RESTORE).unwrap();
    world.work(|_| WorkStatus::Running);
    let older = world.state.clone();
    world.complete_jobs();
    let lost = world.restore(older);
    (0..3).for_each(|number| world.rejoin_unstamped(&lost, number));
    assert_eq!((world.work(succeed).len(), world.runs_on(), world.reclaim()), (0, vec![], 2));
    world.refuses_job(RESTORE, "restore of the masters");
    let volume = (Role::parse("data").unwrap(), "db-0-data.2".parse().unwrap());
    world.apply(CommandKind::Restore(RestoreCommand::Keep { agent_id: agent(0), volume }));
    world.finish(false).unwrap();
    world.settle();
    assert_eq!(world.copies(), "c-S0/db-0-data! c-S0/db-0-data.2*");
}

#[test]
fn recovery_skips_the_backups_of_data_that_was_given_up() {
    let recovered_from = |world: &mut World| {
        world.disconnected.insert(agent(0));
        world.start_job(RECOVER).unwrap();
        let id = world.state.running_jobs().next().unwrap().backup.as_ref().unwrap().id;
        world.complete_jobs();
        world.disconnected.clear();
        world.settle();
        id.0
    };
    for (restored, expected) in [(&[1][..], 1), (&[1, 2], 2)] {
        let mut world = current();
        world.back_up();
        for id in restored {
            let source = DataSource::Backup(JobId(*id));
            world.start_job(JobAction::Restore(RestoreRequest { source, ..NEWEST })).unwrap();
            world.complete_jobs();
        }
        assert_eq!(recovered_from(&mut world), expected);
        world.back_up();
        world.start_job(KEEP_RETURNED).unwrap();
        world.complete_jobs();
        assert_eq!(recovered_from(&mut world), expected);
    }

    let (mut world, source) = (current(), DataSource::Upload(["data".to_owned()].into()));
    world.start_job(JobAction::Restore(RestoreRequest { source, ..NEWEST })).unwrap();
    world.work(succeed);
    world.apply(CommandKind::Backup(BackupCommand::Uploaded(JobId(2))));
    world.complete_jobs();
    world.refuses_job(JobAction::Restore(NEWEST), "choose one with --backup");
    world.disconnected.insert(agent(0));
    world.refuses_job(RECOVER, "choose one with --backup");
    world.disconnected.clear();
    world.back_up();
    assert_eq!(recovered_from(&mut world), 3);
}

#[test]
fn restored_masters_need_no_choice_among_the_trash_of_a_deleted_service() {
    let mut world = current();
    world.start_job(JobAction::Restore(NEWEST)).unwrap();
    world.complete_jobs();
    world.request(ServiceAction::Delete { deletes_volumes: true }).unwrap();
    world.settle();
    let older = world.state.clone();
    // Orders after the backup put every volume of the agent in doubt.
    world.deploy(&json!({"volumes": []}));
    world.request(ServiceAction::Delete { deletes_volumes: true }).unwrap();
    world.settle();
    let lost = world.restore(older);
    (0..3).for_each(|number| world.rejoin(&lost, number));
    assert_eq!(world.finish(false), Ok(()));
}

#[test]
fn move_to_the_returned_machine_asks_for_the_choice_of_a_copy() {
    let mut world = current();
    world.recover_and_return();
    assert!(world.request_move(0).unwrap_err().contains("service recover db-0 --keep recovered"));
    world.start_job(JobAction::KeepRecovered(0)).unwrap();
    world.relocate(0);
    assert_eq!(world.copies(), "c-S0/db-0-data! c-S0/db-0-data.2* c-S1/db-0-data!");
}

#[test]
fn recovery_notices_that_the_lost_disk_is_back() {
    let mut world = current();
    let source =
        |it: &World| Some(it.state.intact_source(it.state.find_job(JobId(2))?)?.id.clone());
    world.reboot(0, true);
    world.start_job(RECOVER).unwrap();
    assert_eq!(source(&world), None);
    world.reboot(0, false);
    assert_eq!(source(&world), Some(agent(0)));
    world.apply(CommandKind::Backup(BackupCommand::Cancel(JobId(2))));
    assert_eq!((source(&world), world.runs_on()), (None, vec![agent(0)]));
}

#[test]
fn lack_of_disk_names_the_trash_only_if_that_would_make_room() {
    let sized = |size: u32| keys(&json!({"volumes": [{"name": "data", "size": size}]}));
    let (mut world, advice) = (current(), "volume destroy c-S0/data/db-0-data`");
    world.deploy(&sized(400));
    world.start_job(RESTORE).unwrap();
    world.complete_jobs();
    world.refuses_job(RESTORE, advice);
    world.deploy(&sized(600));
    world.refuses_job(RESTORE, "too little free for disk");
    world.relocate(1);
    world.deploy(&sized(700));
    assert!(world.request_move(0).unwrap_err().contains(advice));
}

#[test]
fn recovery_leaves_a_failed_disk_and_avoids_others() {
    let mut world = current();
    let disk = FailedDisk { root: None, path: "/w".to_owned(), error: "I/O error".to_owned() };
    for number in [0, 1] {
        let state = world.state.clone();
        world.register_with(&state, number, true, |it| {
            it.failed_disks = vec![disk.clone()];
            it.unavailable.extend(state.agent(&agent(number)).unwrap().total.volumes().cloned());
        });
    }
    world.start_job(RECOVER).unwrap();
    world.complete_jobs();
    assert_eq!(world.copies(), "c-S0/db-0-data? c-S2/db-0-data*");
}

#[test]
fn an_adopted_copy_is_used_only_if_its_instance_has_not_continued_elsewhere() {
    let cases: [fn(&mut World); 3] =
        [|_| (), |it| it.start_job(RECOVER).unwrap(), |it| it.replace("db-0", false).unwrap()];
    for (meanwhile, is_current) in cases.into_iter().zip([true, false, false]) {
        let mut world = current();
        let disk = world.state.clone();
        world.apply(CommandKind::MarkGone { agent_id: agent(0) });
        world.settle();
        meanwhile(&mut world);
        world.complete_jobs();
        world.apply(CommandKind::AdoptGone { agent_id: agent(0) });
        world.register(&disk, 0, false);
        world.settle();
        if !is_current {
            let copies = world.copies();
            assert!(copies.starts_with("c-S0/db-0-data? ") && copies.ends_with('*'), "{copies}");
            world.start_job(KEEP_RETURNED).unwrap();
            world.complete_jobs();
        }
        assert!(world.copies().starts_with("c-S0/db-0-data*"), "{}", world.copies());
    }
}
