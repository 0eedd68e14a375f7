//! Finds the backup to restore. File names and times do not count, because a copy changes them, and
//! an earlier release could save an old state late.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use master::offline::backup::{Backup, BackupError, Summary};
use master::offline::owner::as_owner;

use super::{read, refused};
use crate::exit::{self, Failure};

/// The input that makes a restore fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Backup,
    Keys,
    /// The machine of the restore, such as its full disk.
    Host,
}

impl Cause {
    pub(crate) const fn of(self, failure: Failure) -> Fault {
        Fault { cause: self, failure }
    }
}

/// A failure of a restore, with its cause.
pub(crate) struct Fault {
    pub(crate) cause: Cause,
    pub(crate) failure: Failure,
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        fault.failure
    }
}

/// Reads a file, or the newest state in a directory and the folders in it. The backup must be of a
/// cluster for which `is_own` holds for some file.
pub(super) fn find(
    source: &Path,
    is_own: impl Fn(&Summary) -> bool,
) -> Result<(PathBuf, Backup), Fault> {
    let failed = |(cause, reason): (Cause, String)| {
        cause.of(Failure::Refused(format!("{}: {reason}", source.display())))
    };
    let read = |path: &Path| read(path).map_err(|it| Cause::Backup.of(it));
    let mut found = Vec::new();
    if !as_owner(source, Path::metadata).is_ok_and(|it| it.is_dir()) {
        // It is read only once, because it may be a pipe.
        let backup = read(source)?;
        newest(vec![((), backup.summary())], is_own).map_err(failed)?;
        return Ok((source.to_owned(), backup));
    }
    for path in files(source, 1).map_err(|error| failed((Cause::Backup, error.to_string())))? {
        match Backup::read(&path) {
            Ok(backup) => found.push((path, Summary { agents: Vec::new(), ..backup.summary() })),
            Err(error @ BackupError::Corrupt { .. }) => {
                anstream::eprintln!("warning: skipped {}", exit::error_chain(error));
            }
            // Such a file may well be intact, and the newest.
            Err(error @ BackupError::TooNew(..)) => {
                let failure = Failure::Refused(format!("{}: {error}", path.display()));
                return Err(Cause::Backup.of(failure));
            }
            Err(error) => return Err(Cause::Backup.of(refused(error))),
        }
    }
    let path = newest(found, is_own).map_err(failed)?;
    read(&path).map(|backup| (path, backup))
}

fn files(directory: &Path, depth: u8) -> std::io::Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for entry in as_owner(directory, |it| it.read_dir()?.collect::<std::io::Result<Vec<_>>>())? {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if name.starts_with('.') || name == "lost+found" {
            continue;
        }
        match as_owner(&path, Path::metadata) {
            Ok(found) if found.is_dir() && depth > 0 => all.extend(files(&path, depth - 1)?),
            Ok(found) if found.is_file() => all.push(path),
            Ok(_) | Err(_) => {}
        }
    }
    all.sort();
    Ok(all)
}

pub(super) fn cluster(summary: &Summary) -> String {
    summary.cluster_id.as_ref().map(ToString::to_string).unwrap_or_default()
}

fn newest<T>(
    found: Vec<(T, Summary)>,
    is_own: impl Fn(&Summary) -> bool,
) -> Result<T, (Cause, String)> {
    let clusters = |only_own: bool| {
        let all = found.iter().filter(|(_, it)| !only_own || is_own(it));
        Vec::from_iter(all.map(|(_, it)| cluster(it)).collect::<BTreeSet<_>>())
    };
    let own = clusters(true);
    if own.is_empty() && !found.is_empty() {
        let reason = format!(
            "the backup is from another cluster ({}) than this master's data or keys; to restore \
             it anyway, add --cluster ID",
            clusters(false).join(", ")
        );
        return Err((Cause::Keys, reason));
    }
    if own.len() > 1 {
        let reason = format!(
            "it has backups of the clusters {}; see `holdfast snapshot inspect`, and choose one \
             with --cluster ID",
            own.join(", ")
        );
        return Err((Cause::Backup, reason));
    }
    // A restore starts a higher incarnation, whose terms and indexes may be lower.
    let candidates = found.into_iter().filter(|(_, it)| own.contains(&cluster(it)));
    let newest = candidates.max_by_key(|(_, it)| (it.incarnation, it.term, it.index));
    newest
        .map(|it| it.0)
        .ok_or_else(|| (Cause::Backup, "it has no backup that verifies".to_owned()))
}

#[cfg(test)]
mod tests {
    use resources::types::id::{Incarnation, LogIndex, Term};

    use super::*;

    #[test]
    fn the_latest_history_of_the_own_cluster_wins() {
        let found = [("a", 1, 90), ("a", 2, 20), ("a", 2, 10), ("b", 3, 99)];
        let found = found.map(|(id, incarnation, index)| {
            let summary = Summary {
                cluster_id: serde_json::from_value(id.into()).unwrap(),
                incarnation: Incarnation(incarnation),
                index: LogIndex(index),
                term: Term(1),
                elected_at: None,
                saved_at: None,
                bytes: 0,
                masters: [].into(),
                agents: Vec::new(),
                frameworks: 0,
                tasks: 0,
                pending: 0,
                services: 0,
                secrets: 0,
            };
            (index, summary)
        });
        assert_eq!(newest(found.to_vec(), |it| it.index == LogIndex(90)), Ok(20));
        assert!(newest(found.to_vec(), |_| true).unwrap_err().1.contains("clusters a, b"));
        assert!(newest(found.to_vec(), |_| false).unwrap_err().1.contains("another cluster"));
        assert!(newest(found[..0].to_vec(), |_| true).unwrap_err().1.contains("no backup"));
    }
}
