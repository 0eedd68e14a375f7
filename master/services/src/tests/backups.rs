//! Backups, their schedule and their retention. Each step is that of a new leader.

use agent_protocol::backup::{
    BackupWork, FoundRepository, Repository, Snapshot, WorkKind, WorkStatus,
};
use agent_protocol::transfer::JobId;
use master_leader::jobs::backups::Coordinator;
use master_leader::state::command::backup::JobAction;
use master_leader::state::jobs::backups::Purpose;

use super::recoveries::current;
use super::world::backups::{
    RECOVER, RESTORE, backed_up, cluster, cluster_at, fail, policy, snapshot, succeed,
};
use super::*;

#[test]
fn schedule_waits_an_interval_and_retries_a_failure_sooner() {
    let mut world = cluster();
    world.deploy(&policy(&json!({"every": "1h"})));
    type Answer = fn(&BackupWork) -> WorkStatus;
    // The minutes since the last row, the answer, the backups begun, and whether a failure shows.
    let rows: [(u64, Answer, usize, bool); 7] = [
        (0, succeed, 0, false),
        (59, succeed, 0, false),
        (1, fail, 1, true),
        (4, succeed, 0, true),
        (1, succeed, 1, false),
        (59, succeed, 0, false),
        (1, succeed, 1, false),
    ];
    for (minutes, answer, begun, has_failed) in rows {
        world.pass_minutes(minutes);
        assert_eq!(world.work(answer).len(), begun, "at {}", world.now);
        world.work(succeed);
        assert_eq!(world.state.catalogs().next().unwrap().failure.is_some(), has_failed);
    }
    assert_eq!(world.listed(), [2, 3]);
}

#[test]
fn retention_spares_the_last_good_backup_and_those_in_use() {
    let mut world = backed_up(&policy(&json!({"keep": {"last": 1}})));
    world.start_job(JobAction::Backup(0)).unwrap();
    world.work(fail);
    assert_eq!((world.work(succeed).len(), world.listed()), (0, vec![1]));

    world.start_job(JobAction::Backup(0)).unwrap();
    world.start_job(JobAction::Verify(JobId(1))).unwrap();
    assert_eq!(world.work(succeed), ["c-S0: back up db-0 to /backups/db/db-0"]);
    world.work(succeed);
    assert_eq!(world.work(succeed), ["c-S1: verify a1 in /backups/db/db-0"]);
    assert_eq!(world.listed(), [1, 3]);

    // A removal that fails undoes no backup, and is repeated after the next one.
    world.start_job(JobAction::Backup(0)).unwrap();
    world.work(succeed);
    world.work(succeed);
    world.refuses_job(JobAction::Verify(JobId(3)), "no backup 3");
    world.work(fail);
    world.expect_job(5, "FINISHED");
    assert!(world.state.catalogs().all(|it| it.prune_error.is_some()));
    assert_eq!(world.back_up()[2], "c-S0: forget a5,a3,a1 in /backups/db/db-0");
    assert_eq!(world.listed(), [6]);
}

#[test]
fn damaged_backup_displaces_no_good_one() {
    let mut world = backed_up(&policy(&json!({"keep": {"last": 2}})));
    world.back_up();
    world.start_job(JobAction::Verify(JobId(2))).unwrap();
    (0..3).for_each(|_| drop(world.work(fail)));
    world.back_up();
    assert_eq!(world.listed(), [1, 2, 4]);
    world.back_up();
    world.start_job(JobAction::Verify(JobId(1))).unwrap();
    world.work(succeed);
    world.back_up();
    assert_eq!(world.listed(), [1, 2, 4, 5, 7], "the later ones may share the damage");
    world.start_job(JobAction::Verify(JobId(7))).unwrap();
    world.work(succeed);
    world.back_up();
    assert_eq!(world.listed(), [7, 9]);
}

#[test]
fn last_backup_before_a_replacement_stays() {
    let mut world = backed_up(&policy(&json!({"keep": {"last": 1}})));
    world
        .request(ServiceAction::Replace { instance: "db-0".to_owned(), is_forced: false })
        .unwrap();
    world.settle();
    world.back_up();
    world.back_up();
    assert_eq!(world.listed(), [1, 4]);
}

