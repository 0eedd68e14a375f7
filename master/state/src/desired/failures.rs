//! Releases what a file has reserved for a volume whose CREATE has failed. The reservation would
//! otherwise tie the item to that agent, and the next plan could not choose another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::set::Resources;
use resources::types::id::{AgentId, OperationId};

use crate::command::{Change, CommandKind, Effect, level};
use crate::frameworks::tasks::dedup_capacity_changes;
use crate::values::{OperationState, TransactionId};
use crate::{Agent, Moment, State};

impl State {
    /// Orders the releases that follow from the effects of a command, and appends their effects.
    pub(crate) fn release_failed_items(
        &mut self,
        now: Moment,
        kind: &CommandKind,
        effects: &mut Vec<Effect>,
    ) {
        let is_report = matches!(kind, CommandKind::Confirm { .. } | CommandKind::RegisterAgent(_));
        if !is_report || self.level < level::REAL_DISKS || self.may_be_outdated() {
            return;
        }
        for ((agent_id, transaction_id), recent) in self.failed_in_files(effects) {
            let mut reserved = self.reserved_by(&transaction_id, &agent_id);
            for (operation_id, volume) in self.failed_volumes(&transaction_id, &agent_id) {
                let Some(reserved) = reserved.get_mut(&volume.reservations) else { continue };
                let agent = self.agent(&agent_id).filter(|_| recent.contains(&operation_id));
                if let Some(agent) = agent
                    && let Some(resources) = leftover(agent, &volume, reserved)
                {
                    let id = format!("release-{}.{}", now.index.0, agent.next_seq.0);
                    let id =
                        OperationId::parse(id).expect("letters, digits, dashes and dots are valid");
                    // An agent that takes no orders keeps the reservation for a later plan.
                    let release = Operation::Unreserve { resources };
                    if let Ok((_, ordered)) = self.operate(now, None, &agent_id, &id, &release) {
                        effects.extend(ordered);
                    }
                }
                // Equal amounts merge, so a disk that counted twice could release an older one.
                reserved.subtract(&volume.to_plain_disk());
            }
            *effects = dedup_capacity_changes(std::mem::take(effects));
        }
    }

    /// Records that a transaction applies a file. No label tells this of an item without a name.
    pub(super) fn mark_declared(&mut self, id: &TransactionId) {
        if self.level >= level::REAL_DISKS
            && let Some(record) = self.operations.transactions.get_mut(id)
        {
            Arc::make_mut(record).is_declared = true;
        }
    }

    /// Returns the operations of files that have just failed.
    fn failed_in_files(
        &self,
        effects: &[Effect],
    ) -> BTreeMap<(AgentId, TransactionId), BTreeSet<OperationId>> {
        let mut failed = BTreeMap::<_, BTreeSet<OperationId>>::new();
        for effect in effects {
            if let Effect::Change(Change::OperationSettled(id, OperationState::Failed)) = effect
                && let Some(record) = self.operation(id)
                && let Some(transaction_id) = &record.transaction_id
                && self.transaction(transaction_id).is_some_and(|it| it.is_declared)
            {
                let own = failed.entry((record.agent_id.clone(), transaction_id.clone()));
                own.or_default().insert(id.clone());
            }
        }
        failed
    }

    /// Returns the volumes that a transaction has failed to create on an agent, in its order. Those
    /// of refinements are left out, because their parents may have grown too.
    fn failed_volumes(
        &self,
        id: &TransactionId,
        agent_id: &AgentId,
    ) -> Vec<(OperationId, Resource)> {
        let members = self.transaction(id).into_iter().flat_map(|it| &it.operation_ids);
        let mut failed = Vec::new();
        for record in members.filter_map(|id| self.operation(id)) {
            if let Operation::Create { volumes } = &record.operation
                && record.agent_id == *agent_id
                && record.state == OperationState::Failed
            {
                let own = volumes.iter().filter(|it| !it.is_refined());
                failed.extend(own.map(|it| (record.operation_id.clone(), it.clone())));
            }
        }
        failed
    }

    /// Returns what a transaction has reserved on an agent, by reservation.
    fn reserved_by(&self, id: &TransactionId, agent_id: &AgentId) -> BTreeMap<Stack, Resources> {
        let members = self.transaction(id).into_iter().flat_map(|it| &it.operation_ids);
        let mut reserved = BTreeMap::<Stack, Resources>::new();
        for record in members.filter_map(|id| self.operation(id)) {
            if let Operation::Reserve { resources, .. } = &record.operation
                && record.agent_id == *agent_id
                && record.state != OperationState::Failed
            {
                for resource in resources {
                    reserved.entry(resource.reservations.clone()).or_default().add(resource);
                }
            }
        }
        reserved
    }
}

/// Returns the whole reservation of a failed volume if its transaction made all of it and nothing
/// uses it, and otherwise only the volume's disk. What existed before the transaction stays.
fn leftover(agent: &Agent, volume: &Resource, reserved: &Resources) -> Option<Vec<Resource>> {
    let mut whole = Vec::from_iter(agent.resources_under(&volume.reservations).cloned());
    // The order of the index differs between masters.
    whole.sort();
    [whole, vec![volume.to_plain_disk()]].into_iter().find(|parts| {
        let all: Resources = parts.iter().collect();
        !parts.is_empty() && reserved.contains(&all) && agent.usable(parts).contains(&all)
    })
}
