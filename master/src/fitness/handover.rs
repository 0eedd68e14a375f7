//! Decides when an unfit leader hands over, and to whom. Pure.
//!
//! A master that has handed over is no successor for ten minutes, so leadership cannot circle even
//! if the fault follows it. A master that leads again waits twice as long before its next attempt.
//!
//! The leader hands over to a fit spare if its key, certificate or clock is wrong, or if most
//! sampled agents reach another master but not this one. In the second case the delay starts again
//! whenever the leader gains agents or its probes run late, because both indicate load.

use std::collections::BTreeMap;
use std::time::Duration;

use schema::{Fitness, FitnessCause as Cause, FitnessState};

use super::report::ROUND_GAP_MAX;
use super::verdict::{self, Evidence};

/// The time for which the leader must be unfit while its successor is fit.
const DELAY: Duration = Duration::from_secs(5);
const DOUBLINGS_MAX: u32 = 7;
pub(super) const COOLDOWN: Duration = Duration::from_secs(600);

/// The input of one step.
pub(super) struct Situation<'a> {
    pub(super) own_id: u64,
    pub(super) evidence: &'a [Evidence],
    pub(super) fitness: &'a Fitness,
    pub(super) is_leading: bool,
    /// The number of agents that have a session with this master.
    pub(super) sessions: usize,
}

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// The time for which each voter has been a better leader.
    better_for: BTreeMap<u64, Duration>,
    sessions: usize,
    attempts: u32,
    cooldown: Duration,
}

impl Handover {
    pub(super) const fn is_recent(&self) -> bool {
        !self.cooldown.is_zero()
    }

    /// Takes a round that ended `gap` after the previous one. Returns the voter to hand over to.
    pub(super) fn step(&mut self, now: &Situation<'_>, gap: Duration) -> Option<u64> {
        self.cooldown = self.cooldown.saturating_sub(gap);
        if !self.is_recent() && now.fitness.state(now.own_id) == FitnessState::Fit {
            self.attempts = 0;
        }
        let before = std::mem::take(&mut self.better_for);
        // While agents keep registering, failed probes are a sign of load.
        let is_gaining = now.sessions > std::mem::replace(&mut self.sessions, now.sessions);
        let own = now.evidence.iter().find(|it| it.id == now.own_id)?;
        // Raft handles the disk, and a leader with a quorum needs no new connection to a peer.
        let mut causes = now.fitness.master(own.id)?.faults.iter().map(|it| it.cause);
        let must_leave = causes
            .any(|it| matches!(it, Cause::SecretsKey | Cause::Certificate | Cause::Clock))
            || !is_gaining && verdict::is_cut_off(now.evidence, own);
        if !now.is_leading || !must_leave || gap > ROUND_GAP_MAX {
            return None;
        }
        let candidates = now.evidence.iter().filter(|it| {
            now.fitness.is_spare(it.id)
                && now.fitness.state(it.id) == FitnessState::Fit
                && it.current().is_some_and(|report| !report.has_handed_over)
        });
        for candidate in candidates {
            let time = before.get(&candidate.id).map_or(Duration::ZERO, |time| *time + gap);
            // A report from before the fault would hide that all masters share it.
            if time >= DELAY * (1 << self.attempts) && candidate.age + DELAY / 2 < time {
                (self.attempts, self.cooldown) = (DOUBLINGS_MAX.min(self.attempts + 1), COOLDOWN);
                self.better_for.clear();
                return Some(candidate.id);
            }
            self.better_for.insert(candidate.id, time);
        }
        None
    }
}
