//! Compares two definitions in their rendered form, so a new key needs no code here.

use std::collections::{BTreeMap, BTreeSet};

use master_leader::state::services::definition::Definition;
use resources::types::truncate;
use serde_json::Value;

use super::keys::{SHOWN, render};
use super::vocabulary::SERVICE;

/// Describes each difference in one line, without values that may be secret.
#[must_use]
pub fn differences(old: &Definition, new: &Definition) -> Vec<String> {
    let (old, new) = (render(old).to_file(), render(new).to_file());
    SERVICE.iter().flat_map(|key| compare(key, [&old[key], &new[key]], false)).collect()
}

fn compare(path: &str, both: [&Value; 2], is_parent_shown: bool) -> Vec<String> {
    let is_shown = is_parent_shown || SHOWN.contains(&path);
    if both[0] == both[1] {
        return Vec::new();
    }
    if let [Some(old), Some(new)] = both.map(members) {
        let names: BTreeSet<&str> = old.keys().chain(new.keys()).copied().collect();
        let lines = names.into_iter().flat_map(|name| {
            let both = [&old, &new].map(|it| it.get(name).copied().unwrap_or(&Value::Null));
            compare(&format!("{path}.{}", truncate::text(name)), both, is_shown)
        });
        return if old == new { vec![format!("{path}: reordered")] } else { lines.collect() };
    }
    // A flag that is not set is left out of the rendered form.
    let absent = if both.iter().any(|it| it.is_boolean()) { "false" } else { "none" };
    let [old, new] = both.map(|it| truncate::text(&show(it, absent)).to_string());
    let is_shown = is_shown && old != new;
    vec![if is_shown { format!("{path}: {old} -> {new}") } else { format!("{path}: changed") }]
}

/// Returns the entries of a mapping, or the items of a list if all have names or paths.
fn members(value: &Value) -> Option<BTreeMap<&str, &Value>> {
    match value {
        Value::Null => Some(BTreeMap::new()),
        Value::Object(entries) => Some(entries.iter().map(|(key, it)| (&**key, it)).collect()),
        Value::Array(items) => items
            .iter()
            .map(|it| Some((it["name"].as_str().or(it["path"].as_str())?, it)))
            .collect(),
        _ => None,
    }
}

fn show(value: &Value, absent: &str) -> String {
    match value {
        Value::Null => absent.to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(all) => all.iter().map(|it| show(it, absent)).collect::<Vec<_>>().join(", "),
        Value::Object(all) => {
            let entries = all.iter().map(|(key, it)| format!("{key}={}", show(it, absent)));
            entries.collect::<Vec<_>>().join(", ")
        }
        other => other.to_string(),
    }
}
