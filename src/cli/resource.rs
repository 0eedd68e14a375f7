//! Converts resources between command-line text (`cpus:1;mem:128`) and the masters' JSON, using the
//! parser and formatting of the `resources` crate.

use resources::format::parse;
use resources::format::wire::{Format, ResourceForm};
use resources::resource::value::Value as Amount;
use resources::resource::{Label, Labels, Reservation, Resource};
use resources::types::role::Role;
use serde_json::{Value, json};

use super::output::{human, text};
use crate::exit::Failure;

/// A reserved resource of an agent.
#[derive(Debug, Clone)]
pub(super) struct ReservedResource {
    /// The resource.
    pub(super) resource: Resource,
    /// Role of the top reservation.
    pub(super) role: String,
    /// The volume id, if this is a volume.
    pub(super) volume_id: Option<String>,
    /// One-line text without the reservations.
    pub(super) text: String,
    /// The JSON as the master sent it, which can be posted back.
    pub(super) json: Value,
}

impl ReservedResource {
    /// The top reservation.
    pub(super) fn top(&self) -> Option<&Reservation> {
        self.resource.reservations.last()
    }

    /// Principal of the top reservation.
    pub(super) fn principal(&self) -> &str {
        let principal = self.top().and_then(|top| top.principal.as_ref());
        principal.map_or("", resources::types::id::Principal::as_str)
    }
}

/// Returns the reserved resources of a `/slaves` entry.
pub(super) fn reserved(agent: &Value) -> Result<Vec<ReservedResource>, Failure> {
    let roles = agent["reserved_resources_full"].as_object();
    let lists = roles.into_iter().flat_map(|roles| roles.values()).filter_map(Value::as_array);
    lists.flatten().map(parse_reserved).collect()
}

/// Parses a reserved resource from the master's JSON.
pub(super) fn parse_reserved(json: &Value) -> Result<ReservedResource, Failure> {
    let resource = read(json)?;
    Ok(ReservedResource {
        role: resource.reservation_role().map(ToString::to_string).unwrap_or_default(),
        volume_id: resource.volume_id().map(ToString::to_string),
        text: resource.to_unreserved().human().to_string(),
        json: json.clone(),
        resource,
    })
}

/// Parses a resource from the master's JSON.
pub(super) fn read(json: &Value) -> Result<Resource, Failure> {
    let unreadable = |error: &dyn std::fmt::Display| {
        Failure::Refused(format!("cannot parse a resource from the master: {error}"))
    };
    let form: ResourceForm =
        serde_json::from_value(json.clone()).map_err(|error| unreadable(&error))?;
    Resource::try_from(form).map_err(|error| unreadable(&error))
}

/// Formats a resource from the master's JSON, or returns the JSON if it does not parse.
pub(super) fn describe(json: &Value) -> String {
    read(json).map_or_else(|_| json.to_string(), |resource| resource.human().to_string())
}

/// Reads `cpus:1;mem:128`.
pub(super) fn parse(flag: &str, text: &str) -> Result<Vec<Resource>, Failure> {
    let usage = |reason: String| Failure::Usage(format!("{flag} '{text}': {reason}"));
    let strict = edge::input::declaration::resources(text).map_err(usage)?;
    let parsed =
        parse::resources_text(&strict, &Role::star()).map_err(|error| usage(error.to_string()))?;
    let parsed: Vec<Resource> = parsed.iter().cloned().collect();
    if parsed.is_empty() {
        return Err(Failure::Usage(format!("{flag} '{text}': expected resources like cpus:1")));
    }
    Ok(parsed)
}

/// Reads a role that something can be reserved for.
pub(super) fn role(text: &str) -> Result<Role, String> {
    let role = Role::parse(text).map_err(|error| error.to_string())?;
    if role.is_star() { Err("'*' means unreserved".to_owned()) } else { Ok(role) }
}

/// Reads a label: `key=value`, or `key` alone.
pub(super) fn label(text: &str) -> Result<Label, String> {
    let (key, value) = match text.split_once('=') {
        Some((key, value)) => (key, Some(value)),
        None => (text, None),
    };
    if key.is_empty() {
        return Err("expected key=value".to_owned());
    }
    Ok(Label { key: key.into(), value: value.map(Into::into) })
}

