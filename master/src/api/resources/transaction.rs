//! `POST /api/v1/transaction` applies several operations atomically, and `GET
//! /api/v1/transactions/{id}` returns the status.
//!
//! The body is
//! `{"operations":[{"agent_id":"…","type":"RESERVE","reserve":{…}},…],"if_versions":{"…":12}}`.
//! Each operation is a Mesos `Offer.Operation` with an added `agent_id`.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::Response;
use edge::media::Media;
use proto::convert;
use proto::json::{self, ElementDecoder, JsonError, Node};
use proto::limits::Limit;
use proto::mesos::v1::offer;
use resources::types::id::AgentId;
use schema::TransactionStatus;
use serde::Deserialize;

use super::operations::order_status;
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::render::unversioned;
use crate::api::request::error::ApiError;
use crate::api::request::options::Options;
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::admission::AgentOperation;
use crate::api::write::execute;
use crate::leader::View;
use crate::state::command::limits::TRANSACTION_OPERATIONS_MAX;
use crate::state::operations::transactions::{TransactionId, TransactionState};

/// A `schema::TransactionRequest` whose operations are left to the decoder of Mesos messages.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body<'a> {
    #[serde(borrow)]
    operations: Vec<Node<'a>>,
    #[serde(default)]
    if_versions: BTreeMap<String, u64>,
}

/// Handles `POST /api/v1/transaction`.
pub(crate) async fn call(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let mut options = Options::of(request)?;
    match negotiate::request_media(request.headers())? {
        Media::Json => {}
        Media::Protobuf => return Err(ApiError::UnsupportedMediaType),
    }
    let body = request.bytes().await?;
    let (operations, mut if_versions) = decode(&body)?;
    if let Some(version) = options.if_version.take() {
        if_versions.insert(only_agent(&operations)?, version);
    }
    execute::transaction(app, request, options, if_versions, operations).await
}

type DecodedTransaction = (Vec<AgentOperation>, BTreeMap<AgentId, u64>);

fn decode(body: &[u8]) -> Result<DecodedTransaction, ApiError> {
    let mut decoder = ElementDecoder::new(body.len());
    let body: Body<'_> = json::parse(body)
        .map_err(|error| ApiError::from_json_list("Expecting {\"operations\":[…]}", None, error))?;
    check_count(body.operations.len())?;
    let operations = body.operations.iter().enumerate().map(|(position, operation)| {
        decode_operation(&mut decoder, operation)
            .map_err(|failure| ApiError::InTransaction { position, failure: Box::new(failure) })
    });
    let versions = body.if_versions.into_iter().map(|(agent_id, version)| {
        let agent_id = AgentId::parse(agent_id).map_err(|_| ApiError::unknown_agent())?;
        Ok((agent_id, version))
    });
    Ok((operations.collect::<Result<_, _>>()?, versions.collect::<Result<_, ApiError>>()?))
}

/// Checks the number of operations in a transaction.
pub(crate) fn check_count(count: usize) -> Result<(), ApiError> {
    if !(1..=TRANSACTION_OPERATIONS_MAX).contains(&count) {
        return Err(ApiError::bad_request(format!(
            "A transaction has 1 to {TRANSACTION_OPERATIONS_MAX} operations, found {count}"
        )));
    }
    Ok(())
}

fn decode_operation(
    decoder: &mut ElementDecoder,
    operation: &Node<'_>,
) -> Result<AgentOperation, ApiError> {
    let Node::Object(members) = operation else {
        return Err(ApiError::bad_request(JsonError::NotObject.to_string()));
    };
    let agent_id = match members.iter().find(|(name, _)| name == "agent_id").map(|(_, id)| id) {
        Some(Node::String(agent_id)) => agent_id,
        Some(Node::Object(id)) => match &id[..] {
            [(name, Node::String(agent_id))] if name == "value" => agent_id,
            _ => return Err(ApiError::bad_request("Expecting 'agent_id' to be an id")),
        },
        Some(_) => return Err(ApiError::bad_request("Expecting 'agent_id' to be an id")),
        None => return Err(ApiError::bad_request("Expecting 'agent_id' to be present")),
    };
    let agent_id = AgentId::parse(&**agent_id).map_err(|_| ApiError::unknown_agent())?;
    // `Offer.Operation` has no `agent_id`, so the decoder skips it.
    let wire =
        decoder.decode::<offer::Operation>(operation, Limit::Operations).map_err(|error| {
            match error {
                JsonError::Limit(exceeded) => ApiError::OverLimit(exceeded.to_string()),
                error => ApiError::bad_request(error.to_string()),
            }
        })?;
    Ok((agent_id, convert::operation::from_wire(wire)?))
}

/// Returns the one agent that all operations target. `If-Match` holds only one version.
fn only_agent(operations: &[AgentOperation]) -> Result<AgentId, ApiError> {
    let agents: BTreeSet<&AgentId> = operations.iter().map(|(agent_id, _)| agent_id).collect();
    match agents.first() {
        Some(agent_id) if agents.len() == 1 => Ok((*agent_id).clone()),
        _ => Err(ApiError::bad_request(
            "Expecting 'if_versions' instead of If-Match: the operations are on several agents",
        )),
    }
}

