//! `/api/v1/agents`: agents with their sequence numbers.

use axum::response::Response;
use resources::cluster::attribute::AttributeValue;
use resources::resource::Resource;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;
use schema::filters::{self, GONE};
use schema::{AgentActivation, AgentPresence, Drain, WithAbsence, WithAttributes};

use super::reconcile;
use crate::advice::faults::absences;
use crate::api::app::App;
use crate::api::render::respond::json;
use crate::api::render::selection::Selection;
use crate::api::render::{typed, unversioned};
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, staleness};
use crate::auth::Viewer;
use crate::leader::{AgentView, Consistency, View};
use crate::state::agents::Agent;
use crate::state::agents::activation::Activation;
use crate::state::agents::gone::GoneAgent;
use crate::state::agents::presence::Presence;

type Entry = WithAttributes<WithAbsence<schema::Agent>>;

/// Lists all known agents, connected or not, or with `?gone=true` those marked gone.
pub(crate) fn agents(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    let viewer = app.viewer(request);
    if request.flag(GONE)? {
        let mut selection = Selection::of(request, filters::GONE_AGENTS)?;
        selection.take(GONE);
        let sort_key = |gone: &GoneAgent| [format!("{:020}", gone.number), String::new()];
        let gone = view.state.gone_agents().map(|gone| (sort_key(gone), gone_entry(&viewer, gone)));
        return selection.respond(request, gone);
    }
    let mut selection = Selection::of(request, filters::AGENTS)?;
    selection.take(GONE);
    let sort_key = |agent: &Agent| [agent.id.to_string(), String::new()];
    let entries =
        view.state.agents().map(|it| (sort_key(it), with_absence(app, &viewer, view, it)));
    selection.respond(request, entries)
}

fn with_absence(app: &App, viewer: &Viewer<'_>, view: &View, agent: &Agent) -> Entry {
    let entry = entry(viewer, agent, view.is_connected(&agent.id), view.now);
    with_attributes(app, WithAbsence::new(entry, absences::render(view, agent)), agent)
}

fn with_attributes(app: &App, entry: WithAbsence<schema::Agent>, agent: &Agent) -> Entry {
    let attributes = agent.info.attributes.iter().map(|attribute| {
        let value = match &attribute.value {
            AttributeValue::Scalar(scalar) => scalar.to_f64().to_string(),
            AttributeValue::Ranges(ranges) => ranges.to_string(),
            AttributeValue::Text(text) => text.clone(),
        };
        (attribute.name.as_str().to_owned(), value)
    });
    let mut entry = WithAttributes::new(entry, attributes.collect());
    entry.release = app.releases.of(&agent.checkpoint_id).filter(|_| entry.connected);
    entry
}

/// Returns whether the agent may have an absence, which only a full view can tell.
pub(super) fn may_be_absent(read: &AgentView) -> bool {
    let is_in_use = |it: &Agent| it.presence.is_present() && it.activation.is_active();
    read.agent.as_deref().is_some_and(|it| !read.is_connected || read.is_silent || !is_in_use(it))
}

fn entry(viewer: &Viewer<'_>, agent: &Agent, is_connected: bool, now: Timestamp) -> schema::Agent {
    let forms = |resources: &mut dyn Iterator<Item = &Resource>| {
        resources.filter(|resource| viewer.can_view(resource)).map(typed::resource).collect()
    };
    schema::Agent {
        id: agent.id.to_string(),
        checkpoint_id: agent.checkpoint_id.to_string(),
        principal: agent.principal.as_ref().map(ToString::to_string),
        hostname: agent.info.hostname.clone(),
        address: unversioned::authority(&agent.info.host, agent.info.port),
        version: agent.info.version.clone(),
        status: agent.status.to_string(),
        connected: is_connected,
        presence: presence(agent),
        unreachable_in: agent.presence.away().map(|away| away.deadline.since(now).as_secs_f64()),
        absent_since: match agent.presence {
            Presence::Present | Presence::Away(_) => None,
            Presence::Unreachable { since: at } | Presence::Unregistered { at } => {
                Some(unversioned::seconds(at))
            }
        },
        activation: activation(agent),
        drain: agent.activation.drain().map(|drain| Drain {
            since: unversioned::seconds(drain.since),
            max_grace_secs: drain.max_grace.map(|grace| grace.as_secs_f64()),
            mark_gone: drain.mark_gone,
        }),
        tasks: agent.tasks.len(),
        resource_version: agent.resource_version,
        confirmed_seq: agent.confirmed_seq.0,
        last_seq: agent.last_issued().0,
        pending: agent.pending.len(),
        unavailable: forms(&mut agent.unavailable.iter()),
        total: forms(&mut agent.total.iter()),
        discrepancy: reconcile::discrepancy(agent, viewer),
    }
}

/// Returns the API name of an agent's presence.
pub(crate) const fn presence(agent: &Agent) -> AgentPresence {
    match agent.presence {
        Presence::Present => AgentPresence::Here,
        Presence::Away(_) => AgentPresence::Away,
        Presence::Unreachable { .. } => AgentPresence::Unreachable,
        Presence::Unregistered { .. } => AgentPresence::Unregistered,
    }
}

/// Returns the API name of an agent's activation state.
pub(crate) const fn activation(agent: &Agent) -> AgentActivation {
    match agent.activation {
        Activation::Active => AgentActivation::Active,
        Activation::Deactivated => AgentActivation::Deactivated,
        Activation::Draining(_) => AgentActivation::Draining,
        Activation::Drained(_) => AgentActivation::Drained,
    }
}

/// Returns one agent. This is the most frequent read, so it avoids a snapshot of the state while
/// the agent serves.
pub(crate) async fn agent(
    app: &App,
    request: &ApiRequest,
    consistency: Consistency,
    id: &str,
) -> Result<Response, ApiError> {
    let unknown = || {
        ApiError::missing(
            schema::ErrorReason::AgentNotFound,
            format!("No agent found with ID '{id}'"),
        )
    };
    let Ok(agent_id) = AgentId::parse(id) else { return Err(unknown()) };
    let read = app.read_with_retry(request, || app.handle.agent(&agent_id, consistency)).await?;
    let (applied, entry) = if may_be_absent(&read) {
        let view = app.view(request, consistency).await?;
        let agent = view.state.agent(&agent_id).ok_or_else(unknown)?;
        (view.applied, with_absence(app, &app.viewer(request), &view, agent))
    } else {
        let agent = read.agent.ok_or_else(unknown)?;
        let entry = entry(&app.viewer(request), &agent, read.is_connected, read.now);
        (read.applied, with_attributes(app, WithAbsence::new(entry, None), &agent))
    };
    let mut response = json(request, &entry)?;
    staleness::add_headers(&app.handle, consistency, applied, &mut response);
    Ok(response)
}

fn gone_entry(viewer: &Viewer<'_>, gone: &GoneAgent) -> schema::GoneAgent {
    schema::GoneAgent {
        id: gone.agent_id.to_string(),
        checkpoint_id: gone.checkpoint_id.to_string(),
        hostname: gone.info.hostname.clone(),
        address: unversioned::authority(&gone.info.host, gone.info.port),
        presence: AgentPresence::Gone,
        absent_since: unversioned::seconds(gone.at),
        held: gone
            .resources
            .iter()
            .filter(|resource| viewer.can_view(resource))
            .map(typed::resource)
            .collect(),
    }
}
