//! Compares two definitions in their rendered form, so a new key needs no code here.

use std::collections::{BTreeMap, BTreeSet};

use resources::types::truncate;
use serde_json::{Value, json};

use super::keys::{KEYS, VALUES, Values, render};
use crate::state::services::definition::Definition;

/// Describes each difference in one line, without values that may be secret.
#[must_use]
pub fn differences(old: &Definition, new: &Definition) -> Vec<String> {
    let (old, new) = (json!(render(old)), json!(render(new)));
    let keys = KEYS.iter().zip(VALUES);
    keys.flat_map(|(key, values)| compare(key, [&old[key], &new[key]], *values)).collect()
}

fn compare(path: &str, both: [&Value; 2], values: Values) -> Vec<String> {
    if both[0] == both[1] {
        return Vec::new();
    }
    if let [Some(old), Some(new)] = both.map(members) {
        let names: BTreeSet<&str> = old.keys().chain(new.keys()).copied().collect();
        let lines = names.into_iter().flat_map(|name| {
            let both = [&old, &new].map(|it| it.get(name).copied().unwrap_or(&Value::Null));
            compare(&format!("{path}.{}", truncate::text(name)), both, values)
        });
        return if old == new { vec![format!("{path}: reordered")] } else { lines.collect() };
    }
    // A flag that is not set is left out of the rendered form.
    let absent = if both.iter().any(|it| it.is_boolean()) { "false" } else { "none" };
    let [old, new] = both.map(|it| truncate::text(&show(it, absent)).to_string());
    let is_shown = values == Values::Shown && old != new;
    vec![if is_shown { format!("{path}: {old} -> {new}") } else { format!("{path}: changed") }]
}

/// Returns the entries of a mapping, or the items of a list if all have names.
fn members(value: &Value) -> Option<BTreeMap<&str, &Value>> {
    match value {
        Value::Null => Some(BTreeMap::new()),
        Value::Object(entries) => Some(entries.iter().map(|(key, it)| (&**key, it)).collect()),
        Value::Array(items) => items.iter().map(|it| Some((it["name"].as_str()?, it))).collect(),
        _ => None,
    }
}

fn show(value: &Value, absent: &str) -> String {
    match value {
        Value::Null => absent.to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(all) => all.iter().map(|it| show(it, absent)).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}
