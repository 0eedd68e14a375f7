//! Rounds of backups, and the choice of a backup for a restore and for `keep`.

use std::cell::RefCell;

use agent_protocol::backup::{BackupWork, FoundRepository, Snapshot, WorkKind, WorkStatus};
use agent_protocol::transfer::JobId;
use master_leader::state::command::backup::{BackupCommand, JobAction, JobRequest, Unusable};
use master_leader::state::services::secrets::{Encrypted, SecretCommand, SecretId};

use super::world::backups::{
    RECOVER, RESTORE, cluster_at, damage, fail, policy, snapshot, succeed,
};
use super::*;

type Answer = fn(&BackupWork) -> WorkStatus;

/// The answers for a backup that only its own agent can read.
const UNREADABLE: &[Answer] = &[succeed, fail, fail, succeed, succeed];

fn deployed_at(level: u32, instances: u32, backup: &Value) -> World {
    let (mut world, mut keys) = (cluster_at(level), policy(backup));
    (keys["instances"], keys["ready"]) = (json!(instances), json!({"tcp": "main"}));
    world.deploy(&keys);
    world
}

fn deployed(instances: u32, backup: &Value) -> World {
    deployed_at(master_leader::state::LEVEL, instances, backup)
}

fn back_up(world: &mut World, index: u32, answers: &[Answer]) {
    world.start_job(JobAction::Backup(index)).unwrap();
    answers.iter().for_each(|it| drop(world.work(it)));
    world.now = world.now + Duration::from_secs(1);
}

fn back_up_each(world: &mut World, indexes: &[u32]) {
    indexes.iter().for_each(|it| back_up(world, *it, &[succeed, succeed, succeed]));
}

fn all_from(backup: Option<u64>) -> JobAction {
    JobAction::RestoreService { backup: backup.map(JobId), recovers: false }
}

/// Returns the backups that a request would use.
fn chosen(world: &mut World, action: JobAction) -> Vec<u64> {
    let before = world.state.clone();
    world.start_job(action).unwrap();
    let after = std::mem::replace(&mut world.state, before);
    after.running_jobs().map(|it| it.backup.as_ref().unwrap().id.0).collect()
}

/// Returns the round of each backup, by instance.
fn rounds(world: &World) -> Vec<Vec<u64>> {
    let all = world.state.catalogs();
    all.map(|it| it.backups().map(|it| it.round().unwrap().id).collect()).collect()
}

#[test]
fn any_id_of_a_round_selects_it() {
    let mut world = deployed(3, &json!({}));
    back_up_each(&mut world, &[1, 0, 1, 2, 0, 1, 2]);
    for round in [[2, 3, 4], [5, 6, 7]] {
        for id in round {
            assert_eq!(chosen(&mut world, all_from(Some(id))), round);
        }
    }
    assert_eq!(chosen(&mut world, all_from(None)), [5, 6, 7]);
}

#[test]
fn an_instance_that_a_round_lacks_gets_nothing_of_a_later_one() {
    let mut world = deployed(3, &json!({}));
    for indexes in [&[0, 1, 2][..], &[0, 1], &[2]] {
        world.pass_minutes(2);
        back_up_each(&mut world, indexes);
    }
    assert_eq!(chosen(&mut world, all_from(Some(4))), [4, 5, 3]);
    world.pass_minutes(2);
    back_up_each(&mut world, &[0, 1, 0, 1, 2]);
    assert_eq!(chosen(&mut world, all_from(Some(8))), [7, 8, 6]);
}

#[test]
fn backups_of_an_earlier_level_are_matched_by_time() {
    let mut world = deployed_at(level::BACKUP_PROOFS, 3, &json!({}));
    back_up_each(&mut world, &[0, 1, 2]);
    world.pass_minutes(60);
    back_up_each(&mut world, &[1, 0, 2]);
    assert_eq!(chosen(&mut world, all_from(Some(4))), [1, 4, 3], "as in the logs of 0.4.0");
    world.apply(CommandKind::RaiseLevel { level: level::ONE_VIEW });
    assert_eq!(chosen(&mut world, all_from(Some(4))), [5, 4, 6]);
    assert_eq!(chosen(&mut world, all_from(Some(1))), [1, 2, 3]);
}

