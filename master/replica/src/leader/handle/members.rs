//! Exposes cluster membership, ACLs, the audit log and backups to the API layer. The `raft` crate
//! validates membership changes.

use std::io;
use std::time::Duration;

use agent_protocol::account::Accounts;
use raft::{AuditRange, EncodedAuditEntry, Member, MemberChange, MembershipError, ProposeError};
use resources::types::id::{AgentId, CheckpointId, LogIndex, MasterId, Principal};
use resources::types::shared_str::SharedStr;
use tokio::sync::watch;

use super::Handle;
use crate::leader::types::request::Request;
use crate::leader::types::view::Leadership;
use crate::machine::Replica;
use crate::state::command::CommandKind;
use crate::state::values::ElectionCause;

/// A handover waits at most this long for its cause to be committed.
const PLAN_TIMEOUT: Duration = Duration::from_millis(500);

impl Handle {
    /// Returns the members known to this master.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.node().membership()
    }

    /// Executes a membership change and waits for it to complete. The call is idempotent.
    ///
    /// # Errors
    /// Returns a [`MembershipError`] that says why the change is not possible.
    pub async fn change_members(&self, change: &MemberChange) -> Result<(), MembershipError> {
        self.check_successor(change)?;
        tracing::info!(%change, "starting membership change");
        let changed = self.node().change_members(change).await;
        match &changed {
            Ok(()) => tracing::info!(%change, "membership changed"),
            Err(error) => tracing::info!(%change, %error, "membership change failed"),
        }
        changed
    }

    /// Logs why this master is about to give up the lead, if it leads. It serves calls meanwhile.
    /// If the entry is lost, the election counts as unplanned.
    pub async fn plan_election(&self, cause: ElectionCause) {
        let Leadership::Leading { term } = self.leadership() else { return };
        let kind = CommandKind::PlanElection { term, cause };
        if self.level() >= kind.required_level() {
            let logged = Box::pin(self.execute(Request::internal(kind)));
            if !matches!(tokio::time::timeout(PLAN_TIMEOUT, logged).await, Ok(Ok(_))) {
                tracing::debug!(?cause, "did not record the cause of the next election");
            }
        }
    }

    /// Transfers leadership for a cause that is in the log, and withdraws the cause on failure.
    ///
    /// # Errors
    /// Fails like [`Self::change_members`].
    pub async fn transfer_as_planned(&self, to: Option<MasterId>) -> Result<(), MembershipError> {
        let result = self.change_members(&MemberChange::TransferLeader { to }).await;
        if result.is_err() {
            self.plan_election(ElectionCause::Unplanned).await;
        }
        result
    }

    /// Validates a membership change without executing it.
    ///
    /// # Errors
    /// Returns the error that the change would fail with.
    pub async fn check_member_change(&self, change: &MemberChange) -> Result<(), MembershipError> {
        self.check_successor(change)?;
        self.node().check_member_change(change).await
    }

    /// Refuses to replace or move the only voter. It would have to hand over leadership first, and
    /// that failure counts as transient, so the change would block all later ones forever.
    fn check_successor(&self, change: &MemberChange) -> Result<(), MembershipError> {
        let MemberChange::Replace { old, new, peer } = change else { return Ok(()) };
        let mut voters = self.members();
        voters.retain(|member| member.role == raft::Role::Voter);
        match voters.as_slice() {
            [only] if only.id == *old && (old != new || only.address != *peer) => {
                let remedy = if old == new {
                    "run `holdfast server readdress` on its host, and restart it"
                } else {
                    "add and promote another first"
                };
                let reason = format!("master {old} is the only voter; {remedy}");
                Err(MembershipError::Impossible { reason })
            }
            _ => Ok(()),
        }
    }

    /// Subscribes to the replicated ACLs. The channel closes when a snapshot replaces the state.
    #[must_use]
    pub fn acls(&self) -> watch::Receiver<Option<SharedStr>> {
        self.node().read(Replica::acls)
    }

    /// Subscribes to the principals. Closes like [`Self::acls`].
    pub fn accounts(&self) -> watch::Receiver<std::sync::Arc<Accounts>> {
        self.node().read(Replica::accounts)
    }

    /// Returns a join token from this master's copy of the state.
    pub fn token(&self, id: &str) -> Option<crate::state::agents::tokens::Token> {
        self.node().read(|replica| replica.state().token(id).cloned())
    }

    /// Returns whether a joined agent gets certificates for this host, and no master runs there.
    pub fn has_joined(&self, host: &str) -> bool {
        let kind = self.node().read(|replica| Some(replica.state().token_of_host(host)?.kind));
        kind == Some(crate::state::agents::tokens::TokenKind::Agent)
    }

    /// Returns whether a work directory is that of an agent that was marked gone.
    pub fn is_gone(&self, id: &CheckpointId) -> bool {
        self.node().read(|replica| replica.state().gone_agent_by_checkpoint(id).is_some())
    }

    /// The agent of a work directory and the principal that it is bound to, if it is bound.
    pub fn bound_principal(&self, id: &CheckpointId) -> Option<(AgentId, Principal)> {
        self.node().read(|replica| {
            let (agent_id, principal) = replica.state().bound_principal(id)?;
            Some((agent_id.clone(), principal.clone()))
        })
    }

    /// Returns the active feature level.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.node().level()
    }

    /// Reads the entries of one audit log file. An `age` of 0 is the newest file.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub async fn read_audit_file(&self, age: usize) -> io::Result<Option<Vec<EncodedAuditEntry>>> {
        self.node().read_audit_log(age).await
    }

    /// Returns the first index of each audit log file, newest file first.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub async fn audit_file_starts(&self) -> io::Result<Vec<LogIndex>> {
        self.node().audit_log_first_indexes().await
    }

    /// Verifies the audit log up to an index and returns its intact ranges.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub async fn verify_audit_log(&self, upto: LogIndex) -> io::Result<Vec<AuditRange>> {
        self.node().verify_audit_log(upto).await
    }

    /// Exports the applied state as a backup.
    ///
    /// # Errors
    /// Fails if this master is shutting down.
    pub async fn export(&self) -> Result<raft::Export, ProposeError> {
        Ok(self.node().export().await?.dated(self.shared.wall.now()))
    }
}
