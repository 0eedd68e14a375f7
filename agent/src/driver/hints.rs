//! Checks the hints with which a new leader announces itself, because a session with a silent
//! leader stays open until the keepalive fails. Anyone can send a hint, so it only causes a
//! rate-limited lookup at a master that the agent already knows. Only a caller with a master's
//! certificate can introduce another.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use resources::types::id::Term;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::config::Address;

/// The shortest time between the starts of two lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);

/// The hints that have yet to be checked.
#[derive(Debug, Default)]
pub(crate) struct Hints {
    /// Holds each master at most once, so that repeated hints cannot displace another one.
    pending: Mutex<VecDeque<Address>>,
    /// The last leader that has proved to be a master, until a leader lists the masters.
    introduced: Mutex<Option<String>>,
    /// The masters of `--master`. A recovery may have left them behind, and they must learn that.
    configured: Mutex<Vec<Address>>,
    arrived: Notify,
    next_lookup_at: Mutex<Option<Instant>>,
    term: AtomicU64,
}

impl Hints {
    /// Makes an address known, on the word of a master.
    pub(crate) fn introduce(&self, leader: &str) {
        if leader.parse::<Address>().is_ok() {
            *self.introduced.lock() = Some(leader.to_owned());
        }
    }

    pub(crate) fn forget_introduced(&self) {
        *self.introduced.lock() = None;
    }

    /// Forgets the introduction of a leader that the agent does not follow.
    pub(crate) fn withdraw(&self, leader: &Address) {
        self.introduced.lock().take_if(|it| Address::parse_lenient(it).as_ref() == Some(leader));
    }

    pub(crate) fn set_configured(&self, masters: &[Address]) {
        *self.configured.lock() = masters.to_vec();
    }

    /// Puts an introduced leader before the `listed` masters, which may all be gone.
    pub(super) fn with_introduced(&self, listed: Vec<String>) -> Vec<String> {
        let introduced = self.introduced.lock().clone().filter(|it| !listed.contains(it));
        introduced.into_iter().chain(listed).collect()
    }

    /// Queues a hint that `leader` leads, if it is configured or among the cluster's `masters`.
    pub(crate) fn add(&self, leader: &str, masters: &[String]) {
        let is_listed = masters.iter().any(|master| master == leader);
        let is_known = |it: &Address| is_listed || self.configured.lock().contains(it);
        let Some(leader) = Address::parse_lenient(leader).filter(is_known) else { return };
        let mut pending = self.pending.lock();
        if !pending.contains(&leader) {
            pending.push_back(leader);
            self.arrived.notify_one();
        }
    }

    /// Records the term of the master that the agent follows.
    pub(crate) fn set_term(&self, term: Term) {
        self.term.store(term.0, Ordering::Relaxed);
    }

    /// Returns a hinted master other than `current`, once `look_up` finds that it leads a later
    /// term.
    pub(crate) async fn successor<F: Future<Output = Option<Term>>>(
        &self,
        current: Option<&Address>,
        look_up: impl Fn(Address) -> F,
    ) -> Address {
        loop {
            let first = self.pending.lock().front().cloned();
            let Some(leader) = first else {
                self.arrived.notified().await;
                continue;
            };
            if Some(&leader) == current {
                self.pending.lock().pop_front();
                continue;
            }
            let due = self.next_lookup_at.lock().unwrap_or_else(Instant::now);
            sleep_until(due).await;
            *self.next_lookup_at.lock() = Some(Instant::now() + LOOKUP_INTERVAL);
            self.pending.lock().pop_front();
            let term = look_up(leader.clone()).await;
            // A deposed leader may still accept sessions.
            if term.is_some_and(|term| self.term.fetch_max(term.0, Ordering::Relaxed) < term.0) {
                return leader;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn false_hints_cost_one_rate_limited_lookup() {
        let masters = ["current:1", "follower:1", "deposed:1", "new:1"].map(str::to_owned);
        let (hints, lookups, start) = (Hints::default(), Mutex::new(Vec::new()), Instant::now());
        hints.set_term(Term(5));
        for leader in ["unknown:1", "", "current:1", "follower:1", "deposed:1", "new:1"] {
            (0..100).for_each(|_| hints.add(leader, &masters));
        }
        let look_up = |master: Address| {
            lookups.lock().push(format!("{master} {}", start.elapsed().as_millis() / 100));
            std::future::ready(match master.host.as_str() {
                "follower" => None,
                "deposed" => Some(Term(4)),
                _ => Some(Term(6)),
            })
        };
        let current = masters[0].parse().unwrap();
        assert_eq!(hints.successor(Some(&current), look_up).await.host, "new");
        assert_eq!(*lookups.lock(), ["follower:1 0", "deposed:1 5", "new:1 10"]);

        hints.add("new:1", &masters);
        let repeated = tokio::time::timeout(LOOKUP_INTERVAL * 10, hints.successor(None, look_up));
        assert!(repeated.await.is_err());
        assert_eq!(lookups.lock().len(), 4);
    }
}
