//! `/api/v1/server` and `/api/v1/agents`: this master's Raft status, and agents with their sequence
//! numbers.

use std::time::{SystemTime, UNIX_EPOCH};

use axum::response::Response;
use resources::format::wire::ResourceForm;
use resources::resource::Resource;
use resources::types::id::{AgentId, LogIndex, Principal};
use resources::types::time::Timestamp;
use serde::Serialize;

use super::reconcile;
use super::reconcile::Discrepancy;
use crate::api::app::App;
use crate::api::render::respond::json;
use crate::api::render::selection::Selection;
use crate::api::render::unversioned;
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, staleness};
use crate::auth::Viewer;
use crate::leader::{AgentView, Consistency, Leadership, View};
use crate::state::LEVEL;
use crate::state::agents::Agent;
use crate::state::agents::activation::Activation;
use crate::state::agents::gone::GoneAgent;
use crate::state::agents::presence::Presence;

/// The body of `/api/v1/server`.
#[derive(Serialize)]
struct Server {
    id: u64,
    role: &'static str,
    term: u64,
    leader: Option<Leader>,
    /// The members as this master knows them, available even without a leader.
    members: Vec<super::servers::Entry>,
    last_log: u64,
    committed: u64,
    applied: u64,
    digest: Digest,
    cluster_id: Option<String>,
    advertise: String,
    /// How long the current disk write has been stalled, if it is.
    disk_stalled_seconds: Option<f64>,
    /// Whether the disk is full. Such a master leads only if no other can.
    disk_full: bool,
    /// The 99th percentile latency of recent log writes, each with one fsync.
    fsync_p99_seconds: Option<f64>,
    /// The current minimum election timeout. A slow disk may have raised it.
    election_timeout_seconds: f64,
    /// This master's clock, in Unix time.
    time: f64,
    /// The detected divergence, while this master's state is being rebuilt.
    quarantine: Option<Quarantine>,
    /// The last index at which the leader compared the digests of all masters.
    compared: Option<u64>,
    /// The number of divergences detected since this process started.
    divergences: u64,
    version: &'static str,
    /// The active feature level. It stays below `level_known`, the highest that this build
    /// supports, until all masters have reported support.
    level: u32,
    level_known: u32,
}

/// A state digest that differs from the majority's.
#[derive(Serialize)]
struct Quarantine {
    index: u64,
    sha256: String,
    majority_sha256: String,
}

#[derive(Serialize)]
struct Leader {
    id: u64,
    advertise: String,
}

/// The hash of all batches and responses up to an index. It is equal on every master.
#[derive(Serialize)]
struct Digest {
    index: u64,
    sha256: String,
}

/// Returns this master's own status. Never redirected.
pub(crate) fn server(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    let status = app.handle.status();
    let config = &app.config;
    // Read role and term together: Raft's term changes slightly before the role does.
    let (role, term, leader) = match app.handle.leadership() {
        Leadership::Leading { term } => {
            let advertise = config.advertise.to_string();
            ("leader", term, Some(Leader { id: config.id.0, advertise }))
        }
        Leadership::Following { master_id, advertise, term } => {
            ("follower", term, Some(Leader { id: master_id.0, advertise }))
        }
        Leadership::Unknown => ("candidate", status.term, None),
    };
    let (index, sha256) = status.digest;
    let server = Server {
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
        version: edge::version::HOLDFAST_VERSION,
        level: app.handle.level(),
        level_known: LEVEL,
    };
    json(request, &server)
}

/// One entry of `/api/v1/agents`.
#[derive(Serialize)]
struct AgentEntry<'a> {
    id: &'a str,
    checkpoint_id: &'a str,
    /// The only principal that may register it.
    principal: Option<&'a str>,
    hostname: &'a str,
    address: String,
    version: &'a str,
    status: String,
    connected: bool,
    presence: &'static str,
    /// Seconds until a disconnected agent is marked unreachable.
    unreachable_in: Option<f64>,
    /// The wall time at which the agent became unreachable or unregistered.
    absent_since: Option<f64>,
    activation: &'static str,
    drain: Option<DrainEntry>,
    tasks: usize,
    resource_version: u64,
    confirmed_seq: u64,
    last_seq: u64,
    pending: usize,
    unavailable: Vec<ResourceForm>,
    total: Vec<ResourceForm>,
    /// The differences between the agent's disk and the log, if any.
    discrepancy: Option<Discrepancy>,
}

/// The settings of a running or finished drain.
#[derive(Serialize)]
struct DrainEntry {
    since: f64,
    max_grace_secs: Option<f64>,
    mark_gone: bool,
}