#[test]
fn only_an_abandoned_backup_selects_others() {
    let mut world = deployed(2, &json!({}));
    back_up_each(&mut world, &[0, 1, 0, 1]);
    world.start_job(all_from(Some(1))).unwrap();
    (0..3).for_each(|_| world.complete_jobs());
    back_up_each(&mut world, &[0]);
    assert_eq!(chosen(&mut world, all_from(Some(7))), [7, 2]);
    assert_eq!(chosen(&mut world, all_from(Some(3))), [3, 4]);
}

#[test]
fn a_scheduled_run_takes_all_instances_and_a_retry_only_its_own() {
    let mut world = deployed(2, &json!({"every": "1h"}));
    for minutes in [0, 60, 5, 55, 5] {
        world.pass_minutes(minutes);
        for _ in 0..4 {
            world.work(|it| if it.job == 2 { fail(it) } else { succeed(it) });
        }
    }
    assert_eq!(rounds(&world), [[1, 4], [3, 4]]);
}

#[test]
fn an_instance_that_starts_late_begins_no_further_run() {
    let mut world = deployed(3, &json!({"every": "1h"}));
    // Each step starts at most two backups.
    for minutes in [0, 0, 60, 10, 10, 10, 10] {
        world.pass_minutes(minutes);
        world.work(succeed);
    }
    assert_eq!(rounds(&world), [[1], [1], [1]]);
}

#[test]
fn keep_leaves_the_last_good_round_whole() {
    let mut world = deployed(2, &json!({"keep": {"last": 1}}));
    back_up_each(&mut world, &[0, 1, 0, 0]);
    back_up(&mut world, 1, UNREADABLE);
    assert_eq!(rounds(&world), [[1, 4], [1, 4]]);
    for named in [None, Some(4)] {
        assert_eq!(chosen(&mut world, all_from(named)), [4, 2]);
    }
    back_up_each(&mut world, &[0, 1, 0]);
    assert_eq!(rounds(&world), [vec![6, 8], vec![6]]);
}

#[test]
fn a_scan_finds_the_rounds() {
    let (mut old, found) = (deployed(2, &json!({})), RefCell::new(Vec::new()));
    for index in [0, 1, 0, 1] {
        old.start_job(JobAction::Backup(index)).unwrap();
        old.work(|work| {
            let WorkKind::Backup(it) = work.kind.clone() else { panic!("{work}") };
            found.borrow_mut().push(FoundRepository {
                path: format!("{}.{}", work.repository.path, work.job),
                instance: it.instance,
                manifest: it.manifest,
                snapshots: vec![Snapshot { origin: it.origin, ..snapshot(work.job) }],
            });
            succeed(work)
        });
        old.work(succeed);
    }
    let repository = &old.state.find_backup(JobId(1)).unwrap().repository;
    for (level, expected) in [(level::ONE_VIEW, &[1, 3, 1, 3][..]), (level::BACKUP_PROOFS, &[])] {
        let (mut world, repository) = (cluster_at(level), repository.clone());
        world.start_job(JobAction::Scan { repository, agent_id: None }).unwrap();
        world.work(|_| WorkStatus::Scanned(found.borrow().clone()));
        let all = world.state.catalogs().flat_map(|it| it.backups());
        assert_eq!(Vec::from_iter(all.filter_map(|it| Some(it.round()?.id))), expected);
    }
}

#[test]
fn a_restore_after_a_scale_up_names_the_size() {
    let mut world = deployed(2, &json!({}));
    back_up_each(&mut world, &[0]);
    world.refuses_job(all_from(None), "db-1 has no backup");
    back_up_each(&mut world, &[1]);
    world.events_after(ServiceAction::Scale { instances: 3 });
    world.refuses_job(all_from(None), "`holdfast service scale db 2`");
    back_up_each(&mut world, &[0, 1, 2]);
    world.refuses_job(all_from(Some(1)), "`holdfast service scale db 2`");
    world.events_after(ServiceAction::Scale { instances: 2 });
    assert_eq!(chosen(&mut world, all_from(Some(1))), [1, 2]);
}

