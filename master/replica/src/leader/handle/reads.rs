//! Reads the whole state or one agent, after a read barrier if the read must be linearizable. Reads
//! never run on the event loop's thread.

use std::sync::Arc;
use std::time::Duration;

use agent_protocol::usage::UsageReport;
use raft::{ProposeError, Stage};
use resources::types::id::AgentId;

use super::Handle;
use crate::leader::types::event::SessionViews;
use crate::leader::types::request::Request;
use crate::leader::types::view::{AgentView, Consistency, ReadFailure, View};
use crate::state::DryRun;

impl Handle {
    /// Returns the changes that a request would make, or all checks that it fails, using a
    /// linearizable read.
    ///
    /// # Errors
    /// Fails if this master is not the leader of a quorum.
    pub async fn dry_run(&self, request: &Request) -> Result<DryRun, ReadFailure> {
        let view = self.view(Consistency::Linearizable).await?;
        Ok(request.dry_run(&view.state))
    }

    /// Returns a snapshot of the state for a read.
    ///
    /// # Errors
    /// Fails if the state is quarantined, or if the read must be linearizable and this master is
    /// not the leader of a quorum.
    pub async fn view(&self, consistency: Consistency) -> Result<View, ReadFailure> {
        self.catch_up(consistency).await?;
        let (applied, snapshot) = self.shared.node.state_snapshot();
        let term = self.shared.node.leadership().borrow().term();
        let SessionViews { live, registered, usage, are_deletions_paused, contacts, rivals } =
            self.shared.sessions.borrow().clone();
        Ok(View {
            now: self.shared.clock.now().unwrap_or_else(|| snapshot.clock()),
            elected_at: snapshot.leader().map(|leader| leader.elected_at),
            state: Arc::new(snapshot),
            applied,
            term,
            sessions: live,
            registered,
            usage,
            are_deletions_paused,
            rivals,
            contacts,
            wall: self.shared.wall.now(),
            agent_timeout: self.shared.agent_timeout,
            identity: self.shared.identity.clone(),
            leadership: self.leadership(),
        })
    }

    /// Reads one agent without taking a snapshot of the state.
    ///
    /// # Errors
    /// Fails like [`Handle::view`].
    pub async fn agent(
        &self,
        agent_id: &AgentId,
        consistency: Consistency,
    ) -> Result<AgentView, ReadFailure> {
        self.catch_up(consistency).await?;
        let (applied, agent, clock, is_restore_open) =
            self.shared.node.read_at(|applied, replica| {
                let state = replica.state();
                (applied, state.shared_agent(agent_id), state.clock(), state.is_restore_open())
            });
        let is_connected = self.shared.sessions.borrow().live.contains_key(agent_id);
        let is_silent = self.shared.sessions.borrow().contacts.unanswered.contains_key(agent_id);
        let now = self.shared.clock.now().unwrap_or(clock);
        Ok(AgentView { agent, applied, is_connected, is_silent, is_restore_open, now })
    }

    /// Returns the last report of an agent's volume usage. A follower has none.
    #[must_use]
    pub fn usage(&self, agent_id: &AgentId) -> Option<UsageReport> {
        self.shared.sessions.borrow().usage.get(agent_id).cloned()
    }

    /// Returns the durations of recent log writes, oldest first, and the newest snapshot's size.
    #[must_use]
    pub fn storage_stats(&self) -> (Vec<Duration>, u64) {
        (self.shared.node.commit_times(), self.shared.node.snapshot_bytes())
    }

    /// Returns whether an agent is connected and runs a release without containers and moves.
    #[must_use]
    pub fn is_outdated(&self, agent_id: &AgentId) -> bool {
        let sessions = self.shared.sessions.borrow();
        sessions.live.get(agent_id).is_some_and(|session| session.transfer_scheme.is_none())
    }

    /// Waits until the local state satisfies the requested consistency.
    async fn catch_up(&self, consistency: Consistency) -> Result<(), ReadFailure> {
        self.shared.node.check_not_quarantined().map_err(|_| ReadFailure::Quarantined)?;
        // The read would wait for the state's lock.
        if self.shared.node.progress().stuck(&[Stage::Apply]).is_some() {
            return Err(ReadFailure::NoLeader);
        }
        match consistency {
            Consistency::Stale => Ok(()),
            Consistency::Linearizable => {
                self.shared.node.read_barrier().await.map(drop).map_err(read_failure)
            }
        }
    }
}

const fn read_failure(error: ProposeError) -> ReadFailure {
    match error {
        ProposeError::NotLeader { .. } => ReadFailure::NotLeader,
        ProposeError::NoQuorum
        | ProposeError::Stopped
        | ProposeError::DiskFull
        | ProposeError::TooLarge { .. }
        | ProposeError::TooNew { .. }
        | ProposeError::Unknown => ReadFailure::NoLeader,
    }
}
