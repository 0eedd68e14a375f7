//! Divides a plan among log entries. They hold only the items that change, so the result for a
//! repeated key is completed from the state.

use std::collections::BTreeMap;

use super::planner::Planner;
use super::{Catalog, Context, FilePlan, Item, ItemName, ItemPlan, ItemReport, Plan};
use crate::State;
use crate::command::level;
use crate::command::limits::{COMMAND_BYTES_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::values::encoded_bytes;

/// The encoded size of a batch. The rest of a command is left for the ids of its operations.
const BATCH_BYTES_MAX: u64 = COMMAND_BYTES_MAX - (96 << 10);
/// The operations in a batch of a plan that cannot be atomic. Other writes wait behind each batch.
const DIVIDED_OPERATIONS_MAX: usize = 256;

impl FilePlan {
    /// Returns the items that change, in one batch if they fit a transaction. That batch may be
    /// empty. An item is never divided.
    #[must_use]
    pub fn batches(&self) -> Vec<Vec<&ItemPlan>> {
        let changed = Vec::from_iter(self.items.iter().filter(|it| it.has_changes()));
        let total: usize = changed.iter().map(|it| it.operations.len()).sum();
        let limit = if total > TRANSACTION_OPERATIONS_MAX { DIVIDED_OPERATIONS_MAX } else { total };
        let (mut batches, mut open, mut operations, mut bytes) = (Vec::new(), Vec::new(), 0, 0);
        for item in changed {
            let (count, size) = (item.operations.len(), encoded_bytes(item));
            if !open.is_empty() && (operations + count > limit || bytes + size > BATCH_BYTES_MAX) {
                batches.push(std::mem::take(&mut open));
                (operations, bytes) = (0, 0);
            }
            open.push(item);
            operations += count;
            bytes += size;
        }
        batches.push(open);
        batches
    }

    /// Returns the results of all items, if the log entry must hold the unchanged ones too: a
    /// leader of release 0.5.0 answers a repeated key from the stored results alone. That release
    /// takes no file that exceeds one entry.
    #[must_use]
    pub fn results_to_store(&self, level: u32) -> Option<Vec<ItemReport>> {
        let is_needed = level < level::PLACEMENTS
            && self.batches().len() == 1
            && encoded_bytes(&self.items) <= BATCH_BYTES_MAX;
        is_needed.then(|| Plan::join(self.generation, &self.items).declaration.report.items)
    }
}

impl Catalog {
    /// Returns the results for a repeated key, without operations. An item that `stored` lacks is
    /// unchanged, and has its present agent.
    pub fn repeat(
        &mut self,
        state: &State,
        items: &[Item],
        context: Context<'_>,
        stored: &[ItemReport],
    ) -> FilePlan {
        let planner = Planner::new(self, state, items, context);
        // For each name: how often the file lists it, and its stored results.
        let mut names = BTreeMap::<&ItemName, (usize, Vec<&ItemReport>)>::new();
        for item in items.iter().flat_map(Item::and_nested) {
            names.entry(&item.name).or_default().0 += 1;
        }
        for report in stored {
            names.entry(&report.name).or_default().1.push(report);
        }
        let mut plan =
            FilePlan { awaited: planner.catalog.unconfirmed(items), ..FilePlan::default() };
        for (position, item) in items.iter().enumerate() {
            let home = planner.home(item, None).ok().flatten().map(|it| it.site.agent_id);
            let mut reports = Vec::new();
            for own in item.and_nested() {
                let (listed, results) = names.entry(&own.name).or_default();
                let takes_any = *listed == 1 || home.is_none();
                let found = results.iter().position(|it| takes_any || it.agent_id == home);
                let agent_id = home.clone().filter(|_| !own.is_absent);
                reports.push(match found {
                    Some(at) => results.remove(at).clone(),
                    None => ItemReport { agent_id, ..ItemReport::unchanged(own) },
                });
            }
            plan.items.push(ItemPlan { position, reports, ..ItemPlan::default() });
        }
        plan
    }
}
