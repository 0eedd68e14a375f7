//! Checks that broken disks and directories give a one-line error or an unavailable volume, and
//! that nothing is deleted.

use std::fs;
use std::os::unix::fs::symlink;

use tokio::net::TcpListener;

use agent_protocol::message::MasterMessage;

use super::harness::{
    Agent, DiskKind, Fixture, Mounted, config, mount_at, snapshot_tree, temp_dir, unmount,
};
use crate::RunError;
use crate::core::event::Write;
use crate::startup::progress::Progress;
use crate::startup::recovery::recover;
use crate::storage::checkpoint::Checkpoint;

#[tokio::test]
async fn port_in_use_gives_one_line_error() {
    let folder = temp_dir();
    let occupied = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = config(folder.path(), &[]);
    config.listen.port = occupied.local_addr().unwrap().port();
    let error = crate::run(config).await.unwrap_err();
    assert!(matches!(error, RunError::Listen { .. }), "{error}");
    super::harness::one_line(&error);
}

#[test]
fn mount_disk_needs_a_mount() {
    let root = temp_dir();
    let fixture = Fixture::new(DiskKind::Mount(root.path().to_owned()));
    let error = recover(&fixture.config(&[]), &Progress::default()).unwrap_err();
    assert!(matches!(error, RunError::NotMounted { .. }), "{error}");
    assert_eq!(snapshot_tree(fixture.work_dir()), [], "nothing is made");
}

#[test]
fn second_agent_on_a_work_directory_is_refused() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut first = fixture.start();
    first.register();
    let text = fixture.start_error(&[]);
    assert!(text.contains("another agent process runs on this work directory"), "{text}");
    drop(first);
    fixture.start();
}

#[test]
fn master_of_another_cluster_is_ignored() {
    let mut fixture = Fixture::new(DiskKind::Root);
    let batch = vec![fixture.reserve(100), fixture.create(&[("v1", 64)])];
    fixture.start().serve(&[batch]);
    for _ in 0..2 {
        let mut agent = fixture.start();
        agent.step(crate::core::event::Event::Opened);
        agent.receive_from("d", MasterMessage::Ping);
        assert!(!agent.sent.contains(&agent_protocol::message::AgentMessage::Pong));
        assert_eq!(agent.exit, None, "its own masters may still be there");
    }
    assert!(fixture.directory("v1").is_dir());
    assert_eq!(fixture.start().total().volumes().count(), 1);
}

#[test]
#[ignore = "system: needs root"]
fn read_only_disk_gives_one_line_error() {
    let mounted = Mounted::tmpfs("size=16m");
    let mut fixture = Fixture::new(DiskKind::Root);
    fixture.temp_dir = tempfile::tempdir_in(mounted.path()).unwrap();
    fixture.start();
    mounted.mount("remount,ro");
    let text = fixture.start_error(&[]);
    assert!(text.contains("agent.redb") && text.contains("Read-only file system"), "{text}");
    mounted.mount("remount,rw");
    fixture.start();
}

#[test]
#[ignore = "system: needs root"]
fn full_disk_at_the_first_start() {
    let mounted = Mounted::tmpfs("size=16k");
    let mut fixture = Fixture::new(DiskKind::Root);
    fixture.temp_dir = tempfile::tempdir_in(mounted.path()).unwrap();
    let text = fixture.start_error(&[]);
    assert!(text.contains("agent.redb") && text.contains("No space left"), "{text}");
    mounted.mount("remount,size=16m");
    fixture.start();
}

#[test]
#[ignore = "system: needs root"]
fn full_disk_while_running() {
    let mounted = Mounted::tmpfs("size=16m");
    let mut fixture = Fixture::new(DiskKind::Root);
    fixture.temp_dir = tempfile::tempdir_in(mounted.path()).unwrap();
    let batch = vec![fixture.reserve(100), fixture.create(&[("v1", 64)])];
    let mut agent = fixture.start();
    agent.serve(&[batch]);
    let total = agent.total().clone();
    let filler = mounted.path().join("filler");
    let _full = fs::write(&filler, vec![7; 16 << 20]).unwrap_err();
    // Write more than the file has preallocated.
    let put = (0..8_000).map(|n| {
        let mut resource = fixture.reserved(1);
        resource.name = format!("name{n}").into();
        (resource, 1)
    });
    let write = Write::Entries { removed: Vec::new(), put: put.collect() };
    let failure = agent.recovered.checkpoint.commit(&[write]).unwrap_err().to_string();
    assert!(failure.contains("No space left"), "{failure}");
    drop(agent);
    fs::remove_file(filler).unwrap();
    let agent = fixture.start();
    assert_eq!(*agent.total(), total, "the last checkpoint stands");
    assert!(fixture.directory("v1").is_dir());
}

