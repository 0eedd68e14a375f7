//! Routes the outcome of each proposal, decided or not, to the caller or component that made it.

use resources::types::time::Timestamp;

use super::scheduler::answer;
use crate::leader::core::Core;
use crate::leader::types::event::{Action, Origin};
use crate::leader::types::request::ProposeFailure;
use crate::leader::types::scheduler::SchedulerError;
use crate::state::State;
use crate::state::command::Response;

impl Core {
    pub(crate) fn decided(
        &mut self,
        state: &State,
        origin: Origin,
        response: Response,
        now: Timestamp,
    ) -> Vec<Action> {
        match origin {
            Origin::Internal | Origin::TermStart => Vec::new(),
            Origin::LaterTerm => {
                self.sessions.term_check_ended(true);
                Vec::new()
            }
            Origin::Session(id) => self.sessions.registration_decided(state, id, response, now),
            Origin::Report(agent_id) => {
                self.sessions.report_decided(state, &agent_id, &response);
                Vec::new()
            }
            Origin::Tasks(agent_id) => {
                self.tasks.decided(&agent_id);
                Vec::new()
            }
            Origin::Call(call_id) => vec![self.call_decided(call_id, response)],
            Origin::Subscribe(request_id) => {
                self.subscribe_decided(state, request_id, response, now)
            }
            Origin::Scheduler(request_id) => vec![answer(request_id, &response)],
            Origin::Suppress(request_id, framework_id) => {
                self.suppress_ended(state, &framework_id);
                vec![answer(request_id, &response)]
            }
            Origin::Accept(request_id) => self.accept_decided(state, request_id, response, now),
            Origin::Disconnects => {
                self.frameworks.disconnects_ended();
                Vec::new()
            }
            Origin::MarkAway => {
                self.liveness.mark_away_ended();
                Vec::new()
            }
            Origin::Presence(agent_id) => {
                self.liveness.proposal_ended(&agent_id);
                Vec::new()
            }
            Origin::Unregister(id) => self.sessions.unregistration_decided(id, &response),
            Origin::Removal(framework_id) => {
                self.frameworks.removal_ended(&framework_id);
                Vec::new()
            }
        }
    }

    pub(crate) fn undecided(
        &mut self,
        state: &State,
        origin: Origin,
        failure: ProposeFailure,
    ) -> Vec<Action> {
        match origin {
            // An unregistering agent retries until it gets a response.
            Origin::Internal | Origin::Unregister(_) => Vec::new(),
            Origin::TermStart => {
                self.term_start_failed();
                Vec::new()
            }
            Origin::LaterTerm => {
                self.sessions.term_check_ended(false);
                Vec::new()
            }
            Origin::Session(id) => self.sessions.registration_undecided(id),
            Origin::Report(agent_id) => {
                self.sessions.report_undecided(&agent_id);
                Vec::new()
            }
            Origin::Tasks(agent_id) => {
                self.tasks.undecided(&agent_id);
                Vec::new()
            }
            Origin::Call(call_id) => vec![self.call_undecided(call_id, failure)],
            Origin::Subscribe(request_id) => self.subscribe_undecided(request_id, failure),
            Origin::Scheduler(request_id) => {
                let error = SchedulerError::Propose(failure);
                vec![Action::AnswerScheduler(request_id, Err(error))]
            }
            Origin::Suppress(request_id, framework_id) => {
                self.suppress_ended(state, &framework_id);
                let error = SchedulerError::Propose(failure);
                vec![Action::AnswerScheduler(request_id, Err(error))]
            }
            Origin::Accept(request_id) => self.accept_undecided(request_id, &failure),
            Origin::Disconnects => {
                self.frameworks.disconnects_ended();
                Vec::new()
            }
            Origin::MarkAway => {
                self.liveness.mark_away_ended();
                Vec::new()
            }
            Origin::Presence(agent_id) => {
                self.liveness.proposal_lost(&agent_id);
                Vec::new()
            }
            Origin::Removal(framework_id) => {
                self.frameworks.removal_ended(&framework_id);
                Vec::new()
            }
        }
    }
}
