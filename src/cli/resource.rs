//! Converts resources between command-line text (`cpus:1;mem:128`) and the masters' JSON, using the
//! parser and formatting of the `resources` crate.

use proto::mesos::v1;
use resources::format::parse;
use resources::format::wire::Format;
use resources::resource::{Label, Labels, Resource};
use resources::types::role::Role;
use schema::mesos::Slave;
use serde::Serialize;
use serde_json::json;

use super::output::{human, join, text};
use crate::exit::Failure;

/// Returns the reserved resources of an agent.
pub(super) fn reserved(agent: &Slave) -> Result<Vec<Resource>, Failure> {
    agent.reserved_resources_full.values().flatten().map(read).collect()
}

/// Returns the principal of the top reservation.
pub(super) fn principal(resource: &Resource) -> Option<&str> {
    Some(resource.reservations.last()?.principal.as_ref()?.as_str())
}

pub(super) fn count_volumes<'a>(all: impl IntoIterator<Item = &'a schema::Resource>) -> usize {
    all.into_iter().filter_map(|it| it.disk.as_ref()?.persistence.as_ref()).count()
}

/// Parses a resource that the master has sent.
pub(super) fn read(resource: &schema::Resource) -> Result<Resource, Failure> {
    Resource::try_from(resource.clone()).map_err(|error| {
        Failure::Refused(format!("cannot parse a resource from the master: {error}"))
    })
}

/// Formats a resource that the master has sent, as JSON if it does not parse.
pub(super) fn describe(sent: &schema::Resource) -> String {
    read(sent).map_or_else(|_| json!(sent).to_string(), |resource| human::describe(&resource))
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

/// Formats the master's labels on one line.
pub(super) fn listed_labels(labels: &[schema::Label]) -> String {
    let label = |label: &schema::Label| match &label.value {
        Some(value) => format!("{}={value}", label.key),
        None => label.key.clone(),
    };
    join(labels.iter().map(label), " ")
}

/// Converts a resource for one of Mesos' operator calls.
pub(super) fn to_wire(resource: &Resource) -> v1::Resource {
    proto::convert::resource::to_wire(resource, Format::Post)
}

/// Converts a resource for one of Holdfast's own calls.
pub(super) fn to_schema(resource: &Resource) -> schema::Resource {
    resource.to_form(Format::Post).expect("this format can express every reservation")
}

/// Formats named amounts as `cpus 1, ports 80-90`, omitting zeros.
pub(super) fn summary<'a>(
    entries: impl IntoIterator<Item = (&'a String, impl Serialize)>,
) -> String {
    amounts(entries.into_iter().filter(|(_, amount)| json!(amount).as_f64() != Some(0.0)))
}

/// Like [`summary`], but keeps zeros, which are valid limits.
pub(super) fn amounts<'a>(
    entries: impl IntoIterator<Item = (&'a String, impl Serialize)>,
) -> String {
    let texts = entries.into_iter().map(|(name, amount)| match json!(amount).as_f64() {
        Some(number) => human::amount(name, &format!("{number:.3}")),
        None => human::amount(name, &text(&json!(amount))),
    });
    join(texts, ", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn summaries_leave_zeros_out() {
        let value = json!({"cpus": 4.0, "gpus": 0.0, "mem": 0.5, "ports": "[1-2]"});
        assert_eq!(summary(value.as_object().unwrap()), "cpus 4, mem 0.5 MiB, ports 1-2");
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
        let volume = &reserved(&parsed(agent)).unwrap()[0];
        assert_eq!(principal(volume), Some("ops"));
        let sent = to_schema(volume);
        assert_eq!(describe(&sent), "disk 512 MiB (role ads, principal ops, volume v1)");
        assert_eq!(count_volumes([&sent]), 1);
    }
}
