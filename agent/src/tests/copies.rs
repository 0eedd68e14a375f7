//! The stamps of volumes through crashes, jobs, damage and changes of release.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use agent_protocol::backup::{BackupReport, BackupWork, Repository, WorkKind, WorkStatus};
use agent_protocol::copy::{Contents, CopyStamp, Fill, Flaw, Generation, Parent, Stamping};
use agent_protocol::message::{Fence, MasterMessage, Order};
use agent_protocol::transfer::{
    JobId, Scheme, Secret, Source, Transfer, TransferReport, TransferStatus,
};
use resources::types::id::{CheckpointId, Incarnation, LogIndex, OperationId, Seq};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use super::field_reports::with_volume;
use super::harness::{Agent, DiskKind, Fixture, STARTED};
use super::live_agent::{Task, launch};
use crate::core::event::{Event, VolumeKey};
use crate::core::tasks::event::{Clock, TaskEvent};

const GENERATION: Generation = Generation { incarnation: Incarnation(1), index: LogIndex(40) };

fn key() -> VolumeKey {
    VolumeKey { role: Role::parse("ads").unwrap(), id: "v1".parse().unwrap() }
}

fn stamp(agent: &mut Agent) -> CopyStamp {
    agent.register();
    agent.registration().copies[0].stamp.clone()
}

fn parent() -> Parent {
    let checkpoint_id = CheckpointId::parse("other").unwrap();
    Parent { checkpoint_id, volume_id: key().id, given_up_at: Some(Seq(7)) }
}

fn start_task(fixture: &Fixture, seq: u64) -> Order {
    let task = Task::shell("t", "true").with(fixture.volume("v1", 64));
    let parents = vec![(key().role, key().id, vec![parent()])];
    let stamping = Some(Box::new(Stamping::Launch { generation: GENERATION, parents }));
    Order { stamping, ..launch(seq, &[task], None, true) }
}

fn create(id: &str, stamping: Option<Stamping>) -> (Fixture, [Vec<Order>; 1]) {
    let mut fixture = Fixture::new(DiskKind::Root);
    let (reserve, create) = (fixture.reserve(64), fixture.create(&[("v1", 64)]));
    let (operation_id, stamping) = (OperationId::parse(id).unwrap(), stamping.map(Box::new));
    (fixture, [vec![reserve, Order { operation_id, stamping, ..create }]])
}

fn to_fill(fill: Fill) -> (Fixture, Agent) {
    let (fixture, batches) = create("o2", Some(Stamping::Create(Some(fill))));
    let mut agent = fixture.start();
    agent.serve(&batches);
    (fixture, agent)
}

#[test]
fn id_marks_a_volume_only_for_older_masters() {
    let older = (None, Contents::Filling(Fill::Restore));
    for (stamping, contents) in [older, (Some(Stamping::Create(None)), Contents::Complete)] {
        let (fixture, batches) = create("fill-1", stamping);
        fixture.start().serve(&batches);
        assert_eq!(stamp(&mut fixture.start()).contents, contents);
    }
}

#[test]
fn no_crash_separates_an_order_from_its_stamp() {
    for fill in [None, Some(Fill::Transfer)] {
        for kill_at in 1.. {
            let (fixture, mut batches) = create("o2", Some(Stamping::Create(fill)));
            batches[0].push(start_task(&fixture, 3));
            let ended =
                fixture.run_until_killed(kill_at, &mut BTreeSet::new(), |it| it.serve(&batches));
            let mut agent = fixture.start();
            agent.serve(&batches);
            let found = stamp(&mut agent);
            if let Some(fill) = fill {
                assert_eq!((found.contents, found.used_seq), (Contents::Filling(fill), Seq(2)));
                assert!(!fixture.work_dir().join(STARTED).exists());
            } else {
                assert_eq!((found.generation, found.used_seq), (Some(GENERATION), Seq(3)));
                assert_eq!(found.parents, [parent()]);
            }
            assert_eq!(found.flaw, None);
            if ended.is_some() {
                break;
            }
        }
    }
}

