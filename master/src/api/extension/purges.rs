//! `/api/v1/purges`: starts, previews, lists and cancels purges. The state machine decides which
//! resources a purge releases.

use std::collections::BTreeMap;

use axum::response::Response;
use http::StatusCode;
use resources::format::wire::ResourceForm;
use resources::operation::Operation;
use resources::operation::validate::LABELS_MAX;
use resources::resource::{Label, Resource};
use resources::types::id::{AgentId, FrameworkId, Principal};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::api::App;
use crate::api::operator::agent_commands;
use crate::api::render::unversioned;
use crate::api::request::Incoming;
use crate::api::request::error::Failure;
use crate::api::request::options::{Earnest, Options};
use crate::api::request::selection::{Selection, too_many_labels};
use crate::api::unversioned::read;
use crate::api::write::rules;
use crate::auth::{Action, Forbidden, Viewer};
use crate::leader::{Consistency, Granted};
use crate::state::reservations::ownership::purges::{Purge, PurgeId, Scope};
use crate::state::{Agent, CommandKind, Standing, State};

/// The body of a purge request: exactly one scope.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Asked {
    Role(String),
    FrameworkId(FrameworkId),
    Labels(Vec<AskedLabel>),
}

/// A label selector. Unknown fields are rejected, since a misspelt `value` would widen the scope.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AskedLabel {
    key: String,
    value: Option<String>,
}

/// The current status of a purge.
#[derive(Serialize)]
struct Entry<'a> {
    purge_id: PurgeId,
    scope: String,
    /// `RUNNING`, `FINISHED` or `CANCELLED`.
    state: &'static str,
    principal: Option<&'a Principal>,
    /// Wall time in seconds.
    started_at: f64,
    destroyed: u64,
    unreserved: u64,
    kept: u64,
    /// The agents on which the purge is unfinished.
    agents: Vec<&'a AgentId>,
    /// The resources for which no order has been issued yet.
    objects: Vec<Object<'a>>,
}

/// A volume or a reserved resource, and what a purge does with it.
#[derive(Serialize)]
struct Object<'a> {
    agent_id: &'a AgentId,
    /// `destroy`, `unreserve` or `keep`.
    action: &'static str,
    /// The reason why the resource is kept or the action is delayed.
    reason: Option<String>,
    resource: ResourceForm,
}

/// Handles `POST /api/v1/purges`. Returns 202 with the purge id once it is committed and applied.
pub(crate) async fn start(app: &App, incoming: &mut Incoming) -> Result<Response, Failure> {
    let options = Options::of_cluster(incoming)?;
    let scope = scope(&incoming.bytes().await?)?;
    let kind = CommandKind::Purge { scope: scope.clone() };
    incoming.asks_for(&kind);
    permitted(app, incoming)?;
    let state = app.view(incoming, Consistency::Linearizable).await?.state;
    let within =
        || state.agents().flat_map(|agent| agent.within(&scope).map(move |it| (agent, it)));
    if !within().all(|(agent, resource)| may_take(app, incoming, (agent, &scope), resource)) {
        let all = format!("all resources of {scope}");
        return Err(Forbidden::of(incoming.principal.as_ref(), "purge", &all).into());
    }
    if options.earnest == Earnest::DryRun {
        let objects: Vec<Object<'_>> = within().map(|(agent, it)| Object::of(agent, it)).collect();
        return read::json(incoming, &json!({"dry_run": true, "objects": objects}));
    }
    let Granted::Purge(id) = agent_commands::cluster(app, incoming, options, kind).await? else {
        unreachable!("a purge command replies with a purge id");
    };
    let mut response = read::json(incoming, &json!({"purge_id": id}))?;
    *response.status_mut() = StatusCode::ACCEPTED;
    Ok(response)
}

/// Handles `POST /api/v1/purges/{id}/cancel` and returns the resulting status.
pub(crate) async fn cancel(app: &App, incoming: &Incoming, id: &str) -> Result<Response, Failure> {
    let options = Options::of_cluster(incoming)?;
    permitted(app, incoming)?;
    let mut state = app.view(incoming, Consistency::Linearizable).await?.state;
    let kind = CommandKind::CancelPurge { purge_id: find(&state, id)?.id };
    incoming.asks_for(&kind);
    if options.earnest == Earnest::Real {
        agent_commands::cluster(app, incoming, options, kind).await?;
        // A stale read suffices: the leader applies every write before it responds.
        state = app.view(incoming, Consistency::Stale).await?.state;
    }
    show(app, &state, incoming, id)
}

/// GET /api/v1/purges.
pub(crate) fn list(app: &App, state: &State, incoming: &Incoming) -> Result<Response, Failure> {
    permitted(app, incoming)?;
    let selection = Selection::of(incoming, &["purge_id", "scope", "state", "principal"])?;
    let entries = entries(state, state.purges(), &app.viewer(incoming)).into_iter();
    let placed = entries.map(|entry| ([format!("{:020}", entry.purge_id.0), String::new()], entry));
    selection.answer(incoming, placed)
}

