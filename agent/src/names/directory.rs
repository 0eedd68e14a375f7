//! Holds the agent's zone, decides when a lookup must ask the leader, and stores each change.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hickory_server::proto::op::{Message, Query};
use parking_lot::{Mutex, RwLock};
use proto::holdfast::agent::NamesUpdate;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::hosts;
use super::zone::{Subject, Zone, host_names};
use crate::config::Address;

/// How long the lookup of an unknown name waits for the leader. Resolvers give up after 5 s.
const UNKNOWN_WAIT: Duration = Duration::from_secs(3);
/// How long the lookup of a known name waits for the leader, or for the disk.
const KNOWN_WAIT: Duration = Duration::from_millis(500);
/// How long an update waits for the addresses of new hosts.
const NEW_HOSTS_WAIT: Duration = Duration::from_secs(1);
/// The time between lookups of the agents' host names, and their time limit.
const HOSTS_INTERVAL: Duration = Duration::from_secs(10);
const STORE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// A service to ask the leader for, and the lookup that waits for the reply.
pub(super) type Question = (String, oneshot::Sender<()>);

/// The names that the agent knows.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    pub(super) zone: RwLock<Zone>,
    /// The queue of the stream to the leader. It is closed while there is no stream.
    pub(super) questions: Mutex<Option<mpsc::Sender<Question>>>,
    /// The number of calls of [`Self::invalidate`], and its value at the last check.
    invalidations: AtomicU64,
    checked: AtomicU64,
    /// The number of changes, and its value at the last attempt to store the zone.
    version: watch::Sender<u64>,
    stored: watch::Sender<u64>,
    masters: Vec<Address>,
}

impl Directory {
    /// Loads the stored names, and adds the jobs that maintain them.
    pub(super) fn open(file: PathBuf, masters: &[Address], jobs: &mut JoinSet<()>) -> Arc<Self> {
        let zone = RwLock::new(Zone::decode(&fs::read(&file).unwrap_or_default()));
        let directory = Arc::new(Self { zone, masters: masters.to_vec(), ..Self::default() });
        jobs.spawn(Arc::clone(&directory).store_changes(file));
        jobs.spawn(Arc::clone(&directory).refresh_hosts());
        directory
    }

    /// Makes the next lookup ask the leader. A launch can overtake the update of a name, and a
    /// moved instance that binds to its own name must not get its former address.
    pub(crate) fn invalidate(&self) {
        self.invalidations.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) async fn answer(&self, query: &Query, subject: &Subject) -> Message {
        let mut is_confirmed = false;
        if let Subject::Service(selection) = subject {
            let is_known = self.zone.read().has(selection);
            let invalidations = self.invalidations.load(Ordering::SeqCst);
            if !is_known || self.checked.load(Ordering::SeqCst) < invalidations {
                let limit = if is_known { KNOWN_WAIT } else { UNKNOWN_WAIT };
                is_confirmed = timeout(limit, self.ask(&selection.service)).await == Ok(Some(()));
                // Also after a failure, so that a silent leader delays known names only once.
                self.checked.fetch_max(invalidations, Ordering::SeqCst);
            }
            if !is_known {
                // A name that was answered once should survive a crash of the agent.
                let (version, mut stored) = (*self.version.borrow(), self.stored.subscribe());
                drop(timeout(KNOWN_WAIT, stored.wait_for(|it| *it >= version)).await);
            }
        }
        self.zone.read().answer(query, subject, is_confirmed)
    }

    /// Returns whether a service is known to exist.
    pub(super) async fn has_service(&self, service: &str) -> bool {
        let is_known = || self.zone.read().services.contains_key(service);
        if !is_known() {
            // Without an answer, the name is treated like any other outside the zone.
            let _reply = timeout(UNKNOWN_WAIT, self.ask(service)).await;
        }
        is_known()
    }

    async fn ask(&self, service: &str) -> Option<()> {
        let (reply, replied) = oneshot::channel();
        self.questions.lock().as_ref()?.try_send((service.to_owned(), reply)).ok()?;
        replied.await.ok()
    }

    pub(super) async fn apply(&self, update: NamesUpdate) {
        let is_known = |name: &String| self.zone.read().services.contains_key(name);
        if update.changed.is_empty() && !update.dropped.iter().any(is_known) {
            return;
        }
        let mut new = host_names(update.changed.iter().flat_map(|it| &it.instances));
        new.retain(|host| !self.zone.read().hosts.contains_key(host));
        let found = hosts::resolve(new, &self.masters, NEW_HOSTS_WAIT).await;
        let mut zone = self.zone.write();
        zone.hosts.extend(found);
        zone.apply(update);
        self.version.send_modify(|version| *version += 1);
    }

    /// Follows changes of the hosts' addresses. A host that cannot be resolved keeps its last ones.
    async fn refresh_hosts(self: Arc<Self>) {
        let used = |zone: &Zone| host_names(zone.services.values().flat_map(BTreeMap::values));
        loop {
            sleep(HOSTS_INTERVAL).await;
            let names = used(&self.zone.read());
            let found = hosts::resolve(names, &self.masters, HOSTS_INTERVAL).await;
            let mut zone = self.zone.write();
            let (before, names) = (zone.hosts.clone(), used(&zone));
            zone.hosts.extend(found);
            zone.hosts.retain(|name, _| names.contains(name));
            if zone.hosts != before {
                self.version.send_modify(|version| *version += 1);
            }
        }
    }

    async fn store_changes(self: Arc<Self>, file: PathBuf) {
        let (mut versions, mut written, mut is_failing) = (self.version.subscribe(), 0, false);
        while versions.wait_for(|version| *version > written).await.is_ok() {
            let version = *versions.borrow();
            let (bytes, path) = (self.zone.read().encode(), file.clone());
            let store = move || durable::write(path, bytes, 0o600);
            let Ok(result) = spawn_blocking(store).await else { return };
            if let Err(error) = &result {
                if !is_failing {
                    warn!(path = %file.display(), %error, "cannot store the names of services");
                }
                // Lookups need not wait for a disk that fails.
                self.stored.send_replace(u64::MAX);
                sleep(STORE_RETRY_DELAY).await;
            } else {
                written = version;
                self.stored.send_replace(version);
            }
            is_failing = result.is_err();
        }
    }
}
