//! Probes of targets, proofs and origins of backups, and the data of a start.

use std::cell::RefCell;

use agent_protocol::backup::{
    BackupWork, Capture, FoundRepository, Snapshot, WorkKind, WorkStatus,
};
use agent_protocol::transfer::JobId;
use master_leader::state::command::backup::{BackupCommand, JobAction, JobError};
use master_leader::state::jobs::backups::{Catalog, Purpose};

use super::world::backups::{RESTORE, cluster, damage, fail, policy, snapshot, succeed};
use super::*;

const BACK_UP: JobAction = JobAction::Backup(0);
const ALL: JobAction = JobAction::RestoreService { backup: None, recovers: false };

fn deployed(keys: &Value) -> World {
    let mut world = cluster();
    world.deploy(keys);
    world
}

/// Returns a cluster with a backup of each of three members.
fn members(is_replicated: bool) -> World {
    let mut keys = policy(&json!({}));
    (keys["instances"], keys["replicated"]) = (json!(3), json!(is_replicated));
    let mut world = deployed(&keys);
    (0..3).for_each(|index| world.start_job(JobAction::Backup(index)).unwrap());
    (0..2).for_each(|_| drop(world.work(succeed)));
    world
}

impl World {
    fn first_catalog(&self) -> &Catalog {
        self.state.catalogs().find(|it| it.definition.name == "db").unwrap()
    }

    fn proven(&self) -> Option<u64> {
        self.first_catalog().choose(Purpose::Proven).map(|it| it.id.0)
    }

    fn next_start(&self, service: &str, index: u32) -> String {
        let service = self.state.service(service).unwrap();
        format!("{} {}", service.start_reason(index).as_str(), service.data_state(index).as_str())
    }

    /// Takes a backup, and returns what its snapshot records.
    fn capture(&mut self) -> Capture {
        let seen = RefCell::new(None);
        self.start_job(BACK_UP).unwrap();
        self.work(|work| {
            let WorkKind::Backup(capture) = &work.kind else { panic!("{work}") };
            seen.replace(Some(capture.clone()));
            succeed(work)
        });
        self.work(succeed);
        seen.take().unwrap()
    }

    /// Scans a target with one snapshot for each capture. The agents' clocks run backwards.
    fn scan(&mut self, captures: &[&Capture]) {
        let found = captures.iter().zip(0..).map(|(it, number)| FoundRepository {
            path: format!("db/db-0.{}", 90 + number),
            instance: it.instance.clone(),
            manifest: it.manifest.clone(),
            snapshots: vec![Snapshot { origin: it.origin.clone(), ..snapshot(99 - number) }],
        });
        let manifest: master_leader::state::jobs::backups::Manifest =
            serde_json::from_str(&captures[0].manifest).unwrap();
        let repository = manifest.definition.backup.unwrap().repository("db".to_owned());
        self.start_job(JobAction::Scan { repository, agent_id: None }).unwrap();
        self.work(|_| WorkStatus::Scanned(found.clone().collect()));
    }
}

/// Returns a capture of another cluster that continues this one.
fn continued(capture: &Capture, cluster: &str) -> Capture {
    let mut next = capture.clone();
    let origin = next.origin.as_mut().unwrap();
    origin.parents =
        [(std::mem::replace(&mut origin.cluster, cluster.into()), origin.generation)].into();
    origin.generation += 1_000;
    next
}

#[test]
fn a_backup_is_proven_by_the_first_other_agent_that_can_read_it() {
    let mut world = deployed(&policy(&json!({})));
    world.start_job(BACK_UP).unwrap();
    world.work(succeed);
    assert_eq!((world.listed(), world.proven()), (vec![1], None));
    assert_eq!(world.work(fail), ["c-S1: check a1 in /backups/db/db-0"]);
    assert_eq!(world.work(succeed), ["c-S2: check a1 in /backups/db/db-0"]);
    assert_eq!(world.proven(), Some(1));
    assert_eq!(world.back_up()[1], "c-S2: check a2 in /backups/db/db-0");
    world.start_job(JobAction::Verify(JobId(1))).unwrap();
    assert_eq!(world.work(succeed), ["c-S2: verify a1 in /backups/db/db-0"]);

    world.disconnected.extend([agent(1), agent(2)]);
    assert_eq!(world.back_up()[1], "c-S0: check a4 in /backups/db/db-0");
    assert_eq!(world.proven(), Some(2));
}

#[test]
fn backups_that_only_their_own_agent_can_read_displace_no_proven_one() {
    let mut world = deployed(&policy(&json!({"keep": {"last": 2}})));
    (0..2).for_each(|_| drop(world.back_up()));
    for _ in 0..3 {
        world.start_job(BACK_UP).unwrap();
        for answer in [succeed, fail, fail, succeed, succeed] {
            world.work(answer);
        }
    }
    world.expect_job(5, "FINISHED");
    assert_eq!((world.listed(), world.proven()), (vec![1, 2, 4, 5], Some(2)));
}

