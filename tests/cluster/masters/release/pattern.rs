//! Compares JSON with a recorded pattern. An object may have gained keys. `"<string>"`,
//! `"<number>"`, `"<boolean>"` and `"<any>"` match by type. A list that ends in `"..."` may have
//! further elements, in any order.

use serde_json::{Value, json};

/// Lists the places where `found` does not match.
pub(super) fn mismatches(path: &str, pattern: &Value, found: &Value) -> Vec<String> {
    match (pattern, found) {
        (Value::Object(pattern), Value::Object(found)) => pattern
            .iter()
            .flat_map(|(key, pattern)| match found.get(key) {
                Some(found) => mismatches(&format!("{path}/{key}"), pattern, found),
                None => vec![format!("{path}/{key} is missing")],
            })
            .collect(),
        (Value::Array(pattern), Value::Array(found)) if pattern.ends_with(&[json!("...")]) => {
            let closest = |pattern| {
                let each = found.iter().map(|it| mismatches(&format!("{path}/*"), pattern, it));
                each.min_by_key(Vec::len).unwrap_or_else(|| vec![format!("{path} is empty")])
            };
            pattern[..pattern.len() - 1].iter().flat_map(closest).collect()
        }
        (Value::Array(pattern), Value::Array(found)) if pattern.len() == found.len() => (0..)
            .zip(pattern.iter().zip(found))
            .flat_map(|(at, (pattern, found))| mismatches(&format!("{path}/{at}"), pattern, found))
            .collect(),
        (_, Value::String(_)) if pattern == "<string>" => Vec::new(),
        (_, Value::Number(_)) if pattern == "<number>" => Vec::new(),
        (_, Value::Bool(_)) if pattern == "<boolean>" => Vec::new(),
        _ if pattern == found || pattern == "<any>" => Vec::new(),
        _ => vec![format!("{path} was {pattern}, and is {found}")],
    }
}

#[test]
fn only_additions_match() {
    for (pattern, found, is_match) in [
        (json!({"a": 1}), json!({"a": 1, "b": 2}), true),
        (json!({"a": 1}), json!({"a": 2}), false),
        (json!({"a": null}), json!({}), false),
        (json!({"a": "<any>"}), json!({}), false),
        (json!(["<string>", "<number>", "<boolean>"]), json!(["a", 1, true]), true),
        (json!("<number>"), json!("1"), false),
        (json!("<string>"), json!(null), false),
        (json!([1]), json!([1, 2]), false),
        (json!([1, "..."]), json!([2, 1]), true),
        (json!([1, "..."]), json!([2]), false),
        (json!([1, "..."]), json!([]), false),
    ] {
        assert_eq!(mismatches("", &pattern, &found).is_empty(), is_match, "{pattern} {found}");
    }
}
