//! Tests the rebuild of a lost checkpoint. The test supplies the masters' record.

use std::collections::BTreeSet;
use std::fs;

use agent_protocol::message::AgentRecord;
use resources::types::id::Seq;

use super::harness::{Agent, DiskKind, Fixture, STARTED, one_line, snapshot_tree, temp_dir};
use super::live_agent::{Task, launch};
use crate::startup::rebuild::Rebuild;
use crate::startup::reinstall::Reinstall;
use crate::storage::failpoint;

/// Returns an agent with data in the volumes `a` and `b`, and the masters' record of it.
fn with_volumes(kind: DiskKind) -> (Fixture, AgentRecord) {
    let mut fixture = Fixture::new(kind);
    let mut agent = fixture.start();
    let orders = [fixture.reserve(500), fixture.create(&[("a", 8)]), fixture.create(&[("b", 8)])];
    agent.serve(&[orders.into()]);
    for id in ["a", "b"] {
        fs::write(fixture.directory(id).join("rows"), id).unwrap();
    }
    agent.register();
    let (registration, issued_seq) = (agent.registration().clone(), agent.applied());
    let total = agent.total().iter().cloned().collect();
    (fixture, AgentRecord { registration, total, issued_seq })
}

fn rebuild(fixture: &Fixture, record: &AgentRecord) -> Agent {
    let config = fixture.config(&[]);
    if let Some(rebuild) = Rebuild::begin(&config).unwrap() {
        assert_eq!(rebuild.checkpoint_id, record.registration.checkpoint_id);
        rebuild.finish(&config, record).unwrap();
    }
    fixture.start()
}

fn zero(fixture: &Fixture) {
    fs::write(fixture.checkpoint(), [0; 8_192]).unwrap();
}

fn rows(fixture: &Fixture, id: &str) -> String {
    fs::read_to_string(fixture.directory(id).join("rows")).unwrap()
}

#[test]
fn the_agent_keeps_its_identity_and_no_file_of_a_volume_changes() {
    let losses: [fn(&Fixture); 4] = [
        zero,
        |it| fs::remove_file(it.checkpoint()).unwrap(),
        |it| fs::remove_dir_all(it.work_dir().join("meta")).unwrap(),
        |it| {
            zero(it);
            fs::write(it.work_dir().join("meta/checkpoint_id"), [0; 33]).unwrap();
        },
    ];
    for lose in losses {
        let (fixture, record) = with_volumes(DiskKind::Root);
        let records = fixture.start().recovered.core.recorded_volumes();
        let before = snapshot_tree(&fixture.work_dir().join("volumes"));
        lose(&fixture);
        assert!(fixture.start_error(&[]).contains("--rebuild-checkpoint"));
        let mut agent = rebuild(&fixture, &record);
        agent.register();
        let mut expected = record.registration;
        expected.boot_counter += 1;
        expected.process_nonce = agent.registration().process_nonce;
        expected.settled.clear();
        assert_eq!(*agent.registration(), expected);
        assert_eq!(agent.recovered.core.recorded_volumes(), records);
        assert_eq!(snapshot_tree(&fixture.work_dir().join("volumes")), before);
    }
}

#[test]
fn a_rebuild_can_be_repeated_after_a_crash_at_any_step_and_keeps_every_old_file() {
    let (fixture, record) = with_volumes(DiskKind::Root);
    let mut passed = BTreeSet::new();
    for step in 1.. {
        fs::write(fixture.checkpoint(), format!("damage {step}")).unwrap();
        let first = failpoint::run(step, &mut passed, || (), || drop(rebuild(&fixture, &record)));
        let agent = rebuild(&fixture, &record);
        assert_eq!((agent.total().volumes().count(), agent.unavailable()), (2, Vec::new()));
        let kept = fixture.work_dir().join(format!("meta/agent.redb.damaged-{step}"));
        assert_eq!(fs::read_to_string(kept).unwrap(), format!("damage {step}"));
        if first.is_some() {
            break;
        }
    }
    assert!(passed.contains("the damaged checkpoint is set aside"));
}

#[test]
fn a_missing_volume_is_not_made_anew_and_returns_with_its_disk() {
    let disk = temp_dir();
    let (root, away) = (disk.path().join("root"), disk.path().join("away"));
    let (mut fixture, record) = with_volumes(DiskKind::Path(root.clone()));
    fs::rename(&root, &away).unwrap();
    fs::create_dir_all(fixture.directory("b")).unwrap();
    zero(&fixture);
    let mut agent = rebuild(&fixture, &record);
    assert_eq!(agent.unavailable().len(), 2);
    assert!(!fixture.directory("a").exists());

    fs::remove_dir_all(&root).unwrap();
    fs::rename(&away, &root).unwrap();
    agent.check_volumes();
    assert_eq!((agent.unavailable().len(), rows(&fixture, "a").as_str()), (0, "a"));
    agent.serve(&[vec![fixture.destroy(&[("b", 8)])]]);
    assert!(!fixture.directory("b").exists());
}

