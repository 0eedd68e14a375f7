//! Handles ACCEPT: holds its offers, proposes it, and returns unused resources to the allocator. An
//! ACCEPT with invalid offers may be a retry, so it is answered from the current state of its tasks
//! and operations, without a proposal. So is one without effect that follows a refusal.

use resources::types::id::{AgentId, FrameworkId};
use resources::types::time::Timestamp;

use super::reconciliation::{AcceptFailure, failed_accept_notices};
use crate::hooks;
use crate::leader::core::Core;
use crate::leader::core::offers::{Hold, TakeResult, TakenOffers};
use crate::leader::core::refusals::Verdict;
use crate::leader::types::event::{Action, Origin, Proposal, RequestId};
use crate::leader::types::request::ProposeFailure;
use crate::leader::types::scheduler::{SchedulerCall, SchedulerError, SchedulerRequest};
use crate::state::State;
use crate::state::command::accept::{Accept, Step};
use crate::state::command::refusal::Cause;
use crate::state::command::{FeedbackState, Response, SourceAddr};
use crate::state::frameworks::Framework;

impl Core {
    pub(crate) fn accept(
        &mut self,
        state: &State,
        framework: &Framework,
        request_id: RequestId,
        call: Box<SchedulerCall>,
        now: Timestamp,
    ) -> Vec<Action> {
        let SchedulerRequest::Accept { offer_ids, steps, refuse } = &call.request else {
            return Vec::new();
        };
        let request = (steps.as_slice(), &call.source);
        match self.offers.take(&framework.id, offer_ids) {
            TakeResult::Held(holder) => {
                self.offers.queue_retry(holder, (request_id, call));
                Vec::new()
            }
            TakeResult::Invalid { reason, discarded } => {
                self.count_declined(&framework.id, discarded);
                let reason = AcceptFailure::InvalidOffers(&reason);
                let mut actions = self.fail_accept(state, framework, None, request, reason, now);
                actions.push(Action::AnswerScheduler(request_id, Ok(())));
                actions
            }
            TakeResult::Taken(taken) if is_empty_accept(steps) => {
                self.offers.decline_taken(&taken, *refuse, now);
                self.count_declined(&framework.id, taken.offers.len());
                vec![Action::AnswerScheduler(request_id, Ok(()))]
            }
            TakeResult::Taken(taken) if !self.sessions.is_live(&taken.agent_id) => {
                self.offers.discard(&taken.offers);
                let agent_id = Some(&taken.agent_id);
                let mut actions = self.fail_accept(
                    state,
                    framework,
                    agent_id,
                    request,
                    AcceptFailure::AgentDisconnected,
                    now,
                );
                actions.push(Action::AnswerScheduler(request_id, Ok(())));
                actions
            }
            TakeResult::Taken(taken) => {
                self.propose_accept(state, framework, request_id, *call, taken, now)
            }
        }
    }

    fn propose_accept(
        &mut self,
        state: &State,
        framework: &Framework,
        request_id: RequestId,
        call: SchedulerCall,
        taken: TakenOffers,
        now: Timestamp,
    ) -> Vec<Action> {
        let SchedulerCall { principal, source, stream_id, request, .. } = call;
        let SchedulerRequest::Accept { offer_ids: _, steps, refuse } = request else {
            return Vec::new();
        };
        self.count_accepted(&framework.id, taken.offers.len());
        let proposed = taken.needed_for(&steps);
        let accept = Accept {
            framework_id: framework.id.clone(),
            agent_id: taken.agent_id.clone(),
            role: taken.role.clone(),
            offered: proposed.iter_with_shares().cloned().collect(),
            steps: steps.clone(),
        };
        // The trial repeats the work of `apply`, so only frameworks with refusals pay for it.
        let is_tried = self.refusals.has(&framework.id);
        let futile = is_tried.then(|| state.futile_accept(&accept, now, self.wall(now))).flatten();
        let rescinded = match futile {
            Some(_) => Vec::new(),
            None => self.offers.rescind_for_accept(state, &taken, &steps, now),
        };
        let mut actions = self.notify_rescinded(rescinded);
        let (offers, retries, arrived_at) = (taken.offers, Vec::new(), now);
        let hold = Hold { offers, proposed, steps, refuse, stream_id, retries, arrived_at };
        if let Some((refused, effects)) = futile {
            self.offers.settle(state, &hold, &accept.offered, now);
            // Settling clears this mark, without which no other offer is checked against the state.
            self.offers.capacity_changed(&accept.agent_id);
            let (agent_id, unlogged) = (Some(&accept.agent_id), Some(&source));
            let verdict = Verdict { agent_id, steps: &hold.steps, refused, unlogged };
            self.refusals.record(state, framework, verdict, now);
            actions.push(Action::AnswerScheduler(request_id, Ok(())));
            actions.extend(self.applied(state, effects, now));
            return actions;
        }
        self.offers.hold(request_id, hold);
        let proposal = Proposal::Accept { principal, source, accept: Box::new(accept) };
        actions.push(Action::Propose(Origin::Accept(request_id), proposal));
        actions
    }

