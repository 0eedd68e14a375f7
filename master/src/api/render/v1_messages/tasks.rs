//! The task message of GET_TASKS and of events.

use proto::convert::render::ShownTask;
use proto::mesos::v1;

use crate::state::frameworks::tasks::Task;

/// Converts a task with its latest status.
pub(crate) fn task(task: &Task) -> v1::Task {
    shown(task).message()
}

/// Returns a borrowed view of a task that serializes without building a message.
pub(crate) fn shown(task: &Task) -> ShownTask<'_> {
    ShownTask {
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
