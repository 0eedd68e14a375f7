//! Tests disks that return errors, and the removals that wait for them.

use std::fs;
use std::path::Path;

use agent_protocol::copy::{Fill, Stamping};
use agent_protocol::heartbeat::Disk;
use agent_protocol::message::Order;

use super::harness::{Agent, DiskKind, Fixture, Mounted, temp_dir};
use crate::core::event::Event;
use crate::storage::health;

fn with_volume(kind: DiskKind) -> (Fixture, Agent) {
    let mut fixture = Fixture::new(kind);
    let mut agent = fixture.start();
    agent.serve(&[vec![fixture.reserve(64), fixture.create(&[("a", 64)])]]);
    fs::write(fixture.directory("a").join("rows"), "old").unwrap();
    (fixture, agent)
}

fn changed(root: &Path, error: Option<&str>) -> Event {
    let path = root.display().to_string();
    Event::DiskChanged(Disk { root: Some(path.clone()), path }, error.map(str::to_owned))
}

#[test]
fn volumes_are_unavailable_from_the_failure_until_the_check_after_the_repair() {
    let disk = temp_dir();
    let (mut fixture, mut agent) = with_volume(DiskKind::Path(disk.path().to_owned()));
    let reported = |agent: &mut Agent| {
        agent.register();
        (agent.registration().failed_disks.len(), agent.registration().unavailable.len())
    };
    agent.step(changed(Path::new("/other"), Some("I/O error")));
    assert_eq!(reported(&mut agent), (1, 0));
    agent.step(changed(disk.path(), Some("I/O error")));
    agent.check_volumes();
    assert_eq!(reported(&mut agent), (2, 1));
    agent.serve(&[vec![fixture.reserve(8), fixture.create(&[("b", 8)])]]);
    assert!(agent.failures()[0].ends_with("has failed: I/O error"));

    agent.step(changed(disk.path(), None));
    assert_eq!(reported(&mut agent), (1, 1));
    agent.check_volumes();
    assert_eq!(reported(&mut agent), (1, 0));
}

#[test]
fn a_forced_destroy_on_a_failed_disk_keeps_the_files_after_the_repair() {
    let disk = temp_dir();
    let (mut fixture, mut agent) = with_volume(DiskKind::Path(disk.path().to_owned()));
    agent.step(changed(disk.path(), Some("I/O error")));
    agent.serve(&[vec![fixture.destroy(&[("a", 64)])]]);
    agent.step(changed(disk.path(), None));
    agent.check_volumes();
    assert_eq!(agent.total().volumes().count(), 0);
    assert!(fixture.directory("a").join("rows").exists());
}

#[test]
fn only_an_unfinished_or_replaced_copy_is_removed_when_its_missing_disk_returns() {
    let cases =
        [(None, false), (None, true), (Some(Fill::Transfer), true), (Some(Fill::Restore), false)];
    for (fill, is_job) in cases {
        let disk = temp_dir();
        let mut fixture = Fixture::new(DiskKind::Path(disk.path().to_owned()));
        let (reserve, create) = (fixture.reserve(64), fixture.create(&[("a", 64)]));
        let stamping = Some(Box::new(Stamping::Create(fill)));
        fixture.start().serve(&[vec![reserve, Order { stamping, ..create }]]);

        let (present, away) = (disk.path().join("volumes"), disk.path().join("away"));
        fs::rename(&present, &away).unwrap();
        let mut agent = fixture.start();
        agent.serve(&[vec![fixture.destroy_by(is_job, &[("a", 64)])]]);
        agent.check_volumes();
        drop(agent);

        fs::rename(away, present).unwrap();
        let mut agent = fixture.start();
        agent.check_volumes();
        assert_eq!(fixture.directory("a").exists(), fill.is_none() && !is_job, "{fill:?} {is_job}");
        assert_eq!(agent.recovered.core.step(Event::VolumesChecked(Vec::new())), []);
    }
}

#[test]
fn a_removal_that_a_power_cut_interrupted_ends_with_the_stamp_when_the_disk_returns() {
    let disk = temp_dir();
    let (mut fixture, agent) = with_volume(DiskKind::Path(disk.path().to_owned()));
    drop(agent);
    fs::remove_dir_all(fixture.directory("a")).unwrap();
    let (present, away) = (disk.path().join("volumes"), disk.path().join("away"));
    fs::rename(&present, &away).unwrap();
    let mut agent = fixture.start();
    agent.serve(&[vec![fixture.destroy_by(true, &[("a", 64)])]]);
    agent.check_volumes();

    fs::rename(away, &present).unwrap();
    assert!(present.join("stamps/ads/a").exists());
    agent.check_volumes();
    assert!(!present.join("stamps/ads/a").exists());
}

#[test]
fn a_failed_removal_is_repeated_after_a_restart_and_spares_a_later_volume() {
    for is_reused in [false, true] {
        let (mut fixture, mut agent) = with_volume(DiskKind::Root);
        let (obstacle, rows) =
            (fixture.work_dir().join(".trash"), fixture.directory("a").join("rows"));
        fs::write(&obstacle, "").unwrap();
        agent.serve(&[vec![fixture.destroy(&[("a", 64)]), fixture.create(&[("b", 8)])]]);
        agent.check_volumes();
        assert!(agent.failures().is_empty() && rows.exists() && fixture.directory("b").exists());

        drop(agent);
        fs::remove_file(obstacle).unwrap();
        let mut agent = fixture.start();
        if is_reused {
            agent.serve(&[vec![fixture.create(&[("a", 8)])]]);
            assert!(!rows.exists());
            fs::write(&rows, "new").unwrap();
        }
        agent.check_volumes();
        assert_eq!((rows.exists(), fixture.trash()), (is_reused, 0));
        assert_eq!(agent.recovered.core.step(Event::VolumesChecked(Vec::new())), []);
    }
}

#[test]
#[ignore = "system: needs root"]
fn a_read_only_disk_takes_no_volume_and_loses_a_destroyed_one_once_it_is_writable() {
    test_support::require::root();
    for kind in [DiskKind::Path, DiskKind::Mount] {
        let disk = Mounted::tmpfs("size=1m");
        let (mut fixture, mut agent) = with_volume(kind(disk.path().to_owned()));
        let rows = fixture.directory("a").join("rows");
        fs::write(&rows, vec![1; 2 << 20]).unwrap_err();
        assert!(health::failure(disk.path()).is_none(), "it is only full");

        disk.mount("remount,ro");
        assert!(health::failure(disk.path()).is_some());
        assert!(health::volume_disk_failure(disk.path()).is_none());
        agent.serve(&[vec![fixture.destroy(&[("a", 64)])]]);
        agent.serve(&[vec![fixture.create(&[("b", 64)])]]);
        assert!(agent.failures()[0].contains("Read-only file system"), "{:?}", agent.failures());
        drop(agent);
        let mut agent = fixture.start();
        agent.check_volumes();
        assert!(rows.exists());
        disk.mount("remount,rw");
        agent.check_volumes();
        assert!(!rows.exists());
    }
}
