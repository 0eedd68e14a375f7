//! Recovers a cluster that permanently lost its quorum, by turning one survivor's work directory
//! into a single-master cluster. A report of what is kept and what may be lost is built before
//! anything is written, and is stored in the directory afterwards.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use raft::{
    DirectorySummary, EntryContent, LogEntry, Offline, ReplayError, Role, StartError,
    UnappliableEntry,
};
use resources::types::id::{AgentId, ClusterId, Incarnation, LogIndex, MasterId, Seq, Term};
use serde::Serialize;
use serde_json::Value;
use thiserror::Error;

use crate::machine::Replica;
use crate::offline::dump;
use crate::recovery_report::RECOVERY_REPORT;
use crate::state::State;
use crate::state::command::Command;

/// The reason why a recovery failed.
#[derive(Debug, Error)]
pub enum RecoveryError {
    /// The directory is not a master's, is in use, or cannot be accessed.
    #[error(transparent)]
    Directory(#[from] StartError),
    /// An entry cannot be applied.
    #[error("{0}; as a last resort --skip-entry {index} goes on without it", index = .0.index)]
    Entry(#[source] UnappliableEntry),
    /// An entry to skip does not exist or has no commands.
    #[error("there are no commands at entry {index}: the log holds entries {first} to {last}")]
    NothingToSkip {
        /// The index given to `--skip-entry`.
        index: LogIndex,
        /// The first entry after the snapshot.
        first: LogIndex,
        /// The last entry.
        last: LogIndex,
    },
    /// The report cannot be written.
    #[error("recovered the directory, but cannot write the report {}", path.display())]
    Report {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

/// A survivor's work directory, fully replayed and not yet modified.
pub struct Survivor {
    offline: Offline<Replica>,
    report: Report,
}

/// A report of the data that a recovery keeps and may lose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The survivor's id.
    pub id: MasterId,
    /// The survivor's peer address.
    pub peer: String,
    /// The cluster's id.
    pub cluster_id: Option<ClusterId>,
    /// The incarnation before the recovery. The first leader increases it.
    pub incarnation: Incarnation,
    /// Index of the last entry. The whole log is kept.
    pub last: LogIndex,
    /// Term of the last entry.
    pub term: Term,
    /// The last entry that the survivor knew to be committed.
    pub committed: LogIndex,
    /// Number of entries after `committed`. They are kept, although their callers may never have
    /// received a success response.
    pub unconfirmed: u64,
    /// The members that are removed. They are rejected if they reconnect.
    pub left_behind: Vec<RemovedMember>,
    /// The skipped entries.
    pub skipped: Vec<SkippedEntry>,
    /// The agents, each with its last order known to the survivor.
    pub agents: Vec<KnownAgent>,
    /// Descriptions of the data that may be lost.
    pub may_be_lost: Vec<String>,
    /// The damage at which the journal is truncated, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub journal_damage: Option<String>,
}

/// A member that the recovery removes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RemovedMember {
    /// The member's id.
    pub id: MasterId,
    /// The member's peer address.
    pub peer: String,
    /// Whether the member was a voter.
    pub voter: bool,
}

/// A log entry that the recovery skips.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SkippedEntry {
    /// The entry's index.
    pub index: LogIndex,
    /// The entry's term.
    pub term: Term,
    /// The entry's commands, or the reason why they cannot be decoded.
    pub commands: Value,
}

/// An agent in the survivor's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct KnownAgent {
    /// The agent's id.
    pub id: AgentId,
    /// Sequence number of the agent's last order.
    pub last_seq: Seq,
}

impl Survivor {
    /// Opens the directory and replays its whole log, except the entries in `skip`.
    ///
    /// # Errors
    /// Fails if the directory cannot be read, an entry cannot be applied, or `skip` names an entry
    /// without commands.
    pub async fn open(work_dir: &Path, skip: &BTreeSet<LogIndex>) -> Result<Self, RecoveryError> {
        Self::replay(Offline::open(work_dir).await?, skip, None).await
    }

    async fn replay(
        offline: Offline<Replica>,
        skip: &BTreeSet<LogIndex>,
        journal_damage: Option<String>,
    ) -> Result<Self, RecoveryError> {
        match read(&offline, skip).await {
            Ok(mut report) => {
                let last = report.last;
                let lost = |damage| format!("all that its log held after entry {last}: {damage}");
                report.may_be_lost.extend(journal_damage.as_ref().map(lost));
                Ok(Self { offline, report: Report { journal_damage, ..report } })
            }
            Err(error) => {
                // Report the read error rather than any error from closing.
                drop(offline.close().await);
                Err(error)
            }
        }
    }

    /// Like [`Self::open`], but first truncates the journal at its damage, permanently.
    ///
    /// # Errors
    /// Fails like [`Self::open`], or if the journal cannot be truncated.
    pub async fn open_truncated(
        work_dir: &Path,
        skip: &BTreeSet<LogIndex>,
    ) -> Result<Self, RecoveryError> {
        let damage = raft::truncate_journal(work_dir)?;
        Self::replay(Offline::open(work_dir).await?, skip, damage).await
    }

