//! Decides which master to try next, after what delay, and with which timeouts. It does no I/O;
//! `tests.rs` covers each kind of outcome.
//!
//! After losing a session, the agent waits for the reconnect delay that the leader assigned, then
//! tries every master once without a pause. After that it tries one every 10 to 30 ms, which is
//! about how long an election takes after a connection reset; any follower of the new leader
//! redirects to it. Unreachable masters are skipped without a pause, at most once per round. After
//! 2 s the pauses grow to 500 ms, because no election is imminent and many agents are polling. All
//! pauses have jitter, so that agents do not return at the same moment.
//!
//! A long reconnect delay means a large cluster. An agent then waits that much longer for an
//! answer. Its pauses grow up to that delay, and double whenever a master accepts the call but does
//! not answer. Otherwise an overloaded leader would spend all its time on calls that have already
//! timed out.
//!
//! An agent that has just started does not know the size of the cluster. It takes repeated timeouts
//! as a sign that many others are starting, and then retries at a random time in a growing window.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use resources::types::id::Term;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::Stop;
use super::foreign_masters::ForeignMasters;
use crate::config::Address;

const PAUSE_FAST_MIN: Duration = Duration::from_millis(10);
const PAUSE_FAST_MAX: Duration = Duration::from_millis(30);
/// How long the short pauses are used; an election should finish within this time.
const FAST_RETRY_PERIOD: Duration = Duration::from_secs(2);
const PAUSE_SLOW_MIN: Duration = Duration::from_millis(60);
const PAUSE_SLOW_MAX: Duration = Duration::from_millis(500);
/// Well below the masters' default of 75 s after which an agent is unreachable.
const PAUSE_UNANSWERED_MAX: Duration = Duration::from_secs(30);
/// Bounds of the window over which first registrations are spread after timeouts.
const STAGGER_MIN: Duration = Duration::from_millis(500);
const STAGGER_MAX: Duration = Duration::from_secs(16);
/// The reconnect delay from which a cluster counts as large: that of the 400th agent.
const STAGGERED_DELAY_MIN: Duration = Duration::from_millis(50);
const PAUSE_REFUSED_MIN: Duration = Duration::from_millis(50);
const PAUSE_REFUSED_MAX: Duration = Duration::from_secs(60);
/// Each registration costs the other cluster a log entry.
const PAUSE_FOREIGN_MIN: Duration = Duration::from_millis(100);
/// How long redirects to an unreachable master are ignored.
const HOLD_DOWN: Duration = Duration::from_millis(200);
/// Maximum number of redirects followed without a pause. More would indicate a redirect loop.
const HINTS_MAX: usize = 3;
/// Bounds of the connect and response timeouts. They double with each round, so that a host that
/// drops packets is skipped quickly while a slow network still works eventually.
const CONNECT_MIN: Duration = Duration::from_millis(100);
const CONNECT_MAX: Duration = Duration::from_secs(1);
const RESPONSE_MIN: Duration = Duration::from_secs(1);
const RESPONSE_MAX: Duration = Duration::from_secs(5);
/// Minimum response timeout for a leader reached by redirect. It is known to be alive, and if it is
/// slow, that is from load, which a retry would only increase.
const RESPONSE_REDIRECTED_MIN: Duration = Duration::from_secs(4);
/// The registration timeout, to which the reconnect delay (by default up to 12.5 s) is added.
const WELCOME_MIN: Duration = Duration::from_secs(5);

/// The outcome of a connection attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AttemptOutcome {
    /// This master is a follower and redirected to the given leader.
    NotLeader(Address),
    /// The connection failed.
    Unreachable(String),
    /// Connecting timed out, or no socket was available.
    Congested(String),
    /// The master accepted the call or registration but did not answer in time.
    Unanswered,
    /// A broken or silent stream, or a lower fence.
    Lost(String),
    /// The master rejected the agent.
    Refused(String),
    /// The master is busy and asked for a retry after this delay.
    RetryLater(String, Duration),
    /// The credential is wrong, so no master will accept it.
    WrongSecret(String),
    /// This master belongs to another cluster.
    Foreign(String),
    /// Another agent runs on a copy of the work directory.
    Duplicate(String),
}

/// The timeouts of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Timeouts {
    /// Time to establish the connection.
    pub(super) connect: Duration,
    /// Time from connecting until the master responds.
    pub(super) response: Duration,
}

impl Timeouts {
    pub(super) const MAX: Self = Self { connect: CONNECT_MAX, response: RESPONSE_MAX };
}

