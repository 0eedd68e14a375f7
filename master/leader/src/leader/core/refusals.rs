//! Counts the refused operations of frameworks, and reports repeats at growing intervals. The audit
//! log keeps whole Raft entries, so a repeat must not become one: `handlers/accept.rs` proposes no
//! ACCEPT without effect for a framework that is listed here.
//!
//! The API keeps the same record of refused SUBSCRIBE and UPDATE_FRAMEWORK calls. They are shown
//! after `STUCK_CALLS` calls, or after one if the framework stays down. Neither record is
//! replicated, so a new leader does not know earlier refusals.

use std::collections::BTreeMap;
use std::time::Duration;

use resources::types::id::{AgentId, FrameworkId, Principal};
use resources::types::time::Timestamp;
use resources::types::truncate;

use crate::hooks;
use crate::leader::types::event::{Action, Origin, Proposal};
use crate::leader::types::stalls::{Attempt, Stall};
use crate::state::State;
use crate::state::command::accept::{Part, Step, parts};
use crate::state::command::audit::Subject;
use crate::state::command::refusal::{Cause, Refusal};
use crate::state::command::{CommandKind, EdgeOutcome, EdgeRequest, SourceAddr, level};
use crate::state::frameworks::Framework;

/// Distinct refusals counted per framework. Further ones share one count per type of operation.
const DISTINCT_MAX: usize = 16;
/// Resources by which refusals are told apart.
const RESOURCES_MAX: usize = 4;
/// The time between the reports of one refusal doubles within these limits.
const REPORT_DELAY_MIN: Duration = Duration::from_secs(10);
const REPORT_DELAY_MAX: Duration = Duration::from_secs(3_600);
/// A refusal that is not repeated for this long is forgotten.
const RETENTION: Duration = REPORT_DELAY_MAX;
const SCAN_INTERVAL: Duration = Duration::from_millis(500);
/// A framework is stuck after this many refused calls, while the last is recent.
const STUCK_CALLS: u32 = 3;
const RECENT: Duration = Duration::from_secs(300);

/// The recent refusals of each framework. Services have their own backoff and events.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    by_framework: BTreeMap<FrameworkId, Ledger>,
    scan_at: Timestamp,
}

#[derive(Debug, Default)]
struct Ledger {
    principal: Option<Principal>,
    /// The address of the last call that was not proposed.
    source: Option<SourceAddr>,
    tallies: Vec<Tally>,
}

#[derive(Debug)]
struct Tally {
    attempt: Attempt,
    /// The last attempt as text, with its ids.
    text: String,
    /// Whether it counts all further refusals of its type.
    is_overflow: bool,
    /// Calls in which it was the first refusal, since such an operation last ran. Later refusals in
    /// a call tend to follow from the first.
    streak: u32,
    last_at: Timestamp,
    /// Attempts since the last report, and those of them that are not in the Raft log.
    unreported: u32,
    unaudited: u32,
    report_at: Timestamp,
    delay: Duration,
}

/// The outcome of one ACCEPT.
pub(super) struct Verdict<'a> {
    pub(super) agent_id: Option<&'a AgentId>,
    pub(super) steps: &'a [Step],
    pub(super) refused: Vec<Refusal>,
    /// The caller's address, if the call is not in the Raft log.
    pub(super) unlogged: Option<&'a SourceAddr>,
}

impl Refusals {
    pub(super) fn has(&self, framework_id: &FrameworkId) -> bool {
        self.by_framework.contains_key(framework_id)
    }

    pub(super) fn record(
        &mut self,
        state: &State,
        framework: &Framework,
        verdict: Verdict<'_>,
        now: Timestamp,
    ) {
        let Verdict { agent_id, steps, refused, unlogged } = verdict;
        if refused.is_empty() && !self.has(&framework.id)
            || state.level() < level::REFUSALS
            || hooks::is_service(state, &framework.id)
        {
            return;
        }
        let ledger = self.by_framework.entry(framework.id.clone()).or_default();
        ledger.principal.clone_from(&framework.info.principal);
        ledger.source = unlogged.cloned().or(ledger.source.take());
        let first = refused.first().map(|it| it.position);
        let mut refused = refused.into_iter().peekable();
        for (position, part) in parts(steps).iter().enumerate() {
            if let Some(refusal) = refused.next_if(|it| it.position == position) {
                let tally = ledger.tally(part, agent_id, refusal.cause, now);
                tally.streak = tally.streak.saturating_add(u32::from(first == Some(position)));
                tally.unreported = tally.unreported.saturating_add(1);
                tally.unaudited = tally.unaudited.saturating_add(u32::from(unlogged.is_some()));
            } else if unlogged.is_none() {
                ledger.end_streaks(part.kind, agent_id);
            }
        }
    }