/// With no inodes left on a PATH disk, the whole CREATE fails and is rolled back.
#[test]
#[ignore = "system: needs root"]
fn full_disk_fails_the_create() {
    let mounted = Mounted::tmpfs("size=64k,nr_inodes=12");
    let mut fixture = Fixture::new(DiskKind::Path(mounted.path().join("disk")));
    let volumes: Vec<String> = (0..9).map(|n| format!("v{n}")).collect();
    let volumes: Vec<(&str, i64)> = volumes.iter().map(|id| (id.as_str(), 1)).collect();
    let batch = vec![fixture.reserve(100), fixture.create(&volumes), fixture.create(&[("w", 1)])];
    let mut agent = fixture.start();
    agent.serve(&[batch]);
    let failures = agent.failures();
    assert!(failures.len() == 1 && failures[0].contains("No space left"), "{failures:?}");
    let directory = fixture.directory("w");
    assert!(directory.is_dir());
    let remaining = fs::read_dir(directory.parent().unwrap()).unwrap().count();
    assert_eq!(remaining, 1, "the failed ones are taken back");
    assert!(agent.total().contains_one(&fixture.reserved(99)), "the reservation stands");
}

fn with_two_volumes() -> Fixture {
    let mut fixture = Fixture::new(DiskKind::Root);
    let batch = vec![fixture.reserve(200), fixture.create(&[("v1", 64), ("v2", 64)])];
    fixture.start().serve(&[batch]);
    fixture
}

/// Asserts that `v1`, replaced by something else, is unavailable and that destroying it succeeds.
fn assert_left_alone(fixture: &mut Fixture, expected_reason: &str) {
    let mut agent = fixture.start();
    let reasons = agent.unavailable();
    assert!(reasons.len() == 1 && reasons[0].ends_with(expected_reason), "{reasons:?}");
    agent.register();
    assert_eq!(agent.registration().unavailable, [fixture.volume("v1", 64)]);
    let batch = vec![fixture.destroy(&[("v1", 64)])];
    agent.serve(&[batch]);
    assert_eq!(agent.failures(), Vec::<String>::new());
    assert_eq!(agent.unavailable(), Vec::<String>::new());
    assert!(fixture.directory("v2").is_dir(), "the other volume");
}

#[test]
fn volume_replaced_by_a_file() {
    let mut fixture = with_two_volumes();
    fs::remove_dir(fixture.directory("v1")).unwrap();
    fs::write(fixture.directory("v1"), "precious").unwrap();
    assert_left_alone(&mut fixture, "no directory");
    assert_eq!(fs::read_to_string(fixture.directory("v1")).unwrap(), "precious");
}

#[test]
fn volume_replaced_by_a_link() {
    let mut fixture = with_two_volumes();
    let elsewhere = temp_dir();
    fs::write(elsewhere.path().join("precious"), "x").unwrap();
    let moved = fixture.work_dir().join("moved");
    fs::rename(fixture.directory("v1"), &moved).unwrap();
    symlink(elsewhere.path(), fixture.directory("v1")).unwrap();
    assert_left_alone(&mut fixture, "symbolic link");
    assert!(fixture.directory("v1").is_symlink() && moved.is_dir());
    assert!(elsewhere.path().join("precious").exists());
}

#[test]
#[ignore = "system: needs root"]
fn volume_replaced_by_a_mount() {
    let mut fixture = with_two_volumes();
    let directory = fixture.directory("v1");
    mount_at(&directory, "size=64k");
    fs::write(directory.join("precious"), "x").unwrap();
    assert_left_alone(&mut fixture, "another file system is mounted there");
    assert!(directory.join("precious").exists());
    unmount(&directory);
}

