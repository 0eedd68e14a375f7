//! Handles operator calls. A valid call is proposed after the offers that it needs are rescinded.
//! An invalid one is rejected without a log entry, but only after a read barrier proves that the
//! state is current. Calls from unknown frameworks wait for the same barrier.

use resources::types::time::Timestamp;

use crate::leader::core::{Core, RETRY_AFTER, ReportBatching};
use crate::leader::types::event::{Action, CallId, Origin, Proposal, RequestId};
use crate::leader::types::request::{Mutation, ProposeFailure, Request, RequestError};
use crate::leader::types::scheduler::{SchedulerCall, SchedulerError};
use crate::state::State;
use crate::state::cluster::rules::Rule;
use crate::state::command::Response;
use crate::state::command::rejection::Rejection;
use crate::state::operations::name;

/// Maximum number of calls that wait for the next read barrier.
const PARKED_CALLS_MAX: usize = 16_384;

/// Calls that fail against the local state, held until a read barrier proves it current.
#[derive(Debug, Default)]
pub(crate) struct ParkedCalls {
    /// Calls that arrived before the running barrier started.
    in_barrier: Vec<ParkedCall>,
    /// Calls that arrived later and need the next barrier.
    waiting: Vec<ParkedCall>,
    is_barrier_running: bool,
}

#[derive(Debug)]
enum ParkedCall {
    Request(CallId, Box<Request>),
    Scheduler(RequestId, Box<SchedulerCall>),
}

impl ParkedCalls {
    pub(crate) const fn new() -> Self {
        Self { in_barrier: Vec::new(), waiting: Vec::new(), is_barrier_running: false }
    }

    /// Fails all parked calls at the end of the term.
    pub(crate) fn fail_all(&mut self) -> Vec<Action> {
        let Self { in_barrier, waiting, is_barrier_running } = std::mem::take(self);
        // A running barrier will still report its end, so keep the flag.
        self.is_barrier_running = is_barrier_running;
        let calls = in_barrier.into_iter().chain(waiting);
        calls.map(|call| call.fail(ProposeFailure::NotLeader)).collect()
    }
}

impl ParkedCall {
    fn fail(self, failure: ProposeFailure) -> Action {
        match self {
            Self::Request(id, _) => Action::Answer(id, Err(RequestError::Propose(failure))),
            Self::Scheduler(id, _) => {
                Action::AnswerScheduler(id, Err(SchedulerError::Propose(failure)))
            }
        }
    }
}

impl Core {
    pub(crate) fn call_arrived(
        &mut self,
        state: &State,
        call_id: CallId,
        request: Box<Request>,
        now: Timestamp,
    ) -> Vec<Action> {
        if self.term().is_none() {
            let error = RequestError::Propose(ProposeFailure::NotLeader);
            return vec![Action::Answer(call_id, Err(error))];
        }
        if matches!(request.kind, Mutation::Admin(_)) {
            // Only `apply` checks an administrative command, and it needs no offers rescinded.
            return vec![self.propose_admin_call(state, call_id, request, now)];
        }
        let is_rejected = early_rejection(state, &request).is_some();
        if request.caller.key.is_none() {
            return if is_rejected {
                self.park(ParkedCall::Request(call_id, request))
            } else {
                self.propose_request(state, call_id, request, now)
            };
        }
        // The outcome for an idempotency key is in the log, so only a malformed call is rejected
        // locally. A call that is expected to fail must not rescind offers.
        let form_check = request.check_form();
        match form_check {
            Err(rejection) => vec![self.reject(call_id, &request, rejection)],
            Ok(()) if is_rejected => {
                vec![Action::Propose(Origin::Call(call_id), Proposal::Request(request))]
            }
            Ok(()) => self.propose_request(state, call_id, request, now),
        }
    }

    /// Proposes a call that passed the early check, and rescinds only the offers that it needs.
    fn propose_request(
        &mut self,
        state: &State,
        call_id: CallId,
        request: Box<Request>,
        now: Timestamp,
    ) -> Vec<Action> {
        self.report_batching =
            ReportBatching { has_call_in_batch: true, has_call_since_tick: true };
        if let Some(term) = &mut self.active_term {
            term.has_weight_update |= matches!(request.kind, Mutation::SetRule(Rule::Weights(_)));
        }
        let rescinded = self.offers.rescind_for(state, call_id, &request, now);
        let mut actions = self.notify_rescinded(rescinded);
        actions.push(Action::Propose(Origin::Call(call_id), Proposal::Request(request)));
        actions
    }

    pub(super) fn park_scheduler_call(
        &mut self,
        request_id: RequestId,
        call: Box<SchedulerCall>,
    ) -> Vec<Action> {
        self.park(ParkedCall::Scheduler(request_id, call))
    }

    fn park(&mut self, call: ParkedCall) -> Vec<Action> {
        if self.parked.waiting.len() >= PARKED_CALLS_MAX {
            return vec![call.fail(ProposeFailure::Overloaded { retry_after: RETRY_AFTER })];
        }
        self.parked.waiting.push(call);
        Vec::new()
    }

    pub(crate) fn start_barrier(&mut self) -> Option<Action> {
        if self.parked.is_barrier_running || self.parked.waiting.is_empty() {
            return None;
        }
        self.parked.is_barrier_running = true;
        self.parked.in_barrier = std::mem::take(&mut self.parked.waiting);
        Some(Action::StartBarrier)
    }

    pub(crate) fn barrier_ended(
        &mut self,
        state: &State,
        passed: bool,
        now: Timestamp,
    ) -> Vec<Action> {
        self.parked.is_barrier_running = false;
        let mut actions = Vec::new();
        for call in std::mem::take(&mut self.parked.in_barrier) {
            if !passed {
                actions.push(call.fail(ProposeFailure::NoLeader));
                continue;
            }
            actions.extend(match call {
                ParkedCall::Request(id, request) => match early_rejection(state, &request) {
                    None => self.propose_request(state, id, request, now),
                    Some(rejection) => vec![self.reject(id, &request, rejection)],
                },
                ParkedCall::Scheduler(id, call) => self.handle_scheduler_call(state, id, call, now),
            });
        }
        actions.extend(self.start_barrier());
        actions
    }

    pub(super) fn call_decided(&mut self, call_id: CallId, response: Response) -> Action {
        self.offers.release_claims(call_id);
        let answer = if let Response::Rejected(rejection) = response {
            Err(RequestError::Rejected(rejection))
        } else {
            Ok(response)
        };
        Action::Answer(call_id, answer)
    }

    pub(super) fn call_undecided(&mut self, call_id: CallId, failure: ProposeFailure) -> Action {
        self.offers.release_claims(call_id);
        Action::Answer(call_id, Err(RequestError::Propose(failure)))
    }

    fn reject(&mut self, call_id: CallId, request: &Request, rejection: Rejection) -> Action {
        for (_, operation) in request.operations().operations {
            self.counts.record_rejection(name(operation));
        }
        Action::Answer(call_id, Err(RequestError::Rejected(rejection)))
    }
}

/// Returns the rejection that the state would give. A broken invariant is left for `apply` to find,
/// because that raises the alarm.
fn early_rejection(state: &State, request: &Request) -> Option<Rejection> {
    let rejection = request.check(state).err()?;
    let is_fault = matches!(rejection.root(), Rejection::Fault { .. });
    (!is_fault).then_some(rejection)
}
