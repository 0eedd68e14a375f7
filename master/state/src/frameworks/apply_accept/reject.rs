//! Builds the status updates for an ACCEPT that is void as a whole. A task or operation that
//! already exists gets its current status, so that a retry does no harm. This is a pure query,
//! which the leader also uses for unknown offers.

use resources::task::{StatusReason, TaskInfo, TaskState};
use resources::types::id::{AgentId, FrameworkId, OperationId};
use resources::types::time::Timestamp;

use crate::State;
use crate::command::accept::{Accept, Part, Step, parts};
use crate::command::refusal::{Cause, Refusal};
use crate::command::{Effect, FeedbackState, Notice, OperationStatus};
use crate::frameworks::Framework;
use crate::frameworks::tasks::master_status;
use crate::operations::name;

/// The reason that a whole ACCEPT is void, and the statuses to send for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoidAccept {
    pub(super) reason: StatusReason,
    /// The task state for partition-aware frameworks. Others get TASK_LOST.
    pub(super) state: TaskState,
    /// The state for operations that have a framework-assigned id.
    pub(super) feedback: FeedbackState,
    pub(super) cause: Cause,
}

impl State {
    pub(super) fn void_accept(
        &self,
        wall: Timestamp,
        accept: &Accept,
        void: &VoidAccept,
    ) -> (Vec<Refusal>, Vec<Effect>) {
        let (id, agent_id) = (&accept.framework_id, Some(&accept.agent_id));
        let notices = self.void_accept_notices(wall, id, agent_id, &accept.steps, void);
        let notify = |notice| Effect::Notify(id.clone(), Box::new(notice));
        let refused = self.new_operations(id, &accept.steps);
        let counts = refused.map(|name| Effect::CountRefusal(name, void.feedback));
        let effects = notices.into_iter().map(notify).chain(counts).collect();
        (self.refuse_all(id, &accept.steps, &void.cause), effects)
    }

    /// Returns a refusal for each part of a void ACCEPT that is not a retry.
    pub fn refuse_all(&self, id: &FrameworkId, steps: &[Step], cause: &Cause) -> Vec<Refusal> {
        let is_retry = |part: &Part<'_>| {
            part.id.is_some_and(|own| self.framework_operation(id, own).is_some())
                || part.tasks.iter().any(|task| self.task(id, &task.task_id).is_some())
        };
        let new = parts(steps).into_iter().enumerate().filter(|(_, part)| !is_retry(part));
        new.map(|(position, _)| Refusal { position, cause: cause.clone() }).collect()
    }

    /// Returns the types of the operations to count for a void ACCEPT. It leaves out retries, and
    /// invalid operations, which the API has counted.
    pub fn new_operations(
        &self,
        framework_id: &FrameworkId,
        steps: &[Step],
    ) -> impl Iterator<Item = &'static str> {
        steps.iter().filter_map(move |step| {
            let Step::Operate { framework_operation_id: id, operation, .. } = step else {
                return None;
            };
            let known = id.as_ref().and_then(|id| self.framework_operation(framework_id, id));
            operation.as_ref().ok().filter(|_| known.is_none()).map(name)
        })
    }

    /// Returns the status updates for every step of a void ACCEPT.
    fn void_accept_notices(
        &self,
        wall: Timestamp,
        framework_id: &FrameworkId,
        agent_id: Option<&AgentId>,
        steps: &[Step],
        void: &VoidAccept,
    ) -> Vec<Notice> {
        let Some(framework) = self.framework(framework_id) else { return Vec::new() };
        let builder = NoticeBuilder { state: self, framework, agent_id, wall, void };
        let mut notices = Vec::new();
        for step in steps {
            match step {
                Step::Operate { framework_operation_id: None, .. } => {}
                Step::Operate { framework_operation_id: Some(framework_operation_id), .. } => {
                    notices.push(builder.operation(framework_operation_id));
                }
                Step::Launch { tasks } => {
                    notices.extend(tasks.iter().map(|launched| builder.task(&launched.task)));
                }
                Step::LaunchGroup { executor: _, tasks, refused: _ } => {
                    notices.extend(tasks.iter().map(|task| builder.task(task)));
                }
            }
        }
        notices
    }
}

struct NoticeBuilder<'a> {
    state: &'a State,
    framework: &'a Framework,
    agent_id: Option<&'a AgentId>,
    wall: Timestamp,
    void: &'a VoidAccept,
}

impl NoticeBuilder<'_> {
    fn operation(&self, framework_operation_id: &OperationId) -> Notice {
        let known = self.state.framework_operation(&self.framework.id, framework_operation_id);
        let status = known.and_then(|record| record.status()).unwrap_or_else(|| OperationStatus {
            framework_operation_id: framework_operation_id.clone(),
            state: self.void.feedback,
            message: Some(self.void.cause.to_string()),
            converted: Vec::new(),
            agent_id: self.agent_id.cloned(),
            uuid: None,
        });
        Notice::Operation(status)
    }

    fn task(&self, info: &TaskInfo) -> Notice {
        if let Some(known) = self.framework.tasks.get(&info.task_id) {
            return Notice::Task(known.current_status(self.wall));
        }
        let mut status = master_status(
            info.task_id.clone(),
            self.framework.lost_as(self.void.state),
            self.void.reason,
            self.void.cause.to_string(),
            self.wall,
        );
        status.agent_id = self.agent_id.cloned();
        Notice::Task(status)
    }
}