/// Returns a transaction's status, or 404 if the caller may view none of its operations.
pub(crate) fn get(
    app: &App,
    view: &View,
    request: &ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    let unknown = || ApiError::NotFound(format!("No transaction found with ID '{id}'"));
    let parsed = TransactionId::parse(id).map_err(|_| unknown())?;
    let transaction = view.state.transaction(&parsed).ok_or_else(unknown)?;
    let viewer = app.viewer(request);
    let records = || transaction.operation_ids.iter().filter_map(|id| view.state.operation(id));
    let is_visible = |id: &&resources::types::id::OperationId| {
        view.state.operation(id).is_none_or(|record| viewer.can_view_operation(&record.operation))
    };
    let shown: Vec<_> = records()
        .filter(|record| viewer.can_view_operation(&record.operation))
        .map(order_status)
        .collect();
    if shown.is_empty() {
        return Err(unknown());
    }
    let names = |ids: &'_ [resources::types::id::OperationId]| -> Vec<String> {
        ids.iter().filter(is_visible).map(ToString::to_string).collect()
    };
    let (failed, operation_ids) = (names(&transaction.failed), names(&transaction.operation_ids));
    let entry = TransactionStatus {
        transaction_id: transaction.transaction_id.to_string(),
        state: match transaction.state() {
            TransactionState::Committed => schema::TransactionState::Committed,
            TransactionState::Finished => schema::TransactionState::Finished,
            TransactionState::Partial => schema::TransactionState::Partial,
            TransactionState::Failed => schema::TransactionState::Failed,
        },
        principal: transaction.principal.as_ref().map(ToString::to_string),
        submitted_at: unversioned::seconds(transaction.submitted_at),
        settled_at: transaction.settled_at.map(unversioned::seconds),
        pending: transaction.pending,
        failed,
        operation_ids,
        operations: shown,
    };
    respond::json(request, &entry)
}

#[cfg(test)]
mod tests {
    use resources::operation::Operation;
    use serde_json::{Value, json};

    use super::*;

    fn check_refused(body: &Value, expected: &str, index: Option<u64>) {
        let failure = decode(body.to_string().as_bytes()).expect_err(expected);
        assert_eq!(failure.status().as_u16(), 400, "{body}");
        let report = failure.to_body();
        assert!(report.message.contains(expected), "{body}: {}", report.message);
        assert_eq!(report.index, index, "{body}");
    }

    fn reserve(agent_id: Value) -> Value {
        json!({"agent_id": agent_id, "type": "RESERVE", "reserve": {"resources": [{"name": "cpus",
            "type": "SCALAR", "scalar": {"value": 1}, "role": "ads", "reservation": {}}]}})
    }

    #[test]
    fn decodes_valid_bodies() {
        let body = json!({"operations": [reserve(json!("c-S0")), reserve(json!({"value": "c-S1"}))],
            "if_versions": {"c-S0": 7}});
        let (operations, versions) = decode(body.to_string().as_bytes()).unwrap();
        assert_eq!(operations[0].0.as_str(), "c-S0");
        assert_eq!(operations[1].0.as_str(), "c-S1");
        assert!(matches!(&operations[0].1, Operation::Reserve { resources, .. }
            if resources[0].to_string() == "cpus(reservations: [(DYNAMIC,ads)]):1"));
        assert_eq!(versions.into_iter().collect::<Vec<_>>(), [(operations[0].0.clone(), 7)]);
        assert!(only_agent(&operations).is_err());
        assert_eq!(only_agent(&operations[..1]).unwrap().as_str(), "c-S0");
    }

    #[test]
    fn rejects_invalid_bodies() {
        check_refused(&json!([]), "Expecting {\"operations\"", None);
        check_refused(&json!({"operations": [], "x": 1}), "unknown field `x`", None);
        check_refused(&json!({"operations": []}), "1 to 1024 operations, found 0", None);
        let many = vec![reserve(json!("c-S0")); 1025];
        check_refused(&json!({"operations": many}), "found 1025", None);
        let mut wrong = reserve(json!("c-S0"));
        wrong["reserve"]["resources"][0]["scalar"]["value"] = json!(-1);
        let good = reserve(json!("c-S0"));
        for (member, expected) in [
            (wrong, "Operation 1 of the transaction: invalid 'resources[0]'"),
            (json!({"type": "RESERVE"}), "Expecting 'agent_id' to be present"),
            (reserve(json!(5)), "Expecting 'agent_id' to be an id"),
            (reserve(json!("a/b")), "No agent found"),
            (json!({"agent_id": "c-S0"}), "Expecting 'type' to be present"),
            (json!({"agent_id": "c-S0", "type": "CREATE"}), "Expecting 'create' to be present"),
            (json!({"agent_id": "c-S0", "type": "LAUNCH", "launch": {}}), "LAUNCH"),
        ] {
            check_refused(&json!({"operations": [good, member]}), expected, Some(1));
        }
    }
}
