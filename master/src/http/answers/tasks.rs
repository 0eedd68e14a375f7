//! GET_TASKS (spec §5.3): tasks that are not forgotten, those whose agent is away, and those
//! that ended. Pure. Next: `operations.rs`.

use proto::convert::shown::ShownTask;
use proto::mesos::v1;
use proto::mesos::v1::master::response::GetTasks;

use crate::http::picture::{Picture, Reach};
use crate::state::tasks::Task;

pub(super) fn get(picture: &Picture<'_>) -> GetTasks {
    let mut tasks = GetTasks::default();
    for framework in picture.frameworks() {
        let of = |reach| picture.tasks(framework, reach).map(task);
        tasks.tasks.extend(of(Reach::Reachable));
        tasks.unreachable_tasks.extend(of(Reach::Unreachable));
        tasks.completed_tasks.extend(picture.completed_tasks(framework).map(task));
    }
    for framework in picture.completed_frameworks() {
        let known = picture.known_tasks(framework);
        tasks.completed_tasks.extend(known.chain(picture.completed_tasks(framework)).map(task));
    }
    tasks
}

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
        status: task.status.as_deref(),
        info: task.info.as_bytes(),
    }
}
