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
pub struct RemovalPolicy {
    /// `--recovery-agent-removal-limit`: if a larger share fails at once, none is marked.
    pub limit: Share,
    /// `--agent-removal-rate-limit`.
    pub rate: Option<Rate>,
    /// `--agent-timeout-spans-elections`.
    pub spans_elections: bool,
}

impl Default for RemovalPolicy {
    fn default() -> Self {
        Self { limit: Share::ALL, rate: None, spans_elections: false }
    }
}

#[derive(Debug)]
pub(super) struct RemovalLimiter {
    policy: RemovalPolicy,
    /// Losses within this window count as simultaneous.
    window: Duration,
    /// Times at which agents were recently marked, oldest first.
    marked: VecDeque<Timestamp>,
    /// Time at which the limit was last exceeded. Cleared after one window below the limit.
    exceeded_at: Option<Timestamp>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Up to this many agents may be marked now.
    Mark { at_most: usize },
    /// No agent may be marked. Carries the alarm text the first time.
    Block { alarm: Option<String> },
}

impl RemovalLimiter {
    pub(super) const fn new(policy: RemovalPolicy, window: Duration) -> Self {
        Self { policy, window, marked: VecDeque::new(), exceeded_at: None }
    }
    pub(super) const fn policy(&self) -> RemovalPolicy {
        self.policy
    }

    /// Returns whether a share limit is set. Without one, the caller need not count agents.
    pub(super) fn is_limited(&self) -> bool {
        self.policy.limit != Share::ALL
    }

    /// Decides how many agents may be marked, given the losses expected in the next window and the
    /// number of registered agents.
    pub(super) fn check(&mut self, now: Timestamp, losses: usize, counted: usize) -> Verdict {
        let RemovalPolicy { limit, rate, .. } = self.policy;
        let retention = rate.map_or(self.window, |rate| rate.per.max(self.window));
        while self.marked.front().is_some_and(|at| now.since(*at) >= retention) {
            self.marked.pop_front();
        }
        let within = |window: Duration| {
            let recent = self.marked.iter().rev().take_while(|at| now.since(**at) < window);
            recent.count()
        };
        let lost = losses + within(self.window);
        let all = counted + within(self.window);
        if losses > 0 && self.is_limited() && limit.is_exceeded(lost, all) {
            let is_first = self.exceeded_at.replace(now).is_none();
            let alarm = is_first.then(|| {
                format!(
                    "{lost} of {all} agents would become unreachable at once: none is marked until \
                     enough of them are back or are given up with `holdfast agent gone`"
                )
            });
            return Verdict::Block { alarm };
        }
        self.exceeded_at = self.exceeded_at.filter(|at| now.since(*at) < self.window);
        if self.exceeded_at.is_some() {
            // Agents return one by one, so give the last ones time too.
            return Verdict::Block { alarm: None };
        }
        let at_most = rate.map_or(usize::MAX, |rate| rate.count.saturating_sub(within(rate.per)));
        Verdict::Mark { at_most }
    }

    /// Undoes the last mark, after its proposal was lost.
    pub(super) fn undo_marked(&mut self) {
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

    fn limiter(limit: u32, rate: Option<(usize, u64)>) -> RemovalLimiter {
        let rate = rate.map(|(count, per)| Rate { count, per: Duration::from_secs(per) });
        RemovalLimiter::new(
            RemovalPolicy { limit: Share(limit * 10_000), rate, spans_elections: false },
            Duration::from_secs(15),
        )
    }

    #[test]
    fn default_policy_has_no_limit() {
        let mut guard = limiter(100, None);
        assert_eq!(guard.check(at(0), 7, 7), Verdict::Mark { at_most: usize::MAX });
    }

    #[test]
    fn large_loss_is_blocked_and_raises_one_alarm() {
        let mut guard = limiter(50, None);
        let first = guard.check(at(0), 6, 10);
        assert!(
            matches!(first, Verdict::Block { alarm: Some(text) } if text.starts_with("6 of 10"))
        );
        assert_eq!(guard.check(at(1), 6, 10), Verdict::Block { alarm: None });
        // One agent returned or was marked gone.
        assert_eq!(guard.check(at(2), 5, 10), Verdict::Block { alarm: None }, "others may follow");
        assert_eq!(guard.check(at(16), 5, 10), Verdict::Mark { at_most: usize::MAX });
    }

    #[test]
    fn recently_marked_agents_count_towards_the_limit() {
        let mut guard = limiter(50, None);
        for _ in 0..3 {
            guard.marked(at(0));
        }
        // Seven of ten are left.
        assert!(matches!(guard.check(at(1), 3, 7), Verdict::Block { .. }));
        assert!(matches!(guard.check(at(16), 3, 7), Verdict::Mark { .. }));
    }

    #[test]
    fn rate_limit_uses_a_sliding_window() {
        let mut guard = limiter(100, Some((2, 60)));
        assert_eq!(guard.check(at(0), 5, 9), Verdict::Mark { at_most: 2 });
        guard.marked(at(0));
        guard.marked(at(30));
        assert_eq!(guard.check(at(59), 3, 7), Verdict::Mark { at_most: 0 });
        assert_eq!(guard.check(at(60), 3, 7), Verdict::Mark { at_most: 1 });
    }
}
