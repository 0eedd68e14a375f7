//! Builds the OpenAPI 3.1 document from the declared routes. `tests/openapi/run` checks a running
//! cluster against it, and runs generated clients.
//!
//! A result's schema also has the keys of its dry run, and requires only the common keys. Unsigned
//! 64-bit integers are declared as `int64`, which all generators know.
//!
//! - `operation.rs`: the builder of one operation, with the options and errors that routes share
//! - `reference_tests.rs`: writes `docs/api/routes.md` from the document

pub(crate) mod operation;
#[cfg(test)]
mod reference_tests;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use utoipa::{PartialSchema as _, ToSchema as _};

use self::operation::{Builder, JSON, reference};
use crate::routes::Route;
use crate::{Absence, ErrorReason};

const DESCRIPTION: &str = "The routes that Holdfast adds to the HTTP APIs of a Mesos master. Each \
    also works with the prefix `/master`, and each GET route accepts HEAD. A follower answers 307 \
    with the leader's address; repeat the request there with the same body and credentials. With \
    `--forward-to-leader` it returns the leader's response instead, except for `/api/v1/join`.";

/// The keys, by schema, that a release required and that are optional now. Generated Go code would
/// make them pointers, and released programs would no longer compile.
const ONCE_REQUIRED: [(&str, &str); 3] =
    [("DesiredReservation", "name"), ("DesiredReservation", "role"), ("DesiredVolume", "role")];
const NO_GO_POINTER: &str = "x-go-type-skip-optional-pointer";

/// Returns the document.
#[must_use]
pub fn document() -> Value {
    let (mut paths, mut schemas, mut tags) = (json!({}), BTreeMap::new(), Vec::new());
    for route in Route::ALL {
        let (declared, mut built) = (route.declaration(), route.operation());
        schemas.extend(merge_results(*route, &mut built));
        tags.push(json!({"name": built.operation["tags"][0]}));
        paths[declared.path][declared.method.to_lowercase()] = built.operation;
        schemas.extend(built.schemas.into_iter().map(|(name, schema)| (name, json!(schema))));
    }
    tags.dedup();
    schemas.entry("ErrorBody".to_owned()).or_default()["properties"]["reason"] = reason();
    add_absence(&mut schemas);
    schemas.entry("Volume".to_owned()).or_default()["properties"]["uid"] = json!({
        "type": "string",
        "description": "16 hex digits that all its copies share. Absent below feature level 18.",
    });
    schemas.entry("Agent".to_owned()).or_default()["properties"]["release"] = json!({
        "type": "string",
        "description": "Its release of Holdfast, while it is connected.",
    });
    schemas.entry("Agent".to_owned()).or_default()["properties"]["attributes"] = json!({
        "type": "object",
        "description": "Its attributes, with the values as text.",
        "additionalProperties": {"type": "string"},
    });
    for (name, key) in ONCE_REQUIRED {
        schemas.entry(name.to_owned()).or_default()["properties"][key][NO_GO_POINTER] = json!(true);
    }
    // Java would make a closed `Empty` a map and always send it, marking each resource as shared.
    if let Some(Value::Object(empty)) = schemas.get_mut("Empty") {
        empty.remove("additionalProperties");
    }
    let plain = |it| extensible(simplify_untyped(flatten(it, &schemas), &schemas));
    let schemas: BTreeMap<_, _> = schemas.iter().map(|(name, it)| (name, plain(it))).collect();
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Holdfast",
            "version": env!("CARGO_PKG_VERSION"),
            "description": DESCRIPTION,
            "license": {"name": env!("CARGO_PKG_LICENSE"), "identifier": env!("CARGO_PKG_LICENSE")},
        },
        "tags": tags,
        "paths": paths,
        // Credentials are needed only with `--authenticate-http`.
        "security": [{"basic": []}, {}],
        "components": {
            "schemas": schemas,
            "responses": operation::error_responses(),
            "securitySchemes": {"basic": {"type": "http", "scheme": "basic"}},
        },
    });
    mark_unsigned(&mut document);
    document
}

/// Gives all successful responses of an operation one schema, and returns it if it is new.
/// Generated clients have one result type for each operation, whatever the status or parameters.
fn merge_results(route: Route, built: &mut Builder) -> Option<(String, Value)> {
    let [first, _, ..] = built.results.as_slice() else { return None };
    let is_list = first["type"] == "array";
    let name = format!("{route:?}{}", if is_list { "Item" } else { "Result" });
    let mut result = reference(&name);
    if is_list {
        result = json!({"type": "array", "items": result});
    }
    for status in ["200", "202"] {
        if let Some(response) = built.operation["responses"].get_mut(status) {
            response["content"][JSON]["schema"] = result.clone();
        }
    }
    let forms: Vec<&Value> = built.results.iter().map(|it| it.get("items").unwrap_or(it)).collect();
    let names: Vec<&str> = forms.iter().copied().filter_map(referenced).collect();
    let description = format!("The keys of `{}`, depending on the request.", names.join("` or `"));
    Some((name, json!({"description": description, "oneOf": forms})))
}

