//! Unpacks and runs a cluster with TLS and ACLs that `tests/upgrade/secured.py` has archived.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Output;

use chaos::cluster::{AgentEntry, Cluster, Layout, MasterEntry, Member};
use flate2::read::GzDecoder;
use serde_json::Value;
use tempfile::TempDir;
use test_support::ports::PortLock;

use super::{differences, lock_ports, restore_stamps};
use crate::support::harness::{
    DEADLINE, LONG_ELECTION_TIMEOUT, assert_success, command, stderr_of,
};
use crate::support::wait;

/// The folder that the release's configuration files name.
const RECORDED_FOLDER: &str = "/tmp/holdfast-release";
/// The ids and hosts from `holdfast init`. The addresses are part of the log and the certificates.
const MASTERS: [(u64, &str); 3] = [(1, "127.0.3.1"), (2, "127.0.3.2"), (3, "127.0.3.3")];
/// S0 is from `holdfast init`, and S1 has joined with a token.
const AGENTS: [&str; 2] = ["127.0.3.11", "127.0.3.12"];
/// The flag for the team of the role `db`.
pub(super) const TEAM: &str = "--credential=alice.json";

/// The unpacked cluster. Dropping it stops its processes.
pub(super) struct Pinned {
    cluster: Cluster,
    pub(super) responses: Value,
    folder: TempDir,
    _ports: PortLock,
}

/// Points the configuration files at `dir`, and lists the processes that use them.
fn layout(dir: &str, port: u16, masters: [(u64, &str); 3]) -> Layout {
    let argv = |kind: &str, host: &str| {
        let config = format!("{dir}/cluster/hosts/{host}/{kind}.toml");
        let text = fs::read_to_string(&config).unwrap();
        fs::write(&config, text.replace(RECORDED_FOLDER, dir)).unwrap();
        vec![
            env!("CARGO_BIN_EXE_holdfast").to_owned(),
            kind.to_owned(),
            format!("--config={config}"),
            format!("--work-dir={dir}/data/{host}"),
        ]
    };
    let masters = masters.map(|(id, host)| MasterEntry {
        id,
        http: format!("{host}:{port}"),
        peer: format!("{host}:{}", port + 2),
        pid: 0,
        work_dir: format!("{dir}/data/{host}"),
        log: format!("{dir}/{host}.log"),
        argv: [argv("master", host), vec![format!("--{LONG_ELECTION_TIMEOUT}")]].concat(),
    });
    let agents = AGENTS.map(|host| AgentEntry {
        name: host.to_owned(),
        http: format!("{host}:{}", port + 1),
        pid: 0,
        work_dir: format!("{dir}/data/{host}"),
        log: format!("{dir}/{host}.log"),
        argv: argv("agent", host),
    });
    Layout { masters: masters.into(), agents: agents.into() }
}

impl Pinned {
    /// Unpacks an archive, and selects one set of its work directories. The cluster was recorded on
    /// three ports from `port` on.
    pub(super) async fn unpack(archive: &[u8], port: u16, set: &str) -> Self {
        let this = Self::unpack_with_masters(archive, port, set, MASTERS).await;
        // All hosts' certificates have expired. The joined agent has to renew its own.
        this.run("init renew --out cluster");
        this
    }

    /// Does the same for other masters, and leaves the expired certificates to the hosts.
    pub(super) async fn unpack_with_masters(
        archive: &[u8],
        port: u16,
        set: &str,
        masters: [(u64, &str); 3],
    ) -> Self {
        let ports = lock_ports(port).await;
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
        // Under an agent of root, tasks run as `nobody`.
        fs::set_permissions(dir, Permissions::from_mode(0o755)).unwrap();
        tar::Archive::new(GzDecoder::new(archive)).unpack(dir).unwrap();
        fs::rename(dir.join(set), dir.join("data")).unwrap();
        let responses = restore_stamps(&dir.join("data"));
        let layout = layout(dir.to_str().unwrap(), port, masters);
        let mut cluster = Cluster::new(dir.to_owned(), layout);
        cluster.save().unwrap();
        Self { cluster, responses, folder, _ports: ports }
    }

    /// Replaces the masters' work directories with the archive's backup.
    pub(super) fn restore_masters(&self) {
        let masters = &self.cluster.layout().masters;
        let peers: Vec<String> =
            masters.iter().map(|it| format!("{}={}", it.id, it.peer)).collect();
        for (master, (_, host)) in masters.iter().zip(MASTERS) {
            fs::remove_dir_all(&master.work_dir).unwrap();
            let (id, peers) = (master.id, peers.join(","));
            self.run(&format!(
                "snapshot restore backup --id {id} --peers {peers} --work-dir data/{host}"
            ));
        }
    }

    /// Erases the first master's host, and starts it alone from the backup and the keys file.
    pub(super) async fn restore_on_a_new_machine(&mut self) {
        let (dir, host) = (self.folder.path(), MASTERS[0].1);
        let files = format!("cluster/hosts/{host}");
        let work_dir = &self.cluster.layout().masters[0].work_dir;
        fs::remove_dir_all(dir.join(&files)).unwrap();
        fs::remove_dir_all(work_dir).unwrap();
        let flags = format!("--config {files}/master.toml --keys cluster.keys --host {host}");
        self.run(&format!("snapshot restore backup {flags}"));
        fs::rename(dir.join(files).join("master-data"), work_dir).unwrap();
        self.cluster.start(Member::Master(0)).unwrap();
        self.until("agent list", Value::is_array).await;
    }

