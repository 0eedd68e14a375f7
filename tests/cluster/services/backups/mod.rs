//! Backups of a service to a directory, through the command line.
//!
//! - `advice.rs`: the steps for a copy that is out of reach
//! - `commands.rs`: restores, clones, permissions, failures and a cancelled proof
//! - `keys.rs`: repeats of all commands, of which those for backups need the most setup
//! - `pair.rs`: the backup and restore commands of a service
//! - `mistakes.rs`: backups that lack the expected data
//! - `rounds.rs`: the backups of several instances, and their password
//! - `runbook.rs`: the runbook of `docs/backups/backups.md`
//! - `targets.rs`: targets that fail in each way, and the restore that follows
//! - `unfinished.rs`: volumes that a job has not filled

mod advice;
mod commands;
mod keys;
mod mistakes;
mod pair;
mod rounds;
mod runbook;
mod targets;
mod unfinished;

use std::fs;
use std::path::PathBuf;
use std::process::Output;

use chaos::client::observe;
use chaos::cluster::Member;
use chaos::cluster::process::{self, Signal};
use serde_json::Value;
use tempfile::TempDir;

use super::cli::stdout;
use crate::support::harness::{DEADLINE, DevCluster, command, stderr_of};
use crate::support::wait;

const PAGE: &str = include_str!("../../../../docs/backups/backups.md");
/// Each start appends the contents of its volumes to a file outside them.
const SERVICE: &str = "\
name: db
role: db
command: echo $HOLDFAST_INSTANCE $(cat data/row wal/row) >> $STARTS; touch up; exec sleep 600
resources: {cpus: 0.1, mem: 32MiB}
volumes: [{name: data, size: 16MiB}, {name: wal, size: 16MiB}]
health: {command: test -e up, interval: 100ms, timeout: 60s}
";

/// A cluster, and an operator's directory with the service file, the password and the target.
struct Operator {
    dev: DevCluster,
    home: TempDir,
}

fn start_cluster(home: &TempDir, masters: u16, agents: u16, more: &[&str]) -> DevCluster {
    // The parent also holds the agents' work directories.
    let allowed = format!("--agent-flag=backup-dirs={}", home.path().parent().unwrap().display());
    // A leader that loses its quorum disconnects the agents, and jobs are refused without them.
    let timeout = format!("--master-flag=election-timeout={masters}s");
    let flags = [&[&allowed, &timeout, "--master-flag=audit-trail-mb=8"], more].concat();
    DevCluster::start_with(masters, agents, &flags)
}

impl Operator {
    fn start(masters: u16, agents: u16) -> Self {
        Self::start_with(masters, agents, &[])
    }

    fn start_with(masters: u16, agents: u16, flags: &[&str]) -> Self {
        test_support::restic::require();
        let home = tempfile::tempdir().unwrap();
        let this = Self { dev: start_cluster(&home, masters, agents, flags), home };
        let key = PAGE.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap();
        // A scheduled verification would take the job ids that the tests expect.
        let key = this.localize(key).replace("  verify_every: 168h\n", "");
        let starts = this.path("starts");
        let file =
            format!("{SERVICE}env: {{STARTS: {}}}\n{key}  max_pause: 60s\n", starts.display());
        fs::write(this.path("db.yaml"), file).unwrap();
        fs::write(this.path("backup-key.txt"), test_support::restic::PASSWORD).unwrap();
        test_support::restic::seed(&this.path("backups/db/db-0"));
        this
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn localize(&self, text: &str) -> String {
        text.replace("/mnt/backups", self.path("backups").to_str().unwrap())
            .replace("/var/lib/holdfast/master", &self.dev.cluster.layout().masters[0].work_dir)
    }

    fn output(&self, line: &str) -> Output {
        let mut command = command(&["--master", &self.dev.cluster.masters().join(",")]);
        command.args(self.localize(line).split(' ')).current_dir(self.home.path());
        // Only ends a test that hangs.
        command.args(line.contains("--wait").then_some("--timeout=3m")).output().unwrap()
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        stdout(self.output(line))
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json"))).unwrap()
    }

    #[track_caller]
    fn fails(&self, line: &str, message: &str) {
        let output = self.output(line);
        let error = stderr_of(&output);
        assert!(!output.status.success() && error.contains(message), "{line}: {error}");
    }

    /// Waits until the output of a command, which may fail, satisfies a condition.
    async fn until(&self, line: &str, condition: impl Fn(&str) -> bool) {
        let probe = async || {
            let text = String::from_utf8(self.output(line).stdout).unwrap();
            if condition(&text) { Ok(()) } else { Err(text) }
        };
        wait::until(line, DEADLINE, probe).await.unwrap();
    }

    /// Replaces the contents of both volumes of `db-0`.
    fn write(&self, row: &str) {
        let script = format!("echo {row} | tee data/row wal/row");
        stdout(super::cli::run(&self.dev, &["task", "exec", "db-0", "--", "sh", "-c", &script]));
    }

    /// Returns the starts of instances since the last call, each with the data that it found.
    fn starts(&self) -> Vec<String> {
        let text = fs::read_to_string(self.path("starts")).unwrap();
        fs::write(self.path("starts"), "").unwrap();
        text.lines().map(str::to_owned).collect()
    }

    /// Returns the position of the agent of `db-0`.
    async fn agent(&self) -> usize {
        let (service, dev) = (self.json("service inspect db"), &self.dev);
        // The other agent may be unreachable, and then has no entry.
        let find = async || {
            let slaves = dev.client.get(&dev.leader_address().await, "/slaves").await?;
            let mut agents = dev.cluster.layout().agents.iter();
            let found = agents.position(|agent| {
                observe::slave(&slaves, &agent.http)
                    .is_some_and(|it| it["id"] == service["instances"][0]["agent_id"])
            });
            found.ok_or_else(|| "not registered".to_owned())
        };
        wait::until("the agent of db-0", DEADLINE, find).await.unwrap()
    }

    async fn lose_disk(&mut self) {
        let agent = self.agent().await;
        self.power_off(agent).await;
        fs::remove_dir_all(self.dev.work_dir(agent).join("volumes/roles")).unwrap();
        self.dev.cluster.start(Member::Agent(agent)).unwrap();
        self.until("doctor -o json", |text| text.contains("volume_unavailable")).await;
    }

    async fn power_off(&self, agent: usize) {
        let work_dir = self.dev.work_dir(agent).canonicalize().unwrap();
        self.dev.cluster.terminate(&[Member::Agent(agent)], &[Signal::KILL]).await.unwrap();
        process::kill_all_in(&work_dir, DEADLINE).await.unwrap();
    }

    /// Replaces the only master with `masters.snap`.
    async fn restore_master(&mut self) {
        self.dev.cluster.stop_members(&[Member::Master(0)]).await.unwrap();
        let master = &self.dev.cluster.layout().masters[0];
        fs::remove_dir_all(&master.work_dir).unwrap();
        let flags = format!("--id 1 --work-dir {} --peers 1={}", master.work_dir, master.peer);
        self.run(&format!("snapshot restore masters.snap {flags}"));
        self.dev.cluster.start(Member::Master(0)).unwrap();
    }
}