/// Emptying the trash must not descend into a file system mounted inside a volume.
#[test]
#[ignore = "system: needs root"]
fn mount_inside_a_destroyed_volume_is_not_emptied() {
    let mut fixture = with_two_volumes();
    let inside = fixture.directory("v1").join("inside");
    fs::create_dir(&inside).unwrap();
    mount_at(&inside, "size=64k");
    fs::write(inside.join("precious"), "x").unwrap();
    let mut agent = fixture.start();
    let batch = vec![fixture.destroy(&[("v1", 64)])];
    agent.serve(&[batch]);
    assert_eq!(fixture.trash(), 1);
    let id = agent.recovered.core.identity().checkpoint_id.to_string();
    let moved = fixture.work_dir().join(".trash").join(id).join("3-0/inside");
    assert!(moved.join("precious").exists());
    drop(agent);
    unmount(&moved);
    fixture.start();
    assert_eq!(fixture.trash(), 0, "tried again at the next start");
}

/// A DESTROY that cannot empty a mount fails, and succeeds once the obstacle is gone.
#[test]
#[ignore = "system: needs root"]
fn mount_inside_a_mount_disk_stops_its_destroy() {
    let mounted = Mounted::tmpfs("size=1m");
    let mut fixture = Fixture::new(DiskKind::Mount(mounted.path().to_owned()));
    let before = vec![fixture.reserve(64), fixture.create(&[("v1", 64)])];
    let destroy = fixture.destroy(&[("v1", 64)]);
    let mut agent = fixture.start();
    agent.serve(&[before]);
    let inside = mounted.path().join("inside");
    fs::create_dir(&inside).unwrap();
    mount_at(&inside, "size=64k");
    fs::write(inside.join("precious"), "x").unwrap();
    let record = fixture.volume("v1", 64);
    drop(agent);
    let stored = Checkpoint::inspect(fixture.work_dir()).unwrap().unwrap();
    let known = *stored.durable.volumes.values().next().unwrap();
    let volumes = fixture.start().recovered.volumes;
    let failure = volumes.destroy(destroy.seq, &[(record, Some(known))]).unwrap_err().to_string();
    assert!(failure.contains("inside: a file system is mounted there"), "{failure}");
    assert!(inside.join("precious").exists());
    unmount(&inside);
    fixture.start().serve(&[vec![destroy]]);
    assert_eq!(fs::read_dir(mounted.path()).unwrap().count(), 0);
}

#[test]
fn disk_inside_a_volume_is_refused() {
    let fixture = with_two_volumes();
    let before = snapshot_tree(fixture.work_dir());
    let disk = |root: &str, kind: &str| {
        format!(
            r#"[{{"name":"cpus","type":"SCALAR","scalar":{{"value":4}}}},
            {{"name":"mem","type":"SCALAR","scalar":{{"value":64}}}},
            {{"name":"disk","type":"SCALAR","scalar":{{"value":1000}}}},
            {{"name":"disk","type":"SCALAR","scalar":{{"value":9}},"disk":{{"source":
                {{"type":"{}","{kind}":{{"root":"{root}"}}}}}}}}]"#,
            kind.to_uppercase()
        )
    };
    let start_error = |root: &str, kind: &str| {
        let mut other = Fixture::new(DiskKind::Root);
        other.flags = vec!["--resources".to_owned(), disk(root, kind)];
        let config =
            config(fixture.work_dir(), &other.flags.iter().map(String::as_str).collect::<Vec<_>>());
        super::harness::one_line(&Agent::try_start(&config).unwrap_err())
    };
    let inside = fixture.directory("v1").join("disk");
    let text = start_error(inside.to_str().unwrap(), "path");
    assert!(text.contains("lies inside the volumes of"), "{text}");
    let text = start_error("volumes/roles/web", "path");
    assert!(text.contains("lies inside the volumes of"), "{text}");
    let text = start_error(fixture.work_dir().parent().unwrap().to_str().unwrap(), "mount");
    assert!(text.contains("holds the work directory"), "{text}");
    assert_eq!(snapshot_tree(fixture.work_dir()), before, "nothing is made or removed");
}