    /// Returns the report that [`Self::open_truncated`] would give, without changing any file.
    ///
    /// # Errors
    /// Fails like [`Self::open`], but not for a damaged journal that can be truncated.
    pub async fn preview(
        work_dir: &Path,
        skip: &BTreeSet<LogIndex>,
    ) -> Result<Report, RecoveryError> {
        let (offline, damage) = Offline::preview(work_dir).await?;
        let Self { offline, report } = Self::replay(offline, skip, damage).await?;
        offline.close().await?;
        Ok(report)
    }

    /// Returns the report of what would be kept and lost.
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Closes the directory without recovering it.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub async fn close(self) -> Result<(), RecoveryError> {
        Ok(self.offline.close().await?)
    }

    /// Turns the directory into a single-master cluster and writes the report into it.
    ///
    /// # Errors
    /// Fails if the directory or the report cannot be written.
    pub async fn recover(self, work_dir: &Path) -> Result<Report, RecoveryError> {
        let snapshot = self.offline.read(|_, replica| replica.restored().snapshot());
        self.offline.recover(&snapshot).await?;
        let path = work_dir.join(RECOVERY_REPORT);
        let text = serde_json::to_vec_pretty(&self.report).map_err(io::Error::from);
        let written = text.and_then(|text| durable::write(&path, text, 0o600));
        written.map_err(|source| RecoveryError::Report { path, source })?;
        Ok(self.report)
    }
}

async fn read(
    offline: &Offline<Replica>,
    skip: &BTreeSet<LogIndex>,
) -> Result<Report, RecoveryError> {
    let summary = offline.summary();
    let first =
        summary.first.max(summary.snapshot.map_or(LogIndex(0), |last| LogIndex(last.0 + 1)));
    let skipped =
        offline.replay(offline.last_index(), skip).await.map_err(|error| match error {
            ReplayError::Entry(entry) => RecoveryError::Entry(entry),
            ReplayError::Files(error) => RecoveryError::Directory(error),
        })?;
    for index in skip {
        if !skipped.iter().any(|entry| entry.index == *index) {
            let (index, last) = (*index, offline.last_index());
            return Err(RecoveryError::NothingToSkip { index, first, last });
        }
    }
    Ok(offline.read(|_, replica| report(&summary, replica.state(), &skipped)))
}

fn report(summary: &DirectorySummary, state: &State, skipped: &[LogEntry<Command>]) -> Report {
    let (last, term) = summary.last.unwrap_or_default();
    let committed = summary.committed.unwrap_or_default();
    let own = summary.members.iter().find(|(id, ..)| *id == summary.id);
    let removed = summary.members.iter().filter(|(id, ..)| *id != summary.id);
    let left_behind: Vec<RemovedMember> = removed
        .map(|(id, role, peer)| RemovedMember {
            id: *id,
            peer: peer.clone(),
            voter: *role == Role::Voter,
        })
        .collect();
    let agents: Vec<KnownAgent> = state
        .agents()
        .map(|agent| KnownAgent { id: agent.id.clone(), last_seq: agent.last_issued() })
        .collect();
    let unconfirmed = last.0.saturating_sub(committed.0);
    let skipped: Vec<SkippedEntry> = skipped.iter().map(skipped_entry).collect();
    Report {
        id: summary.id,
        peer: own.map(|(_, _, peer)| peer.clone()).unwrap_or_default(),
        cluster_id: state.cluster_id().cloned(),
        incarnation: state.incarnation(),
        last,
        term,
        committed,
        unconfirmed,
        may_be_lost: losses(summary, unconfirmed, &left_behind, &skipped),
        left_behind,
        skipped,
        agents,
        journal_damage: None,
    }
}

fn skipped_entry(entry: &LogEntry<Command>) -> SkippedEntry {
    let commands = match &entry.content {
        EntryContent::Batch(batch) => batch.commands.iter().map(dump::json).collect(),
        EntryContent::Unreadable { reason } => Value::String(reason.clone()),
        EntryContent::Blank | EntryContent::Membership(_) => Value::Null,
    };
    SkippedEntry { index: entry.index, term: entry.term, commands }
}

/// Describes the data that may be missing from this log.
fn losses(
    summary: &DirectorySummary,
    unconfirmed: u64,
    removed: &[RemovedMember],
    skipped: &[SkippedEntry],
) -> Vec<String> {
    let last = summary.last.unwrap_or_default().0;
    let mut losses = Vec::new();
    let voters = removed.iter().filter(|removed| removed.voter).count();
    let is_voter =
        summary.members.iter().any(|(id, role, _)| *id == summary.id && *role == Role::Voter);
    // The other voters could have formed a quorum without this master.
    if voters > 1 || (voters > 0 && !is_voter) {
        losses.push(format!(
            "calls that the other masters acknowledged after entry {last}, with their results \
             and idempotency keys: {voters} voters could commit without master {}",
            summary.id
        ));
        losses.push(
            "agents that executed such calls will be ahead of the masters: they are shown as \
             diverged and keep their data until you run 'holdfast agent reconcile'"
                .to_owned(),
        );
    }
    if unconfirmed > 0 {
        losses.push(format!(
            "none of the last {unconfirmed} entries, but they may contain calls that never \
             received a success response"
        ));
    }
    for entry in skipped {
        losses.push(format!("the commands of entry {}: they are never applied", entry.index));
    }
    losses
}
