//! Converts a `Definition` back to the shape of its file.

use serde_json::{Value, json};

use super::STANDARD_RESOURCES;
use super::units::{format_duration, format_size};
use crate::state::services::definition::{Definition, Health, Probe, Spread, Uri, Volume};

/// Returns the definition in a form that [`super::parse`] accepts. Unset keys are left out.
#[must_use]
pub fn render(definition: &Definition) -> Value {
    let spread = definition.placement.spread.as_ref().map(|spread| match spread {
        Spread::Agent => "agent",
        Spread::Attribute(name) => name,
    });
    let placement = json!({"spread": spread, "attributes": definition.placement.attributes});
    let volume =
        |it: &Volume| json!({"name": it.name, "path": it.path, "size": format_size(it.size)});
    without_empty(json!({
        "name": definition.name,
        "role": definition.role.as_str(),
        "instances": definition.instances,
        "user": definition.user,
        "image": definition.image,
        "command": definition.command,
        "env": definition.env,
        "uris": definition.uris.iter().map(uri).collect::<Vec<_>>(),
        "resources": amounts(definition),
        "ports": definition.ports,
        "volumes": definition.volumes.iter().map(volume).collect::<Vec<_>>(),
        "health": definition.health.as_ref().map(health),
        "placement": without_empty(placement),
        "wait_for_peers": definition.wait_for_peers.then_some(true),
        "stop_grace": definition.stop_grace_ms.map(format_duration),
    }))
}

fn without_empty(mut object: Value) -> Value {
    if let Value::Object(entries) = &mut object {
        entries.retain(|_, value| ![Value::Null, json!([]), json!({})].contains(value));
    }
    object
}

fn uri(uri: &Uri) -> Value {
    without_empty(json!({
        "value": uri.value,
        "executable": uri.executable,
        "extract": uri.extract,
        "cache": uri.cache,
        "output_file": uri.output_file,
    }))
}

fn amounts(definition: &Definition) -> Value {
    let mut amounts = json!({});
    for (name, amount) in &definition.resources {
        let value = match name.as_str() {
            "mem" | "disk" => json!(format_size(*amount)),
            _ if amount.is_whole() => json!(amount.milli() / 1000),
            _ => json!(amount.to_f64()),
        };
        if STANDARD_RESOURCES.contains(&name.as_str()) {
            amounts[name] = value;
        } else {
            amounts["custom"][name] = value;
        }
    }
    amounts
}

fn health(health: &Health) -> Value {
    let mut object = match &health.probe {
        Probe::Tcp { port } => json!({"tcp": port}),
        Probe::Http { port, path } => json!({"http": {"port": port, "path": path}}),
        Probe::Command(command) => json!({"command": command}),
    };
    object["interval"] = json!(health.interval_ms.map(format_duration));
    object["timeout"] = json!(health.timeout_ms.map(format_duration));
    object["grace"] = json!(health.grace_ms.map(format_duration));
    object["failures"] = json!(health.failures);
    without_empty(object)
}