/// The state of the search for the leader.
#[derive(Debug)]
pub(super) struct LeaderFinder {
    /// The masters from `--master`. They are always kept, because one may be a proxy or a DNS name
    /// that moves.
    configured: Vec<Address>,
    /// The masters that the cluster listed, followed by the other configured ones.
    masters: Vec<Address>,
    /// Indexes into `masters`, in the order in which they are tried.
    order: VecDeque<usize>,
    hint: Option<Address>,
    /// The current target, if it came from a redirect.
    redirect_target: Option<Address>,
    /// The master of the last session.
    last_master: Option<Address>,
    /// The delay before reconnecting after that session is lost.
    reconnect_delay: Duration,
    hints_followed: usize,
    /// The start of the search; `None` during a session.
    search_started_at: Option<Instant>,
    failures: u32,
    slow_pauses: u32,
    refusals: u32,
    unanswered: u32,
    /// Recent timeouts of this search.
    timeout_count: u32,
    unreachable: BTreeMap<Address, Instant>,
    foreign: ForeignMasters,
    /// Consecutive unreachable masters since the last pause or response.
    unreachable_in_row: u32,
    /// Whether the outage has been logged.
    is_outage_logged: bool,
    /// A master of another cluster was logged during this search.
    is_foreign_logged: bool,
    is_first: bool,
    rng: StdRng,
}

impl LeaderFinder {
    /// Starts a search at a random master. All randomness derives from `seed`.
    pub(super) fn new(masters: Vec<Address>, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut order: VecDeque<usize> = (0..masters.len()).collect();
        order.rotate_left(rng.random_range(0..masters.len().max(1)));
        Self {
            configured: masters.clone(),
            masters,
            order,
            hint: None,
            redirect_target: None,
            last_master: None,
            reconnect_delay: Duration::ZERO,
            hints_followed: 0,
            search_started_at: None,
            failures: 0,
            slow_pauses: 0,
            refusals: 0,
            unanswered: 0,
            timeout_count: 0,
            unreachable: BTreeMap::new(),
            foreign: ForeignMasters::default(),
            unreachable_in_row: 0,
            is_outage_logged: false,
            is_foreign_logged: false,
            is_first: true,
            rng,
        }
    }

    /// Replaces the masters that the cluster listed before.
    pub(super) fn update_masters(&mut self, listed: &[String]) {
        let mut masters: Vec<Address> =
            listed.iter().filter_map(|it| Address::parse_lenient(it)).collect();
        let others = self.configured.iter().filter(|master| !masters.contains(master));
        masters.extend(others.cloned().collect::<Vec<_>>());
        if masters != self.masters {
            self.order = (0..masters.len()).collect();
            self.masters = masters;
            self.deprioritize_last_master();
        }
    }

    /// Returns whether no master is known, as before the first lookup at a `zk://` URL.
    pub(super) const fn is_empty(&self) -> bool {
        self.masters.is_empty()
    }

    /// Returns whether the known masters have failed for longer than an election takes.
    pub(super) const fn is_in_outage(&self) -> bool {
        self.is_outage_logged
    }

    /// Makes the leader at a `zk://` URL the configured master, from the next update of the list.
    pub(super) fn detected(&mut self, leader: Option<Address>) {
        if let Some(leader) = leader {
            self.configured = vec![leader];
        }
    }

    /// Returns whether this process has yet to register.
    pub(super) const fn is_first(&self) -> bool {
        self.is_first
    }

    /// Makes a confirmed new leader the next target. The reconnect delay does not apply, because
    /// the leader paces its hints.
    pub(super) fn follow(&mut self, leader: Address) {
        info!(master = %leader, "another master has become the leader");
        self.search_started_at.get_or_insert_with(Instant::now);
        self.hint = Some(leader);
    }

    /// Returns the window for the next try of a registration, once there have been more
    /// timeouts than a silent minority of the masters explains.
    fn stagger_window(&self) -> Option<Duration> {
        let excess = self.timeout_count.checked_sub(self.master_count() / 2 + 1)?;
        // An election while a fleet starts sends its registered agents into the same congestion.
        let is_staggered = self.is_first || self.is_behind_many();
        is_staggered.then(|| backoff(STAGGER_MIN, excess, STAGGER_MAX))
    }

    /// Returns whether so many agents reconnect before this one that the leader may be busy.
    fn is_behind_many(&self) -> bool {
        self.reconnect_delay >= STAGGERED_DELAY_MIN
    }

    /// Returns the master to try now.
    pub(super) fn target(&mut self) -> Address {
        self.redirect_target = self.hint.take();
        self.redirect_target.clone().unwrap_or_else(|| {
            let target = self.masters[self.order[0]].clone();
            self.order.rotate_left(1);
            target
        })
    }

