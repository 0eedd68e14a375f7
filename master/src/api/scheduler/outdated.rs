//! Finds the fields of a launch that an agent of release 28d7c57 would ignore. Such an agent would
//! run a command that was meant for a container on the host, without its limits.

use proto::convert::task::unsupported::RunBy;
use proto::convert::task::{RequestedExecutor, RequestedTask};
use proto::mesos::v1;

/// Returns the first such field of a task, without its executor.
pub(super) fn task_field(task: &RequestedTask, run_by: RunBy) -> Option<&'static str> {
    if task.message.limits.values().any(|limit| limit.value.is_finite()) {
        return Some("limits");
    }
    container_field(task.message.container.as_ref()?, run_by)
}

/// Returns the first such field of an executor.
pub(super) fn executor_field(executor: &RequestedExecutor) -> Option<&'static str> {
    container_field(executor.message.container.as_ref()?, RunBy::Agent)
}

fn container_field(info: &v1::ContainerInfo, run_by: RunBy) -> Option<&'static str> {
    // The agent passes these two kinds of source on to a custom executor.
    let has_source = info.volumes.iter().filter_map(|it| it.source.as_ref()).any(|source| {
        run_by == RunBy::Agent || (source.sandbox_path.is_none() && source.secret.is_none())
    });
    let fields = [
        (info.docker.is_some(), "container.docker"),
        (info.mesos.as_ref().is_some_and(|mesos| mesos.image.is_some()), "container.mesos.image"),
        (info.linux_info.is_some(), "container.linux_info"),
        (info.rlimit_info.is_some(), "container.rlimit_info"),
        (has_source, "container.volumes.source"),
    ];
    fields.into_iter().find(|(is_set, _)| *is_set).map(|(_, field)| field)
}
