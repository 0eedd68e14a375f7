//! The node tree as one client sees it.
//!
//! Only the leader of a later term replaces a node. A master that knows no leader may merely be cut
//! off, and a deletion would make a driver leave a leader that is well.
//!
//! Masters of 0.4.0 and earlier do delete the node then, and pymesos stays leaderless if it returns
//! under the same name. The node's number therefore combines the leader's term with the number of
//! times this client saw the leader disappear. That pair, the `TreeVersion`, is encoded in the
//! `zxid`, which clients send when they reconnect.

use bytes::Bytes;
use proto::zk::Stat;
use resources::types::id::Term;

const ROOT: &str = "/";
/// The node that clients watch, without the slash before it.
const GROUP_NAME: &str = "mesos";
/// The node that clients watch.
const GROUP: &str = "/mesos";
/// The prefix of Mesos master node names.
const NODE_PREFIX: &str = "json.info_";

/// The number of times a leader can reappear for a client before a node number is reused.
const REAPPEARANCES_MAX: i64 = 100;
/// Clients parse the node number as a signed 32-bit integer.
const NUMBER_MODULUS: i64 = 1 << 31;

/// The leader as published to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) term: Term,
    /// Its MasterInfo as JSON.
    pub(super) info: Bytes,
}

/// A client's position: the newest term whose leader it saw, and how often that leader appeared or
/// disappeared. An odd count means that the leader is present.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct TreeVersion {
    term: u32,
    changes: u32,
}

impl TreeVersion {
    /// Decodes the `zxid` that a client sends when it connects.
    pub(super) fn from_zxid(zxid: i64) -> Self {
        let halves = u64::try_from(zxid).map(|zxid| (zxid >> 32, zxid & u64::from(u32::MAX)));
        let (term, changes) = halves.unwrap_or_default();
        let half = |half| u32::try_from(half).expect("half of 64 bits has 32");
        Self { term: half(term), changes: half(changes) }
    }

    /// Encodes the version as a `zxid`, which never decreases.
    pub(super) fn zxid(self) -> i64 {
        i64::from(self.term) << 32 | i64::from(self.changes)
    }

    const fn has_leader(self) -> bool {
        self.changes % 2 == 1
    }

    /// Returns the version after the client sees the leader of `term`.
    const fn after(self, term: u32) -> Self {
        Self { term, changes: if term > self.term { 1 } else { self.changes | 1 } }
    }

    /// Returns the name of the leader's node, if there is a leader.
    fn name(self) -> Option<String> {
        let reappearances = i64::from(self.changes / 2) % REAPPEARANCES_MAX;
        let number = (i64::from(self.term) * REAPPEARANCES_MAX + reappearances) % NUMBER_MODULUS;
        self.has_leader().then(|| format!("{NODE_PREFIX}{number:010}"))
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
    version: TreeVersion,
    /// The name and data of the leader's node.
    leader: Option<(String, Bytes)>,
}

impl Tree {
    /// Returns the next tree for a client at `version`, or `None` if the client knows a leader and
    /// this master knows neither that nor a later one.
    pub(super) fn after(version: TreeVersion, leader: Option<&Leader>) -> Option<Self> {
        let term = |leader: &Leader| u32::try_from(leader.term.0).unwrap_or(u32::MAX >> 1);
        let Some(leader) = leader.filter(|leader| term(leader) >= version.term) else {
            return (!version.has_leader()).then_some(Self { version, leader: None });
        };
        let version = version.after(term(leader));
        Some(Self { version, leader: version.name().map(|name| (name, leader.info.clone())) })
    }

    pub(super) const fn version(&self) -> TreeVersion {
        self.version
    }

    /// Returns the node at a path.
    pub(super) fn node(&self, path: &str) -> Option<Node> {
        let names = || self.leader.iter().map(|(name, _)| name.clone()).collect();
        let leader = || self.leader.as_ref().filter(|(name, _)| Some(name.as_str()) == child(path));
        let (data, children, created): (_, Vec<String>, _) = match path {
            ROOT => (Bytes::new(), vec![GROUP_NAME.to_owned()], 0),
            GROUP => (Bytes::new(), names(), 0),
            _ => (leader()?.1.clone(), Vec::new(), self.version.zxid()),
        };
        let stat = Stat {
            created,
            children_changed: if path == GROUP { self.version.zxid() } else { created },
            data_bytes: i32::try_from(data.len()).expect("a MasterInfo is short"),
            children: i32::try_from(children.len()).expect("a node has one child at most"),
        };
        Some(Node { data, children, stat })
    }

    /// Returns whether a node can ever exist at a path.
    pub(super) fn can_exist(path: &str) -> bool {
        let number = child(path).and_then(|name| name.strip_prefix(NODE_PREFIX));
        let is_number = |text: &str| text.len() == 10 && text.bytes().all(|b| b.is_ascii_digit());
        path == ROOT || path == GROUP || number.is_some_and(is_number)
    }
}

/// Returns the part of a path below the group node.
fn child(path: &str) -> Option<&str> {
    path.strip_prefix(GROUP)?.strip_prefix('/')
}
