//! The address at which this node calls each member, and what members claim about their own. See
//! `relocation.rs` for the rules.

use std::collections::BTreeMap;

use proto::holdfast::raft as wire;

use crate::adapter::types::Membership;

/// A node claims the address of its listener and that of its own entry among the peers.
const CLAIMS_MAX: usize = 2;

/// The routes to the nodes of the effective membership, including this one.
#[derive(Debug, Default)]
pub(crate) struct Routes(BTreeMap<u64, Route>);

#[derive(Debug, Default)]
struct Route {
    /// The address in the membership.
    listed: String,
    /// Replaces `listed` until that changes.
    moved: Option<String>,
    /// The process that last answered at this route.
    verified_boot: Option<u64>,
    /// The last process that claimed other addresses, and those addresses.
    claim: Option<(u64, Vec<String>)>,
}

impl Route {
    fn address(&self) -> &String {
        self.moved.as_ref().unwrap_or(&self.listed)
    }

    fn claim_of(&self, hello: &wire::Hello) -> Option<(u64, Vec<String>)> {
        let others = hello.peer_addresses.iter().filter(|it| *it != self.address());
        let others: Vec<String> = others.take(CLAIMS_MAX).cloned().collect();
        (!others.is_empty()).then_some((hello.boot, others))
    }
}

impl Routes {
    pub(super) fn update_from(&mut self, membership: &Membership) {
        self.0.retain(|node, _| membership.get_node(node).is_some());
        for (node, peer) in membership.nodes() {
            let route = self.0.entry(*node).or_default();
            if route.listed != peer.addr {
                (route.listed, route.moved) = (peer.addr.clone(), None);
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn address_of(&self, node: u64) -> Option<String> {
        Some(self.0.get(&node)?.address().clone())
    }

    /// Returns the members that were found at another address than the membership's.
    pub(crate) fn moved(&self) -> BTreeMap<u64, String> {
        self.0.iter().filter_map(|(node, route)| Some((*node, route.moved.clone()?))).collect()
    }

    /// Returns the addresses that members claim beside their routes.
    pub(super) fn claims(&self) -> Vec<(u64, Vec<String>)> {
        self.0.iter().filter_map(|(node, route)| Some((*node, route.claim.clone()?.1))).collect()
    }

    /// Returns whether a process may run on a copy: it claims another address than its route, and
    /// has not answered at that route.
    pub(crate) fn is_unverified(&self, hello: &wire::Hello) -> bool {
        self.0.get(&hello.node).is_some_and(|route| {
            route.verified_boot != Some(hello.boot) && route.claim_of(hello).is_some()
        })
    }

    /// Records the claim in a hello, and returns whether it is new.
    pub(super) fn record_claim(&mut self, hello: &wire::Hello) -> bool {
        let Some(route) = self.0.get_mut(&hello.node) else { return false };
        let claim = route.claim_of(hello).filter(|it| Some(it) != route.claim.as_ref());
        claim.map(|claim| route.claim = Some(claim)).is_some()
    }

    /// Changes a member's route, unless it has changed since it was `from`.
    pub(super) fn reroute(&mut self, node: u64, from: &str, to: &str) {
        if let Some(route) = self.0.get_mut(&node).filter(|it| it.address() == from) {
            route.moved = (to != route.listed).then(|| to.to_owned());
        }
    }

    /// Records that this process has answered at `address`.
    pub(super) fn verify(&mut self, hello: &wire::Hello, address: &str) {
        if let Some(route) = self.0.get_mut(&hello.node).filter(|it| it.address() == address) {
            (route.verified_boot, route.claim) = (Some(hello.boot), route.claim_of(hello));
        }
    }
}

/// Returns the addresses that a node claims, given its `entry` among the configured peers and the
/// address of its `listener`. If the two differ, one is stale or belongs to a proxy or a second
/// network, so each counts only once it has been edited.
pub(crate) fn own_claims(
    identity: &wire::Identity,
    entry: Option<&str>,
    listener: Option<&str>,
) -> Vec<String> {
    if entry.is_none() || entry == listener {
        return listener.into_iter().map(str::to_owned).collect();
    }
    let first_entry = identity.peers.iter().find(|it| it.node == identity.node);
    let entry = entry.filter(|entry| first_entry.is_none_or(|first| first.address != *entry));
    let listener = listener.filter(|listener| *listener != identity.first_address);
    entry.into_iter().chain(listener).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differing_addresses_count_once_they_are_edited() {
        for (first, entry, listener, expected) in [
            (["a", "a"], Some("a"), "a", "a"),
            (["a", "a"], Some("b"), "b", "b"),
            (["a", "a"], None, "b", "b"),
            (["a", "a"], Some("a"), "b", "b"),
            (["a", "a"], Some("b"), "c", "b c"),
            (["proxy", "a"], Some("proxy"), "a", ""),
            (["proxy", "a"], Some("b"), "a", "b"),
        ] {
            let [address, first_address] = first.map(str::to_owned);
            let peers = vec![wire::Member { node: 1, address, store: 0 }];
            let identity = wire::Identity { node: 1, peers, first_address, ..Default::default() };
            let claims = own_claims(&identity, entry, Some(listener));
            assert_eq!(claims.join(" "), expected, "{first:?} {entry:?} {listener}");
        }
    }
}
