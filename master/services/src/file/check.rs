//! The rules that relate one key to another. A rule on a single key is in its reader.

use std::collections::BTreeMap;
use std::path::Path;

use edge::input::closest;
use master_leader::state::services::definition::{
    Content, Definition, File, PEERS_MAX, Probe, Process, Volume, port_variable,
};
use resources::task::volume_paths::LASTING_PATHS;

use super::quote;
use super::read::overlap;

/// The variables that every instance gets, after `HOLDFAST_`, apart from those of its ports.
const INSTANCE_VARIABLES: [&str; 5] = ["SERVICE", "INSTANCE", "INDEX", "INSTANCES", "HOST"];

/// The path of the offending key, and the message.
type Violation = (Vec<String>, String);

fn at(path: &[&str], message: impl Into<String>) -> Option<Violation> {
    Some((path.iter().map(ToString::to_string).collect(), message.into()))
}

/// Returns the first broken rule.
pub(super) fn violation(definition: &Definition) -> Option<Violation> {
    let Definition { name, instances, ports, .. } = definition;
    if definition.command.is_none() && definition.image.is_none() {
        let text = "the service has no command; add, for example, `command: exec ./server`";
        return at(&["command"], text);
    }
    if definition.wait_for_peers && *instances > PEERS_MAX {
        let text = format!("wait_for_peers: allows at most {PEERS_MAX} instances, not {instances}");
        return at(&["wait_for_peers"], text);
    }
    if definition.after.contains(name) {
        return at(&["after"], format!("after: {name} -> {name} is a cycle; remove '{name}'"));
    }
    if definition.backup.is_some() && definition.volumes.is_empty() {
        return at(&["backup"], "backup: the service has no volumes to back up");
    }
    if definition.limits.shm.is_some() && definition.image.is_none() {
        let text = "shm: needs an image; without one, an instance uses the agent's /dev/shm";
        return at(&["limits", "shm"], text);
    }
    variables(&[], &definition.env, ports)
        .or_else(|| probe("health", &definition.health.as_ref()?.probe, ports))
        .or_else(|| probe("ready", &definition.ready.as_ref()?.probe, ports))
        .or_else(|| probe("primary", &definition.primary.as_ref()?.probe, ports))
        .or_else(|| scratch(definition))
        .or_else(|| processes("init", &definition.init, definition))
        .or_else(|| processes("sidecars", &definition.sidecars, definition))
        .or_else(|| files(definition))
}

fn variables(
    parent: &[&str],
    env: &BTreeMap<String, Content>,
    ports: &[String],
) -> Option<Violation> {
    let name = env.keys().find(|name| is_set_by_holdfast(name, ports))?;
    let text = format!("{name}: Holdfast sets this variable; choose another name");
    at(&[parent, &["env", name.as_str()]].concat(), text)
}

fn probe(key: &str, probe: &Probe, ports: &[String]) -> Option<Violation> {
    let (kind, port) = match probe {
        Probe::Tcp { port } => ("tcp", port),
        Probe::Http { port, .. } => ("http", port),
        Probe::Command(_) => return None,
    };
    at(&[key, kind, "port"], format!("{kind}: {}", unknown_port(port, ports)?))
}

fn processes(key: &str, all: &[Process], service: &Definition) -> Option<Violation> {
    all.iter().enumerate().find_map(|(index, it)| {
        let path = [key, &index.to_string()];
        let has_entry_point = it.image.is_some() || service.image.is_some() && !it.args.is_empty();
        if it.command.is_none() && !has_entry_point {
            return at(&path, format!("{key}: '{}' has no command; add one, or an image", it.name));
        }
        variables(&path, &it.env, &service.ports)
    })
}

fn scratch(definition: &Definition) -> Option<Violation> {
    definition.scratch.iter().enumerate().find_map(|(index, path)| {
        let mut others =
            definition.volumes.iter().map(|it| &it.path).chain(&definition.scratch[..index]);
        let other = others.find(|other| overlap(path, other)).map(String::as_str);
        let other = other.or(overlap(path, LASTING_PATHS).then_some(LASTING_PATHS))?;
        let text =
            format!("scratch: {} overlaps {}; choose another path", quote(path), quote(other));
        at(&["scratch", &index.to_string()], text)
    })
}

fn files(definition: &Definition) -> Option<Violation> {
    definition.files.iter().enumerate().find_map(|(index, File { path, .. })| {
        let is_hidden =
            |it: &&Volume| Path::new(&it.path).starts_with(path) || it.sandbox_name() == *path;
        let problem = if path.starts_with('/') && definition.image.is_none() {
            "leaves the sandbox; without an image, write a relative path".to_owned()
        } else {
            let volume = &definition.volumes.iter().find(is_hidden)?.name;
            format!("is a directory for the volume '{volume}'; choose another path")
        };
        at(&["files", &index.to_string(), "path"], format!("path: {} {problem}", quote(path)))
    })
}

fn is_set_by_holdfast(name: &str, ports: &[String]) -> bool {
    let port = name.strip_prefix("PORT_").or_else(|| name.strip_prefix("HOLDFAST_PEERS_"));
    port.is_some_and(|port| ports.iter().any(|it| port_variable(it) == port))
        || name.strip_prefix("HOLDFAST_").is_some_and(|it| INSTANCE_VARIABLES.contains(&it))
}

fn unknown_port(name: &str, ports: &[String]) -> Option<String> {
    let ports: Vec<&str> = ports.iter().map(String::as_str).collect();
    let hint = match (closest(name, &ports), ports.as_slice()) {
        _ if ports.contains(&name) => return None,
        (Some(meant), _) | (None, &[meant]) => format!("did you mean '{meant}'?"),
        (None, []) => "declare it first, as in `ports: [main]`".to_owned(),
        (None, _) => format!("expected one of {}", ports.join(", ")),
    };
    Some(format!("no port is named {}; {hint}", quote(name)))
}