/// Labels as one sorted set.
pub(super) fn labels(labels: &[Label]) -> Labels {
    Labels::from(labels.to_vec())
}

/// Formats the master's JSON labels on one line.
pub(super) fn listed_labels(labels: &Value) -> String {
    let label = |label: &Value| match label["value"].as_str() {
        Some(value) => format!("{}={value}", text(&label["key"])),
        None => text(&label["key"]),
    };
    let labels = labels.as_array().into_iter().flatten().map(label);
    labels.collect::<Vec<_>>().join(" ")
}

/// Serializes resources for an operator call.
pub(super) fn to_json(resources: &[Resource]) -> Result<Vec<Value>, Failure> {
    let invalid = |error: &dyn std::fmt::Display| Failure::Usage(error.to_string());
    let forms = resources.iter().map(|resource| {
        let form = resource.to_form(Format::Post).map_err(|error| invalid(&error))?;
        serde_json::to_value(form).map_err(|error| invalid(&error))
    });
    forms.collect()
}

/// Formats a Mesos summary such as `{"cpus": 4.0, …}` on one line, omitting zeros.
pub(super) fn summary(summary: &Value) -> String {
    let entries = summary.as_object().into_iter().flatten();
    amounts(entries.filter(|(_, amount)| amount.as_f64() != Some(0.0)))
}

/// Formats named amounts as `cpus 1, mem 0 MB`. Zeros are kept, because zero is a valid limit.
pub(super) fn amounts<'a>(entries: impl Iterator<Item = (&'a String, &'a Value)>) -> String {
    let texts = entries.map(|(name, amount)| match amount.as_f64() {
        Some(number) => human::amount(name, &format!("{number:.3}")),
        None => human::amount(name, &text(amount)),
    });
    texts.collect::<Vec<_>>().join(", ")
}

/// An amount of a scalar resource as `{"value": …}`.
pub(super) fn scalar(value: &Amount) -> Value {
    let amount = value.as_scalar().map(resources::resource::value::Scalar::to_f64);
    json!({"value": amount})
}

/// The body of an operator call that names resources, or volumes, of an agent.
pub(super) fn body(agent_id: &str, list: &str, resources: &[Value]) -> Value {
    json!({"agent_id": {"value": agent_id}, list: resources})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summaries_leave_zeros_out() {
        let value = json!({"cpus": 4.0, "gpus": 0.0, "mem": 0.5, "ports": "[1-2]"});
        assert_eq!(summary(&value), "cpus 4, mem 0.5 MB, ports 1-2");
        assert_eq!(summary(&Value::Null), "");
    }

    #[test]
    fn resources_of_the_command_line() {
        assert_eq!(parse("--resources", "cpus:1;mem:128").unwrap().len(), 2);
        for bad in ["", "cpus", "cpus:x:y", ";"] {
            assert!(matches!(parse("--resources", bad), Err(Failure::Usage(_))), "{bad}");
        }
        assert!(role("*").is_err());
        assert_eq!(label("a=b=c").unwrap().value.as_deref(), Some("b=c"));
        assert!(label("=x").is_err());
    }

    #[test]
    fn listed_resources_are_parsed() {
        let agent = json!({"reserved_resources_full": {"ads": [
            {"name": "disk", "type": "SCALAR", "scalar": {"value": 512.0}, "role": "ads",
             "reservation": {"principal": "ops"},
             "reservations": [{"type": "DYNAMIC", "role": "ads", "principal": "ops"}],
             "disk": {"persistence": {"id": "v1", "principal": "ops"},
                      "volume": {"mode": "RW", "container_path": "data"}}},
        ]}});
        let resources = reserved(&agent).unwrap();
        assert_eq!(resources[0].role, "ads");
        assert_eq!(resources[0].principal(), "ops");
        assert_eq!(resources[0].volume_id.as_deref(), Some("v1"));
        assert_eq!(resources[0].text, "disk 512 MB (volume v1)");
    }
}
