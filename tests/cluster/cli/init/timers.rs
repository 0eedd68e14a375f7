//! The timers of a secured cluster, for the tests of rotations and new addresses.

use super::running::Secured;
use crate::support::harness::DEADLINE;
use crate::support::wait;

impl Secured {
    /// Creates the principal of a healer, with a file of the same name, and runs its timer.
    pub(super) async fn add_timer(&self, name: &str) {
        self.work.run(&format!("principal create {name} --heal --file {name}.toml"));
        assert!(self.timer_status(name).contains("has not reported"));
        self.catch_up(name).await;
    }

    /// Runs the two commands of `holdfast-heal.service`.
    pub(super) fn run_timer(&self, name: &str) -> Result<String, String> {
        self.work.run(&format!("context import {name}.toml"));
        self.work.try_run(&format!("--context {name} heal --cycle /bin/true --dry-run"))
    }

    /// Runs a timer until it is up to date. Learning has a time limit, which a busy machine may
    /// exceed.
    pub(super) async fn catch_up(&self, name: &str) {
        let is_current = async || {
            self.run_timer(name)?;
            let status = self.timer_status(name);
            if status.contains("up to date") { Ok(()) } else { Err(status) }
        };
        wait::until(name, DEADLINE, is_current).await.unwrap();
    }

    /// Returns the row of a principal in `context timers`.
    pub(super) fn timer_status(&self, name: &str) -> String {
        let table = self.work.run("context timers");
        let row = table.lines().find(|it| it.split_whitespace().nth(1) == Some(name));
        row.unwrap_or_else(|| panic!("{name} is not in {table}")).to_owned()
    }
}
