//! `/api/v1/operations`: lists and looks up agent orders and membership changes.

use axum::response::Response;
use resources::cluster::members::MemberChange;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::OperationId;
use schema::{DRILL_ROLE, OperationStatus, filters};

use crate::api::app::App;
use crate::api::render::respond::json;
use crate::api::render::selection::{Selection, SortKey};
use crate::api::render::{typed, unversioned};
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::auth::Action;
use crate::leader::View;
use crate::state::cluster::members::MemberOperation;
use crate::state::operations::{OperationRecord, OperationState, name};

pub(super) fn order_status(record: &OperationRecord) -> OperationStatus {
    let converted: Vec<Resource> = record.operation.converted();
    OperationStatus {
        operation_id: record.operation_id.to_string(),
        agent_id: Some(record.agent_id.to_string()),
        seq: Some(record.seq.0),
        kind: name(&record.operation).to_owned(),
        state: api_state(record.state),
        message: record.message.as_ref().map(ToString::to_string),
        principal: record.principal.as_ref().map(ToString::to_string),
        submitted_at: unversioned::seconds(record.submitted_at),
        settled_at: record.settled_at.map(unversioned::seconds),
        transaction_id: record.transaction_id.as_ref().map(ToString::to_string),
        framework_id: record.framework_id.as_ref().map(ToString::to_string),
        framework_operation_id: record.framework_operation_id.as_ref().map(ToString::to_string),
        resources: converted.iter().map(typed::resource).collect(),
    }
}

fn change_status(operation: &MemberOperation) -> OperationStatus {
    OperationStatus {
        operation_id: OperationId::from(operation.id).to_string(),
        agent_id: None,
        seq: None,
        kind: match operation.change {
            MemberChange::Add { .. } => "ADD_SERVER",
            MemberChange::Promote { .. } => "PROMOTE_SERVER",
            MemberChange::Remove { .. } => "REMOVE_SERVER",
            MemberChange::Replace { .. } => "REPLACE_SERVER",
            MemberChange::TransferLeader { .. } => "TRANSFER_LEADER",
        }
        .to_owned(),
        state: api_state(operation.state()),
        message: Some(operation.to_string()),
        principal: operation.principal.as_ref().map(ToString::to_string),
        submitted_at: unversioned::seconds(operation.submitted_at),
        settled_at: operation.end.as_ref().map(|(at, _)| unversioned::seconds(*at)),
        transaction_id: None,
        framework_id: None,
        framework_operation_id: None,
        resources: Vec::new(),
    }
}

const fn api_state(state: OperationState) -> schema::OperationState {
    match state {
        OperationState::Pending => schema::OperationState::Pending,
        OperationState::Finished => schema::OperationState::Finished,
        OperationState::Failed => schema::OperationState::Failed,
        OperationState::GoneByOperator => schema::OperationState::GoneByOperator,
    }
}

/// An operation of either kind, before it is rendered.
#[derive(Clone, Copy)]
enum AnyOperation<'a> {
    Order(&'a OperationRecord),
    Change(&'a MemberOperation),
}

impl AnyOperation<'_> {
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

    fn entry(self) -> OperationStatus {
        match self {
            Self::Order(record) => order_status(record),
            Self::Change(operation) => change_status(operation),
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

/// Returns whether an operation changes a canary of a live drill. One drill makes hundreds.
pub(crate) fn is_drill(operation: &Operation) -> bool {
    let named = match operation {
        Operation::Reserve { resources, .. } | Operation::Unreserve { resources } => resources,
        Operation::Create { volumes } | Operation::Destroy { volumes } => volumes,
        Operation::Grow { .. } | Operation::Shrink { .. } | Operation::Launch(_) => return false,
    };
    named.iter().all(|it| it.reservation_role().is_some_and(|role| role.as_str() == DRILL_ROLE))
}

/// Lists pending and recently finished operations that match the query, in order of acceptance.
pub(crate) fn list(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    let (mut selection, viewer) =
        (Selection::of(request, filters::OPERATIONS)?, app.viewer(request));
    let (agent_id, state) = (selection.take("agent_id"), selection.take("state"));
    let drill = selection.take(filters::DRILL).map(|text| text == "true");
    let matches_filter =
        |wanted: &Option<String>, text: &str| wanted.as_ref().is_none_or(|it| it == text);
    let records = view
        .state
        .operations()
        .filter(|record| matches_filter(&agent_id, record.agent_id.as_str()))
        .filter(|record| matches_filter(&state, &record.state.to_string()))
        .filter(|record| drill.is_none_or(|wanted| wanted == is_drill(&record.operation)))
        .filter(|record| viewer.can_view_operation(&record.operation));
    let changes = membership_changes(app, view, request).filter(|change| {
        drill != Some(true)
            && matches_filter(&agent_id, "")
            && matches_filter(&state, &change.state().to_string())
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
