//! Replaces a master with the spare machine through the operator API. The response is lost if the
//! leader fails meanwhile, so the request is repeated until the membership has changed.

use std::time::Duration;

use hyper::Method;
use master::machine::Replica;
use raft::Role;
use resources::types::id::MasterId;
use serde_json::json;

use super::World;
use crate::clients::http::{Ask, send};
use crate::nodes::master::{Running, name, peer_address, public_address};

/// Time to wait for a response before repeating the request.
const PATIENCE: Duration = Duration::from_secs(3);

/// A membership change in progress.
pub(super) struct Replacing {
    old: u64,
    new: u64,
    asked_at: Option<Duration>,
}

impl World {
    /// Starts replacing master `old` with the spare machine, at most once per run.
    pub(super) fn replace(&mut self, old: u64) {
        let new = self.climate.size.masters + 1;
        let machine = &self.masters[&new];
        if !machine.want() {
            self.replacing = Some(Replacing { old, new, asked_at: None });
            // If the spare machine is down, its master starts when it comes back.
            if !self.down.contains_key(&name(new)) {
                self.start(&name(new));
            }
        }
    }

    /// Returns whether this master is being replaced or has been.
    pub(super) fn is_replaced(&self, id: u64) -> bool {
        self.replacing.as_ref().is_some_and(|it| it.old == id) || self.retired.contains(&name(id))
    }

    /// Returns whether all membership changes have finished and their outcomes are applied.
    pub(super) fn is_settled(&self) -> bool {
        let is_idle = |it: &Replica| it.state().member_operations_pending().next().is_none();
        self.replacing.is_none()
            && self.running.lock().values().all(|it| it.master.node().read(is_idle))
    }

    /// Repeats the request until the change is complete, then retires the old machine.
    pub(super) fn go_on_replacing(&mut self) {
        let Some(Replacing { old, new, asked_at }) = self.replacing else { return };
        let now = self.elapsed();
        if asked_at.is_some_and(|at| now < at + PATIENCE) && !now.as_millis().is_multiple_of(100) {
            return;
        }
        let Some(leader) = self.leader() else { return };
        let Running { master, runtime } = self.running.lock()[&leader].clone();
        let members = master.node().membership();
        let is_voter = |id| members.iter().any(|m| m.id == MasterId(id) && m.role == Role::Voter);
        if is_voter(new) && !members.iter().any(|member| member.id == MasterId(old)) {
            self.replacing = None;
            self.retire(&name(old));
        } else if asked_at.is_none_or(|at| now >= at + PATIENCE) {
            self.replacing = Some(Replacing { old, new, asked_at: Some(now) });
            let body = json!({"old": old, "new": new, "peer": peer_address(new)}).to_string();
            let path = "/api/v1/servers/replace".to_owned();
            let ask = Ask { method: Method::POST, path, key: None, body };
            runtime.spawn(async move { send(&public_address(leader), &ask, PATIENCE).await });
        }
    }
}
