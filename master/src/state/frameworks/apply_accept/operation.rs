//! Reservation and volume steps of an ACCEPT. Each consumes from the remaining offers, and later
//! steps can use what it produces.

use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::OperationId;

use super::{Judge, Stamp};
use crate::state::agents::Agent;
use crate::state::command::rejection::Rejection;
use crate::state::command::{Effect, FeedbackState, Notice, OperationStatus, limits};
use crate::state::operations::{OperationRecord, describe};

impl Judge<'_> {
    /// Issues one operation or reports its error. Only a fault aborts the ACCEPT.
    pub(super) fn operate(
        &mut self,
        own_id: Option<&OperationId>,
        asked: &Result<Operation, String>,
    ) -> Result<(), Rejection> {
        let asked = match asked {
            Ok(operation) => operation.clone().unallocated(),
            Err(reason) => {
                self.refuse(own_id, reason.clone());
                return Ok(());
            }
        };
        if let Some(known) = own_id.and_then(|own_id| self.known_operation(own_id)) {
            if is_same(&known.operation, &asked) {
                self.tell_operation(known.status());
            } else {
                let text = format!("another operation has the id '{}'", known_name(&known));
                self.refuse(own_id, text);
            }
            return Ok(());
        }
        match self.try_operation(own_id, &asked) {
            Ok(operation) => self.give(own_id, operation),
            Err(reason) => {
                self.refuse(own_id, reason);
                Ok(())
            }
        }
    }

    fn known_operation(&self, own_id: &OperationId) -> Option<Arc<OperationRecord>> {
        let id = self.framework.operations.get(own_id)?;
        self.named.get(id).or_else(|| self.state.operations.get(id)).cloned()
    }

    /// Checks an operation and applies it to the remaining offers.
    fn try_operation(
        &mut self,
        own_id: Option<&OperationId>,
        asked: &Operation,
    ) -> Result<Operation, String> {
        if own_id.is_some() && self.framework.operations.size() >= limits::NAMED_OPERATIONS_MAX {
            let most = limits::NAMED_OPERATIONS_MAX;
            return Err(format!("{most} operations with an id are not acknowledged yet"));
        }
        let possible = self.agent.has_room().and_then(|()| self.agent.as_stored(asked));
        let operation = possible.map_err(|rejection| rejection.to_string())?;
        self.check_owner(&operation)?;
        self.remaining.apply(&operation).map_err(|short| short.to_string())?;
        let resized: Vec<Resource> = match &operation {
            Operation::Grow { .. } | Operation::Shrink { .. } => {
                let made = operation.converted();
                // Keep the mount and creator of the stored volume.
                made.into_iter().map(|made| self.as_held(made)).collect()
            }
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Create { .. }
            | Operation::Destroy { .. }
            | Operation::Launch(_) => Vec::new(),
        };
        for made in &resized {
            self.remaining.subtract(made);
            self.set_aside.add(made);
        }
        Ok(operation)
    }

    /// Enforces the owner guard. An offer can contain another principal's resources: a shared
    /// volume, or a reservation that one of the framework's own refined.
    fn check_owner(&self, operation: &Operation) -> Result<(), String> {
        let principal = self.framework.info.principal.as_ref();
        let is_anothers = |taken: &Resource| self.state.guarded_roles.is_anothers(taken, principal);
        match operation.consumed().into_iter().find(is_anothers) {
            Some(taken) => Err(format!("{taken} is another principal's in a guarded role")),
            None => Ok(()),
        }
    }

    fn as_held(&self, made: Resource) -> Resource {
        let disk = self.remaining.counterpart(&made).map(|held| held.disk.clone());
        Resource { disk: disk.unwrap_or_else(|| made.disk.clone()), ..made }
    }

    fn give(
        &mut self,
        own_id: Option<&OperationId>,
        operation: Operation,
    ) -> Result<(), Rejection> {
        let name = self.next_name();
        let record = self.order(&name, own_id, operation)?;
        if let Some(own_id) = own_id {
            let framework = Arc::make_mut(&mut self.framework);
            framework.operations.insert_mut(own_id.clone(), name.clone());
            self.named.insert(name, Arc::clone(&record));
        }
        self.records.push(record);
        Ok(())
    }

    /// Issues the agent's next order. The offers contained its inputs, so the agent's total must
    /// too; a failure here is a fault.
    pub(super) fn order(
        &mut self,
        name: &OperationId,
        own_id: Option<&OperationId>,
        operation: Operation,
    ) -> Result<Arc<OperationRecord>, Rejection> {
        let framework = Arc::clone(&self.framework);
        let stamp = Stamp {
            now: self.now,
            level: self.state.level,
            principal: framework.info.principal.as_ref(),
            transaction_id: None,
            framework: Some((&framework.id, own_id)),
        };
        let agent: &mut Agent = Arc::make_mut(&mut self.agent);
        let record = agent.give(&stamp, name, operation).map_err(|failed| {
            let (short, operation) = *failed;
            let what = format!("{} on {}: {short}", describe(&operation), agent.id);
            Rejection::Fault { index: stamp.now.index, what }
        })?;
        let order = Effect::Order(Arc::clone(&record));
        self.effects.push(order);
        Ok(record)
    }

    /// Sends OPERATION_ERROR, but only if the framework gave the operation an id.
    fn refuse(&mut self, own_id: Option<&OperationId>, message: String) {
        let Some(own_id) = own_id else { return };
        self.tell_operation(Some(OperationStatus {
            own_id: own_id.clone(),
            state: FeedbackState::Error,
            message: Some(message),
            converted: Vec::new(),
            agent_id: Some(self.agent.id.clone()),
            uuid: None,
        }));
    }

    fn tell_operation(&mut self, status: Option<OperationStatus>) {
        let notices = status.into_iter().map(Notice::Operation);
        let id = &self.accept.framework_id;
        self.effects.extend(notices.map(|notice| Effect::Tell(id.clone(), Box::new(notice))));
    }
}

fn known_name(known: &OperationRecord) -> &str {
    known.own_id.as_ref().map_or("", |own_id| own_id.as_str())
}

/// Returns whether two operations are equivalent. A record has its volumes in stored form, so their
/// mount and creator are ignored.
fn is_same(left: &Operation, right: &Operation) -> bool {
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
