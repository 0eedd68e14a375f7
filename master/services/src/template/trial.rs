//! Renders a definition with sample addresses, so that a mistake is refused before it stops an
//! instance.

use std::collections::BTreeSet;
use std::sync::Arc;

use master_core::state::services::definition::Definition;
use minijinja::Value;
use minijinja::value::Object;

use super::{TemplateError, Variables, has_templates, member, members, reads, render};
use crate::names;

const HOST: &str = "192.0.2.1";
const PORT: u16 = 31_000;
/// The number of instances that is assumed for a service that has none yet.
const UNKNOWN_INSTANCES: u32 = 9;

/// The ports of a service that does not exist yet, which may have any name.
#[derive(Debug)]
struct UnknownPorts;

impl Object for UnknownPorts {
    fn get_value(self: &Arc<Self>, _: &Value) -> Option<Value> {
        Some(PORT.into())
    }
}

/// Renders the first and the last instance for each kind of start. `find` returns the present
/// definition of a service.
pub(crate) fn run<'a>(
    new: &Definition,
    find: &dyn Fn(&str) -> Option<&'a Definition>,
) -> Result<(), TemplateError> {
    if !has_templates(new) {
        return Ok(());
    }
    let services = Value::from_pairs(new.after.iter().map(|name| {
        let all = match find(name) {
            Some(other) => list(name, count(other), &ports(other, |_| true)),
            None => list(name, UNKNOWN_INSTANCES, &Value::from_object(UnknownPorts)),
        };
        (name.as_str(), all)
    }));
    let (own_ports, instances) = (ports(new, |_| true), count(new));
    let attempt = |index, start, peer_ports: &Value| {
        let variables = Variables {
            instances,
            address: names::service_name(&new.name),
            instance: member(&new.name, index, HOST, own_ports.clone(), true),
            peers: list(&new.name, instances, peer_ports),
            services: services.clone(),
            start,
        };
        render(new, variables).map(drop)
    };
    let starts = ["restart", "bootstrap", "join", "replace"];
    for start in if reads(new, "start") { &starts[..] } else { &starts[..1] } {
        BTreeSet::from([0, instances - 1])
            .into_iter()
            .try_for_each(|it| attempt(it, *start, &own_ports))?;
    }
    // The first instance of an update would wait for ports that the others reserve after it.
    let Some(old) = find(&new.name).filter(|old| old.instances.min(new.instances) > 1) else {
        return Ok(());
    };
    let known = ports(new, |name| old.ports.contains(name) || new.fixed_ports.contains_key(name));
    attempt(0, "restart", &known).map_err(|error| {
        let hint = "peers get a new port only during the update, so apply the port first, or give \
                    it a fixed number";
        TemplateError { message: format!("{}; {hint}", error.message), ..error }
    })
}

const fn count(definition: &Definition) -> u32 {
    if definition.instances == 0 { UNKNOWN_INSTANCES } else { definition.instances }
}

fn ports(definition: &Definition, is_known: impl Fn(&String) -> bool) -> Value {
    let number = |name| definition.fixed_ports.get(name).copied().unwrap_or(PORT);
    let known = definition.ports.iter().filter(|name| is_known(name));
    Value::from_pairs(known.map(|name| (name.as_str(), number(name))))
}

fn list(service: &str, count: u32, ports: &Value) -> Value {
    members(count, || (0..count).map(|it| member(service, it, HOST, ports.clone(), true)).collect())
}
