//! Constructors of typed calls. [`Subscription::request`](crate::Subscription::request) adds the
//! framework's id.

pub use proto::mesos::v1::scheduler::call::Type;
pub use proto::mesos::v1::scheduler::call::reconcile::Task;
use proto::mesos::v1::scheduler::{Call, call};
use proto::mesos::v1::{Filters, FrameworkInfo, OfferId, OperationStatus, TaskStatus, offer};

/// A call without arguments, such as REVIVE or TEARDOWN.
pub fn plain(kind: Type) -> Call {
    Call { r#type: Some(kind.into()), ..Call::default() }
}

/// The JSON of a SUBSCRIBE, which resubscribes if `info` has an id.
pub fn subscribe(info: &FrameworkInfo) -> Vec<u8> {
    let subscribe = Some(call::Subscribe { framework_info: info.clone(), ..Default::default() });
    let call = Call { framework_id: info.id.clone(), subscribe, ..plain(Type::Subscribe) };
    proto::json::encode(&call)
}

/// Accepts one offer. Its remainder is filtered for `refuse_seconds`, or the default time.
pub fn accept(id: OfferId, operations: Vec<offer::Operation>, refuse_seconds: Option<f64>) -> Call {
    let filters = Some(Filters { refuse_seconds });
    Call {
        accept: Some(call::Accept { offer_ids: vec![id], operations, filters }),
        ..plain(Type::Accept)
    }
}

/// Declines offers.
pub fn decline(offer_ids: Vec<OfferId>, refuse_seconds: f64) -> Call {
    let filters = Some(Filters { refuse_seconds: Some(refuse_seconds) });
    Call { decline: Some(call::Decline { offer_ids, filters }), ..plain(Type::Decline) }
}

/// Kills a task.
pub fn kill(Task { task_id, agent_id }: Task) -> Call {
    Call { kill: Some(call::Kill { task_id, agent_id, kill_policy: None }), ..plain(Type::Kill) }
}

/// Requests the status of these tasks, or of all if the list is empty.
pub fn reconcile(tasks: Vec<Task>) -> Call {
    Call { reconcile: Some(call::Reconcile { tasks }), ..plain(Type::Reconcile) }
}

/// Requests the status of these operations, or of all if the list is empty.
pub fn reconcile_operations(operations: Vec<call::reconcile_operations::Operation>) -> Call {
    let reconcile_operations = Some(call::ReconcileOperations { operations });
    Call { reconcile_operations, ..plain(Type::ReconcileOperations) }
}

/// Acknowledges a task's status, if it needs that.
pub fn acknowledge(status: &TaskStatus) -> Option<Call> {
    let (agent_id, uuid) = (status.agent_id.clone()?, status.uuid.clone()?);
    let acknowledge = Some(call::Acknowledge { agent_id, task_id: status.task_id.clone(), uuid });
    Some(Call { acknowledge, ..plain(Type::Acknowledge) })
}

/// Acknowledges an operation's status, if it needs that.
pub fn acknowledge_operation(status: OperationStatus) -> Option<Call> {
    let acknowledge_operation_status = Some(call::AcknowledgeOperationStatus {
        agent_id: status.agent_id,
        resource_provider_id: status.resource_provider_id,
        uuid: status.uuid?.value,
        operation_id: status.operation_id?,
    });
    Some(Call { acknowledge_operation_status, ..plain(Type::AcknowledgeOperationStatus) })
}
