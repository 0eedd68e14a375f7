//! Checks that volumes keep their data across reboots, restores, upgrades, lost records and full
//! disks, and that no other volume or user gets it.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{XattrFlags, removexattr, setxattr};
use test_support::skip;

use resources::cluster::message::Order;
use resources::types::id::OperationId;

use super::stamp;
use crate::core::event::{Marker, VolumeRecord, Write};
use crate::storage::checkpoint::Checkpoint;
use crate::storage::checkpoint::free_space::Headroom;
use crate::tests::harness::{Agent, Kind, Mounted, Rig, folder};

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
fn with_secret(mut rig: Rig) -> Rig {
    let batch = vec![rig.reserve(64), rig.create(V1)];
    rig.start().serve(&[batch]);
    fs::write(rig.directory("v1").join("secret"), "x").unwrap();
    rig
}

/// Asserts that the volume is available across restarts and that a DESTROY removes its data.
fn assert_recognised(rig: &mut Rig) {
    let secret = rig.directory("v1").join("secret");
    for _ in 0..2 {
        assert_eq!(rig.start().unavailable(), NONE);
    }
    assert!(secret.exists());
    let destroy = vec![rig.destroy(V1)];
    rig.start().serve(&[destroy]);
    assert!(!secret.exists());
}

#[track_caller]
fn assert_unavailable(rig: &Rig, reason: &str) {
    let reasons = rig.start().unavailable();
    assert!(reasons.len() == 1 && reasons[0].ends_with(reason), "{reasons:?}");
}

/// A loop device on a file, detached when dropped.
struct LoopDevice(String);

impl LoopDevice {
    fn attach(image: &Path) -> Option<Self> {
        run(Command::new("losetup").args(["--find", "--show"]).arg(image)).map(Self)
    }

    fn mount(&self, at: &Path) {
        run(Command::new("mount").arg(&self.0).arg(at)).unwrap();
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        run(Command::new("losetup").args(["--detach", &self.0]));
    }
}

#[test]
fn disk_comes_back_with_another_device_number() {
    for kind in [Kind::Path, Kind::Mount] {
        let image = tempfile::NamedTempFile::new().unwrap();
        image.as_file().set_len(16 << 20).unwrap();
        let devices = run(Command::new("mkfs.ext4").arg("-q").arg(image.path()))
            .and_then(|_| LoopDevice::attach(image.path()).zip(LoopDevice::attach(image.path())));
        let Some((first, second)) = devices else {
            return skip("needs mkfs.ext4 and the right to attach loop devices");
        };
        let disk = Mounted(folder());
        first.mount(disk.path());
        let mut rig = with_secret(Rig::new(kind(disk.path().to_owned())));
        let device = fs::metadata(disk.path()).unwrap().dev();
        disk.unmount();
        assert_eq!(rig.start().unavailable().len(), 1, "while it is not mounted");
        second.mount(disk.path());
        assert_ne!(fs::metadata(disk.path()).unwrap().dev(), device);
        assert_recognised(&mut rig);
    }
}

#[test]
fn restored_work_directory_keeps_its_volumes() {
    for flag in ["-a", "-r"] {
        let mut rig = with_secret(Rig::new(Kind::Root));
        let restored = tempfile::tempdir().unwrap();
        copy(flag, rig.work_dir(), restored.path());
        rig.folder = restored;
        assert_eq!(rig.start().unavailable(), NONE, "cp {flag}");

        // The restore does not make the agent accept any directory from then on.
        let (directory, away) = (rig.directory("v1"), rig.work_dir().join("away"));
        fs::rename(&directory, &away).unwrap();
        fs::create_dir(&directory).unwrap();
        assert_unavailable(&rig, "another directory than the one made");
        fs::rename(&away, &directory).unwrap();
        assert_recognised(&mut rig);
    }
}

#[test]
fn restored_mount_disk_keeps_its_volume_and_a_blank_one_does_not() {
    let Some(disk) = Mounted::try_new("size=1m") else { return };
    let mut rig = with_secret(Rig::new(Kind::Mount(disk.path().to_owned())));
    let backup = folder();
    copy("-a", disk.path(), backup.path());
    disk.unmount();
    copy("-a", backup.path(), disk.path());
    assert_unavailable(&rig, "another file system is mounted there, or none");
    assert!(disk.mount("size=1m"));
    assert_unavailable(&rig, "another file system is mounted there, or none");
    copy("-a", backup.path(), disk.path());
    assert_recognised(&mut rig);
}

