//! The tree of roles and frameworks, sorted by hierarchical weighted dominant resource fairness
//! (Ghodsi et al., NSDI 2011).
//!
//! A role's frameworks are children of a virtual node `.`, which competes with the role's subroles.
//! Only active nodes are sorted, but inactive ones still count in the sums. Ties are broken by the
//! number of grants, then by name.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use resources::types::id::FrameworkId;
use resources::types::role::Role;

use super::share::{Share, WEIGHT_ONE};
use crate::allocator::amounts::{Amounts, Kinds};

/// A node's slot in the tree. Reused after the node is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeId(pub(crate) usize);

const ROOT: NodeId = NodeId(0);

#[derive(Debug)]
struct Node {
    name: String,
    parent: NodeId,
    depth: usize,
    children: usize,
    /// The node's role; `None` for groups and frameworks.
    role: Option<Role>,
    weight: u64,
    allocated: Amounts,
    grants: u64,
    share: Share,
    /// Children that are active or have an active descendant, in DRF order.
    order: Vec<NodeId>,
    is_sorted: bool,
    /// For frameworks: whether it can receive offers.
    is_active: bool,
}

/// The role tree. A client is a leaf: one framework in one role.
#[derive(Debug)]
pub(crate) struct Tree {
    nodes: Vec<Node>,
    free_slots: Vec<NodeId>,
    roles: BTreeMap<Role, NodeId>,
    groups: BTreeMap<NodeId, NodeId>,
    clients: BTreeMap<(NodeId, FrameworkId), NodeId>,
    weights: BTreeMap<Role, u64>,
    total: Amounts,
    has_total_changed: bool,
    unsorted: BTreeSet<NodeId>,
}

impl Tree {
    pub(crate) fn new() -> Self {
        let mut tree = Self {
            nodes: Vec::new(),
            free_slots: Vec::new(),
            roles: BTreeMap::new(),
            groups: BTreeMap::new(),
            clients: BTreeMap::new(),
            weights: BTreeMap::new(),
            total: Amounts::default(),
            has_total_changed: false,
            unsorted: BTreeSet::new(),
        };
        tree.insert(String::new(), ROOT, None);
        tree
    }

    pub(crate) fn role_node(&self, role: &Role) -> Option<NodeId> {
        self.roles.get(role).copied()
    }
    pub(crate) fn find_client(&self, role: &Role, framework_id: &FrameworkId) -> Option<NodeId> {
        let group = self.groups.get(self.roles.get(role)?)?;
        self.clients.get(&(*group, framework_id.clone())).copied()
    }
    /// Returns the node of a framework in a role, creating an inactive one if needed.
    pub(crate) fn client(&mut self, role: &Role, framework_id: &FrameworkId) -> NodeId {
        let role_node = self.role(role);
        let group = match self.groups.get(&role_node) {
            Some(group) => *group,
            None => {
                let group = self.insert(".".to_owned(), role_node, None);
                self.groups.insert(role_node, group);
                group
            }
        };
        let key = (group, framework_id.clone());
        if let Some(client) = self.clients.get(&key) {
            return *client;
        }
        let client = self.insert(framework_id.to_string(), group, None);
        self.clients.insert(key, client);
        client
    }
    fn role(&mut self, role: &Role) -> NodeId {
        if let Some(node) = self.roles.get(role) {
            return *node;
        }
        let parent = role.ancestors().next().map_or(ROOT, |parent| self.role(&parent));
        let (_, name) = role.as_str().rsplit_once('/').unwrap_or(("", role.as_str()));
        let node = self.insert(name.to_owned(), parent, Some(role.clone()));
        self.roles.insert(role.clone(), node);
        node
    }
    fn insert(&mut self, name: String, parent: NodeId, role: Option<Role>) -> NodeId {
        let weight = role.as_ref().and_then(|role| self.weights.get(role)).copied();
        let node = Node {
            name,
            parent,
            depth: self.nodes.get(parent.0).map_or(0, |parent| parent.depth + 1),
            children: 0,
            role,
            weight: weight.unwrap_or(WEIGHT_ONE),
            allocated: Amounts::default(),
            grants: 0,
            share: Share::ZERO,
            order: Vec::new(),
            is_sorted: true,
            is_active: false,
        };
        if let Some(parent) = self.nodes.get_mut(parent.0) {
            parent.children += 1;
        }
        match self.free_slots.pop() {
            Some(slot) => {
                self.nodes[slot.0] = node;
                slot
            }
            None => {
                self.nodes.push(node);
                NodeId(self.nodes.len() - 1)
            }
        }
    }
    /// Removes a client that holds nothing, and any ancestors that become empty.
    pub(crate) fn remove_client(
        &mut self,
        role: &Role,
        framework_id: &FrameworkId,
    ) -> Option<NodeId> {
        let client = self.find_client(role, framework_id)?;
        self.set_active(client, false);
        let mut node = client;
        while node != ROOT && self.nodes[node.0].children == 0 {
            let parent = self.nodes[node.0].parent;
            self.nodes[parent.0].children -= 1;
            self.unsorted.remove(&node);
            self.free_slots.push(node);
            if let Some(role) = self.nodes[node.0].role.take() {
                self.roles.remove(&role);
                self.groups.remove(&node);
            } else if self.groups.get(&parent) == Some(&node) {
                self.groups.remove(&parent);
            } else {
                self.clients.remove(&(parent, framework_id.clone()));
            }
            node = parent;
        }
        Some(client)
    }