#[test]
fn only_the_final_pass_completes_a_moved_volume() {
    let (fixture, mut agent) = to_fill(Fill::Transfer);
    let move_id = JobId(1);
    let assign = |pass| {
        let address = "127.0.0.1:1".to_owned();
        MasterMessage::Transfers(vec![Transfer {
            move_id,
            pass,
            is_final: pass == 2,
            stamps_source: false,
            secret: Secret::default(),
            volumes: vec![fixture.volume("v1", 64)],
            source: Some(Source { scheme: Scheme::Http, address, bytes_per_second: None }),
        }])
    };
    let done = |pass| {
        Event::Transfer(TransferReport { move_id, pass, bytes: 0, status: TransferStatus::Done })
    };
    for pass in [1, 2] {
        agent.receive(assign(pass));
        agent.step(done(1));
        assert_eq!(stamp(&mut agent).contents, Contents::Filling(Fill::Transfer));
    }
    agent.step(done(2));
    agent.receive(MasterMessage::Transfers(Vec::new()));
    agent.receive(assign(2));
    drop(agent);
    let mut agent = fixture.start();
    assert_eq!(stamp(&mut agent).contents, Contents::Complete);
    agent.receive(assign(2));
    assert_eq!(stamp(&mut agent).contents, Contents::Filling(Fill::Transfer));
    agent.step(done(2));
    let fence = agent.recovered.core.fence().unwrap().clone();
    agent.step(Event::Received(Fence { incarnation: Incarnation(1), ..fence }, assign(2)));
    agent.step(Event::Opened);
    assert_eq!(agent.registration().copies[0].stamp.contents, Contents::Complete);
}

#[test]
fn source_of_a_move_is_marked_until_its_next_launch() {
    let (fixture, batches) = create("o2", None);
    fixture.start().serve(&batches);
    for stamps_source in [false, true] {
        let mut agent = fixture.start();
        agent.register();
        agent.receive(MasterMessage::Transfers(vec![Transfer {
            move_id: JobId(1),
            pass: 2,
            is_final: true,
            stamps_source,
            secret: Secret::default(),
            volumes: vec![fixture.volume("v1", 64)],
            source: None,
        }]));
        drop(agent);
        assert_eq!(stamp(&mut fixture.start()).is_moved_away, stamps_source);
    }
    fixture.start().serve(&[vec![start_task(&fixture, 3)]]);
    assert!(!stamp(&mut fixture.start()).is_moved_away);
}

