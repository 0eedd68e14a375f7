//! The methods of capture, the freeze and the disk space.

use std::fs;
use std::process::Command;
use std::time::Duration;

use agent_protocol::backup::{Method, WorkStatus};

use super::{Rig, TIMEOUT, restore, start, wait_until};
use crate::exec::helper::{Interruption, while_paused};
use crate::exec::system::process;
use crate::tests::harness::{DiskKind, Mounted, supervisor_command, temp_dir};

/// At any moment, the log is as long as the table or one byte longer. The writer is not the task's
/// first process, and has left its session.
const WRITER: &str =
    "setsid sh -c 'while :; do echo >>wal/count; echo >>data/count; sleep 0.001; done' & wait";

fn mount_new(file_system: &str) -> Mounted {
    let disk = Mounted(temp_dir());
    let script = "cd $0; truncate -s 320M image; mkfs.$1 -q image; mount -o loop image $0";
    let output =
        Command::new("sh").args(["-ec", script]).arg(disk.path()).arg(file_system).output();
    assert!(
        output.unwrap().status.success(),
        "this test needs root, loop devices and {file_system}"
    );
    disk
}

fn count(rig: &Rig, volume: &str) -> u64 {
    fs::metadata(rig.fixture.directory(volume).join("count")).map_or(0, |it| it.len())
}

fn wait_for_a_write(rig: &Rig) {
    let before = count(rig, "data");
    wait_until(|| count(rig, "data") > before);
}

fn check_consistency(rig: &Rig, method: Method) {
    rig.launch(WRITER);
    wait_for_a_write(rig);
    let before = count(rig, "data");
    let snapshot = rig.back_up();
    assert_eq!(snapshot.method, method);
    wait_for_a_write(rig);
    rig.task.take();
    assert_eq!(rig.run(restore(&snapshot)), WorkStatus::Done);
    let [data, wal] = ["new-data", "new-wal"].map(|it| count(rig, it));
    assert!(before <= data && (data..=data + 1).contains(&wal), "{before} {data} {wal}");
}

#[test]
#[ignore = "system: needs restic"]
fn a_copy_has_all_volumes_from_one_moment() {
    let rig = Rig::new(DiskKind::Root, &[]);
    check_consistency(&rig, Method::Copy);
}

#[test]
#[ignore = "system: needs root, restic and loop devices"]
fn xfs_is_captured_by_reflinks() {
    let disk = mount_new("xfs");
    let rig = Rig::new(DiskKind::Path(disk.path().into()), &[]);
    check_consistency(&rig, Method::Reflink);
}

#[test]
#[ignore = "system: needs root, restic and loop devices"]
fn btrfs_is_captured_by_snapshots_unless_they_would_omit_a_subvolume() {
    let disk = mount_new("btrfs");
    let mut rig = Rig::new(DiskKind::Path(disk.path().into()), &[]);
    check_consistency(&rig, Method::Snapshot);
    rig.shell("touch -r wal/log $WORK/time; echo LOG >wal/log; touch -r $WORK/time wal/log");
    rig.shell("btrfs subvolume create data/inner; echo kept >data/inner/file");
    let snapshot = rig.back_up();
    assert_eq!(snapshot.method, Method::Reflink);
    assert_eq!(rig.run(restore(&snapshot)), WorkStatus::Done);
    assert_eq!(rig.shell("cat new-data/inner/file new-wal/log"), "kept\nLOG");

    rig.agent.check_volumes();
    assert!(rig.agent.unavailable().is_empty());
    rig.agent.serve(&[vec![rig.fixture.destroy(&[("data", 4)])]]);
    rig.agent.recovered.volumes.empty_trash(rig.agent.applied());
    assert_eq!((rig.fixture.directory("data").exists(), rig.fixture.trash()), (false, 0));
}

#[test]
#[ignore = "system: needs restic"]
fn a_capture_that_exceeds_max_pause_fails_and_names_the_alternatives() {
    let rig = Rig::new(DiskKind::Root, &[]);
    rig.launch(WRITER);
    rig.fails(rig.capture(0), "in 3 attempts; raise max_pause, use a btrfs disk");
    wait_for_a_write(&rig);
}

#[test]
#[ignore = "system: needs restic"]
fn a_task_is_thawed_while_the_agent_hangs() {
    let rig = Rig::new(DiskKind::Root, &[]);
    let (entries, helper) = ([rig.launch(WRITER)], supervisor_command());
    let paused =
        while_paused(&helper, &entries, Duration::from_millis(300), || wait_for_a_write(&rig));
    assert_eq!(paused.unwrap(), Err(Interruption::Deadline));

    let stop = || {
        assert_eq!(process::stat(entries[0].pid).unwrap().state, 'T');
        rig.task.take();
    };
    let paused = while_paused(&helper, &entries, TIMEOUT, stop).unwrap();
    assert!(matches!(paused, Err(Interruption::Task(_))), "{paused:?}");
}

#[test]
#[ignore = "system: needs root and restic"]
fn a_backup_leaves_the_space_that_volumes_can_grow_into() {
    // The volumes may take 16 MB, and the margin is 2 MB.
    let disk = Mounted::tmpfs("size=20m");
    let rig = Rig::new(DiskKind::Path(disk.path().into()), &[]);
    rig.shell("head -c 3M /dev/zero >data/table");
    rig.fails(rig.capture(0), "must stay free for its volumes");
    rig.shell("head -c 1M /dev/zero >data/table");
    rig.back_up();
    // Like overwrites under a snapshot, this takes space during the upload.
    rig.before_restic("[ $1 != backup ] || { head -c 2M /dev/zero >taken; exec sleep 600; }");
    rig.fails(rig.capture(0), "must stay free for its volumes");
}

#[test]
#[ignore = "system: needs restic"]
fn a_restarted_agent_removes_the_leftovers_of_its_backups() {
    let rig = Rig::new(DiskKind::Root, &[]);
    let sandbox = rig.launch("exec sleep 600");
    let home = rig.agent.recovered.volumes.staging(rig.fixture.work_dir()).join("old");
    fs::create_dir_all(home.join("data")).unwrap();
    let mut restic = Command::new("sleep").arg("600").env("HOME", &home).spawn().unwrap();
    wait_until(|| process::has_variable(restic.id(), &format!("HOME={}", home.display())));
    start(&rig.agent, &rig.runtime).0.shared.cleaned.wait();
    assert!(!home.exists() && !sandbox.is_running() && !process::is_alive(restic.id()));
    restic.wait().unwrap();
}
