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
const PAUSE: Duration = Duration::from_millis(100);

/// A background task that polls until it is dropped.
#[derive(Debug)]
pub struct Monitor(JoinHandle<()>);

/// The observed state of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    Runs,
    StandsStill,
    IsDown,
}

impl Found {
    const fn fault(self) -> Option<&'static str> {
        match self {
            Self::Runs => None,
            Self::StandsStill => Some("stopped"),
            Self::IsDown => Some("killed"),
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
    let mut known: BTreeMap<String, (u32, Found)> = BTreeMap::new();
    loop {
        // Reload each time, because drills restart processes and replace masters.
        if let Ok(cluster) = Cluster::open(&dir) {
            for member in cluster.members() {
                let (name, pid) = (cluster.name(member), cluster.pid(member));
                let found = find(&cluster, member);
                let before = known.insert(name.clone(), (pid, found));
                note(&record, &name, before, (pid, found));
            }
            ask(&cluster, &client, &record).await;
        }
        wait::some(PAUSE).await;
    }
}

fn find(cluster: &Cluster, member: Member) -> Found {
    match cluster.is_alive(member) {
        false => Found::IsDown,
        true if process::is_stopped(cluster.pid(member)) => Found::StandsStill,
        true => Found::Runs,
    }
}

fn note(record: &Record, name: &str, before: Option<(u32, Found)>, now: (u32, Found)) {
    let before = before.unwrap_or((now.0, Found::Runs));
    if let Some(fault) = before.1.fault().filter(|_| before.1 != now.1) {
        record.mends(name, fault);
    }
    if let Some(fault) = now.1.fault().filter(|_| before.1 != now.1) {
        record.breaks(name, fault);
    }
    // The process died and restarted between two polls.
    if before.0 != now.0 && before.1 == Found::Runs && now.1 == Found::Runs {
        record.breaks(name, "killed");
        record.mends(name, "killed");
    }
}

/// Queries all masters concurrently and checks that no term has two leaders.
async fn ask(cluster: &Cluster, client: &Client, record: &Record) {
    let mut looks = tokio::task::JoinSet::new();
    for address in cluster.masters() {
        let client = client.clone();
        looks.spawn(async move { client.get(&address, "/api/v1/server").await });
    }
    while let Some(look) = looks.join_next().await {
        let Ok(Ok(server)) = look else { continue };
        let (Some(id), Some(term)) = (server["id"].as_u64(), server["term"].as_u64()) else {
            continue;
        };
        if server["role"] == "leader" {
            let other = record.leads(id, term);
            let other = other.map(|other| format!("masters {other} and {id} led term {term}"));
            record.checked(Invariant::OneLeader, 1, other.as_slice());
        }
    }
}
