//! Collects what a call has done over its plans and transactions, and makes the response of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use resources::types::id::OperationId;
use schema::{AppliedItem, ApplyFailure, ApplyResult, ErrorReport, RefusedItem};
use serde::Serialize;

use crate::api::request::error::{ApiError, ErrorFormat};
use crate::api::request::options::RunMode;
use crate::api::write::admission::AgentOperation;
use crate::state::OperationRecord;
use crate::state::desired::{FilePlan, ItemChange, ItemKind, ItemName, ItemPlan, Report};
use crate::state::reservations::safeguards::volume_name;

#[derive(Default)]
pub(super) struct Outcome {
    /// The last operations that were checked or proposed, for the audit log.
    pub(super) planned: Vec<AgentOperation>,
    pub(super) refusals: Vec<(ItemName, ApiError)>,
    pub(super) awaited: Vec<OperationId>,
    /// Whether an earlier call with the same key has committed the plan.
    pub(super) is_repeat: bool,
    /// The warnings about the volumes that were placed again, by role and id.
    failures: BTreeMap<(String, String), String>,
    transaction_ids: Vec<String>,
    /// The results by position in the file. Until the call is complete, only committed ones.
    items: BTreeMap<usize, Vec<(ItemKind, AppliedItem)>>,
}

#[derive(Serialize)]
struct DetailedError {
    #[serde(flatten)]
    error: ErrorReport,
    #[serde(flatten)]
    details: ApplyFailure,
}

impl Outcome {
    pub(super) fn item_count(&self) -> usize {
        self.items.len()
    }

    /// Returns whether the item at this position in the file is committed.
    pub(super) fn has(&self, position: usize) -> bool {
        self.items.contains_key(&position)
    }

    pub(super) fn check_refusals(&self) -> Result<(), ApiError> {
        self.refusals.first().map_or(Ok(()), |it| Err(it.1.clone()))
    }

    /// Records a committed log entry.
    pub(super) fn add_batch(&mut self, report: Report, batch: &[&ItemPlan]) {
        self.transaction_ids.extend(report.transaction_id.map(|it| it.to_string()));
        self.awaited.extend(report.awaited);
        for item in batch {
            let mut latest = results(item);
            // After a failed CREATE, the next plan finds the rest of the item as it should be.
            let earlier = self.items.remove(&item.position).unwrap_or_default();
            for (new, old) in latest.iter_mut().zip(earlier) {
                if new.1.change == schema::ItemChange::Unchanged {
                    *new = old;
                }
            }
            self.items.insert(item.position, latest);
        }
    }

    /// Records CREATEs that have failed, and for which the call no longer waits.
    pub(super) fn add_failures(&mut self, failed: &[Arc<OperationRecord>]) {
        let ids: BTreeSet<&OperationId> = failed.iter().map(|it| &it.operation_id).collect();
        self.awaited.retain(|id| !ids.contains(id));
        for record in failed {
            for (role, id) in record.operation.converted().iter().filter_map(volume_name) {
                let (agent_id, reason) = (&record.agent_id, record.failure());
                let text = format!(
                    "volume {role}/{id} was placed again, because agent {agent_id} failed to \
                     create it: {reason}"
                );
                self.failures.insert((role.to_string(), id.to_string()), text);
            }
        }
    }

    /// Adds the other items. The last plan has those of earlier plans as unchanged.
    pub(super) fn complete(&mut self, plan: FilePlan) {
        self.awaited.extend(plan.awaited);
        for item in plan.items {
            self.items.entry(item.position).or_insert_with(|| results(&item));
        }
    }

