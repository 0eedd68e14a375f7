//! Releases what a file has reserved for a volume whose CREATE has failed. The reservation would
//! otherwise tie the item to that agent, and the next plan could not choose another.

use std::collections::BTreeMap;

use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::set::Resources;
use resources::types::id::{AgentId, OperationId};

use super::ItemKind;
use super::catalog::labelled;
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
        for ((agent_id, transaction_id), volumes) in self.failed_volumes(effects) {
            let reserved = self.reserved_by(&transaction_id, &agent_id);
            for volume in volumes {
                let found = self.agent(&agent_id).zip(reserved.get(&volume.reservations));
                let Some((agent, reserved)) = found else { continue };
                let Some(resources) = leftover(agent, &volume, reserved) else { continue };
                let id = format!("release-{}.{}", now.index.0, agent.next_seq.0);
                let id =
                    OperationId::parse(id).expect("letters, digits, dashes and dots are valid");
                // An agent that takes no orders keeps the reservation, and a later plan finds it.
                let release = Operation::Unreserve { resources };
                if let Ok((_, ordered)) = self.operate(now, None, &agent_id, &id, &release) {
                    effects.extend(ordered);
                }
            }
            *effects = dedup_capacity_changes(std::mem::take(effects));
        }
    }

    /// Returns the volumes of named items whose CREATE has just failed.
    fn failed_volumes(
        &self,
        effects: &[Effect],
    ) -> BTreeMap<(AgentId, TransactionId), Vec<Resource>> {
        let is_declared = |it: &&Resource| {
            let kinds = [ItemKind::Volume, ItemKind::Reservation];
            !it.is_refined() && kinds.into_iter().any(|kind| labelled(it, kind).is_some())
        };
        let mut failed = BTreeMap::<_, Vec<Resource>>::new();
        for effect in effects {
            if let Effect::Change(Change::OperationSettled(id, OperationState::Failed)) = effect
                && let Some(record) = self.operation(id)
                && let Some(transaction_id) = &record.transaction_id
                && let Operation::Create { volumes } = &record.operation
            {
                let own = failed.entry((record.agent_id.clone(), transaction_id.clone()));
                own.or_default().extend(volumes.iter().filter(is_declared).cloned());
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
