//! Runs system tools, and locks the directory of an image.
//!
//! Each tool that works on an image inherits the lock as its standard input. If the agent is killed
//! while a tool runs, the next agent therefore waits for that tool before it touches the volume.

use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::FlockOperation;
use rustix::io::{Errno, retry_on_intr};
use tracing::info;

use super::failure;
use crate::failpoint;

/// Searched after `PATH`, which often lacks these for services and other users than root.
const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";
/// Maximum number of lines of a tool's error output in a message.
const ERROR_LINES_MAX: usize = 3;

/// What to do if another thread or process has the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfLocked {
    Wait,
    Skip,
}

/// A volume's directory. The lock ends when this is dropped.
#[derive(Debug)]
pub struct LockedDirectory {
    pub path: PathBuf,
    pub descriptor: OwnedFd,
}

impl LockedDirectory {
    /// Locks an open directory. Returns `None` only with [`IfLocked::Skip`].
    pub(crate) fn lock(
        path: PathBuf,
        descriptor: OwnedFd,
        if_locked: IfLocked,
    ) -> Result<Option<Self>, String> {
        let lock = |operation| retry_on_intr(|| rustix::fs::flock(&descriptor, operation));
        let locked = match (lock(FlockOperation::NonBlockingLockExclusive), if_locked) {
            (Err(Errno::WOULDBLOCK), IfLocked::Skip) => return Ok(None),
            (Err(Errno::WOULDBLOCK), IfLocked::Wait) => {
                info!(path = %path.display(), "waiting for a tool that works on the image");
                lock(FlockOperation::LockExclusive)
            }
            (locked, _) => locked,
        };
        locked.map_err(failure("lock", &path))?;
        Ok(Some(Self { path, descriptor }))
    }

    /// Runs a tool in this directory, and returns its output.
    pub(super) fn run(
        &self,
        tool: &str,
        arguments: &[&dyn AsRef<OsStr>],
    ) -> Result<String, String> {
        self.run_accepting(&[0], tool, arguments)
    }

    /// Like `run`, for a tool that has several exit codes for success.
    pub(super) fn run_accepting(
        &self,
        codes: &[i32],
        tool: &str,
        arguments: &[&dyn AsRef<OsStr>],
    ) -> Result<String, String> {
        let lock = self.descriptor.try_clone().map_err(failure("pass on", &self.path))?;
        run_in(&self.path, lock.into(), codes, tool, arguments)
    }
}

/// Runs a tool in `directory`, and returns its output if it exits with one of `codes`.
pub(crate) fn run_in(
    directory: &Path,
    input: Stdio,
    codes: &[i32],
    tool: &str,
    arguments: &[&dyn AsRef<OsStr>],
) -> Result<String, String> {
    let output = Command::new(find_tool(tool)?)
        .args(arguments.iter().map(|argument| argument.as_ref()))
        .env("LC_ALL", "C")
        .current_dir(directory)
        .stdin(input)
        .output()
        .map_err(|error| format!("cannot run {tool}: {error}"))?;
    failpoint::pass("a tool has run");
    if output.status.code().is_some_and(|code| codes.contains(&code)) {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    // The tools of e2fsprogs start with their version.
    let is_error = |line: &&str| !line.is_empty() && !line.starts_with(&format!("{tool} 1."));
    let lines: Vec<&str> = text.lines().map(str::trim).filter(is_error).collect();
    let lines = lines[..lines.len().min(ERROR_LINES_MAX)].join(" ");
    Err(format!("{tool} failed ({}): {lines}", output.status))
}

/// Returns the absolute path of an installed tool.
pub fn find_tool(tool: &str) -> Result<PathBuf, String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(std::env::split_paths(SYSTEM_PATH));
    let mut candidates = folders.filter(|it| it.is_absolute()).map(|folder| folder.join(tool));
    candidates.find(|it| it.is_file()).ok_or_else(|| format!("{tool} is not installed"))
}
