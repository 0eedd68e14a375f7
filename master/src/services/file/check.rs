//! The rules that relate one key to another. A rule on a single key is in its reader.

use edge::input::closest;

use super::quote;
use crate::state::services::definition::{Definition, PEERS_MAX, Probe, port_variable};

/// The variables that every instance gets, after `HOLDFAST_`, apart from those of its ports.
const INSTANCE_VARIABLES: [&str; 5] = ["SERVICE", "INSTANCE", "INDEX", "INSTANCES", "HOST"];

/// Returns the first broken rule: the path of the offending key, and the message.
pub(super) fn violation(definition: &Definition) -> Option<(Vec<&str>, String)> {
    let Definition { instances, ports, .. } = definition;
    if definition.command.is_none() && definition.image.is_none() {
        let text = "the service has no command; add, for example, `command: exec ./server`";
        return Some((vec!["command"], text.to_owned()));
    }
    if definition.wait_for_peers && *instances > PEERS_MAX {
        let text = format!("wait_for_peers: allows at most {PEERS_MAX} instances, not {instances}");
        return Some((vec!["wait_for_peers"], text));
    }
    if let Some(name) = definition.env.keys().find(|name| is_set_by_holdfast(name, ports)) {
        let text = format!("{name}: Holdfast sets this variable; choose another name");
        return Some((vec!["env", name], text));
    }
    let (kind, port) = match &definition.health.as_ref()?.probe {
        Probe::Tcp { port } => ("tcp", port),
        Probe::Http { port, .. } => ("http", port),
        Probe::Command(_) => return None,
    };
    unknown_port(port, ports).map(|text| (vec!["health", kind, "port"], format!("{kind}: {text}")))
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
