//! Follows members whose address has changed. A member is its cluster id and store id, so this
//! needs no quorum:
//!
//! 1. Every hello carries the addresses that the sender's configuration claims. A node that lacks
//!    contact greets its configured peers and seeds, which only spreads these claims.
//! 2. Each node reroutes a member that answers at a claimed address and not at its present one.
//!    Until then it refuses the claimant's calls, which may come from a copy of the directory.
//! 3. The leader writes its routes to the membership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use openraft::ChangeMembers;
use proto::holdfast::raft as wire;
use tokio::time::{sleep, timeout};

use super::{MembershipError, MembershipView, removal};
use crate::adapter::env::Environment;
use crate::adapter::types::Peer;
use crate::error::{FatalError, StartError};
use crate::leadership::Leadership;
use crate::machine::Machine;
use crate::network::{self, Occupant};
use crate::node::{Inner, Node};

const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of addresses that a search takes from other members.
const REPORTED_MAX: usize = 64;

impl<M: Machine> Node<M> {
    /// Returns the task that performs the three steps. It does not keep the node alive.
    pub(crate) fn follow_moves(&self) -> impl Future<Output = ()> + Send + use<M> {
        let (inner, members) = (Arc::downgrade(&self.inner), self.inner.members.clone());
        let mut leadership = self.leadership();
        async move {
            let node = || Weak::<Inner<M>>::upgrade(&inner).map(|inner| Self { inner });
            let searching = async {
                let mut was_lost = false;
                while let Some(node) = node() {
                    was_lost = node.search(was_lost).await;
                    drop(node);
                    sleep(INTERVAL).await;
                }
            };
            let locating = async {
                while let Some(node) = node() {
                    let claims = members.routes().claims();
                    join_all(claims.into_iter().map(|(id, claims)| node.locate(id, claims))).await;
                    drop(node);
                    drop(timeout(INTERVAL, members.claimed.notified()).await);
                }
            };
            let committing = async {
                while let Some(node) = node() {
                    match node.commit_routes().await {
                        Ok(()) | Err(MembershipError::NotLeader { .. }) => {}
                        Err(error) => tracing::debug!(%error, "cannot commit new addresses yet"),
                    }
                    drop(node);
                    if let Ok(Err(_)) = timeout(INTERVAL, leadership.changed()).await {
                        break;
                    }
                }
            };
            tokio::join!(searching, locating, committing);
            std::future::pending().await
        }
    }

    /// At a start with a new address, fails if the original of this directory runs at the old one.
    /// The only voter also reroutes itself here, because no other member could confirm its move.
    pub(crate) async fn check_own_move(&self, environment: &Environment) -> Result<(), StartError> {
        let Inner { config, members, network, handshake, .. } = &*self.inner;
        let id = config.id;
        let stored = self.inner.raft.with_raft_state(|it| it.membership_state.effective().clone());
        let Ok(stored) = stored.await else { return Ok(()) };
        let Some(Peer { addr: old, .. }) = stored.get_node(&id.0) else { return Ok(()) };
        if !self.claims_other_than(old) {
            return Ok(());
        }
        match network::occupant(network.as_ref(), handshake, old).await {
            Occupant::Duplicate => {
                let reason = FatalError::Duplicate { id, address: old.clone() };
                return Err(removal::dismiss(environment, &config.work_dir, &reason).await);
            }
            Occupant::Neither if stored.voter_ids().eq([id.0]) => {
                for new in members.own_claims.iter().filter(|it| *it != old) {
                    if network::occupant(network.as_ref(), handshake, new).await == Occupant::This {
                        members.routes().reroute(id.0, old, new);
                    }
                }
            }
            Occupant::This | Occupant::Neither => {}
        }
        Ok(())
    }

    fn claims_other_than(&self, address: &str) -> bool {
        self.inner.members.own_claims.iter().any(|it| it != address)
    }

