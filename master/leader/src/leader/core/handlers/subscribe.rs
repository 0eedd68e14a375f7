//! Handles SUBSCRIBE: proposes it, attaches the stream, and resends the statuses that the framework
//! missed.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use resources::task::TaskState;
use resources::types::id::{FrameworkId, StreamId, TaskId};
use resources::types::time::Timestamp;

use super::reconciliation::Unrecorded;
use crate::leader::core::frameworks::BacklogItem;
use crate::leader::core::{Core, RETRY_AFTER};
use crate::leader::types::event::{Action, Origin, Proposal, RequestId};
use crate::leader::types::request::ProposeFailure;
use crate::leader::types::scheduler::{SchedulerError, SchedulerEvent, SubscribeRequest};
use crate::state::State;
use crate::state::command::{CommandKind, Notice, Response};
use crate::state::frameworks::Framework;

impl Core {
    pub(crate) fn subscribe_arrived(
        &mut self,
        state: &State,
        request_id: RequestId,
        request: Box<SubscribeRequest>,
    ) -> Vec<Action> {
        // A rejection by masters that were left behind would be an ERROR, which ends a framework.
        let failure = match self.term() {
            None => Some(ProposeFailure::NotLeader),
            Some(_) => state.is_left_behind().then_some(ProposeFailure::NoLeader),
        };
        if let Some(failure) = failure {
            self.counts.messages.dropped += 1;
            let error = SchedulerError::Propose(failure);
            return vec![
                Action::AnswerScheduler(request_id, Err(error)),
                Action::EndStream(request.stream_id),
            ];
        }
        self.counts.messages.authenticated += u64::from(request.principal.is_some());
        self.counts.messages.resubscriptions += u64::from(request.framework_id.is_some());
        // Leave all validation to `apply`: this master may have been deposed and its state be
        // stale.
        let proposal = Proposal::Command {
            principal: request.principal.clone(),
            source: Some(request.source.clone()),
            kind: Box::new(CommandKind::Subscribe {
                framework_id: request.framework_id.clone(),
                subscription: Box::new(request.subscription.clone()),
            }),
        };
        self.frameworks.subscribing(request_id, request);
        vec![Action::Propose(Origin::Subscribe(request_id), proposal)]
    }

    pub(super) fn subscribe_decided(
        &mut self,
        state: &State,
        request_id: RequestId,
        response: Response,
        now: Timestamp,
    ) -> Vec<Action> {
        let Some((request, is_open)) = self.frameworks.subscribe_ended(request_id) else {
            let error = SchedulerError::Propose(ProposeFailure::NotLeader);
            return vec![Action::AnswerScheduler(request_id, Err(error))];
        };
        let stream_id = request.stream_id;
        match response {
            Response::Subscribed { framework_id, epoch: _ } if is_open => {
                let mut actions = vec![Action::AnswerScheduler(request_id, Ok(()))];
                let Some(framework) = state.framework(&framework_id) else {
                    actions.push(Action::EndStream(stream_id));
                    return actions;
                };
                self.counts.frameworks_subscribed += 1;
                // No RESCIND is needed: the new stream never saw these offers, and the old one
                // closes.
                self.offers.withdraw_for_framework(&framework_id);
                actions.extend(self.frameworks.attach_stream(framework, stream_id, now));
                self.offers.framework_connected(state, framework);
                actions.extend(self.resend_unacknowledged(state, framework, now));
                self.disk_faults.subscribed(state, framework, &mut self.frameworks);
                actions
            }
            // The scheduler disconnected meanwhile. The next check proposes its disconnection.
            Response::Subscribed { .. } => {
                vec![Action::AnswerScheduler(request_id, Ok(())), Action::EndStream(stream_id)]
            }
            Response::Rejected(rejection) if !rejection.is_retryable() => {
                let notice = Box::new(Notice::Error(rejection.to_string()));
                let event = SchedulerEvent::Notice(notice);
                vec![
                    Action::AnswerScheduler(request_id, Ok(())),
                    Action::SendEvent(stream_id.clone(), Box::new(event)),
                    Action::EndStream(stream_id),
                ]
            }
            Response::Rejected(_)
            | Response::Done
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
            | Response::AcceptApplied { .. } => {
                let failure = ProposeFailure::Overloaded { retry_after: RETRY_AFTER };
                let error = SchedulerError::Propose(failure);
                vec![Action::AnswerScheduler(request_id, Err(error)), Action::EndStream(stream_id)]
            }
        }
    }