/// GET /api/v1/purges/{id}.
pub(crate) fn show(
    app: &App,
    state: &State,
    incoming: &Incoming,
    id: &str,
) -> Result<Response, Failure> {
    permitted(app, incoming)?;
    read::json(incoming, &entries(state, [find(state, id)?], &app.viewer(incoming))[0])
}

fn scope(body: &[u8]) -> Result<Scope, Failure> {
    let asked = serde_json::from_slice(body).map_err(|error| {
        Failure::bad_request(format!("Expecting one of 'role', 'framework_id', 'labels': {error}"))
    })?;
    match asked {
        Asked::Role(name) => rules::owner_role(&name).map(Scope::Role),
        Asked::FrameworkId(id) => Ok(Scope::Framework(id)),
        Asked::Labels(labels) if labels.is_empty() => {
            Err(Failure::bad_request("Expecting a label: without any, everything would be purged"))
        }
        Asked::Labels(labels) if labels.len() > LABELS_MAX => Err(too_many_labels(labels.len())),
        Asked::Labels(labels) => {
            let label =
                |AskedLabel { key, value }| Label { key: key.into(), value: value.map(Into::into) };
            Ok(Scope::Labels(labels.into_iter().map(label).collect()))
        }
    }
}

/// Requires the permission to destroy and unreserve any principal's resources, because the affected
/// set is known only at commit time.
fn permitted(app: &App, incoming: &Incoming) -> Result<(), Forbidden> {
    let principal = incoming.principal.as_ref();
    let may = |action| app.config.authorizer.may(principal, action, None);
    match may(Action::DestroyVolume) && may(Action::UnreserveResources) {
        true => Ok(()),
        false => {
            Err(Forbidden::of(principal, "destroy and unreserve", "resources of any principal"))
        }
    }
}

/// Returns whether the caller may view a resource and the ACLs on its owner allow releasing it.
fn may_take(
    app: &App,
    incoming: &Incoming,
    (agent, scope): (&Agent, &Scope),
    resource: &Resource,
) -> bool {
    let may = |operation| {
        let creator = |volume: &Resource| Some(volume.creator().cloned());
        app.config.authorizer.operation(incoming.principal.as_ref(), &operation, creator).is_ok()
    };
    let is_volume = resource.is_persistent_volume();
    let is_unreserved = !is_volume || agent.is_within(scope, &resource.to_plain_disk());
    app.viewer(incoming).sees(resource)
        && (!is_volume || may(Operation::Destroy { volumes: vec![resource.clone()] }))
        && (!is_unreserved || may(Operation::Unreserve { resources: vec![resource.clone()] }))
}

fn find<'a>(state: &'a State, id: &str) -> Result<&'a Purge, Failure> {
    let purge = id.parse().ok().and_then(|number| state.purge(PurgeId(number)));
    purge.ok_or_else(|| Failure::NotFound("No purge found with specified ID".to_owned()))
}

/// Builds the status of these purges in one pass over the agents.
fn entries<'a>(
    state: &'a State,
    purges: impl IntoIterator<Item = &'a Purge>,
    viewer: &Viewer<'_>,
) -> Vec<Entry<'a>> {
    let mut entries: BTreeMap<PurgeId, Entry<'a>> =
        purges.into_iter().map(|purge| (purge.id, Entry::ended(purge, viewer))).collect();
    for agent in state.agents() {
        for (id, left) in agent.claims() {
            let Some(entry) = entries.get_mut(&id) else { continue };
            entry.state = "RUNNING";
            entry.agents.push(&agent.id);
            let seen = left.iter().filter(|resource| viewer.sees(resource));
            entry.objects.extend(seen.map(|resource| Object::of(agent, resource)));
        }
    }
    entries.into_values().collect()
}

impl<'a> Entry<'a> {
    fn ended(purge: &'a Purge, viewer: &Viewer<'_>) -> Self {
        Self {
            purge_id: purge.id,
            scope: match &purge.scope {
                Scope::Role(role) if !viewer.sees_role(role.as_str()) => "role".to_owned(),
                scope => scope.to_string(),
            },
            state: if purge.is_cancelled { "CANCELLED" } else { "FINISHED" },
            principal: purge.principal.as_ref(),
            started_at: unversioned::seconds(purge.started_at),
            destroyed: purge.destroyed,
            unreserved: purge.unreserved,
            kept: purge.kept,
            agents: Vec::new(),
            objects: Vec::new(),
        }
    }
}

impl<'a> Object<'a> {
    fn of(agent: &'a Agent, resource: &Resource) -> Self {
        let wait = if !agent.presence.is_here() {
            Some("once the agent is back")
        } else if agent.status.standing() != Standing::InStep {
            Some("once the agent is reconciled")
        } else {
            agent.used.counterpart(resource).map(|_| "once its tasks have ended")
        };
        let (action, reason) = match agent.spared(resource) {
            Some(why) => ("keep", Some(why.to_string())),
            None if resource.is_persistent_volume() => ("destroy", wait.map(str::to_owned)),
            None => ("unreserve", wait.map(str::to_owned)),
        };
        Self { agent_id: &agent.id, action, reason, resource: unversioned::form(resource) }
    }
}
