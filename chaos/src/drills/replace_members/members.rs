//! Adds and removes masters as an operator would: with `--join` and `/api/v1/servers`.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::{Value, json};

use crate::client::{Outcome, wait};
use crate::cluster::{Cluster, MasterEntry, Member};
use crate::drills::workload::Workload;

/// Timeout of a change, including a new master's catch-up.
const DEADLINE: Duration = Duration::from_secs(60);

/// Distance of a master's peer port from its public one.
const PEER_OFFSET: u16 = 1000;
/// Distance of the port for `zk://` from the public one.
const ZK_OFFSET: u16 = 2000;

/// Flags that differ between masters.
const PER_MASTER_FLAGS: [&str; 8] =
    ["id", "listen", "peer-listen", "zk-listen", "peers", "join", "work-dir", "advertise"];

/// Allocates addresses for new masters and changes the membership.
#[derive(Debug)]
pub(super) struct Members {
    /// The host of all masters.
    host: String,
    /// Ports already in use.
    used_ports: BTreeSet<u16>,
}

impl Members {
    pub(super) fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let mut used_ports = BTreeSet::new();
        let mut host = String::new();
        for member in cluster.members() {
            for address in cluster.listen_addresses(member) {
                let (address_host, port) =
                    address.rsplit_once(':').context("an address without a port")?;
                address_host.clone_into(&mut host);
                used_ports.insert(port.parse()?);
            }
        }
        Ok(Self { host, used_ports })
    }

    /// Describes a new master, copying the shared flags of the existing ones.
    pub(super) fn entry(&mut self, cluster: &Cluster, id: u64) -> anyhow::Result<MasterEntry> {
        let [http, peer, zk] = self.ports()?.map(|port| self.address(port));
        let path = |name: &str| {
            let path = cluster.dir().join(name);
            path.to_str().map(str::to_owned).context("the directory name is not UTF-8")
        };
        let work_dir = path(&format!("master{id}"))?;
        let join = cluster.masters().join(",");
        let own_flags = [
            format!("--id={id}"),
            format!("--listen={http}"),
            format!("--peer-listen={peer}"),
            format!("--zk-listen={zk}"),
            format!("--work-dir={work_dir}"),
            format!("--join={}", join.split(',').next().unwrap_or_default()),
        ];
        let template = cluster.argv(Member::Master(0)).iter();
        let argv = template
            .filter(|argument| !is_per_master(argument))
            .cloned()
            .chain(own_flags)
            .collect();
        let log = path(&format!("master{id}.log"))?;
        Ok(MasterEntry { id, http, peer, pid: 0, work_dir, log, argv })
    }

    fn address(&self, port: u16) -> String {
        format!("{}:{port}", self.host)
    }

    /// Finds a free public port whose peer and ZooKeeper ports are also free.
    fn ports(&mut self) -> anyhow::Result<[u16; 3]> {
        let first = self.used_ports.first().copied().unwrap_or_default();
        let is_free = |port: u16| {
            !self.used_ports.contains(&port) && TcpListener::bind((&*self.host, port)).is_ok()
        };
        let mut blocks =
            (first..u16::MAX - ZK_OFFSET).map(|port| [port, port + PEER_OFFSET, port + ZK_OFFSET]);
        let ports = blocks.find(|ports| ports.iter().all(|port| is_free(*port)));
        let ports = ports.context("no three free ports")?;
        self.used_ports.extend(ports);
        Ok(ports)
    }

    /// Starts a master with `--join`.
    pub(super) fn start(
        &self,
        cluster: &mut Cluster,
        workload: &Workload,
        mut entry: MasterEntry,
    ) -> anyhow::Result<()> {
        // Join through a running master; the original ones may be gone.
        let alive = cluster
            .members()
            .find(|member| matches!(member, Member::Master(_)) && cluster.is_alive(*member));
        let Some(Member::Master(index)) = alive else { bail!("no master runs") };
        let credential = workload.client.login().map(|login| format!("{login}@"));
        let join = &cluster.layout().masters[index].http;
        entry.argv.retain(|argument| !argument.starts_with("--join="));
        entry.argv.push(format!("--join={}{join}", credential.unwrap_or_default()));
        std::fs::create_dir_all(Path::new(&entry.work_dir))?;
        let index = cluster.add_master(entry)?;
        cluster.start(Member::Master(index))
    }

    /// Starts a master and waits until it is a member.
    pub(super) async fn join(
        &self,
        cluster: &mut Cluster,
        workload: &Workload,
        entry: MasterEntry,
    ) -> anyhow::Result<()> {
        let id = entry.id;
        self.start(cluster, workload, entry)?;
        wait::until(&format!("master {id} is a member"), DEADLINE, async || {
            let members = members(workload).await?;
            let is_member = members.iter().any(|member| member["id"] == id);
            is_member.then_some(()).ok_or_else(|| format!("{members:?}"))
        })
        .await
    }

    /// Retries a membership change on all masters until the leader accepts it.
    pub(super) async fn change(
        &self,
        workload: &Workload,
        call: &str,
        body: &Value,
    ) -> anyhow::Result<()> {
        let path = format!("/api/v1/servers/{call}");
        wait::until(&format!("{call} {body}"), DEADLINE, async || {
            let mut errors = Vec::new();
            for address in &workload.masters {
                match workload.client.send(address, &path, body).await {
                    Outcome::Accepted => return Ok(()),
                    Outcome::NotExecuted { .. } => {}
                    other => errors.push(format!("{address}: {other:?}")),
                }
            }
            Err(errors.join("; "))
        })
        .await
    }

    /// Stops a removed master and deletes it from `cluster.json`.
    pub(super) async fn stop_and_forget(
        &self,
        cluster: &mut Cluster,
        id: u64,
    ) -> anyhow::Result<()> {
        let index = cluster.layout().masters.iter().position(|master| master.id == id);
        let index = index.with_context(|| format!("master {id} is not in the cluster's list"))?;
        cluster.stop_members(&[Member::Master(index)]).await?;
        cluster.remove_master(index)
    }

    /// Returns the voters' ids in ascending order.
    pub(super) async fn voters(&self, workload: &Workload) -> anyhow::Result<Vec<u64>> {
        let members =
            wait::until("the members", DEADLINE, async || members(workload).await).await?;
        let voters = members.iter().filter(|member| member["role"] == "voter");
        let mut voters: Vec<u64> = voters.filter_map(|member| member["id"].as_u64()).collect();
        voters.sort_unstable();
        Ok(voters)
    }
}

async fn members(workload: &Workload) -> Result<Vec<Value>, String> {
    let mut last = "no master".to_owned();
    for address in &workload.masters {
        match workload.client.get(address, "/api/v1/servers").await {
            Ok(members) => return Ok(members.as_array().cloned().unwrap_or_default()),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn is_per_master(argument: &str) -> bool {
    let name = argument.strip_prefix("--").and_then(|flag| flag.split('=').next());
    name.is_some_and(|name| PER_MASTER_FLAGS.contains(&name))
}

pub(super) fn promote(id: u64) -> Value {
    json!({"id": id})
}

pub(super) fn remove(id: u64) -> Value {
    json!({"id": id})
}

pub(super) fn replace(old: u64, new: &MasterEntry) -> Value {
    json!({"old": old, "new": new.id, "peer": new.peer})
}