#[test]
fn damage_fails_the_backup_and_the_next_one_starts_a_new_repository() {
    let mut world = deployed(&policy(&json!({"keep": {"last": 1}})));
    world.back_up();
    world.start_job(BACK_UP).unwrap();
    world.work(succeed);
    world.work(damage);
    world.expect_job(2, "FAILED: a pack is missing");
    assert_eq!((world.listed(), world.proven()), (vec![1, 2], None));
    assert_eq!(world.back_up()[0], "c-S0: back up db-0 to /backups/db/db-0.2");
    assert_eq!((world.listed(), world.first_catalog().damaged().count()), (vec![3], 0));

    world.start_job(RESTORE).unwrap();
    world.work(damage);
    assert_eq!((world.proven(), world.first_catalog().damaged().count()), (None, 1));
}

#[test]
fn keep_spares_the_last_backup_of_a_healthy_instance() {
    let mut world = deployed(&policy(&json!({"keep": {"last": 1}})));
    world.pass_minutes(1);
    world.back_up();
    world.request(ServiceAction::Suspend { instance: None, is_forced: false }).unwrap();
    world.settle();
    (0..2).for_each(|_| drop(world.back_up()));
    assert_eq!(world.listed(), [1, 3]);
}

#[test]
fn a_target_is_probed_when_its_inputs_change_and_until_it_works() {
    let mut world = deployed(&policy(&json!({})));
    world.has_probes = true;
    let has_failed = |world: &World| world.first_catalog().target_error().is_some();
    assert_eq!(world.work(succeed), ["c-S0: probe /backups/db/db-0"]);
    assert!(world.work(fail).is_empty());
    world.back_up();

    world.set_secret("data", "key", "other").unwrap();
    assert_eq!((world.work(fail).len(), has_failed(&world), world.proven()), (1, true, None));
    assert!(world.work(succeed).is_empty());
    world.pass_minutes(1);
    assert_eq!(
        (world.work(succeed).len(), has_failed(&world), world.proven()),
        (1, false, Some(1))
    );

    world.start_job(BACK_UP).unwrap();
    world.work(fail);
    assert_eq!(world.work(succeed), ["c-S0: probe /backups/db/db-0"]);
    world.relocate(1);
    assert_eq!(world.work(succeed), ["c-S1: probe /backups/db/db-0"]);
    world.pass_minutes(60);
    assert_eq!(world.work(succeed).len(), 1);
    let (instance, error) = ("db-0".to_owned(), Some(Box::new(JobError::NoAgent)));
    world.apply(CommandKind::Backup(BackupCommand::Probed { instance, work: (1, 1), error }));
    assert!(!has_failed(&world), "an outdated result counts");
}

#[test]
fn verify_every_reads_the_newest_backup() {
    let mut world = deployed(&policy(&json!({"verify_every": "2h"})));
    assert_eq!(world.back_up()[2], "c-S1: verify a1 in /backups/db/db-0");
    world.pass_minutes(119);
    assert_eq!(world.back_up().len(), 2);
    world.pass_minutes(1);
    assert_eq!(world.work(succeed), ["c-S1: verify a3 in /backups/db/db-0"]);
}

#[test]
fn two_lines_of_descent_need_a_choice() {
    let mut production = deployed(&policy(&json!({"every": "1h"})));
    let (first, second) = (production.capture(), production.capture());
    let [first, second] = [first, second].map(|mut it| {
        let origin = it.origin.as_mut().unwrap();
        (origin.cluster, origin.parents) = ("production".to_owned(), [].into());
        it
    });
    for (captures, chosen) in [
        (vec![first.clone(), second.clone()], Some("a98")),
        (vec![second.clone(), first.clone(), continued(&second, "next")], Some("a97")),
        (vec![first.clone(), continued(&first, "rehearsal"), second.clone()], None),
    ] {
        let mut world = cluster();
        world.scan(&Vec::from_iter(&captures));
        let Some(chosen) = chosen else {
            world.refuses_job(world.clone_as("db"), "several clusters, whose newest are 3 and 4");
            continue;
        };
        world.start_job(world.clone_as("db")).unwrap();
        assert!(world.work(succeed)[0].contains(chosen));
        assert_eq!(world.next_start("db", 0), "restart restored");
        for _ in 0..3 {
            world.settle();
            world.pass_minutes(60);
            assert!(world.work(succeed).is_empty(), "a rehearsal backs up by itself");
        }
        let own = world.capture().origin.unwrap();
        assert!(captures.iter().all(|it| own.follows(it.origin.as_ref().unwrap())));
        world.pass_minutes(60);
        assert_eq!(world.work(succeed).len(), 1);
    }
}

