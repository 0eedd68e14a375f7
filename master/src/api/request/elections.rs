//! The elections that this process has seen, for `GET /api/v1/elections`.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use schema::Election;

use crate::leader::{Handle, Leadership};

/// The number of elections that are kept.
const ELECTIONS_MAX: usize = 100;

/// Recent elections, newest first.
#[derive(Default)]
pub(crate) struct Elections(Mutex<VecDeque<Election>>);

impl Elections {
    pub(crate) fn list(&self) -> VecDeque<Election> {
        self.0.lock().clone()
    }

    /// Records elections until the master stops.
    pub(crate) async fn watch(&self, handle: &Handle) {
        let mut changes = handle.leadership_changes();
        let (mut previous, mut lost_at) = (Leadership::Unknown, None::<Instant>);
        loop {
            let current = changes.borrow_and_update().clone();
            let gap = lost_at.map(|at| at.elapsed());
            lost_at = match (&previous, &current) {
                (_, Leadership::Leading { term }) => {
                    self.record(term.0, handle.identity().id.0, gap);
                    None
                }
                (_, Leadership::Following { term, master_id, .. }) => {
                    self.record(term.0, master_id.0, gap);
                    None
                }
                // The outage began with the leader's last message, not when it was detected.
                (Leadership::Following { .. }, Leadership::Unknown) => {
                    Instant::now().checked_sub(handle.status().staleness.unwrap_or_default())
                }
                (Leadership::Leading { .. }, Leadership::Unknown) => Some(Instant::now()),
                (Leadership::Unknown, Leadership::Unknown) => lost_at,
            };
            previous = current;
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn record(&self, term: u64, leader: u64, gap: Option<Duration>) {
        let mut elections = self.0.lock();
        if elections.front().is_none_or(|last| last.term < term) {
            let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let gap_seconds = gap.map(|gap| gap.as_secs_f64());
            elections.push_front(Election { term, leader, time: time.as_secs_f64(), gap_seconds });
            elections.truncate(ELECTIONS_MAX);
        }
    }
}
