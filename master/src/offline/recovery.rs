//! The way back of a cluster that lost the majority of its masters for good: the work directory
//! of one survivor becomes the whole cluster. What that keeps and what it may lose is said before
//! anything is written, and stands in the directory afterwards. Must not know how an operator is
//! asked. Next: `dump.rs`.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use raft::{Content, Facts, LogEntry, Offline, ReplayError, Role, StartError, Unappliable};
use resources::types::id::{AgentId, ClusterId, Incarnation, LogIndex, MasterId, Seq, Term};
use serde::Serialize;
use serde_json::Value;
use thiserror::Error;

use crate::machine::Replica;
use crate::offline::dump;
use crate::state::State;
use crate::state::command::Command;

/// Name of the report in the work directory.
const REPORT: &str = "recovery.json";

/// Why a directory was not recovered.
#[derive(Debug, Error)]
pub enum RecoveryError {
    /// It is no directory of a master, is in use, or its disk fails.
    #[error(transparent)]
    Directory(#[from] StartError),
    /// An entry keeps the state from going on.
    #[error("{0}; as a last resort --skip-entry {index} goes on without it", index = .0.index)]
    Entry(#[source] Unappliable),
    /// There is nothing to skip there.
    #[error("there are no commands at entry {index}: the log holds entries {first} to {last}")]
    NothingToSkip {
        /// What was to be skipped.
        index: LogIndex,
        /// The first entry after the snapshot.
        first: LogIndex,
        /// The last entry.
        last: LogIndex,
    },
    /// The report cannot be written.
    #[error("the directory is recovered, but its report {} cannot be written", path.display())]
    Report {
        /// The file.
        path: PathBuf,
        /// What the system says.
        #[source]
        source: io::Error,
    },
}

/// A survivor's directory, read to its end and not changed yet.
pub struct Survivor {
    offline: Offline<Replica>,
    report: Report,
}

/// What a recovery keeps, and what it may lose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The survivor.
    pub id: MasterId,
    /// Its peer address.
    pub peer: String,
    /// The cluster's id.
    pub cluster_id: Option<ClusterId>,
    /// How the cluster counted its restores before; the first leader counts on.
    pub incarnation: Incarnation,
    /// The last entry, and its term. All of the log is kept.
    pub last: LogIndex,
    /// See `last`.
    pub term: Term,
    /// The last entry that the survivor knew to be committed.
    pub committed: LogIndex,
    /// Entries after it: they are kept, though their callers may never have heard of success.
    pub unconfirmed: u64,
    /// Members that are left behind, and refused when they come back.
    pub left_behind: Vec<Left>,
    /// Commands that are left out.
    pub skipped: Vec<Skipped>,
    /// Agents, and the last order that the survivor knows of for each.
    pub agents: Vec<Known>,
    /// What may be lost, in sentences.
    pub may_be_lost: Vec<String>,
}

/// A member that is left behind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Left {
    /// Its number.
    pub id: MasterId,
    /// Its peer address.
    pub peer: String,
    /// Whether it voted.
    pub voter: bool,
}

/// An entry that is left out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Skipped {
    /// Its place.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// Its commands, or why they cannot be read.
    pub commands: Value,
}

/// An agent as the survivor knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Known {
    /// Its id.
    pub id: AgentId,
    /// The last order that it was given.
    pub last_seq: Seq,
}

impl Survivor {
    /// Reads the directory and replays all of its log, without the entries of `skip`.
    ///
    /// # Errors
    /// [`RecoveryError`], in one line.
    pub async fn open(work_dir: &Path, skip: &BTreeSet<LogIndex>) -> Result<Self, RecoveryError> {
        let offline = Offline::<Replica>::open(work_dir).await?;
        match read(&offline, skip).await {
            Ok(report) => Ok(Self { offline, report }),
            Err(error) => {
                // What matters is why it was not read.
                drop(offline.close().await);
                Err(error)
            }
        }
    }

    /// As [`Self::open`], after giving up for good what stands behind damage in the journal.
    ///
    /// # Errors
    /// [`RecoveryError`], in one line.
    pub async fn cut(work_dir: &Path, skip: &BTreeSet<LogIndex>) -> Result<Self, RecoveryError> {
        let damage = raft::cut_journal(work_dir)?;
        let mut survivor = Self::open(work_dir, skip).await?;
        let Report { last, may_be_lost, .. } = &mut survivor.report;
        may_be_lost
            .extend(damage.map(|it| format!("all that its log held after entry {last}: {it}")));
        Ok(survivor)
    }

    /// What a recovery keeps, and what it may lose.
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Leaves the directory as it is.
    ///
    /// # Errors
    /// When the disk fails.
    pub async fn leave(self) -> Result<(), RecoveryError> {
        Ok(self.offline.close().await?)
    }

