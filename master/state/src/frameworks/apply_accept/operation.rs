//! Reservation and volume steps of an ACCEPT. Each consumes from the remaining offers, and later
//! steps can use what it produces.

use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::OperationId;

use super::{AcceptApplier, OrderContext};
use crate::agents::Agent;
use crate::command::refusal::Cause;
use crate::command::rejection::Rejection;
use crate::command::{Code, Effect, FeedbackState, Notice, OperationStatus, limits};
use crate::operations::{OperationRecord, describe, name};

impl AcceptApplier<'_> {
    /// Issues one operation or reports its error. Only a fault aborts the ACCEPT.
    pub(super) fn operate(
        &mut self,
        framework_operation_id: Option<&OperationId>,
        requested: &Result<Operation, String>,
    ) -> Result<(), Rejection> {
        let requested = match requested {
            Ok(operation) => operation.clone().unallocated(),
            Err(reason) => {
                self.refuse(framework_operation_id, Cause::Verbatim(reason.clone()));
                return Ok(());
            }
        };
        let count = Effect::CountRefusal(name(&requested), FeedbackState::Error);
        if let Some(id) = framework_operation_id
            && let Some(known) = self.known_operation(id)
        {
            if is_equivalent(&known.operation, &requested) {
                self.send_operation_status(known.status());
            } else {
                self.refuse(Some(id), Cause::OperationIdInUse(id.clone()));
                self.effects.push(count);
            }
            return Ok(());
        }
        match self.try_operation(framework_operation_id, &requested) {
            Ok(operation) => self.issue_operation(framework_operation_id, operation),
            Err(reason) => {
                self.refuse(framework_operation_id, reason);
                self.effects.push(count);
                Ok(())
            }
        }
    }

    fn known_operation(
        &self,
        framework_operation_id: &OperationId,
    ) -> Option<Arc<OperationRecord>> {
        let id = self.framework.operations.get(framework_operation_id)?;
        self.named_records.get(id).or_else(|| self.state.operations.records.get(id)).cloned()
    }

    /// Checks an operation and applies it to the remaining offers.
    fn try_operation(
        &mut self,
        framework_operation_id: Option<&OperationId>,
        requested: &Operation,
    ) -> Result<Operation, Cause> {
        if framework_operation_id.is_some()
            && self.framework.operations.size() >= limits::NAMED_OPERATIONS_MAX
        {
            return Err(Cause::TooManyUnacknowledged);
        }
        let checked =
            self.agent.check_pending_limit().and_then(|()| self.agent.as_stored(requested));
        let operation = checked.map_err(|rejection| Cause::Rejected(Box::new(rejection)))?;
        self.check_owner(&operation)?;
        self.remaining.apply(&operation).map_err(|error| Cause::Conversion(Box::new(error)))?;
        let resized: Vec<Resource> = match &operation {
            Operation::Grow { .. } | Operation::Shrink { .. } => {
                let produced = operation.converted();
                // Keep the mount and creator of the stored volume.
                produced.into_iter().map(|produced| self.with_stored_disk(produced)).collect()
            }
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Create { .. }
            | Operation::Destroy { .. }
            | Operation::Launch(_) => Vec::new(),
        };
        for produced in &resized {
            self.remaining.subtract(produced);
            self.resized.add(produced);
        }
        Ok(operation)
    }

    /// Enforces the role guard. An offer can contain another principal's resources: a shared
    /// volume, or a reservation that one of the framework's own refined.
    fn check_owner(&self, operation: &Operation) -> Result<(), Cause> {
        let principal = self.framework.info.principal.as_ref();
        let is_foreign = |resource: &Resource| {
            self.state.reservations.guarded_roles.is_owned_by_other(resource, principal)
        };
        match operation.consumed().into_iter().find(is_foreign) {
            Some(resource) => Err(Cause::Guarded(Box::new(resource))),
            None => Ok(()),
        }
    }

    fn with_stored_disk(&self, produced: Resource) -> Resource {
        let disk = self.remaining.counterpart(&produced).map(|stored| stored.disk.clone());
        Resource { disk: disk.unwrap_or_else(|| produced.disk.clone()), ..produced }
    }

    fn issue_operation(
        &mut self,
        framework_operation_id: Option<&OperationId>,
        operation: Operation,
    ) -> Result<(), Rejection> {
        let order_id = self.next_order_id();
        let record = self.issue_order(&order_id, framework_operation_id, operation)?;
        if let Some(framework_operation_id) = framework_operation_id {
            let framework = Arc::make_mut(&mut self.framework);
            framework.operations.insert_mut(framework_operation_id.clone(), order_id.clone());
            self.named_records.insert(order_id, Arc::clone(&record));
        }
        self.records.push(record);
        Ok(())
    }

    /// Issues the agent's next order. The offers contained its inputs, so the agent's total must
    /// too; a failure here is a fault.
    pub(super) fn issue_order(
        &mut self,
        order_id: &OperationId,
        framework_operation_id: Option<&OperationId>,
        operation: Operation,
    ) -> Result<Arc<OperationRecord>, Rejection> {
        let framework = Arc::clone(&self.framework);
        let context = OrderContext {
            now: self.now,
            level: self.state.level,
            principal: framework.info.principal.as_ref(),
            transaction_id: None,
            framework: Some((&framework.id, framework_operation_id)),
        };
        let agent: &mut Agent = Arc::make_mut(&mut self.agent);
        let record = agent.issue(&context, order_id, operation).map_err(|failed| {
            let (error, operation) = *failed;
            let what = Code::BrokenInvariant(describe(&operation), agent.id.clone(), error).into();
            Rejection::Fault { index: context.now.index, what }
        })?;
        let order = Effect::Order(Arc::clone(&record));
        self.effects.push(order);
        Ok(record)
    }

    /// Records a refusal, and sends OPERATION_ERROR if the framework gave the operation an id.
    fn refuse(&mut self, framework_operation_id: Option<&OperationId>, cause: Cause) {
        let message = cause.to_string();
        self.record_refusal(cause);
        let Some(framework_operation_id) = framework_operation_id else { return };
        self.send_operation_status(Some(OperationStatus {
            framework_operation_id: framework_operation_id.clone(),
            state: FeedbackState::Error,
            message: Some(message),
            converted: Vec::new(),
            agent_id: Some(self.agent.id.clone()),
            uuid: None,
        }));
    }

    fn send_operation_status(&mut self, status: Option<OperationStatus>) {
        let notices = status.into_iter().map(Notice::Operation);
        let id = &self.accept.framework_id;
        self.effects.extend(notices.map(|notice| Effect::Notify(id.clone(), Box::new(notice))));
    }
}

