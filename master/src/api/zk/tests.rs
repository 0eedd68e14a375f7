//! Tests sessions the way clients use them: read, watch, read again on each event, and reconnect to
//! another master.

use proptest::collection::vec;
use proptest::prelude::*;
use proto::zk::{Body, Call, Change, Connect, ErrorCode, Event, Reply, Request, Watches, xid};
use resources::types::id::{ClusterId, Incarnation, Term};

use super::password::{AcceptedSession, SessionScope};
use super::session::Session;
use super::tree::{Leader, TreeVersion};

const GROUP: &str = "/mesos";

fn leader(term: u64) -> Leader {
    Leader { term: Term(term), info: format!("leader of {term}").into() }
}

fn watches(last_zxid: i64) -> Watches {
    Watches { last_zxid, ..Watches::default() }
}

/// Sends a request and returns the preceding events and the response.
fn send(session: &mut Session, request: Request) -> (Vec<Event>, Reply) {
    let mut replies = session.handle(Call { xid: 1, request });
    let answer = replies.pop().unwrap();
    assert_eq!(answer.xid, 1);
    (events(replies), answer)
}

fn events(replies: Vec<Reply>) -> Vec<Event> {
    let event = |reply: Reply| {
        assert_eq!((reply.xid, reply.zxid), (xid::EVENT, -1));
        match reply.outcome {
            Ok(Body::Event(event)) => event,
            other => panic!("{other:?}"),
        }
    };
    replies.into_iter().map(event).collect()
}

fn event(change: Change, path: &str) -> Event {
    Event { change, path: path.to_owned() }
}

fn exists(path: &str) -> Request {
    Request::Exists { path: path.to_owned(), watch: true }
}

fn data(path: &str) -> Request {
    Request::GetData { path: path.to_owned(), watch: true }
}

fn children(path: &str) -> Request {
    Request::GetChildren { path: path.to_owned(), watch: true, with_stat: true }
}

