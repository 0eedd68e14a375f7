//! Imports copies of a real Mesos work directory, intact and damaged.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use prost::Message as _;
use proto::convert::resource::to_wire;
use resources::format::wire::Format;

use crate::tests::harness::{Agent, DiskKind, Fixture, snapshot_tree, temp_dir};

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/data/mesos-agent/work-dir/.");
const ID: &str = "e45647a1-8e5b-436a-8761-c350e1da2f58-S0";
const INFO: &str = "meta/resources/resources.info";
const STATE: &str = "meta/resources/resources_and_operations.state";
const LATEST: &str = "meta/slaves/latest";
/// The offset of the second record in `resources.info`.
const SECOND_RECORD: u64 = 53;

fn sample() -> Fixture {
    let mut fixture = Fixture::new(DiskKind::Root);
    let copied = Command::new("cp").args(["-a", SAMPLE]).arg(fixture.work_dir()).status();
    assert!(copied.unwrap().success());
    fixture.flags = vec!["--import-mesos".to_owned()];
    fixture
}

fn resize(path: &Path, length: u64) {
    fs::File::options().write(true).open(path).unwrap().set_len(length).unwrap();
}

#[track_caller]
fn assert_refused(fixture: &Fixture, flags: &[&str], expected: &str) {
    let before = snapshot_tree(fixture.work_dir());
    let error = fixture.start_error(flags);
    assert!(error.contains(expected), "{error}");
    assert_eq!(snapshot_tree(fixture.work_dir()), before, "{error}");
}

#[test]
fn import_survives_a_crash_at_every_step() {
    let mut failpoints = BTreeSet::new();
    for kill_at in 1.. {
        let mut fixture = sample();
        let volume = fixture.work_dir().join("volumes/roles/db/pg-0");
        let identity = || fs::metadata(&volume).map(|it| (it.ino(), it.mode())).unwrap();
        let (files, directory) = (snapshot_tree(fixture.work_dir()), identity());
        let is_complete = fixture.run_until_killed(kill_at, &mut failpoints, |_| ()).is_some();

        let mut agent = fixture.start();
        agent.register();
        let first = agent.registration().clone();
        assert_eq!(first.agent_id.unwrap().as_str(), ID);
        assert_eq!((first.imported.unwrap().len(), first.unavailable.len()), (6, 0));
        drop(agent);

        fixture.flags.clear();
        let mut agent = fixture.start();
        agent.register();
        assert_eq!(agent.registration().imported, None);
        assert_eq!(agent.registration().resources_digest, first.resources_digest);
        let after = snapshot_tree(fixture.work_dir());
        assert!(files.iter().all(|file| after.contains(file)), "killed at {kill_at}");
        assert_eq!(identity(), directory);
        if is_complete {
            break;
        }
    }
    assert!(failpoints.contains("an imported volume is stamped"));
    assert!(failpoints.contains("the checkpoint is made under another name"));
}

#[test]
fn damaged_directories_are_refused_and_unchanged() {
    let check = |expected: &str, damage: fn(&Path)| {
        let fixture = sample();
        damage(fixture.work_dir());
        assert_refused(&fixture, &[], expected);
    };
    check("info: the record at byte 53 is truncated", |it| resize(&it.join(INFO), 60));
    check("(1 entries) differs", |it| resize(&it.join(INFO), SECOND_RECORD));
    check("at most 8 MiB", |it| resize(&it.join(INFO), 9 << 20));
    check("state: the record at byte 0", |it| resize(&it.join(STATE), 0));
    check("slave.info: the record", |it| resize(&it.join(LATEST).join("slave.info"), 9));
    check("pg-1 is missing", |it| fs::remove_dir_all(it.join("volumes/roles/db/pg-1")).unwrap());
    check("not a plain directory", |it| {
        fs::rename(it.join("volumes/roles/db"), it.join("elsewhere")).unwrap();
        symlink(it.join("elsewhere"), it.join("volumes/roles/db")).unwrap();
    });
    check("no record of this volume", |it| {
        fs::remove_file(it.join(STATE)).unwrap();
        resize(&it.join(INFO), SECOND_RECORD);
    });
    check("during an operation", |it| {
        fs::write(it.join(INFO).with_extension("target"), "").unwrap()
    });
    check("resource providers", |it| {
        fs::create_dir_all(it.join(LATEST).join("resource_providers/lvm")).unwrap()
    });
    check("the checkpoint is missing", |it| fs::write(it.join("meta/checkpoint_id"), "k").unwrap());
}

#[test]
fn wrong_flags_are_refused() {
    let mut fixture = sample();
    assert_refused(&fixture, &["--resources=cpus:1"], "use the --resources of the Mesos agent");
    fixture.flags.clear();
    assert_refused(&fixture, &[], "add --import-mesos");
    assert_refused(&Fixture::new(DiskKind::Root), &["--import-mesos"], "correct --work-dir");
}

#[test]
fn a_running_task_prevents_the_import() {
    let fixture = sample();
    let sandbox = fixture.work_dir().join("slaves/s/frameworks/f/executors/e/runs/r");
    let mut task = Command::new("sh");
    task.args(["-c", "echo; read line"]).env("MESOS_DIRECTORY", sandbox);
    let mut task = task.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    std::io::Read::read_exact(task.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    assert_refused(&fixture, &[], &format!("still running (pid {})", task.id()));
    task.wait().unwrap();
    assert_eq!(fixture.start().total().volumes().count(), 2);
}

#[test]
fn changes_by_mesos_need_a_new_import() {
    let fixture = sample();
    let path = |name: &str| fixture.work_dir().join(name);
    fs::remove_file(path(LATEST)).unwrap();
    symlink(format!("/moved/meta/slaves/{ID}"), path(LATEST)).unwrap();
    fs::remove_file(path(STATE)).unwrap();
    drop(fixture.start());
    let rest = fs::read(path(INFO)).unwrap().split_off(SECOND_RECORD.try_into().unwrap());
    fs::write(path(INFO), rest).unwrap();
    assert_refused(&fixture, &[], "since the import");
    for name in ["meta/agent.redb", "meta/checkpoint_id"] {
        fs::remove_file(path(name)).unwrap();
    }
    let agent = Agent::try_start(&fixture.config(&["--hostname=new"])).unwrap();
    assert_eq!((agent.total().checkpointed().len(), agent.unavailable().len()), (5, 0));
    assert_eq!(agent.recovered.core.identity().info.hostname, "new");
}

#[test]
fn a_volume_on_a_path_disk_is_imported_and_destroyed() {
    let disk = temp_dir();
    let mut fixture = Fixture::new(DiskKind::Path(disk.path().to_owned()));
    fixture.flags.push("--import-mesos".to_owned());
    let message = to_wire(&fixture.volume("v", 64), Format::Pre).encode_to_vec();
    let length = u32::try_from(message.len()).unwrap().to_le_bytes();
    fs::create_dir_all(fixture.work_dir().join("meta/resources")).unwrap();
    fs::write(fixture.work_dir().join(INFO), [&length[..], &message[..]].concat()).unwrap();
    fs::create_dir_all(fixture.directory("v").join("data")).unwrap();
    let mut agent = fixture.start();
    let mut destroy = fixture.destroy(&[("v", 64)]);
    destroy.seq = agent.applied().next();
    agent.serve(&[vec![destroy]]);
    assert_eq!(agent.registration().agent_id, None);
    assert!(!fixture.directory("v").exists());
    drop(agent);
    assert_eq!(fixture.start().total().volumes().count(), 0, "the import is not repeated");
}
