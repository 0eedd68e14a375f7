//! Runs a cluster from `holdfast init`, so with TLS and ACLs, in which every master and agent has
//! its own network namespace and address. A bridge without a route out joins them. They share the
//! file system.

use std::fs::{self, Permissions};
use std::net::UdpSocket;
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use chaos::cluster::namespace::Namespace;
use chaos::cluster::process::Signal;
use chaos::cluster::{AgentEntry, Cluster, Layout, MasterEntry, Member};
use serde_json::Value;
use tempfile::TempDir;

use super::harness::{DEADLINE, assert_success, holdfast, logs, stderr_of, without_holdfast_env};
use crate::support::wait;

const PROGRAM: &str = env!("CARGO_BIN_EXE_holdfast");
const MASTERS: usize = 3;
const RESOURCES: &str = "cpus:4;mem:4096;disk:8192;ports:[31000-32000]";
/// The address of the operator's host.
pub(crate) const OPERATOR: &str = "192.0.2.254";

/// A running cluster of three masters and some agents on separate hosts.
pub(crate) struct Hosts {
    cluster: Cluster,
    /// The operator's host, which also holds the bridge.
    operator: Namespace,
    /// In the order of `Cluster::members`.
    namespaces: Vec<Namespace>,
    folder: TempDir,
}

/// Returns the address of a process's host, which is also an agent's hostname.
fn address(member: Member) -> String {
    match member {
        Member::Master(index) => format!("192.0.2.{}", index + 1),
        Member::Agent(index) => format!("192.0.2.{}", index + 11),
    }
}

/// Runs `holdfast init`, and lists the processes that use its files.
fn init(dir: &str, agents: usize) -> Layout {
    let masters: Vec<_> = (0..MASTERS).map(Member::Master).map(address).collect();
    let agents: Vec<_> = (0..agents).map(Member::Agent).map(address).collect();
    let hosts = ["--masters", &masters.join(","), "--agents", &agents.join(",")];
    assert_success(&holdfast(&[&["init", "--in-place", "--out", dir], &hosts[..]].concat()));
    let argv = |kind: &str, host: &str| {
        vec![
            PROGRAM.to_owned(),
            kind.to_owned(),
            format!("--config={dir}/hosts/{host}/{kind}.toml"),
        ]
    };
    let masters = (1..).zip(&masters).map(|(id, host)| MasterEntry {
        id,
        http: format!("{host}:5050"),
        peer: format!("{host}:6050"),
        pid: 0,
        work_dir: format!("{dir}/data/{host}/master"),
        log: format!("{dir}/{host}.log"),
        argv: argv("master", host),
    });
    let agents = agents.iter().map(|host| AgentEntry {
        name: host.clone(),
        http: format!("{host}:5051"),
        pid: 0,
        work_dir: format!("{dir}/data/{host}/agent"),
        log: format!("{dir}/{host}.log"),
        argv: [argv("agent", host), vec![format!("--resources={RESOURCES}")]].concat(),
    });
    Layout { masters: masters.collect(), agents: agents.collect() }
}

impl Hosts {
    /// Starts a cluster and waits for its agents.
    pub(crate) async fn start(agents: usize) -> Self {
        Self::start_with(agents, &[]).await
    }

    /// Like `start`, with these flags and values for the agents.
    pub(crate) async fn start_with(agents: usize, flags: &[(&str, &str)]) -> Self {
        test_support::require::root();
        // A bridge without a MAC address of its own changes it when a host joins.
        let bridge = format!(
            "ip link add br0 up address 02:00:00:00:00:01 type bridge; \
             ip addr add {OPERATOR}/24 dev br0"
        );
        let operator = Namespace::with_own_network()
            .and_then(|it| it.run("sh", &["-ec", &bridge]).map(|()| it))
            .expect("this test needs network namespaces and a bridge");
        let folder = tempfile::tempdir().unwrap();
        // Tasks may run as another user.
        fs::set_permissions(&folder, Permissions::from_mode(0o755)).unwrap();
        let dir = folder.path().join("cluster");
        let cluster = Cluster::new(dir.clone(), init(dir.to_str().unwrap(), agents));
        let mut hosts = Self { cluster, operator, namespaces: Vec::new(), folder };
        for member in hosts.cluster.members() {
            for (name, value) in flags.iter().filter(|_| matches!(member, Member::Agent(_))) {
                hosts.cluster.set_flag(member, name, value);
            }
            hosts.boot(member);
        }
        hosts.until("agent list", |all| all[agents - 1]["active"] == true).await;
        hosts
    }

