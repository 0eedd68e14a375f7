//! Decides from periodic samples which stages are stalled, when a leader looks for a successor, and
//! when a node leaves an election to the others. Pure.
//!
//! A stage is *stalled* once it has had work for its limit without progress, and *stuck* after 5 s.
//! The limit is two election timeouts and 900 ms, and at least 1.5 s. Replication gets 1 s more for
//! each uncommitted megabyte. A follower's catching up gets 5 s, and so do `apply`, the event loop
//! and the listener while the process computes.
//!
//! A stalled leader gives way if a voter passes each stage of a trial in a quarter of the time that
//! the stall has lasted, so it stays if its followers are just as slow. To replace a stalled
//! thread, the voter also gets the time of three of the leader's syncs. Commits do not end a stall
//! of the public port, because older connections may still write.
//!
//! A node that is stalled, or has just given way, lets the others campaign for about 2 s first. A
//! transfer avoids it unless an operator names it, and it then gives way again.

use std::time::Duration;

use crate::network::Trial;
use crate::progress::{PerStage, Stage, Stall};

/// The most that one sample adds. A pause of the whole process is no stage's fault.
const ELAPSED_MAX: Duration = Duration::from_millis(500);
/// A delay still counts in trials for this long after its end, so that a voter that is just as slow
/// as the leader does not pass between two delays.
const DELAY_MEMORY: Duration = Duration::from_secs(2);
/// A process that uses more than this fraction of a core is busy, and not blocked or starved.
const BUSY_DIVISOR: u32 = 7;
/// A successor must be this many times faster. One commit can wait for three syncs in a row.
const SPEEDUP: u32 = 4;
const BUDGET_MAX: Duration = Duration::from_secs(5);
/// An idle event loop is nearly on time even if it is starved, so a trial gives it this many
/// iterations, which stand for a leader's work. A healthy loop needs a few milliseconds for them.
const TURNS: u32 = 64;
/// A thread that has stalled for this long is hung, so even a starved one would be better.
const HUNG_AFTER: Duration = Duration::from_secs(60);
/// The followers have tried the public port for at least this long before they report it.
const PORT_PROBE_TIME: Duration = Duration::from_millis(500);
/// The time for which a node counts as degraded after it has given way.
const PROBATION: Duration = Duration::from_secs(30);
/// Resignations within this time lengthen the wait before the next, up to `DOUBLINGS_MAX` times.
const RESIGNATION_MEMORY: Duration = Duration::from_secs(600);
const DOUBLINGS_MAX: usize = 5;

/// The node at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    /// For each stage that has work, a number that changes when it makes progress.
    pub(super) positions: PerStage<Option<u64>>,
    /// The time since the previous sample, and the CPU time that the process has used in it.
    pub(super) elapsed: Duration,
    pub(super) cpu: Duration,
    pub(super) has_leader: bool,
    pub(super) applied: u64,
    pub(super) uncommitted_bytes: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Timer {
    position: Option<u64>,
    delay: Duration,
    cpu: Duration,
    /// The longest recent delay, and the time at which it expires.
    peak: (Duration, Duration),
}

#[derive(Debug, Default)]
pub(super) struct Rule {
    /// The limit of a stage that waits, and of one that computes. A successor would have to repeat
    /// a computation, so only a long one is a fault.
    wait_limit: Duration,
    compute_limit: Duration,
    now: Duration,
    last: Sample,
    timers: PerStage<Timer>,
    /// The time without a leader since one last committed. A leader that sends but does not
    /// receive keeps returning, and must not restart the wait of a degraded node.
    leaderless: Duration,
    resignations: Vec<(Duration, Stage)>,
}

impl Rule {
    pub(super) fn new(wait_limit: Duration, compute_limit: Duration) -> Self {
        Self { wait_limit, compute_limit, ..Self::default() }
    }

    pub(super) fn observe(&mut self, sample: &Sample) {
        let elapsed = sample.elapsed.min(ELAPSED_MAX);
        self.now += elapsed;
        let now = self.now;
        if !sample.has_leader {
            self.leaderless += elapsed;
        } else if sample.applied != self.last.applied {
            self.leaderless = Duration::ZERO;
        }
        self.resignations.retain(|(at, _)| now - *at < RESIGNATION_MEMORY);
        let is_same_entry = std::mem::replace(&mut self.last, *sample).applied == sample.applied;
        let is_applying = is_same_entry && sample.positions[Stage::Apply as usize].is_some();
        for (stage, timer) in Stage::ALL.into_iter().zip(&mut self.timers) {
            let position = sample.positions[stage as usize];
            // These may be waiting for the state's lock, which `apply` holds for a whole entry.
            let is_excused = is_applying && matches!(stage, Stage::Loop | Stage::Port);
            if position.is_none() || position != timer.position {
                let has_lost_port = stage == Stage::PublicPath && position.is_some();
                let delay = if has_lost_port { PORT_PROBE_TIME } else { Duration::ZERO };
                *timer = Timer { position, delay, peak: timer.peak, ..Timer::default() };
            } else if !is_excused {
                timer.delay += elapsed;
                timer.cpu += sample.cpu;
            }
            if timer.delay >= timer.peak.0 || now >= timer.peak.1 {
                timer.peak = (timer.delay, now + DELAY_MEMORY);
            }
        }
    }

