//! A host's copy of the cluster's settings, and its record of the starts with them.
//!
//! A start with new settings is recorded as failed before it begins, and confirmed once the process
//! serves. So after an error or a crash alike, the next process uses the previous settings.

use std::io;
use std::path::{Path, PathBuf};

use agent_protocol::settings::{Applied, FailedStart, Overlay};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The name of the copy, in a master's `--issuer-dir` or beside an agent's certificate.
pub const COPY_FILE: &str = "cluster-settings.json";
/// The flags that an agent compares with its checkpoint.
pub const CHECKPOINTED: [&str; 5] =
    ["resources", "attributes", "default-role", "default-ports", "domain"];
const RECORD_FILE: &str = "last-start.json";
const REASON_CHARACTERS_MAX: usize = 600;

/// The contents of [`COPY_FILE`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalCopy {
    /// The version of the replicated settings. It is 0 on agents, which ask only the leader.
    pub version: u64,
    /// The flags for this kind of process.
    pub flags: Overlay,
}

impl LocalCopy {
    /// Reads the copy in a directory. A missing one is empty.
    ///
    /// # Errors
    /// Fails if the file is unreadable or damaged.
    pub fn read(dir: &Path) -> Result<Self, String> {
        read(&dir.join(COPY_FILE))
    }

    /// Replaces the copy in a directory, if it differs.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, dir: &Path) -> Result<(), String> {
        if Self::read(dir).as_ref() == Ok(self) {
            Ok(())
        } else {
            write(&dir.join(COPY_FILE), self)
        }
    }
}

/// The contents of [`RECORD_FILE`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// The settings of the last start that succeeded.
    good: Overlay,
    failed: Option<FailedStart>,
    /// The number of candidates that have been tried since.
    attempts: usize,
}

impl Record {
    /// Returns the settings to try, in order.
    fn candidates(&self, wanted: &Overlay) -> Vec<Overlay> {
        // An agent that fails late has recorded its new resources, and refuses the previous ones.
        let mut mixed = self.good.clone();
        mixed.extend(wanted.clone().into_iter().filter(|it| CHECKPOINTED.contains(&&*it.0)));
        let mut all = vec![wanted.clone(), self.good.clone()];
        all.extend((mixed != *wanted).then_some(mixed));
        all.dedup();
        all
    }
}

/// One start of a process. The default has no settings and touches no file.
#[derive(Debug, Clone, Default)]
pub struct Start {
    /// The settings to start with.
    pub overlay: Overlay,
    /// The report for `holdfast doctor`.
    pub applied: Applied,
    /// The file of the record, if this start must be confirmed.
    record: Option<PathBuf>,
}

impl Start {
    /// Chooses the settings, and records the attempt in `dir`. Without `wanted`, as with a damaged
    /// copy, it takes the previous ones.
    #[must_use]
    pub fn begin(dir: &Path, wanted: Option<Overlay>) -> Self {
        let path = dir.join(RECORD_FILE);
        let mut record: Record = read(&path).unwrap_or_default();
        let wanted = wanted.unwrap_or_else(|| record.good.clone());
        if wanted == record.good && record.failed.is_none() {
            return Self { overlay: wanted, ..Self::default() };
        }
        let mut candidates = record.candidates(&wanted);
        let has_more = record.attempts < candidates.len();
        let mut failed = record.failed.take().filter(|it| has_more && it.overlay == wanted);
        let index = if failed.is_some() { record.attempts } else { 0 };
        let failure = |reason: String| FailedStart { overlay: wanted.clone(), reason };
        let crash = || failure("the process ended during its start".to_owned());
        (record.failed, record.attempts) = (Some(failed.clone().unwrap_or_else(crash)), index + 1);
        let (overlay, record) = match write(&path, &record) {
            Ok(()) => (candidates.swap_remove(index), Some(path)),
            // Without the record, there would be no way back.
            Err(reason) => {
                failed = Some(failure(reason));
                (record.good, None)
            }
        };
        Self { overlay, applied: Applied { failed, ..Applied::default() }, record }
    }

    /// Records that the process serves. Its next start tries the cluster's settings again.
    pub async fn confirm(&self) {
        let Some(path) = self.record.clone() else { return };
        let record = Record { good: self.overlay.clone(), ..Record::default() };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || write(&path, &record)).await {
            tracing::warn!(error, "cannot record the settings of this start");
        }
    }

    /// Records the end of the process, and returns whether it should start with other settings.
    #[must_use]
    pub fn end(&self, error: Option<&str>) -> bool {
        let Some(path) = &self.record else { return false };
        let mut record: Record = read(path).unwrap_or_default();
        let Some(mut failed) = record.failed.take() else { return false };
        let has_more = record.attempts < record.candidates(&failed.overlay).len();
        if let Some(error) = error.filter(|_| has_more) {
            if record.attempts == 1 {
                failed.reason = error.chars().take(REASON_CHARACTERS_MAX).collect();
            }
            record.failed = Some(failed);
        }
        // After a failed write, the record of `begin` leads to the same next candidate.
        let _written = write(path, &record);
        record.failed.is_some()
    }
}

fn read<T: DeserializeOwned + Default>(path: &Path) -> Result<T, String> {
    let parsed = match crate::input::read_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(T::default()),
        text => text.and_then(|it| Ok(serde_json::from_str(&it)?)),
    };
    parsed.map_err(|error| format!("{}: {error}", path.display()))
}

fn write(path: &Path, value: &impl Serialize) -> Result<(), String> {
    durable::write(path, format!("{:#}\n", serde_json::json!(value)), 0o600)
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_start_returns_to_the_previous_settings() {
        let dir = tempfile::tempdir().unwrap();
        let overlay = |names: &str| -> Overlay {
            names.split(' ').map(|it| (it.to_owned(), Some(String::new()))).collect()
        };
        // The wanted flags, those that are used, the reported error, and how the start goes on.
        for (wanted, used, error, outcome) in [
            ("a", "a", "", "serves"),
            ("a", "a", "", "exits"),
            ("a b", "a b", "", "retries"),
            ("a b", "a", "a b", "serves"),
            ("a b", "a b", "", "stops"),
            ("a b", "a b", "", "crashes"),
            ("a b", "a", "the process ended during its start", "exits"),
            ("a b", "a b", "", "crashes"),
            ("b resources", "b resources", "", "retries"),
            ("b resources", "a", "b resources", "retries"),
            ("b resources", "a resources", "b resources", "serves"),
        ] {
            let start = Start::begin(dir.path(), Some(overlay(wanted)));
            assert_eq!(start.overlay, overlay(used), "{wanted}, {outcome}");
            assert_eq!(start.applied.error(&overlay(wanted)).unwrap_or_default(), error);
            if outcome == "serves" {
                start.confirm().await;
            }
            if outcome != "crashes" {
                assert_eq!(start.end((outcome != "stops").then_some(used)), outcome == "retries");
            }
        }
        assert_eq!(Start::begin(dir.path(), None).overlay, overlay("a resources"));
        let unwritable = Start::begin(&dir.path().join("missing"), Some(overlay("a")));
        assert!(unwritable.overlay.is_empty() && unwritable.applied.failed.is_some());
    }
}