    fn boot(&mut self, member: Member) {
        let host = Namespace::with_own_network().unwrap();
        let (pid, address) = (host.pid(), address(member));
        let outside =
            format!("ip link add v{pid} up master br0 type veth peer name eth0 netns {pid}");
        self.operator.run("sh", &["-ec", &outside]).unwrap();
        let inside = format!("ip addr add {address}/24 dev eth0; ip link set eth0 up");
        host.run("sh", &["-ec", &inside]).unwrap();
        self.cluster.start_under(member, &host.wrapper()).unwrap();
        self.namespaces.push(host);
    }

    /// Returns the path of a file in the directory where the operator's commands run.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Builds a command that runs on the operator's host.
    pub(crate) fn program(&self, program: &str) -> Command {
        let wrapper = self.operator.wrapper();
        let mut command = Command::new(&wrapper[0]);
        without_holdfast_env(&mut command)
            .args(&wrapper[1..])
            .arg(program)
            .current_dir(&self.folder);
        command
    }

    /// Builds a `holdfast` command with the operator's credential.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = self.program(PROGRAM);
        command.env("HOLDFAST_MASTER", self.cluster.masters().join(","));
        command.env("HOLDFAST_CREDENTIAL", "cluster/clients/operator.json");
        command.env("HOLDFAST_TLS_CA", "cluster/clients/ca.pem");
        command.args(line.split_whitespace());
        command
    }

    /// Runs a `holdfast` command that must succeed, and returns its output.
    pub(crate) fn text(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{line}: {text}{}", stderr_of(&output));
        text
    }

    /// Repeats a `holdfast` command until its JSON output meets a condition, and returns that.
    pub(crate) async fn until(&self, line: &str, is_met: impl Fn(&Value) -> bool) -> Value {
        let probe = async || {
            let output = self.command(line).arg("--output=json").output().unwrap();
            match serde_json::from_slice::<Value>(&output.stdout) {
                Ok(found) if is_met(&found) => Ok(found),
                found => Err(format!("{} {}", found.unwrap_or_default(), stderr_of(&output))),
            }
        };
        wait::until(line, 2 * DEADLINE, probe).await.unwrap()
    }

    /// Kills all masters and agents. Tasks keep running.
    pub(crate) async fn kill_all(&self) {
        let members: Vec<_> = self.cluster.members().collect();
        self.cluster.terminate(&members, &[Signal::KILL]).await.unwrap();
    }

    /// Starts the killed processes that `is_selected` accepts.
    pub(crate) fn start_again(&mut self, is_selected: impl Fn(Member) -> bool) {
        for (member, host) in self.cluster.members().zip(&self.namespaces) {
            if is_selected(member) {
                self.cluster.start_under(member, &host.wrapper()).unwrap();
            }
        }
    }

    /// Binds a UDP socket on the operator's host.
    pub(crate) fn udp_socket(&self, port: u16) -> UdpSocket {
        let network = fs::File::open(format!("/proc/{}/ns/net", self.operator.pid())).unwrap();
        let bind = move || {
            rustix::thread::move_into_link_name_space(network.as_fd(), None).unwrap();
            UdpSocket::bind((OPERATOR, port)).unwrap()
        };
        std::thread::spawn(bind).join().unwrap()
    }

    /// Kills the leader, and starts it again once another master leads.
    pub(crate) async fn kill_leader(&mut self) {
        let leader = |all: &Value| all.as_array()?.iter().position(|it| it["leader"] == true);
        let old = leader(&self.until("server list", |all| leader(all).is_some()).await).unwrap();
        self.cluster.terminate(&[Member::Master(old)], &[Signal::KILL]).await.unwrap();
        self.until("server list", |all| leader(all).is_some_and(|new| new != old)).await;
        self.cluster.start_under(Member::Master(old), &self.namespaces[old].wrapper()).unwrap();
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        let output = self.program(PROGRAM).args(["dev", "stop", "--dir=cluster"]).output().unwrap();
        // If `dev stop` fails at an agent, it leaves the masters running.
        for member in self.cluster.members() {
            let _killed = self.cluster.signal(member, Signal::KILL);
        }
        if std::thread::panicking() {
            eprintln!("{}{}", logs(&self.cluster), stderr_of(&output));
        } else {
            assert_success(&output);
        }
    }
}