    fn stuck_limit(&self, stage: Stage) -> Duration {
        match stage {
            Stage::Apply => self.compute_limit,
            _ => self.compute_limit.max(self.wait_limit),
        }
    }

    fn limit(&self, stage: Stage) -> Duration {
        let Timer { delay, cpu, .. } = self.timers[stage as usize];
        match stage {
            Stage::CatchUp => self.stuck_limit(stage),
            _ if stage.is_thread() && cpu > delay / BUSY_DIVISOR => self.stuck_limit(stage),
            // A successor would have to send the same bytes. They get the time for 1 MB/s.
            Stage::Quorum => {
                let sending = Duration::from_micros(self.last.uncommitted_bytes);
                self.stuck_limit(stage).min(self.wait_limit + sending)
            }
            _ => self.stuck_limit(stage).min(self.wait_limit),
        }
    }

    pub(super) fn stalls(&self) -> impl Iterator<Item = Stall> {
        Stage::ALL.into_iter().filter_map(|stage| {
            let duration = self.timers[stage as usize].delay;
            let is_stuck = duration >= self.stuck_limit(stage);
            (duration >= self.limit(stage)).then_some(Stall { stage, duration, is_stuck })
        })
    }

    pub(super) fn delays(&self) -> PerStage<Duration> {
        self.timers.map(|timer| timer.peak.0)
    }

    /// Returns the trial of a successor, if a leader should give way. A fault that keeps returning
    /// probably follows the load, and no election cures that, so from the third time on the leader
    /// waits longer.
    pub(super) fn reason_to_give_way(&self) -> Option<Trial> {
        self.stalls().find_map(|Stall { stage, duration, .. }| {
            let earlier = self.resignations.iter().filter(|(_, it)| *it == stage).count();
            let factor = 1 << earlier.saturating_sub(1).min(DOUBLINGS_MAX);
            let is_due = duration >= self.limit(stage).saturating_mul(factor);
            let turns = if stage.is_thread() && duration < HUNG_AFTER { TURNS } else { 0 };
            is_due.then(|| Trial { stage, budget: BUDGET_MAX.min(duration / SPEEDUP), turns })
        })
    }

    /// Returns whether a thread has just been stalled. A starved one stalls again and again.
    pub(super) fn is_starved(&self) -> bool {
        let mut delays = Stage::ALL.into_iter().zip(self.delays());
        delays.any(|(stage, delay)| stage.is_thread() && delay >= self.wait_limit)
    }

    pub(super) fn record_resignation(&mut self, stage: Stage) {
        self.resignations.push((self.now, stage));
    }

    /// Returns whether this node should lead only if no other can.
    pub(super) fn is_degraded(&self) -> bool {
        self.stalls().next().is_some()
            || self.resignations.last().is_some_and(|(at, _)| self.now - *at < PROBATION)
    }