    pub(super) fn subscribe_undecided(
        &mut self,
        request_id: RequestId,
        failure: ProposeFailure,
    ) -> Vec<Action> {
        let error = SchedulerError::Propose(failure);
        let mut actions = vec![Action::AnswerScheduler(request_id, Err(error))];
        if let Some((request, _)) = self.frameworks.subscribe_ended(request_id) {
            actions.push(Action::EndStream(request.stream_id));
        }
        actions
    }

    /// Resends the unacknowledged task and operation statuses of a framework.
    fn resend_unacknowledged(
        &mut self,
        state: &State,
        framework: &Framework,
        now: Timestamp,
    ) -> Vec<Action> {
        self.status_retries.remove_framework(&framework.id);
        let unacknowledged: BTreeSet<TaskId> =
            self.tasks.unacknowledged_tasks(&framework.id).cloned().collect();
        let ended = framework.tasks.values().filter(|task| task.is_ended());
        let ended = ended.map(|task| task.task_id.clone());
        let statuses: BTreeSet<TaskId> = unacknowledged.into_iter().chain(ended).collect();
        let feedback = state.unacknowledged_statuses(&framework.id);
        let feedback =
            feedback.map(|status| BacklogItem::OperationStatus(status.framework_operation_id));
        let Some(stream) = self.frameworks.stream_mut(&framework.id) else { return Vec::new() };
        stream.backlog.extend(statuses.into_iter().map(BacklogItem::TaskStatus).chain(feedback));
        self.send_backlog(state, &framework.id, now)
    }

    /// Handles a stream that the scheduler closed: the framework gets no more offers.
    pub(crate) fn stream_ended(&mut self, stream_id: &StreamId) -> Vec<Action> {
        if let Some(framework_id) = self.frameworks.on_stream_closed(stream_id) {
            self.counts.messages.streams_closed += 1;
            self.offers.framework_disconnected(&framework_id);
            self.status_retries.remove_framework(&framework_id);
        }
        Vec::new()
    }

    /// Sends as much of a framework's backlog as the current credit allows.
    pub(crate) fn send_backlog(
        &mut self,
        state: &State,
        framework_id: &FrameworkId,
        now: Timestamp,
    ) -> Vec<Action> {
        let wall = self.wall(now);
        let Some(framework) = state.framework(framework_id) else { return Vec::new() };
        let Some(stream) = self.frameworks.stream_mut(framework_id) else { return Vec::new() };
        let offers = &self.offers;
        let unrecorded = LazyCell::new(|| Unrecorded::new(state, framework, offers));
        let mut actions = Vec::new();
        for item in stream.backlog.take() {
            let mut notice = match item {
                BacklogItem::ReconcileTask(task_id, agent_id) => {
                    let known = framework.tasks.get(&task_id).map(|it| it.current_status(wall));
                    let status =
                        known.or_else(|| unrecorded.task_status(&task_id, agent_id.as_ref(), wall));
                    status.map(Notice::Task)
                }
                BacklogItem::ReconcileOperation(operation_id, agent_id) => {
                    let status = unrecorded.operation_status(&operation_id, agent_id.as_ref());
                    Some(Notice::Operation(status))
                }
                BacklogItem::TaskHealth(task_id) => {
                    let status = framework.tasks.get(&task_id).map(|it| it.current_status(wall));
                    status.filter(|it| it.state == TaskState::Running).map(Notice::Task)
                }
                BacklogItem::TaskStatus(task_id) => {
                    let stored = self.tasks.unacknowledged(framework_id, &task_id).cloned();
                    let task = framework.tasks.get(&task_id).filter(|task| task.is_ended());
                    let known = || task.and_then(|task| task.owned_status());
                    stored.or_else(known).filter(|status| status.uuid.is_some()).map(Notice::Task)
                }
                BacklogItem::OperationStatus(operation_id) => {
                    let record = state.framework_operation(framework_id, &operation_id);
                    let unacknowledged = record.filter(|record| !record.is_acknowledged);
                    let status = unacknowledged.and_then(|record| record.status());
                    match &status {
                        Some(_) => self.status_retries.mark_sent(framework_id, &operation_id, now),
                        None => self.status_retries.cancel(framework_id, &operation_id),
                    }
                    status.map(Notice::Operation)
                }
            };
            if let Some(Notice::Task(status)) = &mut notice {
                self.disk_faults.mark(framework_id, status);
            }
            actions.extend(notice.map(|notice| stream.notice(notice)));
        }
        actions
    }
}
