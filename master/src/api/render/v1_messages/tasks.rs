//! A task of GET_TASKS and of events (spec §5.3). Pure. Next: `operations.rs`.

use proto::convert::render::ShownTask;
use proto::mesos::v1;

use crate::state::frameworks::tasks::Task;

/// A task with the last thing that was said of it.
pub(crate) fn task(task: &Task) -> v1::Task {
    shown(task).message()
}

/// The same, to be written without a message in between.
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
