//! Watches a cluster during drills and records which processes are dead or paused and which master
//! leads. It uses only `/proc` and the public API, so it works for every drill.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::task::JoinHandle;

use crate::client::{Client, wait};
use crate::cluster::{Cluster, Member, process};
use crate::report::record::Record;
use crate::report::record::invariant::Invariant;

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A background task that polls until it is dropped.
#[derive(Debug)]
pub struct Monitor(JoinHandle<()>);

/// The observed state of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProcessState {
    Running,
    Stopped,
    Dead,
}

impl ProcessState {
    const fn fault(self) -> Option<&'static str> {
        match self {
            Self::Running => None,
            Self::Stopped => Some("stopped"),
            Self::Dead => Some("killed"),
        }
    }
}

impl Monitor {
    /// Starts watching the cluster in `dir`. `client` should have a short timeout.
    #[must_use]
    pub fn start(dir: &Path, client: Client, record: Record) -> Self {
        Self(tokio::spawn(watch(dir.to_owned(), client, record)))
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn watch(dir: PathBuf, client: Client, record: Record) {
    let mut known: BTreeMap<String, (u32, ProcessState)> = BTreeMap::new();
    loop {
        // Reload each time, because drills restart processes and replace masters.
        if let Ok(cluster) = Cluster::open(&dir) {
            for member in cluster.members() {
                let (name, pid) = (cluster.name(member), cluster.pid(member));
                let found = process_state(&cluster, member);
                let before = known.insert(name.clone(), (pid, found));
                record_change(&record, &name, before, (pid, found));
            }
            poll_leaders(&cluster, &client, &record).await;
        }
        wait::sleep(POLL_INTERVAL).await;
    }
}

fn process_state(cluster: &Cluster, member: Member) -> ProcessState {
    match cluster.is_alive(member) {
        false => ProcessState::Dead,
        true if process::is_stopped(cluster.pid(member)) => ProcessState::Stopped,
        true => ProcessState::Running,
    }
}

fn record_change(
    record: &Record,
    name: &str,
    before: Option<(u32, ProcessState)>,
    now: (u32, ProcessState),
) {
    let before = before.unwrap_or((now.0, ProcessState::Running));
    if let Some(fault) = before.1.fault().filter(|_| before.1 != now.1) {
        record.fault_ended(name, fault);
    }
    if let Some(fault) = now.1.fault().filter(|_| before.1 != now.1) {
        record.fault_started(name, fault);
    }
    // The process died and restarted between two polls.
    if before.0 != now.0 && before.1 == ProcessState::Running && now.1 == ProcessState::Running {
        record.fault_started(name, "killed");
        record.fault_ended(name, "killed");
    }
}

/// Queries all masters concurrently and checks that no term has two leaders.
async fn poll_leaders(cluster: &Cluster, client: &Client, record: &Record) {
    let mut queries = tokio::task::JoinSet::new();
    for address in cluster.masters() {
        let client = client.clone();
        queries.spawn(async move { client.get(&address, "/api/v1/server").await });
    }
    while let Some(query) = queries.join_next().await {
        let Ok(Ok(server)) = query else { continue };
        let (Some(id), Some(term)) = (server["id"].as_u64(), server["term"].as_u64()) else {
            continue;
        };
        if server["role"] == "leader" {
            let other = record.observe_leader(id, term);
            let other = other.map(|other| format!("masters {other} and {id} led term {term}"));
            record.record_checks(Invariant::OneLeader, 1, other.as_slice());
        }
    }
}
