//! Copies the checkpoint at every step and restores it after the agent has moved on. Replaying its
//! intents must not destroy newer data.

use std::collections::BTreeSet;
use std::fs;

use rustix::fs::{XattrFlags, getxattr, setxattr};

use agent_protocol::message::Order;
use resources::types::id::Seq;

use super::harness::{DiskKind, Fixture, Mounted, temp_dir};
use crate::core::event::Write;
use crate::storage::volumes::stamp;

/// The batches before, during and after the copy. A volume `v1` exists at the end.
type Scenario = fn(&mut Fixture) -> [Vec<Order>; 3];

const SCENARIOS: [Scenario; 4] = [
    // With inode reuse or on a mount, the later volume looks like the first.
    |rig| [with_volume(rig), vec![rig.destroy(V1)], vec![rig.create(V1)]],
    |rig| [with_volume(rig), vec![rig.destroy(V1), rig.create(V1)], vec![]],
    // A replayed CREATE finds the directory of a later one.
    |rig| [vec![rig.reserve(64)], vec![rig.create(V1), rig.destroy(V1)], vec![rig.create(V1)]],
    |rig| [vec![rig.reserve(64)], vec![rig.create(V1), rig.destroy(V1), rig.create(V1)], vec![]],
];
const V1: &[(&str, i64)] = &[("v1", 64)];

fn with_volume(fixture: &mut Fixture) -> Vec<Order> {
    vec![fixture.reserve(64), fixture.create(V1)]
}

fn require_stamps() {
    let written = setxattr(temp_dir().path(), stamp::attribute_name(), b"", XattrFlags::empty());
    written.expect("this test needs a file system with extended attributes");
}

fn mount() -> (Mounted, Fixture) {
    require_stamps();
    let mounted = Mounted::tmpfs("size=1m");
    let fixture = Fixture::new(DiskKind::Mount(mounted.path().to_owned()));
    (mounted, fixture)
}

/// Returns a copy of the checkpoint with `orders` as unexecuted intents.
fn checkpoint_with_intents(fixture: &Fixture, orders: &[Order]) -> Vec<u8> {
    let own = fs::read(fixture.checkpoint()).unwrap();
    fixture.start().recovered.checkpoint.commit(&[Write::Intents(orders.to_vec())]).unwrap();
    let copy = fs::read(fixture.checkpoint()).unwrap();
    fs::write(fixture.checkpoint(), own).unwrap();
    copy
}

/// Checks that newer data survives, for a copy taken at each step of each scenario.
fn assert_later_data_survives(kind: impl Fn() -> DiskKind) {
    require_stamps();
    for (number, scenario) in SCENARIOS.iter().enumerate() {
        for kill_at in 1.. {
            let mut fixture = Fixture::new(kind());
            let batches = scenario(&mut fixture);
            fixture.start().serve(&batches[..1]);
            let result = fixture.run_until_killed(kill_at, &mut BTreeSet::new(), |agent| {
                agent.serve(&batches[..2])
            });
            let copy = fs::read(fixture.checkpoint()).unwrap();

            fixture.start().serve(&batches);
            let precious = fixture.directory("v1").join("precious");
            fs::write(&precious, "x").unwrap();
            fs::write(fixture.checkpoint(), copy).unwrap();
            drop(fixture.start());
            assert!(fs::remove_file(precious).is_ok(), "plot {number}, copied at {kill_at}");
            if result.is_some() {
                break;
            }
        }
    }
}

#[test]
#[ignore = "system: needs extended attributes"]
fn on_the_root_disk() {
    assert_later_data_survives(|| DiskKind::Root);
}

#[test]
#[ignore = "system: needs extended attributes"]
fn on_a_path_disk() {
    let disks = temp_dir();
    let own = || tempfile::tempdir_in(disks.path()).unwrap().keep();
    assert_later_data_survives(|| DiskKind::Path(own()));
}

#[test]
#[ignore = "system: needs root and extended attributes"]
fn on_a_mount_disk() {
    let mounted = Mounted::tmpfs("size=1m");
    assert_later_data_survives(|| DiskKind::Mount(mounted.path().to_owned()));
}

