//! `/api/v1/apply`: brings volumes and reservations to the state that a file describes, and exports
//! such a file. `state::desired` plans the operations, which are then admitted like those of any
//! transaction.
//!
//! The whole file is planned and authorized before its first transaction. Only the last one has the
//! caller's key, so a repeat of an interrupted call plans what is left.
//!
//! - `outcome.rs`: the result or error of a call
//! - `reason.rs`: the reason and the agent of each refusal
//! - `retry.rs`: the wait for the agents, and further plans after a failed CREATE

mod outcome;
mod reason;
mod retry;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use http::StatusCode;
use http::header::IF_NONE_MATCH;
use resources::operation::Operation;
use resources::types::id::AgentId;
use resources::types::role::Role;
use schema::ErrorReason;
use sha2::{Digest as _, Sha256};
use tokio::sync::OwnedMutexGuard;

use self::outcome::Outcome;
use self::retry::Failures;
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::render::streamed_body::run_blocking;
use crate::api::request::audit_buffer::AuditMode;
use crate::api::request::error::{ApiError, ErrorFormat, RejectionError, capitalize};
use crate::api::request::options::{Options, RunMode, Wait};
use crate::api::request::{ApiRequest, staleness};
use crate::api::write::{admission, execute};
use crate::auth::{Forbidden, Viewer};
use crate::leader::{Consistency, Mutation, Request, View};
use crate::services::file;
use crate::state::command::level;
use crate::state::command::limits::{PENDING_ORDERS_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::state::desired::{
    Catalog, Context, FilePlan, Item, ItemChange, ItemName, ItemPlan, Plan, Refusal, Report,
};
use crate::state::reservations::safeguards::volume_name;
use crate::state::{self, Rejection};

/// The call name in the audit log.
pub(crate) const APPLY: &str = "APPLY";
/// The number of plans that other writes may outdate before the caller has to try again.
const PLANS_MAX: usize = 8;
/// A larger file is parsed and planned on a blocking thread, so that it delays no other request.
const INLINE_BYTES_MAX: usize = 4 << 10;
/// The unconfirmed orders of an agent above which a file's next transaction waits. The rest of the
/// agent's limit is left to other callers.
const BACKLOG_MAX: usize = PENDING_ORDERS_MAX / 2;
/// The time in which such an agent must confirm an order.
const BACKLOG_WAIT: Duration = Duration::from_secs(10);

/// Writers take turns only so that they do not outdate each other's plans.
type Turn = OwnedMutexGuard<Catalog>;

struct Call<'a> {
    app: &'a App,
    request: &'a ApiRequest,
    options: Options,
    allows_data_loss: bool,
    /// Whether the request has `If-None-Match: *`.
    only_creates: bool,
    items: Arc<Vec<Item>>,
    is_large: bool,
    digest: [u8; 32],
    failures: Option<Failures>,
}

/// Handles `GET`.
pub(crate) async fn export(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    let role = request.query()?.get("role").map(|it| Role::parse(it.as_str())).transpose();
    let role = role.map_err(|error| ApiError::invalid("role", error))?;
    role.iter().try_for_each(|it| check_viewer(app, request, it))?;
    let view = app.view(request, request.consistency()?).await?;
    let is_restore_open = view.state.is_restore_open();
    let (authorizer, principal) = (app.config.authorizer.clone(), request.principal.clone());
    let exported = run_blocking(move || {
        let viewer = Viewer::new(&authorizer, principal.as_ref());
        file::export::export(&view.state, &|it| {
            (role.is_none() || it.reservation_role() == role.as_ref()) && viewer.can_view(it)
        })
    });
    let mut file = exported.await;
    if let Some(id) = request.query()?.get("id") {
        // A reservation stays whole, because its amounts depend on which volumes it lists.
        file.volumes.retain(|it| it.id == *id);
        file.reservations.retain(|it| it.volumes.iter().flatten().any(|volume| volume.id == *id));
    }
    let mut response = respond::json(request, &file)?;
    staleness::mark_restore(is_restore_open, &mut response);
    Ok(response)
}

