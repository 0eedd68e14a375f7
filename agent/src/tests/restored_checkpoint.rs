//! Copies the checkpoint at every step and restores it after the agent has moved on. Replaying its
//! intents must not destroy newer data.

use std::collections::BTreeSet;
use std::fs;

use rustix::fs::{XattrFlags, getxattr, setxattr};

use resources::cluster::message::Order;
use resources::types::id::Seq;

use super::harness::{Kind, Mounted, Rig, folder};
use crate::core::event::Write;
use crate::storage::volumes::stamp;

/// The batches before, during and after the copy. A volume `v1` exists at the end.
type Plot = fn(&mut Rig) -> [Vec<Order>; 3];

const PLOTS: [Plot; 4] = [
    // With inode reuse or on a mount, the later volume looks like the first.
    |rig| [with_volume(rig), vec![rig.destroy(V1)], vec![rig.create(V1)]],
    |rig| [with_volume(rig), vec![rig.destroy(V1), rig.create(V1)], vec![]],
    // A replayed CREATE finds the directory of a later one.
    |rig| [vec![rig.reserve(64)], vec![rig.create(V1), rig.destroy(V1)], vec![rig.create(V1)]],
    |rig| [vec![rig.reserve(64)], vec![rig.create(V1), rig.destroy(V1), rig.create(V1)], vec![]],
];
const V1: &[(&str, i64)] = &[("v1", 64)];

fn with_volume(rig: &mut Rig) -> Vec<Order> {
    vec![rig.reserve(64), rig.create(V1)]
}

fn has_stamps() -> bool {
    let written = setxattr(folder().path(), stamp::name(), b"", XattrFlags::empty());
    written
        .inspect_err(|_| test_support::skip("needs a file system with extended attributes"))
        .is_ok()
}

fn mount() -> Option<(Mounted, Rig)> {
    let mounted = Mounted::try_new("size=1m").filter(|_| has_stamps())?;
    let rig = Rig::new(Kind::Mount(mounted.path().to_owned()));
    Some((mounted, rig))
}

/// Returns a copy of the checkpoint with `orders` as unexecuted intents.
fn copy_with(rig: &Rig, orders: &[Order]) -> Vec<u8> {
    let own = fs::read(rig.checkpoint()).unwrap();
    rig.start().recovered.checkpoint.commit(&[Write::Intents(orders.to_vec())]).unwrap();
    let copy = fs::read(rig.checkpoint()).unwrap();
    fs::write(rig.checkpoint(), own).unwrap();
    copy
}

/// Checks that newer data survives, for a copy taken at each step of each scenario.
fn later_data_stays(kind: impl Fn() -> Kind) {
    if !has_stamps() {
        return;
    }
    for (number, plot) in PLOTS.iter().enumerate() {
        for fuel in 1.. {
            let mut rig = Rig::new(kind());
            let batches = plot(&mut rig);
            rig.start().serve(&batches[..1]);
            let end = rig.live(fuel, &mut BTreeSet::new(), |agent| agent.serve(&batches[..2]));
            let copy = fs::read(rig.checkpoint()).unwrap();

            rig.start().serve(&batches);
            let precious = rig.directory("v1").join("precious");
            fs::write(&precious, "x").unwrap();
            fs::write(rig.checkpoint(), copy).unwrap();
            drop(rig.start());
            assert!(fs::remove_file(precious).is_ok(), "plot {number}, copied at {fuel}");
            if end.is_some() {
                break;
            }
        }
    }
}

#[test]
fn on_the_root_disk() {
    later_data_stays(|| Kind::Root);
}

#[test]
fn on_a_path_disk() {
    let disks = folder();
    let own = || tempfile::tempdir_in(disks.path()).unwrap().keep();
    later_data_stays(|| Kind::Path(own()));
}

#[test]
fn on_a_mount_disk() {
    let Some(mounted) = Mounted::try_new("size=1m") else { return };
    later_data_stays(|| Kind::Mount(mounted.path().to_owned()));
}