/// ext4 gives a new directory the inode number that was just freed.
#[test]
fn new_directory_with_the_same_inode_is_not_the_volume() {
    let rig = with_secret(Rig::new(Kind::Root));
    let directory = rig.directory("v1");
    fs::remove_dir_all(&directory).unwrap();
    fs::create_dir(&directory).unwrap();
    let inode = fs::metadata(&directory).unwrap().ino();
    rewrite_record(&rig, |marker| Marker { inode, birth: marker.birth.map(|b| b ^ 1), ..marker });
    assert_unavailable(&rig, "another directory than the one made");
}

/// Changes the marker of the only volume in the checkpoint.
fn rewrite_record(rig: &Rig, change: impl Fn(Marker) -> Marker) -> VolumeRecord {
    let stored = Checkpoint::look(rig.work_dir()).unwrap().unwrap();
    let (key, record) = stored.memory.volumes.into_iter().next().unwrap();
    let record = VolumeRecord { marker: change(record.marker), ..record };
    let checkpoint = Checkpoint::open(rig.work_dir(), &stored.checkpoint_id).unwrap();
    checkpoint.commit(&[Write::Volume(key, record)]).unwrap();
    record
}

/// Rewrites `v1` in the format of version 0.1.0, with the recorded device number off by `shift`.
fn downgrade(rig: &Rig, shift: u64, has_attribute: bool) -> bool {
    let record = rewrite_record(rig, |marker| Marker::new(marker.device + shift, marker.inode));
    let Marker { device, inode, .. } = record.marker;
    let owner = fs::read_to_string(rig.work_dir().join("meta/checkpoint_id")).unwrap();
    let value = format!("{device}:{inode}/{}/{}", owner.trim(), record.create_seq);
    let directory = rig.directory("v1");
    if setxattr(&directory, stamp::name(), value.as_bytes(), XattrFlags::empty()).is_err() {
        skip("needs a file system with extended attributes");
        return false;
    }
    if !has_attribute {
        removexattr(&directory, stamp::name()).unwrap();
    }
    fs::remove_dir_all(rig.work_dir().join("volumes/stamps")).unwrap();
    for path in [directory, rig.checkpoint(), rig.work_dir().join("meta/checkpoint_id")] {
        let mode = if path.is_dir() { 0o755 } else { 0o644 };
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }
    true
}

#[test]
fn volumes_of_the_previous_version_migrate() {
    // With a reboot at the time of the upgrade; without; without extended attributes.
    for (shift, has_attribute) in [(1, true), (0, true), (0, false)] {
        let mut rig = with_secret(Rig::new(Kind::Root));
        if !downgrade(&rig, shift, has_attribute) {
            return;
        }
        assert_eq!(rig.start().unavailable(), NONE);
        assert_eq!(mode(&rig.checkpoint()), 0o600);
        assert_eq!(mode(&rig.work_dir().join("meta/checkpoint_id")), 0o600);
        assert_eq!(mode(&rig.directory("v1")), 0o700);
        let restored = folder();
        copy("-r", rig.work_dir(), restored.path());
        rig.folder = restored;
        assert_recognised(&mut rig);
    }
}

/// Returns an agent whose checkpoint was rolled back to before `v1`, and a new CREATE of `v1`.
fn with_forgotten_volume(kind: Kind, change: impl Fn(&Rig)) -> (Rig, Order) {
    let mut rig = Rig::new(kind);
    let (reserve, create) = (rig.reserve(64), rig.create(V1));
    rig.start().serve(&[vec![reserve]]);
    let old = fs::read(rig.checkpoint()).unwrap();
    rig.start().serve(&[vec![create.clone()]]);
    fs::write(rig.directory("v1").join("secret"), "x").unwrap();
    change(&rig);
    fs::write(rig.checkpoint(), old).unwrap();
    (rig, Order { operation_id: OperationId::parse("another").unwrap(), ..create })
}

