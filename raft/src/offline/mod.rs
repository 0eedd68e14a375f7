//! Tools for the work directory of a stopped master. This file opens the log and the snapshot,
//! lists entries and replays them into a state. Opening replays the journal into the database, as a
//! start does, but changes no entry.
//!
//! - `salvage.rs`: reads a corrupt log up to the damage
//! - `directory.rs`: sets old files aside
//! - `recover.rs`: turns the directory into a one-node cluster after a lost majority
//! - `overlay.rs`: a disk for dry runs, which changes no file
//! - `restore.rs`: creates a work directory from a backup

pub(crate) mod directory;
mod overlay;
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
use crate::adapter::env::{Disk, Environment};
use crate::adapter::types::{Entry, LogId, Membership};
use crate::apply::audit_log::AuditLog;
use crate::apply::state_machine::StateMachine;
use crate::config::Limits;
use crate::error::StartError;
use crate::lifecycle::bootstrap::Files;
use crate::log::store::LogStore;
use crate::machine::{Batch, Machine};
use crate::membership::Role;
use crate::snapshot::store::{AppliedPosition, SnapshotStore};

pub use salvage::{Salvage, salvage};

/// Returns whether a work directory contains a log.
#[must_use]
pub fn is_initialised(work_dir: &Path) -> bool {
    let disk = Environment::os().disk;
    disk.has_content(&Files::in_dir(work_dir).log).unwrap_or(false)
}

fn check_is_usable(work_dir: &Path) -> Result<(), StartError> {
    directory::WorkDir(work_dir).check(Environment::os().disk.as_ref())?;
    if is_initialised(work_dir) {
        Ok(())
    } else {
        Err(StartError::Empty { dir: work_dir.to_owned() })
    }
}

/// An opened work directory, locked so that no master can start on it.
pub struct Offline<M: Machine> {
    pub(crate) work_dir: PathBuf,
    disk: Arc<dyn Disk>,
    pub(crate) files: Files,
    pub(crate) log: LogStore<M>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) identity: wire::Identity,
    state: StateMachine<M>,
    vote: Option<crate::adapter::types::Vote>,
    committed: Option<LogId>,
    last: Option<LogId>,
}

/// A summary of a work directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectorySummary {
    /// The master that owns the directory.
    pub id: MasterId,
    /// The cluster id, if it is stored.
    pub cluster_id: Option<String>,
    /// The newest known term.
    pub term: Term,
    /// The candidate voted for in that term, and whether it was elected.
    pub voted_for: Option<(MasterId, bool)>,
    /// The first index that was not purged.
    pub first: LogIndex,
    /// Index and term of the last entry, if any.
    pub last: Option<(LogIndex, Term)>,
    /// The last entry known to be committed. Later ones may be committed too.
    pub committed: Option<LogIndex>,
    /// The last entry that the snapshot covers.
    pub snapshot: Option<LogIndex>,
    /// The members in the newest membership, committed or not.
    pub members: Vec<(MasterId, Role, String)>,
}

/// One entry of the log.
#[derive(Debug, Clone)]
pub struct LogEntry<C> {
    /// The entry's log index.
    pub index: LogIndex,
    /// The term in which it was proposed.
    pub term: Term,
    /// Size of the payload in bytes.
    pub bytes: usize,
    /// The decoded payload.
    pub content: EntryContent<C>,
}

/// The payload of a log entry.
#[derive(Debug, Clone)]
pub enum EntryContent<C> {
    /// The blank entry that starts a term.
    Blank,
    /// A new membership.
    Membership(Vec<(MasterId, Role, String)>),
    /// A batch of commands.
    Batch(Batch<C>),
    /// A batch that this build cannot decode.
    Unreadable {
        /// The decoding error.
        reason: String,
    },
}

/// An entry that cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("entry {index} cannot be applied: {reason}")]
pub struct UnappliableEntry {
    /// The entry's log index.
    pub index: LogIndex,
    /// Description of the problem.
    pub reason: String,
}

impl<M: Machine> Offline<M> {
    /// Opens and checks the log and the snapshot.
    ///
    /// # Errors
    /// See [`StartError`]. Returns `InUse` while a master runs in the directory.
    pub async fn open(work_dir: &Path) -> Result<Self, StartError> {
        check_is_usable(work_dir)?;
        Self::open_in(Environment::os(), work_dir).await
    }

    /// Opens the directory as it would be after [`crate::truncate_journal`], and also returns that
    /// function's result. Neither this call nor any method changes a file.
    ///
    /// # Errors
    /// As for [`Self::open`], except for the damage that the truncation discards.
    pub async fn preview(work_dir: &Path) -> Result<(Self, Option<String>), StartError> {
        check_is_usable(work_dir)?;
        let disk = Arc::new(overlay::OverlayDisk::default());
        let damage = recover::truncate_journal_on(disk.as_ref(), work_dir)?;
        Ok((Self::open_in(Environment { disk, ..Environment::os() }, work_dir).await?, damage))
    }

    async fn open_in(environment: Environment, work_dir: &Path) -> Result<Self, StartError> {
        let files = Files::in_dir(work_dir);
        let mut log = LogStore::<M>::open(&environment, &files.log, &Limits::default())?;
        let opened = Self::open_rest(&mut log, &environment, work_dir).await;
        if opened.is_err() {
            // The error from opening matters more than one from closing.
            drop(log.close().await);
        }
        opened
    }