#[test]
fn new_service_of_the_same_name_removes_only_its_own_backups() {
    let keys = policy(&json!({"keep": {"last": 1}}));
    let mut world = backed_up(&keys);
    world.request(ServiceAction::Delete { deletes_volumes: true }).unwrap();
    world.settle();
    world.deploy(&keys);
    world.back_up();
    world.back_up();
    assert_eq!(world.listed(), [1, 3]);
}

#[test]
fn backup_starts_again_where_its_instance_has_moved() {
    let mut world = backed_up(&policy(&json!({})));
    (0..3).for_each(|_| world.start_job(JobAction::Backup(0)).unwrap());
    assert_eq!(world.state.running_jobs().count(), 2, "the last two requests share a job");
    world.relocate(1);
    assert_eq!(world.work(succeed), ["c-S1: back up db-0 to /backups/db/db-0"]);
    (0..2).for_each(|_| drop(world.work(succeed)));
    assert_eq!(world.listed(), [1, 2, 3]);
}

#[test]
fn job_fails_on_an_old_or_long_absent_agent_or_without_a_snapshot() {
    let (mut world, mut leader) = (backed_up(&policy(&json!({}))), Coordinator::default());
    world.start_job(JobAction::Backup(0)).unwrap();
    world.work(|_| WorkStatus::Done);
    world.disconnected.insert(agent(0));
    world.tick(&mut leader);
    world.expect_job(2, "RUNNING");
    world.pass_minutes(1);
    world.tick(&mut leader);
    world.expect_job(2, "FAILED: agent c-S0 is disconnected");

    world.disconnected.clear();
    world.start_job(JobAction::Backup(0)).unwrap();
    world.work(|_| WorkStatus::Stored(Snapshot { id: "latest".to_owned(), ..snapshot(3) }));
    world.expect_job(3, "malformed snapshot id");

    world.start_job(JobAction::Backup(0)).unwrap();
    world.outdated.insert(agent(0));
    assert!(world.work(succeed).is_empty());
    world.expect_job(4, "upgrade it first");
    assert_eq!(world.listed(), [1]);
}

#[test]
fn restored_masters_remove_nothing_until_finished_and_never_what_they_do_not_know() {
    let mut world = backed_up(&policy(&json!({"keep": {"last": 1}})));
    let older = world.state.clone();
    (0..3).for_each(|_| drop(world.back_up()));
    let lost = world.restore(older);
    world.refuses_job(JobAction::Backup(0), "restore of the masters");
    (0..3).for_each(|number| world.rejoin(&lost, number));
    assert_eq!(world.back_up().len(), 2);
    world.finish(false).unwrap();
    // Only the backup of a healthy instance displaces the first.
    world.settle();
    world.pass_minutes(1);
    assert_eq!(world.back_up()[2], "c-S0: forget a2,a1 in /backups/db/db-0");
}