#[test]
fn unconfirmed_orders_keep_their_data_and_start_no_task_again() {
    let (mut fixture, mut record) = with_volumes(DiskKind::Root);
    let pending = [vec![
        fixture.destroy(&[("a", 8)]),
        fixture.create(&[("a", 8), ("c", 8)]),
        launch(6, &[Task::shell("t1", "true")], None, true),
    ]];
    fixture.start().serve(&pending);
    for id in ["a", "c"] {
        fs::write(fixture.directory(id).join("rows"), "new").unwrap();
    }
    zero(&fixture);
    record.issued_seq = Seq(6);
    drop(rebuild(&fixture, &record));
    let mut agent = fixture.start();
    agent.serve(&pending);
    assert_eq!(["a", "b", "c"].map(|id| rows(&fixture, id)), ["new", "b", "new"]);
    assert_eq!((agent.unavailable().len(), agent.failures().len()), (0, 1));
    assert_eq!(fs::read_to_string(fixture.work_dir().join(STARTED)).unwrap(), "t1\n");
}

#[test]
fn a_sound_checkpoint_a_running_agent_and_an_empty_directory_are_left_alone() {
    let refusal = |it: &Fixture| one_line(&Rebuild::begin(&it.config(&[])).unwrap_err());
    let (fixture, _) = with_volumes(DiskKind::Root);
    let before = snapshot_tree(fixture.work_dir());
    assert!(Rebuild::begin(&fixture.config(&[])).unwrap().is_none());
    assert_eq!(snapshot_tree(fixture.work_dir()), before);
    let _running = fixture.start();
    assert!(refusal(&fixture).contains("another agent process"));

    let empty = Fixture::new(DiskKind::Root);
    assert!(refusal(&empty).contains("check that its disk is mounted"));
    assert_eq!(snapshot_tree(empty.work_dir()), []);
}

#[test]
fn a_record_or_id_that_the_stamps_contradict_is_refused() {
    let (mut fixture, record) = with_volumes(DiskKind::Root);
    fixture.start().serve(&[vec![fixture.create(&[("newer", 8)])]]);
    zero(&fixture);
    let (config, before) = (fixture.config(&[]), snapshot_tree(fixture.work_dir()));
    let refusal = Rebuild::begin(&config).unwrap().unwrap().finish(&config, &record).unwrap_err();
    assert!(one_line(&refusal).contains("roles/ads/newer; move them aside"), "{refusal}");
    assert_eq!(snapshot_tree(fixture.work_dir()), before);

    fs::write(fixture.work_dir().join("meta/checkpoint_id"), "0123abcd").unwrap();
    assert!(one_line(&Rebuild::begin(&config).unwrap_err()).contains("names 0123abcd, but"));
}

#[test]
fn an_empty_work_directory_takes_over_only_the_volumes_of_its_own_host() {
    let disk = temp_dir();
    let (fixture, record) = with_volumes(DiskKind::Path(disk.path().to_owned()));
    let (config, before) = (fixture.config(&[]), snapshot_tree(disk.path()));
    assert!(Reinstall::detect(&config).is_none());
    fs::remove_dir_all(fixture.work_dir()).unwrap();
    let reinstall = Reinstall::detect(&config).unwrap();
    let mut elsewhere = record.clone();
    elsewhere.registration.info.hostname = "original".to_owned();
    let unknown = Err("another cluster".to_owned());
    for (answer, expected) in [(Ok(elsewhere), "may be a clone"), (unknown.clone(), "cluster")] {
        let refusal = reinstall.finish(&config, &[answer]).unwrap_err().to_string();
        assert!(refusal.contains(expected) && refusal.contains("release-disk"), "{refusal}");
        assert_eq!(snapshot_tree(fixture.work_dir()), []);
    }
    reinstall.finish(&config, &[unknown, Ok(record)]).unwrap();
    let agent = fixture.start();
    assert_eq!((agent.total().volumes().count(), agent.unavailable()), (2, Vec::new()));
    assert_eq!(snapshot_tree(disk.path()), before);
}

#[test]
fn an_emptied_or_foreign_disk_gets_no_volume_until_it_is_released() {
    for is_foreign in [false, true] {
        let disk = temp_dir();
        let (root, other) = (disk.path().join("root"), disk.path().join("other"));
        let (mut fixture, _) = with_volumes(DiskKind::Path(root.clone()));
        fs::rename(&root, disk.path().join("away")).unwrap();
        if is_foreign {
            drop(with_volumes(DiskKind::Path(other.clone())));
            fs::rename(&other, &root).unwrap();
        }
        let mut agent = fixture.start();
        let before = snapshot_tree(&root);
        agent.serve(&[vec![fixture.create(&[("c", 8)])]]);
        assert_eq!(snapshot_tree(&root), before);

        crate::release_disk(&root).unwrap();
        agent.recovered.volumes.check_disk(&root).unwrap();
        drop(agent);
        fixture.start().serve(&[vec![fixture.create(&[("d", 8)])]]);
        assert!(fixture.directory("d").exists());
    }
}