    /// Makes the directory a cluster of one, and writes the report into it.
    ///
    /// # Errors
    /// [`RecoveryError`], in one line.
    pub async fn recover(self, work_dir: &Path) -> Result<Report, RecoveryError> {
        let frozen = self.offline.read(|_, replica| replica.restored().freeze());
        self.offline.recover(&frozen).await?;
        let path = work_dir.join(REPORT);
        let text = serde_json::to_vec_pretty(&self.report).map_err(io::Error::from);
        let written = text.and_then(|text| {
            let mut options = fs::File::options();
            let mut file =
                options.write(true).create(true).truncate(true).mode(0o600).open(&path)?;
            file.write_all(&text)?;
            file.sync_all()
        });
        written.map_err(|source| RecoveryError::Report { path, source })?;
        Ok(self.report)
    }
}

async fn read(
    offline: &Offline<Replica>,
    skip: &BTreeSet<LogIndex>,
) -> Result<Report, RecoveryError> {
    let facts = offline.facts();
    let first = facts.first.max(facts.snapshot.map_or(LogIndex(0), |last| LogIndex(last.0 + 1)));
    let skipped = offline.replay(offline.end(), skip).await.map_err(|error| match error {
        ReplayError::Entry(entry) => RecoveryError::Entry(entry),
        ReplayError::Files(error) => RecoveryError::Directory(error),
    })?;
    for index in skip {
        if !skipped.iter().any(|entry| entry.index == *index) {
            let (index, last) = (*index, offline.end());
            return Err(RecoveryError::NothingToSkip { index, first, last });
        }
    }
    Ok(offline.read(|_, replica| report(&facts, replica.state(), &skipped)))
}

fn report(facts: &Facts, state: &State, skipped: &[LogEntry<Command>]) -> Report {
    let (last, term) = facts.last.unwrap_or_default();
    let committed = facts.committed.unwrap_or_default();
    let own = facts.members.iter().find(|(id, ..)| *id == facts.id);
    let left = facts.members.iter().filter(|(id, ..)| *id != facts.id);
    let left_behind: Vec<Left> = left
        .map(|(id, role, peer)| Left { id: *id, peer: peer.clone(), voter: *role == Role::Voter })
        .collect();
    let agents: Vec<Known> = state
        .agents()
        .map(|agent| Known { id: agent.id.clone(), last_seq: agent.last_given() })
        .collect();
    let unconfirmed = last.0.saturating_sub(committed.0);
    let skipped: Vec<Skipped> = skipped.iter().map(skipped_entry).collect();
    Report {
        id: facts.id,
        peer: own.map(|(_, _, peer)| peer.clone()).unwrap_or_default(),
        cluster_id: state.cluster_id().cloned(),
        incarnation: state.incarnation(),
        last,
        term,
        committed,
        unconfirmed,
        may_be_lost: losses(facts, unconfirmed, &left_behind, &skipped),
        left_behind,
        skipped,
        agents,
    }
}

fn skipped_entry(entry: &LogEntry<Command>) -> Skipped {
    let commands = match &entry.content {
        Content::Batch(batch) => batch.commands.iter().map(dump::json).collect(),
        Content::Unreadable { reason } => Value::String(reason.clone()),
        Content::Blank | Content::Membership(_) => Value::Null,
    };
    Skipped { index: entry.index, term: entry.term, commands }
}

/// What one log cannot know, in sentences.
fn losses(facts: &Facts, unconfirmed: u64, left: &[Left], skipped: &[Skipped]) -> Vec<String> {
    let last = facts.last.unwrap_or_default().0;
    let mut losses = Vec::new();
    let voters = left.iter().filter(|left| left.voter).count();
    let is_voter =
        facts.members.iter().any(|(id, role, _)| *id == facts.id && *role == Role::Voter);
    // With the others a majority that needed not wait for this one.
    if voters > 1 || (voters > 0 && !is_voter) {
        losses.push(format!(
            "calls that the others acknowledged after entry {last} are gone, with their answers \
             and idempotency keys: {voters} voters could do so without master {}",
            facts.id
        ));
        losses.push(
            "agents that have carried out such calls come back ahead of the masters: they are \
             shown as diverged, nothing of theirs is deleted, and agent reconcile settles it"
                .to_owned(),
        );
    }
    if unconfirmed > 0 {
        losses.push(format!(
            "nothing of the last {unconfirmed} entries, but they may stand for calls that were \
             never answered with success"
        ));
    }
    for entry in skipped {
        losses.push(format!("the commands of entry {}: they are never applied", entry.index));
    }
    losses
}
