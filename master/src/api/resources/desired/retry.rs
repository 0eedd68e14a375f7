//! Waits for the operations of a call, and places a volume again if its agent fails to create it.
//! Such a volume has never had data, and the state has released what was reserved for it.
//!
//! The call fails if only a disk that has failed is left. Without a wait, the next call places the
//! item. Nothing is released for an entry with `parents`, so that item stays on its agent until an
//! operator deletes its reservation.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future;
use resources::operation::Operation;
use resources::types::id::{AgentId, OperationId};
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use super::Call;
use super::outcome::Outcome;
use crate::api::request::error::ApiError;
use crate::api::write::execute;
use crate::leader::Consistency;
use crate::state::command::limits::TRANSACTION_OPERATIONS_MAX;
use crate::state::desired::FilePlan;
use crate::state::placement::disks::{Disks, root_of};
use crate::state::values::IdempotencyKey;
use crate::state::{OperationRecord, OperationState};

/// The further plans that one call makes after failures.
const RETRIES_MAX: usize = 3;

/// The failures that a call has seen.
#[derive(Clone)]
pub(super) struct Failures {
    /// The latest one, with which the call ends if nothing better exists.
    error: ApiError,
    /// The agents and roots of the disks.
    disks: BTreeSet<(AgentId, Option<String>)>,
}

impl Failures {
    /// Adds the failures to an agent's disks. The leader's own record of them may come later.
    pub(super) fn mark(&self, agent_id: &AgentId, disks: &mut Disks) {
        for (_, root) in self.disks.iter().filter(|it| it.0 == *agent_id) {
            disks.note_failed_create(root.as_deref());
        }
    }

    /// Checks that a further plan may be committed.
    pub(super) fn check(&self, plan: &FilePlan, outcome: &Outcome) -> Result<(), ApiError> {
        let mut operations = plan.items.iter().flat_map(|it| &it.operations);
        let would_fail = operations.any(|(agent_id, operation)| {
            disks_of(agent_id, operation).any(|disk| self.disks.contains(&disk))
        });
        // A late repeat of a key must not apply its file again, which could undo a newer one.
        if would_fail || outcome.is_repeat { Err(self.error.clone()) } else { Ok(()) }
    }
}

/// Returns the disks on which an operation creates volumes.
fn disks_of(
    agent_id: &AgentId,
    operation: &Operation,
) -> impl Iterator<Item = (AgentId, Option<String>)> {
    let volumes = if let Operation::Create { volumes } = operation { &volumes[..] } else { &[] };
    volumes.iter().map(move |it| (agent_id.clone(), root_of(it).map(str::to_owned)))
}

/// Returns the key of the next plan. A repeat of the call derives the same one.
fn next_key(key: &IdempotencyKey) -> IdempotencyKey {
    let digest = Sha256::digest(key.as_str());
    let number = digest.iter().take(16).fold(0, |sum: u128, byte| (sum << 8) | u128::from(*byte));
    IdempotencyKey::parse(format!("retry-{number:032x}")).expect("it is short and printable")
}

impl Call<'_> {
    /// Waits until the agents have confirmed all items.
    pub(super) async fn wait(
        &mut self,
        outcome: &mut Outcome,
        timeout: Duration,
    ) -> Result<(), ApiError> {
        let (start, mut retries) = (Instant::now(), 0);
        loop {
            let Err(error) = self.wait_for(&outcome.awaited, start, timeout).await else {
                return Ok(());
            };
            let ApiError::AgentFailed { agent_id, .. } = &error else { return Err(error) };
            let left = timeout.saturating_sub(start.elapsed());
            let failed = self.failed(&outcome.awaited, agent_id, left).await;
            let is_create =
                |it: &Arc<OperationRecord>| matches!(it.operation, Operation::Create { .. });
            if retries == RETRIES_MAX || failed.is_empty() || !failed.iter().all(is_create) {
                return Err(error);
            }
            retries += 1;
            let mut disks = self.failures.take().map(|it| it.disks).unwrap_or_default();
            disks.extend(failed.iter().flat_map(|it| disks_of(&it.agent_id, &it.operation)));
            self.failures = Some(Failures { error: error.clone(), disks });
            self.options.key = self.options.key.as_ref().map(next_key);
            outcome.add_failures(&failed);
            // The agent's failure is what the caller has to fix, whatever stops the next plan.
            self.execute(outcome).await.map_err(|_| error)?;
        }
    }

    /// Waits for one transaction's worth of operations at a time, because each wait is a message to
    /// the leader's loop.
    async fn wait_for(
        &self,
        ids: &[OperationId],
        start: Instant,
        timeout: Duration,
    ) -> Result<(), ApiError> {
        for ids in ids.chunks(TRANSACTION_OPERATIONS_MAX) {
            let left = timeout.saturating_sub(start.elapsed());
            let waits = ids.iter().map(|id| execute::wait_for_checkpoint(self.app, id, None, left));
            let mut done = future::try_join_all(waits).await;
            if let Err(ApiError::NotSettled { waited, .. }) = &mut done {
                *waited = timeout;
            }
            done?;
        }
        Ok(())
    }

    /// Returns the failed ones among the operations, once an agent has answered all of its own. One
    /// plan then covers all its failures. Returns none if the state cannot be read in time.
    async fn failed(
        &self,
        ids: &[OperationId],
        agent_id: &AgentId,
        timeout: Duration,
    ) -> Vec<Arc<OperationRecord>> {
        let records = || async {
            let view = self.app.view(self.request, Consistency::Stale).await.ok();
            Vec::from_iter(ids.iter().filter_map(|id| view.as_ref()?.state.shared_operation(id)))
        };
        let own = records().await.into_iter().filter(|it| it.agent_id == *agent_id);
        let Some(last) = own.max_by_key(|it| it.seq) else { return Vec::new() };
        if self.app.handle.wait_for_operation(&last.operation_id, timeout).await.is_err() {
            return Vec::new();
        }
        let mut failed = records().await;
        failed.retain(|it| it.state == OperationState::Failed);
        failed
    }
}
