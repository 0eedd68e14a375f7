//! Rejects fields that are valid in Mesos but that Holdfast agents would ignore. Masters check at
//! ACCEPT; agents check again, because older masters do not.

use super::InvalidTask;
use crate::mesos::v1;
use crate::mesos::v1::{container_info, network_info};

const NO_IMAGES: &str = "tasks run as plain processes on the agent's file system";
const HOST_NETWORK: &str = "tasks use the agent's network and hostname";
const NO_ISOLATION: &str = "tasks run as plain processes, without isolation settings";

/// The component that starts a task's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunBy {
    /// The agent: a command task, or a task of a DEFAULT executor.
    Agent,
    /// A custom executor, which receives the task's message and interprets it.
    Executor,
}

/// Checks a task, without its executor.
///
/// # Errors
/// The first field that would be ignored.
pub fn task(task: &v1::TaskInfo, run_by: RunBy) -> Result<(), InvalidTask> {
    let is_limited = task.limits.values().any(|limit| limit.value.is_finite());
    reject_if(is_limited, "limits", "agents do not enforce resource limits")?;
    if let Some(info) = &task.container {
        match run_by {
            RunBy::Agent => check_container(info)?,
            RunBy::Executor => reject_undecoded_fields(info)?,
        }
    }
    match run_by {
        RunBy::Agent => check_probes(task),
        RunBy::Executor => Ok(()),
    }
}

/// Checks an executor.
///
/// # Errors
/// The first field that would be ignored.
pub fn executor(executor: &v1::ExecutorInfo) -> Result<(), InvalidTask> {
    executor.container.as_ref().map_or(Ok(()), check_container)
}

fn reject_if(is_set: bool, field: &'static str, why: &'static str) -> Result<(), InvalidTask> {
    if is_set { Err(InvalidTask::Unsupported { field, why }) } else { Ok(()) }
}

/// Fields whose content is not decoded, so that a custom executor cannot receive it either.
fn reject_undecoded_fields(info: &v1::ContainerInfo) -> Result<(), InvalidTask> {
    reject_if(info.docker.is_some(), "container.docker", NO_IMAGES)?;
    let has_image = info.mesos.as_ref().is_some_and(|mesos| mesos.image.is_some());
    reject_if(has_image, "container.mesos.image", NO_IMAGES)?;
    reject_if(info.linux_info.is_some(), "container.linux_info", NO_ISOLATION)?;
    reject_if(info.rlimit_info.is_some(), "container.rlimit_info", NO_ISOLATION)?;
    reject_if(info.tty_info.is_some(), "container.tty_info", "tasks get no terminal")?;
    for volume in &info.volumes {
        reject_if(volume.image.is_some(), "container.volumes.image", NO_IMAGES)?;
        let is_opaque = volume
            .source
            .as_ref()
            .is_some_and(|source| source.sandbox_path.is_none() && source.secret.is_none());
        reject_volume_source(is_opaque)?;
    }
    Ok(())
}

fn reject_volume_source(is_set: bool) -> Result<(), InvalidTask> {
    reject_if(is_set, "container.volumes.source", "a volume needs an absolute 'host_path'")
}

fn check_container(info: &v1::ContainerInfo) -> Result<(), InvalidTask> {
    reject_undecoded_fields(info)?;
    reject_if(info.r#type != i32::from(container_info::Type::Mesos), "container.type", NO_IMAGES)?;
    reject_if(info.hostname.is_some(), "container.hostname", HOST_NETWORK)?;
    // An empty entry means host networking.
    let has_network = info.network_infos.iter().any(|network| {
        let v1::NetworkInfo { name, groups, ip_addresses, port_mappings, labels: _ } = network;
        name.is_some()
            || !(groups.is_empty() && ip_addresses.is_empty() && port_mappings.is_empty())
    });
    reject_if(has_network, "container.network_infos", HOST_NETWORK)?;
    reject_volume_source(info.volumes.iter().any(|volume| volume.source.is_some()))
}

fn check_probes(task: &v1::TaskInfo) -> Result<(), InvalidTask> {
    const OWN_USER: &str = "a check runs as the 'command.user' of its task";
    const NO_FETCH: &str = "only the 'command.uris' of the task are fetched";
    const IPV4: &str = "checks connect to 127.0.0.1";
    let user = task.command.as_ref().and_then(|command| command.user.as_ref());
    let is_other_user =
        |command: &v1::CommandInfo| command.user.iter().any(|own| Some(own) != user);
    if let Some(command) = task.check.as_ref().and_then(|check| check.command.as_ref()) {
        reject_if(is_other_user(&command.command), "check.command.command.user", OWN_USER)?;
        reject_if(!command.command.uris.is_empty(), "check.command.command.uris", NO_FETCH)?;
    }
    let Some(health) = &task.health_check else { return Ok(()) };
    if let Some(command) = &health.command {
        reject_if(is_other_user(command), "health_check.command.user", OWN_USER)?;
        reject_if(!command.uris.is_empty(), "health_check.command.uris", NO_FETCH)?;
    }
    let ipv6 = Some(i32::from(network_info::Protocol::IPv6));
    let http = health.http.as_ref().and_then(|http| http.protocol);
    reject_if(http == ipv6, "health_check.http.protocol", IPV4)?;
    let tcp = health.tcp.as_ref().and_then(|tcp| tcp.protocol);
    reject_if(tcp == ipv6, "health_check.tcp.protocol", IPV4)
}
