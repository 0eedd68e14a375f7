//! Whom to ask for a session next, how soon, and how long to wait for the answer. Knows
//! addresses and how attempts ended; opens nothing itself. Next: `http.rs`.
//!
//! After a loss the agent waits for the turn that it was told, and every master is asked once
//! without a pause. Then one master after the other is asked every 10 to 30 ms: an election by a
//! reset takes about that long, and any follower of the new leader names it. Masters that cannot be
//! reached do not count: the next one is asked at once, and each at most once a pause. After 2 s of
//! it the pauses grow to 500 ms: no election is near, and many agents ask. All pauses are random in
//! part, so that agents which lost one master do not come back as one.
//!
//! An agent with a late turn is one of very many. Its pauses grow to that turn, and when a master
//! takes its call and does not answer, it waits twice as long as before: a leader that is slower
//! than the turns would else spend all its time on calls that were given up.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use resources::types::id::Term;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::Stop;
use super::foreign_masters::ForeignMasters;
use crate::config::Address;

const PAUSE_FAST_MIN: Duration = Duration::from_millis(10);
const PAUSE_FAST_MAX: Duration = Duration::from_millis(30);
/// How long an election may take for the fast pauses.
const FAST_FOR: Duration = Duration::from_secs(2);
const PAUSE_SLOW_MIN: Duration = Duration::from_millis(60);
const PAUSE_SLOW_MAX: Duration = Duration::from_millis(500);
/// Well below the 75 s after which an agent is unreachable, unless the masters are told otherwise.
const PAUSE_UNANSWERED_MAX: Duration = Duration::from_secs(30);
const PAUSE_REFUSED_MIN: Duration = Duration::from_millis(50);
const PAUSE_REFUSED_MAX: Duration = Duration::from_secs(60);
/// Each registration costs the other cluster a log entry.
const PAUSE_FOREIGN_MIN: Duration = Duration::from_millis(100);
/// A master that could not be reached is not followed to for this long, whoever names it.
const HOLD_DOWN: Duration = Duration::from_millis(200);
/// Hints followed in a row without a pause: more would be masters that point at each other.
const HINTS_MAX: usize = 3;
/// Least and most time for a connection, and from it to the answer. It doubles with each round,
/// so that a host which swallows packets is soon left for the next one, and a slow network is
/// waited for in the end.
const CONNECT_MIN: Duration = Duration::from_millis(100);
const CONNECT_MAX: Duration = Duration::from_secs(1);
const ANSWER_MIN: Duration = Duration::from_secs(1);
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Least time for the answer of a master that another one has just named as the leader: it lives,
/// and if it is slow then because many agents come to it. To ask it again would only cost it more.
const ANSWER_NAMED_MIN: Duration = Duration::from_secs(4);

/// How an attempt ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    /// This master does not lead; the one named does.
    NotLeading(Address),
    /// No connection to this master.
    Unreachable(String),
    /// This master has taken the call or the registration, and has not answered in time.
    Unanswered,
    /// A broken or silent stream, or a lower fence.
    Lost(String),
    /// A rule refused the agent.
    Refused(String),
    /// The master has no room for it now: it is to come after this time.
    TurnedAway(String, Duration),
    /// The secret is wrong: no master will take it.
    WrongSecret(String),
    /// This master belongs to another cluster.
    Foreign(String),
    /// Another agent runs on a copy of the work directory.
    Duplicate(String),
}

/// How long an attempt may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Patience {
    /// Until the connection stands.
    pub(super) connect: Duration,
    /// From there until the master answers.
    pub(super) answer: Duration,
}

/// The search for the leader.
#[derive(Debug)]
pub(super) struct Seeker {
    /// From `--master`. They are always kept: one may be a proxy, or a name that is moved later.
    configured: Vec<Address>,
    /// Those that the cluster has listed, then the other configured ones.
    masters: Vec<Address>,
    /// Their positions, the one that is asked next first.
    order: VecDeque<usize>,
    hint: Option<Address>,
    /// The master that is asked now, when another one has named it.
    named: Option<Address>,
    /// The master of the last session.
    last: Option<Address>,
    /// How long others go first when that session is lost.
    turn: Duration,
    hints_followed: usize,
    /// When the search began; none while there is a session.
    since: Option<Instant>,
    failures: u32,
    slow_pauses: u32,
    refusals: u32,
    unanswered: u32,
    unreachable: BTreeMap<Address, Instant>,
    foreign: ForeignMasters,
    /// Masters that could not be reached since the last pause or answer.
    refused_in_row: u32,
    /// The outage was told to the log.
    is_told: bool,
    /// A master of another cluster was logged during this search.
    has_met_foreign: bool,
    is_first: bool,
    random: StdRng,
}