#[test]
fn a_damaged_or_emptied_repository_hides_no_other() {
    let mut world = deployed(&policy(&json!({})));
    let (first, second) = (world.capture(), world.capture());
    let damaged = Capture { manifest: String::new(), ..first };
    world.scan(&[&second, &damaged]);
    assert_eq!(world.listed(), [1, 2, 4, 5]);
    assert_eq!(world.proven(), None, "the scan has not found their repository");
}

#[test]
fn a_rehearsal_of_the_newest_backup_does_not_replace_it() {
    let mut world = deployed(&policy(&json!({})));
    let own = world.capture();
    world.scan(&[&continued(&own, "rehearsal")]);
    world.refuses_job(RESTORE, "whose newest are 1 and 3");
    let delete = |id, is_forced| JobAction::Delete {
        backups: [JobId(id)].into(),
        keeps_data: false,
        is_forced,
    };
    world.refuses_job(JobAction::Rekey("key".to_owned()), "another cluster may be using");
    world.refuses_job(delete(3, false), "another cluster has stored backup 3");
    world.start_job(delete(3, true)).unwrap();
    assert_eq!(world.work(succeed), ["c-S0: forget a99 in /backups/db/db-0.90"]);
    world.start_job(RESTORE).unwrap();
    world.refuses_job(delete(1, false), "uses");
    assert_eq!(world.work(succeed), ["c-S0: restore a1 from /backups/db/db-0"]);
}

#[test]
fn members_go_back_together_or_not_at_all() {
    let mut world = members(true);
    world.refuses_job(RESTORE, "service replace db-0");
    let tasks = |world: &World| {
        let all = world.state.live_tasks(world.state.service("db").unwrap()).into_values();
        Vec::from_iter(all.filter(|it| it.kill.is_none()).map(|it| it.task_id.clone()))
    };
    let before = tasks(&world);
    world.start_job(ALL).unwrap();
    world.work(|it| if it.job == 6 { WorkStatus::Running } else { succeed(it) });
    world.settle();
    world.expect_job(4, "FILLED");
    world.work(fail);
    world.work(succeed);
    world.expect_job(4, "FAILED: the job of another instance");
    assert_eq!(tasks(&world), before);

    world.settle();
    world.start_job(ALL).unwrap();
    while world.state.running_jobs().count() == 3 {
        world.work(succeed);
    }
    (7..10).for_each(|id| world.expect_job(id, "FINISHED"));
    (0..3).for_each(|index| assert_eq!(world.next_start("db", index), "bootstrap restored"));

    world.settle();
    world.start_job(ALL).unwrap();
    world.request(ServiceAction::Scale { instances: 4 }).unwrap();
    world.expect_job(10, "the service was scaled");

    world.disconnected.insert(agent(2));
    world.refuses_job(ALL, "holdfast service recover db");
}

#[test]
fn a_clone_that_may_reach_its_original_is_created_stopped() {
    let single = |env: Value| {
        let mut keys = policy(&json!({}));
        keys["env"] = env;
        let mut world = deployed(&keys);
        assert_eq!(world.next_start("db", 0), "bootstrap empty");
        world.back_up();
        world
    };
    for (mut world, reason, start) in [
        (single(json!({})), None, "restart cloned"),
        (single(json!({"WAL": "/backups/wal"})), Some("archive"), "restart cloned"),
        (single(json!({"KEY": {"secret": "key"}})), Some("archive"), "restart cloned"),
        (single(json!({"PEER": "db-0.db.holdfast"})), Some("members"), "restart cloned"),
        (members(false), Some("members"), "restart cloned"),
        (members(true), Some("members"), "bootstrap cloned"),
    ] {
        world.start_job(world.clone_as("copy")).unwrap();
        world.work(succeed);
        let copy = world.state.service("copy").unwrap();
        assert_eq!(copy.is_stopped(0), reason.is_some());
        assert!(copy.clone_warning().unwrap_or_default().contains(reason.unwrap_or_default()));
        assert_eq!(world.next_start("copy", 0), start);
    }
}

#[test]
fn a_new_password_goes_to_every_repository_of_the_secret() {
    let mut world = members(false);
    world.refuses_job(JobAction::Rekey("new".to_owned()), "has no secret 'new'");
    world.set_secret("data", "new", "value").unwrap();
    world.start_job(JobAction::Rekey("new".to_owned())).unwrap();
    world.start_job(BACK_UP).unwrap();
    world.has_probes = true;
    let lines = world.work(|work: &BackupWork| {
        if let WorkKind::Rekey { repositories, .. } = &work.kind {
            assert_eq!(repositories.len(), 3);
        }
        WorkStatus::Done
    });
    assert_eq!(lines[0], "c-S0: change the password of /backups/db");
    assert!(lines[1..].iter().all(|it| it.contains("probe")), "{lines:?}");
}