    pub(super) fn into_result(self, run_mode: RunMode) -> ApplyResult {
        let mut result = ApplyResult::default();
        result.dry_run = run_mode == RunMode::DryRun;
        result.transaction_id = self.transaction_ids.last().cloned();
        if self.transaction_ids.len() > 1 {
            result.transaction_ids = self.transaction_ids;
        }
        for (kind, mut item) in self.items.into_values().flatten() {
            match kind {
                ItemKind::Volume => {
                    if !self.failures.is_empty()
                        && let Some(text) =
                            self.failures.get(&(item.role.clone(), item.name.clone()))
                    {
                        let rest = item.warning.map(|it| format!("; {it}")).unwrap_or_default();
                        item.warning = Some(format!("{text}{rest}"));
                    }
                    result.volumes.push(item);
                }
                ItemKind::Reservation => result.reservations.push(item),
            }
        }
        result
    }

    /// Adds the refusals and the committed items to an error, if there are any.
    pub(super) fn into_error(
        self,
        mut failure: ApiError,
        format: ErrorFormat,
    ) -> Result<Response, ApiError> {
        let (applied, status) = (self.item_count(), failure.status());
        // Clients take these statuses as a promise that nothing was done.
        let is_transient = status.is_redirection() || status == StatusCode::SERVICE_UNAVAILABLE;
        if applied == 0 && (is_transient || self.refusals.is_empty()) {
            return Err(failure);
        }
        if is_transient {
            failure = ApiError::OutcomeUnknown { operation_id: None };
        }
        let report = |it: &ApiError| ErrorReport::new(it.reason(), it.to_body());
        let (mut error, mut details) = (report(&failure), ApplyFailure::default());
        let refusals = self.refusals.iter();
        details.refusals =
            refusals.map(|it| RefusedItem::new(it.0.to_string(), report(&it.1))).collect();
        if applied > 0 {
            let cause = &error.body.message;
            error.body.message = format!("{applied} items were applied before this error: {cause}");
            // The usual hints say that nothing was changed.
            let others = details.refusals.iter_mut().map(|it| &mut it.error);
            for it in others.chain([&mut error]) {
                it.body.hint = "Remove the cause, and apply the file again to finish".to_owned();
            }
            details.applied = Some(self.into_result(RunMode::Real));
        }
        let body = match format {
            ErrorFormat::Json => serde_json::json!(DetailedError { error, details }).to_string(),
            ErrorFormat::Text => {
                let others = details.refusals.into_iter().skip(1).map(|it| it.error);
                Vec::from_iter([error].into_iter().chain(others).map(|it| it.body.message))
                    .join("\n")
            }
        };
        Ok(failure.into_response(format).map(|_| Body::from(body)))
    }
}

fn results(plan: &ItemPlan) -> Vec<(ItemKind, AppliedItem)> {
    let results = plan.reports.iter().map(|it| {
        let change = match it.change {
            ItemChange::Created => schema::ItemChange::Created,
            ItemChange::Changed => schema::ItemChange::Changed,
            ItemChange::Removed => schema::ItemChange::Removed,
            ItemChange::Unchanged => schema::ItemChange::Unchanged,
        };
        let mut item = AppliedItem::new(it.name.name.clone(), it.name.role.to_string(), change);
        item.agent_id = it.agent_id.as_ref().map(ToString::to_string);
        item.differences.clone_from(&it.differences);
        item.warning = it.warning.as_ref().map(|text| format!("{} {text}", it.name));
        item.drifted = plan.drifted.contains(&it.name);
        (it.name.kind, item)
    });
    results.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_interrupted_call_does_not_claim_that_nothing_was_done() {
        let fail = |it: Outcome| it.into_error(ApiError::NoLeader, ErrorFormat::Json);
        assert_eq!(fail(Outcome::default()).err(), Some(ApiError::NoLeader));
        let item = AppliedItem::new("v".to_owned(), "db".to_owned(), schema::ItemChange::Created);
        let items = BTreeMap::from([(0, vec![(ItemKind::Volume, item.clone())])]);
        let response = fail(Outcome { items, ..Outcome::default() }).unwrap();
        assert_eq!(response.status(), StatusCode::GATEWAY_TIMEOUT);
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        let details: ApplyFailure = serde_json::from_slice(&body).unwrap();
        assert_eq!(details.applied.unwrap().volumes, [item]);
    }
}
