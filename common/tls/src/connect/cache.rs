//! Keeps the last good addresses of each name. A lookup runs on a detached thread, so no timeout
//! cancels it and no runtime waits for it at exit. Each name has at most one at a time.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

/// Maximum number of simultaneous lookups.
const LOOKUPS_MAX: usize = 512;
/// With this many running, a name that has addresses is not refreshed.
const REFRESHES_MAX: usize = 64;
/// Maximum number of addresses of one name.
const ADDRESSES_MAX: usize = 32;
/// The longest wait for a name's first lookup.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// An older result is used only if a new lookup takes longer than `GRACE`.
const TRUSTED_AGE: Duration = Duration::from_secs(30);
const GRACE: Duration = Duration::from_millis(25);
/// A lookup that takes this long is logged.
const SLOW: Duration = Duration::from_secs(1);
/// Minimum time between warnings, because a faulty name server affects all names.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

pub(super) struct Cache {
    look_up: Box<LookUp>,
    names_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    entries: BTreeMap<String, Entry>,
    /// Counts the uses of all entries.
    uses: usize,
    running: usize,
    warned_at: Option<Instant>,
}

#[derive(Default)]
struct Entry {
    /// With port 0. An `IpAddr` would lose the interface of a link-local address.
    addresses: Vec<SocketAddr>,
    /// The address that accepted the last connection.
    good: Option<IpAddr>,
    error: Option<String>,
    /// The start of the running lookup, and a channel that closes at its end.
    lookup: Option<(Instant, watch::Receiver<()>)>,
    finished_at: Option<Instant>,
    last_use: usize,
    has_warned: bool,
}

impl Entry {
    fn is_newer_than(&self, age: Duration) -> bool {
        self.finished_at.is_some_and(|at| at.elapsed() < age)
    }
}

impl State {
    /// Returns or adds an entry. A full cache drops its less recently used half.
    fn entry(&mut self, name: &str, names_max: usize) -> &mut Entry {
        let name = name.to_ascii_lowercase();
        if self.entries.len() >= names_max && !self.entries.contains_key(&name) {
            let mut uses: Vec<usize> = self.entries.values().map(|it| it.last_use).collect();
            let median = *uses.select_nth_unstable(names_max / 2).1;
            self.entries.retain(|_, it| it.last_use >= median || it.lookup.is_some());
        }
        self.uses += 1;
        let entry = self.entries.entry(name).or_default();
        entry.last_use = self.uses;
        entry
    }
}

