//! Checks that volumes keep their data across reboots, restores, upgrades, lost records and full
//! disks, and that no other volume or user gets it.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{XattrFlags, removexattr, setxattr};

use agent_protocol::message::Order;
use resources::types::id::OperationId;

use crate::core::event::{Marker, VolumeRecord, Write};
use crate::storage::checkpoint::Checkpoint;
use crate::storage::checkpoint::free_space::Headroom;
use crate::storage::volumes::stamp;
use crate::tests::harness::{Agent, DiskKind, Fixture, Mounted, temp_dir};

const V1: &[(&str, i64)] = &[("v1", 64)];
const NONE: [String; 0] = [];

fn run(command: &mut Command) -> Option<String> {
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Copies the contents of a directory: `-a` with extended attributes, `-r` without.
fn copy(flag: &str, from: &Path, to: &Path) {
    run(Command::new("cp").arg(flag).arg(from.join(".")).arg(to)).unwrap();
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o7777
}

/// Creates `v1` with the file `secret` in it.
fn with_secret(mut fixture: Fixture) -> Fixture {
    let batch = vec![fixture.reserve(64), fixture.create(V1)];
    fixture.start().serve(&[batch]);
    fs::write(fixture.directory("v1").join("secret"), "x").unwrap();
    fixture
}

/// Asserts that the volume is available across restarts and that a DESTROY removes its data.
fn assert_recognised(fixture: &mut Fixture) {
    let secret = fixture.directory("v1").join("secret");
    for _ in 0..2 {
        assert_eq!(fixture.start().unavailable(), NONE);
    }
    assert!(secret.exists());
    let destroy = vec![fixture.destroy(V1)];
    fixture.start().serve(&[destroy]);
    assert!(!secret.exists());
}

#[track_caller]
fn assert_unavailable(fixture: &Fixture, reason: &str) {
    let reasons = fixture.start().unavailable();
    assert!(reasons.len() == 1 && reasons[0].ends_with(reason), "{reasons:?}");
}

/// A loop device on a file, detached when dropped.
struct LoopDevice(String);

impl LoopDevice {
    fn attach(image: &Path) -> Option<Self> {
        run(Command::new("losetup").args(["--find", "--show"]).arg(image)).map(Self)
    }

    fn mount(&self, mount_point: &Path) {
        run(Command::new("mount").arg(&self.0).arg(mount_point)).unwrap();
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        run(Command::new("losetup").args(["--detach", &self.0]));
    }
}

#[test]
#[ignore = "system: needs root and loop devices"]
fn disk_comes_back_with_another_device_number() {
    for kind in [DiskKind::Path, DiskKind::Mount] {
        let image = tempfile::NamedTempFile::new().unwrap();
        image.as_file().set_len(16 << 20).unwrap();
        let devices = run(Command::new("mkfs.ext4").arg("-q").arg(image.path()))
            .and_then(|_| LoopDevice::attach(image.path()).zip(LoopDevice::attach(image.path())));
        let (first, second) = devices.expect("this test needs root, mkfs.ext4 and loop devices");
        let disk = Mounted(temp_dir());
        first.mount(disk.path());
        let mut fixture = with_secret(Fixture::new(kind(disk.path().to_owned())));
        let device = fs::metadata(disk.path()).unwrap().dev();
        disk.unmount();
        assert_eq!(fixture.start().unavailable().len(), 1, "while it is not mounted");
        second.mount(disk.path());
        assert_ne!(fs::metadata(disk.path()).unwrap().dev(), device);
        assert_recognised(&mut fixture);
    }
}

#[test]
fn restored_work_directory_keeps_its_volumes() {
    for flag in ["-a", "-r"] {
        let mut fixture = with_secret(Fixture::new(DiskKind::Root));
        let restored = tempfile::tempdir().unwrap();
        copy(flag, fixture.work_dir(), restored.path());
        fixture.temp_dir = restored;
        assert_eq!(fixture.start().unavailable(), NONE, "cp {flag}");

        // The restore does not make the agent accept any directory from then on.
        let (directory, moved) = (fixture.directory("v1"), fixture.work_dir().join("away"));
        fs::rename(&directory, &moved).unwrap();
        fs::create_dir(&directory).unwrap();
        assert_unavailable(&fixture, "another directory than the one made");
        fs::rename(&moved, &directory).unwrap();
        assert_recognised(&mut fixture);
    }
}

#[test]
#[ignore = "system: needs root"]
fn restored_mount_disk_keeps_its_volume_and_a_blank_one_does_not() {
    let disk = Mounted::tmpfs("size=1m");
    let mut fixture = with_secret(Fixture::new(DiskKind::Mount(disk.path().to_owned())));
    let backup = temp_dir();
    copy("-a", disk.path(), backup.path());
    disk.unmount();
    copy("-a", backup.path(), disk.path());
    assert_unavailable(&fixture, "another file system is mounted there, or none");
    disk.mount("size=1m");
    assert_unavailable(&fixture, "another file system is mounted there, or none");
    copy("-a", backup.path(), disk.path());
    assert_recognised(&mut fixture);
}

/// ext4 gives a new directory the inode number that was just freed.
#[test]
fn new_directory_with_the_same_inode_is_not_the_volume() {
    let fixture = with_secret(Fixture::new(DiskKind::Root));
    let directory = fixture.directory("v1");
    fs::remove_dir_all(&directory).unwrap();
    fs::create_dir(&directory).unwrap();
    let inode = fs::metadata(&directory).unwrap().ino();
    rewrite_record(&fixture, |marker| Marker {
        inode,
        birth: marker.birth.map(|b| b ^ 1),
        ..marker
    });
    assert_unavailable(&fixture, "another directory than the one made");
}

/// Changes the marker of the only volume in the checkpoint.
fn rewrite_record(fixture: &Fixture, change: impl Fn(Marker) -> Marker) -> VolumeRecord {
    let stored = Checkpoint::inspect(fixture.work_dir()).unwrap().unwrap();
    let (key, record) = stored.durable.volumes.into_iter().next().unwrap();
    let record = VolumeRecord { marker: change(record.marker), ..record };
    let checkpoint = Checkpoint::open(fixture.work_dir(), &stored.checkpoint_id).unwrap();
    checkpoint.commit(&[Write::Volume(key, record)]).unwrap();
    record
}

/// Rewrites `v1` in the format of version 0.1.0, with the recorded device number off by `shift`.
fn downgrade(fixture: &Fixture, shift: u64, has_attribute: bool) {
    let record = rewrite_record(fixture, |marker| Marker::new(marker.device + shift, marker.inode));
    let Marker { device, inode, .. } = record.marker;
    let owner = fs::read_to_string(fixture.work_dir().join("meta/checkpoint_id")).unwrap();
    let value = format!("{device}:{inode}/{}/{}", owner.trim(), record.create_seq);
    let directory = fixture.directory("v1");
    setxattr(&directory, stamp::attribute_name(), value.as_bytes(), XattrFlags::empty())
        .expect("this test needs a file system with extended attributes");
    if !has_attribute {
        removexattr(&directory, stamp::attribute_name()).unwrap();
    }
    fs::remove_dir_all(fixture.work_dir().join("volumes/stamps")).unwrap();
    for path in [directory, fixture.checkpoint(), fixture.work_dir().join("meta/checkpoint_id")] {
        let mode = if path.is_dir() { 0o755 } else { 0o644 };
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }
}

#[test]
#[ignore = "system: needs extended attributes"]
fn volumes_of_the_previous_version_migrate() {
    // With a reboot at the time of the upgrade; without; without extended attributes.
    for (shift, has_attribute) in [(1, true), (0, true), (0, false)] {
        let mut fixture = with_secret(Fixture::new(DiskKind::Root));
        downgrade(&fixture, shift, has_attribute);
        assert_eq!(fixture.start().unavailable(), NONE);
        assert_eq!(mode(&fixture.checkpoint()), 0o600);
        assert_eq!(mode(&fixture.work_dir().join("meta/checkpoint_id")), 0o600);
        assert_eq!(mode(&fixture.directory("v1")), 0o700);
        let restored = temp_dir();
        copy("-r", fixture.work_dir(), restored.path());
        fixture.temp_dir = restored;
        assert_recognised(&mut fixture);
    }
}

/// Returns an agent whose checkpoint was rolled back to before `v1`, and a new CREATE of `v1`.
fn with_forgotten_volume(kind: DiskKind, change: impl Fn(&Fixture)) -> (Fixture, Order) {
    let mut fixture = Fixture::new(kind);
    let (reserve, create) = (fixture.reserve(64), fixture.create(V1));
    fixture.start().serve(&[vec![reserve]]);
    let old = fs::read(fixture.checkpoint()).unwrap();
    fixture.start().serve(&[vec![create.clone()]]);
    fs::write(fixture.directory("v1").join("secret"), "x").unwrap();
    change(&fixture);
    fs::write(fixture.checkpoint(), old).unwrap();
    (fixture, Order { operation_id: OperationId::parse("another").unwrap(), ..create })
}

fn start_and_serve(fixture: &Fixture, order: &Order) -> Agent {
    let mut agent = fixture.start();
    agent.serve(&[vec![order.clone()]]);
    agent
}

fn leftover(fixture: &Fixture) -> PathBuf {
    fixture.work_dir().join(".leftovers/2-0/ads/v1/secret")
}

#[test]
#[ignore = "system: needs extended attributes"]
fn data_of_a_forgotten_volume_is_moved_aside_and_kept() {
    let changes: [fn(&Fixture); 3] = [
        |_| (),
        |fixture| removexattr(fixture.directory("v1"), stamp::attribute_name()).unwrap_or_default(),
        |fixture| downgrade(fixture, 1, true),
    ];
    for change in changes {
        let (mut fixture, create) = with_forgotten_volume(DiskKind::Root, change);
        let mut agent = start_and_serve(&fixture, &create);
        assert_eq!((agent.failures(), names(&fixture.directory("v1"))), (vec![], vec![]));
        assert_eq!(agent.recovered.volumes.leftovers(), 1);
        agent.serve(&[vec![fixture.destroy(V1)]]);
        drop(agent);
        assert_eq!(fixture.start().recovered.volumes.leftovers(), 1);
        assert!(leftover(&fixture).exists());
        assert_eq!(mode(&fixture.work_dir().join(".leftovers")), 0o700);
    }
}

#[test]
fn killed_anywhere_while_leftovers_are_moved_aside() {
    let mut failpoints = std::collections::BTreeSet::new();
    for kill_at in 1.. {
        // The earlier volume is another agent's, so no order number of this one can match it.
        let disk = temp_dir();
        with_secret(Fixture::new(DiskKind::Path(disk.path().to_owned())));
        crate::release_disk(disk.path()).unwrap();
        let mut fixture = Fixture::new(DiskKind::Path(disk.path().to_owned()));
        let batches = [vec![fixture.reserve(64), fixture.create(V1)]];
        let result =
            fixture.run_until_killed(kill_at, &mut failpoints, |agent| agent.serve(&batches));
        fixture.start().serve(&batches);
        assert_eq!(names(&fixture.directory("v1")), NONE, "killed at {kill_at}");
        let kept = fs::read_dir(disk.path().join(".leftovers")).unwrap().flatten();
        let kept = kept.filter(|entry| entry.path().join("ads/v1/secret").exists());
        assert_eq!(kept.count(), 1, "killed at {kill_at}");
        if result.is_some() {
            break;
        }
    }
    assert!(failpoints.contains("leftovers are moved aside"), "{failpoints:?}");
}

#[test]
#[ignore = "system: needs root"]
fn mount_disk_with_data_of_a_forgotten_volume_is_refused() {
    let disk = Mounted::tmpfs("size=1m");
    let (mut fixture, create) =
        with_forgotten_volume(DiskKind::Mount(disk.path().to_owned()), |_| ());
    let failures = start_and_serve(&fixture, &create).failures();
    assert!(failures[0].contains("the data of an earlier volume"), "{failures:?}");
    fs::remove_file(disk.path().join("secret")).unwrap();
    let (create, destroy, again) = (fixture.create(V1), fixture.destroy(V1), fixture.create(V1));
    assert_eq!(start_and_serve(&fixture, &create).total().volumes().count(), 1);

    // The last user loses access to the emptied disk. An operator's files go to the next volume.
    std::os::unix::fs::chown(disk.path(), Some(65_534), Some(65_534)).unwrap();
    fs::set_permissions(disk.path(), Permissions::from_mode(0o2770)).unwrap();
    start_and_serve(&fixture, &destroy);
    assert_eq!((fs::metadata(disk.path()).unwrap().uid(), mode(disk.path())), (0, 0o700));
    fs::write(disk.path().join("seed"), "x").unwrap();
    assert_eq!(start_and_serve(&fixture, &again).total().volumes().count(), 1);
    assert_eq!(names(disk.path()), ["seed"]);
}

#[test]
#[ignore = "system: needs root"]
fn mount_disk_that_takes_no_stamp_must_be_empty() {
    let disk = Mounted(temp_dir());
    run(Command::new("mount").args(["-t", "ramfs", "none"]).arg(disk.path()))
        .expect("this test needs the right to mount a ramfs");
    let (fixture, create) = with_forgotten_volume(DiskKind::Mount(disk.path().to_owned()), |_| ());
    let failures = start_and_serve(&fixture, &create).failures();
    assert!(failures[0].contains("the data of an earlier volume"), "{failures:?}");
    assert_eq!(names(disk.path()), ["secret"]);
}

#[test]
fn volume_of_another_agent_on_a_shared_disk_stays_in_its_place() {
    let disk = temp_dir();
    let mut first = with_secret(Fixture::new(DiskKind::Path(disk.path().to_owned())));
    let mut second = Fixture::new(first.kind.clone());
    let mut batch = vec![second.reserve(64), second.create(V1), second.create(V1)];
    batch[2].operation_id = OperationId::parse("S0.3").unwrap();
    let mut agent = second.start();
    agent.serve(&[batch]);
    let rejections =
        agent.failures().into_iter().filter(|reason| reason.contains("of another agent"));
    assert_eq!(rejections.count(), 2, "created and recreated");
    assert_recognised(&mut first);
}

#[test]
fn restored_volume_survives_a_crash_between_its_stamp_and_its_record() {
    let mut fixture = with_secret(Fixture::new(DiskKind::Root));
    let restored = temp_dir();
    copy("-r", fixture.work_dir(), restored.path());
    fixture.temp_dir = restored;
    let before = fs::read(fixture.checkpoint()).unwrap();
    drop(fixture.start());
    fs::write(fixture.checkpoint(), before).unwrap();
    // As on a file system without extended attributes.
    removexattr(fixture.directory("v1"), stamp::attribute_name()).unwrap_or_default();
    assert_recognised(&mut fixture);
}

#[test]
#[ignore = "system: needs root"]
fn recreated_volume_gets_its_data_back() {
    let disk = Mounted::tmpfs("size=1m");
    let mount = DiskKind::Mount(disk.path().to_owned());
    for kind in [DiskKind::Root].into_iter().chain([mount]) {
        let (mut fixture, _) = with_forgotten_volume(kind, |_| ());
        // As after a reconciliation, the CREATE has a later number than the lost one.
        let mut filler = Fixture::new(fixture.kind.clone());
        filler.reserve(64);
        let mut orders = vec![filler.create(&[("too-large", 128)]), fixture.create(V1)];
        orders[1].operation_id = OperationId::parse("S0.3").unwrap();
        fixture.start().serve(&[orders]);
        assert_recognised(&mut fixture);
    }
}

#[test]
fn only_the_directories_above_a_volume_are_open_to_other_users() {
    let mut fixture = Fixture::new(DiskKind::Root);
    let batch = vec![fixture.reserve(128), fixture.create(&[("v1", 64), ("v2", 64)])];
    fixture.start().serve(&[batch, vec![fixture.destroy(&[("v2", 64)])]]);
    for (path, expected) in [
        ("meta/agent.redb", 0o600),
        ("meta/checkpoint_id", 0o600),
        ("volumes", 0o755),
        ("volumes/roles", 0o755),
        ("volumes/roles/ads", 0o755),
        ("volumes/roles/ads/v1", 0o700),
        ("volumes/stamps", 0o700),
        (".trash", 0o700),
    ] {
        assert_eq!(mode(&fixture.work_dir().join(path)), expected, "{path}");
    }
}

/// Uses up all free blocks or inodes, like a task that never stops writing.
fn fill(directory: &Path, takes_inodes: bool) {
    let name = |n: u32| directory.join(format!("ballast-{}-{n}", rand::random::<u32>()));
    let size = if takes_inodes { 0 } else { 1 << 20 };
    let error = (0..).find_map(|n| fs::write(name(n), vec![7; size]).err()).unwrap();
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
}

#[test]
#[ignore = "system: needs root"]
fn destroy_is_executed_on_a_full_disk() {
    for takes_inodes in [false, true] {
        let disk = Mounted::tmpfs("size=16m,nr_inodes=256");
        let mut fixture = Fixture::new(DiskKind::Root);
        fixture.temp_dir = tempfile::tempdir_in(disk.path()).unwrap();
        let mut fixture = with_secret(fixture);
        let mut headroom = Headroom::new(fixture.work_dir());
        headroom.check();
        assert!(!headroom.is_full() && fixture.work_dir().join("headroom").exists());

        let mut agent = fixture.start();
        fill(&fixture.directory("v1"), takes_inodes);
        for _ in 0..2 {
            headroom.check();
            assert!(headroom.is_full() && !fixture.work_dir().join("headroom").exists());
        }
        for _ in 0..100 {
            fill(&fixture.directory("v1"), takes_inodes);
            agent.serve(&[vec![fixture.reserve(1)]]);
        }
        drop(agent);
        fill(&fixture.directory("v1"), takes_inodes);
        let mut agent = fixture.start();
        agent.serve(&[vec![fixture.destroy(V1)]]);
        assert_eq!(agent.failures(), NONE);
        assert!(!fixture.directory("v1").exists());
        headroom.check();
        assert!(!headroom.is_full() && fixture.work_dir().join("headroom").exists());
    }
}

#[test]
#[ignore = "system: needs root"]
fn empty_volume_is_destroyed_when_no_inode_is_left_for_the_trash() {
    let disk = Mounted::tmpfs("size=1m,nr_inodes=32");
    let mut fixture = Fixture::new(DiskKind::Path(disk.path().to_owned()));
    let batch = vec![fixture.reserve(64), fixture.create(V1)];
    fixture.start().serve(&[batch]);
    fill(disk.path(), true);
    let destroy = fixture.destroy(V1);
    start_and_serve(&fixture, &destroy);
    assert!(!fixture.directory("v1").exists());
}