/// Returns whether two operations are equivalent. A record has its volumes in stored form, so their
/// mount and creator are ignored.
fn is_equivalent(left: &Operation, right: &Operation) -> bool {
    let sets = |operation: &Operation| {
        let set = |list: &[Resource]| list.iter().collect::<Resources>();
        match operation {
            Operation::Reserve { resources, source } => (set(resources), set(source)),
            Operation::Unreserve { resources } => (set(resources), Resources::new()),
            Operation::Create { volumes } | Operation::Destroy { volumes } => {
                (set(volumes), Resources::new())
            }
            Operation::Grow { volume, addition } => {
                (set(std::slice::from_ref(&**volume)), set(std::slice::from_ref(&**addition)))
            }
            Operation::Shrink { volume, subtract: _ } => {
                (set(std::slice::from_ref(&**volume)), Resources::new())
            }
            Operation::Launch(_) => (Resources::new(), Resources::new()),
        }
    };
    let amount = |operation: &Operation| match operation {
        Operation::Shrink { subtract, .. } => Some(*subtract),
        Operation::Reserve { .. }
        | Operation::Unreserve { .. }
        | Operation::Create { .. }
        | Operation::Destroy { .. }
        | Operation::Grow { .. }
        | Operation::Launch(_) => None,
    };
    std::mem::discriminant(left) == std::mem::discriminant(right)
        && sets(left) == sets(right)
        && amount(left) == amount(right)
}