impl Seeker {
    /// A search that begins with any of them. Whatever is left to chance follows from `seed`.
    pub(super) fn new(masters: Vec<Address>, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut order: VecDeque<usize> = (0..masters.len()).collect();
        order.rotate_left(random.random_range(0..masters.len()));
        Self {
            configured: masters.clone(),
            masters,
            order,
            hint: None,
            named: None,
            last: None,
            turn: Duration::ZERO,
            hints_followed: 0,
            since: None,
            failures: 0,
            slow_pauses: 0,
            refusals: 0,
            unanswered: 0,
            unreachable: BTreeMap::new(),
            foreign: ForeignMasters::default(),
            refused_in_row: 0,
            is_told: false,
            has_met_foreign: false,
            is_first: true,
            random,
        }
    }

    /// Replaces the masters that the cluster listed before.
    pub(super) fn learn(&mut self, listed: &[String]) {
        let mut masters: Vec<Address> = listed.iter().filter_map(|it| it.parse().ok()).collect();
        let others = self.configured.iter().filter(|master| !masters.contains(master));
        masters.extend(others.cloned().collect::<Vec<_>>());
        if masters != self.masters {
            self.order = (0..masters.len()).collect();
            self.masters = masters;
            self.ask_last_master_last();
        }
    }

    /// The master to ask now.
    pub(super) fn target(&mut self) -> Address {
        self.named = self.hint.take();
        self.named.clone().unwrap_or_else(|| {
            let target = self.masters[self.order[0]].clone();
            self.order.rotate_left(1);
            target
        })
    }

    /// How long to wait for it.
    pub(super) fn patience(&self) -> Patience {
        let rounds = self.failures / self.round();
        let grown = |least: Duration, most| doubled(least, rounds, most);
        // The one that was lost may be named by those who have not noticed.
        let is_new_leader = self.named.is_some() && self.named != self.last;
        let answer_min = if is_new_leader { ANSWER_NAMED_MIN } else { ANSWER_MIN };
        Patience { connect: grown(CONNECT_MIN, CONNECT_MAX), answer: grown(answer_min, ANSWER_MAX) }
    }

    /// A master has opened a session, with the turn for after its loss.
    pub(super) const fn offered(&mut self, turn: Duration) {
        self.turn = turn;
    }

    /// The search is over: this master leads.
    pub(super) fn registered(&mut self, target: &Address, agent_id: &str, term: Term) {
        let after = self.since.map(|since| since.elapsed()).unwrap_or_default();
        info!(agent_id, term = term.0, master = %target, ?after, "registered");
        self.last = Some(target.clone());
        self.is_first = false;
        self.is_told = false;
        self.has_met_foreign = false;
        self.since = None;
        self.hints_followed = 0;
        self.failures = 0;
        self.slow_pauses = 0;
        self.refusals = 0;
        self.unanswered = 0;
        self.unreachable.clear();
        self.foreign = ForeignMasters::default();
        self.ask_last_master_last();
    }

    /// The next search begins with the others, as they are listed: that is mostly by their ids,
    /// and of those the lowest stands for election first. Each wrong guess costs a connection.
    fn ask_last_master_last(&mut self) {
        if let Some(lost) = self.masters.iter().position(|it| Some(it) == self.last.as_ref()) {
            let others = (0..self.masters.len()).filter(|position| *position != lost);
            self.order = others.chain([lost]).collect();
        }
    }