    /// Returns the timeouts for the current attempt.
    pub(super) fn timeouts(&self) -> Timeouts {
        // Waiting costs a busy leader nothing, whereas a retry discards the work done so far.
        // The reconnect delay estimates the leader's work on the agents ahead of this one.
        let patience = RESPONSE_MAX.saturating_add(self.reconnect_delay);
        if let Some(window) = self.stagger_window() {
            let response = patience.saturating_add(window);
            return Timeouts { connect: CONNECT_MAX + window / 2, response };
        }
        let rounds = self.failures / self.master_count();
        let scaled = |min: Duration, max| backoff(min.max(self.reconnect_delay), rounds, max);
        // Followers that have not noticed the failure still redirect to the lost leader.
        let is_new_leader =
            self.redirect_target.is_some() && self.redirect_target != self.last_master;
        let response_min = if is_new_leader { RESPONSE_REDIRECTED_MIN } else { RESPONSE_MIN };
        let response =
            if self.is_behind_many() { patience } else { scaled(response_min, RESPONSE_MAX) };
        Timeouts { connect: scaled(CONNECT_MIN, CONNECT_MAX), response }
    }

    /// Returns how long a registration may take. The reconnect delay estimates the leader's work on
    /// the agents ahead of this one, and registering again would only add to that work.
    pub(super) fn welcome_timeout(&self) -> Duration {
        (WELCOME_MIN + self.stagger_window().unwrap_or_default())
            .saturating_add(self.reconnect_delay)
    }

    /// Stores the reconnect delay that the master sent when it opened the session.
    pub(super) const fn set_reconnect_delay(&mut self, delay: Duration) {
        self.reconnect_delay = delay;
    }

    /// Ends the search after a successful registration.
    pub(super) fn registered(&mut self, target: &Address, agent_id: &str, term: Term) {
        let after =
            self.search_started_at.map(|started_at| started_at.elapsed()).unwrap_or_default();
        info!(agent_id, term = term.0, master = %target, ?after, "registered");
        self.last_master = Some(target.clone());
        self.is_first = false;
        self.is_outage_logged = false;
        self.is_foreign_logged = false;
        self.search_started_at = None;
        self.hints_followed = 0;
        self.failures = 0;
        self.slow_pauses = 0;
        self.refusals = 0;
        self.unanswered = 0;
        self.timeout_count = 0;
        self.unreachable.clear();
        self.foreign = ForeignMasters::default();
        self.deprioritize_last_master();
    }

    /// Orders the next search: the other masters as listed, then the current one. The list is
    /// usually sorted by id, and the lowest id campaigns first. Each wrong guess costs a
    /// connection.
    fn deprioritize_last_master(&mut self) {
        if let Some(lost) = self.masters.iter().position(|it| Some(it) == self.last_master.as_ref())
        {
            let others = (0..self.masters.len()).filter(|position| *position != lost);
            self.order = others.chain([lost]).collect();
        }
    }

    /// Records an attempt's outcome and returns the delay before the next. An error ends the agent.
    pub(super) fn next(
        &mut self,
        target: &Address,
        end: AttemptOutcome,
        now: Instant,
    ) -> Result<Duration, Stop> {
        debug!(master = %target, ?end, "session ended");
        match end {
            AttemptOutcome::Congested(_) | AttemptOutcome::Unanswered => {
                self.timeout_count += u32::from(self.stagger_window() < Some(STAGGER_MAX));
            }
            // These suggest an outage rather than load.
            AttemptOutcome::Lost(_) | AttemptOutcome::Unreachable(_) => {
                self.timeout_count = self.timeout_count.saturating_sub(1);
            }
            _ => {}
        }
        let pause = self.pause_after(target, end, now)?;
        // A redirect is followed at once, and the leader spreads the retries that it asks for.
        Ok(match self.stagger_window().filter(|_| self.hint.is_none()) {
            Some(window) => pause.max(self.rng.random_range(Duration::ZERO..=window)),
            None => pause,
        })
    }

