//! Renders a definition with sample addresses, so that a mistake is refused before it stops an
//! instance.

use std::collections::BTreeSet;
use std::sync::Arc;

use master_leader::state::services::definition::{Content, Definition};
use minijinja::Value;
use minijinja::value::Object;

use super::engine::Engine;
use super::{
    Place, TemplateError, Variables, has_templates, member, members, reads, reads_places, render,
};
use crate::names;

const HOST: &str = "192.0.2.1";
const PORT: u16 = 31_000;
/// The number of instances that is assumed for a service that has none yet.
const UNKNOWN_INSTANCES: u32 = 9;

/// A mapping with this value for any key: the attributes of an agent, or the ports of a service
/// that does not exist yet.
#[derive(Debug)]
struct AnyKey(Value);

impl Object for AnyKey {
    fn get_value(self: &Arc<Self>, _: &Value) -> Option<Value> {
        Some(self.0.clone())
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
    let has_places = reads_places(new);
    let sample = |service: &str, index, ports: &Value| {
        // An attribute may be used as a number.
        let attributes = Value::from_object(AnyKey("1".into()));
        let place = Place { domain: Some(("region".to_owned(), "zone".to_owned())), attributes };
        member(service, (index, HOST), ports.clone(), true, has_places.then_some(place))
    };
    let list = |service: &str, count, ports: &Value| {
        members(count, || (0..count).map(|index| sample(service, index, ports)).collect())
    };
    // Earlier releases accepted such templates, and their services must still scale.
    let is_unchanged = find(&new.name).is_some_and(|old| {
        old.contents()
            .filter_map(Content::template)
            .eq(new.contents().filter_map(Content::template))
    });
    let engine = if is_unchanged { Engine::new } else { Engine::strict };
    let services = Value::from_pairs(new.after.iter().map(|name| {
        let all = match find(name) {
            Some(other) => list(name, count(other), &ports(other, |_| true)),
            None => list(name, UNKNOWN_INSTANCES, &Value::from_object(AnyKey(PORT.into()))),
        };
        (name.as_str(), all)
    }));
    let (own_ports, instances) = (ports(new, |_| true), count(new));
    let attempt = |index, start, peer_ports: &Value| {
        let variables = Variables {
            id: "id",
            instances,
            address: names::service_name(&new.name),
            instance: sample(&new.name, index, &own_ports),
            peers: list(&new.name, instances, peer_ports),
            services: services.clone(),
            start,
        };
        render(new, variables, engine()).map(drop)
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
    let known = ports(new, |name| {
        new.wait_for_peers || old.ports.contains(name) || new.fixed_ports.contains_key(name)
    });
    attempt(0, "restart", &known).map_err(|error| {
        let hint = "peers get a new port only during the update, so apply the port first, give \
                    it a fixed number, or set wait_for_peers";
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
