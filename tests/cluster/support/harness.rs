//! Runs a local cluster for one test. `holdfast dev` starts it, and dropping the handle stops it.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use chaos::client::{Client, Outcome, observe};
use chaos::cluster::{Cluster, Member};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::ports::PortLock;

use crate::support::wait;

/// Timeout for every wait. It is generous so that tests pass on a busy machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// A flag for masters that keep their leader on a busy machine. A killed one is still replaced at
/// once, because its connections close.
pub(crate) const LONG_ELECTION_TIMEOUT: &str = "election-timeout=2secs";

/// Role that the tests reserve for.
pub(crate) const ROLE: &str = "ads";

static NEXT_PORT_BLOCK: AtomicU32 = AtomicU32::new(0);
/// The number of port blocks that stay reserved. There are fewer blocks than tests, so the oldest
/// reservation, whose test has long ended, is released.
const PORT_LOCKS_MAX: usize = 100;
/// Locks of the port blocks that this process has used most recently, oldest first.
static PORT_LOCKS: Mutex<Vec<PortLock>> = Mutex::new(Vec::new());

/// Reserves a free block of 40 ports and returns the first. The peer ports (+1,000) and `zk://`
/// ports (+2,000) are free too. Blocks are disjoint and below the Raft tests' ports. A lock
/// keeps the block reserved while its cluster is down.
pub(crate) fn free_port() -> u16 {
    for _ in 0..1000 {
        let block =
            (std::process::id() * 7 + NEXT_PORT_BLOCK.fetch_add(1, Ordering::Relaxed)) % 144;
        let port = u16::try_from(11_000 + block / 24 * 3_000 + block % 24 * 40).unwrap();
        let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
        let mut ports =
            (port..port + 20).chain(port + 1000..port + 1009).chain(port + 2000..port + 2009);
        if let Some(lock) = PortLock::acquire(port)
            && ports.all(is_free)
        {
            let mut locks = PORT_LOCKS.lock().unwrap();
            locks.push(lock);
            if locks.len() > PORT_LOCKS_MAX {
                locks.remove(0);
            }
            return port;
        }
    }
    panic!("no free block of ports");
}

/// Builds a `holdfast` command that inherits no `HOLDFAST_*` variables.
pub(crate) fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    without_holdfast_env(&mut command).args(arguments);
    command
}

/// Removes all `HOLDFAST_*` variables from a command's environment.
pub(crate) fn without_holdfast_env(command: &mut Command) -> &mut Command {
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("HOLDFAST_")) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs `holdfast` and waits for it to exit.
pub(crate) fn holdfast(arguments: &[&str]) -> Output {
    command(arguments).output().unwrap()
}

/// Panics with the program's stderr unless it succeeded.
pub(crate) fn assert_success(output: &Output) {
    assert!(output.status.success(), "{}", stderr_of(output));
}

/// Returns stderr as a string.
pub(crate) fn stderr_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// A running cluster.
pub(crate) struct DevCluster {
    folder: TempDir,
    pub(crate) port: u16,
    pub(crate) cluster: Cluster,
    pub(crate) client: Client,
}

impl DevCluster {
    /// Starts a cluster and waits until it serves requests.
    pub(crate) fn start(masters: u16, agents: u16) -> Self {
        Self::start_with(masters, agents, &[])
    }

    /// Starts three masters with [`LONG_ELECTION_TIMEOUT`].
    pub(crate) fn start_stable(agents: u16, extra_flags: &[&str]) -> Self {
        Self::start_with(
            3,
            agents,
            &[&["--master-flag", LONG_ELECTION_TIMEOUT], extra_flags].concat(),
        )
    }

    /// Like `start`, with extra flags for `holdfast dev`.
    pub(crate) fn start_with(masters: u16, agents: u16, extra_flags: &[&str]) -> Self {
        Self::start_with_env(&[], masters, agents, extra_flags)
    }

    /// Like `start_with`, with extra environment variables for all processes.
    pub(crate) fn start_with_env(
        environment: &[(&str, &str)],
        masters: u16,
        agents: u16,
        extra_flags: &[&str],
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let port = free_port();
        let dir = folder.path().join("cluster");
        let numbers = [masters, agents, port].map(|number| number.to_string());
        let base_flags = [
            "dev",
            "--detach",
            "--dir",
            dir.to_str().unwrap(),
            "--masters",
            &numbers[0],
            "--agents",
            &numbers[1],
            "--port",
            &numbers[2],
        ];
        // Tests use the log length to check that nothing was proposed. The audit log would add
        // entries for rejected requests, so it is off unless a test enables it.
        let sets_audit_log = extra_flags.iter().any(|flag| flag.contains("audit-trail-mb"));
        let audit_off: &[&str] =
            if sets_audit_log { &[] } else { &["--master-flag=audit-trail-mb=0"] };
        let mut dev = command(&[&base_flags[..], audit_off, extra_flags].concat());
        let output = dev.envs(environment.iter().copied()).output().unwrap();
        let cluster = Cluster::open(&dir);
        if !output.status.success() {
            panic!("dev: {}{}", stderr_of(&output), cluster.map(|c| logs(&c)).unwrap_or_default());
        }
        let cluster = cluster.unwrap();
        let client = Client::of_master(cluster.argv(Member::Master(0))).unwrap();
        Self { folder, port, cluster, client }
    }

