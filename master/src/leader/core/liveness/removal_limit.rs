//! Limits how many agents are marked unreachable. If a large share fails at once, the cause is more
//! likely the leader's network than the agents. The leader then marks none, raises one alarm, and
//! resumes shortly after enough agents return or are marked gone.

use std::collections::VecDeque;
use std::time::Duration;

use resources::types::time::Timestamp;

/// A share of agents, in millionths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share(pub u32);

impl Share {
    /// 100%.
    pub const ALL: Self = Self(1_000_000);

    /// Returns whether `part / whole` exceeds this share.
    const fn is_exceeded(self, part: usize, whole: usize) -> bool {
        (part as u128) * (Self::ALL.0 as u128) > (whole as u128) * (self.0 as u128)
    }
}

/// A rate limit over a sliding window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// Maximum count per window; at least one.
    pub count: usize,
    /// Length of the window.
    pub per: Duration,
}

/// Limits on marking agents unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Removal {
    /// `--recovery-agent-removal-limit`: if a larger share fails at once, none is marked.
    pub limit: Share,
    /// `--agent-removal-rate-limit`.
    pub rate: Option<Rate>,
}

impl Default for Removal {
    fn default() -> Self {
        Self { limit: Share::ALL, rate: None }
    }
}

#[derive(Debug)]
pub(super) struct Guard {
    removal: Removal,
    /// Losses within this window count as simultaneous.
    span: Duration,
    /// Times at which agents were recently marked, oldest first.
    marked: VecDeque<Timestamp>,
    /// Time at which the limit was last exceeded. Cleared after one window below the limit.
    held_at: Option<Timestamp>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Up to this many agents may be marked now.
    Mark { at_most: usize },
    /// No agent may be marked. Carries the alarm text the first time.
    Hold { alarm: Option<String> },
}

impl Guard {
    pub(super) const fn new(removal: Removal, span: Duration) -> Self {
        Self { removal, span, marked: VecDeque::new(), held_at: None }
    }
    pub(super) const fn removal(&self) -> Removal {
        self.removal
    }

    /// Returns whether a share limit is set. Without one, the caller need not count agents.
    pub(super) fn is_limited(&self) -> bool {
        self.removal.limit != Share::ALL
    }

    /// Decides how many agents may be marked, given the losses expected in the next window and the
    /// number of registered agents.
    pub(super) fn judge(&mut self, now: Timestamp, losses: usize, counted: usize) -> Verdict {
        let Removal { limit, rate } = self.removal;
        let kept = rate.map_or(self.span, |rate| rate.per.max(self.span));
        while self.marked.front().is_some_and(|at| now.since(*at) >= kept) {
            self.marked.pop_front();
        }
        let within = |span: Duration| {
            let recent = self.marked.iter().rev().take_while(|at| now.since(**at) < span);
            recent.count()
        };
        let lost = losses + within(self.span);
        let all = counted + within(self.span);
        if losses > 0 && self.is_limited() && limit.is_exceeded(lost, all) {
            let is_news = self.held_at.replace(now).is_none();
            let alarm = is_news.then(|| {
                format!(
                    "{lost} of {all} agents would become unreachable at once: none is marked until \
                     enough of them are back or are given up with `holdfast agent gone`"
                )
            });
            return Verdict::Hold { alarm };
        }
        self.held_at = self.held_at.filter(|at| now.since(*at) < self.span);
        if self.held_at.is_some() {
            // Agents return one by one, so give the last ones time too.
            return Verdict::Hold { alarm: None };
        }
        let at_most = rate.map_or(usize::MAX, |rate| rate.count.saturating_sub(within(rate.per)));
        Verdict::Mark { at_most }
    }

    /// Undoes the last mark, after its proposal was lost.
    pub(super) fn unmarked(&mut self) {
        self.marked.pop_back();
    }

    /// Records that an agent was marked.
    pub(super) fn marked(&mut self, now: Timestamp) {
        self.marked.push_back(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::default() + Duration::from_secs(seconds)
    }

    fn guard(limit: u32, rate: Option<(usize, u64)>) -> Guard {
        let rate = rate.map(|(count, per)| Rate { count, per: Duration::from_secs(per) });
        Guard::new(Removal { limit: Share(limit * 10_000), rate }, Duration::from_secs(15))
    }

    #[test]
    fn the_whole_cluster_may_go_by_default() {
        let mut guard = guard(100, None);
        assert_eq!(guard.judge(at(0), 7, 7), Verdict::Mark { at_most: usize::MAX });
    }

    #[test]
    fn a_large_loss_is_held_and_said_once() {
        let mut guard = guard(50, None);
        let first = guard.judge(at(0), 6, 10);
        assert!(
            matches!(first, Verdict::Hold { alarm: Some(text) } if text.starts_with("6 of 10"))
        );
        assert_eq!(guard.judge(at(1), 6, 10), Verdict::Hold { alarm: None });
        // One agent returned or was marked gone.
        assert_eq!(guard.judge(at(2), 5, 10), Verdict::Hold { alarm: None }, "others may follow");
        assert_eq!(guard.judge(at(16), 5, 10), Verdict::Mark { at_most: usize::MAX });
    }

    #[test]
    fn what_was_marked_lately_is_part_of_the_loss() {
        let mut guard = guard(50, None);
        for _ in 0..3 {
            guard.marked(at(0));
        }
        // Seven of ten are left.
        assert!(matches!(guard.judge(at(1), 3, 7), Verdict::Hold { .. }));
        assert!(matches!(guard.judge(at(16), 3, 7), Verdict::Mark { .. }));
    }

    #[test]
    fn the_rate_bounds_any_span() {
        let mut guard = guard(100, Some((2, 60)));
        assert_eq!(guard.judge(at(0), 5, 9), Verdict::Mark { at_most: 2 });
        guard.marked(at(0));
        guard.marked(at(30));
        assert_eq!(guard.judge(at(59), 3, 7), Verdict::Mark { at_most: 0 });
        assert_eq!(guard.judge(at(60), 3, 7), Verdict::Mark { at_most: 1 });
    }
}
