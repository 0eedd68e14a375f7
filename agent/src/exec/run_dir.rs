//! The directory through which an agent and the supervisor of one run find each other.
//!
//! Files in `<work dir>/meta/runs/<container>/`:
//!
//! - `proof`: the claim. Either the supervisor's identity, written before any task starts, or
//!   `void`, written by a recovering agent.
//! - `words`: the event log; see `records.rs`.
//! - `s`: a socket. The agent sends orders; the supervisor sends one byte after new events.
//! - `isolation`, `allocation`, `disk`, `walks`, `entries/`, `bundles/`: see `exec/isolation/`.
//!
//! The claim is created once, by linking a synced file into place, so exactly one of supervisor and
//! agent wins. A task is therefore never both started and reported as never started.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tracing::debug;

use super::system::process;

/// File names in a run directory.
pub(crate) const CLAIM_FILE: &str = "proof";
pub(crate) const EVENT_LOG_FILE: &str = "words";
pub(crate) const SOCKET: &str = "s";
/// The content of a claim written by the agent.
const VOID: &str = "void";

/// Returns the directory that holds a run's claim, event log and socket.
pub(crate) fn run_directory(work_dir: &Path, container: &str) -> PathBuf {
    work_dir.join("meta/runs").join(container)
}

/// Returns the work directory that contains a run directory.
pub(crate) fn work_dir_of(run_dir: &Path) -> &Path {
    run_dir.ancestors().nth(3).unwrap_or(run_dir)
}

/// Connects to a supervisor's socket; `None` if it has exited. The path may exceed the length limit
/// of a socket address, so it goes through the directory's descriptor.
pub(crate) fn connect(run_dir: &Path) -> io::Result<Option<UnixStream>> {
    let directory = File::open(run_dir)?;
    let path = format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd());
    match UnixStream::connect(path) {
        Ok(stream) => Ok(Some(stream)),
        Err(error) => {
            debug!(%error, run = %run_dir.display(), "cannot connect to the supervisor");
            Ok(None)
        }
    }
}

/// Lists the run directories in `runs` whose supervisor is running.
pub(crate) fn live_runs(runs: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(runs) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    Ok(entries.iter().map(fs::DirEntry::path).filter(|it| Claim::running(it).is_some()).collect())
}

/// The identity of the supervisor that claimed a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SupervisorIdentity {
    /// The supervisor's protocol version.
    pub(crate) version: u32,
    /// The supervisor's pid, which is also the session id of its tasks.
    pub(crate) pid: u32,
    /// The supervisor's start time in clock ticks since boot, to detect pid reuse.
    pub(crate) started: u64,
    /// The host's boot id.
    pub(crate) boot_id: String,
}

/// The content of a claim file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Claim {
    /// A supervisor was first.
    Supervisor(SupervisorIdentity),
    /// An agent was first: nothing was started.
    Void,
}

impl Claim {
    /// Durably claims the run for this supervisor. Returns false if an agent has voided it.
    pub(crate) fn acquire(run_dir: &Path, identity: &SupervisorIdentity) -> io::Result<bool> {
        let text = serde_json::to_string(identity).map_err(io::Error::other)?;
        write_claim(run_dir, &text)
    }

    /// Reads the claim of a run. If there is none, voids the run so that it can never start.
    pub(crate) fn read_or_void(run_dir: &Path) -> io::Result<Self> {
        make_run_directory(run_dir)?;
        match fs::read_to_string(run_dir.join(CLAIM_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if write_claim(run_dir, VOID)? {
                    return Ok(Self::Void);
                }
                Self::parse(&fs::read_to_string(run_dir.join(CLAIM_FILE))?)
            }
            text => Self::parse(&text?),
        }
    }

    /// Returns the supervisor of a run, if it is running.
    pub(crate) fn running(run_dir: &Path) -> Option<SupervisorIdentity> {
        match Self::parse(&fs::read_to_string(run_dir.join(CLAIM_FILE)).ok()?).ok()? {
            Self::Supervisor(it) if process::start_time(it.pid) == Some(it.started) => {
                process::is_alive(it.pid).then_some(it)
            }
            Self::Supervisor(_) | Self::Void => None,
        }
    }

    fn parse(text: &str) -> io::Result<Self> {
        if text == VOID {
            return Ok(Self::Void);
        }
        serde_json::from_str(text).map(Self::Supervisor).map_err(io::Error::other)
    }
}

/// Makes the directory of a run, closed to other users: its socket takes orders.
pub(crate) fn make_run_directory(run_dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(run_dir)
}

/// Syncs a temporary file and links it as the claim. Returns false if a claim already exists.
fn write_claim(run_dir: &Path, text: &str) -> io::Result<bool> {
    let temp_path = run_dir.join(format!("{CLAIM_FILE}.{}", std::process::id()));
    let mut file = File::create(&temp_path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    let linked = fs::hard_link(&temp_path, run_dir.join(CLAIM_FILE));
    fs::remove_file(&temp_path)?;
    match linked {
        Ok(()) => {
            File::open(run_dir)?.sync_all()?;
            Ok(true)
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_claim_wins() {
        let identity =
            SupervisorIdentity { version: 1, pid: 7, started: 8, boot_id: "b".to_owned() };
        let run_dir = tempfile::tempdir().unwrap();
        assert!(Claim::acquire(run_dir.path(), &identity).unwrap());
        assert_eq!(
            Claim::read_or_void(run_dir.path()).unwrap(),
            Claim::Supervisor(identity.clone())
        );
        let run_dir = tempfile::tempdir().unwrap();
        assert_eq!(Claim::read_or_void(run_dir.path()).unwrap(), Claim::Void);
        assert!(!Claim::acquire(run_dir.path(), &identity).unwrap());
        assert_eq!(Claim::read_or_void(run_dir.path()).unwrap(), Claim::Void);
        assert_eq!(fs::read_dir(run_dir.path()).unwrap().count(), 1, "no draft stays");
    }
}
