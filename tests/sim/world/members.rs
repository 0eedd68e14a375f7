//! Replaces a master with the spare machine through the operator API. The response is lost if the
//! leader fails meanwhile, so the request is repeated until the membership has changed.

use std::time::Duration;

use hyper::Method;
use master::machine::Replica;
use raft::Role;
use resources::types::id::MasterId;
use serde_json::json;

use super::World;
use crate::clients::http::{HttpRequest, send};
use crate::nodes::master::{RunningMaster, name, peer_address, public_address};

/// Time to wait for a response before repeating the request.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// A membership change in progress.
pub(super) struct Replacement {
    old: u64,
    new: u64,
    requested_at: Option<Duration>,
}

impl World {
    /// Starts replacing master `old` with the spare machine, at most once per run.
    pub(super) fn replace(&mut self, old: u64) {
        let new = self.profile.size.masters + 1;
        let machine = &self.masters[&new];
        if !machine.enable() {
            self.replacement = Some(Replacement { old, new, requested_at: None });
            // If the spare machine is down, its master starts when it comes back.
            if !self.down.contains_key(&name(new)) {
                self.start(&name(new));
            }
        }
    }

    /// Returns whether this master is being replaced or has been.
    pub(super) fn is_replaced(&self, id: u64) -> bool {
        self.replacement.as_ref().is_some_and(|it| it.old == id) || self.retired.contains(&name(id))
    }

    /// Returns whether all membership changes have finished and their outcomes are applied.
    pub(super) fn is_membership_stable(&self) -> bool {
        let is_idle = |it: &Replica| it.state().member_operations_pending().next().is_none();
        self.replacement.is_none()
            && self.running.lock().values().all(|it| it.master.node().read(is_idle))
    }

    /// Repeats the request until the change is complete, then retires the old machine.
    pub(super) fn advance_replacement(&mut self) {
        let Some(Replacement { old, new, requested_at }) = self.replacement else { return };
        let now = self.elapsed();
        if requested_at.is_some_and(|at| now < at + RETRY_INTERVAL)
            && !now.as_millis().is_multiple_of(100)
        {
            return;
        }
        let Some(leader) = self.leader() else { return };
        let RunningMaster { master, runtime } = self.running.lock()[&leader].clone();
        let members = master.node().membership();
        let is_voter = |id| members.iter().any(|m| m.id == MasterId(id) && m.role == Role::Voter);
        if is_voter(new) && !members.iter().any(|member| member.id == MasterId(old)) {
            self.replacement = None;
            self.retire(&name(old));
        } else if requested_at.is_none_or(|at| now >= at + RETRY_INTERVAL) {
            self.replacement = Some(Replacement { old, new, requested_at: Some(now) });
            let body = json!({"old": old, "new": new, "peer": peer_address(new)}).to_string();
            let path = "/api/v1/servers/replace".to_owned();
            let request = HttpRequest { method: Method::POST, path, key: None, body };
            runtime.spawn(
                async move { send(&public_address(leader), &request, RETRY_INTERVAL).await },
            );
        }
    }
}