/// One entry of `/api/v1/agents?gone=true`, oldest first.
#[derive(Serialize)]
struct GoneEntry<'a> {
    id: &'a str,
    checkpoint_id: &'a str,
    hostname: &'a str,
    address: String,
    presence: &'static str,
    absent_since: f64,
    /// The agent's last reservations and volumes. Kept only for recently removed agents.
    held: Vec<ResourceForm>,
}

/// The fields that agents can be filtered by.
const AGENT_FIELDS: &[&str] = &[
    "id",
    "hostname",
    "status",
    "connected",
    "presence",
    "activation",
    "version",
    "checkpoint_id",
    GONE,
];
/// The fields that gone agents can be filtered by.
const GONE_FIELDS: &[&str] = &["id", "hostname", "checkpoint_id", GONE];
/// The query parameter that selects gone agents.
const GONE: &str = "gone";

/// Lists all known agents, connected or not, or with `?gone=true` those marked gone.
pub(crate) fn agents(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    let viewer = app.viewer(request);
    if request.query()?.get(GONE).is_some_and(|gone| gone == "true") {
        let mut selection = Selection::of(request, GONE_FIELDS)?;
        selection.take(GONE);
        let sort_key = |gone: &GoneAgent| [format!("{:020}", gone.number), String::new()];
        let gone = view.state.gone_agents().map(|gone| (sort_key(gone), gone_entry(&viewer, gone)));
        return selection.respond(request, gone);
    }
    let mut selection = Selection::of(request, AGENT_FIELDS)?;
    selection.take(GONE);
    let entries = view.state.agents().map(|agent| {
        let entry = entry(&viewer, agent, view.is_connected(&agent.id), view.now);
        ([agent.id.to_string(), String::new()], entry)
    });
    selection.respond(request, entries)
}

fn entry<'a>(
    viewer: &Viewer<'_>,
    agent: &'a Agent,
    is_connected: bool,
    now: Timestamp,
) -> AgentEntry<'a> {
    let forms = |resources: &mut dyn Iterator<Item = &Resource>| {
        resources.filter(|resource| viewer.can_view(resource)).map(unversioned::to_form).collect()
    };
    AgentEntry {
        id: agent.id.as_str(),
        checkpoint_id: agent.checkpoint_id.as_str(),
        principal: agent.principal.as_ref().map(Principal::as_str),
        hostname: &agent.info.hostname,
        address: unversioned::authority(&agent.info.host, agent.info.port),
        version: &agent.info.version,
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
        drain: agent.activation.drain().map(|drain| DrainEntry {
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
pub(crate) const fn presence(agent: &Agent) -> &'static str {
    match agent.presence {
        Presence::Present => "HERE",
        Presence::Away(_) => "AWAY",
        Presence::Unreachable { .. } => "UNREACHABLE",
        Presence::Unregistered { .. } => "UNREGISTERED",
    }
}

/// Returns the API name of an agent's activation state.
pub(crate) const fn activation(agent: &Agent) -> &'static str {
    match agent.activation {
        Activation::Active => "ACTIVE",
        Activation::Deactivated => "DEACTIVATED",
        Activation::Draining(_) => "DRAINING",
        Activation::Drained(_) => "DRAINED",
    }
}

/// Returns one agent. This is the most frequent read, so it avoids a snapshot of the state.
pub(crate) async fn agent(
    app: &App,
    request: &ApiRequest,
    consistency: Consistency,
    id: &str,
) -> Result<Response, ApiError> {
    let unknown = || ApiError::NotFound(format!("No agent found with ID '{id}'"));
    let Ok(agent_id) = AgentId::parse(id) else { return Err(unknown()) };
    let read = app.read_with_retry(request, || app.handle.agent(&agent_id, consistency)).await?;
    let AgentView { agent, applied, is_connected, now } = read;
    let agent = agent.ok_or_else(unknown)?;
    let entry = entry(&app.viewer(request), &agent, is_connected, now);
    let mut response = json(request, &entry)?;
    staleness::add_headers(&app.handle, consistency, applied, &mut response);
    Ok(response)
}

fn gone_entry<'a>(viewer: &Viewer<'_>, gone: &'a GoneAgent) -> GoneEntry<'a> {
    GoneEntry {
        id: gone.agent_id.as_str(),
        checkpoint_id: gone.checkpoint_id.as_str(),
        hostname: &gone.info.hostname,
        address: unversioned::authority(&gone.info.host, gone.info.port),
        presence: "GONE",
        absent_since: unversioned::seconds(gone.at),
        held: gone
            .resources
            .iter()
            .filter(|resource| viewer.can_view(resource))
            .map(unversioned::to_form)
            .collect(),
    }
}

/// Returns the index as a number, or 0 if there is none.
fn index_or_zero(index: Option<LogIndex>) -> u64 {
    index.map_or(0, |index| index.0)
}
