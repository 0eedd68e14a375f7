//! One client's session: requests in, answers and events out. Pure. It holds what the client has
//! seen and its watches, and ends with its connection: whoever connects again says both anew.
//! Must not know sockets or time. Next: `badge.rs`.
//!
//! Writes are refused by the codes that all clients know. Mesos' own client makes sure of `/mesos`
//! before it reads, is content when that exists, and aborts its process over a code that it does
//! not know; that of read-only servers is one.

use std::collections::BTreeSet;

use proto::zk::{Body, Call, Change, ErrorCode, Event, Reply, Request, Watches, xid};

use super::tree::{Leader, Mark, Node, Tree};

/// Most watches of a session. Three paths are there to be watched.
const WATCHES_MAX: usize = 64;

/// What a watch is set on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Aspect {
    /// Whether the node is there, and its data.
    Node,
    /// The names of its children.
    Children,
}

/// A session on one connection.
#[derive(Debug)]
pub(super) struct Session {
    tree: Tree,
    nodes: BTreeSet<String>,
    children: BTreeSet<String>,
}

impl Session {
    /// Begins, or goes on, with a client that has seen `mark`.
    pub(super) fn new(mark: Mark, leader: Option<&Leader>) -> Self {
        let tree = Tree::after(mark, leader);
        Self { tree, nodes: BTreeSet::new(), children: BTreeSet::new() }
    }

    /// Takes note of who leads. Every event ends its watch.
    pub(super) fn leader_changed(&mut self, leader: Option<&Leader>) -> Vec<Reply> {
        let after = Tree::after(self.tree.mark(), leader);
        let before = std::mem::replace(&mut self.tree, after);
        let (tree, mut events) = (&self.tree, Vec::new());
        // The data of a node never changes: another leader is another node.
        self.nodes.retain(|path| {
            let change = match (before.node(path), tree.node(path)) {
                (None, Some(_)) => Change::Created,
                (Some(_), None) => Change::Deleted,
                (None, None) | (Some(_), Some(_)) => return true,
            };
            events.push(event(change, path));
            false
        });
        self.children.retain(|path| {
            let names = |tree: &Tree| tree.node(path).map(|node| node.children);
            let (before, after) = (names(&before), names(tree));
            if before == after {
                return true;
            }
            let change = if after.is_some() { Change::Children } else { Change::Deleted };
            let event = event(change, path);
            // Clients wake all watches of a node by one event that it is gone.
            if !events.contains(&event) {
                events.push(event);
            }
            false
        });
        events
    }

    /// Answers a request; events that it sets free come first.
    pub(super) fn answer(&mut self, call: Call) -> Vec<Reply> {
        let mut replies = Vec::new();
        let outcome = match call.request {
            Request::Exists { path, watch } => self.exists(path, watch),
            Request::GetData { path, watch } => {
                let watch = watch.then_some(Aspect::Node);
                self.read(path, watch).map(|node| Body::Data(node.data, node.stat))
            }
            Request::GetChildren { path, watch, with_stat } => {
                let watch = watch.then_some(Aspect::Children);
                let node = self.read(path, watch);
                node.map(|node| Body::Children(node.children, with_stat.then_some(node.stat)))
            }
            Request::SetWatches(watches) => {
                self.set_watches(watches, &mut replies).map(|()| Body::Nothing)
            }
            Request::Sync { path } => Ok(Body::Path(path)),
            // There is nothing that credentials would open.
            Request::Ping | Request::Auth | Request::Close => Ok(Body::Nothing),
            Request::Create { path } if self.tree.node(&path).is_some() => {
                Err(ErrorCode::NodeExists)
            }
            Request::Create { .. } | Request::Write(_) => Err(ErrorCode::NoAuth),
            Request::Unknown(_) => Err(ErrorCode::Unimplemented),
        };
        replies.push(Reply { xid: call.xid, zxid: self.tree.mark().zxid(), outcome });
        replies
    }

    fn exists(&mut self, path: String, watch: bool) -> Result<Body, ErrorCode> {
        let node = self.tree.node(&path);
        if watch {
            self.watch(Aspect::Node, path)?;
        }
        node.map(|node| Body::Stat(node.stat)).ok_or(ErrorCode::NoNode)
    }

    fn read(&mut self, path: String, watch: Option<Aspect>) -> Result<Node, ErrorCode> {
        let node = self.tree.node(&path).ok_or(ErrorCode::NoNode)?;
        if let Some(aspect) = watch {
            self.watch(aspect, path)?;
        }
        Ok(node)
    }

    /// Sets a watch. One that can never tell anything is not kept.
    fn watch(&mut self, aspect: Aspect, path: String) -> Result<(), ErrorCode> {
        if !Tree::has_room_for(&path) {
            return Ok(());
        }
        let watches = match aspect {
            Aspect::Node => &mut self.nodes,
            Aspect::Children => &mut self.children,
        };
        if watches.len() >= WATCHES_MAX && !watches.contains(&path) {
            return Err(ErrorCode::BadArguments);
        }
        watches.insert(path);
        Ok(())
    }

    /// Watches of an earlier connection: what they would have told meanwhile is told now.
    fn set_watches(&mut self, watches: Watches, events: &mut Vec<Reply>) -> Result<(), ErrorCode> {
        let mut tell = |change, path: &str| events.push(event(change, path));
        for path in watches.data {
            match self.tree.node(&path) {
                Some(_) => self.watch(Aspect::Node, path)?,
                None => tell(Change::Deleted, &path),
            }
        }
        for path in watches.creation {
            match self.tree.node(&path) {
                Some(_) => tell(Change::Created, &path),
                None => self.watch(Aspect::Node, path)?,
            }
        }
        for path in watches.children {
            match self.tree.node(&path) {
                // Each change of the list has a number of its own, so any other one is news.
                Some(node) if node.stat.children_changed > watches.last_zxid => {
                    tell(Change::Children, &path);
                }
                Some(_) => self.watch(Aspect::Children, path)?,
                None => tell(Change::Deleted, &path),
            }
        }
        Ok(())
    }
}

fn event(change: Change, path: &str) -> Reply {
    let event = Event { change, path: path.to_owned() };
    Reply { xid: xid::EVENT, zxid: -1, outcome: Ok(Body::Event(event)) }
}
