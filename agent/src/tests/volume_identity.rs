//! Tests the uids of volumes, and that a volume inherits nothing from an earlier one of its name.

use std::fs;

use agent_protocol::copy::{Fill, Stamping, VolumeFacts};
use agent_protocol::message::{AgentMessage, MasterMessage, Order};
use resources::types::id::{Seq, VolumeUid};
use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::harness::{Agent, DiskKind, Fixture};
use super::live_agent::{Task, launch};
use crate::core::event::Event;
use crate::storage::volumes::stamp::attribute_name;

const V1: &[(&str, i64)] = &[("v1", 64)];

fn with_facts(order: Order, uid: Option<u64>, keeps_files: bool) -> Order {
    let (role, volume_id) = ("ads".parse().unwrap(), "v1".parse().unwrap());
    let facts = vec![VolumeFacts { role, volume_id, uid: uid.map(VolumeUid), keeps_files }];
    Order { facts, ..order }
}

fn with_volume(uid: Option<u64>, fill: Option<Fill>) -> (Fixture, Agent) {
    let mut fixture = Fixture::new(DiskKind::Root);
    let (reserve, create) = (fixture.reserve(64), fixture.create(V1));
    let create = Order { stamping: Some(Box::new(Stamping::Create(fill))), ..create };
    let mut agent = fixture.start();
    agent.serve(&[vec![reserve, with_facts(create, uid, false)]]);
    fs::write(fixture.directory("v1").join("rows"), "precious").unwrap();
    (fixture, agent)
}

fn start_task(fixture: &Fixture, uid: u64) -> Order {
    let task = Task::shell("t", "true").with(fixture.volume("v1", 64));
    with_facts(launch(3, &[task], None, true), Some(uid), false)
}

fn reported_uid(agent: &mut Agent) -> Option<u64> {
    agent.register();
    agent.registration().copies[0].stamp.uid.map(|it| it.0)
}

fn stamp_file(fixture: &Fixture) -> std::path::PathBuf {
    fixture.work_dir().join("volumes/stamps/ads/v1")
}

#[test]
fn masters_learn_that_an_unavailable_volume_is_gone_with_the_outcome_of_its_destroy() {
    for is_lost in [false, true] {
        let (mut fixture, mut agent) = with_volume(None, None);
        if is_lost {
            fs::remove_dir_all(fixture.directory("v1")).unwrap();
            agent.check_volumes();
        }
        agent.register();
        assert_eq!(agent.registration().unavailable.len(), usize::from(is_lost));
        agent.sent.clear();
        agent.receive(MasterMessage::Orders(vec![fixture.destroy(V1), fixture.create(V1)]));
        // Only an open session answers a ping.
        agent.receive(MasterMessage::Ping);
        if is_lost {
            assert_eq!(agent.sent, []);
            agent.step(Event::Opened);
            let registration = agent.registration();
            assert_eq!((registration.applied_seq, registration.unavailable.len()), (Seq(4), 0));
        } else {
            assert!(matches!(agent.sent[..], [AgentMessage::Report { .. }, AgentMessage::Pong]));
        }
    }
}

#[test]
fn order_keeps_the_files_of_a_complete_copy_that_the_agent_finds_available() {
    let cases = [(None, true, true), (None, false, false), (Some(Fill::Restore), true, false)];
    for (fill, keeps_files, stays) in cases {
        let (mut fixture, mut agent) = with_volume(None, fill);
        agent.serve(&[vec![with_facts(fixture.destroy(V1), None, keeps_files)]]);
        agent.check_volumes();
        assert_eq!(agent.total().volumes().count(), 0);
        assert_eq!(fixture.directory("v1").join("rows").exists(), stays, "{fill:?} {keeps_files}");
    }
}

#[test]
fn uid_comes_from_the_create_or_else_the_first_launch() {
    for (created, expected) in [(Some(7), 7), (None, 8)] {
        let (fixture, mut agent) = with_volume(created, None);
        assert_eq!(reported_uid(&mut agent), created);
        let text = fs::read_to_string(stamp_file(&fixture)).unwrap();
        assert_eq!(text.contains(r#""uid""#), created.is_some(), "{text}");
        agent.serve(&[vec![start_task(&fixture, 8)]]);
        agent.check_volumes();
        assert_eq!(reported_uid(&mut agent), Some(expected));
        drop(agent);
        let mut agent = fixture.start();
        assert_eq!(reported_uid(&mut agent), Some(expected));
        assert!(agent.unavailable().is_empty() && agent.failures().is_empty());
        let text = fs::read_to_string(stamp_file(&fixture)).unwrap();
        assert!(text.contains(&format!(r#""uid":"{expected:016x}""#)), "{text}");
    }
}

#[test]
fn directory_with_another_uid_is_unavailable_and_never_removed() {
    for (is_noticed, is_job) in [(true, false), (true, true), (false, false), (false, true)] {
        let (mut fixture, mut agent) = with_volume(Some(7), None);
        let text = fs::read_to_string(stamp_file(&fixture)).unwrap();
        let other = text.replace(r#""uid":"0000000000000007""#, r#""uid":"0000000000000009""#);
        fs::write(stamp_file(&fixture), &other).unwrap();
        if is_noticed {
            agent.check_volumes();
            let reason = "its stamp has the uid 0000000000000009, which is not this volume's";
            assert!(agent.unavailable()[0].ends_with(reason), "{:?}", agent.unavailable());
            drop(agent);
            agent = fixture.start();
            agent.register();
            assert_eq!(agent.registration().unavailable.len(), 1);
        }
        agent.serve(&[vec![fixture.destroy_by(is_job, V1)]]);
        agent.check_volumes();
        assert_eq!(agent.total().volumes().count(), 0);
        assert_eq!(fs::read_to_string(fixture.directory("v1").join("rows")).unwrap(), "precious");
        assert_eq!(fs::read_to_string(stamp_file(&fixture)).unwrap(), other);
    }
}

/// `cp -a other/. v1` also copies the attribute of the other volume's directory.
#[test]
fn uid_in_a_stamp_that_came_with_another_volumes_files_does_not_count() {
    let mut fixture = Fixture::new(DiskKind::Root);
    let (reserve, create) = (fixture.reserve(128), fixture.create(&[("v1", 64), ("v2", 64)]));
    let mut create = with_facts(create, Some(7), false);
    let (volume_id, uid) = ("v2".parse().unwrap(), Some(VolumeUid(9)));
    create.facts.push(VolumeFacts { volume_id, uid, ..create.facts[0].clone() });
    let mut agent = fixture.start();
    agent.serve(&[vec![reserve, create]]);
    let mut value = [0; 4_096];
    // A file system without extended attributes has nothing to copy.
    if let Ok(length) = getxattr(fixture.directory("v2"), attribute_name(), &mut value[..]) {
        let (name, flags) = (attribute_name(), XattrFlags::empty());
        setxattr(fixture.directory("v1"), name, &value[..length], flags).unwrap();
    }
    agent.check_volumes();
    assert_eq!((agent.unavailable(), reported_uid(&mut agent)), (Vec::new(), Some(7)));
}