    pub(crate) fn is_active(&self, client: NodeId) -> bool {
        self.nodes.get(client.0).is_some_and(|node| node.is_active)
    }
    /// Adds a client to the DRF order or removes it.
    pub(crate) fn set_active(&mut self, client: NodeId, is_active: bool) {
        if self.nodes[client.0].is_active == is_active {
            return;
        }
        self.nodes[client.0].is_active = is_active;
        let mut node = client;
        while node != ROOT {
            let parent = self.nodes[node.0].parent;
            let order = &mut self.nodes[parent.0].order;
            if is_active {
                order.push(node);
                let was_empty = order.len() == 1;
                self.mark_unsorted(parent);
                if !was_empty {
                    return;
                }
            } else {
                order.retain(|child| *child != node);
                if !order.is_empty() {
                    return;
                }
            }
            node = parent;
        }
    }
    /// Sets a role's weight in millionths; `None` means a weight of one.
    pub(crate) fn set_weight(&mut self, role: &Role, weight: Option<u64>) {
        match weight {
            Some(weight) => self.weights.insert(role.clone(), weight.max(1)),
            None => self.weights.remove(role),
        };
        if let Some(node) = self.role_node(role) {
            let weight = weight.unwrap_or(WEIGHT_ONE).max(1);
            self.nodes[node.0].weight = weight;
            self.nodes[node.0].share.weight = weight;
            self.mark_unsorted(self.nodes[node.0].parent);
        }
    }

    /// Updates the cluster's total resources.
    pub(crate) fn change_total(&mut self, change: impl FnOnce(&mut Amounts)) {
        change(&mut self.total);
        self.has_total_changed = true;
    }
    /// Adds an allocation to a client and its ancestors.
    pub(crate) fn charge(&mut self, client: NodeId, amounts: &Amounts, kinds: &Kinds) {
        self.update_path_to_root(client, kinds, |allocated| allocated.add(amounts));
    }
    /// Subtracts an allocation from a client and its ancestors.
    pub(crate) fn discharge(&mut self, client: NodeId, amounts: &Amounts, kinds: &Kinds) {
        self.update_path_to_root(client, kinds, |allocated| allocated.subtract(amounts));
    }
    fn update_path_to_root(
        &mut self,
        client: NodeId,
        kinds: &Kinds,
        change: impl Fn(&mut Amounts),
    ) {
        let mut node = client;
        while node != ROOT {
            change(&mut self.nodes[node.0].allocated);
            self.update_share(node, kinds);
            let parent = self.nodes[node.0].parent;
            self.mark_unsorted(parent);
            node = parent;
        }
    }
    /// Adjusts a single node, so that a shared volume counts once in its sum.
    pub(crate) fn adjust_node(
        &mut self,
        node: NodeId,
        kinds: &Kinds,
        change: impl FnOnce(&mut Amounts),
    ) {
        change(&mut self.nodes[node.0].allocated);
        self.update_share(node, kinds);
        self.mark_unsorted(self.nodes[node.0].parent);
    }
    /// Returns a client's ancestors, nearest first, without the root.
    pub(crate) fn ancestors(&self, client: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        let parent = |node: &NodeId| Some(self.nodes[node.0].parent);
        std::iter::successors(parent(&client), parent).take_while(|node| *node != ROOT)
    }
    /// Like [`Self::charge`], but keeps the order sorted, for use during a cycle.
    pub(crate) fn grant(&mut self, client: NodeId, amounts: &Amounts, kinds: &Kinds) {
        let mut node = client;
        while node != ROOT {
            self.nodes[node.0].allocated.add(amounts);
            self.nodes[node.0].grants += 1;
            self.update_share(node, kinds);
            let parent = self.nodes[node.0].parent;
            self.reposition(parent, node);
            node = parent;
        }
    }
    /// Restores the order after a child's share grew. The search is short, since the child was near
    /// the front.
    fn reposition(&mut self, parent: NodeId, child: NodeId) {
        let mut order = std::mem::take(&mut self.nodes[parent.0].order);
        if let Some(index) = order.iter().position(|other| *other == child) {
            let smaller =
                order[index + 1..].partition_point(|other| self.compare(*other, child).is_lt());
            order[index..=index + smaller].rotate_left(1);
        }
        self.nodes[parent.0].order = order;
    }