/// Handles `POST`.
pub(crate) async fn call(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let allows_data_loss = request.flag("allow_data_loss")?;
    let body = request.bytes().await?;
    let (request, is_large) = (&*request, body.len() > INLINE_BYTES_MAX);
    let mut roles = app.config.authorizer.roles(request.principal.as_ref());
    let role = roles.pop().filter(|_| roles.is_empty());
    let parse = move || -> Result<(Vec<Item>, [u8; 32]), ApiError> {
        let text = std::str::from_utf8(&body)
            .map_err(|_| ApiError::bad_request("The file is not UTF-8"))?;
        let items = file::desired::parse_for(text, role.as_ref())
            .map_err(|it| ApiError::bad_request(it.to_string()))?;
        Ok((items, Sha256::digest(&body).into()))
    };
    let (items, digest) = if is_large {
        // A syntax tree is many times larger than its file, so only one is built at a time.
        let turn = Arc::clone(&app.catalog).lock_owned().await;
        run_blocking(move || (parse(), turn).0).await?
    } else {
        parse()?
    };
    app.check_level(level::DESIRED_STATE)?;
    let items = Arc::new(items);
    // Items have no entity tags, so no other value can match.
    let mut conditions = request.headers().get_all(IF_NONE_MATCH).iter();
    let only_creates = conditions.any(|it| it.as_bytes().trim_ascii() == b"*");
    let mut call = Call {
        app,
        request,
        options,
        allows_data_loss,
        only_creates,
        items,
        is_large,
        digest,
        failures: None,
    };
    let mut outcome = Outcome::default();
    let failure = call.execute(&mut outcome).await.err();
    let mode = AuditMode::of(&call.options);
    app.audit_buffer.record_operations(request, mode, APPLY, &outcome.planned, failure.as_ref());
    if let Some(failure) = failure {
        return outcome.into_error(failure, ErrorFormat::of(request.headers()));
    }
    if let (RunMode::Real, Wait::Checkpointed { timeout }) =
        (call.options.run_mode, call.options.wait)
    {
        call.wait(&mut outcome, timeout).await?;
    }
    respond::json(request, &outcome.into_result(call.options.run_mode))
}

fn check_viewer(app: &App, request: &ApiRequest, role: &Role) -> Result<(), ApiError> {
    if app.viewer(request).can_view_role(role.as_str()) {
        return Ok(());
    }
    Err(Forbidden::of(request.principal.as_ref(), "view", &format!("role '{role}'")).into())
}

