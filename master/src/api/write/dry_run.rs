//! Responses to `?dry_run=true`: the changes that a call would make, or every check that fails.
//! Nothing is written to the log.

use std::collections::BTreeMap;

use axum::response::Response;
use resources::resource::Resource;
use resources::types::id::AgentId;
use schema::{CheckFailure, DryRun, ResourceChange};
use serde::Serialize;
use serde_json::json;

use super::admin;
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::render::typed;
use crate::api::request::ApiRequest;
use crate::api::request::error::{ApiError, RejectionError};
use crate::auth::Viewer;
use crate::leader::{Consistency, Mutation, ReadFailure, Request};
use crate::state::State;
use crate::state::cluster::rules::Rule;
use crate::state::codec::encoded_bytes;
use crate::state::command::CommandKind;
use crate::state::command::audit::AuditDiff;
use crate::state::operations::dry_run::{AgentChange, FailedCheck};

/// The list of failing checks ends after this many bytes. Each check may quote a long list of the
/// agent's ports, so the size of the request does not bound it.
const FAILING_BYTES_MAX: u64 = 4 << 20;

/// Asks the leader for the outcome that a request would have.
pub(crate) async fn answer(
    app: &App,
    request: &ApiRequest,
    proposed: &Request,
) -> Result<Response, ApiError> {
    app.handle.preview_space(|| proposed.kind.clone())?;
    let outcome = app.handle.dry_run(proposed).await.map_err(|failure| match failure {
        ReadFailure::NotLeader => app.not_leader_error(request),
        ReadFailure::NoLeader => ApiError::NoLeader,
        ReadFailure::Quarantined => ApiError::Quarantined,
    })?;
    let viewer = app.viewer(request);
    let (mut failed, mut failing, mut bytes) = (outcome.failing.into_iter(), Vec::new(), 0);
    while bytes < FAILING_BYTES_MAX
        && let Some(next) = failed.next()
    {
        let next = check_failure(next, proposed, &viewer);
        bytes += encoded_bytes(&CheckFailure::from(&next));
        failing.push(next);
    }
    let changes = outcome.changes.iter().map(|it| resource_change(it, &viewer)).collect();
    let failing_omitted = Some(failed.len()).filter(|count| *count > 0);
    let answer = DryRun { failing_omitted, ..result(changes, &failing) };
    match &proposed.kind {
        Mutation::SetRule(rule) if may_view_rule(&viewer, rule) => {
            // A stale read suffices: the dry run has passed a read barrier.
            let view = app.view(request, Consistency::Stale).await?;
            let amendment = view.state.dry_run_rule(rule);
            with_reasons(request, &with_diff(answer, amendment), &failing)
        }
        _ => with_reasons(request, &answer, &failing),
    }
}

/// Returns whether the caller may view the values that a rule would replace.
fn may_view_rule(viewer: &Viewer<'_>, rule: &Rule) -> bool {
    match rule {
        Rule::Quota(update) => {
            update.configs.iter().all(|it| viewer.can_view_quota(it.role.as_str()))
        }
        Rule::Weights(update) => {
            update.weights.keys().all(|role| viewer.can_view_role(role.as_str()))
        }
        Rule::Guard(update) => viewer.can_view_role(update.role.as_str()),
        Rule::Principal(_) | Rule::Team(_) => true,
        Rule::Maintenance(_) => viewer.can_view_maintenance(),
        Rule::Acls(_) | Rule::Settings(_) => viewer.can_view_flags(),
    }
}

/// Builds the response for a call that changes no resources.
pub(crate) fn verdict(
    request: &ApiRequest,
    error: Option<&ApiError>,
) -> Result<Response, ApiError> {
    let failing = error.map(std::slice::from_ref).unwrap_or_default();
    with_reasons(request, &result(Vec::new(), failing), failing)
}

/// Responds with a reason in each element of `failing`. The released `CheckFailure` cannot get
/// another field.
pub(crate) fn with_reasons(
    request: &ApiRequest,
    answer: &impl Serialize,
    failing: &[ApiError],
) -> Result<Response, ApiError> {
    if failing.is_empty() {
        return respond::json(request, answer);
    }
    let mut answer = json!(answer);
    for (check, failure) in answer["failing"].as_array_mut().into_iter().flatten().zip(failing) {
        check["reason"] = json!(failure.reason());
    }
    respond::json(request, &answer)
}

fn result(changes: Vec<ResourceChange>, failing: &[ApiError]) -> DryRun {
    let would_be_accepted = failing.is_empty();
    let failing = failing.iter().map(CheckFailure::from).collect();
    DryRun { dry_run: true, would_be_accepted, changes, failing, ..DryRun::default() }
}

fn with_diff(answer: DryRun, diff: AuditDiff) -> DryRun {
    let [before, after] =
        [diff.before, diff.after].map(|it| Some(it.iter().map(ToString::to_string).collect()));
    DryRun { before, after, ..answer }
}

/// Dry-runs a command on one agent or framework.
pub(crate) fn command(
    app: &App,
    request: &ApiRequest,
    state: &State,
    if_versions: &BTreeMap<AgentId, u64>,
    kind: &CommandKind,
) -> Result<Response, ApiError> {
    let viewer = app.viewer(request);
    let ((change, amendment), failing) = match state.dry_run_command(if_versions, kind) {
        Ok(changed) => (changed, Vec::new()),
        Err(rejection) => {
            let rejected = ApiError::Rejected(Box::new(RejectionError::new(rejection, &viewer)));
            (Default::default(), vec![admin::to_mesos_error(kind, rejected)])
        }
    };
    let tasks = match kind {
        CommandKind::MarkGone { agent_id } | CommandKind::Drain { agent_id, .. } => {
            state.agent(agent_id).map_or(0, |agent| agent.tasks.len())
        }
        CommandKind::RemoveFramework { framework_id, .. } => {
            state.framework(framework_id).map_or(0, |framework| framework.tasks.len())
        }
        _ => 0,
    };
    let changes = change.iter().map(|change| resource_change(change, &viewer)).collect();
    let answer = DryRun { tasks: Some(tasks), ..result(changes, &failing) };
    with_reasons(request, &with_diff(answer, amendment), &failing)
}

fn resource_change(change: &AgentChange, viewer: &Viewer<'_>) -> ResourceChange {
    let forms = |resources: &[Resource]| {
        resources.iter().filter(|resource| viewer.can_view(resource)).map(typed::resource).collect()
    };
    ResourceChange {
        agent_id: change.agent_id.to_string(),
        resource_version: change.resource_version,
        removed: forms(&change.removed),
        added: forms(&change.added),
    }
}

fn check_failure(failed: FailedCheck, proposed: &Request, viewer: &Viewer<'_>) -> ApiError {
    let mut rejected = RejectionError::new(failed.rejection, viewer);
    // For a single operation, the invalid element's index is parsed from the reason instead.
    rejected.index = match proposed.kind {
        Mutation::Operate(..) | Mutation::SetRule(_) | Mutation::Admin(_) => None,
        Mutation::Transact(_) | Mutation::Declare(..) => failed.position,
    };
    match &proposed.kind {
        Mutation::Operate(_, operation) => rejected.name_operation([operation]),
        Mutation::Transact(members) | Mutation::Declare(members, _) => {
            rejected.name_operation(members.iter().map(|it| &it.1))
        }
        Mutation::SetRule(_) | Mutation::Admin(_) => {}
    }
    ApiError::Rejected(Box::new(rejected))
}

impl From<&ApiError> for CheckFailure {
    fn from(failure: &ApiError) -> Self {
        Self { status: failure.status().as_u16(), report: failure.to_body() }
    }
}