fn names(session: &mut Session) -> (Vec<String>, i64) {
    match send(session, children(GROUP)).1 {
        Reply { outcome: Ok(Body::Children(names, _)), zxid, .. } => (names, zxid),
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_child_holds_the_leader_info() {
    let mut session = Session::new(TreeVersion::default(), Some(&leader(12))).unwrap();
    let (names, zxid) = names(&mut session);
    assert_eq!(names, ["json.info_0000001200"]);
    assert_eq!(zxid, 12 << 32 | 1);
    let answer = send(&mut session, data("/mesos/json.info_0000001200")).1;
    let Ok(Body::Data(data, stat)) = answer.outcome else { panic!("{answer:?}") };
    assert_eq!(data, "leader of 12");
    assert_eq!((stat.created, stat.data_bytes, stat.children), (zxid, 12, 0));
    let answer = send(&mut session, children("/")).1;
    assert!(matches!(answer.outcome, Ok(Body::Children(names, _)) if names == ["mesos"]));
}

#[test]
fn watches_fire_once() {
    let mut session = Session::new(TreeVersion::default(), Some(&leader(1))).unwrap();
    let (first, second) = ("/mesos/json.info_0000000100", "/mesos/json.info_0000000200");
    send(&mut session, data(first));
    send(&mut session, children(first));
    send(&mut session, children(GROUP));
    let answer = send(&mut session, exists(second)).1;
    assert_eq!(answer.outcome, Err(ErrorCode::NoNode));
    assert!(session.leader_changed(Some(&leader(1))).is_empty());
    let fired = events(session.leader_changed(Some(&leader(2))));
    assert_eq!(
        fired,
        [
            event(Change::Deleted, first),
            event(Change::Created, second),
            event(Change::Children, GROUP)
        ]
    );
    assert!(session.leader_changed(Some(&leader(3))).is_empty());
}

#[test]
fn a_node_that_an_earlier_release_deleted_returns_under_a_new_name() {
    for changes in [2, 3] {
        let version = TreeVersion::from_zxid(12 << 32 | changes);
        let mut session = Session::new(version, Some(&leader(12))).unwrap();
        assert_eq!(names(&mut session).0, ["json.info_0000001201"]);
    }
}

#[test]
fn nothing_can_be_written() {
    let mut session = Session::new(TreeVersion::default(), Some(&leader(1))).unwrap();
    for (request, expected) in [
        // The Mesos client creates the group node first.
        (Request::Create { path: GROUP.to_owned() }, Err(ErrorCode::NodeExists)),
        (Request::Create { path: "/mesos/json.info_".to_owned() }, Err(ErrorCode::NoAuth)),
        (Request::Write(2), Err(ErrorCode::NoAuth)),
        (Request::Unknown(107), Err(ErrorCode::Unimplemented)),
        (Request::Auth, Ok(Body::Empty)),
        (Request::Sync { path: GROUP.to_owned() }, Ok(Body::Path(GROUP.to_owned()))),
        (data("/mesos/log_replicas"), Err(ErrorCode::NoNode)),
        (children("/mesosphere"), Err(ErrorCode::NoNode)),
    ] {
        assert_eq!(send(&mut session, request.clone()).1.outcome, expected, "{request:?}");
    }
}

#[test]
fn watches_are_bounded() {
    let mut session = Session::new(TreeVersion::default(), None).unwrap();
    // A watch on a path that can never exist is not stored.
    for number in 0..10_000 {
        let answer = send(&mut session, exists(&format!("/other/{number}"))).1;
        assert_eq!(answer.outcome, Err(ErrorCode::NoNode));
    }
    let outcomes: Vec<_> = (0..100)
        .map(|term| send(&mut session, exists(&format!("/mesos/json.info_{term:010}"))).1.outcome)
        .collect();
    let refused = outcomes.iter().filter(|outcome| **outcome == Err(ErrorCode::BadArguments));
    assert_eq!(refused.count(), 36);
}

#[test]
fn restored_watches_report_missed_events() {
    let mut session = Session::new(TreeVersion::default(), Some(&leader(1))).unwrap();
    let (_, zxid) = names(&mut session);
    let first = "/mesos/json.info_0000000100".to_owned();
    let again = Watches {
        data: vec![GROUP.to_owned(), first.clone()],
        creation: vec!["/mesos/json.info_0000000200".to_owned()],
        children: vec![GROUP.to_owned()],
        ..watches(zxid)
    };
    for (now, expected) in [
        (leader(1), vec![]),
        (
            leader(2),
            vec![
                event(Change::Deleted, &first),
                event(Change::Created, "/mesos/json.info_0000000200"),
                event(Change::Children, GROUP),
            ],
        ),
    ] {
        let mut session = Session::new(TreeVersion::from_zxid(zxid), Some(&now)).unwrap();
        let (fired, answer) = send(&mut session, Request::SetWatches(again.clone()));
        assert_eq!((fired, answer.outcome), (expected, Ok(Body::Empty)));
    }
}

#[test]
fn any_master_of_the_cluster_resumes_a_session() {
    let scope = |cluster_id, incarnation| SessionScope {
        cluster_id: ClusterId::parse(cluster_id).unwrap(),
        incarnation: Incarnation(incarnation),
    };
    let connect = |last_zxid, session_id, password: &[u8]| Connect {
        last_zxid,
        timeout_ms: 10_000,
        session_id,
        password: password.to_vec(),
        accepts_read_only: None,
    };
    let (created, admitted) = scope("c", 1).admit(&connect(7 << 32, 0, &[0; 16]), 42);
    assert_eq!((created.session_id, created.timeout_ms), (42, 10_000));
    assert_eq!(
        admitted.unwrap().version,
        TreeVersion::default(),
        "a new session ignores the client's zxid"
    );

    let again = connect(3 << 32 | 1, 42, &created.password);
    let (resumed, admitted) = scope("c", 1).admit(&again, 43);
    assert_eq!((resumed.session_id, resumed.password), (42, created.password));
    let AcceptedSession { version, timeout } = admitted.unwrap();
    assert_eq!((version.zxid(), timeout.as_secs()), (3 << 32 | 1, 10));

    for other in [scope("d", 1), scope("c", 2)] {
        let (expired, admitted) = other.admit(&again, 43);
        assert_eq!((expired.timeout_ms, expired.session_id, admitted), (0, 0, None));
    }
    let (_, admitted) = scope("c", 1).admit(&connect(1, 42, b"short"), 43);
    assert_eq!(admitted, None);
}

/// A client that watches the children and, like pymesos, ignores the name it saw last.
#[derive(Debug, Default)]
struct Client {
    last_zxid: i64,
    listed: Vec<String>,
    last_taken: Option<String>,
    follows: Option<String>,
}

impl Client {
    fn read(&mut self, session: &mut Session) {
        let (names, zxid) = names(session);
        assert!(zxid >= self.last_zxid, "{zxid} after {}", self.last_zxid);
        self.last_zxid = zxid;
        match names.first() {
            None => self.follows = None,
            Some(name) if self.last_taken.as_ref() == Some(name) => {}
            Some(name) => {
                let data = send(session, data(&format!("{GROUP}/{name}"))).1;
                let Ok(Body::Data(data, _)) = data.outcome else { panic!("{data:?}") };
                self.follows = Some(String::from_utf8(data.to_vec()).unwrap());
                self.last_taken = Some(name.clone());
            }
        }
        self.listed = names;
    }
}

/// One step of the property test.
#[derive(Debug, Clone)]
enum Step {
    /// A master sees a leader this many terms after its last one, or no leader.
    Sees(usize, Option<u64>),
    /// The client reconnects to this master.
    Reconnects(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let sees = (0..3_usize, proptest::option::of(0..3_u64));
    prop_oneof![
        sees.prop_map(|(at, term)| Step::Sees(at, term)),
        (0..3_usize).prop_map(Step::Reconnects)
    ]
}

proptest! {
    /// After any leader changes and reconnects, the client follows the latest leader that any of
    /// its masters knew. A loss of contact neither deletes nor renames that leader's node.
    #[test]
    fn watching_client_tracks_the_leader(steps in vec(step(), 0..40), sets_watches: bool) {
        let mut newest = [1; 3];
        let mut masters: [Option<Leader>; 3] = [const { None }; 3];
        let (mut client, mut at) = (Client::default(), 0);
        let mut session = Session::new(TreeVersion::default(), None).unwrap();
        client.read(&mut session);
        let mut latest: Option<u64> = None;
        for step in steps {
            match step {
                Step::Sees(master, later) => {
                    newest[master] += later.unwrap_or_default();
                    masters[master] = later.map(|_| leader(newest[master]));
                    if master == at && !session.leader_changed(masters[at].as_ref()).is_empty() {
                        client.read(&mut session);
                    }
                }
                Step::Reconnects(master) => {
                    let version = TreeVersion::from_zxid(client.last_zxid);
                    let resumed = Session::new(version, masters[master].as_ref());
                    let known = masters[master].as_ref().map(|leader| leader.term.0);
                    prop_assert_eq!(resumed.is_some(), known >= latest);
                    let Some(resumed) = resumed else { continue };
                    (at, session) = (master, resumed);
                    let children = vec![GROUP.to_owned()];
                    let again = Watches { children, ..watches(client.last_zxid) };
                    // kazoo reads again, while the Mesos client restores its watches.
                    let set = Request::SetWatches(again);
                    let is_up_to_date = sets_watches && send(&mut session, set).0.is_empty();
                    if !is_up_to_date {
                        client.read(&mut session);
                    }
                }
            }
            latest = latest.max(masters[at].as_ref().map(|leader| leader.term.0));
            let leads = latest.map(|term| format!("leader of {term}"));
            prop_assert_eq!(&client.follows, &leads);
            let listed = Vec::from_iter(latest.map(|term| format!("json.info_{term:08}00")));
            prop_assert_eq!(&client.listed, &listed);
        }
    }
}
