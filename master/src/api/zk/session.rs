//! One client's session, without I/O: turns requests into responses and watch events. It ends with
//! its connection; a reconnecting client sends its `zxid` and watches again.
//!
//! Writes fail with error codes that all clients know. The Mesos client creates `/mesos` before it
//! reads and accepts `NodeExists`, but aborts on an unknown code such as that of a read-only
//! server.

use std::collections::BTreeSet;

use proto::zk::{Body, Call, Change, ErrorCode, Event, Reply, Request, Watches, xid};

use super::tree::{Leader, Node, Tree, TreeVersion};

/// The maximum number of watches of each kind per session. Only three paths exist at a time.
const WATCHES_MAX: usize = 64;

/// The kind of a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WatchKind {
    /// Watches a node's existence and data.
    Node,
    /// Watches a node's children.
    Children,
}

/// A session on one connection.
#[derive(Debug)]
pub(super) struct Session {
    tree: Tree,
    node_watches: BTreeSet<String>,
    child_watches: BTreeSet<String>,
}

impl Session {
    /// Starts or resumes a session for a client that has seen `version`. Returns `None` if this
    /// master knows less than the client.
    pub(super) fn new(version: TreeVersion, leader: Option<&Leader>) -> Option<Self> {
        let tree = Tree::after(version, leader)?;
        Some(Self { tree, node_watches: BTreeSet::new(), child_watches: BTreeSet::new() })
    }

    /// Updates the leader and returns the triggered events. Each watch fires once.
    pub(super) fn leader_changed(&mut self, leader: Option<&Leader>) -> Vec<Reply> {
        let Some(after) = Tree::after(self.tree.version(), leader) else { return Vec::new() };
        let before = std::mem::replace(&mut self.tree, after);
        let (tree, mut events) = (&self.tree, Vec::new());
        // A node's data never changes: a new leader is a new node.
        self.node_watches.retain(|path| {
            let change = match (before.node(path), tree.node(path)) {
                (None, Some(_)) => Change::Created,
                (Some(_), None) => Change::Deleted,
                (None, None) | (Some(_), Some(_)) => return true,
            };
            events.push(event(change, path));
            false
        });
        self.child_watches.retain(|path| {
            let names = |tree: &Tree| tree.node(path).map(|node| node.children);
            let (before, after) = (names(&before), names(tree));
            if before == after {
                return true;
            }
            let change = if after.is_some() { Change::Children } else { Change::Deleted };
            let event = event(change, path);
            // One `Deleted` event triggers all of a client's watches on the node.
            if !events.contains(&event) {
                events.push(event);
            }
            false
        });
        events
    }

    /// Handles a request. Any events that it triggers precede the response.
    pub(super) fn handle(&mut self, call: Call) -> Vec<Reply> {
        let mut replies = Vec::new();
        let outcome = match call.request {
            Request::Exists { path, watch } => self.exists(path, watch),
            Request::GetData { path, watch } => {
                let watch = watch.then_some(WatchKind::Node);
                self.read(path, watch).map(|node| Body::Data(node.data, node.stat))
            }
            Request::GetChildren { path, watch, with_stat } => {
                let watch = watch.then_some(WatchKind::Children);
                let node = self.read(path, watch);
                node.map(|node| Body::Children(node.children, with_stat.then_some(node.stat)))
            }
            Request::SetWatches(watches) => {
                self.set_watches(watches, &mut replies).map(|()| Body::Empty)
            }
            Request::Sync { path } => Ok(Body::Path(path)),
            // Credentials are accepted and ignored, since all nodes are public.
            Request::Ping | Request::Auth | Request::Close => Ok(Body::Empty),
            Request::Create { path } if self.tree.node(&path).is_some() => {
                Err(ErrorCode::NodeExists)
            }
            Request::Create { .. } | Request::Write(_) => Err(ErrorCode::NoAuth),
            Request::Unknown(_) => Err(ErrorCode::Unimplemented),
        };
        replies.push(Reply { xid: call.xid, zxid: self.tree.version().zxid(), outcome });
        replies
    }

    fn exists(&mut self, path: String, watch: bool) -> Result<Body, ErrorCode> {
        let node = self.tree.node(&path);
        if watch {
            self.watch(WatchKind::Node, path)?;
        }
        node.map(|node| Body::Stat(node.stat)).ok_or(ErrorCode::NoNode)
    }

    fn read(&mut self, path: String, watch: Option<WatchKind>) -> Result<Node, ErrorCode> {
        let node = self.tree.node(&path).ok_or(ErrorCode::NoNode)?;
        if let Some(kind) = watch {
            self.watch(kind, path)?;
        }
        Ok(node)
    }

    /// Sets a watch, unless its path can never exist.
    fn watch(&mut self, kind: WatchKind, path: String) -> Result<(), ErrorCode> {
        if !Tree::can_exist(&path) {
            return Ok(());
        }
        let watches = match kind {
            WatchKind::Node => &mut self.node_watches,
            WatchKind::Children => &mut self.child_watches,
        };
        if watches.len() >= WATCHES_MAX && !watches.contains(&path) {
            return Err(ErrorCode::BadArguments);
        }
        watches.insert(path);
        Ok(())
    }

    /// Restores the watches of an earlier connection, and emits the events that were missed.
    fn set_watches(&mut self, watches: Watches, events: &mut Vec<Reply>) -> Result<(), ErrorCode> {
        let mut emit = |change, path: &str| events.push(event(change, path));
        for path in watches.data {
            match self.tree.node(&path) {
                Some(_) => self.watch(WatchKind::Node, path)?,
                None => emit(Change::Deleted, &path),
            }
        }
        for path in watches.creation {
            match self.tree.node(&path) {
                Some(_) => emit(Change::Created, &path),
                None => self.watch(WatchKind::Node, path)?,
            }
        }
        for path in watches.children {
            match self.tree.node(&path) {
                // Each change of the children has a new `zxid`, so a higher one means a missed
                // change.
                Some(node) if node.stat.children_changed > watches.last_zxid => {
                    emit(Change::Children, &path);
                }
                Some(_) => self.watch(WatchKind::Children, path)?,
                None => emit(Change::Deleted, &path),
            }
        }
        Ok(())
    }
}

fn event(change: Change, path: &str) -> Reply {
    let event = Event { change, path: path.to_owned() };
    Reply { xid: xid::EVENT, zxid: -1, outcome: Ok(Body::Event(event)) }
}
