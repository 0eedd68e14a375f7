//! Inspects the volume directories on an agent's disk, and the marker file that a drill writes into
//! each.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

/// Role that every drill reserves for.
pub const ROLE: &str = "drill";

/// Name of the marker.
const MARKER: &str = "marker";

/// Lines in a marker, enough to span several disk blocks.
const MARKER_LINES: usize = 400;

/// The contents of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Contents {
    /// Nothing.
    Empty,
    /// Only this volume's marker, intact.
    Marked,
    /// Anything else.
    Other(String),
}

/// Returns the directory of the drill role's volumes.
#[must_use]
pub fn volumes_dir(work_dir: &Path) -> PathBuf {
    work_dir.join("volumes/roles").join(ROLE)
}

/// Returns the contents of the volumes under `work_dir` whose ids start with `run`.
///
/// # Errors
/// Fails if the disk cannot be read.
pub fn volumes(work_dir: &Path, run: &str) -> io::Result<BTreeMap<String, Contents>> {
    let mut found = BTreeMap::new();
    for path in entries(&volumes_dir(work_dir))? {
        let Some(id) = path.file_name().and_then(|name| name.to_str()) else { continue };
        if id.starts_with(run) {
            // A directory that is being removed concurrently counts as gone.
            match contents(&path, id) {
                Ok(contents) => found.insert(id.to_owned(), contents),
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                Err(error) => found.insert(id.to_owned(), Contents::Other(error.to_string())),
            };
        }
    }
    Ok(found)
}

/// Lists the directories of destroyed volumes that await removal.
///
/// # Errors
/// Fails if the disk cannot be read.
pub fn trash(work_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut waiting = Vec::new();
    for owner in entries(&work_dir.join(".trash"))? {
        waiting.extend(entries(&owner)?);
    }
    Ok(waiting)
}

/// Writes and syncs a volume's marker.
///
/// # Errors
/// Fails if it cannot be written.
pub fn write_marker(work_dir: &Path, id: &str) -> io::Result<()> {
    let volume = volumes_dir(work_dir).join(id);
    let mut file = File::create(volume.join(MARKER))?;
    file.write_all(marker_text(id).as_bytes())?;
    file.sync_all()?;
    File::open(volume)?.sync_all()
}

/// Copies a directory recursively.
///
/// # Errors
/// Fails on any I/O error.
pub fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for path in entries(from)? {
        let Some(name) = path.file_name() else { continue };
        let target = to.join(name);
        let kind = fs::symlink_metadata(&path)?.file_type();
        if kind.is_dir() {
            copy(&path, &target)?;
        } else if kind.is_file() {
            fs::copy(&path, &target)?;
            File::open(&target)?.sync_all()?;
        }
    }
    Ok(())
}

/// Removes a directory recursively, if it exists.
///
/// # Errors
/// Fails on any other I/O error.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn contents(path: &Path, id: &str) -> io::Result<Contents> {
    let found = entries(path)?;
    let [only] = found.as_slice() else {
        return Ok(match found.len() {
            0 => Contents::Empty,
            count => Contents::Other(format!("{count} files")),
        });
    };
    if !only.ends_with(MARKER) {
        return Ok(Contents::Other(format!("file {}", only.display())));
    }
    let read = fs::read_to_string(only)?;
    Ok(if read == marker_text(id) {
        Contents::Marked
    } else {
        Contents::Other(format!("a marker of {} bytes that is not its own", read.len()))
    })
}

fn marker_text(id: &str) -> String {
    (0..MARKER_LINES).map(|line| format!("{line} of {id}\n")).collect()
}

/// Lists a directory; a missing one is empty.
fn entries(path: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| entry.map(|entry| entry.path())).collect(),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contents_are_classified() {
        let work_dir = tempfile::tempdir().unwrap();
        let work_dir = work_dir.path();
        for id in ["r-a", "r-b", "r-c", "r-d", "other"] {
            fs::create_dir_all(volumes_dir(work_dir).join(id)).unwrap();
        }
        write_marker(work_dir, "r-a").unwrap();
        write_marker(work_dir, "r-b").unwrap();
        fs::write(volumes_dir(work_dir).join("r-b/marker"), "cut").unwrap();
        fs::write(volumes_dir(work_dir).join("r-d/else"), "").unwrap();
        let found = volumes(work_dir, "r-").unwrap();
        assert_eq!(found.keys().map(String::as_str).collect::<String>(), "r-ar-br-cr-d");
        assert_eq!(found["r-a"], Contents::Marked);
        assert!(matches!(found["r-b"], Contents::Other(_)));
        assert_eq!(found["r-c"], Contents::Empty);
        assert!(matches!(found["r-d"], Contents::Other(_)));
        assert_eq!(volumes(&work_dir.join("none"), "").unwrap(), BTreeMap::new());
    }

    #[test]
    fn copy_is_recursive() {
        let folder = tempfile::tempdir().unwrap();
        let (from, to) = (folder.path().join("a"), folder.path().join("b"));
        fs::create_dir_all(from.join("x/y")).unwrap();
        fs::write(from.join("x/y/f"), "1").unwrap();
        copy(&from, &to).unwrap();
        assert_eq!(fs::read_to_string(to.join("x/y/f")).unwrap(), "1");
        remove(&to).unwrap();
        remove(&to).unwrap();
        assert!(!to.exists());
    }
}
