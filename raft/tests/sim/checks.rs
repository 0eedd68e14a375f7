//! The invariants that are checked at every step of a simulation and at its end.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use raft::{Leadership, Node};
use raft_test_support::register::Register;
use resources::types::id::LogIndex;
use tokio::runtime::Handle;

/// A running node and the runtime of its host.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) node: Node<Register>,
    pub(crate) runtime: Handle,
}

impl Deref for Running {
    type Target = Node<Register>;
    fn deref(&self) -> &Node<Register> {
        &self.node
    }
}

/// The running nodes by id.
pub(crate) type Nodes = BTreeMap<u64, Running>;

/// One acknowledged write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Acknowledged {
    pub(crate) key: u64,
    pub(crate) value: u64,
    pub(crate) index: LogIndex,
}

/// A description of a violated invariant.
pub(crate) type Violation = String;

/// The terms and leaders observed so far.
#[derive(Debug, Default)]
pub(crate) struct TermChecker {
    terms: BTreeMap<u64, u64>,
    leaders: BTreeMap<u64, u64>,
}

impl TermChecker {
    /// Checks that a node's term never decreases, even across a crash, and that a term has at most
    /// one leader.
    pub(crate) fn check(&mut self, nodes: &Nodes) -> Result<(), Violation> {
        for (id, node) in nodes {
            let leadership = *node.leadership().borrow();
            let term = leadership.term().0;
            let seen = self.terms.entry(*id).or_default();
            // A node that has just started reports term 0.
            if term < *seen && term != 0 {
                return Err(format!("term of node {id} went from {seen} to {term}"));
            }
            *seen = term.max(*seen);
            if let Leadership::Leading { .. } = leadership {
                let leader = *self.leaders.entry(term).or_insert(*id);
                if leader != *id {
                    return Err(format!("nodes {leader} and {id} both led term {term}"));
                }
            }
        }
        Ok(())
    }

    /// Returns the leader of each observed term.
    pub(crate) fn leaders(&self) -> &BTreeMap<u64, u64> {
        &self.leaders
    }
}

/// Checks that every node has every acknowledged write at its index, and that no index was
/// acknowledged twice.
pub(crate) fn check_durability(
    acknowledged: &[Acknowledged],
    nodes: &Nodes,
) -> Result<(), Violation> {
    let indexes: BTreeSet<LogIndex> = acknowledged.iter().map(|write| write.index).collect();
    if indexes.len() != acknowledged.len() {
        return Err("one log position was acknowledged for two writes".to_owned());
    }
    for (id, node) in nodes {
        for write in acknowledged {
            let found = node.read(|register| register.get(write.key));
            if found != Some((write.value, write.index)) {
                return Err(format!("node {id} has {found:?} instead of {write:?}"));
            }
        }
    }
    Ok(())
}

/// Checks that all nodes have the same digest and that no follower lost acknowledged entries.
pub(crate) fn check_consistency(nodes: &Nodes) -> Result<(), Violation> {
    if nodes.values().any(|node| node.status().follower_losses > 0) {
        return Err("a follower lost what it had acknowledged".to_owned());
    }
    let digests: BTreeSet<_> = nodes.values().map(|node| node.status().digest).collect();
    if digests.len() == 1 { Ok(()) } else { Err(format!("digests differ: {digests:?}")) }
}

/// Returns whether all nodes follow one leader and have applied its whole log.
pub(crate) fn is_converged(nodes: &Nodes) -> bool {
    let statuses: Vec<_> = nodes.values().map(|node| node.status()).collect();
    let Some(leader) = statuses.iter().find(|s| matches!(s.leadership, Leadership::Leading { .. }))
    else {
        return false;
    };
    statuses.iter().all(|status| {
        let knows_leader = match status.leadership {
            Leadership::Leading { term } => term == leader.term,
            Leadership::Following { leader: id, .. } => id == leader.id,
            Leadership::Unknown { .. } => false,
        };
        knows_leader && status.last_log == leader.last_log && status.applied == leader.last_log
    })
}
