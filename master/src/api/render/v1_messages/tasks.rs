//! The task message of GET_TASKS and of events.

use proto::convert::render::RenderedTask;
use proto::mesos::v1;

use crate::state::frameworks::tasks::Task;

/// Converts a task with its latest status.
pub(crate) fn task(task: &Task) -> v1::Task {
    view(task).message()
}

/// Returns a borrowed view of a task that serializes without building a message.
pub(crate) fn view(task: &Task) -> RenderedTask<'_> {
    RenderedTask {
        name: &task.name,
        task_id: &task.task_id,
        framework_id: &task.framework_id,
        executor_id: task.executor_id.as_ref(),
        agent_id: &task.agent_id,
        state: task.state,
        resources: &task.resources,
        role: &task.role,
        status: task.status(),
        info: task.info.as_bytes(),
    }
}