#[test]
fn repeated_restore_marks_its_volume_only_after_a_restart() {
    let (fixture, mut agent) = to_fill(Fill::Restore);
    let repository: Repository =
        serde_json::from_str(r#"{"target": "/b", "path": "db", "password": "p"}"#).unwrap();
    let volumes = [("data".to_owned(), key().id)].into();
    let kind = WorkKind::Restore { snapshot: "s".to_owned(), volumes, command: None };
    let work = vec![BackupWork { job: 1, pass: 1, role: key().role, repository, kind }];
    agent.receive(MasterMessage::Backups(work.clone()));
    let done = BackupReport {
        job: 1,
        pass: 1,
        bytes: 0,
        total_bytes: 0,
        status: WorkStatus::Done,
        found_damage: false,
        is_queued: false,
    };
    agent.step(Event::Backup(Box::new(done)));
    agent.receive(MasterMessage::Backups(Vec::new()));
    agent.receive(MasterMessage::Backups(work.clone()));
    drop(agent);
    let mut agent = fixture.start();
    assert_eq!(stamp(&mut agent).contents, Contents::Complete);
    agent.receive(MasterMessage::Backups(work));
    assert_eq!(stamp(&mut agent).contents, Contents::Filling(Fill::Restore));
}

#[test]
fn restored_masters_end_a_restore_and_not_a_move() {
    for (fill, unavailable) in [(Fill::Restore, 1), (Fill::Transfer, 0)] {
        let (fixture, mut agent) = to_fill(fill);
        let fence = agent.recovered.core.fence().unwrap().clone();
        let fence = Fence { incarnation: Incarnation(1), ..fence };
        agent.step(Event::Received(fence, MasterMessage::Ping));
        agent.check_volumes();
        assert_eq!(agent.unavailable().len(), unavailable);
        drop(agent);
        assert_eq!(fixture.start().unavailable().len(), unavailable);
    }
}

#[test]
fn import_and_skipped_orders_count_as_use() {
    let (_fixture, mut agent) = to_fill(Fill::Restore);
    agent.step(Event::VolumeImported(key()));
    assert_eq!(stamp(&mut agent), CopyStamp { used_seq: Seq(3), ..CopyStamp::default() });
    let digest = agent.total().reported_digest();
    agent.receive(MasterMessage::Adopt { applied_seq: Seq(9), digest });
    assert_eq!(stamp(&mut agent).used_seq, Seq(9));
}

#[test]
fn time_of_use_follows_a_running_task() {
    let fixture = with_volume(DiskKind::Root);
    let mut agent = fixture.start();
    agent.serve(&[vec![start_task(&fixture, 3)]]);
    let at = |seconds| Timestamp::default() + Duration::from_secs(seconds);
    // The last step sets the clock back.
    for (now, recorded) in [(100, 100), (159, 100), (160, 160), (20, 20)] {
        let clock = Clock { elapsed: Duration::ZERO, wall: at(now) };
        agent.step(Event::Tasks(vec![TaskEvent::Tick(clock)]));
        agent.check_volumes();
        assert_eq!(stamp(&mut agent).used_at, Some(at(recorded)));
    }
    assert!(agent.registration().copies[0].is_in_use);
}

#[test]
fn flaw_is_reported_until_the_next_launch() {
    type Damage = fn(&str) -> Option<String>;
    let damages: [(Damage, Option<Flaw>); 8] = [
        (|text| Some(format!("{text}\r\n")), None),
        (|_| None, Some(Flaw::Missing)),
        (|_| Some(String::new()), Some(Flaw::Damaged)),
        (|text| Some(text[..40].to_owned()), Some(Flaw::Damaged)),
        (|text| Some(text.repeat(2)), Some(Flaw::Damaged)),
        (|_| Some("[".repeat(100_000)), Some(Flaw::Damaged)),
        (|text| Some(text.replace(r#""seq":2"#, r#""seq":1"#)), Some(Flaw::Damaged)),
        (|text| Some(text.replace(r#""inode":"#, r#""inode":1"#)), Some(Flaw::Duplicated)),
    ];
    for ((damage, flaw), is_running) in damages.into_iter().flat_map(|it| [(it, true), (it, false)])
    {
        let fixture = with_volume(DiskKind::Root);
        let running = is_running.then(|| fixture.start());
        let path = fixture.work_dir().join("volumes/stamps/ads/v1");
        match damage(&fs::read_to_string(&path).unwrap()) {
            Some(text) => fs::write(&path, text).unwrap(),
            None => fs::remove_file(&path).unwrap(),
        }
        if let Some(mut agent) = running {
            agent.check_volumes();
            assert_eq!(stamp(&mut agent).flaw, flaw);
        }
        // This start repairs the file.
        drop(fixture.start());
        let mut agent = fixture.start();
        assert_eq!(stamp(&mut agent).flaw, flaw);
        agent.serve(&[vec![start_task(&fixture, 3)]]);
        agent.check_volumes();
        assert_eq!((stamp(&mut agent).flaw, agent.failures()), (None, Vec::new()));
    }
}

#[test]
fn start_of_an_older_release_voids_the_stamps_and_its_markers_count() {
    let cases = [
        (None, Contents::Complete),
        (Some(""), Contents::Filling(Fill::Restore)),
        (Some("abandoned\n"), Contents::Abandoned),
    ];
    for (marker, contents) in cases {
        let fixture = with_volume(DiskKind::Root);
        fixture.start().serve(&[vec![start_task(&fixture, 3)]]);
        fixture.start().recovered.checkpoint.start_as_older_release().unwrap();
        let markers = fixture.work_dir().join("unfilled");
        fs::create_dir(&markers).unwrap();
        if let Some(text) = marker {
            let name = "a69718be091a5ec0a7d9c2788ab351c56d64f4d53e9cb2be2097e193b1df36be";
            fs::write(markers.join(name), text).unwrap();
        }
        for _ in 0..2 {
            let expected = CopyStamp { contents, used_seq: Seq(3), ..CopyStamp::default() };
            assert_eq!(stamp(&mut fixture.start()), expected);
            assert!(!markers.exists());
        }
    }
}
