//! Checks that `docs/api/routes.md` is current. `HOLDFAST_RECORD=1` rewrites everything after
//! its introduction.

use serde_json::Value;

use super::{JSON, document, referenced};
use crate::routes::Route;
use crate::{ErrorReason, EventKind};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/api/routes.md");

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Names the schema of a body, or else its media type.
fn body(body: &Value) -> String {
    let schema = &body["content"][JSON]["schema"];
    if let Some(item) = referenced(&schema["items"]) {
        return format!("list of {item}");
    }
    let media = body["content"].as_object().and_then(|it| it.keys().next()).map(String::as_str);
    referenced(schema).or(referenced(&schema["anyOf"][0])).or(media).unwrap_or_default().to_owned()
}

fn row(method: &str, path: &str, operation: &Value) -> String {
    let parameters = operation["parameters"].as_array().unwrap().iter();
    let names: Vec<&str> = parameters
        .filter(|it| it["in"] != "path" && it["name"] != "Holdfast-Errors")
        .map(|it| text(&it["name"]))
        .collect();
    let responses = &operation["responses"];
    format!(
        "| `{method} {path}` | {} | {}{} | {} | {} | {} |",
        text(&operation["summary"]),
        text(&operation["x-realm"]),
        if responses["307"].is_null() { ", any master" } else { "" },
        names.join(", ").replace("Idempotency-Key", "key"),
        body(&operation["requestBody"]),
        body(&responses["200"]),
    )
}

fn table(title: &str, columns: &str) -> String {
    let (first, rest) = title.split_at(1);
    let rule = "|---".repeat(columns.split('|').count());
    format!("\n## {}{rest}\n\n| {columns} |\n{rule}|", first.to_uppercase())
}

#[test]
fn the_reference_is_current() {
    let (document, mut lines, mut topic) = (document(), Vec::new(), "");
    for route in Route::ALL.iter().map(|it| it.declaration()) {
        let operation = &document["paths"][route.path][route.method.to_lowercase()];
        if topic != text(&operation["tags"][0]) {
            topic = text(&operation["tags"][0]);
            lines.push(table(topic, "Route | Purpose | Realm | Parameters | Body | Result"));
        }
        lines.push(row(route.method, route.path, operation));
    }
    lines.push(table("reasons", "Reason | Meaning"));
    lines.extend(ErrorReason::ALL.iter().map(|(it, about)| format!("| `{it}` | {about} |")));
    lines.push(table("event types", "Type | Meaning"));
    lines.extend(EventKind::ALL.iter().map(|(it, about)| format!("| `{it}` | {about} |")));

    let page = std::fs::read_to_string(PAGE).unwrap();
    let expected = format!("{}{}\n", page.split("\n## ").next().unwrap(), lines.join("\n"));
    if std::env::var_os("HOLDFAST_RECORD").is_some() {
        std::fs::write(PAGE, expected).unwrap();
    } else {
        assert!(page == expected, "run: HOLDFAST_RECORD=1 cargo test -p holdfast-schema");
    }
}
