//! `/api/v1/server` and `/api/v1/agents`: this master's Raft status, and agents with their sequence
//! numbers.

use std::time::{SystemTime, UNIX_EPOCH};

use axum::response::Response;
use resources::cluster::attribute::AttributeValue;
use resources::resource::Resource;
use resources::types::id::{AgentId, LogIndex};
use resources::types::time::Timestamp;
use schema::filters::{self, GONE};
use schema::{
    AgentActivation, AgentPresence, Digest, Drain, Leader, Quarantine, RaftRole, Server,
    WithAbsence, WithAttributes,
};

use super::reconcile;
use crate::api::app::App;
use crate::api::render::respond::json;
use crate::api::render::selection::Selection;
use crate::api::render::{absences, typed, unversioned};
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, staleness};
use crate::auth::Viewer;
use crate::leader::{AgentView, Consistency, Leadership, View};
use crate::state::LEVEL;
use crate::state::agents::Agent;
use crate::state::agents::activation::Activation;
use crate::state::agents::gone::GoneAgent;
use crate::state::agents::presence::Presence;

type Entry = WithAttributes<WithAbsence<schema::Agent>>;

/// Returns this master's own status. Never redirected.
pub(crate) fn server(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    json(request, &own_status(app))
}

pub(super) fn own_status(app: &App) -> Server {
    let status = app.handle.status();
    let config = &app.config;
    // Read role and term together: Raft's term changes slightly before the role does.
    let (role, term, leader) = match app.handle.leadership() {
        Leadership::Leading { term } => {
            let advertise = config.advertise.to_string();
            (RaftRole::Leader, term, Some(Leader { id: config.id.0, advertise }))
        }
        Leadership::Following { master_id, advertise, term } => {
            (RaftRole::Follower, term, Some(Leader { id: master_id.0, advertise }))
        }
        Leadership::Unknown => (RaftRole::Candidate, status.term, None),
    };
    let (index, sha256) = status.digest;
    Server {
        id: config.id.0,
        role,
        term: term.0,
        leader,
        members: super::servers::entries(app),
        last_log: index_or_zero(status.last_log),
        committed: index_or_zero(status.committed),
        applied: index_or_zero(status.applied),
        digest: Digest { index: index.0, sha256: hex::encode(sha256) },
        cluster_id: status.cluster_id,
        advertise: config.advertise.to_string(),
        disk_stalled_seconds: status.disk_stalled.map(|stalled| stalled.as_secs_f64()),
        disk_full: status.is_disk_full,
        snapshot_error: app.snapshots.lock().error.clone(),
        fsync_p99_seconds: status.commit_p99.map(|p99| p99.as_secs_f64()),
        election_timeout_seconds: status.timing.election_timeout.as_secs_f64(),
        time: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64(),
        quarantine: status.quarantine.map(|found| Quarantine {
            index: found.index.0,
            sha256: hex::encode(found.local),
            majority_sha256: hex::encode(found.majority),
        }),
        compared: status.comparisons.index.map(|index| index.0),
        divergences: status.comparisons.divergences,
        version: edge::version::HOLDFAST_VERSION.to_owned(),
        level: app.handle.level(),
        level_known: LEVEL,
    }
}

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
    let entries = view.state.agents().map(|it| (sort_key(it), with_absence(&viewer, view, it)));
    selection.respond(request, entries)
}

fn with_absence(viewer: &Viewer<'_>, view: &View, agent: &Agent) -> Entry {
    let entry = entry(viewer, agent, view.is_connected(&agent.id), view.now);
    with_attributes(WithAbsence::new(entry, absences::render(view, agent)), agent)
}

fn with_attributes(entry: WithAbsence<schema::Agent>, agent: &Agent) -> Entry {
    let attributes = agent.info.attributes.iter().map(|attribute| {
        let value = match &attribute.value {
            AttributeValue::Scalar(scalar) => scalar.to_f64().to_string(),
            AttributeValue::Ranges(ranges) => ranges.to_string(),
            AttributeValue::Text(text) => text.clone(),
        };
        (attribute.name.as_str().to_owned(), value)
    });
    WithAttributes::new(entry, attributes.collect())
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
        (view.applied, with_absence(&app.viewer(request), &view, agent))
    } else {
        let agent = read.agent.ok_or_else(unknown)?;
        let entry = entry(&app.viewer(request), &agent, read.is_connected, read.now);
        (read.applied, with_attributes(WithAbsence::new(entry, None), &agent))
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

/// Returns the index as a number, or 0 if there is none.
fn index_or_zero(index: Option<LogIndex>) -> u64 {
    index.map_or(0, |index| index.0)
}
