//! A work directory that no master has open: what its log and its snapshot hold, and the state
//! that follows from them. Must not know the machine's state, nor write anything.
//! Next: `offline/salvage.rs`, `recover.rs`.

pub(crate) mod recover;
pub(crate) mod restore;
pub(crate) mod salvage;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::storage::RaftLogStorage;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, RaftLogReader};
use proto::holdfast::raft as wire;
use resources::types::id::{LogIndex, MasterId, Term};
use thiserror::Error;

use crate::adapter::codec;
use crate::adapter::env::Environment;
use crate::adapter::types::{Entry, LogId, Membership};
use crate::apply::audit_log::Trail;
use crate::apply::state_machine::StateMachine;
use crate::config::Limits;
use crate::error::StartError;
use crate::lifecycle::bootstrap::Files;
use crate::log::store::LogStore;
use crate::machine::{Batch, Machine};
use crate::membership::Role;
use crate::snapshot::store::{Coverage, SnapshotStore};

pub use salvage::{Salvage, salvage};

/// Whether a master has written anything into a work directory.
#[must_use]
pub fn is_initialised(work_dir: &Path) -> bool {
    let disk = Environment::os().disk;
    disk.holds_data(&Files::of(work_dir).log).unwrap_or(false)
}

/// The directory, locked against a master that would start on it.
pub struct Offline<M: Machine> {
    pub(crate) work_dir: PathBuf,
    pub(crate) files: Files,
    pub(crate) log: LogStore<M>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) identity: wire::Identity,
    state: StateMachine<M>,
    vote: Option<crate::adapter::types::Vote>,
    committed: Option<LogId>,
    last: Option<LogId>,
}

/// Whose directory it is, and how far it reaches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// Its owner.
    pub id: MasterId,
    /// The cluster's id, once its owner knew it.
    pub cluster_id: Option<String>,
    /// The newest term that it knows.
    pub term: Term,
    /// For whom it voted in that term, and whether that one was elected.
    pub voted_for: Option<(MasterId, bool)>,
    /// The first entry that its log holds.
    pub first: LogIndex,
    /// The last entry, and its term; none while nothing was written.
    pub last: Option<(LogIndex, Term)>,
    /// The last entry that it knew to be committed: later ones may be, too.
    pub committed: Option<LogIndex>,
    /// The last entry that its snapshot contains.
    pub snapshot: Option<LogIndex>,
    /// The members by the newest membership that it has, committed or not.
    pub members: Vec<(MasterId, Role, String)>,
}

/// One entry of the log.
#[derive(Debug, Clone)]
pub struct LogEntry<C> {
    /// Its place.
    pub index: LogIndex,
    /// The term in which it was proposed.
    pub term: Term,
    /// Bytes of what it holds.
    pub bytes: usize,
    /// What it holds.
    pub content: Content<C>,
}

/// What an entry holds.
#[derive(Debug, Clone)]
pub enum Content<C> {
    /// The beginning of a term.
    Blank,
    /// Who takes part from here on.
    Membership(Vec<(MasterId, Role, String)>),
    /// Commands.
    Batch(Batch<C>),
    /// Commands that this program cannot read.
    Unreadable {
        /// Why.
        reason: String,
    },
}

/// An entry that keeps the state from going on.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("entry {index} cannot be applied: {reason}")]
pub struct Unappliable {
    /// Its place.
    pub index: LogIndex,
    /// What is wrong with it.
    pub reason: String,
}

impl<M: Machine> Offline<M> {
    /// Opens and checks both files.
    ///
    /// # Errors
    /// [`StartError`], each one line for the operator; `InUse` while a master runs there.
    pub async fn open(work_dir: &Path) -> Result<Self, StartError> {
        let (environment, files) = (Environment::os(), Files::of(work_dir));
        if !is_initialised(work_dir) {
            return Err(StartError::Empty { dir: work_dir.to_owned() });
        }
        let mut log = LogStore::<M>::open(&environment, &files.log, &Limits::default())?;
        let opened = Self::open_rest(&mut log, &environment, work_dir).await;
        if opened.is_err() {
            // What matters is the refusal.
            drop(log.close().await);
        }
        opened
    }

    async fn open_rest(
        log: &mut LogStore<M>,
        environment: &Environment,
        work_dir: &Path,
    ) -> Result<Self, StartError> {
        let files = Files::of(work_dir);
        let io = |source| StartError::Io { path: files.log.clone(), source };
        let snapshots = Arc::new(SnapshotStore::open(environment, &files.snapshot)?);
        files.compare(log, &snapshots)?;
        let state = StateMachine::<M>::open(environment, snapshots.clone(), Trail::off())?;
        let Some(identity) = log.identity() else {
            return Err(StartError::Empty { dir: work_dir.to_owned() });
        };
        let (vote, committed) =
            (log.read_vote().await.map_err(io)?, log.read_committed().await.map_err(io)?);
        let last = log.get_log_state().await.map_err(io)?.last_log_id;
        Ok(Self {
            work_dir: work_dir.to_owned(),
            log: log.clone(),
            identity,
            state,
            vote,
            committed: committed.max(snapshots.last()),
            last: last.max(snapshots.last()),
            snapshots,
            files,
        })
    }

