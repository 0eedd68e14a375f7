//! The members of the cluster, as the edges ask for them: who they are, and one change at a time.
//! Must not judge a change: that is `raft`'s. Next: `handle.rs`.

use std::io;

use raft::{Member, MemberChange, MembershipError, ProposeError, Recorded, Stretch};
use resources::types::id::{AgentId, CheckpointId, LogIndex, Principal};
use resources::types::shared_str::Text;
use tokio::sync::watch;

use super::Handle;
use crate::machine::Replica;
use crate::state::command::{Command, Response};

impl Handle {
    /// All members, by the membership that this master knows.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.node().membership()
    }

    /// Carries a change out and returns when it is complete. Repeating one does no harm.
    ///
    /// # Errors
    /// [`MembershipError`]: what stands in the way, with numbers.
    pub async fn change_members(&self, change: &MemberChange) -> Result<(), MembershipError> {
        tracing::info!(%change, "the members are to change");
        let changed = self.node().change_members(change).await;
        match &changed {
            Ok(()) => tracing::info!(%change, "the members have changed"),
            Err(error) => tracing::info!(%change, %error, "the members stay as they are"),
        }
        changed
    }

    /// Judges a change, and changes nothing.
    ///
    /// # Errors
    /// What the change itself would meet.
    pub async fn try_members(&self, change: &MemberChange) -> Result<(), MembershipError> {
        self.node().try_members(change).await
    }

    /// The access control lists that the cluster holds, as this master applies them; ends when a
    /// snapshot replaces its state.
    #[must_use]
    pub fn acls(&self) -> watch::Receiver<Option<Text>> {
        self.node().read(Replica::acls)
    }

    /// The agent of a work directory and the principal that it is bound to, if it is bound.
    pub(crate) fn bound_principal(&self, id: &CheckpointId) -> Option<(AgentId, Principal)> {
        self.node().read(|replica| {
            let (agent_id, principal) = replica.state().bound_principal(id)?;
            Some((agent_id.clone(), principal.clone()))
        })
    }

    /// The feature level in force.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.node().read(|replica| replica.state().level())
    }

    /// Applied entries on record, by the age of their file (see [`raft::Node::recorded`]).
    ///
    /// # Errors
    /// Whatever the disk says.
    pub async fn recorded(
        &self,
        age: usize,
    ) -> io::Result<Option<Vec<Recorded<Command, Response>>>> {
        self.node().recorded(age).await
    }

    /// The first entry of each file of that record, the newest file first.
    ///
    /// # Errors
    /// Whatever the disk says.
    pub async fn record_begins(&self) -> io::Result<Vec<LogIndex>> {
        self.node().record_begins().await
    }

    /// The unbroken parts of that record, up to an entry.
    ///
    /// # Errors
    /// Whatever the disk says.
    pub async fn verify_record(&self, upto: LogIndex) -> io::Result<Vec<Stretch>> {
        self.node().verify_record(upto).await
    }

    /// Everything that is applied here by now, as a backup.
    ///
    /// # Errors
    /// When this master is stopping.
    pub async fn export(&self) -> Result<raft::Export, ProposeError> {
        self.node().export().await
    }
}