fn served(rig: &Rig, order: &Order) -> Agent {
    let mut agent = rig.start();
    agent.serve(&[vec![order.clone()]]);
    agent
}

fn leftover(rig: &Rig) -> PathBuf {
    rig.work_dir().join(".leftovers/2-0/ads/v1/secret")
}

#[test]
fn data_of_a_forgotten_volume_is_moved_aside_and_kept() {
    let changes: [fn(&Rig); 3] = [
        |_| (),
        |rig| removexattr(rig.directory("v1"), stamp::name()).unwrap_or_default(),
        |rig| assert!(downgrade(rig, 1, true)),
    ];
    for change in changes {
        let (mut rig, create) = with_forgotten_volume(Kind::Root, change);
        let mut agent = served(&rig, &create);
        assert_eq!((agent.failures(), names(&rig.directory("v1"))), (vec![], vec![]));
        assert_eq!(agent.recovered.volumes.leftovers(), 1);
        agent.serve(&[vec![rig.destroy(V1)]]);
        drop(agent);
        assert_eq!(rig.start().recovered.volumes.leftovers(), 1);
        assert!(leftover(&rig).exists());
        assert_eq!(mode(&rig.work_dir().join(".leftovers")), 0o700);
    }
}

#[test]
fn killed_anywhere_while_leftovers_are_moved_aside() {
    let mut places = std::collections::BTreeSet::new();
    for fuel in 1.. {
        // The earlier volume is another agent's, so no order number of this one can match it.
        let disk = folder();
        with_secret(Rig::new(Kind::Path(disk.path().to_owned())));
        let mut rig = Rig::new(Kind::Path(disk.path().to_owned()));
        let batches = [vec![rig.reserve(64), rig.create(V1)]];
        let end = rig.live(fuel, &mut places, |agent| agent.serve(&batches));
        rig.start().serve(&batches);
        assert_eq!(names(&rig.directory("v1")), NONE, "killed at {fuel}");
        let kept = fs::read_dir(disk.path().join(".leftovers")).unwrap().flatten();
        let kept = kept.filter(|entry| entry.path().join("ads/v1/secret").exists());
        assert_eq!(kept.count(), 1, "killed at {fuel}");
        if end.is_some() {
            break;
        }
    }
    assert!(places.contains("leftovers are moved aside"), "{places:?}");
}

#[test]
fn mount_disk_with_data_of_a_forgotten_volume_is_refused() {
    let Some(disk) = Mounted::try_new("size=1m") else { return };
    let (mut rig, create) = with_forgotten_volume(Kind::Mount(disk.path().to_owned()), |_| ());
    let failures = served(&rig, &create).failures();
    assert!(failures[0].contains("the data of an earlier volume"), "{failures:?}");
    fs::remove_file(disk.path().join("secret")).unwrap();
    let (create, destroy, again) = (rig.create(V1), rig.destroy(V1), rig.create(V1));
    assert_eq!(served(&rig, &create).total().volumes().count(), 1);

    // The last user loses access to the emptied disk. An operator's files go to the next volume.
    std::os::unix::fs::chown(disk.path(), Some(65_534), Some(65_534)).unwrap();
    fs::set_permissions(disk.path(), Permissions::from_mode(0o2770)).unwrap();
    served(&rig, &destroy);
    assert_eq!((fs::metadata(disk.path()).unwrap().uid(), mode(disk.path())), (0, 0o700));
    fs::write(disk.path().join("seed"), "x").unwrap();
    assert_eq!(served(&rig, &again).total().volumes().count(), 1);
    assert_eq!(names(disk.path()), ["seed"]);
}

#[test]
fn mount_disk_that_takes_no_stamp_must_be_empty() {
    let disk = Mounted(folder());
    if run(Command::new("mount").args(["-t", "ramfs", "none"]).arg(disk.path())).is_none() {
        return skip("needs the right to mount a ramfs");
    }
    let (rig, create) = with_forgotten_volume(Kind::Mount(disk.path().to_owned()), |_| ());
    let failures = served(&rig, &create).failures();
    assert!(failures[0].contains("the data of an earlier volume"), "{failures:?}");
    assert_eq!(names(disk.path()), ["secret"]);
}