    /// Restarts the cluster with `holdfast dev --detach` on the same directory.
    pub(crate) fn resume(&mut self) -> Output {
        let output = holdfast(&["dev", "--detach", "--dir", self.dir().to_str().unwrap()]);
        self.cluster = Cluster::open(&self.dir()).unwrap();
        output
    }

    pub(crate) fn dir(&self) -> PathBuf {
        self.folder.path().join("cluster")
    }

    pub(crate) fn work_dir(&self, agent: usize) -> &Path {
        Path::new(&self.cluster.layout().agents[agent].work_dir)
    }

    /// Returns the leader's index in the list of masters.
    pub(crate) async fn leader(&self) -> usize {
        observe::leader(&self.client, &self.cluster, DEADLINE).await.unwrap()
    }

    /// Returns the leader's address.
    pub(crate) async fn leader_address(&self) -> String {
        let leader = self.leader().await;
        self.cluster.masters()[leader].clone()
    }

    /// Returns an agent's entry in the leader's `/slaves`.
    pub(crate) async fn slave(&self, agent: usize) -> Value {
        let http = &self.cluster.layout().agents[agent].http;
        wait::until("the agent's entry", DEADLINE, async || {
            let slaves = self.client.get(&self.leader_address().await, "/slaves").await?;
            observe::slave(&slaves, http).cloned().ok_or_else(|| "not registered".to_owned())
        })
        .await
        .unwrap()
    }

    pub(crate) async fn agent_id(&self, agent: usize) -> String {
        self.slave(agent).await["id"].as_str().unwrap().to_owned()
    }

    /// Sends an operator call for an agent to the leader, and retries while the call is reported as
    /// not executed.
    pub(crate) async fn operate(&self, agent: usize, kind: &str, resources: &[Value]) -> Outcome {
        let call = operator_call(&self.agent_id(agent).await, kind, resources);
        wait::until("an outcome", DEADLINE, async || {
            let leader = self.leader_address().await;
            let query = "?wait=checkpointed&timeout=30s";
            match self.client.call_with(&leader, query, &call).await {
                Outcome::NotExecuted { leader } => Err(format!("leader is {leader:?}")),
                outcome => Ok(outcome),
            }
        })
        .await
        .unwrap()
    }

    /// Asserts that no process has logged an ERROR, apart from a stall: all tests share the host's
    /// disk and CPUs, and their speed must not decide a test.
    pub(crate) fn assert_no_errors(&self) {
        let logs = logs(&self.cluster);
        let stalls = ["the disk is not responding", "has stopped applying its log"];
        let is_error =
            |line: &&str| line.contains("ERROR") && !stalls.iter().any(|it| line.contains(it));
        let errors: Vec<&str> = logs.lines().filter(is_error).collect();
        assert!(errors.is_empty(), "{errors:#?}");
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", logs(&self.cluster));
        }
        let output = holdfast(&["dev", "stop", "--dir", self.dir().to_str().unwrap()]);
        if !output.status.success() && !std::thread::panicking() {
            panic!("dev stop: {}", stderr_of(&output));
        }
    }
}

/// Returns the logs of all processes in the cluster.
pub(super) fn logs(cluster: &Cluster) -> String {
    let log = |member: Member| {
        let bytes = std::fs::read(cluster.log(member)).unwrap_or_default();
        format!("--- {}\n{}", cluster.name(member), String::from_utf8_lossy(&bytes))
    };
    cluster.members().map(log).collect()
}

/// Builds a v1 operator call.
pub(crate) fn operator_call(agent_id: &str, kind: &str, resources: &[Value]) -> Value {
    chaos::drills::workload::operator_call(agent_id, kind, resources)
}

/// Builds a scalar resource that `ops` has reserved for [`ROLE`].
pub(crate) fn reserved(name: &str, amount: f64) -> Value {
    json!({
        "name": name,
        "type": "SCALAR",
        "scalar": {"value": amount},
        "reservations": [{"type": "DYNAMIC", "role": ROLE, "principal": "ops"}],
    })
}

/// Builds a volume that `ops` has created for [`ROLE`].
pub(crate) fn volume(id: &str, amount: f64) -> Value {
    let mut volume = reserved("disk", amount);
    volume["disk"] = json!({
        "persistence": {"id": id, "principal": "ops"},
        "volume": {"container_path": "data", "mode": "RW"},
    });
    volume
}
