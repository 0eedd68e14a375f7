//! Dumps the log, the state and the audit log of a stopped master as JSON, for debugging.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use raft::{EntryContent, LogEntry, Offline, ReplayError, Role};
use resources::types::id::{LogIndex, MasterId};
use serde::Serialize;
use serde_json::{Value, json};

use crate::api::audit_range;
use crate::machine::Replica;
use crate::state::codec;
use crate::state::command::Command;

/// The readable part of a dump, and the reason if it is incomplete.
#[derive(Debug)]
pub struct Dump {
    /// One JSON value per line.
    pub lines: Vec<Value>,
    /// The damage that cut the dump short, if any.
    pub damage: Option<String>,
}

/// Dumps a header line and the log entries `from` to `to`. A damaged log is dumped up to the
/// damage.
///
/// # Errors
/// Fails if nothing can be read.
pub async fn log(work_dir: &Path, from: LogIndex, to: LogIndex) -> Result<Dump, raft::StartError> {
    let offline = match Offline::<Replica>::open(work_dir).await {
        Ok(offline) => offline,
        Err(error) => return salvaged(work_dir, from, to, error),
    };
    let summary = offline.summary();
    let mut lines = vec![json!({
        "master": summary.id.0,
        "cluster_id": summary.cluster_id,
        "term": summary.term.0,
        "voted_for": summary.voted_for.map(|(id, _)| id.0),
        "elected": summary.voted_for.map(|(_, is_elected)| is_elected),
        "first": summary.first.0,
        "last": summary.last.map(|(index, _)| index.0),
        "committed": summary.committed.map(|index| index.0),
        "snapshot": summary.snapshot.map(|index| index.0),
        "members": members(&summary.members),
    })];
    let entries = offline.entries(from, to).await;
    let closed = offline.close().await;
    lines.extend(entries?.iter().map(entry));
    closed?;
    Ok(Dump { lines, damage: None })
}

/// Dumps the readable part of a damaged log.
fn salvaged(
    work_dir: &Path,
    from: LogIndex,
    to: LogIndex,
    error: raft::StartError,
) -> Result<Dump, raft::StartError> {
    if !matches!(error, raft::StartError::Corrupt { .. }) {
        return Err(error);
    }
    let salvage = raft::salvage::<Command>(work_dir, from, to)?;
    let lines = salvage.entries.iter().map(entry).collect();
    let damage = match salvage.damage {
        Some(end) => format!("{error}; the log can be read up to there: {end}"),
        None => error.to_string(),
    };
    Ok(Dump { lines, damage: Some(damage) })
}

/// Dumps the state after entry `at`, which defaults to the last committed entry: a header line,
/// then the rows of a snapshot.
///
/// # Errors
/// Fails if the directory cannot be read.
pub async fn state(work_dir: &Path, at: Option<LogIndex>) -> Result<Dump, raft::StartError> {
    let offline = Offline::<Replica>::open(work_dir).await?;
    let to = at.or(offline.summary().committed).unwrap_or_default();
    let replayed = offline.replay(to, &BTreeSet::new()).await;
    let lines = offline.read(|index, replica| {
        let snapshot = raft::Machine::snapshot(replica);
        let head = json!({"applied": index.0});
        std::iter::once(head)
            .chain(codec::serializable_rows(&snapshot).map(|row| json(&row)))
            .collect()
    });
    offline.close().await?;
    match replayed {
        Ok(_) => Ok(Dump { lines, damage: None }),
        Err(ReplayError::Entry(entry)) => Ok(Dump { lines, damage: Some(entry.to_string()) }),
        Err(ReplayError::Files(error)) => Err(error),
    }
}

/// Verifies the audit log and returns its intact ranges.
///
/// # Errors
/// Fails if it cannot be read or a master has it open.
pub fn audit_log(work_dir: &Path) -> io::Result<Vec<Value>> {
    Ok(raft::verify_audit_log(work_dir)?.iter().map(|it| json!(audit_range(it))).collect())
}

fn entry(entry: &LogEntry<Command>) -> Value {
    let mut line = json!({"index": entry.index.0, "term": entry.term.0, "bytes": entry.bytes});
    match &entry.content {
        EntryContent::Blank => line["kind"] = json!("blank"),
        EntryContent::Membership(nodes) => {
            line["kind"] = json!("membership");
            line["members"] = members(nodes);
        }
        EntryContent::Batch(batch) => {
            line["kind"] = json!("commands");
            line["at"] = json(&batch.at);
            line["wall"] = json(&batch.wall);
            line["commands"] = batch.commands.iter().map(json).collect();
        }
        EntryContent::Unreadable { reason } => {
            line["kind"] = json!("unreadable");
            line["reason"] = json!(reason);
        }
    }
    line
}

fn members(nodes: &[(MasterId, Role, String)]) -> Value {
    nodes
        .iter()
        .map(|(id, role, peer)| json!({"id": id.0, "role": role.to_string(), "peer": peer}))
        .collect()
}

/// Serializes a value from the log or the state as JSON.
pub(crate) fn json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or_else(|error| json!({"unprintable": error.to_string()}))
}
