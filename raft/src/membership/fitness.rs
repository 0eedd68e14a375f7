//! Lets the application find out which members could lead, and prefer them as successors.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use resources::types::id::MasterId;

use super::MembershipView;
use crate::machine::Machine;
use crate::network;
use crate::node::Node;

const REPORT_BYTES_MAX: usize = 16 << 10;

/// A member's response to [`Node::probe_peer`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerProbe {
    /// Its last published report. Empty if there is none, as up to release 0.3.0.
    pub report: Bytes,
    /// Its system clock when it responded. Releases up to 0.3.0 do not send it.
    pub wall: Option<SystemTime>,
    /// Why it would refuse to vote. Empty if it would not.
    pub unhealthy: String,
}

impl<M: Machine> Node<M> {
    /// Sets the report that peers get when they probe this node. One of over 16 KiB is replaced by
    /// an empty one.
    pub fn publish_report(&self, mut report: Bytes) {
        if report.len() > REPORT_BYTES_MAX {
            let (bytes, limit) = (report.len(), REPORT_BYTES_MAX);
            tracing::warn!(bytes, limit, "this master's report is too large to send to its peers");
            report = Bytes::new();
        }
        *self.inner.members.report.lock() = report;
    }

    /// Greets another member over a new connection. This does not affect failure detection.
    ///
    /// # Errors
    /// Why the connection or the handshake failed.
    pub async fn probe_peer(&self, id: MasterId) -> Result<PeerProbe, String> {
        let (inner, view) = (&self.inner, MembershipView::current(self));
        let peer = view.peer(id.0).filter(|_| id != inner.config.id);
        let peer = peer.ok_or_else(|| format!("master {id} is not a peer of this master"))?;
        let call = network::identify(inner.network.as_ref(), &inner.handshake, id.0, &peer.addr);
        let hello = call.await.map_err(|error| error.to_string())?;
        if !hello.refusal.is_empty() {
            return Err(hello.refusal);
        }
        let wall = UNIX_EPOCH.checked_add(Duration::from_micros(hello.wall_micros));
        let wall = wall.filter(|wall| *wall != UNIX_EPOCH);
        Ok(PeerProbe { report: hello.report, wall, unhealthy: hello.unhealthy })
    }

    /// Sets the members to pass over when this node chooses a successor and another voter responds.
    /// Elections and transfers to a named member ignore it.
    pub fn set_unfit(&self, ids: BTreeSet<MasterId>) {
        *self.inner.members.unfit.lock() = ids.into_iter().map(|id| id.0).collect();
    }
}