    /// Returns whether the others still have time for an election, with `extra` for a slow one.
    /// A degraded node must campaign in the end, because it may have the only log that can win.
    pub(super) fn is_deferring(&self, extra: Duration) -> bool {
        self.is_degraded() && self.leaderless < self.wait_limit * 4 / 3 + extra
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    fn rule() -> Rule {
        Rule::new(TICK * 15, TICK * 50)
    }

    fn waiting(stages: &[Stage]) -> Sample {
        let positions = Stage::ALL.map(|stage| stages.contains(&stage).then_some(0));
        Sample { positions, elapsed: TICK, has_leader: true, ..Sample::default() }
    }

    /// Returns the number of ticks after which the leader should give way, and the stage.
    fn verdict(rule: &mut Rule, sample: impl Fn(u64) -> Sample) -> Option<(u64, Stage)> {
        rule.observe(&waiting(&[]));
        (0..1_000).find_map(|tick| {
            rule.observe(&sample(tick));
            Some((tick, rule.reason_to_give_way()?.stage))
        })
    }

    #[test]
    fn the_stage_that_others_wait_for_is_blamed() {
        for (stages, cpu, expected) in [
            (&[][..], Duration::ZERO, None),
            (&[Stage::Quorum], TICK, Some((15, Stage::Quorum))),
            (&[Stage::Quorum, Stage::Log], Duration::ZERO, Some((15, Stage::Log))),
            (&[Stage::PublicPath], TICK, Some((10, Stage::PublicPath))),
            (&[Stage::Loop], TICK / 20, Some((15, Stage::Loop))),
            (&[Stage::Loop], TICK / 2, Some((50, Stage::Loop))),
            (&[Stage::Port, Stage::Loop, Stage::Apply], Duration::ZERO, Some((15, Stage::Apply))),
            (&[Stage::Loop, Stage::Apply], TICK, Some((50, Stage::Apply))),
        ] {
            assert_eq!(verdict(&mut rule(), |_| Sample { cpu, ..waiting(stages) }), expected);
        }
    }

    #[test]
    fn a_leader_that_always_has_work_and_makes_progress_stays() {
        // The public port has no work. It is either open or lost.
        let position = |tick: u64, stage| (stage != Stage::PublicPath).then_some(tick / 12);
        let busy =
            |tick| Sample { positions: Stage::ALL.map(|it| position(tick, it)), ..waiting(&[]) };
        assert_eq!(verdict(&mut rule(), busy), None);
    }

    #[test]
    fn only_a_slow_thread_needs_a_successor_with_a_fast_loop() {
        for (stage, ticks, expected) in
            [(Stage::Loop, 16, TURNS), (Stage::Log, 16, 0), (Stage::Loop, 601, 0)]
        {
            let mut rule = rule();
            (0..ticks).for_each(|_| rule.observe(&waiting(&[stage])));
            assert_eq!(rule.reason_to_give_way().unwrap().turns, expected, "{stage:?}");
        }
    }

    #[test]
    fn large_entries_get_more_time() {
        let large = |_| Sample { uncommitted_bytes: 1_000_000, ..waiting(&[Stage::Quorum]) };
        assert_eq!(verdict(&mut rule(), large), Some((25, Stage::Quorum)));
    }

    #[test]
    fn a_stream_of_entries_hides_no_hung_loop() {
        let busy = |applied| {
            let mut sample = Sample { applied, ..waiting(&[Stage::Loop]) };
            sample.positions[Stage::Apply as usize] = Some(applied);
            sample
        };
        assert_eq!(verdict(&mut rule(), busy), Some((15, Stage::Loop)));
    }

    #[test]
    fn a_pause_of_the_process_is_no_stall() {
        let mut rule = rule();
        rule.observe(&waiting(&Stage::ALL));
        rule.observe(&Sample { elapsed: TICK * 600, ..waiting(&Stage::ALL) });
        assert_eq!(rule.stalls().next(), None);
    }

    #[test]
    fn a_delay_is_remembered_briefly() {
        let mut rule = rule();
        verdict(&mut rule, |_| waiting(&[Stage::Log]));
        for expected in [TICK * 15, Duration::ZERO] {
            (0..10).for_each(|_| rule.observe(&waiting(&[])));
            assert_eq!(rule.delays()[Stage::Log as usize], expected);
        }
    }

    #[test]
    fn a_fault_that_returns_causes_ever_fewer_elections() {
        let mut rule = rule();
        for (idle, expected) in [(0, 15), (0, 15), (0, 30), (0, 60), (6_000, 15)] {
            (0..idle).for_each(|_| rule.observe(&waiting(&[])));
            assert_eq!(verdict(&mut rule, |_| waiting(&[Stage::Loop])).unwrap().0, expected);
            rule.record_resignation(Stage::Loop);
        }
    }

    #[test]
    fn a_node_that_gave_way_campaigns_last() {
        let mut rule = rule();
        rule.record_resignation(Stage::Quorum);
        for (ticks, has_leader, expected) in
            [(19, false, true), (1, false, false), (1, true, true), (300, true, false)]
        {
            let sample = Sample { has_leader, applied: has_leader.into(), ..waiting(&[]) };
            (0..ticks).for_each(|_| rule.observe(&sample));
            assert_eq!(rule.is_deferring(Duration::ZERO), expected);
        }
    }

    #[test]
    fn only_a_leader_that_commits_restarts_the_deferral() {
        let mut rule = rule();
        rule.record_resignation(Stage::Log);
        let sample = |has_leader, applied| Sample { has_leader, applied, ..waiting(&[]) };
        (0..50).for_each(|tick| rule.observe(&sample(tick % 2 == 0, 0)));
        assert!(!rule.is_deferring(Duration::ZERO));
        rule.observe(&sample(true, 1));
        assert!(rule.is_deferring(Duration::ZERO));
    }
}
