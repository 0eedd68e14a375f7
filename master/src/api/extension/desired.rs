//! `POST /api/v1/apply`: brings volumes and reservations to the state that a file describes.
//! `state::desired` plans the operations, which are then admitted like those of any transaction.

use std::time::Duration;

use axum::response::Response;
use futures::future;
use http::StatusCode;
use resources::operation::Operation;
use schema::{AppliedItem, ApplyResult, ErrorReason};
use sha2::{Digest as _, Sha256};

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::audit_buffer::AuditMode;
use crate::api::request::error::{ApiError, RejectionError, capitalize};
use crate::api::request::options::{Options, RunMode, Wait};
use crate::api::write::admission::AgentOperation;
use crate::api::write::{admission, execute};
use crate::auth::Forbidden;
use crate::leader::{Consistency, Mutation, Request, View};
use crate::services::file;
use crate::state::command::level;
use crate::state::desired::{
    Catalog, Context, Item, ItemChange, ItemKind, ItemName, Obstacle, Plan, Refusal, Report,
};
use crate::state::reservations::safeguards::volume_name;
use crate::state::{self, Rejection};

/// The call name in the audit log.
pub(super) const APPLY: &str = "APPLY";
/// The number of plans that other writes may outdate before the caller has to try again.
const PLANS_MAX: usize = 8;

struct Call<'a> {
    app: &'a App,
    request: &'a ApiRequest,
    options: Options,
    allows_data_loss: bool,
    items: Vec<Item>,
    digest: [u8; 32],
}

/// Handles the route.
pub(crate) async fn call(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let allows_data_loss = request.flag("allow_data_loss")?;
    let body = request.bytes().await?;
    let text =
        std::str::from_utf8(&body).map_err(|_| ApiError::bad_request("The file is not UTF-8"))?;
    let items = file::desired::parse(text).map_err(|it| ApiError::bad_request(it.to_string()))?;
    app.check_level(level::DESIRED_STATE)?;
    let (request, digest) = (&*request, Sha256::digest(&body).into());
    let call = Call { app, request, options, allows_data_loss, items, digest };
    let mut operations = Vec::new();
    let outcome = call.execute(&mut operations).await;
    let mode = AuditMode::of(&call.options);
    app.audit_buffer.record_operations(request, mode, APPLY, &operations, outcome.as_ref().err());
    let report = outcome?;
    if let (RunMode::Real, Wait::Checkpointed { timeout }) =
        (call.options.run_mode, call.options.wait)
    {
        let waits =
            report.awaited.iter().map(|id| execute::wait_for_checkpoint(app, id, None, timeout));
        future::try_join_all(waits).await?;
    }
    respond::json(request, &result(report, call.options.run_mode))
}

