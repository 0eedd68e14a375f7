//! A checkpoint is copied at any moment, and put back after the agent has gone on. What it had
//! begun then runs again, and must not take what was written since.

use std::collections::BTreeSet;
use std::fs;

use resources::message::Order;

use super::rig::{Kind, Mounted, Rig, folder};

/// The orders before the batch in which the copy is taken, that batch, and one after it. In the
/// end there is a volume `v1`.
type Plot = fn(&mut Rig) -> [Vec<Order>; 3];

const PLOTS: [Plot; 4] = [
    // On a disk that uses inodes again, or a mount, the later volume looks like the first.
    |rig| [with_volume(rig), vec![rig.destroy(V1)], vec![rig.create(V1)]],
    |rig| [with_volume(rig), vec![rig.destroy(V1), rig.create(V1)], vec![]],
    // A CREATE takes over the directory that it finds.
    |rig| [vec![rig.reserve(64)], vec![rig.create(V1), rig.destroy(V1)], vec![rig.create(V1)]],
    |rig| [vec![rig.reserve(64)], vec![rig.create(V1), rig.destroy(V1), rig.create(V1)], vec![]],
];
const V1: &[(&str, i64)] = &[("v1", 64)];

fn with_volume(rig: &mut Rig) -> Vec<Order> {
    vec![rig.reserve(64), rig.create(V1)]
}

/// Takes the copy at each step of each plot.
fn later_data_stays(kind: impl Fn() -> Kind) {
    let probe = folder();
    let flags = rustix::fs::XattrFlags::empty();
    if rustix::fs::setxattr(probe.path(), "user.probe", b"", flags).is_err() {
        eprintln!("skipped: this file system keeps no extended attributes");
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
fn on_a_mount_disk() {
    let Some(mounted) = Mounted::try_new("size=1m") else { return };
    later_data_stays(|| Kind::Mount(mounted.path().to_owned()));
}