    /// How long to wait before the next attempt; the error ends the agent.
    pub(super) fn next(
        &mut self,
        target: &Address,
        end: End,
        now: Instant,
    ) -> Result<Duration, Stop> {
        debug!(master = %target, ?end, "session ended");
        if !matches!(end, End::Unreachable(_)) {
            self.refused_in_row = 0;
        }
        if let End::NotLeading(leader) = &end
            && self.may_follow(leader, target, now)
        {
            self.since.get_or_insert(now);
            self.hints_followed += 1;
            self.hint = Some(leader.clone());
            self.foreign.redirected_by(target);
            return Ok(Duration::ZERO);
        }
        self.foreign.record(target, matches!(end, End::Foreign(_)), now);
        match end {
            End::NotLeading(_) => Ok(self.search(target, "does not lead", now)),
            End::Foreign(reason) if self.foreign.covers(&self.masters) => {
                Err(Stop::Refused(reason))
            }
            End::Foreign(reason) => {
                if !std::mem::replace(&mut self.has_met_foreign, true) {
                    warn!(master = %target, reason, "foreign cluster; trying the other masters");
                }
                // The redirect has worked: it does not count towards a loop of redirects.
                self.hints_followed = 0;
                Ok(self.search(target, &reason, now).max(PAUSE_FOREIGN_MIN))
            }
            End::Duplicate(reason) => Err(Stop::Duplicate(reason)),
            End::Unreachable(reason) => {
                self.unreachable.insert(target.clone(), now);
                self.refused_in_row += 1;
                let pause = self.search(target, &reason, now);
                if self.refused_in_row < self.round() {
                    return Ok(Duration::ZERO);
                }
                self.refused_in_row = 0;
                Ok(pause)
            }
            End::Unanswered => {
                let pause = self.search(target, "no answer", now);
                self.unanswered = self.unanswered.saturating_add(1);
                let turn = doubled(self.turn, self.unanswered, PAUSE_UNANSWERED_MAX);
                Ok(pause.max(self.jitter(turn)))
            }
            End::Lost(reason) => Ok(self.search(target, &reason, now)),
            End::Refused(reason) => {
                self.tell(target, &reason);
                self.refusals += 1;
                let pause = doubled(PAUSE_REFUSED_MIN, self.refusals - 1, PAUSE_REFUSED_MAX);
                Ok(self.jitter(pause))
            }
            End::TurnedAway(reason, wait) => {
                self.tell(target, &reason);
                // The same master again: it knows when it was promised.
                self.hint = Some(target.clone());
                Ok(wait.mul_f64(self.random.random_range(1.0..=1.5)))
            }
            End::WrongSecret(reason) => {
                Err(Stop::Refused(format!("master {target} refused the credential: {reason}")))
            }
        }
    }

    /// A hint is worth following at once, unless it leads back, or to a master that could not
    /// be reached a moment ago: followers name a dead leader until they know.
    fn may_follow(&self, leader: &Address, target: &Address, now: Instant) -> bool {
        let failed = self.unreachable.get(leader);
        let is_held_down = failed.is_some_and(|at| now.duration_since(*at) < HOLD_DOWN);
        leader != target && self.hints_followed < HINTS_MAX && !is_held_down
    }

    fn search(&mut self, target: &Address, reason: &str, now: Instant) -> Duration {
        let since = *self.since.get_or_insert(now);
        self.failures = self.failures.saturating_add(1);
        let was_registered = self.failures == 1 && !self.is_first;
        if was_registered {
            info!(master = %target, reason, "the session has ended");
        }
        // An election or a handover is nothing to warn of.
        if self.failures >= self.round() && now.duration_since(since) >= FAST_FOR {
            self.tell(target, reason);
        }
        if was_registered && !self.turn.is_zero() {
            return self.turn;
        }
        if self.failures < self.round() {
            return Duration::ZERO;
        }
        self.hints_followed = 0;
        if now.duration_since(since) < FAST_FOR {
            return self.random.random_range(PAUSE_FAST_MIN..=PAUSE_FAST_MAX);
        }
        self.slow_pauses = self.slow_pauses.saturating_add(1);
        self.jitter(doubled(PAUSE_SLOW_MIN, self.slow_pauses - 1, PAUSE_SLOW_MAX.max(self.turn)))
    }

    /// Between half of it and all of it.
    fn jitter(&mut self, pause: Duration) -> Duration {
        pause.mul_f64(self.random.random_range(0.5..=1.0))
    }

    fn round(&self) -> u32 {
        u32::try_from(self.masters.len()).unwrap_or(u32::MAX)
    }

    fn tell(&mut self, target: &Address, reason: &str) {
        if !self.is_told {
            self.is_told = true;
            warn!(master = %target, reason, "no session with a leading master");
        }
    }
}

fn doubled(least: Duration, times: u32, most: Duration) -> Duration {
    least.saturating_mul(2_u32.saturating_pow(times.min(16))).min(most)
}

#[cfg(test)]
mod tests;
