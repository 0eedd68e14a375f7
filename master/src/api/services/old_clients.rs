//! Protects a service from released clients, which drop the keys that they do not know when they
//! read, edit and apply it. They send no version, so they are recognized by what their types write.

use schema::released;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::services::file;
use crate::state::services::{Lifecycle, Service};

/// Returns a definition as a client sends it back after reading it.
type RoundTrip = fn(&Value) -> Value;

/// The releases whose types drop keys, oldest first. Later types keep them.
const RELEASES: [(&str, RoundTrip); 3] = [
    ("0.2.0", round_trip::<released::basic::ServiceDefinition>),
    ("0.3.0", round_trip::<released::ServiceDefinition>),
    ("0.4.0", round_trip::<released::ExtendedDefinition>),
];

/// The keys whose accidental removal can lose data.
const DATA_KEYS: [&str; 4] = ["backup", "members", "primary", "replicated"];

fn guards_data(path: &str) -> bool {
    path.split('.').next().is_some_and(|key| DATA_KEYS.contains(&key))
}

fn round_trip<T: Serialize + DeserializeOwned>(definition: &Value) -> Value {
    json!(T::deserialize(definition).ok())
}

/// Returns the paths of the keys that `full` has and `part` lacks.
fn missing(full: &Value, part: &Value, prefix: &str) -> Vec<String> {
    let keys = full.as_object().into_iter().flatten();
    let keys = keys.map(|(key, it)| (format!("{prefix}{key}"), it, part.get(key)));
    let items = full.as_array().into_iter().flatten().enumerate();
    let items = items.map(|(index, it)| (format!("{prefix}{index}"), it, part.get(index)));
    let paths = keys.chain(items).flat_map(|(path, full, part)| match part {
        Some(part) => missing(full, part, &format!("{path}.")),
        None => vec![path],
    });
    paths.collect()
}

/// Returns the keys of an active service that a client drops.
fn dropped_keys(service: &Service, client: RoundTrip) -> Vec<String> {
    if service.lifecycle != Lifecycle::Active {
        return Vec::new();
    }
    let full = json!(file::render(&service.definition));
    missing(&full, &client(&full), "")
}

/// Checks a request with `basic`, by which a client states that it has the type of 0.2.0.
pub(super) fn check_basic(service: &Service) -> Result<(), ApiError> {
    match dropped_keys(service, RELEASES[0].1).first() {
        Some(key) => Err(ApiError::bad_request(format!(
            "The service has the key '{key}', which this call would remove; apply a full definition"
        ))),
        None => Ok(()),
    }
}

/// Refuses a body that a released type could have written, if the service has keys that this type
/// lacks and that guard data. A deliberate removal looks the same, so other keys are only logged.
pub(super) fn check_body(
    request: &ApiRequest,
    body: &str,
    service: Option<&Service>,
) -> Result<(), ApiError> {
    if request.flag("complete")? || request.flag("allow_data_loss")? {
        return Ok(());
    }
    let (Some(service), Ok(body)) = (service, serde_json::from_str::<Value>(body)) else {
        return Ok(());
    };
    let oldest = RELEASES.into_iter().find(|(_, client)| client(&body) == body);
    let Some((release, client)) = oldest else { return Ok(()) };
    let keys = dropped_keys(service, client);
    if keys.iter().any(|key| guards_data(key)) {
        return Err(ApiError::bad_request(format!(
            "This definition would remove '{}', which clients of {release} drop. Apply a full \
             definition, or confirm the removal with complete=true (in an earlier command line, \
             --allow-data-loss)",
            keys.join("', '")
        )));
    }
    if !keys.is_empty() {
        let name = &body["name"];
        tracing::warn!(service = %name, ?keys, "definition omits keys that {release} clients drop");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn future_keys_are_found_at_every_depth() {
        let full = json!({
            "name": "db", "role": "db", "resources": {"cpus": 1, "new": 1}, "new": {"a": 1},
            "volumes": [{"name": "data", "size": "1GiB", "new": 1}],
        });
        for (release, client) in RELEASES {
            let mut found = missing(&full, &client(&full), "");
            found.sort();
            assert_eq!(found, ["new", "resources.new", "volumes.0.new"], "{release}");
        }
    }
}