/// Skipping the replay also keeps that batch's tasks off the later volume.
#[test]
#[ignore = "system: needs root and extended attributes"]
fn replay_is_skipped_if_a_later_volume_exists() {
    let (_mounted, mut fixture) = mount();
    let batches =
        [with_volume(&mut fixture), vec![fixture.destroy(V1), fixture.create(&[("v2", 64)])]];
    fixture.start().serve(&[]);
    let copy = checkpoint_with_intents(&fixture, &batches[0]);
    fixture.start().serve(&batches);
    fs::write(fixture.checkpoint(), copy).unwrap();
    assert_eq!(fixture.start().applied(), Seq(0));
}

/// The masters resend the DESTROY if they were restored too.
#[test]
#[ignore = "system: needs root and extended attributes"]
fn destroy_that_is_ordered_again_spares_the_later_volume() {
    for is_job in [false, true] {
        let (mounted, mut fixture) = mount();
        let batches = [
            with_volume(&mut fixture),
            vec![fixture.destroy_by(is_job, V1)],
            vec![fixture.create(&[("v2", 64)])],
        ];
        fixture.start().serve(&batches[..1]);
        let copy = fs::read(fixture.checkpoint()).unwrap();
        fixture.start().serve(&batches);
        fs::write(mounted.path().join("precious"), "x").unwrap();
        fs::write(fixture.checkpoint(), copy).unwrap();

        let mut agent = fixture.start();
        let reason = format!("{}: a later volume was made there", mounted.path().display());
        assert_eq!(agent.unavailable(), [reason]);
        agent.serve(&batches[..2]);
        agent.check_volumes();
        assert!(mounted.path().join("precious").exists());
    }
}

#[test]
#[ignore = "system: needs root and extended attributes"]
fn former_work_directory_spares_the_volume_of_its_successor() {
    let (mounted, mut former) = mount();
    let batches = [with_volume(&mut former), vec![former.destroy(V1)]];
    former.start().serve(&batches[..1]);
    let copy = checkpoint_with_intents(&former, &batches[1]);
    let mut successor = Fixture::new(former.kind.clone());
    let batch = with_volume(&mut successor);
    successor.start().serve(&[batch]);
    fs::write(mounted.path().join("precious"), "x").unwrap();

    fs::write(former.checkpoint(), copy).unwrap();
    drop(former.start());
    assert!(mounted.path().join("precious").exists());
}

/// `cp -a later/. earlier/` copies the stamp along with the files.
#[test]
#[ignore = "system: needs extended attributes"]
fn copied_stamp_is_ignored() {
    require_stamps();
    let mut fixture = Fixture::new(DiskKind::Root);
    let batch = vec![fixture.reserve(128), fixture.create(V1), fixture.create(&[("v2", 64)])];
    fixture.start().serve(&[batch]);
    let mut value = [0; 512];
    let length =
        getxattr(fixture.directory("v2"), stamp::attribute_name(), &mut value[..]).unwrap();
    setxattr(
        fixture.directory("v1"),
        stamp::attribute_name(),
        &value[..length],
        XattrFlags::empty(),
    )
    .unwrap();

    let mut agent = fixture.start();
    assert_eq!(agent.unavailable(), Vec::<String>::new());
    agent.serve(&[vec![fixture.destroy(V1)]]);
    assert!(!fixture.directory("v1").exists());
}

/// Otherwise a task could protect its data from a DESTROY. This needs root: without it, tasks run
/// as the agent's user.
#[test]
#[ignore = "system: needs root and extended attributes"]
fn stamp_writable_by_a_task_is_ignored() {
    test_support::require::root();
    require_stamps();
    let mut fixture = Fixture::new(DiskKind::Root);
    let batch = with_volume(&mut fixture);
    fixture.start().serve(&[batch]);
    let mut value = [0; 512];
    let length =
        getxattr(fixture.directory("v1"), stamp::attribute_name(), &mut value[..]).unwrap();
    let mut later: serde_json::Value = serde_json::from_slice(&value[..length]).unwrap();
    later["seq"] = 20.into();
    let later = later.to_string().into_bytes();
    setxattr(fixture.directory("v1"), "user.holdfast.made", &later, XattrFlags::empty()).unwrap();

    fixture.start().serve(&[vec![fixture.destroy(V1)]]);
    assert!(!fixture.directory("v1").exists());
}
