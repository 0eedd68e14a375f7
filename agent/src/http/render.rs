//! Renders tasks, executors and frameworks as messages of the v1 agent API.

use prost::Message as _;

use proto::convert::resource::list_to_wire;
use proto::convert::status;
use proto::mesos::v1;
use proto::mesos::v1::agent::response;
use resources::format::wire::Format;
use resources::resource::Resource;
use resources::types::id::FrameworkId;
use resources::types::raw_message::RawMessage;

use crate::core::tasks::row::{ExecutorKind, FrameworkRow};
use crate::driver::{ExecutorView, TaskView, View};

/// Decodes a stored message. Undecodable messages were rejected before they were stored.
pub(super) fn decode_stored<T: prost::Message + Default>(bytes: &RawMessage) -> T {
    T::decode(bytes.as_bytes()).unwrap_or_default()
}

fn allocated(resources: &[Resource], role: &resources::types::role::Role) -> Vec<v1::Resource> {
    let allocated = resources.iter().map(|resource| resource.clone().allocated_to(role));
    let allocated: Vec<Resource> = allocated.collect();
    list_to_wire(&allocated, Format::Post)
}

/// Builds the `Task` message of a task.
pub(super) fn task(task: &TaskView, view: &View) -> v1::Task {
    let TaskView { name, row, status } = task;
    let wire: v1::TaskInfo = decode_stored(&row.info.wire);
    let head = status.queue.front().or(status.last.as_ref());
    let has_executor = wire.executor.is_some() || wire.command.is_none() || row.is_group;
    v1::Task {
        name: row.info.name.clone(),
        task_id: v1::TaskId { value: name.task_id.to_string() },
        framework_id: v1::FrameworkId { value: name.framework_id.to_string() },
        executor_id: has_executor.then(|| v1::ExecutorId { value: row.executor_id.to_string() }),
        agent_id: v1::AgentId {
            value: view.agent_id.as_ref().map(ToString::to_string).unwrap_or_default(),
        },
        state: status.state.number(),
        resources: allocated(&row.info.resources, &row.role),
        statuses: status.last.iter().map(status::to_wire).collect(),
        status_update_state: head.map(|head| head.state.number()),
        status_update_uuid: head.and_then(|head| head.uuid).map(|uuid| uuid.0.to_vec().into()),
        labels: wire.labels,
        discovery: wire.discovery,
        container: wire.container.map(v1::ContainerInfo::without_secrets),
        user: wire.command.and_then(|command| command.user),
        health_check: wire.health_check,
        kill_policy: wire.kill_policy,
        limits: wire.limits,
    }
}

/// `GET_TASKS`: the tasks, grouped by lifecycle stage.
pub(super) fn tasks(view: &View) -> response::GetTasks {
    let mut tasks = response::GetTasks::default();
    for task_view in &view.tasks {
        let is_custom = view
            .executors
            .iter()
            .any(|executor| executor.row.kind == ExecutorKind::Custom && executor.owns(task_view));
        let list = if task_view.status.state.is_terminal() {
            &mut tasks.terminated_tasks
        } else if is_custom && !task_view.status.is_delivered {
            &mut tasks.queued_tasks
        } else {
            &mut tasks.launched_tasks
        };
        list.push(task(task_view, view));
    }
    tasks.completed_tasks =
        view.completed_tasks.iter().map(|task_view| task(task_view, view)).collect();
    tasks
}

/// Builds an executor's `ExecutorInfo`, synthesizing one for a command executor.
pub(super) fn executor_info(executor: &ExecutorView) -> v1::ExecutorInfo {
    let ExecutorView { name, row, .. } = executor;
    let info = row.info.as_ref();
    let wire: v1::ExecutorInfo = info.map(|info| decode_stored(&info.wire)).unwrap_or_default();
    let resources = info.map(|info| allocated(&info.resources, &row.role));
    let is_command = row.kind == ExecutorKind::Command;
    v1::ExecutorInfo {
        executor_id: v1::ExecutorId { value: name.executor_id.to_string() },
        framework_id: Some(v1::FrameworkId { value: name.framework_id.to_string() }),
        resources: resources.unwrap_or_default(),
        name: if is_command { Some("Command Executor".to_owned()) } else { wire.name.clone() },
        source: if is_command { Some(name.executor_id.to_string()) } else { wire.source.clone() },
        ..wire.without_secrets()
    }
}

/// `GET_EXECUTORS`.
pub(super) fn executors(view: &View) -> response::GetExecutors {
    let executor = |executor: &ExecutorView| response::get_executors::Executor {
        executor_info: executor_info(executor),
    };
    response::GetExecutors {
        executors: view.executors.iter().map(executor).collect(),
        completed_executors: view.completed_executors.iter().map(executor).collect(),
    }
}

/// A framework's info with its id.
pub(super) fn framework_info(id: &FrameworkId, row: &FrameworkRow) -> v1::FrameworkInfo {
    let info: v1::FrameworkInfo = decode_stored(&row.info);
    v1::FrameworkInfo { id: Some(v1::FrameworkId { value: id.to_string() }), ..info }
}

/// `GET_FRAMEWORKS`.
pub(super) fn frameworks(view: &View) -> response::GetFrameworks {
    let framework = |(id, row): (&FrameworkId, &FrameworkRow)| {
        response::get_frameworks::Framework { framework_info: framework_info(id, row) }
    };
    response::GetFrameworks {
        frameworks: view.frameworks.iter().map(framework).collect(),
        completed_frameworks: Vec::new(),
    }
}

/// Returns an executor's container status from the latest status of one of its tasks.
pub(super) fn container_status(
    view: &View,
    executor: &ExecutorView,
) -> Option<v1::ContainerStatus> {
    let task = view.tasks.iter().find(|task| executor.owns(task))?;
    let status = task.status.last.as_ref()?;
    let found = v1::TaskStatus::decode(status.wire.as_bytes()).ok()?.container_status?;
    // A task of a group reports its own container, which is nested in the executor's.
    let id = v1::ContainerId { value: executor.row.container.clone(), parent: None };
    Some(v1::ContainerStatus { container_id: Some(id), ..found })
}

/// `GET_CONTAINERS`: one for each executor.
pub(super) fn containers(view: &View) -> response::GetContainers {
    let container = |executor: &ExecutorView| response::get_containers::Container {
        framework_id: Some(v1::FrameworkId { value: executor.name.framework_id.to_string() }),
        executor_id: Some(v1::ExecutorId { value: executor.name.executor_id.to_string() }),
        executor_name: executor_info(executor).name,
        container_id: v1::ContainerId { value: executor.row.container.clone(), parent: None },
        container_status: container_status(view, executor),
    };
    response::GetContainers { containers: view.executors.iter().map(container).collect() }
}