    /// Starts the masters, and finishes the upgrade.
    pub(super) async fn start_masters(&mut self) {
        self.start_at_the_old_level().await;
        self.finish_upgrade().await;
    }

    /// Starts the masters and waits for a leader.
    pub(super) async fn start_at_the_old_level(&mut self) {
        for index in 0..MASTERS.len() {
            self.cluster.start(Member::Master(index)).unwrap();
        }
        self.until("agent list", Value::is_array).await;
    }

    pub(super) async fn finish_upgrade(&self) {
        assert_eq!(self.json("upgrade status")["finished"], false);
        // It is refused until the last master has started.
        self.until("upgrade finish", |it| it["level"] == master::state::LEVEL).await;
    }

    /// Runs `check` while the master with this index is stopped.
    pub(super) async fn without_master(&mut self, index: usize, check: impl AsyncFnOnce(&Self)) {
        self.cluster.stop_members(&[Member::Master(index)]).await.unwrap();
        check(self).await;
        self.cluster.start(Member::Master(index)).unwrap();
    }

    pub(super) fn start_agent(&mut self, index: usize) {
        self.cluster.start(Member::Agent(index)).unwrap();
    }

    pub(super) fn start_agents(&mut self, restic: &str) {
        // The backups' target is `/proc/self/cwd/backups`.
        let in_folder = ["env".to_owned(), format!("--chdir={}", self.folder.path().display())];
        for member in (0..AGENTS.len()).map(Member::Agent) {
            self.cluster.set_flag(member, "restic", restic);
            self.cluster.start_under(member, &in_folder).unwrap();
        }
    }

    /// Writes a program that never responds, so that a job neither finishes nor fails.
    pub(super) fn stalled_restic(&self) -> String {
        let path = self.folder.path().join("stalled-restic");
        fs::write(&path, "#!/bin/sh\nexec sleep 3600\n").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// Reads a file of the unpacked archive.
    pub(super) fn read(&self, path: &str) -> String {
        fs::read_to_string(self.folder.path().join(path)).expect(path)
    }

    fn output(&self, line: &str) -> Output {
        let mut command = command(&line.split(' ').collect::<Vec<_>>());
        command.env("HOLDFAST_MASTER", self.cluster.masters().join(","));
        command.env("HOLDFAST_CREDENTIAL", "cluster/clients/operator.json");
        command.env("HOLDFAST_TLS_CA", "cluster/clients/ca.pem");
        command.current_dir(&self.folder).output().unwrap()
    }

    #[track_caller]
    pub(super) fn run(&self, line: &str) -> String {
        let output = self.output(line);
        assert!(output.status.success(), "{line}: {}", stderr_of(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    pub(super) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json"))).unwrap()
    }

    #[track_caller]
    pub(super) fn fails(&self, line: &str, message: &str) {
        let output = self.output(line);
        let error = stderr_of(&output);
        assert!(!output.status.success() && error.contains(message), "{line}: {error}");
    }

    /// Waits until the JSON output of a command meets a condition.
    pub(super) async fn until(&self, line: &str, is_met: impl Fn(&Value) -> bool) {
        let probe = async || {
            let output = self.output(&format!("{line} -o json"));
            let found: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            if is_met(&found) { Ok(()) } else { Err(format!("{found} {}", stderr_of(&output))) }
        };
        wait::until(line, DEADLINE, probe).await.unwrap();
    }

    /// Waits for both agents, and for the output that the release gave.
    pub(super) async fn assert_recorded_responses(&self) {
        self.until("agent list", |all| all[0]["active"] == true && all[1]["active"] == true).await;
        for (line, recorded) in self.responses["reads"].as_object().unwrap() {
            self.until(line, |found| differences(line, recorded, found).is_empty()).await;
        }
    }

    /// Waits until the team reads the secret's value and this row in a service's running task.
    pub(super) async fn assert_runs_on(&self, service: &str, row: &str) {
        let line = format!("{TEAM} task exec {service}-0 -- cat password data/row");
        self.until_prints(&line, &format!("pinned secret\n{service} {row}\n")).await;
    }

    /// Repeats a command until it succeeds with this output.
    pub(super) async fn until_prints(&self, line: &str, expected: &str) {
        let probe = async || match self.output(line) {
            output if output.status.success() && output.stdout == expected.as_bytes() => Ok(()),
            output => Err(format!("{output:?}")),
        };
        wait::until(&format!("{expected:?} from {line}"), DEADLINE, probe).await.unwrap();
    }

    pub(super) fn assert_team_is_confined(&self) {
        let secrets = self.json(&format!("{TEAM} secret list"));
        let names: Vec<_> = secrets.as_array().unwrap().iter().map(|it| &it["name"]).collect();
        assert_eq!(names, ["backup-key", "password"]);
        self.run(&format!("{TEAM} secret set new --role db --from-file alice.json"));
        self.fails(&format!("{TEAM} secret set new --role web --from-file alice.json"), "403");
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        let output = command(&["dev", "stop", "--dir"]).arg(self.folder.path()).output().unwrap();
        if std::thread::panicking() {
            for log in self.cluster.members().map(|member| self.cluster.log(member)) {
                eprintln!("--- {}\n{}", log.display(), fs::read_to_string(log).unwrap_or_default());
            }
        } else {
            assert_success(&output);
        }
    }
}