#[test]
fn volume_of_another_agent_on_a_shared_disk_stays_in_its_place() {
    let disk = folder();
    let mut first = with_secret(Rig::new(Kind::Path(disk.path().to_owned())));
    let mut second = Rig::new(first.kind.clone());
    let mut batch = vec![second.reserve(64), second.create(V1), second.create(V1)];
    batch[2].operation_id = OperationId::parse("S0.3").unwrap();
    let mut agent = second.start();
    agent.serve(&[batch]);
    let refusals = agent.failures().into_iter().filter(|why| why.contains("of another agent"));
    assert_eq!(refusals.count(), 2, "created and recreated");
    assert_recognised(&mut first);
}

#[test]
fn restored_volume_survives_a_crash_between_its_stamp_and_its_record() {
    let mut rig = with_secret(Rig::new(Kind::Root));
    let restored = folder();
    copy("-r", rig.work_dir(), restored.path());
    rig.folder = restored;
    let before = fs::read(rig.checkpoint()).unwrap();
    drop(rig.start());
    fs::write(rig.checkpoint(), before).unwrap();
    // As on a file system without extended attributes.
    removexattr(rig.directory("v1"), stamp::name()).unwrap_or_default();
    assert_recognised(&mut rig);
}

#[test]
fn recreated_volume_gets_its_data_back() {
    let disk = Mounted::try_new("size=1m");
    let mount = disk.as_ref().map(|disk| Kind::Mount(disk.path().to_owned()));
    for kind in [Kind::Root].into_iter().chain(mount) {
        let (mut rig, _) = with_forgotten_volume(kind, |_| ());
        // As after a reconciliation, the CREATE has a later number than the lost one.
        let mut filler = Rig::new(rig.kind.clone());
        filler.reserve(64);
        let mut orders = vec![filler.create(&[("too-large", 128)]), rig.create(V1)];
        orders[1].operation_id = OperationId::parse("S0.3").unwrap();
        rig.start().serve(&[orders]);
        assert_recognised(&mut rig);
    }
}

#[test]
fn only_the_directories_above_a_volume_are_open_to_other_users() {
    let mut rig = Rig::new(Kind::Root);
    let batch = vec![rig.reserve(128), rig.create(&[("v1", 64), ("v2", 64)])];
    rig.start().serve(&[batch, vec![rig.destroy(&[("v2", 64)])]]);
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
        assert_eq!(mode(&rig.work_dir().join(path)), expected, "{path}");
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
fn destroy_is_executed_on_a_full_disk() {
    for takes_inodes in [false, true] {
        let Some(disk) = Mounted::try_new("size=16m,nr_inodes=256") else { return };
        let mut rig = Rig::new(Kind::Root);
        rig.folder = tempfile::tempdir_in(disk.path()).unwrap();
        let mut rig = with_secret(rig);
        let mut headroom = Headroom::new(rig.work_dir());
        headroom.check();
        assert!(!headroom.is_full() && rig.work_dir().join("headroom").exists());

        let mut agent = rig.start();
        fill(&rig.directory("v1"), takes_inodes);
        for _ in 0..2 {
            headroom.check();
            assert!(headroom.is_full() && !rig.work_dir().join("headroom").exists());
        }
        for _ in 0..100 {
            fill(&rig.directory("v1"), takes_inodes);
            agent.serve(&[vec![rig.reserve(1)]]);
        }
        drop(agent);
        fill(&rig.directory("v1"), takes_inodes);
        let mut agent = rig.start();
        agent.serve(&[vec![rig.destroy(V1)]]);
        assert_eq!(agent.failures(), NONE);
        assert!(!rig.directory("v1").exists());
        headroom.check();
        assert!(!headroom.is_full() && rig.work_dir().join("headroom").exists());
    }
}

#[test]
fn empty_volume_is_destroyed_when_no_inode_is_left_for_the_trash() {
    let Some(disk) = Mounted::try_new("size=1m,nr_inodes=32") else { return };
    let mut rig = Rig::new(Kind::Path(disk.path().to_owned()));
    let batch = vec![rig.reserve(64), rig.create(V1)];
    rig.start().serve(&[batch]);
    fill(disk.path(), true);
    let destroy = rig.destroy(V1);
    served(&rig, &destroy);
    assert!(!rig.directory("v1").exists());
}