impl Call<'_> {
    async fn execute(&self, outcome: &mut Outcome) -> Result<(), ApiError> {
        // Even a plan without operations tells what the role has.
        for Item { name, .. } in self.items.iter() {
            let denied = check_viewer(self.app, self.request, &name.role).err();
            outcome.refusals.extend(denied.map(|it| (name.clone(), it)));
        }
        outcome.check_refusals()?;
        // Every later state is recent enough, so no caller waits for a read barrier in its turn.
        self.app.view(self.request, Consistency::Linearizable).await?;
        let mut wasted = 0;
        while wasted < PLANS_MAX {
            let applied = outcome.item_count();
            match self.attempt(outcome).await {
                Err(ApiError::Rejected(it)) if it.rejection == Rejection::PlanOutdated => {}
                result => return result,
            }
            wasted += usize::from(outcome.item_count() == applied);
        }
        let reason = "other writes keep changing the resources of this file";
        Err(ApiError::Overloaded { reason, retry_after: Duration::from_secs(1) })
    }

    async fn attempt(&self, outcome: &mut Outcome) -> Result<(), ApiError> {
        let turn = Arc::clone(&self.app.catalog).lock_owned().await;
        let view = self.app.view(self.request, Consistency::Stale).await?;
        let stored = self.stored(&view)?;
        let (turn, plan) = self.plan(turn, view, stored.clone()).await;
        if let Some(report) = stored {
            // The results of a further plan replace those of the first.
            let changed =
                plan.items.iter().filter(|it| self.failures.is_some() && it.has_changes());
            outcome.add_batch(report, &Vec::from_iter(changed));
            outcome.is_repeat = true;
        } else {
            self.failures.iter().try_for_each(|it| it.check(&plan, outcome))?;
            let is_real = self.options.run_mode == RunMode::Real;
            let turn = (is_real && plan.items.iter().any(ItemPlan::has_changes)).then_some(turn);
            self.admit(&plan, outcome).await?;
            self.check_only_creates(&plan, outcome)?;
            // A key is stored even without changes, or a late repeat could undo a newer file.
            if turn.is_some() || is_real && self.options.key.is_some() {
                self.commit(turn, &plan, outcome).await?;
            }
        }
        outcome.complete(plan);
        Ok(())
    }

    /// Returns the result that the call's key already has.
    fn stored(&self, view: &View) -> Result<Option<Report>, ApiError> {
        let (Some(key), RunMode::Real) = (&self.options.key, self.options.run_mode) else {
            return Ok(None);
        };
        let entry = view.state.keys().get(self.request.principal.clone(), key.clone(), view.now);
        let Some(entry) = entry else { return Ok(None) };
        match &entry.response {
            state::Response::Declared(it) if entry.digest == self.digest => {
                Ok(Some(Report::clone(it)))
            }
            _ => Err(self.rejected(Rejection::KeyReused { key: key.clone(), index: entry.index })),
        }
    }

    async fn plan(&self, mut turn: Turn, view: View, stored: Option<Report>) -> (Turn, FilePlan) {
        let (items, allows_data_loss) = (Arc::clone(&self.items), self.allows_data_loss);
        let authorizer = self.app.config.authorizer.clone();
        let (principal, failures) = (self.request.principal.clone(), self.failures.clone());
        let job = move || {
            let viewer = Viewer::new(&authorizer, principal.as_ref());
            let context = Context {
                principal: principal.as_ref(),
                allows_data_loss,
                can_view: &|resource| viewer.can_view(resource),
                is_connected: &|agent_id| view.is_connected(agent_id),
                used_bytes: &|agent_id, volume| {
                    Some(view.usage.get(agent_id)?.volumes.get(&volume_name(volume)?)?.bytes)
                },
                disks: &|agent| {
                    let mut disks = view.disks(agent);
                    if let Some(failures) = &failures {
                        failures.mark(&agent.id, &mut disks);
                    }
                    disks
                },
            };

            let plan = match stored {
                Some(report) => turn.repeat(&view.state, &items, context, &report.items),
                None => turn.plan(&view.state, &items, context),
            };
            (turn, plan)
        };
        if self.is_large { run_blocking(job).await } else { job() }
    }

    /// Collects the refusals of the planner and of admission, and fails with the first.
    async fn admit(&self, plan: &FilePlan, outcome: &mut Outcome) -> Result<(), ApiError> {
        outcome.planned = plan.items.iter().flat_map(|it| &it.operations).cloned().collect();
        for (item, refusal) in &plan.refusals {
            let error = self.error(item, refusal.clone()).await;
            outcome.refusals.push((item.clone(), error));
        }
        for item in &plan.items {
            if self.is_large {
                tokio::task::yield_now().await;
            }
            match self.admit_item(item).await {
                Err(error) if error.status().is_client_error() => {
                    outcome.refusals.push((self.items[item.position].name.clone(), error));
                }
                result => result?,
            }
        }
        outcome.check_refusals()
    }

    /// Refuses the items that exist, except those that an earlier plan of this call has created.
    fn check_only_creates(&self, plan: &FilePlan, outcome: &mut Outcome) -> Result<(), ApiError> {
        let others = plan.items.iter().filter(|it| self.only_creates && !outcome.has(it.position));
        let reports = others.flat_map(|it| &it.reports);
        let existing = reports.filter(|it| it.change != ItemChange::Created).filter_map(|it| {
            let (name, agent_id) = (&it.name, it.agent_id.as_ref()?);
            let error = ApiError::Refused {
                status: StatusCode::PRECONDITION_FAILED,
                reason: ErrorReason::AlreadyExists,
                text: capitalize(&format!("{name} exists on agent {agent_id}")),
                hint: "To accept or change existing items, remove the header If-None-Match",
                agent_id: Some(agent_id.clone()),
            };
            Some((name.clone(), error))
        });
        let existing = Vec::from_iter(existing);
        outcome.refusals.extend(existing);
        outcome.check_refusals()
    }

    async fn admit_item(&self, item: &ItemPlan) -> Result<(), ApiError> {
        if !item.has_changes() {
            return Ok(());
        }
        let Plan { operations, declaration } = Plan::join(0, [item]);
        if operations.len() > TRANSACTION_OPERATIONS_MAX {
            let (name, count) = (&self.items[item.position].name, operations.len());
            return Err(ApiError::OverLimit(format!(
                "The {name} needs {count} operations; the limit for one item is \
                 {TRANSACTION_OPERATIONS_MAX}. Apply it with a part of its volumes first"
            )));
        }
        execute::admit_declaration(self.app, self.request, &operations, &declaration).await?;
        for (agent_id, volume, _) in &declaration.safeguards {
            let destroy = (agent_id.clone(), Operation::Destroy { volumes: vec![volume.clone()] });
            admission::operation(self.app, self.request, RunMode::Real, &destroy).await?;
        }
        let (authorizer, caller) = (&self.app.config.authorizer, self.request.principal.as_ref());
        for loss in &item.confirmed_losses {
            let destroy = Operation::Destroy { volumes: vec![loss.volume.clone()] };
            authorizer.operation(caller, &destroy, |it| Some(it.creator().cloned()))?;
        }
        Ok(())
    }

    async fn commit(
        &self,
        mut turn: Option<Turn>,
        plan: &FilePlan,
        outcome: &mut Outcome,
    ) -> Result<(), ApiError> {
        let (app, request, batches) = (self.app, self.request, plan.batches());
        for (number, batch) in batches.iter().enumerate() {
            // Each batch raises the generation by one, so any other declaration outdates the rest.
            let Plan { operations, mut declaration } =
                Plan::join(plan.generation + number as u64, batch.iter().copied());
            declaration.file = self.digest;
            if let Some(results) = plan.results_to_store(app.handle.level()) {
                declaration.report.items = results;
            }
            if batches.len() > 1 {
                let agents: BTreeSet<AgentId> = operations.iter().map(|it| it.0.clone()).collect();
                for agent_id in &agents {
                    self.wait_for_backlog(agent_id, &mut turn).await?;
                }
            }
            // The ACLs and the room on the masters' disks can change between batches.
            execute::admit_declaration(app, request, &operations, &declaration).await?;
            let key = self.options.key.clone().filter(|_| number + 1 == batches.len());
            let expected = declaration.report.items.clone();
            outcome.planned.clone_from(&operations);
            let mutation = Mutation::Declare(operations, Box::new(declaration));
            let proposed = Request::new(request.caller(key), mutation);
            let response =
                execute::call_leader(app, request, || app.handle.execute(proposed.clone()));
            match response.await? {
                state::Response::Declared(report) if report.items == expected => {
                    outcome.planned.iter().for_each(|(_, done)| app.counters.accepted(done));
                    outcome.add_batch(*report, batch);
                }
                // Another call with this key came first. The next attempt finds its result.
                state::Response::Declared(_) => return Err(self.rejected(Rejection::PlanOutdated)),
                other => {
                    return Err(ApiError::Internal(format!("not a response to a plan: {other}")));
                }
            }
        }
        Ok(())
    }

    /// Waits while an agent has too many unconfirmed orders, as long as their number falls.
    async fn wait_for_backlog(
        &self,
        agent_id: &AgentId,
        turn: &mut Option<Turn>,
    ) -> Result<(), ApiError> {
        let mut earlier = usize::MAX;
        loop {
            let view = self.app.view(self.request, Consistency::Stale).await?;
            let Some(agent) = view.state.agent(agent_id) else { return Ok(()) };
            let count = agent.pending.len();
            let last =
                agent.pending.values().filter(|it| !it.is_settled() && !it.is_launch()).last();
            let Some(last) = last.filter(|_| count > BACKLOG_MAX) else { return Ok(()) };
            if count >= earlier {
                return Err(ApiError::Refused {
                    status: StatusCode::CONFLICT,
                    reason: ErrorReason::Busy,
                    text: format!("Agent {agent_id} has yet to confirm {count} operations"),
                    hint: "Apply the file again when the agent has caught up",
                    agent_id: Some(agent_id.clone()),
                });
            }
            earlier = count;
            // A slow agent must not delay the files of other callers.
            *turn = None;
            // The next count decides, whatever ends this wait.
            let _ = self.app.handle.wait_for_operation(&last.operation_id, BACKLOG_WAIT).await;
        }
    }

    fn rejected(&self, rejection: Rejection) -> ApiError {
        ApiError::Rejected(Box::new(RejectionError::new(rejection, &self.app.viewer(self.request))))
    }

    async fn error(&self, item: &ItemName, refusal: Refusal) -> ApiError {
        let (text, hint) = (capitalize(&format!("{item} {refusal}")), refusal.hint());
        match refusal {
            Refusal::Rejected(operation, rejection) => {
                let rejected = execute::redact(self.app, self.request, *rejection).await;
                ApiError::Rejected(Box::new(RejectionError { operation, ..rejected }))
            }
            Refusal::Hidden => ApiError::Forbidden(text),
            _ => {
                let (reason, agent_id) = reason::of(refusal);
                ApiError::Refused { status: StatusCode::CONFLICT, reason, text, hint, agent_id }
            }
        }
    }
}
