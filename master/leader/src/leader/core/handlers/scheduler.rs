//! Handles all scheduler calls except SUBSCRIBE and ACCEPT. See docs/mesos/scheduler-api.md. A call
//! that must survive a failover is answered once it is applied.
//!
//! A KILL is ignored if the task has ended or `agent_id` is wrong, and an unknown task is
//! reconciled instead. A DECLINE ignores unknown offers and those of other frameworks. The answer
//! to an inverse offer is recorded in the maintenance status.

use std::collections::BTreeSet;
use std::time::Duration;

use agent_protocol::message::Instruction;
use resources::task::ExecutorName;
use resources::types::id::{AgentId, FrameworkId, OperationId, TaskId, UpdateId};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use super::reconciliation::Unrecorded;
use crate::hooks;
use crate::leader::core::Core;
use crate::leader::core::frameworks::BacklogItem;
use crate::leader::types::event::{Action, Origin, Proposal, RequestId};
use crate::leader::types::request::ProposeFailure;
use crate::leader::types::scheduler::{SchedulerCall, SchedulerError, SchedulerRequest};
use crate::state::State;
use crate::state::command::accept::Step;
use crate::state::command::{CommandKind, Response};
use crate::state::frameworks::Framework;
use crate::state::frameworks::tasks::KillRequest;

/// The way in which a call is processed.
enum CallOutcome {
    /// Propose this command and answer when it is applied.
    Log(CommandKind),
    /// Like `Log`, for a change of the suppressed roles.
    Suppress(CommandKind),
    /// Execute these actions and answer at once.
    Done(Vec<Action>),
}

impl CallOutcome {
    fn done(action: Option<Action>) -> Self {
        Self::Done(action.into_iter().collect())
    }
    fn suppress(kind: Option<CommandKind>) -> Self {
        kind.map_or_else(|| Self::Done(Vec::new()), Self::Suppress)
    }
}

/// Incoming calls.
impl Core {
    pub(crate) fn scheduler_call_arrived(
        &mut self,
        state: &State,
        request_id: RequestId,
        call: Box<SchedulerCall>,
        now: Timestamp,
    ) -> Vec<Action> {
        if self.term().is_none() {
            self.counts.messages.dropped += 1;
            let error = SchedulerError::Propose(ProposeFailure::NotLeader);
            return vec![Action::AnswerScheduler(request_id, Err(error))];
        }
        if state.framework(&call.framework_id).is_none() {
            // Another leader may have subscribed the framework. Only a read barrier rules that out.
            return self.park_scheduler_call(request_id, call);
        }
        self.handle_scheduler_call(state, request_id, call, now)
    }

    /// Handles a call whose framework is known or that has passed a read barrier.
    pub(super) fn handle_scheduler_call(
        &mut self,
        state: &State,
        request_id: RequestId,
        call: Box<SchedulerCall>,
        now: Timestamp,
    ) -> Vec<Action> {
        let Some(framework) = state.framework(&call.framework_id) else {
            return vec![Action::AnswerScheduler(
                request_id,
                Err(SchedulerError::UnknownFramework),
            )];
        };
        if let Err(error) = self.check_call(framework, &call) {
            return vec![Action::AnswerScheduler(request_id, Err(error))];
        }
        self.counts.record_call(call.request.name());
        if let SchedulerRequest::Accept { steps, .. } = &call.request {
            let launches = steps.iter().filter(|step| !matches!(step, Step::Operate { .. }));
            self.counts.messages.launches += launches.count() as u64;
            return self.accept(state, framework, request_id, call, now);
        }
        let SchedulerCall { principal, source, request, .. } = *call;
        if let SchedulerRequest::UseReserved(accept) = request {
            // `apply` checks that the resources are free. An offer that has them is then rescinded,
            // as after an operator's call.
            self.counts.messages.launches += 1;
            let proposal = Proposal::Accept { principal, source, accept };
            return vec![Action::Propose(Origin::Scheduler(request_id), proposal)];
        }
        let (origin, kind) = match self.process_call(state, framework, request, now) {
            CallOutcome::Log(kind) => (Origin::Scheduler(request_id), kind),
            CallOutcome::Suppress(kind) => {
                (Origin::Suppress(request_id, framework.id.clone()), kind)
            }
            CallOutcome::Done(mut actions) => {
                actions.push(Action::AnswerScheduler(request_id, Ok(())));
                return actions;
            }
        };
        let (source, kind) = (Some(source), Box::new(kind));
        vec![Action::Propose(origin, Proposal::Command { principal, source, kind })]
    }

