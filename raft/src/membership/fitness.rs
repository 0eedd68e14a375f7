//! Lets the application report its own progress, find out which members could lead, and prefer them
//! as successors.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use resources::types::id::MasterId;
use tokio::time::Instant;

use super::MembershipView;
use crate::error::ProposeError;
use crate::leadership::Leadership;
use crate::machine::Machine;
use crate::node::Node;
use crate::progress::{Progress, Pulse, Reason, Stage};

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
    /// Returns the stalls of this node.
    #[must_use]
    pub fn progress(&self) -> &Progress {
        &self.inner.members.progress
    }

    /// Has the application's [`Stage::Port`] or [`Stage::Loop`] monitored.
    #[must_use]
    pub fn pulse(&self, stage: Stage) -> Pulse {
        Pulse::new(self.inner.members.progress.clone(), stage)
    }

    /// Returns whether this leader commits and applies a blank entry. It has no deadline. Callers
    /// share a result for a second, so they cannot make the log grow faster.
    pub async fn test_commit(&self) -> bool {
        let arrived = Instant::now();
        let mut tested_at = self.progress().tested_at.lock().await;
        if tested_at.is_some_and(|at| at + Duration::from_secs(1) > arrived) {
            return true;
        }
        let (began, raft) = (Instant::now(), &self.inner.raft);
        let last = raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        let applied = self.inner.state.summary().index;
        // An entry that is already on its way serves as well.
        if applied.0 < last {
            self.applied_after(applied).await;
        } else if raft.write_blank().await.is_err() {
            return false;
        }
        *tested_at = Some(began);
        true
    }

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

    /// Greets another member over a new connection, with full-size packets.
    ///
    /// # Errors
    /// Why the connection or the handshake failed.
    pub async fn probe_peer(&self, id: MasterId) -> Result<PeerProbe, String> {
        let (inner, view) = (&self.inner, MembershipView::current(self));
        let peer = view.peer(id.0).filter(|_| id != inner.config.id);
        peer.ok_or_else(|| format!("master {id} is not a peer of this master"))?;
        let hello = inner.trials.greet(id.0).await?;
        if !hello.refusal.is_empty() {
            return Err(hello.refusal);
        }
        let wall = UNIX_EPOCH.checked_add(Duration::from_micros(hello.wall_micros));
        let wall = wall.filter(|wall| *wall != UNIX_EPOCH);
        Ok(PeerProbe { report: hello.report, wall, unhealthy: hello.unhealthy })
    }

    /// Returns the share of this leader's recent heartbeats that a member has answered late.
    #[must_use]
    pub fn late_heartbeats(&self, id: MasterId) -> Option<f64> {
        self.inner.members.round_trips.late_share_of(id.0)
    }

    /// Transfers leadership, and tells the peers that this node was unfit to lead.
    ///
    /// # Errors
    /// See [`Node::transfer_leadership`].
    pub async fn resign_as_unfit(&self, to: MasterId) -> Result<(), ProposeError> {
        let leadership = *self.inner.leadership.borrow();
        // A transfer that has started ends the term even if it fails.
        if let Leadership::Leading { term } = leadership {
            self.progress().record_own_term(term.0, Reason::Unfit);
        }
        self.transfer_leadership(Some(to)).await
    }

    /// Sets the members to pass over when this node chooses a successor and another voter responds.
    /// Elections and transfers to a named member ignore it.
    pub fn set_unfit(&self, ids: BTreeSet<MasterId>) {
        *self.inner.members.unfit.lock() = ids.into_iter().map(|id| id.0).collect();
    }
}
