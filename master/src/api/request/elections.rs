//! `GET /api/v1/elections`. The causes are replicated. Each process measures its own gaps, and
//! hears from a leader which fault made it give way.
//!
//! An election is planned only if the old leader logged its intent first. A crash between the
//! faults of a drill is therefore unplanned, and so is the stop of a leader that has already lost
//! its quorum. The gaps and the stalls are kept in memory. A gap is longer on a master that was cut
//! off, and is unknown for an election from before this master's start.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use raft::Stage;
use schema::{Election, build};

use crate::leader::Handle;
use crate::state::cluster::elections::ELECTIONS_MAX;
use crate::state::values::ElectionCause;

/// The elections that this process has seen, newest first.
#[derive(Default)]
pub(crate) struct Elections(Mutex<VecDeque<Election>>);

impl Elections {
    /// Merges them with the replicated ones. This needs no leader.
    pub(crate) fn list(&self, handle: &Handle) -> Vec<Election> {
        let mut all: BTreeMap<_, _> =
            self.0.lock().iter().map(|it| (it.term, it.clone())).collect();
        let progress = handle.node().progress();
        let log = (!progress.is_stalled(Stage::Apply))
            .then(|| handle.node().read(|replica| replica.state().elections().clone()));
        for record in log.iter().flat_map(|log| log.recent()) {
            let (term, leader) = (record.term.0, record.leader.0);
            let time = Duration::from_nanos(record.at.as_nanos()).as_secs_f64();
            let election = all.entry(term).or_insert(build!(Election { term, leader, time }));
            election.cause = record.cause.map(|cause| match cause {
                ElectionCause::First => schema::ElectionCause::First,
                ElectionCause::Transfer => schema::ElectionCause::Transfer,
                ElectionCause::Stop => schema::ElectionCause::Stop,
                ElectionCause::Membership => schema::ElectionCause::Membership,
                ElectionCause::Drill => schema::ElectionCause::Drill,
                ElectionCause::Unplanned => schema::ElectionCause::Unplanned,
            });
        }
        // A leader that gave way before its first commit has no election in the list.
        let mut previous = 0;
        for (term, election) in &mut all {
            let reason = progress.last_reason_in(std::mem::replace(&mut previous, *term)..*term);
            election.stall = reason.map(|reason| reason.name().to_owned());
        }
        all.into_values().rev().take(ELECTIONS_MAX).collect()
    }

    /// Adds an election, with the time for which this master knew no leader.
    pub(crate) fn record(&self, term: u64, leader: u64, gap: Option<Duration>) {
        let mut elections = self.0.lock();
        if elections.front().is_none_or(|last| last.term < term) {
            let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let (time, gap_seconds) = (time.as_secs_f64(), gap.map(|gap| gap.as_secs_f64()));
            elections.push_front(build!(Election { term, leader, time, gap_seconds }));
            elections.truncate(ELECTIONS_MAX);
        }
    }
}
