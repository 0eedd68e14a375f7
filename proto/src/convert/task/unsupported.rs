//! Rejects fields that are valid in Mesos but that no Holdfast agent implements. Masters check at
//! ACCEPT; agents check again, because older masters do not. What depends on an agent's
//! `--isolation` is checked by that agent alone.

use super::InvalidTask;
use crate::mesos::v1;
use crate::mesos::v1::container_info::docker_info::Network;
use crate::mesos::v1::volume::source;
use crate::mesos::v1::{container_info, executor_info, image, linux_info};
use crate::mesos::v1::{mount_propagation, network_info};

const HOST_NETWORK: &str = "tasks use the agent's network and hostname";
const FIXED_CAPABILITIES: &str = "the capabilities of a container cannot be changed";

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
    match run_by {
        RunBy::Agent => {
            task.container.as_ref().map_or(Ok(()), check_container)?;
            check_probes(task)
        }
        RunBy::Executor => task.container.as_ref().map_or(Ok(()), reject_undecoded_fields),
    }
}

/// Checks an executor.
///
/// # Errors
/// The first field that would be ignored.
pub fn executor(executor: &v1::ExecutorInfo) -> Result<(), InvalidTask> {
    let Some(info) = &executor.container else { return Ok(()) };
    check_container(info)?;
    let is_default = executor.r#type() == executor_info::Type::Default;
    let why = "a DEFAULT executor runs no process; set the image on its tasks";
    reject_if(is_default && info.docker.is_some(), "executor.container.docker", why)?;
    reject_if(is_default && mesos_image(info).is_some(), "executor.container.mesos.image", why)
}

fn reject_if(is_set: bool, field: &'static str, why: &'static str) -> Result<(), InvalidTask> {
    if is_set { Err(InvalidTask::Unsupported { field, why }) } else { Ok(()) }
}

fn mesos_image(info: &v1::ContainerInfo) -> Option<&v1::Image> {
    info.mesos.as_ref()?.image.as_deref()
}

/// Fields whose content is not decoded, so that a custom executor cannot receive it either.
fn reject_undecoded_fields(info: &v1::ContainerInfo) -> Result<(), InvalidTask> {
    let is_appc = mesos_image(info).is_some_and(|image| image.r#type() == image::Type::Appc);
    reject_if(is_appc, "container.mesos.image.appc", "images must have the type DOCKER")?;
    if let Some(linux) = &info.linux_info {
        for (capabilities, field) in [
            (&linux.capability_info, "container.linux_info.capability_info"),
            (&linux.bounding_capabilities, "container.linux_info.bounding_capabilities"),
            (&linux.effective_capabilities, "container.linux_info.effective_capabilities"),
        ] {
            reject_if(capabilities.is_some(), field, FIXED_CAPABILITIES)?;
        }
    }
    for volume in &info.volumes {
        reject_if(volume.image.is_some(), "container.volumes.image", "images are not volumes")?;
        let kind = volume.source.as_ref().map(v1::volume::Source::r#type);
        let why = "agents have no volume plugins; use a persistent volume";
        let field = "container.volumes.source.docker_volume";
        reject_if(kind == Some(source::Type::DockerVolume), field, why)?;
        let field = "container.volumes.source.csi_volume";
        reject_if(kind == Some(source::Type::CsiVolume), field, why)?;
    }
    Ok(())
}

fn check_container(info: &v1::ContainerInfo) -> Result<(), InvalidTask> {
    reject_undecoded_fields(info)?;
    let is_docker = info.r#type == i32::from(container_info::Type::Docker);
    let why = "it does not match 'container.type'";
    reject_if(!is_docker && info.docker.is_some(), "container.docker", why)?;
    reject_if(is_docker && mesos_image(info).is_some(), "container.mesos.image", why)?;
    info.docker.as_deref().map_or(Ok(()), check_docker)?;
    let has_image = is_docker || mesos_image(info).is_some();
    info.linux_info.as_ref().map_or(Ok(()), |linux| check_linux(linux, has_image))?;
    reject_if(info.tty_info.is_some(), "container.tty_info", "tasks get no terminal")?;
    reject_if(info.hostname.is_some(), "container.hostname", HOST_NETWORK)?;
    // An empty entry means host networking.
    let has_network = info.network_infos.iter().any(|network| {
        let v1::NetworkInfo { name, groups, ip_addresses, port_mappings, labels: _ } = network;
        name.is_some()
            || !(groups.is_empty() && ip_addresses.is_empty() && port_mappings.is_empty())
    });
    reject_if(has_network, "container.network_infos", HOST_NETWORK)?;
    info.volumes.iter().filter_map(|volume| volume.source.as_ref()).try_for_each(check_source)
}

fn check_docker(docker: &container_info::DockerInfo) -> Result<(), InvalidTask> {
    reject_if(docker.network() != Network::Host, "container.docker.network", HOST_NETWORK)?;
    reject_if(!docker.port_mappings.is_empty(), "container.docker.port_mappings", HOST_NETWORK)?;
    reject_if(docker.privileged(), "container.docker.privileged", FIXED_CAPABILITIES)?;
    // Marathon adds a label to every container. It changes nothing about how the container runs.
    let has_option = docker.parameters.iter().any(|parameter| parameter.key != "label");
    let why = "containers do not run under Docker, so only the key 'label' is accepted";
    reject_if(has_option, "container.docker.parameters", why)?;
    let why = "agents have no volume plugins";
    reject_if(docker.volume_driver.is_some(), "container.docker.volume_driver", why)
}

fn check_linux(linux: &v1::LinuxInfo, has_image: bool) -> Result<(), InvalidTask> {
    const NAMESPACES: &str =
        "a task with an image has its own pid and IPC namespaces, and any other uses the agent's";
    let has_profile = linux.seccomp.as_ref().is_some_and(|seccomp| seccomp.profile_name.is_some());
    let why = "agents have no seccomp profiles";
    reject_if(has_profile, "container.linux_info.seccomp.profile_name", why)?;
    let field = "container.linux_info.share_pid_namespace";
    reject_if(has_image && linux.share_pid_namespace(), field, NAMESPACES)?;
    let is_other_mode = match linux.ipc_mode() {
        linux_info::IpcMode::Unknown => false,
        linux_info::IpcMode::Private => !has_image,
        linux_info::IpcMode::ShareParent => has_image,
    };
    reject_if(is_other_mode, "container.linux_info.ipc_mode", NAMESPACES)?;
    reject_if(!has_image && linux.shm_size.is_some(), "container.linux_info.shm_size", NAMESPACES)
}

fn check_source(source: &v1::volume::Source) -> Result<(), InvalidTask> {
    let propagation = source.host_path.as_ref().and_then(|host| host.mount_propagation.as_ref());
    reject_if(
        propagation.is_some_and(|it| it.mode() == mount_propagation::Mode::Bidirectional),
        "container.volumes.source.host_path.mount_propagation",
        "the mounts of a task never reach the host",
    )?;
    let is_reference = source.secret.as_ref().is_some_and(|secret| secret.value.is_none());
    let why = "agents have no secret store; pass the secret by value";
    reject_if(is_reference, "container.volumes.source.secret.reference", why)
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
