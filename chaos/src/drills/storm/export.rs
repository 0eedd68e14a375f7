//! Writes the calls on accounts as JSON lines, for an independent checker such as the one in
//! `tests/porcupine/`. `docs/reference/drill-details.md` describes the format.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;
use linearizability::Entry;
use linearizability::account::{AccountOp, Call, WriteResult};
use serde_json::{Value, json};

/// The destination of a history. The default discards it.
#[derive(Default)]
pub(super) struct HistoryFile(Option<File>);

impl HistoryFile {
    pub(super) fn create(path: Option<&Path>) -> anyhow::Result<Self> {
        let create = |path: &Path| {
            File::create(path).with_context(|| format!("{} cannot be written", path.display()))
        };
        path.map(create).transpose().map(Self)
    }

    pub(super) fn append(&mut self, account: &str, entry: &Entry<Call>) -> anyhow::Result<()> {
        let Some(file) = &mut self.0 else { return Ok(()) };
        let mut line = match &entry.call {
            Call::Read(found) => {
                json!({"result": "read", "balance": found.balance, "volumes": found.volumes})
            }
            Call::Write { ops, result } => {
                let result = match result {
                    WriteResult::Accepted => "accepted",
                    WriteResult::Refused => "refused",
                    WriteResult::Unknown => "unknown",
                };
                let operations: Value = ops.iter().map(operation).collect();
                json!({"result": result, "operations": operations})
            }
        };
        line["account"] = json!(account);
        line["start_ns"] = json!(entry.begun.as_nanos());
        line["end_ns"] = json!(entry.ended.map(|ended| ended.as_nanos()));
        file.write_all(format!("{line}\n").as_bytes()).context("the history cannot be written")
    }
}

fn operation(op: &AccountOp) -> Value {
    match op {
        AccountOp::Reserve(amount) => json!({"type": "reserve", "amount": amount}),
        AccountOp::Unreserve(amount) => json!({"type": "unreserve", "amount": amount}),
        AccountOp::Create { volume, milli } => {
            json!({"type": "create", "volume": volume, "size": milli})
        }
        AccountOp::Destroy { volume, milli } => {
            json!({"type": "destroy", "volume": volume, "size": milli})
        }
        AccountOp::Grow { volume, milli, by } => {
            json!({"type": "grow", "volume": volume, "size": milli, "amount": by})
        }
        AccountOp::Shrink { volume, milli, by } => {
            json!({"type": "shrink", "volume": volume, "size": milli, "amount": by})
        }
    }
}