    fn pause_after(
        &mut self,
        target: &Address,
        end: AttemptOutcome,
        now: Instant,
    ) -> Result<Duration, Stop> {
        if !matches!(end, AttemptOutcome::Unreachable(_) | AttemptOutcome::Congested(_)) {
            self.unreachable_in_row = 0;
        }
        if let AttemptOutcome::NotLeader(leader) = &end
            && self.may_follow(leader, target, now)
        {
            self.search_started_at.get_or_insert(now);
            self.hints_followed += 1;
            self.hint = Some(leader.clone());
            self.foreign.redirected_by(target);
            return Ok(Duration::ZERO);
        }
        self.foreign.record(target, matches!(end, AttemptOutcome::Foreign(_)), now);
        match end {
            AttemptOutcome::NotLeader(_) => Ok(self.record_failure(target, "does not lead", now)),
            AttemptOutcome::Foreign(reason) if self.foreign.are_all_foreign(&self.masters) => {
                Err(Stop::Refused(reason))
            }
            AttemptOutcome::Foreign(reason) => {
                if !std::mem::replace(&mut self.is_foreign_logged, true) {
                    warn!(master = %target, reason, "foreign cluster; trying the other masters");
                }
                // The redirect has worked: it does not count towards a loop of redirects.
                self.hints_followed = 0;
                Ok(self.record_failure(target, &reason, now).max(PAUSE_FOREIGN_MIN))
            }
            AttemptOutcome::Duplicate(reason) => Err(Stop::Duplicate(reason)),
            AttemptOutcome::Unreachable(reason) | AttemptOutcome::Congested(reason) => {
                self.unreachable.insert(target.clone(), now);
                self.unreachable_in_row += 1;
                let pause = self.record_failure(target, &reason, now);
                if self.unreachable_in_row < self.master_count() {
                    return Ok(Duration::ZERO);
                }
                self.unreachable_in_row = 0;
                Ok(pause)
            }
            AttemptOutcome::Unanswered => {
                let pause = self.record_failure(target, "no answer", now);
                self.unanswered = self.unanswered.saturating_add(1);
                let delay = backoff(self.reconnect_delay, self.unanswered, PAUSE_UNANSWERED_MAX);
                Ok(pause.max(self.jitter(delay)))
            }
            AttemptOutcome::Lost(reason) => Ok(self.record_failure(target, &reason, now)),
            AttemptOutcome::Refused(reason) => {
                self.log_outage(target, &reason);
                self.refusals += 1;
                let pause = backoff(PAUSE_REFUSED_MIN, self.refusals - 1, PAUSE_REFUSED_MAX);
                Ok(self.jitter(pause))
            }
            AttemptOutcome::RetryLater(reason, wait) => {
                self.log_outage(target, &reason);
                // Return to the same master, which has reserved a slot for this agent.
                self.hint = Some(target.clone());
                Ok(wait.mul_f64(self.rng.random_range(1.0..=1.5)))
            }
            AttemptOutcome::WrongSecret(reason) => {
                Err(Stop::Refused(format!("master {target} refused the credential: {reason}")))
            }
        }
    }

    /// Returns whether to follow a redirect immediately. It is ignored if it loops or leads to a
    /// recently unreachable master: followers name a dead leader until they notice.
    fn may_follow(&self, leader: &Address, target: &Address, now: Instant) -> bool {
        let failed = self.unreachable.get(leader);
        let is_held_down = failed.is_some_and(|at| now.duration_since(*at) < HOLD_DOWN);
        leader != target && self.hints_followed < HINTS_MAX && !is_held_down
    }

    fn record_failure(&mut self, target: &Address, reason: &str, now: Instant) -> Duration {
        let started_at = *self.search_started_at.get_or_insert(now);
        self.failures = self.failures.saturating_add(1);
        let was_registered = self.failures == 1 && !self.is_first;
        if was_registered {
            info!(master = %target, reason, "the session has ended");
        }
        // A short election or leadership transfer needs no warning.
        if self.failures >= self.master_count()
            && now.duration_since(started_at) >= FAST_RETRY_PERIOD
        {
            self.log_outage(target, reason);
        }
        if was_registered && !self.reconnect_delay.is_zero() {
            return self.reconnect_delay;
        }
        if self.failures < self.master_count() {
            return Duration::ZERO;
        }
        self.hints_followed = 0;
        if now.duration_since(started_at) < FAST_RETRY_PERIOD {
            return self.rng.random_range(PAUSE_FAST_MIN..=PAUSE_FAST_MAX);
        }
        self.slow_pauses = self.slow_pauses.saturating_add(1);
        self.jitter(backoff(
            PAUSE_SLOW_MIN,
            self.slow_pauses - 1,
            PAUSE_SLOW_MAX.max(self.reconnect_delay),
        ))
    }

    /// Returns a random duration between half of `pause` and all of it.
    fn jitter(&mut self, pause: Duration) -> Duration {
        pause.mul_f64(self.rng.random_range(0.5..=1.0))
    }

    fn master_count(&self) -> u32 {
        u32::try_from(self.masters.len()).unwrap_or(u32::MAX)
    }

    fn log_outage(&mut self, target: &Address, reason: &str) {
        if !self.is_outage_logged {
            self.is_outage_logged = true;
            warn!(master = %target, reason, "no session with a leading master");
        }
    }
}

fn backoff(min: Duration, times: u32, max: Duration) -> Duration {
    min.saturating_mul(2_u32.saturating_pow(times.min(16))).min(max)
}

#[cfg(test)]
mod tests;
