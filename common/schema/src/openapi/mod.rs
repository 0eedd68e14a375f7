//! Builds the OpenAPI 3.1 document from the declared routes. `tests/openapi/run` checks a running
//! cluster against it, and runs a generated client.
//!
//! - `operation.rs`: the builder of one operation, with the options and errors that routes share

pub(crate) mod operation;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use utoipa::ToSchema;

use crate::routes::Route;
use crate::{
    Backup, BackupHealth, BackupRecord, BackupStatus, Diagnostics, DiagnosticsReport,
    ExtendedDefinition, ExtendedDrain, ExtendedMove, MoveReport, MoveStatus, RestoreReport,
    RestoreStatus, ServiceDefinition, ServiceReport, ServiceStatus, StartDrain, StartMove,
};

const DESCRIPTION: &str = "The routes that Holdfast adds to the HTTP APIs of a Mesos master. Each \
    also works with the prefix `/master`, and each GET route accepts HEAD. A follower answers 307 \
    with the leader's address; repeat the request there with the same body and credentials. With \
    `--forward-to-leader` it returns the leader's response instead, except for `/api/v1/join`.";

/// Returns the document.
#[must_use]
pub fn document() -> Value {
    let (mut paths, mut schemas, mut tags) = (json!({}), BTreeMap::new(), Vec::new());
    for route in Route::ALL {
        let (declared, built) = (route.declaration(), route.operation());
        tags.push(json!({"name": built.operation["tags"][0]}));
        paths[declared.path][declared.method.to_lowercase()] = built.operation;
        schemas.extend(built.schemas.into_iter().map(|(name, schema)| (name, json!(schema))));
    }
    tags.dedup();
    extend::<Diagnostics, DiagnosticsReport>(&mut schemas);
    extend::<RestoreStatus, RestoreReport>(&mut schemas);
    extend::<StartMove, ExtendedMove>(&mut schemas);
    extend::<MoveStatus, MoveReport>(&mut schemas);
    extend::<StartDrain, ExtendedDrain>(&mut schemas);
    extend::<Backup, BackupRecord>(&mut schemas);
    extend::<BackupHealth, BackupStatus>(&mut schemas);
    extend::<ServiceStatus, ServiceReport>(&mut schemas);
    extend::<ServiceDefinition, ExtendedDefinition>(&mut schemas);
    let schemas: BTreeMap<_, _> =
        schemas.iter().map(|(name, schema)| (name, flatten(schema, &schemas))).collect();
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

/// Adds the keys of `Full` to the schema of `Released`, a struct that cannot get another field.
/// They are optional, because earlier masters do not send them.
fn extend<Released: ToSchema, Full: ToSchema>(schemas: &mut BTreeMap<String, Value>) {
    let mut parts = Vec::new();
    Full::schemas(&mut parts);
    schemas.extend(parts.into_iter().map(|(name, schema)| (name, json!(schema))));
    let properties = flatten(&json!(Full::schema()), schemas)["properties"].take();
    schemas.entry(Released::name().into_owned()).or_default()["properties"] = properties;
}

/// Merges the objects of an `allOf` or `oneOf` into one, because generators mishandle both. An enum
/// then looks like a Mesos message: its `type`, and an optional field for each variant.
fn flatten(schema: &Value, schemas: &BTreeMap<String, Value>) -> Value {
    if let Some((_, name)) = schema["$ref"].as_str().and_then(|it| it.rsplit_once('/')) {
        return flatten(&schemas[name], schemas);
    }
    let Some(parts) = schema["allOf"].as_array().or(schema["oneOf"].as_array()) else {
        return schema.clone();
    };
    let parts: Vec<Value> = parts.iter().map(|part| flatten(part, schemas)).collect();
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let (mut properties, mut required) = (json!({}), Vec::new());
    for (name, field) in parts.iter().filter_map(|it| it["properties"].as_object()).flatten() {
        if let Some(Value::Array(tags)) = properties[name].get_mut("enum") {
            tags.extend(list(&field["enum"]));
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
    fn a_file_has_one_result_or_a_list() {
        let response = &Route::ApplyService.operation().operation["responses"]["200"];
        let forms = ["ServiceResponse", "ServiceResponseList"]
            .map(|name| json!({"$ref": format!("#/components/schemas/{name}")}));
        assert_eq!(response["content"]["application/json"]["schema"]["anyOf"], json!(forms));
    }

    #[test]
    fn integers_have_the_range_of_their_type() {
        let schemas = &document()["components"]["schemas"];
        assert_eq!(schemas["MemberId"]["properties"]["id"]["format"], "uint64");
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
