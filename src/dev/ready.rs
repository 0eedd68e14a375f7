//! Waits through the public API until a new cluster is ready, and lists its processes.

use std::fs;
use std::path::Path;
use std::time::Duration;

use chaos::client::{Client, trusted_file};
use chaos::cluster::{Cluster, Member};
use schema::mesos::{Slave, Slaves};

use super::refused;
use crate::cli::output::table;
use crate::exit::Failure;

/// Startup timeout; elections and registrations usually take a second or two.
const DEADLINE: Duration = Duration::from_secs(60);

/// A cluster that serves.
pub(super) struct Ready {
    /// Index of the leader in the list of masters.
    leader: usize,
    /// The leader's `/slaves`.
    slaves: Slaves,
}

/// The result of polling the cluster.
enum Startup {
    Ready(Ready),
    Dead(Member),
}

/// Waits for a leader and for all agents to register. Fails at once, with the last log line, if a
/// process in `started` exits.
pub(super) async fn wait(cluster: &Cluster, started: &[Member]) -> Result<Ready, Failure> {
    let client = match cluster.members().next() {
        Some(first @ Member::Master(_)) => Client::of_master(cluster.argv(first)),
        _ => Client::new(None),
    };
    let client = client.map_err(|error| refused(&format!("{error:#}")))?;
    let startup = chaos::client::wait::until("the cluster serves", DEADLINE, async || {
        if let Some(dead) = started.iter().find(|member| !cluster.is_alive(**member)) {
            return Ok(Startup::Dead(*dead));
        }
        probe(&client, cluster).await.map(Startup::Ready)
    });
    match startup.await.map_err(|error| refused(&format!("{error:#}")))? {
        Startup::Ready(ready) => Ok(ready),
        Startup::Dead(member) => Err(Failure::Refused(format!(
            "dev: {} has ended: {} (log: {})",
            cluster.name(member),
            last_line(cluster.log(member)),
            cluster.log(member).display()
        ))),
    }
}

async fn probe(client: &Client, cluster: &Cluster) -> Result<Ready, String> {
    let mut last_error = String::new();
    for (leader, master) in cluster.layout().masters.iter().enumerate() {
        match client.get(&master.http, Slaves::PATH).await {
            Ok(slaves) => {
                let slaves = serde_json::from_value(slaves).map_err(|error| error.to_string())?;
                let absent =
                    cluster.layout().agents.iter().find(|it| active(&slaves, &it.http).is_none());
                return match absent {
                    Some(agent) => Err(format!("{} is not registered", agent.name)),
                    None => Ok(Ready { leader, slaves }),
                };
            }
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Returns the active agent at an address.
fn active<'a>(all: &'a Slaves, address: &str) -> Option<&'a Slave> {
    let suffix = format!("@{address}");
    all.slaves.iter().map(|it| &it.value).find(|it| it.active && it.pid.ends_with(&suffix))
}

fn last_line(log: &Path) -> String {
    let bytes = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    text.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no log").to_owned()
}

/// The table of processes and three lines to try next.
pub(super) fn describe(cluster: &Cluster, ready: &Ready) -> String {
    let layout = cluster.layout();
    let mut rows = Vec::new();
    for (index, master) in layout.masters.iter().enumerate() {
        let role = if index == ready.leader { "leader" } else { "follower" };
        let pid = master.pid.to_string();
        rows.push([
            master.id.to_string(),
            role.into(),
            master.http.clone(),
            pid,
            master.log.clone(),
        ]);
    }
    for agent in &layout.agents {
        let id = active(&ready.slaves, &agent.http).map_or(&agent.name, |entry| &entry.id);
        let pid = agent.pid.to_string();
        rows.push([id.to_owned(), "agent".into(), agent.http.clone(), pid, agent.log.clone()]);
    }
    let table = table::render(&["ID", "ROLE", "ADDRESS", "PID", "LOG"], &rows);
    let argv = cluster.argv(Member::Master(0));
    let program = argv.first().map_or("holdfast", String::as_str);
    let (tls_flag, curl) = match trusted_file(argv) {
        None => (String::new(), "curl -s http".to_owned()),
        Some(ca) => (format!(" --tls-ca {ca}"), format!("curl -s --cacert {ca} https")),
    };
    let scheme = if tls_flag.is_empty() { "http" } else { "https" };
    format!(
        "{table}\n\
         Web UI: {scheme}://{}/ui/\n\n\
         Try next:\n  \
         {program} --master {}{tls_flag} status\n  \
         {curl}://{}/slaves\n  \
         {program} drill leader-kill --dir {}\n",
        layout.masters[0].http,
        cluster.masters().join(","),
        layout.masters[ready.leader].http,
        cluster.dir().display(),
    )
}