/// Skipping the replay also keeps that batch's tasks off the later volume.
#[test]
fn nothing_is_replayed_where_a_later_volume_stands() {
    let Some((_mounted, mut rig)) = mount() else { return };
    let batches = [with_volume(&mut rig), vec![rig.destroy(V1), rig.create(&[("v2", 64)])]];
    rig.start().serve(&[]);
    let copy = copy_with(&rig, &batches[0]);
    rig.start().serve(&batches);
    fs::write(rig.checkpoint(), copy).unwrap();
    assert_eq!(rig.start().applied(), Seq(0));
}

/// The masters resend the DESTROY if they were restored too.
#[test]
fn destroy_that_is_ordered_again_spares_the_later_volume() {
    let Some((mounted, mut rig)) = mount() else { return };
    let batches = [with_volume(&mut rig), vec![rig.destroy(V1)], vec![rig.create(&[("v2", 64)])]];
    rig.start().serve(&batches[..1]);
    let copy = fs::read(rig.checkpoint()).unwrap();
    rig.start().serve(&batches);
    fs::write(mounted.path().join("precious"), "x").unwrap();
    fs::write(rig.checkpoint(), copy).unwrap();

    let mut agent = rig.start();
    let reason = format!("{}: a later volume was made there", mounted.path().display());
    assert_eq!(agent.unavailable(), [reason]);
    agent.serve(&batches[..2]);
    assert!(mounted.path().join("precious").exists());
}

#[test]
fn former_work_directory_spares_the_volume_of_its_successor() {
    let Some((mounted, mut former)) = mount() else { return };
    let batches = [with_volume(&mut former), vec![former.destroy(V1)]];
    former.start().serve(&batches[..1]);
    let copy = copy_with(&former, &batches[1]);
    let mut successor = Rig::new(former.kind.clone());
    let batch = with_volume(&mut successor);
    successor.start().serve(&[batch]);
    fs::write(mounted.path().join("precious"), "x").unwrap();

    fs::write(former.checkpoint(), copy).unwrap();
    drop(former.start());
    assert!(mounted.path().join("precious").exists());
}

/// `cp -a later/. earlier/` copies the stamp along with the files.
#[test]
fn stamp_that_was_copied_counts_as_none() {
    if !has_stamps() {
        return;
    }
    let mut rig = Rig::new(Kind::Root);
    let batch = vec![rig.reserve(128), rig.create(V1), rig.create(&[("v2", 64)])];
    rig.start().serve(&[batch]);
    let mut value = [0; 512];
    let length = getxattr(rig.directory("v2"), stamp::name(), &mut value[..]).unwrap();
    setxattr(rig.directory("v1"), stamp::name(), &value[..length], XattrFlags::empty()).unwrap();

    let mut agent = rig.start();
    assert_eq!(agent.unavailable(), Vec::<String>::new());
    agent.serve(&[vec![rig.destroy(V1)]]);
    assert!(!rig.directory("v1").exists());
}

/// Otherwise a task could protect its data from a DESTROY. This needs root: without it, tasks run
/// as the agent's user.
#[test]
fn stamp_that_a_task_can_write_counts_as_none() {
    if !rustix::process::geteuid().is_root() {
        return test_support::skip("needs root");
    }
    if !has_stamps() {
        return;
    }
    let mut rig = Rig::new(Kind::Root);
    let batch = with_volume(&mut rig);
    rig.start().serve(&[batch]);
    let mut value = [0; 512];
    let length = getxattr(rig.directory("v1"), stamp::name(), &mut value[..]).unwrap();
    let mut later: serde_json::Value = serde_json::from_slice(&value[..length]).unwrap();
    later["seq"] = 20.into();
    let later = later.to_string().into_bytes();
    setxattr(rig.directory("v1"), "user.holdfast.made", &later, XattrFlags::empty()).unwrap();

    rig.start().serve(&[vec![rig.destroy(V1)]]);
    assert!(!rig.directory("v1").exists());
}
