//! `/api/v1/operations`: lists and looks up agent orders and membership changes.

use axum::response::Response;
use resources::cluster::members::MemberChange;
use resources::format::wire::ResourceForm;
use resources::resource::Resource;
use resources::types::id::{OperationId, Principal};
use serde::Serialize;

use crate::api::app::App;
use crate::api::render::respond::json;
use crate::api::render::selection::{Selection, SortKey};
use crate::api::render::unversioned;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::auth::Action;
use crate::leader::View;
use crate::state::cluster::members::MemberOperation;
use crate::state::operations::{OperationRecord, name};

/// One entry of `/api/v1/operations`.
#[derive(Serialize)]
pub(crate) struct OperationEntry<'a> {
    operation_id: OperationId,
    /// The agent; `seq` is the order's sequence number on it. Both are `None` for a membership
    /// change.
    agent_id: Option<&'a str>,
    seq: Option<u64>,
    #[serde(rename = "type")]
    kind: &'static str,
    state: String,
    message: Option<String>,
    principal: Option<&'a str>,
    submitted_at: f64,
    settled_at: Option<f64>,
    transaction_id: Option<&'a str>,
    /// The requesting framework. `framework_operation_id` is the id that it chose.
    framework_id: Option<&'a str>,
    framework_operation_id: Option<&'a str>,
    resources: Vec<ResourceForm>,
}

impl<'a> From<&'a OperationRecord> for OperationEntry<'a> {
    fn from(record: &'a OperationRecord) -> Self {
        let converted: Vec<Resource> = record.operation.converted();
        Self {
            operation_id: record.operation_id.clone(),
            agent_id: Some(record.agent_id.as_str()),
            seq: Some(record.seq.0),
            kind: name(&record.operation),
            state: record.state.to_string(),
            message: record.message.clone(),
            principal: record.principal.as_ref().map(Principal::as_str),
            submitted_at: unversioned::seconds(record.submitted_at),
            settled_at: record.settled_at.map(unversioned::seconds),
            transaction_id: record.transaction_id.as_ref().map(|id| id.as_str()),
            framework_id: record.framework_id.as_ref().map(|id| id.as_str()),
            framework_operation_id: record.framework_operation_id.as_ref().map(OperationId::as_str),
            resources: converted.iter().map(unversioned::to_form).collect(),
        }
    }
}

impl<'a> From<&'a MemberOperation> for OperationEntry<'a> {
    fn from(operation: &'a MemberOperation) -> Self {
        Self {
            operation_id: operation.id.into(),
            agent_id: None,
            seq: None,
            kind: match operation.change {
                MemberChange::Add { .. } => "ADD_SERVER",
                MemberChange::Promote { .. } => "PROMOTE_SERVER",
                MemberChange::Remove { .. } => "REMOVE_SERVER",
                MemberChange::Replace { .. } => "REPLACE_SERVER",
                MemberChange::TransferLeader { .. } => "TRANSFER_LEADER",
            },
            state: operation.state().to_string(),
            message: Some(operation.to_string()),
            principal: operation.principal.as_ref().map(Principal::as_str),
            submitted_at: unversioned::seconds(operation.submitted_at),
            settled_at: operation.end.as_ref().map(|(at, _)| unversioned::seconds(*at)),
            transaction_id: None,
            framework_id: None,
            framework_operation_id: None,
            resources: Vec::new(),
        }
    }
}

/// An operation of either kind, before it is rendered.
#[derive(Clone, Copy)]
enum AnyOperation<'a> {
    Order(&'a OperationRecord),
    Change(&'a MemberOperation),
}

impl<'a> AnyOperation<'a> {
    /// Returns the sort key: log index, then operation number. Zero padding makes the strings sort
    /// numerically.
    fn sort_key(self) -> SortKey {
        let (index, id_numbers, last) = match self {
            Self::Order(record) => (record.index, sort_key(&record.operation_id), record.seq.0),
            Self::Change(operation) => (operation.index, Vec::new(), operation.id.0),
        };
        let numbers = [index.0].into_iter().chain(id_numbers);
        let numbers: Vec<String> = numbers.map(|number| format!("{number:020}")).collect();
        [numbers.join("."), format!("{last:020}")]
    }

    fn entry(self) -> OperationEntry<'a> {
        match self {
            Self::Order(record) => record.into(),
            Self::Change(operation) => operation.into(),
        }
    }
}

/// Returns the membership changes if the caller may manage servers.
fn membership_changes<'a>(
    app: &App,
    view: &'a View,
    request: &ApiRequest,
) -> impl Iterator<Item = &'a MemberOperation> {
    let is_allowed =
        app.config.authorizer.may(request.principal.as_ref(), Action::ManageServers, None);
    view.state.member_operations().filter(move |_| is_allowed)
}

/// The fields that operations can be filtered by.
const OPERATION_FIELDS: &[&str] =
    &["agent_id", "state", "type", "principal", "framework_id", "transaction_id", "operation_id"];

/// Lists pending and recently finished operations that match the query, in order of acceptance.
pub(crate) fn list(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    let (mut selection, viewer) = (Selection::of(request, OPERATION_FIELDS)?, app.viewer(request));
    let (agent_id, state) = (selection.take("agent_id"), selection.take("state"));
    let matches_filter =
        |wanted: &Option<String>, text: &str| wanted.as_ref().is_none_or(|it| it == text);
    let records = view
        .state
        .operations()
        .filter(|record| matches_filter(&agent_id, record.agent_id.as_str()))
        .filter(|record| matches_filter(&state, &record.state.to_string()))
        .filter(|record| viewer.can_view_operation(&record.operation));
    let changes = membership_changes(app, view, request).filter(|change| {
        matches_filter(&agent_id, "") && matches_filter(&state, &change.state().to_string())
    });
    let listed = records.map(AnyOperation::Order).chain(changes.map(AnyOperation::Change));
    let mut listed: Vec<_> = listed.map(|one| (one.sort_key(), one)).collect();
    listed.sort_by(|(one, _), (other, _)| one.cmp(other));
    selection.respond(request, listed.into_iter().map(|(key, one)| (key, one.entry())))
}

/// Returns the numbers in an id of the form `<term>-<n>` or `<term>-<n>.<m>`, which order
/// operations within a log entry. String order would put 1-10 before 1-9, and sequence numbers are
/// per agent.
fn sort_key(id: &OperationId) -> Vec<u64> {
    id.as_str().split(['-', '.']).map_while(|number| number.parse().ok()).collect()
}

/// Returns one operation, or 404 if it does not exist or the caller may not view it.
pub(crate) fn get(
    app: &App,
    view: &View,
    request: &ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    let viewer = app.viewer(request);
    let record = OperationId::parse(id).ok().and_then(|id| view.state.operation(&id));
    let record = record.filter(|record| viewer.can_view_operation(&record.operation));
    let change =
        || membership_changes(app, view, request).find(|change| change.id.to_string() == id);
    match record.map(AnyOperation::Order).or_else(|| change().map(AnyOperation::Change)) {
        Some(found) => json(request, &found.entry()),
        None => Err(ApiError::NotFound(format!("No operation found with ID '{id}'"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operation_ids_sort_numerically() {
        let ascending = ["other", "1-2", "1-9", "1-10", "1-10.1", "1-10.2", "1-10.10", "2-1"];
        let mut ids = ascending.map(|id| OperationId::parse(id).unwrap());
        ids.sort();
        ids.sort_by_key(sort_key);
        assert_eq!(ids.each_ref().map(OperationId::as_str), ascending);
    }
}
