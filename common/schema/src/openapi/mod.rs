//! Builds the OpenAPI 3.1 document. A test of the master's router compares its paths, methods and
//! authentication with this document, and `tests/openapi/run` checks a running cluster against it.
//!
//! - `routes.rs`: every route with its parameters and body types
//! - `endpoint.rs`: the builder of one route, with the options and errors that routes share

mod endpoint;
mod routes;

use std::collections::BTreeMap;

use serde_json::{Value, json};

const DESCRIPTION: &str = "The routes that Holdfast adds to the HTTP APIs of a Mesos master. Each \
    also works with the prefix `/master`, and each GET route accepts HEAD. A follower answers 307 \
    with the leader's address; repeat the request there with the same body and credentials.";

/// Returns the document.
#[must_use]
pub fn document() -> Value {
    let (mut paths, mut schemas, mut tags) = (json!({}), BTreeMap::new(), Vec::new());
    for (tag, endpoints) in routes::all() {
        tags.push(json!({"name": tag}));
        for mut endpoint in endpoints {
            endpoint.operation["tags"] = json!([tag]);
            paths[endpoint.path][endpoint.method] = endpoint.operation;
            schemas.extend(endpoint.schemas);
        }
    }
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
            "responses": endpoint::error_responses(),
            "securitySchemes": {"basic": {"type": "http", "scheme": "basic"}},
        },
    });
    mark_unsigned(&mut document);
    document
}

/// Corrects the format of unsigned integers, which utoipa gives the range of the signed type.
fn mark_unsigned(value: &mut Value) {
    if value["minimum"].is_number()
        && let Some(Value::String(format)) = value.get_mut("format")
        && format.starts_with("int")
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
    fn integers_have_the_range_of_their_type() {
        let schemas = &document()["components"]["schemas"];
        assert_eq!(schemas["MemberId"]["properties"]["id"]["format"], "uint64");
        assert_eq!(schemas["DurationInfo"]["properties"]["nanoseconds"]["format"], "int64");
    }

    #[test]
    fn operations_have_unique_ids_and_declare_their_path_parameters() {
        let mut ids = BTreeSet::new();
        for endpoint in routes::all().into_iter().flat_map(|(_, endpoints)| endpoints) {
            let (path, operation) = (endpoint.path, endpoint.operation);
            assert!(ids.insert(operation["operationId"].to_string()), "{path}");
            let parameters = operation["parameters"].as_array().unwrap();
            let declared = parameters.iter().filter(|it| it["in"] == "path").count();
            assert_eq!(declared, path.matches('{').count(), "{path}");
            let names: BTreeSet<_> = parameters.iter().map(|it| it["name"].as_str()).collect();
            assert_eq!(names.len(), parameters.len(), "{path}");
        }
    }
}
