//! GET_OPERATIONS: pending operations, and finished framework operations that are not yet
//! acknowledged. Launches appear as tasks instead.

use proto::convert;
use proto::mesos::v1::master::response::GetOperations;
use proto::mesos::v1::{self, Operation, OperationStatus, Uuid};
use resources::format::wire::Format;
use resources::types::id::OperationId;

use super::{agent_id, framework_id};
use crate::api::render::read_context::ReadContext;
use crate::state::operations::{OperationRecord, OperationState};

pub(super) fn get(context: &ReadContext<'_>) -> GetOperations {
    let (state, viewer) = (&context.view.state, &context.viewer);
    let listed = state
        .operations()
        .filter(|record| is_listed(record) && viewer.can_view_operation(&record.operation));
    GetOperations { operations: listed.map(operation).collect() }
}

/// Returns whether GET_OPERATIONS lists an operation. Finished ones without a framework-chosen id
/// are found only in `/api/v1/operations`.
fn is_listed(record: &OperationRecord) -> bool {
    !record.is_settled() || (record.framework_operation_id.is_some() && !record.is_acknowledged)
}

/// Converts an operation with its status.
pub(crate) fn operation(record: &OperationRecord) -> Operation {
    let uuid = Uuid { value: record.uuid().to_vec().into() };
    let state = match record.state {
        OperationState::Pending => v1::OperationState::OperationPending,
        OperationState::Finished => v1::OperationState::OperationFinished,
        OperationState::Failed => v1::OperationState::OperationFailed,
        OperationState::GoneByOperator => v1::OperationState::OperationGoneByOperator,
    };
    let id = |id: &OperationId| v1::OperationId { value: id.to_string() };
    let converted = match record.state {
        OperationState::Finished => record.operation.converted(),
        OperationState::Pending | OperationState::Failed | OperationState::GoneByOperator => {
            Vec::new()
        }
    };
    // A framework sees only the id that it chose, if any. Operators see the id that the master
    // assigned.
    let name = match &record.framework_id {
        Some(_) => record.framework_operation_id.as_ref(),
        None => Some(&record.operation_id),
    };
    let latest_status = OperationStatus {
        operation_id: name.map(id),
        state: state.into(),
        message: record.message.as_ref().map(ToString::to_string),
        converted_resources: convert::resource::list_to_wire(converted.iter(), Format::Post),
        uuid: Some(uuid.clone()),
        agent_id: Some(agent_id(&record.agent_id)),
        resource_provider_id: None,
    };
    let statuses = if record.is_settled() { vec![latest_status.clone()] } else { Vec::new() };
    Operation {
        framework_id: record.framework_id.as_ref().map(framework_id),
        agent_id: Some(agent_id(&record.agent_id)),
        info: convert::operation::to_wire(
            &record.operation,
            record.framework_operation_id.as_ref(),
            Format::Post,
        ),
        statuses,
        latest_status,
        uuid,
    }
}
