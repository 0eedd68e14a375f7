//! The unversioned mutating endpoints, which take a form body with an agent id and a JSON array of
//! resources. As in Mesos, the content type is ignored.

use std::collections::BTreeMap;

use axum::response::{IntoResponse as _, Response};
use edge::form;
use http::StatusCode;
use proto::convert;
use proto::json::ElementDecoder;
use proto::limits::Limit;
use proto::mesos::v1;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::AgentId;

use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::options::{Options, RunMode};
use crate::api::request::route::LegacyCall;
use crate::api::write::admission::AgentOperation;
use crate::api::write::{dry_run, execute};
use crate::leader::Consistency;

/// Handles one of the four endpoints.
pub(crate) async fn call(
    app: &App,
    request: &mut ApiRequest,
    call: LegacyCall,
) -> Result<Response, ApiError> {
    let options = Options::of(request)?;
    let body = request.bytes().await?;
    let target = decode(call, &body)?;
    // Cleanup scripts send each agent's list even if it is empty, and stop at an error.
    if let Operation::Unreserve { resources: list } | Operation::Destroy { volumes: list } =
        &target.1
        && list.is_empty()
    {
        let view = Box::pin(app.view(request, Consistency::Linearizable)).await?;
        let error = view.state.agent(&target.0).is_none().then(ApiError::unknown_agent);
        if options.run_mode == RunMode::DryRun {
            return dry_run::verdict(request, error.as_ref());
        }
        return error.map_or_else(|| Ok(StatusCode::ACCEPTED.into_response()), Err);
    }
    execute::operation(app, request, options, target).await
}

/// Decodes a form body.
fn decode(call: LegacyCall, body: &[u8]) -> Result<AgentOperation, ApiError> {
    let text = std::str::from_utf8(body).map_err(|_| {
        ApiError::bad_request("Unable to decode query string: the body is not UTF-8")
    })?;
    let fields = form::parse(text).map_err(|error| {
        ApiError::bad_request(format!("Unable to decode query string: {error}"))
    })?;
    let agent_id = fields.get("slaveId").ok_or_else(|| missing("slaveId"))?;
    // Report a malformed id as an unknown agent.
    let agent_id = AgentId::parse(agent_id.as_str()).map_err(|_| ApiError::unknown_agent())?;
    let list = |key| resources(&fields, key);
    let operation = match call {
        LegacyCall::Reserve => Operation::Reserve {
            resources: list("resources")?,
            source: if fields.contains_key("source") { list("source")? } else { Vec::new() },
        },
        LegacyCall::Unreserve => Operation::Unreserve { resources: list("resources")? },
        LegacyCall::CreateVolumes => Operation::Create { volumes: list("volumes")? },
        LegacyCall::DestroyVolumes => Operation::Destroy { volumes: list("volumes")? },
    };
    Ok((agent_id, operation))
}

fn resources(
    fields: &BTreeMap<String, String>,
    key: &'static str,
) -> Result<Vec<Resource>, ApiError> {
    let text = fields.get(key).ok_or_else(|| missing(key))?;
    let wire = ElementDecoder::new(text.len())
        .decode_list::<v1::Resource>(text.as_bytes(), Limit::Resources)
        .map_err(|(index, error)| {
            let context = format!("Error parsing '{key}' query parameter in the request body");
            ApiError::from_json_list(&context, index, error)
        })?;
    Ok(convert::resource::list_from_wire(key, wire)?)
}

fn missing(key: &str) -> ApiError {
    ApiError::bad_request(format!("Missing '{key}' query parameter in the request body"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CPUS: &str = r#"[{"name":"cpus","type":"SCALAR","scalar":{"value":1.5},"role":"ads",
        "reservation":{"principal":"ops"}}]"#;

    fn body(fields: &[(&str, &str)]) -> Vec<u8> {
        let escape = |text: &str| text.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let pairs: Vec<String> = fields
            .iter()
            .map(|(key, value)| -> String {
                let value: String = escape(value);
                format!("{key}={value}")
            })
            .collect();
        pairs.join("&").into_bytes()
    }

    fn text(call: LegacyCall, fields: &[(&str, &str)]) -> String {
        match decode(call, &body(fields)) {
            Ok((agent_id, operation)) => format!("{agent_id} {operation:?}"),
            Err(failure) => {
                assert_eq!(failure.status().as_u16(), 400);
                format!("{failure:?}")
            }
        }
    }

    #[test]
    fn missing_and_malformed_fields() {
        let agent = ("slaveId", "a-S0");
        for (fields, expected) in [
            (&[("resources", CPUS)][..], "Missing 'slaveId' query parameter in the request body"),
            (&[agent][..], "Missing 'resources' query parameter in the request body"),
            (&[agent, ("resources", "{nope")][..], "Error parsing 'resources' query parameter"),
            (&[agent, ("resources", "{}")][..], "Error parsing 'resources' query parameter"),
            (&[agent, ("resources", "")][..], "Error parsing 'resources' query parameter"),
            (&[("slaveId", ""), ("resources", CPUS)][..], "No agent found with specified ID"),
            (&[agent, ("resources", r#"[{"nam":"cpus"}]"#)][..], ""),
        ] {
            let text = text(LegacyCall::Reserve, fields);
            assert!(text.contains(expected) && !text.starts_with("a-S0"), "{fields:?}: {text}");
        }
        let volumes = text(LegacyCall::CreateVolumes, &[agent, ("resources", CPUS)]);
        assert!(volumes.contains("Missing 'volumes' query parameter"), "{volumes}");
    }

    #[test]
    fn a_reservation_in_the_old_form() {
        let (agent_id, operation) =
            decode(LegacyCall::Reserve, &body(&[("slaveId", "a-S0"), ("resources", CPUS)]))
                .unwrap();
        assert_eq!(agent_id.as_str(), "a-S0");
        let Operation::Reserve { resources, source } = operation else { panic!("{operation:?}") };
        assert!(source.is_empty());
        assert_eq!(resources[0].to_string(), "cpus(reservations: [(DYNAMIC,ads,ops)]):1.5");
    }

    #[test]
    fn empty_list_is_decoded() {
        let decoded =
            decode(LegacyCall::Unreserve, &body(&[("slaveId", "a-S0"), ("resources", "[]")]));
        assert_eq!(decoded.unwrap().1, Operation::Unreserve { resources: Vec::new() });
    }
}