    /// Processes a call that passed all checks.
    fn process_call(
        &mut self,
        state: &State,
        framework: &Framework,
        request: SchedulerRequest,
        now: Timestamp,
    ) -> CallOutcome {
        let framework_id = framework.id.clone();
        match request {
            SchedulerRequest::Accept { .. }
            | SchedulerRequest::UseReserved(_)
            | SchedulerRequest::Request => CallOutcome::Done(Vec::new()),
            SchedulerRequest::RespondToInverseOffers { offer_ids, is_accepted, refuse } => {
                self.respond_to_inverse_offers(&framework_id, &offer_ids, is_accepted, refuse, now);
                CallOutcome::Done(Vec::new())
            }
            SchedulerRequest::Demand(demands) => {
                CallOutcome::Done(self.meet_demands(state, &framework_id, demands, now))
            }
            SchedulerRequest::Teardown => {
                CallOutcome::Log(CommandKind::RemoveFramework { framework_id, expected: None })
            }
            SchedulerRequest::Update(subscription) => {
                CallOutcome::Log(CommandKind::UpdateFramework { framework_id, subscription })
            }
            SchedulerRequest::Decline { offer_ids, refuse } => {
                let declined = self.offers.decline(&framework_id, &offer_ids, refuse, now);
                self.count_declined(&framework_id, declined);
                // Otherwise each pending service would hold an agent for a whole interval.
                if declined > 0 && hooks::is_service(state, &framework_id) {
                    self.offers.request_cycle();
                }
                CallOutcome::Done(Vec::new())
            }
            SchedulerRequest::Revive(roles) => {
                CallOutcome::suppress(self.revive(framework, &roles))
            }
            SchedulerRequest::Suppress(roles) => {
                CallOutcome::suppress(self.suppress(framework, &roles))
            }
            SchedulerRequest::Kill { task_id, agent_id, grace } => {
                self.kill(state, framework, task_id, agent_id, grace, now)
            }
            SchedulerRequest::Shutdown { agent_id, executor_id } => {
                let name = ExecutorName { framework_id, executor_id };
                let message = Instruction::ShutDownExecutor(name);
                CallOutcome::done(self.sessions.instruct(&agent_id, message))
            }
            SchedulerRequest::Message { agent_id, executor_id, data } => {
                self.counts.messages.to_executors.record(self.sessions.is_live(&agent_id));
                let executor = ExecutorName { framework_id, executor_id };
                let message = Instruction::ExecutorMessage { executor, data };
                CallOutcome::done(self.sessions.instruct(&agent_id, message))
            }
            SchedulerRequest::Acknowledge { agent_id, task_id, uuid } => {
                self.acknowledge(framework, agent_id, task_id, uuid)
            }
            SchedulerRequest::AcknowledgeOperation { framework_operation_id, uuid } => {
                self.acknowledge_operation(state, framework, framework_operation_id, uuid)
            }
            SchedulerRequest::Reconcile(tasks) => {
                CallOutcome::Done(self.reconcile(state, framework, tasks, now))
            }
            SchedulerRequest::ReconcileOperations(operations) => {
                CallOutcome::Done(self.reconcile_operations(state, framework, operations, now))
            }
        }
    }

