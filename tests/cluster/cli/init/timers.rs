//! The timers of a secured cluster, also for the tests of rotations and new addresses.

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

#[tokio::test]
async fn a_timer_that_stops_succeeding_is_reported_until_it_is_retired() {
    let mut cluster = Secured::deploy(&["127.0.0.4"]).await;
    cluster.add_timer("healer").await;
    let work = &cluster.work;
    let heal = |flags: &str| format!("--context healer heal --overdue-after {flags}");
    work.assert_fails("timer report --overdue-after 1h", "backup-ROLE");
    work.assert_fails("--context healer timer retire healer", "manage_acls");
    work.assert_fails("timer retire heeler", "no timer runs as 'heeler'");
    // A refusal shows a healer that works, and a program that cannot start does not.
    work.assert_fails(&heal("1s --cycle /etc/passwd"), "cannot execute it");
    cluster.wait_for("doctor", "has never succeeded", 1).await;
    work.try_run(&heal("1h --cycle /bin/true --recover nothing=1h")).unwrap_err();
    assert!(cluster.timer_status("healer").contains("up to date"));
    work.run(&heal("1s --cycle /bin/true"));
    assert!(!work.run("audit list").contains("timer-succeeded"));

    work.run("principal rotate healer --file healer.toml");
    for host in ["127.0.0.1", "127.0.0.2", "127.0.0.3"] {
        cluster.start("master", host);
    }
    cluster.wait_for("doctor", "has not succeeded for", 1).await;
    assert!(cluster.work.run("timer retire healer").contains("retired"));
    assert!(cluster.work.run("timer retire healer").contains("know no timer"));
    cluster.wait_for("doctor", "the timer", 0).await;
}
