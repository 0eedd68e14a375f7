//! Converts stored values back to the shape of the file. No pattern or literal here has `..`, so
//! that a field added to either type must be handled.

use std::collections::BTreeMap;

use resources::resource::value::Scalar;
use schema::{HealthCheck, HttpProbe, ServiceResources, ServiceUri, ServiceVolume};
use serde_json::Number;

use super::units::{format_duration, format_size};
use crate::state::services::definition::{Health, Placement, Probe, Spread, Uri, Volume};

pub(super) fn placement(Placement { spread, attributes }: Placement) -> Option<schema::Placement> {
    let spread = spread.map(|spread| match spread {
        Spread::Agent => "agent".to_owned(),
        Spread::Attribute(name) => name,
    });
    Some(schema::Placement { spread, attributes }).filter(|it| *it != schema::Placement::default())
}

pub(super) fn volume(Volume { name, path, size }: Volume) -> ServiceVolume {
    ServiceVolume { name, path: Some(path), size: format_size(size) }
}

pub(super) fn uri(Uri { value, executable, extract, cache, output_file }: Uri) -> ServiceUri {
    let [executable, extract, cache] = [executable, extract, cache].map(Some);
    ServiceUri { value, executable, extract, cache, output_file }
}

pub(super) fn amounts(resources: &BTreeMap<String, Scalar>) -> ServiceResources {
    let mut amounts = ServiceResources::default();
    for (name, amount) in resources {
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

pub(super) fn health(health: Health) -> HealthCheck {
    let Health { probe, interval_ms, timeout_ms, grace_ms, failures } = health;
    let [interval, timeout, grace] =
        [interval_ms, timeout_ms, grace_ms].map(|ms| ms.map(format_duration));
    let (tcp, http, command) = match probe {
        Probe::Tcp { port } => (Some(port), None, None),
        Probe::Http { port, path } => (None, Some(HttpProbe { port, path: Some(path) }), None),
        Probe::Command(command) => (None, None, Some(command)),
    };
    HealthCheck { tcp, http, command, interval, timeout, grace, failures }
}
