//! Derives the names of all services from the leader's state, while any agent follows them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use resources::types::id::{AgentId, LogIndex};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::leader::{Consistency, Handle, Leadership, View};
use crate::services::names::{Endpoint, endpoints};
use crate::state::services::Lifecycle;
use crate::state::services::holdings::Holdings;

/// The time between checks for new log entries.
const INTERVAL: Duration = Duration::from_millis(100);
/// The shortest pause between two refreshes. One that computed for longer pauses as long.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// A disconnected agent's instances stay in their service's name for this long.
const SILENT_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of requests that share a refresh. Further ones wait.
const REQUESTS_MAX: usize = 4_096;

/// The instances of a service by index. An unchanged service keeps its allocation.
pub(super) type Instances = Arc<BTreeMap<u32, Endpoint>>;

/// The names of all services.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Catalog {
    pub(super) services: BTreeMap<String, Instances>,
    /// The services of each agent's instances, and those in their `after`.
    pub(super) needed: BTreeMap<AgentId, BTreeSet<String>>,
    /// Whether a restore of the masters is unfinished, so that agents may know more than they do.
    pub(super) is_restored: bool,
}

/// A handle to the task that refreshes the catalog. The task ends with the last handle.
#[derive(Clone)]
pub(super) struct Feed {
    /// `None` while this master does not lead.
    pub(super) catalog: watch::Receiver<Option<Arc<Catalog>>>,
    requests: mpsc::Sender<oneshot::Sender<()>>,
}

impl Feed {
    pub(super) fn start(handle: Handle) -> Self {
        let (published, catalog) = watch::channel(None);
        let (requests, mut received) = mpsc::channel(REQUESTS_MAX);
        tokio::spawn(async move {
            let (mut builder, mut waiting) =
                (Builder::default(), Vec::<oneshot::Sender<()>>::new());
            while timeout(INTERVAL, received.recv_many(&mut waiting, REQUESTS_MAX)).await != Ok(0) {
                let started = Instant::now();
                // One receiver belongs to the service, and the others to streams.
                let is_wanted = published.receiver_count() > 1
                    && matches!(handle.leadership(), Leadership::Leading { .. });
                let view =
                    if is_wanted { handle.view(Consistency::Stale).await.ok() } else { None };
                let next = view.map(|view| builder.refresh(&view, started));
                if next.is_none() {
                    builder = Builder::default();
                }
                published.send_if_modified(|it| std::mem::replace(it, next) != *it);
                waiting.drain(..).for_each(|reply| _ = reply.send(()));
                sleep(started.elapsed().max(PAUSE_MIN)).await;
            }
        });
        Self { catalog, requests }
    }

    /// Waits until the catalog reflects all entries that are applied now.
    pub(super) async fn refresh(&self) -> Option<()> {
        let (reply, refreshed) = oneshot::channel();
        self.requests.send(reply).await.ok()?;
        refreshed.await.ok()
    }
}

#[derive(Default)]
struct Builder {
    holdings: Holdings,
    /// The agents of instances that have no session, and since when.
    disconnected: BTreeMap<AgentId, Instant>,
    /// The log position and the silent agents that `catalog` reflects.
    inputs: (LogIndex, BTreeSet<AgentId>),
    catalog: Arc<Catalog>,
}

impl Builder {
    fn refresh(&mut self, view: &View, now: Instant) -> Arc<Catalog> {
        let absent = self.catalog.needed.keys().filter(|id| !view.is_connected(id));
        let since = |id: &AgentId| (id.clone(), self.disconnected.get(id).copied().unwrap_or(now));
        self.disconnected = absent.map(since).collect();
        let silent = self.disconnected.iter().filter(|(_, since)| now - **since >= SILENT_AFTER);
        let inputs = (view.applied, silent.map(|(id, _)| id.clone()).collect());
        if self.inputs != inputs {
            self.inputs = inputs;
            self.catalog = Arc::new(self.build(view));
        }
        Arc::clone(&self.catalog)
    }

    fn build(&mut self, view: &View) -> Catalog {
        let mut catalog =
            Catalog { is_restored: view.state.is_restore_open(), ..Catalog::default() };
        if view.state.services().next().is_some() {
            self.holdings.refresh(&view.state);
        }
        for service in view.state.services().filter(|it| it.lifecycle != Lifecycle::Deleted) {
            let (name, after) = (&service.definition.name, &service.definition.after);
            let found =
                endpoints(&view.state, &self.holdings, service, &|id| self.inputs.1.contains(id));
            for endpoint in found.values() {
                let needed = catalog.needed.entry(endpoint.agent_id.clone()).or_default();
                needed.extend(after.iter().chain([name]).cloned());
            }
            let same = self.catalog.services.get(name).filter(|it| ***it == found).cloned();
            catalog.services.insert(name.clone(), same.unwrap_or_else(|| Arc::new(found)));
        }
        catalog
    }
}
