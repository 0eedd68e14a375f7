//! Removes the locks that dead processes have left in a repository. `restic unlock` cannot decide
//! that: it tests a process id with SIGHUP, which ends whatever has that id after a reboot.

use std::fs;
use std::io::{self, ErrorKind};

use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use super::restic::{Call, Restic};

/// restic renews a lock every five minutes, and gives up its work before this age.
const STALE_AFTER: SignedDuration = SignedDuration::from_mins(30);
/// A repository with more locks is left to an operator.
const LOCKS_MAX: usize = 32;

#[derive(Deserialize)]
struct Lock {
    time: String,
    hostname: String,
    pid: u32,
}

impl Lock {
    fn is_stale(&self) -> bool {
        let age = self.time.parse().map(|at| Timestamp::now().duration_since(at));
        let is_local = rustix::system::uname().nodename().to_bytes() == self.hostname.as_bytes();
        let name = fs::read_to_string(format!("/proc/{}/comm", self.pid)).unwrap_or_default();
        age.is_ok_and(|it| it > STALE_AFTER) || is_local && !name.contains("restic")
    }
}

/// Runs `attempt`, and again if only stale locks have kept it from the repository.
pub(super) async fn unlocking<T>(
    restic: &Restic<'_>,
    attempt: impl AsyncFn() -> io::Result<T>,
) -> io::Result<T> {
    let error = match attempt().await {
        Err(error) if error.kind() == ErrorKind::ResourceBusy => error,
        result => return result,
    };
    let list = async || restic.output(&Call::new(["list", "locks", "--no-lock", "--quiet"])).await;
    let ids = list().await?;
    for (number, id) in ids.lines().enumerate() {
        let lock = restic.output(&Call::new(["cat", "lock", id, "--no-lock", "--quiet"])).await;
        let lock = lock.ok().and_then(|it| serde_json::from_str::<Lock>(&it).ok());
        if number == LOCKS_MAX || !lock.is_some_and(|it| it.is_stale()) {
            return Err(error);
        }
    }
    // Reading the locks takes seconds, in which a live process may have added one.
    if !ids.is_empty() && list().await? == ids {
        restic.output(&Call::new(["unlock", "--remove-all"])).await?;
    }
    attempt().await
}
