//! Regression tests for the volume failures in `tests/field-reports.md`. Each name starts with its
//! report id.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use agent_protocol::message::{MasterMessage, Retry};
use resources::types::id::Seq;

use super::field_reports::with_volume;
use super::harness::{DiskKind, Fixture, Mounted, temp_dir};
use crate::core::event::Event;

fn populate(directory: &Path, outside: &Path) {
    for n in 0..3_000 {
        fs::write(directory.join(format!("file{n}")), "x").unwrap();
    }
    fs::create_dir_all(directory.join("a/b/c/d/e/f")).unwrap();
    fs::write(directory.join("a/b/c/d/e/f/deep"), "x").unwrap();
    fs::create_dir(directory.join("closed")).unwrap();
    fs::write(directory.join("closed/file"), "x").unwrap();
    fs::create_dir(directory.join("closed/inner")).unwrap();
    fs::write(directory.join("none"), "x").unwrap();
    let mode = |path: &str, mode| {
        fs::set_permissions(directory.join(path), fs::Permissions::from_mode(mode)).unwrap();
    };
    mode("none", 0o000);
    mode("closed/inner", 0o000);
    mode("closed", 0o500);
    symlink(outside, directory.join("link")).unwrap();
    symlink(outside.join("precious"), directory.join("a/link")).unwrap();
}

#[test]
#[ignore = "system: needs root"]
fn v01_destroy_removes_all_data_and_nothing_else() {
    let outside = temp_dir();
    fs::write(outside.path().join("precious"), "x").unwrap();
    let disks = temp_dir();
    let mounted = Mounted::tmpfs("size=16m,nr_inodes=8k");
    let mount = DiskKind::Mount(mounted.path().to_owned());
    let kinds = [DiskKind::Root, DiskKind::Path(disks.path().to_owned())];
    for kind in kinds.into_iter().chain([mount]) {
        let mut fixture = with_volume(kind.clone());
        populate(&fixture.directory("v1"), outside.path());
        let destroy = fixture.destroy(&[("v1", 64)]);
        let mut agent = fixture.start();
        agent.serve(&[vec![destroy]]);
        assert_eq!(agent.failures(), Vec::<String>::new());
        match kind {
            DiskKind::Mount(ref root) => assert_eq!(fs::read_dir(root).unwrap().count(), 0),
            DiskKind::Root | DiskKind::Path(_) => assert!(!fixture.directory("v1").exists()),
        }
        assert_eq!(fixture.trash(), 0, "{kind:?}");
        assert!(outside.path().join("precious").exists(), "{kind:?}");
    }
}

#[test]
fn v06_agent_that_was_cut_off_comes_back_with_its_volumes() {
    let fixture = with_volume(DiskKind::Root);
    let mut agent = fixture.start();
    agent.register();
    let before = agent.registration().clone();
    for _ in 0..5 {
        agent.step(Event::Closed);
        agent.step(Event::Opened);
    }
    assert_eq!(*agent.registration(), before);
    assert!(fixture.directory("v1").join("precious").exists());
}

#[test]
fn v08_agent_that_is_gone_ends_and_touches_nothing() {
    let fixture = with_volume(DiskKind::Root);
    let mut agent = fixture.start();
    agent.step(Event::Opened);
    let reason = "agent has been marked gone".to_owned();
    agent.receive(MasterMessage::Refused {
        reason,
        retry: Retry::Never,
        end_tasks: true,
        retry_after: None,
    });
    assert!(agent.exit.as_deref().is_some_and(|reason| reason.contains("marked gone")));
    assert!(agent.recovered.core.step(Event::Opened).is_empty(), "nothing follows");
    drop(agent);
    assert!(fixture.directory("v1").join("precious").exists());
    assert_eq!(fixture.start().total().volumes().count(), 1);
}

#[test]
#[ignore = "system: needs root"]
fn v10_new_volume_never_holds_files_of_a_former_one() {
    let disks = temp_dir();
    let mounted = Mounted::tmpfs("size=1m");
    let mount = DiskKind::Mount(mounted.path().to_owned());
    let kinds = [DiskKind::Root, DiskKind::Path(disks.path().to_owned())];
    for kind in kinds.into_iter().chain([mount]) {
        for id in ["v1", "v2"] {
            let mut fixture = with_volume(kind.clone());
            let mb = if matches!(kind, DiskKind::Mount(_)) { 64 } else { 200 };
            let batch = vec![
                fixture.destroy(&[("v1", 64)]),
                fixture.unreserve(mb),
                fixture.reserve(mb),
                fixture.create(&[(id, 64)]),
            ];
            let mut agent = fixture.start();
            agent.serve(&[batch]);
            assert_eq!(agent.failures(), Vec::<String>::new(), "{kind:?}");
            assert_eq!(fs::read_dir(fixture.directory(id)).unwrap().count(), 0, "{kind:?}");
            fs::remove_dir_all(disks.path().join("volumes")).ok();
        }
    }
    // A directory of unknown origin is adopted with its content, as in Mesos. Without a checkpoint
    // the agent cannot know its origin, so it refuses to start.
    let mut fixture = Fixture::new(DiskKind::Root);
    let batch = vec![fixture.reserve(64), fixture.create(&[("v1", 64)])];
    fs::create_dir_all(fixture.directory("v1")).unwrap();
    fs::write(fixture.directory("v1").join("secret"), "x").unwrap();
    fs::create_dir_all(fixture.work_dir().join("meta")).unwrap();
    let text = fixture.start_error(&[]);
    assert!(text.contains("holds volumes"), "a lost checkpoint: {text}");
    let kept = fixture.work_dir().join("kept");
    fs::rename(fixture.work_dir().join("volumes"), &kept).unwrap();
    let mut agent = fixture.start();
    fs::rename(&kept, fixture.work_dir().join("volumes")).unwrap();
    agent.serve(&[batch]);
    assert_eq!(agent.failures(), Vec::<String>::new());
    assert!(fixture.directory("v1").join("secret").exists());
}

