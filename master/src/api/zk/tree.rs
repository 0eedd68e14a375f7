//! The tree as one client sees it. Pure. Must not know requests. Next: `session.rs`.
//!
//! Clients take it that a node that went does not come back under its name, because ZooKeeper
//! counts on for ever: pymesos, told that nobody leads and then of the leader it had before, stays
//! without one. But a master may lose sight of a leader and find it again, and another master may
//! never have lost it. So the number in the name is made of the leader's term and of how often
//! *this* client has seen it go. That is its [`Mark`], and the client carries it along itself: it
//! is the `zxid` of the protocol, which clients say when they connect.

use bytes::Bytes;
use proto::zk::Stat;
use resources::types::id::Term;

const ROOT: &str = "/";
/// The node that clients watch, without the slash before it.
const GROUP_NAME: &str = "mesos";
/// The node that clients watch.
const GROUP: &str = "/mesos";
/// What Mesos calls the nodes of its masters, before the number.
const LABEL: &str = "json.info_";

/// How often a leader can go and come back in a client's eyes before a number is used again.
const RETURNS: i64 = 100;
/// Clients read the number in a name as a signed one of 32 bits.
const NUMBERS: i64 = 1 << 31;

/// The leader as clients are told of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) term: Term,
    /// Its MasterInfo as JSON.
    pub(super) info: Bytes,
}

/// How much a client has seen: the newest term of which it saw the leader, and how often that one
/// came or went. An odd count means that it is there.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Mark {
    term: u32,
    changes: u32,
}

impl Mark {
    /// What a client says when it connects.
    pub(super) fn from_zxid(zxid: i64) -> Self {
        let halves = u64::try_from(zxid).map(|zxid| (zxid >> 32, zxid & u64::from(u32::MAX)));
        let (term, changes) = halves.unwrap_or_default();
        let half = |half| u32::try_from(half).expect("half of 64 bits has 32");
        Self { term: half(term), changes: half(changes) }
    }

    /// What a client is told, and remembers. It never sinks.
    pub(super) fn zxid(self) -> i64 {
        i64::from(self.term) << 32 | i64::from(self.changes)
    }

    const fn is_leader_there(self) -> bool {
        self.changes % 2 == 1
    }

    /// What the client has seen once it was shown the leader of `term`, or that there is none.
    fn after(self, term: Option<u32>) -> Self {
        match term {
            Some(term) if term > self.term => Self { term, changes: 1 },
            Some(_) if self.is_leader_there() => self,
            None if !self.is_leader_there() => self,
            Some(_) | None => Self { changes: self.changes.wrapping_add(1), ..self },
        }
    }

    /// Name of the leader's node.
    fn name(self) -> Option<String> {
        let returns = i64::from(self.changes / 2) % RETURNS;
        let number = (i64::from(self.term) * RETURNS + returns) % NUMBERS;
        self.is_leader_there().then(|| format!("{LABEL}{number:010}"))
    }
}

/// A node.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) data: Bytes,
    pub(super) children: Vec<String>,
    pub(super) stat: Stat,
}

/// Everything that a client can read.
#[derive(Debug, Clone)]
pub(super) struct Tree {
    mark: Mark,
    /// The leader's node: its name, and what stands in it.
    leader: Option<(String, Bytes)>,
}

impl Tree {
    /// What a client sees next that has seen `mark`. A leader of an earlier term than the client
    /// knows is not shown: this master has yet to hear of the newer one.
    pub(super) fn after(mark: Mark, leader: Option<&Leader>) -> Self {
        let term = |leader: &Leader| u32::try_from(leader.term.0).unwrap_or(u32::MAX >> 1);
        let leader = leader.filter(|leader| term(leader) >= mark.term);
        let mark = mark.after(leader.map(term));
        Self { mark, leader: mark.name().zip(leader.map(|leader| leader.info.clone())) }
    }

    pub(super) const fn mark(&self) -> Mark {
        self.mark
    }

    /// The node at a path.
    pub(super) fn node(&self, path: &str) -> Option<Node> {
        let names = || self.leader.iter().map(|(name, _)| name.clone()).collect();
        let leader = || self.leader.as_ref().filter(|(name, _)| Some(name.as_str()) == child(path));
        let (data, children, created): (_, Vec<String>, _) = match path {
            ROOT => (Bytes::new(), vec![GROUP_NAME.to_owned()], 0),
            GROUP => (Bytes::new(), names(), 0),
            _ => (leader()?.1.clone(), Vec::new(), self.mark.zxid()),
        };
        let stat = Stat {
            created,
            children_changed: if path == GROUP { self.mark.zxid() } else { created },
            data_bytes: i32::try_from(data.len()).expect("a MasterInfo is short"),
            children: i32::try_from(children.len()).expect("a node has one child at most"),
        };
        Some(Node { data, children, stat })
    }

    /// Whether a node can ever stand at a path.
    pub(super) fn has_room_for(path: &str) -> bool {
        let number = child(path).and_then(|name| name.strip_prefix(LABEL));
        let is_number = |text: &str| text.len() == 10 && text.bytes().all(|b| b.is_ascii_digit());
        path == ROOT || path == GROUP || number.is_some_and(is_number)
    }
}

/// The name of a node right below the group.
fn child(path: &str) -> Option<&str> {
    path.strip_prefix(GROUP)?.strip_prefix('/')
}