impl Call<'_> {
    /// Leaves the last plan's operations in `planned`, for the audit log.
    async fn execute(&self, planned: &mut Vec<AgentOperation>) -> Result<Report, ApiError> {
        let (app, request) = (self.app, self.request);
        // Even a plan without operations tells what the role has.
        for Item { name, .. } in &self.items {
            if !app.viewer(request).can_view_role(name.role.as_str()) {
                let role = format!("role '{}'", name.role);
                return Err(Forbidden::of(request.principal.as_ref(), "view", &role).into());
            }
        }
        // Every later state is recent enough, so no caller waits for a read barrier in its turn.
        app.view(request, Consistency::Linearizable).await?;
        for _ in 0..PLANS_MAX {
            match self.attempt(planned).await {
                Err(ApiError::Rejected(it)) if it.rejection == Rejection::PlanOutdated => {}
                Err(ApiError::InTransaction { failure, .. }) => return Err(*failure),
                outcome => return outcome,
            }
        }
        let reason = "other writes keep changing the resources of this file";
        Err(ApiError::Overloaded { reason, retry_after: Duration::from_secs(1) })
    }

    async fn attempt(&self, planned: &mut Vec<AgentOperation>) -> Result<Report, ApiError> {
        let (app, request) = (self.app, self.request);
        let is_real = self.options.run_mode == RunMode::Real;
        let mut catalog = app.catalog.lock().await;
        let view = app.view(request, Consistency::Stale).await?;
        if let Some(key) = self.options.key.clone().filter(|_| is_real)
            && let Some(entry) =
                view.state.keys().get(request.principal.clone(), key.clone(), view.now)
        {
            if let state::Response::Declared(report) = &entry.response
                && entry.digest == self.digest
            {
                return Ok(Report::clone(report));
            }
            let reused = Rejection::KeyReused { key, index: entry.index };
            return Err(ApiError::Rejected(Box::new(RejectionError::new(
                reused,
                &app.viewer(request),
            ))));
        }
        let Plan { operations, mut declaration } = match self.plan(&mut catalog, &view) {
            Ok(plan) => plan,
            Err((item, refusal)) => return Err(self.error(item, refusal).await),
        };
        declaration.file = self.digest;
        planned.clone_from(&operations);
        // Writers take turns only so that they do not outdate each other's plans.
        let turn = (is_real && declaration.has_changes()).then_some(catalog);
        if !operations.is_empty() {
            super::transaction::check_count(operations.len())?;
        }
        execute::admit_transaction(app, request, RunMode::Real, &operations, &declaration).await?;
        for (agent_id, volume, _) in &declaration.safeguards {
            let destroy = (agent_id.clone(), Operation::Destroy { volumes: vec![volume.clone()] });
            admission::operation(app, request, RunMode::Real, &destroy).await?;
        }
        // A result without changes is stored too, or a late repeat could undo a newer file.
        if !is_real || turn.is_none() && self.options.key.is_none() {
            return Ok(declaration.report);
        }
        let mutation = Mutation::Declare(operations, Box::new(declaration));
        let proposed = Request::new(request.caller(self.options.key.clone()), mutation);
        let response = execute::call_leader(app, request, || app.handle.execute(proposed.clone()));
        match response.await? {
            state::Response::Declared(report) => {
                planned.iter().for_each(|(_, done)| app.counters.accepted(done));
                Ok(*report)
            }
            other => Err(ApiError::Internal(format!("not a response to a plan: {other}"))),
        }
    }

    fn plan(&self, catalog: &mut Catalog, view: &View) -> Result<Plan, (&ItemName, Refusal)> {
        let viewer = self.app.viewer(self.request);
        let context = Context {
            principal: self.request.principal.as_ref(),
            allows_data_loss: self.allows_data_loss,
            can_view: &|resource| viewer.can_view(resource),
            is_connected: &|agent_id| view.is_connected(agent_id),
            used_bytes: &|agent_id, volume| {
                Some(view.usage.get(agent_id)?.volumes.get(&volume_name(volume)?)?.bytes)
            },
        };
        catalog.plan(&view.state, &self.items, context)
    }

    async fn error(&self, item: &ItemName, refusal: Refusal) -> ApiError {
        let (text, hint) = (capitalize(&format!("{item} {refusal}")), refusal.hint());
        let reason = match refusal {
            Refusal::Rejected(operation, rejection) => {
                let rejected = execute::redact(self.app, self.request, *rejection).await;
                return ApiError::Rejected(Box::new(RejectionError { operation, ..rejected }));
            }
            Refusal::Hidden => return ApiError::Forbidden(text),
            Refusal::DataLoss(_) => ErrorReason::DataLoss,
            Refusal::UnknownAgent(_) => ErrorReason::AgentNotFound,
            Refusal::NoAgent(..) | Refusal::NoRoom(..) => ErrorReason::InsufficientResources,
            Refusal::Unreconciled(_) => ErrorReason::AgentDiverged,
            Refusal::Blocked(_, Obstacle::Moving | Obstacle::Trashed) => ErrorReason::VolumeLocked,
            _ => ErrorReason::Conflict,
        };
        ApiError::Refused { status: StatusCode::CONFLICT, reason, text, hint }
    }
}

fn result(report: Report, run_mode: RunMode) -> ApplyResult {
    let mut result = ApplyResult::default();
    result.dry_run = run_mode == RunMode::DryRun;
    result.transaction_id = report.transaction_id.map(|it| it.to_string());
    for it in report.items {
        let change = match it.change {
            ItemChange::Created => schema::ItemChange::Created,
            ItemChange::Changed => schema::ItemChange::Changed,
            ItemChange::Removed => schema::ItemChange::Removed,
            ItemChange::Unchanged => schema::ItemChange::Unchanged,
        };
        let mut item = AppliedItem::new(it.name.name.clone(), it.name.role.to_string(), change);
        item.agent_id = it.agent_id.map(|id| id.to_string());
        item.differences = it.differences;
        item.warning = it.warning.map(|text| format!("{} {text}", it.name));
        match it.name.kind {
            ItemKind::Volume => result.volumes.push(item),
            ItemKind::Reservation => result.reservations.push(item),
        }
    }
    result
}
