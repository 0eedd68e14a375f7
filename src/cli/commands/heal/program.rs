//! Checks and runs the program of `--cycle`.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::fs::{Access, access};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::time::{sleep, timeout};

use crate::cli::commands::volume::backup::interrupted;

/// The time for an interrupted program to switch its machine on again.
pub(super) const GRACE_SECONDS: u32 = 10;

/// Checks in every run that this user may start the program, long before it is needed.
pub(super) fn executable(path: &Path) -> Result<PathBuf, String> {
    if !std::fs::metadata(path).map_err(|error| error.to_string())?.is_file() {
        return Err("it is not an executable file".to_owned());
    }
    if let Err(error) = access(path, Access::EXEC_OK) {
        let user = rustix::process::getuid().as_raw();
        return Err(format!("user {user} cannot execute it: {error}; give it mode 755"));
    }
    std::path::absolute(path).map_err(|error| error.to_string())
}

/// Returns a warning if this user cannot read the program. A script then fails, but a binary works,
/// and nothing but a read tells them apart.
pub(super) fn doubt(path: &Path) -> Option<String> {
    let error = access(path, Access::READ_OK).err()?;
    Some(format!("cannot read {}, as a script needs: {error}; give it mode 755", path.display()))
}

/// Runs the program. Its output goes to standard error, and never into the cluster, because it may
/// contain a password.
pub(super) async fn cycle(program: &Path, host: &str, limit: u32) -> Result<(), String> {
    // An agent chooses its own name.
    if host.is_empty() || host.starts_with('-') {
        return Err(format!("the host name '{host}' is empty or would be taken for an option"));
    }
    let failed = |what: String| format!("{} {what}", program.display());
    let mut command = tokio::process::Command::new(program);
    command.arg(host).stdin(Stdio::null()).stdout(io::stderr()).process_group(0);
    let mut child = command.spawn().map_err(|error| failed(format!("did not start: {error}")))?;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let cause = tokio::select! {
        status = child.wait() => {
            let status = status.map_err(|error| failed(error.to_string()))?;
            let failure = || failed(format!("ended with {status}"));
            return status.success().then_some(()).ok_or_else(failure);
        }
        () = sleep(Duration::from_secs(limit.into())) => format!("did not end within {limit} s"),
        _ = interrupted() => "was interrupted".to_owned(),
    };
    // A child of the program must not switch the machine off much later.
    for signal in [Signal::TERM, Signal::KILL] {
        if group.is_some_and(|it| kill_process_group(it, signal).is_ok()) {
            drop(timeout(Duration::from_secs(GRACE_SECONDS.into()), child.wait()).await);
        }
    }
    Err(failed(cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_program_gets_one_argument_and_must_succeed_in_time() {
        let dir = tempfile::tempdir().unwrap();
        let name = dir.path().join("a b; $(c)");
        cycle(Path::new("touch"), name.to_str().unwrap(), 600).await.unwrap();
        assert!(name.exists());
        for (program, host, limit, expected) in [
            ("false", "a", 600, "exit status: 1"),
            ("sleep", "600", 0, "did not end"),
            ("true", "--all", 600, "option"),
        ] {
            assert!(cycle(Path::new(program), host, limit).await.unwrap_err().contains(expected));
        }
    }
}
