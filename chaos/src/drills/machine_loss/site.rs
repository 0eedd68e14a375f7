//! The drill's own two agents and its S3 server. Each has a loopback address to itself, on which it
//! can use the same port numbers as the cluster does on 127.0.0.1.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::Context as _;
use client::schema::{Empty, routes};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::client::wait;
use crate::cluster::process::{self, Signal};
use crate::cluster::{AgentEntry, Member, disk};
use crate::drills::fixture::{DEADLINE, Fixture};

/// The S3 server's only access key.
pub(super) const ACCESS_KEY: &str = "drill";

/// An agent that the drill may wipe.
pub(super) struct Machine {
    /// Its position among the cluster's agents.
    pub(super) index: usize,
    /// Its id, which changes when it is wiped.
    pub(super) id: String,
    /// The address of its DNS server.
    pub(super) dns: SocketAddr,
}

/// The processes that the drill adds to the cluster.
pub(super) struct Site {
    pub(super) machines: Vec<Machine>,
    /// The database's port on every machine.
    pub(super) port: u16,
    pub(super) s3: SocketAddr,
    pub(super) secret_key: String,
    server: Option<Child>,
}

const fn address(host: u8, port: u16) -> SocketAddr {
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(127, 0, 45, host)), port)
}

fn port_of(address: &str) -> anyhow::Result<u16> {
    Ok(address.parse::<SocketAddr>()?.port())
}

fn s3_dir(fixture: &Fixture) -> PathBuf {
    fixture.cluster.dir().join("drill-s3")
}

impl Site {
    pub(super) fn new(fixture: &Fixture) -> anyhow::Result<Self> {
        let port = port_of(&fixture.cluster.layout().masters[0].peer)?;
        let secret_key = format!("{:032x}", rand::random::<u128>());
        Ok(Self { machines: Vec::new(), port, s3: address(1, port), secret_key, server: None })
    }

    pub(super) async fn start(&mut self, fixture: &mut Fixture) -> anyhow::Result<()> {
        let dir = s3_dir(fixture);
        disk::remove(&dir)?;
        fs::create_dir_all(dir.join("backups"))?;
        let mut command = Command::new("rclone");
        command.args(["serve", "s3", "--config=", "--addr", &self.s3.to_string()]).arg(&dir);
        command.arg(format!("--auth-key={ACCESS_KEY},{}", self.secret_key)).kill_on_drop(true);
        command.stdin(Stdio::null()).stderr(File::create(dir.with_extension("log"))?);
        self.server = Some(command.spawn().context("rclone cannot be started")?);
        for host in [2, 3] {
            let machine = self.add_machine(fixture, host)?;
            self.machines.push(machine);
        }
        for machine in &mut self.machines {
            machine.install(fixture).await?;
        }
        let connect = async || TcpStream::connect(self.s3).await.map_err(|error| error.to_string());
        wait::until("the S3 server listens", DEADLINE, connect).await.map(drop)
    }

    /// Adds an agent with the flags of the first one.
    fn add_machine(&self, fixture: &mut Fixture, host: u8) -> anyhow::Result<Machine> {
        let layout = fixture.cluster.layout();
        let http = address(host, port_of(&layout.agents[0].http)?).to_string();
        let dns = address(host, port_of(&layout.masters[0].http)?);
        let name = format!("drill-agent{}", host - 1);
        let work_dir = fixture.cluster.dir().join(&name).display().to_string();
        let (log, argv) = (format!("{work_dir}.log"), layout.agents[0].argv.clone());
        let flags = [
            ("listen", http.clone()),
            ("dns-listen", dns.to_string()),
            ("work-dir", work_dir.clone()),
            ("external-log-file", log.clone()),
            // Cgroups would outlast the wipe, since this machine keeps running.
            ("isolation", "posix/cpu,posix/mem".to_owned()),
            ("attributes", "drill:machine-loss".to_owned()),
            ("resources", format!("cpus:1;mem:512;disk:512;ports:[{0}-{0}]", self.port)),
        ];
        let entry = AgentEntry { name, http, pid: 0, work_dir, log, argv };
        let index = fixture.cluster.add_agent(entry)?;
        for (name, value) in flags {
            fixture.cluster.set_flag(Member::Agent(index), name, &value);
        }
        Ok(Machine { index, id: String::new(), dns })
    }

    pub(super) async fn remove(&mut self, fixture: &mut Fixture) -> anyhow::Result<()> {
        while let Some(machine) = self.machines.pop() {
            machine.wipe(fixture).await?;
            fixture.cluster.remove_last_agent()?;
            if !machine.id.is_empty() {
                machine.mark_gone(fixture).await?;
            }
        }
        if let Some(mut server) = self.server.take() {
            server.kill().await?;
        }
        disk::remove(&s3_dir(fixture))?;
        Ok(())
    }
}

impl Machine {
    /// Starts the agent on an empty work directory.
    pub(super) async fn install(&mut self, fixture: &mut Fixture) -> anyhow::Result<()> {
        fs::create_dir_all(fixture.work_dir(self.index))?;
        fixture.start(Member::Agent(self.index))?;
        let is_new = |entry: &serde_json::Value| entry["connected"] == true;
        let entry = fixture.wait_for_agent(self.index, "the agent joins", DEADLINE, is_new).await?;
        self.id = entry["id"].as_str().context("an agent without id")?.to_owned();
        Ok(())
    }

    /// Kills the agent with all its processes, and deletes its work directory.
    pub(super) async fn wipe(&self, fixture: &Fixture) -> anyhow::Result<()> {
        fixture.cluster.terminate(&[Member::Agent(self.index)], &[Signal::KILL]).await?;
        let Ok(work_dir) = fs::canonicalize(fixture.work_dir(self.index)) else { return Ok(()) };
        process::kill_all_in(&work_dir, DEADLINE).await?;
        disk::remove(&work_dir)?;
        Ok(())
    }

    pub(super) async fn mark_gone(&self, fixture: &Fixture) -> anyhow::Result<()> {
        let agent = json!({"agent_id": {"value": self.id}});
        let call = json!({"type": "MARK_AGENT_GONE", "mark_agent_gone": agent});
        fixture.api()?.call(routes::mesos_call::<Empty>(&call)).send().await?;
        Ok(())
    }
}