    /// Re-sorts the changed nodes. Must run before a traversal.
    pub(crate) fn sort(&mut self, kinds: &Kinds) {
        if std::mem::take(&mut self.has_total_changed) {
            for index in 1..self.nodes.len() {
                self.update_share(NodeId(index), kinds);
                self.mark_unsorted(NodeId(index));
            }
            self.mark_unsorted(ROOT);
        }
        for node in std::mem::take(&mut self.unsorted) {
            let mut order = std::mem::take(&mut self.nodes[node.0].order);
            order.sort_unstable_by(|left, right| self.compare(*left, *right));
            self.nodes[node.0].order = order;
            self.nodes[node.0].is_sorted = true;
        }
    }
    fn mark_unsorted(&mut self, node: NodeId) {
        if std::mem::take(&mut self.nodes[node.0].is_sorted) {
            self.unsorted.insert(node);
        }
    }
    fn update_share(&mut self, node: NodeId, kinds: &Kinds) {
        let node = &mut self.nodes[node.0];
        let clamp = |amount: i128| u64::try_from(amount.max(0)).unwrap_or(u64::MAX);
        let mut share = Share { weight: node.weight, ..Share::ZERO };
        for (kind, part) in node.allocated.iter() {
            let (part, whole) = (clamp(part), clamp(self.total.get(kind)));
            if part > 0 && whole > 0 && kinds.counts_for_fairness(kind) {
                share = share.max(Share { part, whole, weight: node.weight });
            }
        }
        node.share = share;
    }
    fn compare(&self, left: NodeId, right: NodeId) -> Ordering {
        let (left, right) = (&self.nodes[left.0], &self.nodes[right.0]);
        let by_share = left.share.compare(&right.share);
        by_share
            .then_with(|| left.grants.cmp(&right.grants))
            .then_with(|| left.name.cmp(&right.name))
    }
    /// Compares two nodes by traversal order. Neither may be an ancestor of the other.
    pub(crate) fn compare_traversal_order(&self, left: NodeId, right: NodeId) -> Ordering {
        let (mut left, mut right) = (left, right);
        let depth = |node: NodeId| self.nodes[node.0].depth;
        while depth(left) > depth(right) {
            left = self.nodes[left.0].parent;
        }
        while depth(right) > depth(left) {
            right = self.nodes[right.0].parent;
        }
        while self.nodes[left.0].parent != self.nodes[right.0].parent {
            left = self.nodes[left.0].parent;
            right = self.nodes[right.0].parent;
        }
        if left == right { Ordering::Equal } else { self.compare(left, right) }
    }

    /// Returns a client's virtual parent, which it shares with the other clients of its role.
    pub(crate) fn group_of(&self, client: NodeId) -> NodeId {
        self.nodes[client.0].parent
    }
    /// Traverses the active clients in DRF order.
    pub(crate) fn walk(&self) -> Walk {
        self.walk_below(ROOT)
    }
    /// Traverses the active clients in one role's subtree.
    pub(crate) fn walk_below(&self, node: NodeId) -> Walk {
        Walk { stack: vec![(node, 0)] }
    }
    /// Returns a role's unweighted dominant share as (part, whole).
    pub(crate) fn dominant_share(&self, role: &Role) -> Option<(u64, u64)> {
        let share = self.nodes[self.role_node(role)?.0].share;
        Some((share.part, share.whole))
    }
}

/// A depth-first traversal that does not borrow the tree. The tree must not change during it.
#[derive(Debug)]
pub(crate) struct Walk {
    stack: Vec<(NodeId, usize)>,
}

impl Walk {
    /// Returns the next client.
    pub(crate) fn next(&mut self, tree: &Tree) -> Option<NodeId> {
        loop {
            let (node, index) = self.stack.last_mut()?;
            let Some(child) = tree.nodes[node.0].order.get(*index) else {
                self.stack.pop();
                continue;
            };
            *index += 1;
            if tree.nodes[child.0].is_active {
                return Some(*child);
            }
            self.stack.push((*child, 0));
        }
    }
}

#[cfg(test)]
mod tests;
