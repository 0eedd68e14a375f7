//! Derives the names of all services from the leader's state, while any agent follows them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use resources::containers::persistent::PersistentMap;
use resources::containers::trie::Trie;
use resources::types::id::AgentId;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::leader::types::confirmation::Lapse;
use crate::leader::{Consistency, Handle, Leadership, View};
use crate::services::names::{Endpoints, Names};
use crate::state::Task;
use crate::state::services::Lifecycle;

/// The time between checks for new log entries.
const INTERVAL: Duration = Duration::from_millis(100);
/// The shortest pause between two refreshes. One that computed for longer pauses as long.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// A disconnected agent's instances stay in their service's name for this long.
const SILENT_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of requests that share a refresh. Further ones wait.
const REQUESTS_MAX: usize = 4_096;

/// The instances of a service by index. An unchanged service keeps its allocation.
pub(super) type Instances = Arc<Endpoints>;

/// The names of all services.
#[derive(Debug, Clone, Default)]
pub(super) struct Catalog {
    pub(super) services: Trie<String, Instances>,
    /// The services of each agent's instances, and those in their `after`, with their counts.
    pub(super) needed: Trie<AgentId, PersistentMap<String, isize>>,
    /// Whether a restore of the masters is unfinished, so that agents may know more than they do.
    pub(super) is_restored: bool,
}

impl Catalog {
    /// Adds to the number of an agent's instances that need a service, or subtracts from it.
    pub(super) fn count_need(&mut self, agent_id: &AgentId, service: &str, change: isize) {
        let mut needed = self.needed.get(agent_id).cloned().unwrap_or_default();
        match needed.get(service).unwrap_or(&0) + change {
            0 => _ = needed.remove_mut(service),
            count => needed.insert_mut(service.to_owned(), count),
        }
        if needed.is_empty() {
            self.needed.remove(agent_id);
        } else {
            self.needed.insert(agent_id.clone(), needed);
        }
    }

    /// Replaces the instances of a service, whose `after` changes from the first to the second.
    fn replace(&mut self, name: &String, new: Option<Instances>, after: [&[String]; 2]) {
        let mut changes: BTreeMap<(&AgentId, &String), isize> = BTreeMap::new();
        let [before, now] =
            [self.services.get(name), new.as_ref()].map(|it| it.cloned().unwrap_or_default());
        let versions: Vec<_> = if after[0] == after[1] {
            now.writes_since(&before).collect()
        } else {
            let removed = before.values().map(|it| (Some(&**it), None));
            removed.chain(now.values().map(|it| (None, Some(&**it)))).collect()
        };
        for (old, new) in versions {
            for (endpoint, after, change) in [(old, after[0], -1), (new, after[1], 1)] {
                let Some(endpoint) = endpoint else { continue };
                for needed in after.iter().chain([name]) {
                    *changes.entry((&endpoint.agent_id, needed)).or_default() += change;
                }
            }
        }
        for ((agent_id, needed), change) in changes.into_iter().filter(|it| it.1 != 0) {
            self.count_need(agent_id, needed, change);
        }
        match new {
            Some(new) => self.services.insert(name.clone(), new),
            None => self.services.remove(name),
        }
    }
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
                published.send_if_modified(|it| {
                    let old = std::mem::replace(it, next);
                    old.as_ref().map(Arc::as_ptr) != it.as_ref().map(Arc::as_ptr)
                });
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
    /// The agents of instances that have no session, and since when.
    disconnected: BTreeMap<AgentId, Instant>,
    /// The view and the silent agents that `catalog` reflects.
    view: Option<View>,
    silent: BTreeSet<AgentId>,
    names: BTreeMap<String, Names>,
    catalog: Arc<Catalog>,
}

impl Builder {
    fn refresh(&mut self, view: &View, now: Instant) -> Arc<Catalog> {
        let absent = self.catalog.needed.keys().filter(|id| !view.is_connected(id));
        let since = |id: &AgentId| (id.clone(), self.disconnected.get(id).copied().unwrap_or(now));
        self.disconnected = absent.map(since).collect();
        let silent = self.disconnected.iter().filter(|(_, since)| now - **since >= SILENT_AFTER);
        let silent: BTreeSet<AgentId> = silent.map(|(id, _)| id.clone()).collect();
        let (state, seen) = (&view.state, self.view.replace(view.clone()));
        let earlier = seen.as_ref().map(|it| &**it.state);
        let mut changed = state.services_changed_since(earlier);
        let sessions = seen.iter().flat_map(|seen| view.sessions_changed_since(seen));
        let agents = silent.symmetric_difference(&self.silent).chain(sessions);
        agents.for_each(|id| changed.add_agent(state, id));
        // A new leader or session changes no name.
        let is_recent = |task: &Task| {
            !silent.contains(&task.agent_id)
                && view.lapse(task).is_none_or(|it| it == Lapse::Awaited)
        };
        let is_confirmed =
            |task: &Task| view.is_connected(&task.agent_id) && view.lapse(task).is_none();
        for (name, scope) in changed.0 {
            let service = state.service(&name).filter(|it| it.lifecycle != Lifecycle::Deleted);
            let mut names = self.names.remove(&name).unwrap_or_default();
            let new = service.map(|it| {
                names.refresh(state, it, scope, &is_confirmed, &is_recent);
                Arc::new(names.endpoints.clone())
            });
            self.names.extend(service.map(|_| (name.clone(), names)));
            let is_same = match (self.catalog.services.get(&name), &new) {
                (Some(old), Some(new)) => new.writes_since(old).next().is_none(),
                (old, new) => old.is_none() && new.is_none(),
            };
            let versions = [earlier.and_then(|it| it.service(&name)), service];
            let after = versions.map(|it| it.map_or(&[][..], |it| &it.definition.after));
            // Only a new allocation wakes the streams.
            if !is_same || after[0] != after[1] {
                Arc::make_mut(&mut self.catalog).replace(&name, new, after);
            }
        }
        if self.catalog.is_restored != state.is_restore_open() {
            Arc::make_mut(&mut self.catalog).is_restored = state.is_restore_open();
        }
        self.silent = silent;
        Arc::clone(&self.catalog)
    }
}
