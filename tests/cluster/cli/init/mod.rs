//! Tests of `holdfast init`.
//!
//! - `files.rs`: the files that it writes, keeps and refuses to write
//! - `settings.rs`: shared settings, inherited edits and repeated commands
//! - `running.rs`: a cluster that runs on those files
//! - `addresses.rs`: all masters of that cluster change their addresses
//! - `self_managed.rs`: masters' tokens and `ca rotate` in that cluster
//! - `rolling.rs`: the commands with which a playbook restarts and retires its hosts
//! - `timers.rs`: the timers that must outlast both, and the report of one that stops
//! - `credentials.rs`: its secrets are rotated, and teams cannot reach a master's files
//! - `restores.rs`: its masters are restored in place, and on a new machine
//! - `guide.rs`: the operations guide's changes to that cluster

mod addresses;
mod credentials;
mod files;
mod guide;
mod restores;
mod rolling;
mod running;
mod self_managed;
mod settings;
mod timers;

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use tempfile::TempDir;

use crate::support::harness::{command, stderr_of};

/// An operator's working directory, with contexts of its own. The output directory is `out`.
struct Workspace(TempDir);

impl Workspace {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn command(&self, line: &str) -> Command {
        let mut command = command(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(self.0.path()).env("XDG_CONFIG_HOME", self.0.path());
        command
    }

    /// Returns standard output on success, and standard error otherwise.
    fn try_run(&self, line: &str) -> Result<String, String> {
        let output: Output = self.command(line).output().unwrap();
        if !output.status.success() {
            return Err(stderr_of(&output));
        }
        Ok(String::from_utf8(output.stdout).unwrap())
    }

    fn run(&self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    fn assert_fails(&self, line: &str, expected: &str) {
        let error = self.try_run(line).expect_err(line);
        assert!(error.contains(expected), "{line}: {error}");
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join("out").join(file)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }
}