    /// Checks the call's principal, that the framework is subscribed, and the stream id.
    fn check_call(
        &self,
        framework: &Framework,
        call: &SchedulerCall,
    ) -> Result<(), SchedulerError> {
        if let Some(principal) = &call.principal
            && framework.info.principal.as_ref() != Some(principal)
        {
            let message =
                format!("framework {} does not belong to principal '{principal}'", framework.id);
            return Err(SchedulerError::WrongPrincipal(message));
        }
        let stream = self.frameworks.stream(&framework.id);
        let stream = stream.ok_or(SchedulerError::NotSubscribed)?;
        match &call.stream_id {
            Some(stream_id) if *stream_id == stream.stream_id => Ok(()),
            Some(stream_id) => Err(SchedulerError::WrongStream(format!(
                "Mesos-Stream-Id '{stream_id}' is not that of the framework's subscription"
            ))),
            None => {
                Err(SchedulerError::WrongStream("the header Mesos-Stream-Id is missing".to_owned()))
            }
        }
    }

    fn revive(&mut self, framework: &Framework, roles: &BTreeSet<Role>) -> Option<CommandKind> {
        let roles = resolve_roles(framework, roles)?;
        self.offers.revive(&framework.id, &roles.iter().cloned().collect::<Vec<Role>>());
        let before = self.frameworks.stream(&framework.id)?.suppressed(framework);
        let suppressed = before.difference(&roles).cloned().collect();
        self.set_suppressed(framework, suppressed)
    }

    fn suppress(&mut self, framework: &Framework, roles: &BTreeSet<Role>) -> Option<CommandKind> {
        let roles = resolve_roles(framework, roles)?;
        self.offers.suppress(&framework.id, &roles.iter().cloned().collect::<Vec<Role>>());
        let before = self.frameworks.stream(&framework.id)?.suppressed(framework);
        let suppressed = before.union(&roles).cloned().collect();
        self.set_suppressed(framework, suppressed)
    }

    /// Returns the command that sets the suppressed roles, or `None` if they are unchanged.
    fn set_suppressed(
        &mut self,
        framework: &Framework,
        suppressed: BTreeSet<Role>,
    ) -> Option<CommandKind> {
        let stream = self.frameworks.stream_mut(&framework.id)?;
        if *stream.suppressed(framework) == suppressed {
            return None;
        }
        stream.suppress(suppressed.clone());
        Some(CommandKind::SetSuppressed { framework_id: framework.id.clone(), suppressed })
    }

    fn kill(
        &mut self,
        state: &State,
        framework: &Framework,
        task_id: TaskId,
        agent_id: Option<AgentId>,
        grace: Option<Duration>,
        now: Timestamp,
    ) -> CallOutcome {
        let framework_id = framework.id.clone();
        let Some(task) = framework.tasks.get(&task_id) else {
            let target = Unrecorded::new(state, framework, &self.offers).launching_on(&task_id);
            if target.is_some_and(|target| agent_id.as_ref().is_none_or(|id| id == target)) {
                // The log has the kill after the launch.
                return CallOutcome::Log(CommandKind::Kill { framework_id, task_id, grace });
            }
            return CallOutcome::Done(self.reconcile(
                state,
                framework,
                vec![(task_id, agent_id)],
                now,
            ));
        };
        let is_wrong_agent = agent_id.is_some_and(|agent_id| agent_id != task.agent_id);
        if is_wrong_agent || task.is_ended() {
            return CallOutcome::Done(Vec::new());
        }
        if task.kill == Some(KillRequest { grace }) {
            // The kill is already in the log, so only resend it to the agent.
            let message = Instruction::Kill { framework_id, task_id, grace, stop: None };
            let message = hooks::with_stop_notice(state, message);
            return CallOutcome::done(self.sessions.instruct(&task.agent_id, message));
        }
        CallOutcome::Log(CommandKind::Kill { framework_id, task_id, grace })
    }

    /// Proposes the acknowledgement of a terminal status, which completes the task. Other
    /// acknowledgements go only to the agent.
    fn acknowledge(
        &mut self,
        framework: &Framework,
        agent_id: AgentId,
        task_id: TaskId,
        uuid: UpdateId,
    ) -> CallOutcome {
        let framework_id = framework.id.clone();
        self.tasks.acknowledged(&framework_id, &task_id, uuid);
        let task = framework.tasks.get(&task_id);
        self.counts.messages.acknowledgements.record(task.is_some());
        let status = task.and_then(|task| task.status());
        let is_terminal =
            status.is_some_and(|known| known.uuid == Some(uuid) && known.state.is_terminal());
        if is_terminal {
            return CallOutcome::Log(CommandKind::AcknowledgeTask { framework_id, task_id, uuid });
        }
        let message = Instruction::AcknowledgeStatus { framework_id, task_id, uuid };
        CallOutcome::done(self.sessions.instruct(&agent_id, message))
    }