impl Cache {
    pub(super) fn new(
        names_max: usize,
        look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self { look_up: Box::new(look_up), names_max, state: Mutex::default() })
    }

    fn with<T>(&self, name: &str, access: impl FnOnce(&mut Entry) -> Option<T>) -> Option<T> {
        self.state.lock().entries.get_mut(&name.to_ascii_lowercase()).and_then(access)
    }

    pub(super) async fn resolve(
        self: &Arc<Self>,
        name: &str,
        age_max: Duration,
    ) -> io::Result<Vec<SocketAddr>> {
        self.refresh(name, age_max);
        let limit = |entry: &Entry| match (entry.addresses.is_empty(), entry.finished_at) {
            (true, None) => WAIT_MAX,
            (false, _) if entry.is_newer_than(TRUSTED_AGE) => Duration::ZERO,
            _ => GRACE,
        };
        self.wait(name, limit).await;
        self.addresses(name)
    }

    pub(super) async fn resolve_again(
        self: &Arc<Self>,
        name: &str,
        limit: Duration,
    ) -> io::Result<Vec<SocketAddr>> {
        self.refresh(name, Duration::ZERO);
        self.wait(name, |_| limit).await;
        self.addresses(name)
    }

    pub(super) async fn first_lookup(&self, name: &str) {
        self.wait(name, |entry| entry.finished_at.map_or(WAIT_MAX, |_| Duration::ZERO)).await;
    }

    /// Waits until a running lookup ends or has taken `limit`.
    async fn wait(&self, name: &str, limit: impl FnOnce(&Entry) -> Duration) {
        let running = self.with(name, |entry| {
            let (started_at, done) = entry.lookup.clone()?;
            Some((limit(entry).checked_sub(started_at.elapsed())?, done))
        });
        if let Some((left, mut done)) = running {
            let _ended = timeout(left, done.changed()).await;
        }
    }

    /// Returns at least one address, the last good one first.
    pub(super) fn addresses(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let entry = self.with(name, |it| Some((it.addresses.clone(), it.good, it.error.clone())));
        let (mut addresses, good, error) = entry.unwrap_or_default();
        if addresses.is_empty() {
            let reason = error.as_deref().unwrap_or("no name server has answered");
            return Err(io::Error::other(format!("cannot resolve {name}: {reason}")));
        }
        addresses.sort_by_key(|it| Some(it.ip()) != good);
        Ok(addresses)
    }

    pub(super) fn good(&self, name: &str) -> Option<IpAddr> {
        self.with(name, |entry| entry.good)
    }

    pub(super) fn set_good(&self, name: &str, good: Option<IpAddr>) {
        self.with(name, |entry| std::mem::replace(&mut entry.good, good));
    }

    pub(super) fn restore(&self, name: &str, mut saved: Vec<SocketAddr>) {
        saved.truncate(ADDRESSES_MAX);
        let mut state = self.state.lock();
        let entry = state.entry(name, self.names_max);
        if entry.addresses.is_empty() {
            entry.addresses = saved;
        }
    }

    /// Starts a lookup, unless one is running or has ended within `age_max`.
    pub(super) fn refresh(self: &Arc<Self>, name: &str, age_max: Duration) {
        let mut state = self.state.lock();
        let running = state.running;
        let entry = state.entry(name, self.names_max);
        let (running_max, age_max) = if entry.addresses.is_empty() {
            (LOOKUPS_MAX, age_max.min(super::RECONNECT_AGE))
        } else {
            (REFRESHES_MAX, age_max)
        };
        if entry.lookup.is_some() || entry.is_newer_than(age_max) || running >= running_max {
            return;
        }
        let (started_at, (done, waiters)) = (Instant::now(), watch::channel(()));
        entry.lookup = Some((started_at, waiters));
        state.running += 1;
        drop(state);
        let (cache, owned) = (Arc::clone(self), name.to_owned());
        let spawned = std::thread::Builder::new().name("lookup".to_owned()).spawn(move || {
            let result = (cache.look_up)(&owned);
            cache.finish(&owned, result, started_at.elapsed());
            drop(done);
        });
        if let Err(error) = spawned {
            self.finish(name, Err(error), Duration::ZERO);
        }
    }

    fn finish(&self, name: &str, result: io::Result<Vec<SocketAddr>>, took: Duration) {
        let error = result.as_ref().err().map(ToString::to_string);
        let mut state = self.state.lock();
        state.running -= 1;
        let may_warn = state.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        let entry = state.entry(name, self.names_max);
        (entry.lookup, entry.finished_at) = (None, Some(Instant::now()));
        entry.error.clone_from(&error);
        if let Ok(found) = result {
            entry.addresses = interleave(found);
        }
        let is_faulty = error.is_some() || took >= SLOW;
        if is_faulty == entry.has_warned || is_faulty && !may_warn {
            return;
        }
        entry.has_warned = is_faulty;
        let kept_addresses = entry.addresses.len();
        if is_faulty {
            state.warned_at = Some(Instant::now());
        }
        drop(state);
        match error {
            Some(error) => tracing::warn!(name, error, kept_addresses, "a DNS lookup failed"),
            None if is_faulty => {
                tracing::warn!(name, ?took, "a DNS lookup was slow; check the name servers");
            }
            None => tracing::info!(name, "DNS lookups work again"),
        }
    }
}

/// Alternates between IPv6 and IPv4, so that a filtered family delays the other by one attempt.
fn interleave(found: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let mut ranked: Vec<(usize, SocketAddr)> = Vec::new();
    for address in found {
        if ranked.iter().all(|(_, it)| *it != address) {
            let rank = ranked.iter().filter(|(_, it)| it.is_ipv4() == address.is_ipv4()).count();
            ranked.push((rank, address));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, address)| address).take(ADDRESSES_MAX).collect()
}