    /// Makes the reports that are due, and forgets old refusals and removed frameworks.
    pub(super) fn tick(&mut self, state: &State, now: Timestamp, wall: Timestamp) -> Vec<Action> {
        let mut actions = Vec::new();
        if now < self.scan_at {
            return actions;
        }
        self.scan_at = now + SCAN_INTERVAL;
        self.by_framework.retain(|id, ledger| {
            let is_removed = state.framework(id).is_none();
            if is_removed {
                ledger.tallies.iter_mut().for_each(|it| it.report_at = now);
            }
            actions.extend(ledger.report(id, now, wall));
            // A framework whose refusals all differ would fill each free place at once.
            let is_kept = |it: &Tally| now.since(it.last_at) < RETENTION;
            if !ledger.tallies.iter().any(|it| it.is_overflow && is_kept(it)) {
                ledger.tallies.retain(is_kept);
            }
            !is_removed && !ledger.tallies.is_empty()
        });
        actions
    }

    pub(super) fn stalls(&self, now: Timestamp) -> Vec<(FrameworkId, Stall)> {
        let mut stalls = Vec::new();
        for (id, ledger) in &self.by_framework {
            for Tally { attempt, streak, last_at, .. } in &ledger.tallies {
                if *streak >= STUCK_CALLS && now.since(*last_at) < RECENT {
                    let stall = Stall::Refused { attempt: attempt.clone(), times: *streak };
                    stalls.push((id.clone(), stall));
                }
            }
        }
        stalls
    }
}

impl Ledger {
    /// Returns the tally of a refusal, with that refusal as its last attempt.
    fn tally(
        &mut self,
        part: &Part<'_>,
        agent_id: Option<&AgentId>,
        cause: Cause,
        now: Timestamp,
    ) -> &mut Tally {
        let consumed = part.operation.iter().flat_map(|it| it.consumed());
        let attempt = Attempt {
            kind: part.kind.to_owned(),
            agent_id: agent_id.cloned(),
            consumed: consumed.take(RESOURCES_MAX).collect(),
            cause,
            is_denied: part.is_denied,
        };
        let is_same = |it: &Tally| match (&it.attempt.cause, &attempt.cause) {
            // These texts name an offer, so no two are equal.
            (Cause::Call(_), Cause::Call(_)) => it.attempt.kind == attempt.kind,
            _ => it.attempt == attempt,
        };
        let is_shared = |it: &Tally| it.is_overflow && it.attempt.kind == attempt.kind;
        let found = self.tallies.iter().position(|it| is_same(it) || is_shared(it));
        let (count, text) = (self.tallies.len(), truncate::message(part).to_string());
        if let Some(index) = found {
            let tally = &mut self.tallies[index];
            (tally.attempt, tally.text, tally.last_at) = (attempt, text, now);
        } else {
            self.tallies.push(Tally {
                attempt,
                text,
                is_overflow: count >= DISTINCT_MAX,
                streak: 0,
                last_at: now,
                unreported: 0,
                unaudited: 0,
                report_at: now,
                delay: REPORT_DELAY_MIN,
            });
        }
        &mut self.tallies[found.unwrap_or(count)]
    }

    /// Notes that an operation ran. Only a refusal that names resources is tied to its agent.
    fn end_streaks(&mut self, kind: &str, agent_id: Option<&AgentId>) {
        for Tally { attempt, streak, .. } in &mut self.tallies {
            let is_near = attempt.consumed.is_empty() || attempt.agent_id.as_ref() == agent_id;
            if attempt.kind == kind && is_near {
                *streak = 0;
            }
        }
    }

    fn report(&mut self, id: &FrameworkId, now: Timestamp, wall: Timestamp) -> Vec<Action> {
        let (mut actions, mut requests) = (Vec::new(), Vec::new());
        for tally in self.tallies.iter_mut().filter(|it| it.unreported > 0 && it.report_at <= now) {
            tally.report_at = now + tally.delay;
            tally.delay = REPORT_DELAY_MAX.min(tally.delay * 2);
            let Attempt { agent_id, cause, is_denied, .. } = &tally.attempt;
            let agent = agent_id.as_ref().map(|it| format!(" {it}")).unwrap_or_default();
            let others = if tally.is_overflow { " and others of its type" } else { "" };
            let cause = truncate::message(cause);
            let text = format!("accept {id}{agent} [{}]{others}: {cause}", tally.text);
            let times = std::mem::take(&mut tally.unreported);
            actions.push(Action::Warn(format!("operation refused ×{times}: {text}")));
            let times = std::mem::take(&mut tally.unaudited);
            if let Some(source) = self.source.clone().filter(|_| times > 0) {
                let status = if *is_denied { 403 } else { 409 };
                requests.push(EdgeRequest {
                    at: wall,
                    principal: self.principal.clone(),
                    source,
                    call: "ACCEPT".into(),
                    outcome: EdgeOutcome::Refused { status, reason: text.into() },
                    times,
                    subject: Some(Subject { agent_id: agent_id.clone(), ..Subject::default() }),
                });
            }
        }
        if !requests.is_empty() {
            let kind = Box::new(CommandKind::RecordRequests { requests, omitted: 0 });
            let proposal = Proposal::Command { principal: None, source: None, kind };
            actions.push(Action::Propose(Origin::Internal, proposal));
        }
        actions
    }
}