    async fn open_rest(
        log: &mut LogStore<M>,
        environment: &Environment,
        work_dir: &Path,
    ) -> Result<Self, StartError> {
        let files = Files::in_dir(work_dir);
        let io = |source| StartError::Io { path: files.log.clone(), source };
        let snapshots = Arc::new(SnapshotStore::open(environment, &files.snapshot)?);
        files.check_snapshot_covers_purged(log, &snapshots)?;
        let state = StateMachine::<M>::open(environment, snapshots.clone(), AuditLog::disabled())?;
        let Some(identity) = log.identity() else {
            return Err(StartError::Empty { dir: work_dir.to_owned() });
        };
        let (vote, committed) =
            (log.read_vote().await.map_err(io)?, log.read_committed().await.map_err(io)?);
        let last = log.get_log_state().await.map_err(io)?.last_log_id;
        Ok(Self {
            work_dir: work_dir.to_owned(),
            disk: environment.disk.clone(),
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

    /// Returns a summary of the directory.
    #[must_use]
    pub fn summary(&self) -> DirectorySummary {
        let index = |id: Option<LogId>| id.map(|id| LogIndex(id.index));
        let vote = self.vote.as_ref();
        DirectorySummary {
            id: MasterId(self.identity.node),
            cluster_id: Some(self.identity.cluster_id.clone()).filter(|id| !id.is_empty()),
            term: self.term(),
            voted_for: vote
                .map(|vote| (MasterId(*vote.leader_id().node_id()), vote.is_committed())),
            first: LogIndex(self.log.first_index()),
            last: self.last.map(|id| (LogIndex(id.index), term_of(&id))),
            committed: index(self.committed),
            snapshot: index(self.snapshots.last()),
            members: self.membership().as_ref().map(members).unwrap_or_default(),
        }
    }

    /// Returns the newest known term.
    pub(crate) fn term(&self) -> Term {
        let voted = self.vote.map(|vote| Term(vote.leader_id().term()));
        voted.max(self.last.as_ref().map(term_of)).unwrap_or_default()
    }

    /// Returns the id of the last entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.last
    }

    /// Returns the newest membership, committed or not.
    pub(crate) fn membership(&self) -> Option<Membership> {
        self.log.membership().or_else(|| self.snapshots.membership())
    }

    /// Returns the position replayed so far.
    pub(crate) fn position(&self) -> AppliedPosition {
        self.state.position()
    }

    /// Returns the retained entries from `from` to `to`, inclusive.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub async fn entries(
        &self,
        from: LogIndex,
        to: LogIndex,
    ) -> Result<Vec<LogEntry<M::Command>>, StartError> {
        Ok(self.raw_entries(from, to).await?.iter().map(entry::<M>).collect())
    }

    async fn raw_entries(&self, from: LogIndex, to: LogIndex) -> Result<Vec<Entry<M>>, StartError> {
        let entries = self.log.clone().try_get_log_entries(from.0..=to.0).await;
        entries.map_err(|source| StartError::Io { path: self.files.log.clone(), source })
    }

    /// Applies the entries after the snapshot, up to `to`. Batches in `skip` are not applied, and
    /// are returned.
    ///
    /// # Errors
    /// Fails at the first entry that cannot be applied and is not skipped.
    pub async fn replay(
        &self,
        to: LogIndex,
        skip: &BTreeSet<LogIndex>,
    ) -> Result<Vec<LogEntry<M::Command>>, ReplayError> {
        let from = self.position().last.map_or(0, |last| last.index + 1);
        let mut skipped = Vec::new();
        for raw in &self.raw_entries(LogIndex(from), to).await? {
            let index = LogIndex(raw.log_id.index);
            if skip.contains(&index) && matches!(raw.payload, EntryPayload::Normal(_)) {
                skipped.push(entry::<M>(raw));
                self.state.skip(raw.log_id);
                continue;
            }
            self.state.replay(raw).map_err(|error| match error {
                crate::error::FatalError::Apply { index, reason } => {
                    UnappliableEntry { index: LogIndex(index), reason }
                }
                other => UnappliableEntry { index, reason: other.to_string() },
            })?;
        }
        Ok(skipped)
    }

    /// Runs a function on the replayed state and its index.
    pub fn read<T>(&self, f: impl FnOnce(LogIndex, &M) -> T) -> T {
        let last = self.position().last.map_or(0, |last| last.index);
        self.state.read(|machine| f(LogIndex(last), machine))
    }

    /// Closes the log and the snapshot.
    ///
    /// # Errors
    /// Any I/O error.
    pub async fn close(self) -> Result<(), StartError> {
        let closed = self.log.close().await.and_then(|()| self.snapshots.close());
        closed.map_err(|source| StartError::Io { path: self.work_dir, source })
    }
}

/// Failure to replay the log.
#[derive(Debug, Error)]
pub enum ReplayError {
    /// An entry cannot be applied.
    #[error(transparent)]
    Entry(#[from] UnappliableEntry),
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
        EntryPayload::Blank => (0, EntryContent::Blank),
        EntryPayload::Membership(membership) => {
            let bytes = prost::Message::encoded_len(&codec::membership_to_wire(membership));
            (bytes, EntryContent::Membership(members(membership)))
        }
        EntryPayload::Normal(proposal) => {
            let content = match codec::decode_batch(proposal.bytes()) {
                Ok(batch) => EntryContent::Batch(batch),
                Err(error) => EntryContent::Unreadable { reason: error.to_string() },
            };
            (proposal.bytes().len(), content)
        }
    };
    let (index, term) = (LogIndex(raw.log_id.index), term_of(&raw.log_id));
    LogEntry { index, term, bytes, content }
}
