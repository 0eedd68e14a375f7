//! One share of the memory budget. It grants leases while it is below its limit, so the last one
//! may exceed the limit and no size is too large. Waiting hosts take turns.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CONNECTION, RETRY_AFTER};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::shedding;

/// How long a call waits for its turn.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The time between two searches for overdue holders.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(50);
/// How long a holder's client may pause while others need the memory.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A call did not get its turn. Nothing was executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{}", Self::REASON)]
#[non_exhaustive]
pub struct Exhausted;

impl Exhausted {
    /// The text for the client.
    pub const REASON: &'static str = "too many large calls are in progress; try again";
}

impl IntoResponse for Exhausted {
    fn into_response(self) -> Response {
        // A v0 driver ignores responses, and notices only the end of its connection.
        let headers = [(RETRY_AFTER, "1"), (CONNECTION, "close")];
        (StatusCode::SERVICE_UNAVAILABLE, headers, Self::REASON).into_response()
    }
}

#[derive(Clone)]
pub(super) struct Share(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    limit: usize,
    waiters_max: usize,
    used: usize,
    last_id: u64,
    holders: BTreeMap<u64, Holder>,
    /// By round and id. A host has one waiter in each round.
    waiters: BTreeMap<(u64, u64), Waiter>,
    reclaimed_at: Option<Instant>,
}

struct Holder {
    bytes: usize,
    /// From when its connection may be closed. `None` while the client waits for the server.
    due: Option<Instant>,
    close: CancellationToken,
}

struct Waiter {
    host: IpAddr,
    holder: Holder,
    granted: oneshot::Sender<()>,
}

impl State {
    fn hold(&mut self, id: u64, holder: Holder) {
        self.used += holder.bytes;
        self.holders.insert(id, holder);
    }

    fn grant(&mut self) {
        while self.used < self.limit
            && let Some(((_, id), waiter)) = self.waiters.pop_first()
        {
            self.hold(id, waiter.holder);
            // A waiter that has given up is about to drop its lease.
            let _ = waiter.granted.send(());
        }
    }

    /// Closes as many overdue holders as the excess and the waiters need, the costliest first.
    fn reclaim(&mut self) {
        let is_recent = |it: Instant| it.elapsed() < RECLAIM_INTERVAL;
        if self.used < self.limit || self.reclaimed_at.is_some_and(is_recent) {
            return;
        }
        let now = *self.reclaimed_at.insert(Instant::now());
        let wanted: usize = self.waiters.values().map(|it| it.holder.bytes).sum();
        let mut missing = self.used + wanted - self.limit;
        let cost =
            |it: &Holder| Some(now.checked_duration_since(it.due?)?.as_micros() * it.bytes as u128);
        let mut overdue: Vec<_> =
            self.holders.values().filter_map(|it| Some((cost(it)?, it))).collect();
        overdue.sort_by_key(|(cost, _)| Reverse(*cost));
        for (_, holder) in overdue {
            if missing > 0 && !holder.close.is_cancelled() {
                holder.close.cancel();
                shedding::STALLED.record(self.limit);
            }
            missing = missing.saturating_sub(holder.bytes);
        }
    }
}

impl Share {
    pub(super) fn new(limit: usize, waiters_max: usize) -> Self {
        Self(Arc::new(Mutex::new(State { limit, waiters_max, ..State::default() })))
    }

    fn lease(&self, state: &mut State, round: u64) -> Lease {
        state.last_id += 1;
        Lease { share: self.clone(), round, id: state.last_id }
    }

    /// Counts bytes at once, even beyond the limit.
    pub(super) fn charge(&self, close: CancellationToken, bytes: usize) -> Lease {
        let mut state = self.0.lock();
        let lease = self.lease(&mut state, 0);
        state.hold(lease.id, Holder { bytes, due: None, close });
        state.reclaim();
        lease
    }

    /// Takes bytes if there is room now. Otherwise it makes room for a later attempt.
    pub(super) fn try_take(&self, close: CancellationToken, bytes: usize) -> Option<Lease> {
        let mut state = self.0.lock();
        state.reclaim();
        (state.used < state.limit).then(|| {
            let lease = self.lease(&mut state, 0);
            state.hold(lease.id, Holder { bytes, due: None, close });
            lease
        })
    }

    /// Waits for room. A full queue refuses the newest call of the busiest host.
    pub(super) async fn take(
        &self,
        host: IpAddr,
        close: CancellationToken,
        bytes: usize,
    ) -> Result<Lease, Exhausted> {
        let (granted, mut grant) = oneshot::channel();
        let lease = {
            let mut state = self.0.lock();
            let current = state.waiters.keys().next().map_or(0, |(round, _)| *round);
            let previous = state.waiters.iter().rfind(|(_, it)| it.host == host);
            let round = previous.map_or(current, |((round, _), _)| round + 1);
            let lease = self.lease(&mut state, round);
            let holder = Holder { bytes, due: None, close };
            state.waiters.insert((round, lease.id), Waiter { host, holder, granted });
            state.grant();
            if state.waiters.len() > state.waiters_max {
                state.waiters.pop_last();
            }
            lease
        };
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            match timeout(2 * RECLAIM_INTERVAL, &mut grant).await {
                Ok(Ok(())) => return Ok(lease),
                Err(_) if Instant::now() < deadline => self.0.lock().reclaim(),
                Ok(Err(_)) | Err(_) => return Err(self.refuse()),
            }
        }
    }

    pub(super) fn refuse(&self) -> Exhausted {
        shedding::NO_MEMORY.record(self.0.lock().limit);
        Exhausted
    }
}

/// Bytes of the budget, which return to it on drop.
#[non_exhaustive]
pub struct Lease {
    share: Share,
    round: u64,
    id: u64,
}

impl Lease {
    pub(super) fn set_due(&self, due: Option<Instant>) {
        if let Some(holder) = self.share.0.lock().holders.get_mut(&self.id) {
            holder.due = due;
        }
    }

    /// Corrects an estimate, without waiting.
    pub(super) fn resize(&self, correct: impl FnOnce(usize) -> usize) {
        let state = &mut *self.share.0.lock();
        if let Some(holder) = state.holders.get_mut(&self.id) {
            state.used -= holder.bytes;
            holder.bytes = correct(holder.bytes);
            state.used += holder.bytes;
        }
        state.grant();
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut state = self.share.0.lock();
        state.waiters.remove(&(self.round, self.id));
        if let Some(holder) = state.holders.remove(&self.id) {
            state.used -= holder.bytes;
            state.grant();
        }
    }
}