#[test]
fn new_cluster_gets_the_service_from_its_newest_repository() {
    let mut old = backed_up(&policy(&json!({"keep": {"last": 1}})));
    old.start_job(JobAction::Backup(0)).unwrap();
    let (_, BackupWork { mut repository, kind, .. }) =
        old.tick(&mut Coordinator::default()).remove(0);
    let WorkKind::Backup(capture) = kind else { panic!("{kind:?}") };
    let found = |path: &str, job, manifest: &str| FoundRepository {
        path: path.to_owned(),
        instance: "db-0".to_owned(),
        manifest: manifest.to_owned(),
        snapshots: vec![snapshot(job)],
    };
    repository.target = "/mounted".to_owned();
    let (mut world, good) = (cluster(), &capture.manifest);
    let unknown = Repository { password: "other".to_owned(), ..repository.clone() };
    world.refuses_job(JobAction::Scan { repository: unknown, agent_id: None }, "secret");
    let both = vec![found("db/db-0.71", 72, good), found("db/db-0", 70, good)];
    let other_role = good.replace(r#""role":"data""#, r#""role":"web""#);
    for (id, all, result) in [
        (1, vec![], "no complete backup"),
        (2, vec![found("db/db-0", 70, "{")], "cannot be read"),
        (3, vec![found("db/db-0", 70, &other_role)], "belong to role web"),
        (4, both.clone(), "FINISHED"),
        (7, both, "FINISHED"),
    ] {
        world
            .start_job(JobAction::Scan { repository: repository.clone(), agent_id: None })
            .unwrap();
        world.work(|_| WorkStatus::Scanned(all.clone()));
        world.expect_job(id, result);
    }
    world.start_job(world.clone_as("db")).unwrap();
    assert_eq!(world.runs_on(), []);
    assert_eq!(world.work(succeed), ["c-S0: restore a72 from /mounted/db/db-0.71"]);
    assert_eq!(world.state.service("db").unwrap().start_reason(0).as_str(), "restart");
    assert_eq!(world.runs_on(), [agent(0)]);
    assert_eq!(world.back_up()[0], "c-S0: back up db-0 to /mounted/db/db-0.8");
    assert_eq!(world.listed(), [5, 6, 9]);

    // Backup 5 was captured at 70. Only a listing that covers that time shows that it is gone.
    for (captures, is_listed) in [(100..356, true), (355..356, false)] {
        let snapshots = captures.map(snapshot).collect();
        let all = vec![FoundRepository { snapshots, ..found("db/db-0", 0, good) }];
        let scan = JobAction::Scan { repository: repository.clone(), agent_id: None };
        world.start_job(scan).unwrap();
        world.work(|_| WorkStatus::Scanned(all.clone()));
        assert_eq!(world.listed().contains(&5), is_listed);
    }
    assert!(matches!(world.listed()[..], [6, 9, _]), "{:?}", world.listed());
}

#[test]
fn a_wrong_clock_changes_neither_the_order_nor_the_times_of_other_backups() {
    for (level, hours, kept) in [
        (level::BACKUP_TIMES, [10, 720, 11, 12, 13], &[11, 12, 13][..]),
        (level::BACKUP_TIMES, [9, 10, 720, 10, 10], &[9, 720, 10]),
        (level::BACKUP_TIMES, [10, 11, 12, 13, 1], &[12, 13, 1]),
        (level::BACKUP_JOBS, [10, 720, 11, 12, 13], &[10, 720]),
    ] {
        let mut world = cluster_at(level);
        world.deploy(&policy(&json!({"keep": {"hourly": 3}})));
        for (hour, id) in hours.into_iter().zip(1..) {
            world.wall = Some(Timestamp::default() + Duration::from_secs(3600 * hour));
            world.back_up();
            let catalog = world.state.catalogs().next().unwrap();
            assert_eq!(catalog.choose(Purpose::Current).unwrap().id, JobId(id));
        }
        let all = world.state.catalogs().flat_map(|it| it.backups());
        let found: Vec<u64> = all.map(|it| it.snapshot.captured_at_ms / 3_600_000).collect();
        assert_eq!(found, kept, "{hours:?} at level {level}");
    }
}

#[test]
fn restored_masters_scan_before_they_choose_the_newest_backup() {
    let mut world = current();
    let older = world.state.clone();
    world.start_job(JobAction::Backup(0)).unwrap();
    let (_, work) = world.tick(&mut Coordinator::default()).remove(0);
    let WorkKind::Backup(capture) = work.kind else { panic!("{work}") };
    let (path, instance, manifest) = (work.repository.path, capture.instance, capture.manifest);
    let found = FoundRepository { path, instance, manifest, snapshots: vec![snapshot(900_000)] };
    let lost = world.restore(older);
    (0..3).for_each(|number| world.rejoin(&lost, number));
    world.finish(false).unwrap();
    assert_eq!(world.work(|_| WorkStatus::Running), ["c-S0: scan /backups/db"]);

    // Another agent takes over, but its target lacks even the known backup.
    world.disconnected.insert(agent(0));
    assert_eq!(world.work(|_| WorkStatus::Scanned(Vec::new())), ["c-S1: scan /backups/db"]);
    for action in [RECOVER, RESTORE, world.clone_as("copy")] {
        world.refuses_job(action, "backup scan db");
    }
    assert!(world.work(fail).is_empty());
    world.pass_minutes(5);
    world.work(|_| WorkStatus::Scanned(vec![found.clone()]));
    assert_eq!(world.listed(), [5]);
    world.start_job(RECOVER).unwrap();
    assert_eq!(world.work(succeed), ["c-S1: restore a900000 from /backups/db/db-0"]);
}