#[test]
fn v12_repeated_create_makes_one_volume() {
    let mut fixture = Fixture::new(DiskKind::Root);
    let batch = vec![fixture.reserve(200), fixture.create(&[("v1", 64)])];
    let mut agent = fixture.start();
    agent.serve(std::slice::from_ref(&batch));
    fs::write(fixture.directory("v1").join("precious"), "x").unwrap();
    let total = agent.total().clone();
    for _ in 0..3 {
        agent.receive(MasterMessage::Orders(batch.clone()));
        agent.step(Event::Closed);
        agent.register();
    }
    assert_eq!(*agent.total(), total);
    assert_eq!(agent.applied(), Seq(2));
    assert!(fixture.directory("v1").join("precious").exists());
}

#[test]
fn v17_missing_volume_is_unavailable_until_it_is_back() {
    let mut fixture = with_volume(DiskKind::Root);
    let create = vec![fixture.create(&[("v2", 64)])];
    fixture.start().serve(&[create]);
    let elsewhere = fixture.work_dir().join("elsewhere");
    fs::rename(fixture.directory("v1"), &elsewhere).unwrap();
    let mut agent = fixture.start();
    assert!(agent.unavailable()[0].ends_with("ads/v1: missing"));
    agent.register();
    assert_eq!(agent.registration().unavailable, [fixture.volume("v1", 64)]);
    assert_eq!(agent.total().volumes().count(), 2, "it stays on record");
    assert!(!fixture.directory("v1").exists(), "and is not made again");
    drop(agent);

    fs::rename(&elsewhere, fixture.directory("v1")).unwrap();
    let mut agent = fixture.start();
    assert_eq!(agent.unavailable(), Vec::<String>::new());
    assert!(fixture.directory("v1").join("precious").exists());
    fs::rename(fixture.directory("v1"), &elsewhere).unwrap();
    let destroy = vec![fixture.destroy(&[("v1", 64)])];
    agent.serve(&[destroy]);
    assert_eq!(agent.failures(), Vec::<String>::new(), "a missing volume can be destroyed");
    assert!(elsewhere.join("precious").exists());
}

/// A running agent registers again to report each change.
#[test]
fn v17_volume_that_goes_and_comes_back_is_seen_without_a_restart() {
    let fixture = with_volume(DiskKind::Root);
    let elsewhere = fixture.work_dir().join("elsewhere");
    let mut agent = fixture.start();
    agent.register();
    agent.check_volumes();
    assert_eq!(agent.unavailable(), Vec::<String>::new());
    fs::rename(fixture.directory("v1"), &elsewhere).unwrap();
    agent.check_volumes();
    assert!(agent.unavailable()[0].ends_with("ads/v1: missing"));
    agent.register();
    assert_eq!(agent.registration().unavailable, [fixture.volume("v1", 64)]);
    fs::create_dir(fixture.directory("v1")).unwrap();
    agent.check_volumes();
    assert!(agent.unavailable()[0].ends_with("another directory than the one made"));
    fs::remove_dir(fixture.directory("v1")).unwrap();
    fs::rename(&elsewhere, fixture.directory("v1")).unwrap();
    agent.check_volumes();
    assert_eq!(agent.unavailable(), Vec::<String>::new());
    agent.register();
    assert_eq!(agent.registration().unavailable, []);
}

#[test]
#[ignore = "system: needs root"]
fn v17_missing_mount_is_unavailable_until_it_is_back() {
    let mounted = Mounted::tmpfs("size=1m");
    let mut fixture = with_volume(DiskKind::Mount(mounted.path().to_owned()));
    mounted.unmount();
    let mut agent = fixture.start();
    let reasons = agent.unavailable();
    assert!(reasons.len() == 1 && reasons[0].contains("another file system"), "{reasons:?}");
    // The directory under the mount point is not the volume, so it is not modified.
    let hidden_file = mounted.path().join("below");
    fs::write(&hidden_file, "x").unwrap();
    let batch = vec![fixture.destroy(&[("v1", 64)]), fixture.create(&[("v2", 64)])];
    agent.serve(&[batch]);
    assert!(hidden_file.exists());
    let failures = agent.failures();
    assert!(failures.len() == 1 && failures[0].contains("not the file system"), "{failures:?}");
    drop(agent);
    mounted.mount("size=1m");
    let mut agent = fixture.start();
    let create = vec![fixture.create(&[("v3", 64)])];
    agent.serve(&[create]);
    assert_eq!(agent.total().volumes().count(), 1);
}
