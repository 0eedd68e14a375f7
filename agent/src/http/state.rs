//! Renders the agent's `/state` from a snapshot.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use edge::auth::Viewer;
use serde_json::{Map, Value, json};

use resources::cluster::attribute::{Attribute, AttributeValue};
use resources::format::wire::Format;
use resources::resource::{Resource, value};
use resources::set::Resources;

use super::{Server, access, frameworks};
use crate::core::event::UnavailableVolume;
use crate::driver::View;

/// The capabilities of a Mesos 1.11 agent. Each is either implemented or has no effect here.
const CAPABILITIES: [&str; 8] = [
    "MULTI_ROLE",
    "HIERARCHICAL_ROLE",
    "RESERVATION_REFINEMENT",
    "RESOURCE_PROVIDER",
    "RESIZE_VOLUME",
    "AGENT_OPERATION_FEEDBACK",
    "AGENT_DRAINING",
    "TASK_RESOURCE_LIMITS",
];

/// Renders the response. Overall totals are the same for every viewer; reservations of roles that
/// the viewer may not see are omitted.
pub(super) fn state(view: View, server: &Server, viewer: &Viewer<'_>) -> Value {
    let used = view.used();
    let view = &access::filter_view(view, viewer);
    let info = &view.identity.info;
    let total = &view.total;
    let by_role = |set: &Resources, value: &dyn Fn(&Resources) -> Value| -> Value {
        let reservations = set.reservations();
        let visible = reservations.iter().filter(|(role, _)| viewer.can_view_role(role.as_str()));
        let entries = visible.map(|(role, set)| (role.to_string(), value(set)));
        Value::Object(entries.collect())
    };
    let unreserved = total.unreserved();
    let mut state = json!(edge::version::version());
    let rest = json!({
        "id": view.agent_id.as_ref().map(ToString::to_string).unwrap_or_default(),
        "pid": format!("slave(1)@{}", address(&info.host, info.port)),
        "hostname": info.hostname,
        "start_time": seconds(server.started_at),
        "capabilities": CAPABILITIES,
        "attributes": attributes(&info.attributes),
        "resources": summary(total),
        "reserved_resources": by_role(total, &summary),
        "unreserved_resources": summary(&unreserved),
        "reserved_resources_full": by_role(total, &|set| full(&viewer.visible(set))),
        "unreserved_resources_full": full(&unreserved),
        "reserved_resources_allocated": by_role(&used, &summary),
        "unreserved_resources_allocated": summary(&used.unreserved()),
        "resource_providers": [],
        "frameworks": frameworks::frameworks(view),
        "completed_frameworks": frameworks::completed_frameworks(view),
        "volumes": frameworks::volumes(view),
        "checkpoint_id": view.identity.checkpoint_id,
        "boot_counter": view.identity.boot_counter,
        "applied_seq": view.applied_seq,
        "resource_version": view.applied_seq,
        "unacknowledged": view.completed.iter().map(|end| end.result.seq).collect::<Vec<_>>(),
        "unavailable": unavailable(&view.unavailable),
    });
    if let (Value::Object(state), Value::Object(rest)) = (&mut state, rest) {
        state.extend(rest);
        let master = super::ready_driver(server).and_then(|it| it.master_hostname.lock().clone());
        state.extend(master.map(|name| ("master_hostname".to_owned(), json!(name))));
        let domain = info.domain.as_deref().map(proto::convert::domain::to_json);
        state.extend(domain.map(|domain| ("domain".to_owned(), domain)));
        if viewer.can_view_flags() {
            state.insert("flags".to_owned(), json!(server.flags));
        }
    }
    state
}

fn address(host: &str, port: u16) -> String {
    crate::config::Address { host: host.to_owned(), port }.to_string()
}

/// Seconds since 1970, as Mesos shows times.
fn seconds(time: SystemTime) -> f64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// Summarizes resources as `/slaves` does: amounts by name, with ranges and sets as text.
pub(super) fn summary(resources: &Resources) -> Value {
    let mut sums: BTreeMap<String, value::Value> = BTreeMap::new();
    for resource in resources.iter() {
        let suffix = if resource.revocable { "_revocable" } else { "" };
        sums.entry(format!("{}{suffix}", resource.name))
            .and_modify(|sum| *sum = sum.add(&resource.value))
            .or_insert_with(|| resource.value.clone());
    }
    let mut object: Map<String, Value> = ["cpus", "gpus", "mem", "disk"]
        .map(|name| (name.to_owned(), json!(0.0)))
        .into_iter()
        .collect();
    for (name, sum) in sums {
        let value = match sum {
            value::Value::Scalar(scalar) => json!(scalar.to_f64()),
            value::Value::Ranges(_) | value::Value::Set(_) => json!(sum.to_string()),
        };
        object.insert(name, value);
    }
    Value::Object(object)
}

fn full(resources: &Resources) -> Value {
    list(resources.iter())
}

/// Resources in endpoint form.
fn list<'a>(resources: impl IntoIterator<Item = &'a Resource>) -> Value {
    Value::Array(resources.into_iter().map(form).collect())
}

fn form(resource: &Resource) -> Value {
    let form = resource.to_form(Format::Endpoint).expect("endpoint form exists for every stack");
    serde_json::to_value(form).expect("a form is plain JSON")
}

/// Renders the unavailable volumes in endpoint format, each with its reason.
fn unavailable(entries: &[UnavailableVolume]) -> Value {
    let volumes = entries.iter().map(|UnavailableVolume { volume, reason }| {
        let mut volume = form(volume);
        if let Value::Object(volume) = &mut volume {
            volume.insert("reason".to_owned(), json!(reason));
        }
        volume
    });
    Value::Array(volumes.collect())
}

fn attributes(attributes: &[Attribute]) -> Value {
    let entry = |attribute: &Attribute| {
        let value = match &attribute.value {
            AttributeValue::Scalar(scalar) => json!(scalar.to_f64()),
            AttributeValue::Ranges(ranges) => json!(ranges.to_string()),
            AttributeValue::Text(text) => json!(text),
        };
        (attribute.name.clone(), value)
    };
    Value::Object(attributes.iter().map(entry).collect())
}