fn referenced(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

/// Describes the key of `ErrorReport`. It is no `enum`, whose generated code refuses new values.
fn reason() -> Value {
    let known: Vec<&str> = ErrorReason::ALL.iter().map(|(it, _)| it.as_str()).collect();
    let description = format!("The stable cause. New versions add to these: {}.", known.join(", "));
    json!({"type": "string", "description": description})
}

/// Describes the key of `WithAbsence`. Generated clients keep the names of their types.
fn add_absence(schemas: &mut BTreeMap<String, Value>) {
    let mut parts = vec![("Absence".to_owned(), Absence::schema())];
    Absence::schemas(&mut parts);
    schemas.extend(parts.into_iter().map(|(name, schema)| (name, json!(schema))));
    for name in ["Agent", "Volume"] {
        let mut schema = flatten(&schemas[name], schemas);
        schema["properties"]["absence"] = reference("Absence");
        schemas.insert(name.to_owned(), schema);
    }
}

/// States that an object may get further keys. Otherwise generated Java code fails on a key of a
/// newer master, and generated Go code drops it.
fn extensible(mut schema: Value) -> Value {
    // Such a type gets the methods `Get` and `Set` in Go, so `Resource` would not compile.
    let collides = ["get", "set"].iter().any(|key| schema["properties"].get(key).is_some());
    if schema["properties"].is_object() && !collides && schema["additionalProperties"].is_null() {
        schema["additionalProperties"] = json!(true);
    }
    schema
}

/// Turns each optional reference to a schema without a type into a plain one, which allows null
/// too. Generated Java code would name a class `OneOf` that does not exist.
fn simplify_untyped(mut schema: Value, schemas: &BTreeMap<String, Value>) -> Value {
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
    for field in properties.into_iter().flat_map(|it| it.values_mut()) {
        let mut forms = field["oneOf"].as_array().into_iter().flatten();
        let is_untyped =
            |it: &Value| referenced(it).is_some() && flatten(it, schemas)["type"].is_null();
        if let Some(untyped) = forms.find(|it| is_untyped(it)).cloned() {
            *field = untyped;
        }
    }
    schema
}

/// Merges the objects of an `allOf` or `oneOf` into one, because generators mishandle both. An enum
/// then looks like a Mesos message: its `type`, and an optional field for each variant.
fn flatten(schema: &Value, schemas: &BTreeMap<String, Value>) -> Value {
    if let Some(name) = referenced(schema) {
        return flatten(&schemas[name], schemas);
    }
    let Some(parts) = schema["allOf"].as_array().or(schema["oneOf"].as_array()) else {
        return schema.clone();
    };
    let parts: Vec<Value> = parts.iter().map(|part| flatten(part, schemas)).collect();
    if schema["oneOf"].is_array() && parts.iter().any(|it| it["type"] != "object") {
        // Generators give a value without a type their language's type for any JSON.
        return json!({"description": schema["description"]});
    }
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let (mut properties, mut required) = (json!({}), Vec::new());
    for (name, field) in parts.iter().filter_map(|it| it["properties"].as_object()).flatten() {
        if let Some(first) = properties.get_mut(name) {
            if let Some(Value::Array(tags)) = first.get_mut("enum") {
                tags.extend(list(&field["enum"]));
            }
            continue;
        }
        properties[name] = field.clone();
        let count = parts.iter().filter(|it| list(&it["required"]).contains(&json!(name))).count();
        if count == parts.len() || (count > 0 && schema["allOf"].is_array()) {
            required.push(name);
        }
    }
    json!({
        "type": "object", "description": schema["description"],
        "properties": properties, "required": required,
    })
}

/// Corrects the format of `u32`, which utoipa gives the range of the signed type. A `u64` stays
/// `int64`, because generated Java code reads any other format into 32 bits.
fn mark_unsigned(value: &mut Value) {
    if value["minimum"].is_number()
        && let Some(Value::String(format)) = value.get_mut("format")
        && format == "int32"
    {
        format.insert(0, 'u');
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(mark_unsigned),
        Value::Object(fields) => fields.values_mut().for_each(mark_unsigned),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn references_resolve() {
        let document = document();
        let text = document.to_string();
        let targets = text.split(r##""$ref":"#"##).skip(1).filter_map(|it| it.split('"').next());
        let targets: BTreeSet<&str> = targets.collect();
        assert!(targets.contains("/components/schemas/Resource"));
        for target in targets {
            assert!(document.pointer(target).is_some(), "{target}");
        }
    }

    #[test]
    fn each_operation_has_one_named_result() {
        let document = document();
        for route in Route::ALL.iter().filter(|it| !it.operation().results.is_empty()) {
            let declared = route.declaration();
            let operation = &document["paths"][declared.path][declared.method.to_lowercase()];
            let successes = ["200", "202"].map(|it| &operation["responses"][it]["content"][JSON]);
            let mut results: Vec<_> = successes.iter().filter_map(|it| it.get("schema")).collect();
            results.dedup();
            let [result] = results[..] else { panic!("{route:?}: {results:?}") };
            assert!(referenced(result.get("items").unwrap_or(result)).is_some(), "{route:?}");
        }
        let schemas = &document["components"]["schemas"];
        assert_eq!(schemas["StartMoveResult"]["required"], json!(["from", "to"]));
        for key in ["transaction_id", "would_be_accepted"] {
            assert!(schemas["ApplyTransactionResult"]["properties"][key].is_object(), "{key}");
        }
        assert_eq!(schemas["CheckFailure"]["properties"]["reason"]["type"], "string");
    }

    /// `oasdiff` has no such rule, because the requests of a released program stay valid.
    #[test]
    fn released_keys_keep_their_type_in_go() {
        let pinned = [
            include_str!("../../../../tests/data/release-ff94c85b/openapi.json"),
            include_str!("../../../../tests/data/release-0bda1998/openapi.json"),
        ];
        let releases = pinned.map(|it| serde_json::from_str::<Value>(it).unwrap());
        let current = document();
        let is_plain = |schema: &Value, key: &str| {
            schema["required"].as_array().is_some_and(|it| it.contains(&json!(key)))
                || schema["properties"][key][NO_GO_POINTER] == true
        };
        for (name, old) in
            releases.iter().flat_map(|it| it["components"]["schemas"].as_object().unwrap())
        {
            let new = &current["components"]["schemas"][name];
            for (key, _) in old["properties"].as_object().into_iter().flatten() {
                assert_eq!(is_plain(new, key), is_plain(old, key), "{name}.{key}");
            }
        }
    }

    #[test]
    fn integers_have_the_width_of_their_type() {
        let schemas = &document()["components"]["schemas"];
        assert_eq!(schemas["MemberId"]["properties"]["id"]["format"], "int64");
        assert_eq!(schemas["ScaleService"]["properties"]["instances"]["format"], "uint32");
        assert_eq!(schemas["DurationInfo"]["properties"]["nanoseconds"]["format"], "int64");
    }

    #[test]
    fn enums_and_flattened_fields_are_plain_objects() {
        let schemas = &document()["components"]["schemas"];
        assert!(!schemas.to_string().contains("allOf"));
        let operation = &schemas["AgentOperation"];
        assert_eq!(operation["required"], json!(["type", "agent_id"]));
        assert_eq!(operation["properties"]["type"]["enum"][2], "CREATE");
        assert_eq!(operation["properties"]["create"]["$ref"], "#/components/schemas/VolumeList");
    }

    #[test]
    fn a_schema_without_a_type_is_no_alternative() {
        let schemas = &document()["components"]["schemas"];
        let all = schemas.as_object().unwrap().values();
        let fields = all.filter_map(|it| it["properties"].as_object()).flat_map(|it| it.values());
        for name in fields.filter_map(|it| it["oneOf"].as_array()).flatten().filter_map(referenced)
        {
            assert!(!schemas[name]["type"].is_null(), "{name}");
        }
        let labels = &schemas["DesiredVolume"]["properties"]["labels"];
        assert_eq!(referenced(labels), Some("DesiredLabels"));
    }

    #[test]
    fn routes_are_unique_and_declare_their_path_parameters() {
        let mut seen = BTreeSet::new();
        for route in Route::ALL {
            let (path, operation) = (route.declaration().path, route.operation().operation);
            assert!(seen.insert((route.declaration().method, path)), "{path}");
            let parameters = operation["parameters"].as_array().unwrap();
            let declared = parameters.iter().filter(|it| it["in"] == "path").count();
            assert_eq!(declared, path.matches('{').count(), "{path}");
            let names: BTreeSet<_> = parameters.iter().map(|it| it["name"].as_str()).collect();
            assert_eq!(names.len(), parameters.len(), "{path}");
        }
    }
}
