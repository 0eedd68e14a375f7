//! Responses to `?dry_run=true`: the changes that a call would make, or every check that fails.
//! Nothing is written to the log.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use axum::response::Response;
use resources::format::wire::ResourceForm;
use resources::resource::Resource;
use resources::types::id::AgentId;
use serde::Serialize;

use super::admin;
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::render::unversioned;
use crate::api::request::ApiRequest;
use crate::api::request::error::{ApiError, ErrorBody, RejectionError};
use crate::auth::Viewer;
use crate::leader::{Consistency, Mutation, ReadFailure, Request};
use crate::state::State;
use crate::state::cluster::rules::Rule;
use crate::state::codec::encoded_bytes;
use crate::state::command::CommandKind;
use crate::state::command::audit_diff::AuditDiff;
use crate::state::operations::dry_run::{AgentChange, FailedCheck};

/// The list of failing checks ends after this many bytes. Each check may quote a long list of the
/// agent's ports, so the size of the request does not bound it.
const FAILING_BYTES_MAX: u64 = 4 << 20;

/// The response body. At most one of `changes` and `failing` is non-empty.
#[derive(Serialize)]
struct DryRunResponse {
    dry_run: bool,
    would_be_accepted: bool,
    changes: Vec<Change>,
    failing: Vec<CheckFailure>,
    /// The number of further failing checks that did not fit.
    #[serde(skip_serializing_if = "Option::is_none")]
    failing_omitted: Option<NonZeroUsize>,
}

/// The resources that an agent would lose and gain.
#[derive(Serialize)]
struct Change {
    agent_id: String,
    /// The current version, for use in `If-Match`.
    resource_version: u64,
    removed: Vec<ResourceForm>,
    added: Vec<ResourceForm>,
}

/// The response for a command on a whole agent or framework.
#[derive(Serialize)]
struct CommandResponse {
    #[serde(flatten)]
    answer: DryRunResponse,
    #[serde(flatten)]
    amendment: AuditDiff,
    /// The number of tasks that would end.
    tasks: usize,
}

/// The response for a rule, with its values before and after.
#[derive(Serialize)]
struct RuleResponse {
    #[serde(flatten)]
    answer: DryRunResponse,
    #[serde(flatten)]
    amendment: AuditDiff,
}

/// A failing check, as the error that the real call could return.
#[derive(Serialize)]
struct CheckFailure {
    status: u16,
    #[serde(flatten)]
    report: ErrorBody,
}

/// Asks the leader for the outcome that a request would have.
pub(crate) async fn answer(
    app: &App,
    request: &ApiRequest,
    proposed: &Request,
) -> Result<Response, ApiError> {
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
        let next = CheckFailure::of(next, proposed, &viewer);
        bytes += encoded_bytes(&next);
        failing.push(next);
    }
    let answer = DryRunResponse {
        dry_run: true,
        would_be_accepted: failing.is_empty(),
        changes: outcome.changes.iter().map(|change| Change::of(change, &viewer)).collect(),
        failing,
        failing_omitted: NonZeroUsize::new(failed.len()),
    };
    match &proposed.kind {
        Mutation::SetRule(rule) if may_view_rule(&viewer, rule) => {
            // A stale read suffices: the dry run has passed a read barrier.
            let view = app.view(request, Consistency::Stale).await?;
            let amendment = view.state.dry_run_rule(rule);
            respond::json(request, &RuleResponse { answer, amendment })
        }
        _ => respond::json(request, &answer),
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
        Rule::Maintenance(_) => viewer.can_view_maintenance(),
        Rule::Acls(_) => viewer.can_view_flags(),
    }
}

/// Builds the response for a call that changes no resources.
pub(crate) fn verdict(
    request: &ApiRequest,
    error: Option<&ApiError>,
) -> Result<Response, ApiError> {
    let answer = DryRunResponse {
        dry_run: true,
        would_be_accepted: error.is_none(),
        changes: Vec::new(),
        failing: error.into_iter().map(CheckFailure::from).collect(),
        failing_omitted: None,
    };
    respond::json(request, &answer)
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
            (Default::default(), vec![CheckFailure::from(&admin::to_mesos_error(kind, rejected))])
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
    let changes = change.iter().map(|change| Change::of(change, &viewer)).collect();
    let answer = DryRunResponse {
        dry_run: true,
        would_be_accepted: failing.is_empty(),
        changes,
        failing,
        failing_omitted: None,
    };
    respond::json(request, &CommandResponse { answer, amendment, tasks })
}

impl Change {
    fn of(change: &AgentChange, viewer: &Viewer<'_>) -> Self {
        let forms = |resources: &[Resource]| {
            resources
                .iter()
                .filter(|resource| viewer.can_view(resource))
                .map(unversioned::to_form)
                .collect()
        };
        Self {
            agent_id: change.agent_id.to_string(),
            resource_version: change.resource_version,
            removed: forms(&change.removed),
            added: forms(&change.added),
        }
    }
}

impl CheckFailure {
    fn of(failed: FailedCheck, proposed: &Request, viewer: &Viewer<'_>) -> Self {
        let mut rejected = RejectionError::new(failed.rejection, viewer);
        // For a single operation, the invalid element's index is parsed from the reason instead.
        rejected.index = match proposed.kind {
            Mutation::Operate(..) | Mutation::SetRule(_) | Mutation::Admin(_) => None,
            Mutation::Transact(_) => failed.position,
        };
        match &proposed.kind {
            Mutation::Operate(_, operation) => rejected.name_operation([operation]),
            Mutation::Transact(members) => rejected.name_operation(members.iter().map(|it| &it.1)),
            Mutation::SetRule(_) | Mutation::Admin(_) => {}
        }
        Self::from(&ApiError::Rejected(Box::new(rejected)))
    }
}

impl From<&ApiError> for CheckFailure {
    fn from(failure: &ApiError) -> Self {
        Self { status: failure.status().as_u16(), report: failure.to_body() }
    }
}