    /// Greets every address at which a member may be, if this node is lost: it lacks a leader, or
    /// leads and lacks a member. Returns whether it is. An election is over before the next call.
    async fn search(&self, was_lost: bool) -> bool {
        let Inner { config, members, .. } = &*self.inner;
        let view = MembershipView::current(self);
        let ids: Vec<u64> = view.membership.nodes().map(|(id, _)| *id).collect();
        let is_lost = match *self.inner.leadership.borrow() {
            Leadership::Leading { .. } => ids.iter().any(|id| !view.responsive.contains(id)),
            Leadership::Following { .. } => false,
            Leadership::Unknown { .. } => true,
        };
        let Some(own) = members.address_of(view.own_id).filter(|_| is_lost) else { return false };
        let routes: BTreeSet<String> =
            ids.iter().filter_map(|id| members.address_of(*id)).collect();
        let configured = config.peers.values().chain(&config.addresses.seeds);
        let mut all: BTreeSet<String> = configured.cloned().collect();
        // Raft's own calls reach the routes, unless members have swapped their addresses.
        if self.claims_other_than(&own) {
            all.extend(routes);
        } else {
            all.retain(|it| was_lost && !routes.contains(it));
        }
        let hellos = self.greet_all(all.clone()).await;
        let reported = hellos.into_iter().flat_map(|hello| {
            let listed = hello.committed.and_then(|it| it.membership).unwrap_or_default();
            hello.moved.into_iter().chain(listed.members).map(|it| it.address)
        });
        let reported = reported.filter(|it| !all.contains(it)).take(REPORTED_MAX).collect();
        self.greet_all(reported).await;
        true
    }

    /// Greets whichever members of this cluster are at these addresses.
    async fn greet_all(&self, addresses: BTreeSet<String>) -> Vec<wire::Hello> {
        let calls = addresses.into_iter().map(|it| async move { self.greet(0, &it).await });
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Returns the hello of member `id`, or of any if that is 0, if it has its known store id.
    async fn greet(&self, id: u64, address: &str) -> Option<wire::Hello> {
        let Inner { network, handshake, members, .. } = &*self.inner;
        let hello = Box::pin(network::identify(network.as_ref(), handshake, id, address)).await;
        hello.ok().filter(|it| (id == 0 || it.node == id) && members.has_store_of(it))
    }

    /// Finds the process that is member `id`. The one at the present route always wins.
    async fn locate(&self, id: u64, claims: Vec<String>) {
        let members = &self.inner.members;
        let Some(old) = members.address_of(id) else { return };
        if let Some(hello) = self.greet(id, &old).await {
            return members.routes().verify(&hello, &old);
        }
        for new in claims {
            let Some(hello) = self.greet(id, &new).await else { continue };
            // The member may have been restarting, or paused, during the first greeting.
            if hello.peer_addresses.contains(&new) && self.greet(id, &old).await.is_none() {
                tracing::info!(peer = id, old, new, "found a master at a new address");
                members.remember_addresses([(id, new.clone())]);
                let mut routes = members.routes();
                routes.reroute(id, &old, &new);
                return routes.verify(&hello, &new);
            }
        }
    }

    async fn commit_routes(&self) -> Result<(), MembershipError> {
        let (view, members) = (self.leader_view()?, &self.inner.members);
        let own = self.own_new_address(&view).await.map(|address| (view.own_id, address));
        let moved = members.routes().moved().into_iter().chain(own);
        let peers: BTreeMap<u64, Peer> = moved
            .filter_map(|(id, addr)| {
                let old = view.peer(id).filter(|old| old.addr != addr)?;
                Some((id, Peer { addr, store: old.store }))
            })
            .collect();
        if peers.is_empty() {
            return Ok(());
        }
        let _guard = self.lock_membership().await?;
        self.commit(&view, ChangeMembers::SetNodes(peers.clone())).await?;
        for (id, peer) in peers {
            tracing::info!(id, address = peer.addr, "changed a member's address");
        }
        Ok(())
    }

    /// Asks the followers where they have found this leader. Behind NAT, it cannot test that.
    async fn own_new_address(&self, view: &MembershipView) -> Option<String> {
        let members = &self.inner.members;
        view.peer(view.own_id).filter(|own| self.claims_other_than(&own.addr))?;
        let followers = view.responsive.iter().filter(|id| **id != view.own_id);
        let followers = followers.filter_map(|id| members.address_of(*id)).collect();
        let mut moved = self.greet_all(followers).await.into_iter().flat_map(|it| it.moved);
        let own =
            moved.find(|it| it.node == view.own_id && members.own_claims.contains(&it.address));
        Some(own?.address)
    }
}