    fn acknowledge_operation(
        &mut self,
        state: &State,
        framework: &Framework,
        framework_operation_id: OperationId,
        uuid: UpdateId,
    ) -> CallOutcome {
        let record = state.framework_operation(&framework.id, &framework_operation_id);
        let status = record.and_then(|record| record.status());
        if status.is_none_or(|status| status.uuid != Some(uuid)) {
            return CallOutcome::Done(Vec::new());
        }
        self.status_retries.cancel(&framework.id, &framework_operation_id);
        let framework_id = framework.id.clone();
        CallOutcome::Log(CommandKind::AcknowledgeOperation {
            framework_id,
            framework_operation_id,
            uuid,
        })
    }

    fn reconcile(
        &mut self,
        state: &State,
        framework: &Framework,
        tasks: Vec<(TaskId, Option<AgentId>)>,
        now: Timestamp,
    ) -> Vec<Action> {
        let Some(stream) = self.frameworks.stream_mut(&framework.id) else { return Vec::new() };
        if tasks.is_empty() {
            let all = framework.tasks.keys();
            stream
                .backlog
                .extend(all.map(|task_id| BacklogItem::ReconcileTask(task_id.clone(), None)));
        } else {
            stream
                .backlog
                .extend(tasks.into_iter().map(|(id, agent)| BacklogItem::ReconcileTask(id, agent)));
        }
        self.send_backlog(state, &framework.id, now)
    }

    fn reconcile_operations(
        &mut self,
        state: &State,
        framework: &Framework,
        operations: Vec<(OperationId, Option<AgentId>)>,
        now: Timestamp,
    ) -> Vec<Action> {
        let Some(stream) = self.frameworks.stream_mut(&framework.id) else { return Vec::new() };
        if operations.is_empty() {
            let all = framework.operations.keys();
            stream.backlog.extend(all.map(|framework_operation_id| {
                BacklogItem::ReconcileOperation(framework_operation_id.clone(), None)
            }));
        } else {
            let message = operations.into_iter();
            stream
                .backlog
                .extend(message.map(|(id, agent)| BacklogItem::ReconcileOperation(id, agent)));
        }
        self.send_backlog(state, &framework.id, now)
    }
}

/// Completion of proposed calls.
impl Core {
    pub(super) fn suppress_ended(&mut self, state: &State, framework_id: &FrameworkId) {
        if let Some(stream) = self.frameworks.stream_mut(framework_id) {
            stream.suppression_ended();
        }
        self.sync_framework(state, framework_id);
    }

    /// Updates the allocator's view of a framework, including suppressions that are still in
    /// flight.
    pub(super) fn sync_framework(&mut self, state: &State, framework_id: &FrameworkId) {
        let Some(framework) = state.framework(framework_id) else { return };
        let stream = self.frameworks.stream(framework_id);
        let suppressed = stream.map_or(&framework.suppressed, |s| s.suppressed(framework));
        self.offers.framework_changed(state, framework, suppressed);
    }
}

/// Returns the reply to a call whose command was decided.
pub(crate) fn answer(request_id: RequestId, response: &Response) -> Action {
    let answer = match response {
        Response::Rejected(rejection) => Err(SchedulerError::Invalid(rejection.to_string())),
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
        | Response::Subscribed { .. }
        | Response::AcceptApplied { .. } => Ok(()),
    };
    Action::AnswerScheduler(request_id, answer)
}

/// Returns the given roles, or all of the framework's if none is given. Returns `None` if it lacks
/// one of them, in which case the whole call is ignored.
fn resolve_roles(framework: &Framework, roles: &BTreeSet<Role>) -> Option<BTreeSet<Role>> {
    if roles.is_empty() {
        return Some(framework.info.roles.clone());
    }
    roles.is_subset(&framework.info.roles).then(|| roles.clone())
}
