//! Converts a `Definition` back to the shape of its file.

use schema::{
    HealthCheck, HttpProbe, Placement, ServiceDefinition, ServiceResources, ServiceUri,
    ServiceVolume,
};
use serde_json::Number;

use super::units::{format_duration, format_size};
use crate::state::services::definition::{Definition, Health, Probe, Spread, Uri, Volume};

/// Returns the definition in a form that [`super::parse`] accepts. Unset keys are left out.
#[must_use]
pub fn render(definition: &Definition) -> ServiceDefinition {
    let resources = amounts(definition);
    let definition = definition.clone();
    let spread = definition.placement.spread.map(|spread| match spread {
        Spread::Agent => "agent".to_owned(),
        Spread::Attribute(name) => name,
    });
    let placement = Placement { spread, attributes: definition.placement.attributes };
    ServiceDefinition {
        name: definition.name,
        role: definition.role.to_string(),
        instances: Some(definition.instances),
        user: definition.user,
        image: definition.image,
        command: definition.command,
        env: definition.env,
        uris: definition.uris.into_iter().map(uri).collect(),
        resources,
        ports: definition.ports,
        volumes: definition.volumes.into_iter().map(volume).collect(),
        health: definition.health.map(health),
        placement: Some(placement).filter(|it| *it != Placement::default()),
        wait_for_peers: definition.wait_for_peers,
        stop_grace: definition.stop_grace_ms.map(format_duration),
        max_unavailable: definition.max_unavailable,
    }
}

fn volume(volume: Volume) -> ServiceVolume {
    ServiceVolume { name: volume.name, path: Some(volume.path), size: format_size(volume.size) }
}

fn uri(uri: Uri) -> ServiceUri {
    ServiceUri {
        value: uri.value,
        executable: Some(uri.executable),
        extract: Some(uri.extract),
        cache: Some(uri.cache),
        output_file: uri.output_file,
    }
}

fn amounts(definition: &Definition) -> ServiceResources {
    let mut amounts = ServiceResources::default();
    for (name, amount) in &definition.resources {
        let whole = amount.is_whole().then(|| Number::from(amount.milli() / 1000));
        let number = whole.or_else(|| Number::from_f64(amount.to_f64()));
        match name.as_str() {
            "cpus" => amounts.cpus = number,
            "gpus" => amounts.gpus = number,
            "mem" => amounts.mem = Some(format_size(*amount)),
            "disk" => amounts.disk = Some(format_size(*amount)),
            _ => amounts.custom.extend(number.map(|number| (name.clone(), number))),
        }
    }
    amounts
}

fn health(health: Health) -> HealthCheck {
    let mut check = HealthCheck {
        interval: health.interval_ms.map(format_duration),
        timeout: health.timeout_ms.map(format_duration),
        grace: health.grace_ms.map(format_duration),
        failures: health.failures,
        ..HealthCheck::default()
    };
    match health.probe {
        Probe::Tcp { port } => check.tcp = Some(port),
        Probe::Http { port, path } => check.http = Some(HttpProbe { port, path: Some(path) }),
        Probe::Command(command) => check.command = Some(command),
    }
    check
}