#[test]
fn a_restore_takes_the_newest_usable_backup() {
    let (good, damaged): (&[Answer], &[Answer]) = (&[succeed, succeed], &[succeed, damage]);
    for (level, backups, expected) in [
        (level::ONE_VIEW, [good, good], Some(2)),
        (level::ONE_VIEW, [good, UNREADABLE], Some(1)),
        (level::ONE_VIEW, [good, damaged], Some(1)),
        (level::ONE_VIEW, [UNREADABLE, UNREADABLE], Some(2)),
        (level::ONE_VIEW, [damaged, damaged], None),
        (level::BACKUP_PROOFS, [good, damaged], Some(2)),
    ] {
        let mut world = deployed_at(level, 1, &json!({}));
        backups.iter().for_each(|it| back_up(&mut world, 0, it));
        match expected {
            Some(id) => assert_eq!(chosen(&mut world, RESTORE), [id]),
            None => world.refuses_job(RESTORE, "are damaged"),
        }
    }
}

#[test]
fn an_unproven_backup_is_used_until_a_recovery_fails_on_it() {
    let mut world = deployed(1, &json!({}));
    world.back_up();
    world.disconnected.extend([agent(1), agent(2)]);
    world.back_up();
    assert_eq!(chosen(&mut world, RESTORE), [2]);
    world.disconnected = [agent(0)].into();
    for snapshot in ["restore a2", "restore a1", "restore a1"] {
        world.start_job(RECOVER).unwrap();
        assert!(world.work(fail)[0].contains(snapshot));
        world.settle();
    }
}

#[test]
fn a_replacement_spares_the_last_backup_of_each_quality() {
    let mut world = deployed(1, &json!({}));
    for unready in [vec![], vec!["db-0"]] {
        world.unready = unready;
        world.settle();
        back_up_each(&mut world, &[0, 0]);
        (0..2).for_each(|_| back_up(&mut world, 0, UNREADABLE));
    }
    world.replace("db-0", false).unwrap();
    let all = world.state.catalogs().flat_map(|it| it.backups());
    let spared = all.filter(|it| it.is_spared && it.framework_id.is_some());
    assert_eq!(Vec::from_iter(spared.map(|it| it.id.0)), [2, 4, 6, 8]);
}

#[test]
fn an_agent_that_hangs_is_no_target_but_is_not_lost() {
    let mut world = deployed(1, &json!({}));
    world.back_up();
    let mut recover = |home| {
        let (service, role) = ("db".to_owned(), Role::parse("data").unwrap());
        let unusable = [(agent(0), home), (agent(1), Unusable::Stalled)].into();
        let request =
            JobRequest { service, role, action: RECOVER, unusable, disks: BTreeMap::new() };
        world.try_apply(CommandKind::Backup(BackupCommand::Start(Box::new(request))))
    };
    assert!(recover(Unusable::Stalled).unwrap_err().contains("has lost no agent"));
    recover(Unusable::Disconnected).unwrap();
    assert_eq!(world.work(succeed), ["c-S2: restore a1 from /backups/db/db-0"]);
}

#[test]
fn a_rekey_changes_the_secret_when_it_succeeds() {
    for (answer, expected) in [(succeed as Answer, "new"), (fail, "value")] {
        let mut world = deployed(1, &json!({}));
        world.back_up();
        world.set_secret("data", "next", "new").unwrap();
        let [fingerprint, bytes] = ["k1new", "new"].map(|it| it.as_bytes().into());
        let change = SecretCommand::Set {
            id: SecretId::new(&Role::parse("data").unwrap(), "key"),
            value: Encrypted { key_id: "k1".to_owned(), fingerprint, bytes },
            fingerprints: Vec::new(),
            is_text: true,
        };
        world.start_job(JobAction::ChangePassword("next".to_owned(), change.into())).unwrap();
        // The masters' key is rotated while the job runs.
        let values = world.state.encrypted_values().map(|(id, old)| {
            let new = Encrypted { key_id: "k2".to_owned(), ..old.clone() };
            (id.clone(), old.fingerprint.clone(), new)
        });
        let rotation = SecretCommand::Rekey(values.collect());
        world.apply(CommandKind::Secret(rotation.into()));
        world.start_job(JobAction::Backup(0)).unwrap();
        world.has_probes = true;
        world.work(answer);
        world.work(|_| WorkStatus::Running);
        let delivered = world.state.secrets_of_job(&agent(0), JobId(3)).unwrap();
        assert_eq!(delivered[0].value.bytes.as_bytes(), expected.as_bytes());
        assert_eq!(delivered[0].value.key_id, "k2");
    }
}