    /// Whose directory it is, and how far it reaches.
    #[must_use]
    pub fn facts(&self) -> Facts {
        let index = |id: Option<LogId>| id.map(|id| LogIndex(id.index));
        let vote = self.vote.as_ref();
        Facts {
            id: MasterId(self.identity.node),
            cluster_id: Some(self.identity.cluster_id.clone()).filter(|id| !id.is_empty()),
            term: self.term(),
            voted_for: vote
                .map(|vote| (MasterId(*vote.leader_id().node_id()), vote.is_committed())),
            first: LogIndex(self.log.first()),
            last: self.last.map(|id| (LogIndex(id.index), term_of(&id))),
            committed: index(self.committed),
            snapshot: index(self.snapshots.last()),
            members: self.membership().as_ref().map(members).unwrap_or_default(),
        }
    }

    /// The newest term that it knows.
    pub(crate) fn term(&self) -> Term {
        let voted = self.vote.map(|vote| Term(vote.leader_id().term()));
        voted.max(self.last.as_ref().map(term_of)).unwrap_or_default()
    }

    /// The last entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.last
    }

    /// The newest membership, committed or not.
    pub(crate) fn membership(&self) -> Option<Membership> {
        self.log.membership().or_else(|| self.snapshots.membership())
    }

    /// What was applied so far.
    pub(crate) fn covers(&self) -> Coverage {
        self.state.covers()
    }

    /// The entries from `from` to `to` that the log holds.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub async fn entries(
        &self,
        from: LogIndex,
        to: LogIndex,
    ) -> Result<Vec<LogEntry<M::Command>>, StartError> {
        Ok(self.raw(from, to).await?.iter().map(entry::<M>).collect())
    }

    async fn raw(&self, from: LogIndex, to: LogIndex) -> Result<Vec<Entry<M>>, StartError> {
        let entries = self.log.clone().try_get_log_entries(from.0..=to.0).await;
        entries.map_err(|source| StartError::Io { path: self.files.log.clone(), source })
    }

    /// Applies the entries after the snapshot, up to `to`. Those in `skip` leave no trace in the
    /// state; they are returned.
    ///
    /// # Errors
    /// The first entry that cannot be applied, and is not skipped.
    pub async fn replay(
        &self,
        to: LogIndex,
        skip: &BTreeSet<LogIndex>,
    ) -> Result<Vec<LogEntry<M::Command>>, ReplayError> {
        let from = self.covers().last.map_or(0, |last| last.index + 1);
        let mut skipped = Vec::new();
        for raw in &self.raw(LogIndex(from), to).await? {
            let index = LogIndex(raw.log_id.index);
            if skip.contains(&index) && matches!(raw.payload, EntryPayload::Normal(_)) {
                skipped.push(entry::<M>(raw));
                self.state.pass_over(raw.log_id);
                continue;
            }
            self.state.replay(raw).map_err(|error| match error {
                crate::error::FatalError::Apply { index, reason } => {
                    Unappliable { index: LogIndex(index), reason }
                }
                other => Unappliable { index, reason: other.to_string() },
            })?;
        }
        Ok(skipped)
    }

    /// Looks at the state as it was replayed.
    pub fn read<T>(&self, look: impl FnOnce(LogIndex, &M) -> T) -> T {
        let last = self.covers().last.map_or(0, |last| last.index);
        self.state.read(|machine| look(LogIndex(last), machine))
    }

    /// Closes both files, as they were.
    ///
    /// # Errors
    /// When the disk fails.
    pub async fn close(self) -> Result<(), StartError> {
        let closed = self.log.close().await.and_then(|()| self.snapshots.close());
        closed.map_err(|source| StartError::Io { path: self.work_dir, source })
    }
}

/// Why a log was not replayed.
#[derive(Debug, Error)]
pub enum ReplayError {
    /// An entry cannot be applied.
    #[error(transparent)]
    Entry(#[from] Unappliable),
    /// The log cannot be read.
    #[error(transparent)]
    Files(#[from] StartError),
}

fn term_of(id: &LogId) -> Term {
    Term(id.committed_leader_id().term)
}

fn members(membership: &Membership) -> Vec<(MasterId, Role, String)> {
    let is_voter = |id: u64| membership.voter_ids().any(|voter| voter == id);
    let member = |id: u64, address: &str| {
        let role = if is_voter(id) { Role::Voter } else { Role::Learner };
        (MasterId(id), role, address.to_owned())
    };
    membership.nodes().map(|(id, peer)| member(*id, &peer.addr)).collect()
}

fn entry<M: Machine>(raw: &Entry<M>) -> LogEntry<M::Command> {
    let (bytes, content) = match &raw.payload {
        EntryPayload::Blank => (0, Content::Blank),
        EntryPayload::Membership(membership) => {
            let bytes = prost::Message::encoded_len(&codec::membership_to_wire(membership));
            (bytes, Content::Membership(members(membership)))
        }
        EntryPayload::Normal(proposal) => {
            let content = match codec::decode_batch(proposal.bytes()) {
                Ok(batch) => Content::Batch(batch),
                Err(error) => Content::Unreadable { reason: error.to_string() },
            };
            (proposal.bytes().len(), content)
        }
    };
    let (index, term) = (LogIndex(raw.log_id.index), term_of(&raw.log_id));
    LogEntry { index, term, bytes, content }
}
