//! Hand-written Mesos messages, ACLs and credentials.

use agent_protocol::message::Domain;
use proto::json::UnknownName;
use proto::mesos::v1::DomainInfo;
use resources::types::truncate;
use serde_json::{Map, Value, json};

use super::{boolean, closest, trim, unique_keys};
use crate::auth::{ALIASES, Credentials};
use crate::flag_value;

/// Describes a misspelt key or enum value, with the likely correction.
#[must_use]
pub fn describe(unknown: &UnknownName) -> String {
    let UnknownName { path, name, known } = unknown;
    let advice = match closest(name, known) {
        Some(meant) => format!("did you mean '{meant}'?"),
        None => format!("the known ones are {}", known.join(", ")),
    };
    let place = if path.is_empty() { String::new() } else { format!(" in {path}") };
    format!("unknown name '{}'{place}; {advice}", truncate::text(name))
}

/// Parses `--domain`: Mesos' `DomainInfo` as JSON, or a file that contains it.
///
/// # Errors
/// Fails on an unreadable file, an unknown key, and a missing region or zone.
pub fn domain(flag: &str) -> Result<Domain, String> {
    let text = flag_value::content(flag).map_err(|error| error.to_string())?;
    unique_keys::check(text.as_bytes())?;
    let value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    proto::json::check_names::<DomainInfo>(&value).map_err(|unknown| describe(&unknown))?;
    let info = proto::json::decode(text.as_bytes()).map_err(|error| error.to_string())?;
    proto::convert::domain::from_wire(info)
        .map(|it| Domain { region: trim(&it.region).into(), zone: trim(&it.zone).into() })
        .filter(|domain| !domain.region.is_empty() && !domain.zone.is_empty())
        .ok_or_else(|| "'fault_domain' needs a named region and a named zone".to_owned())
}

/// Rewrites ACLs in the strict form, which masters of every version parse alike. As in Mesos, one
/// value stands for a list of one, and a boolean may be quoted.
///
/// # Errors
/// Fails if rules would be lost because a key is repeated. The parser must accept that, since
/// stored ACLs may have it. Other mistakes are left to the parser.
pub fn acls(text: &str) -> Result<String, String> {
    unique_keys::check(trim(text).as_bytes())?;
    let Ok(Value::Object(given)) = serde_json::from_str(trim(text)) else {
        return Ok(text.to_owned());
    };
    for (alias, action) in ALIASES {
        let key = action.key();
        if given.contains_key(*alias) && given.contains_key(key) {
            return Err(format!("'{alias}' is another name for '{key}'; merge their rules"));
        }
    }
    Ok(strict_acls(text, &given))
}

/// Like [`acls`], for the flag `--acls`. Release 0.2.0 ignored all but the last value of a repeated
/// key. Such a file stays valid with a warning, unless that could grant access which it denies.
///
/// # Errors
/// Fails if an ignored value denies access, or if a key is repeated within a rule.
pub fn configured_acls(text: &str, warnings: &mut Vec<String>) -> Result<String, String> {
    let Ok(Value::Object(given)) = serde_json::from_str(trim(text)) else { return acls(text) };
    unique_keys::check_nested(trim(text).as_bytes())?;
    let entries = unique_keys::entries(trim(text)).map_err(|error| error.to_string())?;
    for (index, (key, value)) in entries.iter().enumerate() {
        // An action's own key takes precedence over its alias, in any order.
        let own = ALIASES.iter().find(|(alias, _)| alias == key).map(|(_, action)| action.key());
        let (used, cause) = match own.filter(|own| given.contains_key(*own)) {
            Some(own) => (own, format!("'{key}' is another name for '{own}', so its value")),
            None if entries[index + 1..].iter().any(|(later, _)| later == key) => {
                (&**key, format!("duplicate key '{}': its earlier value", truncate::text(key)))
            }
            None => continue,
        };
        if given.get(used) != Some(value) && denies(value) {
            return Err(format!("{cause} would be ignored, but denies access; merge the values"));
        }
        warnings.push(format!("--acls: {cause} is ignored; merge the values"));
    }
    Ok(strict_acls(text, &given))
}

/// Returns whether the value of `permissive` or of an action denies anything.
fn denies(value: &Value) -> bool {
    let is_none =
        |side: &Value| side["type"].as_str().is_some_and(|it| it.eq_ignore_ascii_case("NONE"));
    match value {
        Value::Array(rules) => rules.iter().any(denies),
        Value::Object(rule) => rule.values().any(is_none),
        other => other.as_bool().or_else(|| other.as_str().and_then(boolean)) != Some(true),
    }
}

fn strict_acls(text: &str, given: &Map<String, Value>) -> String {
    let mut strict = given.clone();
    for (key, value) in &mut strict {
        if key == "permissive" {
            *value = value.as_str().and_then(boolean).map_or(value.take(), Value::Bool);
            continue;
        }
        if value.is_object() {
            *value = json!([value.take()]);
        }
        let rules = value.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut);
        for side in rules.flat_map(|rule| rule.values_mut()) {
            if let Some(values) = side.get_mut("values").filter(|values| values.is_string()) {
                *values = json!([values.take()]);
            }
            if let Some(Value::String(kind)) = side.get_mut("type") {
                kind.make_ascii_uppercase();
            }
        }
    }
    if strict == *given { trim(text).to_owned() } else { Value::Object(strict).to_string() }
}

/// Parses a file of credentials. As in Mesos, a single entry may replace the list.
///
/// # Errors
/// Fails on an invalid entry. A repeated key is only a warning where release 0.2.0 accepted it: in
/// a single entry, and if the key is unknown, such as a comment.
pub fn credentials(text: &str, warnings: &mut Vec<String>) -> Result<Credentials, String> {
    let repeated = unique_keys::check(text.as_bytes()).err();
    warnings.extend(repeated.iter().map(|it| format!("credentials: using the last value of {it}")));
    let file = serde_json::from_str::<Value>(text).ok().filter(|it| it["credentials"].is_object());
    let strict = file.map(|it| json!({"credentials": [it["credentials"]]}).to_string());
    Credentials::parse(strict.as_deref().unwrap_or(text))
        .map_err(|error| repeated.unwrap_or_else(|| error.to_string()))
}
