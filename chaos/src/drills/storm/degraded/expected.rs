//! The expected result and the limit of each case, and their comparison with a measurement.

use std::time::Duration;

use super::case::{Case, Fault, Target};
use crate::report::count;

/// The limit if no election is needed.
const UNAFFECTED: Duration = Duration::from_secs(1);
/// The two limits for stalls in `docs/operate/masters.md`. The second is for a process that uses
/// the CPU meanwhile.
const STALL: Duration = Duration::from_secs(3);
const BUSY_STALL: Duration = Duration::from_secs(6);

/// The required outcome of writes while a fault lasts. The opposite is always a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Writes {
    /// A majority can commit.
    MustResume,
    /// A majority can store an entry, but no master can serve.
    MayFail,
    /// No majority can store an entry, or no master can receive the call.
    MustFail,
}

/// The behaviour of a healthy cluster with the default timeouts in one case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Expected {
    pub(super) writes: Writes,
    /// The longest allowed pause. It includes the fault's duration unless writes must resume.
    pub(super) limit: Duration,
    /// `None` if any number of elections is acceptable.
    pub(super) elections_max: Option<u64>,
}

impl Expected {
    /// Looks up a case. `max_gap` replaces the time that the cluster has to recover.
    pub(super) fn of(case: Case, max_gap: Option<Duration>) -> Self {
        use Fault::{
            BlockedLog, ClosedPort, CpuLimit, HungApply, HungDisk, HungLoop, LargeMessages, Lossy,
            OneWay, SlowDisk, StarvedLoop,
        };
        use Target::{All, Follower, Leader};
        use Writes::{MayFail, MustFail, MustResume};
        let (writes, recovery, elections_max) = match (case.target, case.fault) {
            (Follower, _) | (_, BlockedLog) => (MustResume, UNAFFECTED, Some(0)),
            (Leader, HungApply | CpuLimit) => (MustResume, BUSY_STALL, None),
            (Leader, _) => (MustResume, STALL, None),
            // No master could do better. They get the fault one by one, so one may take over.
            (All, SlowDisk) => (MustResume, STALL, Some(1)),
            (All, StarvedLoop) => (MustResume, BUSY_STALL, Some(1)),
            // These delay heartbeats beyond the election timeout.
            (All, Lossy | CpuLimit) => (MustResume, BUSY_STALL, None),
            (All, HungLoop | HungApply) => (MayFail, BUSY_STALL, None),
            (All, HungDisk | OneWay | LargeMessages | ClosedPort) => (MustFail, BUSY_STALL, None),
        };
        let stop = if writes == MustResume { Duration::ZERO } else { case.duration() };
        Self { writes, limit: stop.saturating_add(max_gap.unwrap_or(recovery)), elections_max }
    }

    /// Returns the word for `writes` in reports.
    pub(super) const fn name(self) -> &'static str {
        match self.writes {
            Writes::MustResume => "resume",
            Writes::MayFail => "may stop",
            Writes::MustFail => "stop",
        }
    }

    /// Describes how a measurement differs from this, if it does.
    pub(super) fn miss(self, resumed: bool, pause_ms: u128, elections: u64) -> Option<String> {
        let (limit_ms, mut reasons) = (self.limit.as_millis(), Vec::new());
        if self.writes == Writes::MustResume && !resumed {
            reasons.push("writes did not resume during the fault".to_owned());
        }
        if pause_ms > limit_ms {
            reasons.push(format!("the pause was {pause_ms} ms, and the limit is {limit_ms} ms"));
        }
        if let Some(max) = self.elections_max.filter(|max| elections > *max) {
            let elections = count(elections, "election");
            reasons.push(format!("it caused {elections}, and the limit is {max}"));
        }
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expected(fault: Fault, target: Target, max_gap_ms: Option<u64>) -> Expected {
        Expected::of(Case { fault, target }, max_gap_ms.map(Duration::from_millis))
    }

    #[test]
    fn one_degraded_master_never_stops_writes() {
        for case in Case::select(&[], &[Target::Leader, Target::Follower]) {
            let Expected { writes, limit, .. } = Expected::of(case, None);
            assert!(writes == Writes::MustResume && limit <= BUSY_STALL, "{case:?}");
        }
    }

    #[test]
    fn a_miss_names_the_value_and_the_limit() {
        let hung = expected(Fault::HungDisk, Target::Leader, None);
        assert_eq!(hung.miss(true, 3_000, 4), None);
        let miss = hung.miss(true, 3_001, 1).unwrap();
        assert_eq!(miss, "the pause was 3001 ms, and the limit is 3000 ms");

        let starved = expected(Fault::StarvedLoop, Target::All, None);
        assert_eq!(starved.miss(true, 900, 1), None);
        assert_eq!(
            starved.miss(true, 900, 3).unwrap(),
            "it caused 3 elections, and the limit is 1"
        );

        let lenient = expected(Fault::HungDisk, Target::Leader, Some(60_000));
        assert_eq!(lenient.miss(true, 22_000, 1), None);
        assert!(lenient.miss(false, 33_000, 0).unwrap().contains("did not resume"));
    }

    #[test]
    fn an_expected_stop_has_the_duration_of_its_fault_in_addition() {
        let hung = expected(Fault::HungDisk, Target::All, Some(500));
        assert_eq!(hung.miss(false, 3_500, 2), None);
        assert!(hung.miss(false, 3_501, 2).is_some());
    }
}
