//! The top-level keys of a service file. No literal or pattern here has `..`, so a stored field
//! that is not handled does not compile.

use master_leader::state::services::definition::{Definition, Program, StartOrder};
use schema::{ServiceDefinition, build};

use super::fields::Field;
use super::tree::Node;
use super::units::format_duration;
use super::{InvalidFile, backup, process, read, vocabulary, write};

/// The paths whose values may appear in differences, and so in the audit log. The others may
/// contain passwords.
#[rustfmt::skip]
pub(super) const SHOWN: &[&str] = &[
    "name", "role", "instances", "user", "image", "resources", "ports", "volumes", "placement",
    "wait_for_peers", "order", "after", "stop.signal", "stop_grace", "max_unavailable", "limits",
    "capabilities", "backup.every", "backup.keep", "backup.max_pause", "scratch", "min_ready",
    "members.timeout", "backup.verify_every", "replicated",
];

pub(super) fn definition(node: &Node) -> Result<Definition, InvalidFile> {
    let file = Field { key: "the service", node }.fields("`name: cache`", vocabulary::SERVICE)?;
    let mut process_names = read::Names::default();
    Ok(Definition {
        name: file.required("name", "cache", read::name)?,
        role: file.required("role", "db", read::role)?,
        instances: file.or("instances", 1, read::instances)?,
        user: file.optional("user", read::user)?,
        image: file.optional("image", read::image)?,
        command: file.optional("command", process::program)?,
        args: file.or_default("args", process::words)?,
        env: file.or_default("env", process::environment)?,
        files: file.or_default("files", process::files)?,
        uris: file.or_default("uris", read::uris)?,
        resources: file.required("resources", read::RESOURCES_EXAMPLE, read::amounts)?,
        ports: file.or_default("ports", read::ports)?,
        fixed_ports: file.or_default("ports", read::fixed_ports)?,
        volumes: file.or_default("volumes", read::volumes)?,
        init: file.or_default("init", |it| process::list(it, &mut process_names))?,
        sidecars: file.or_default("sidecars", |it| process::list(it, &mut process_names))?,
        health: file.optional("health", read::health)?,
        ready: file.optional("ready", read::ready)?,
        placement: file.or_default("placement", read::placement)?,
        wait_for_peers: file.or("wait_for_peers", false, Field::flag)?,
        order: file.or_default("order", read::order)?,
        after: file.or_default("after", read::after)?,
        stop: file.or_default("stop", process::stop)?,
        stop_grace_ms: file.optional("stop_grace", read::duration)?,
        max_unavailable: file.optional("max_unavailable", read::max_unavailable)?,
        limits: file.or_default("limits", process::limits)?,
        capabilities: file.or_default("capabilities", process::capabilities)?,
        backup: file.optional("backup", backup::read)?,
        min_ready_ms: file.optional("min_ready", read::duration)?.filter(|ms| *ms > 0),
        primary: file.optional("primary", read::ready)?,
        members: file.optional("members", read::members)?,
        scratch: file.or_default("scratch", read::scratch)?,
        replicated: file.or("replicated", false, Field::flag)?,
    })
}

/// Returns the definition in a form that [`super::parse`] accepts. Unset keys are left out.
#[must_use]
pub fn render(definition: &Definition) -> ServiceDefinition {
    #[rustfmt::skip]
    let Definition {
        name, role, instances, user, image, command, args, env, files, uris, resources, ports,
        fixed_ports, volumes, init, sidecars, health, ready, placement, wait_for_peers, order,
        after, stop, stop_grace_ms, max_unavailable, limits, capabilities, backup, min_ready_ms,
        primary, members, scratch, replicated,
    } = definition.clone();
    let (command, argv) = match command {
        None => (None, Vec::new()),
        Some(Program::Shell(script)) => (Some(script), Vec::new()),
        Some(Program::Exec(words)) => (None, write::words(words)),
    };
    let plain = env.iter().filter_map(|(name, it)| Some((name.clone(), it.plain()?.to_owned())));
    let disks = volumes.iter().filter_map(|it| Some((&it.name, it.disk.as_ref()?)));
    let verify_every = backup.as_ref().and_then(|it| it.verify_every_ms);
    build!(ServiceDefinition {
        name,
        role: role.to_string(),
        instances: Some(instances),
        user,
        image,
        command,
        argv,
        args: write::words(args),
        env: plain.collect(),
        env_from: write::environment(env.into_iter().filter(|(_, it)| it.plain().is_none())),
        files: files.into_iter().map(write::file).collect(),
        uris: uris.into_iter().map(write::uri).collect(),
        resources: write::amounts(&resources),
        ports,
        port_numbers: fixed_ports,
        volume_disks: disks.map(|(name, disk)| (name.clone(), disk.to_string())).collect(),
        volumes: volumes.into_iter().map(write::volume).collect(),
        init: init.into_iter().map(write::process).collect(),
        sidecars: sidecars.into_iter().map(write::process).collect(),
        health: health.map(write::health),
        ready_failures: ready.as_ref().and_then(|it| it.failures),
        ready: ready.map(write::ready),
        placement_hosts: placement.hosts.clone(),
        placement: write::placement(placement),
        wait_for_peers,
        order: (order == StartOrder::Serial).then(|| "serial".to_owned()),
        after,
        stop: write::stop(stop),
        stop_grace: stop_grace_ms.map(format_duration),
        max_unavailable,
        limits: write::limits(limits),
        capabilities,
        backup: backup.map(super::backup::write),
        backup_verify_every: verify_every.map(super::backup::write_interval),
        min_ready: min_ready_ms.map(format_duration),
        primary: primary.map(write::primary),
        members: members.map(write::members),
        scratch,
        replicated,
    })
}