    /// Completes an ACCEPT that was applied or rejected.
    pub(super) fn accept_decided(
        &mut self,
        state: &State,
        request_id: RequestId,
        response: Response,
        now: Timestamp,
    ) -> Vec<Action> {
        let mut actions = vec![Action::AnswerScheduler(request_id, Ok(()))];
        // A missing hold means that the term has ended. The framework reconciles with the next
        // leader.
        let Some(hold) = self.offers.remove_hold(request_id) else { return actions };
        let first = hold.offers.first().map(|(_, offer)| offer);
        let framework = first.and_then(|offer| state.framework(&offer.framework_id));
        let (agent_id, steps) = (first.map(|offer| &offer.agent_id), hold.steps.as_slice());
        match response {
            Response::AcceptApplied { unused, produced: _, refused } => {
                self.offers.settle(state, &hold, &unused, now);
                if let Some(framework) = framework {
                    let verdict = Verdict { agent_id, steps, refused, unlogged: None };
                    self.refusals.record(state, framework, verdict, now);
                }
            }
            Response::Rejected(rejection) => {
                self.offers.discard(&hold.offers);
                if let Some(framework) = framework {
                    let message = rejection.to_string();
                    // A service's operations have no ids, so no status would give it the reason.
                    if hooks::is_service(state, &framework.id) {
                        let refusal = Err(SchedulerError::Invalid(message.clone()));
                        actions = vec![Action::AnswerScheduler(request_id, refusal)];
                    }
                    let source = SourceAddr(format!("framework {}", framework.id).into());
                    let request = (steps, &source);
                    let reason = AcceptFailure::InvalidOffers(&message);
                    actions
                        .extend(self.fail_accept(state, framework, agent_id, request, reason, now));
                }
            }
            Response::Done
            | Response::RuleSet
            | Response::Service(_)
            | Response::Amended(_)
            | Response::Reclaimed(_)
            | Response::Declared(_)
            | Response::PurgeStarted { .. }
            | Response::MemberChangeAccepted { .. }
            | Response::Registered { .. }
            | Response::Accepted { .. }
            | Response::MoveStarted { .. }
            | Response::Transacted { .. }
            | Response::Subscribed { .. } => self.offers.discard(&hold.offers),
        }
        for (request_id, call) in hold.retries {
            actions.extend(self.scheduler_call_arrived(state, request_id, call, now));
        }
        actions
    }

    /// Completes an ACCEPT that was not proposed or whose outcome is unknown.
    pub(super) fn accept_undecided(
        &mut self,
        request_id: RequestId,
        failure: &ProposeFailure,
    ) -> Vec<Action> {
        let refuse = |id| {
            let error = SchedulerError::Propose(failure.clone());
            Action::AnswerScheduler(id, Err(error))
        };
        let mut actions = vec![refuse(request_id)];
        let retries = if failure.is_retryable() {
            let Some(hold) = self.offers.remove_hold(request_id) else { return actions };
            self.restore(hold)
        } else {
            self.offers.keep_holding(request_id)
        };
        actions.extend(retries.into_iter().map(|(id, _)| refuse(id)));
        actions
    }

    /// Makes held offers outstanding again if their agent and stream are still connected. Returns
    /// the queued retries.
    fn restore(&mut self, mut hold: Hold) -> Vec<(RequestId, Box<SchedulerCall>)> {
        let retries = std::mem::take(&mut hold.retries);
        let is_connected = hold.offers.first().is_some_and(|(_, offer)| {
            let stream = self.frameworks.stream(&offer.framework_id);
            let stream_id = stream.map(|stream| &stream.stream_id);
            stream_id == hold.stream_id.as_ref() && self.sessions.is_live(&offer.agent_id)
        });
        if is_connected {
            self.offers.restore(hold);
        } else {
            self.offers.discard(&hold.offers);
        }
        retries
    }

    fn fail_accept(
        &mut self,
        state: &State,
        framework: &Framework,
        agent_id: Option<&AgentId>,
        (steps, source): (&[Step], &SourceAddr),
        reason: AcceptFailure<'_>,
        now: Timestamp,
    ) -> Vec<Action> {
        let (outcome, text) = match reason {
            AcceptFailure::InvalidOffers(text) => (FeedbackState::Error, text),
            AcceptFailure::AgentDisconnected => {
                (FeedbackState::Dropped, "the agent is disconnected")
            }
        };
        let refused = state.refuse_all(&framework.id, steps, &Cause::Call(text.to_owned()));
        let verdict = Verdict { agent_id, steps, refused, unlogged: Some(source) };
        self.refusals.record(state, framework, verdict, now);
        for name in state.new_operations(&framework.id, steps) {
            self.counts.record_refusal(name, outcome);
        }
        let wall = self.wall(now);
        let Some(stream) = self.frameworks.stream(&framework.id) else { return Vec::new() };
        let notices = failed_accept_notices(state, framework, agent_id, steps, reason, wall);
        notices.into_iter().map(|notice| stream.notice(notice)).collect()
    }

    pub(super) fn count_declined(&mut self, framework_id: &FrameworkId, offers: usize) {
        let offers = offers as u64;
        self.counts.offers.declined += offers;
        self.counts.of_framework(framework_id).declined += offers;
    }

    fn count_accepted(&mut self, framework_id: &FrameworkId, offers: usize) {
        let offers = offers as u64;
        self.counts.offers.accepted += offers;
        self.counts.of_framework(framework_id).accepted += offers;
    }
}

/// Returns whether an ACCEPT has no operation and no task, which makes it a DECLINE.
fn is_empty_accept(steps: &[Step]) -> bool {
    steps.iter().all(|step| match step {
        Step::Operate { .. } => false,
        Step::Launch { tasks } => tasks.is_empty(),
        Step::LaunchGroup { tasks, .. } => tasks.is_empty(),
    })
}
