//! What is reserved and which volumes there are, across all agents, under names that stay: for
//! `GET /api/v1/reservations` and `GET /api/v1/volumes` (contract, extensions). Pure but for
//! reading the query. Must not be needed by any Mesos client. Next: `server.rs`.

use std::collections::BTreeMap;

use axum::response::Response;
use resources::format::wire::ResourceForm;
use resources::resource::stable_id::{VolumeKey, reservation_id};
use resources::resource::stack::Stack;
use resources::resource::{DiskSourceKind, Label, ReservationKind, Resource};
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId};
use resources::types::time::Timestamp;
use serde::Serialize;

use crate::api::App;
use crate::api::render::unversioned;
use crate::api::request::error::Failure;
use crate::api::request::selection::{LABEL, Place, Selection};
use crate::api::request::{Incoming, staleness};
use crate::auth::Viewer;
use crate::leader::Consistency;
use crate::state::agents::Agent;
use crate::state::agents::presence::Presence;
use crate::state::reservations::safeguards::Safeguard;

/// What reservations can be selected by.
const RESERVATION_FIELDS: &[&str] = &[
    "agent_id",
    "role",
    "principal",
    "framework_id",
    "type",
    "hostname",
    "agent_state",
    "confirmed",
    "reservation_id",
    LABEL,
];
/// What volumes can be selected by.
const VOLUME_FIELDS: &[&str] = &[
    "agent_id",
    "role",
    "id",
    "creator",
    "framework_id",
    "hostname",
    "agent_state",
    "confirmed",
    "unavailable",
    "protected",
    "shared",
    "disk_type",
    "reservation_id",
    "volume",
    LABEL,
];

/// One reservation: everything on an agent under one reservation stack.
#[derive(Serialize)]
struct ReservationEntry {
    reservation_id: String,
    agent_id: String,
    hostname: String,
    agent_state: &'static str,
    /// Of the top of the stack, which owns it.
    role: String,
    #[serde(rename = "type")]
    kind: &'static str,
    principal: Option<String>,
    /// The framework that alone made it.
    framework_id: Option<FrameworkId>,
    /// With a time to live: seconds until that is over.
    expires_in: Option<f64>,
    labels: Vec<Label>,
    /// Sums by name; a volume's disk counts, a shared one's once.
    quantities: BTreeMap<String, f64>,
    /// Whether the agent has it on its disk as it stands here.
    confirmed: bool,
    /// Names of the volumes in it.
    volumes: Vec<String>,
    resources: Vec<ResourceForm>,
}

/// One volume.
#[derive(Serialize)]
struct VolumeEntry {
    /// `<agent>/<role>/<id>`.
    volume: String,
    id: String,
    agent_id: String,
    hostname: String,
    agent_state: &'static str,
    role: String,
    reservation_id: String,
    creator: Option<String>,
    /// The framework that created it.
    framework_id: Option<FrameworkId>,
    /// Of its reservation.
    labels: Vec<Label>,
    size: f64,
    shared: bool,
    container_path: Option<String>,
    disk_type: &'static str,
    /// Whether the agent has it on its disk as it stands here.
    confirmed: bool,
    /// Whether its directory is missing or not the one that was made.
    unavailable: bool,
    /// Whether nobody may destroy it.
    protected: bool,
    /// While it is in the trash: for how many seconds it can be restored.
    restorable_for: Option<f64>,
    resource: ResourceForm,
}

/// All reservations that the reader may see, as far as they are asked for.
pub(crate) async fn reservations(
    app: &App,
    incoming: &Incoming,
    consistency: Consistency,
) -> Result<Response, Failure> {
    let entries = |viewer: &Viewer<'_>, agent: &Agent, now: Timestamp| -> Vec<ReservationEntry> {
        let reservations = viewer.visible(&agent.total).by_reservation().into_iter();
        reservations.map(|(stack, held)| reservation(agent, &stack, &held, now)).collect()
    };
    list(app, incoming, consistency, RESERVATION_FIELDS, entries).await
}

/// An entry of one of the two lists.
trait Entry: Serialize {
    fn role(&self) -> &str;
    fn labels(&self) -> &[Label];
    /// Its name among those of its agent.
    fn name(&self) -> &str;
}

impl Entry for ReservationEntry {
    fn role(&self) -> &str {
        &self.role
    }

    fn labels(&self) -> &[Label] {
        &self.labels
    }

    fn name(&self) -> &str {
        &self.reservation_id
    }
}

impl Entry for VolumeEntry {
    fn role(&self) -> &str {
        &self.role
    }

    fn labels(&self) -> &[Label] {
        &self.labels
    }

    fn name(&self) -> &str {
        &self.volume
    }
}

/// Which of them are asked for, and who asks.
struct Wanted<'a> {
    selection: Selection,
    role: Option<String>,
    viewer: Viewer<'a>,
}

impl Wanted<'_> {
    /// Those of one agent, in their order. Agents come in the order of their ids.
    fn of<E: Entry>(&self, agent: &Agent, mut entries: Vec<E>) -> Vec<(Place, E)> {
        entries.retain(|entry| self.role.as_ref().is_none_or(|role| role == entry.role()));
        entries.retain(|entry| self.selection.allows(entry.labels()));
        entries.sort_by(|one, other| one.name().cmp(other.name()));
        let place = |entry: &E| [agent.id.to_string(), entry.name().to_owned()];
        entries.into_iter().map(|entry| (place(&entry), entry)).collect()
    }
}

/// Lists what there is on the agent that is asked for, or on all of them.
async fn list<E: Entry>(
    app: &App,
    incoming: &Incoming,
    consistency: Consistency,
    known: &[&str],
    entries: impl Fn(&Viewer<'_>, &Agent, Timestamp) -> Vec<E>,
) -> Result<Response, Failure> {
    let mut selection = Selection::of(incoming, known)?;
    let (one, role) = (selection.take("agent_id"), selection.take("role"));
    let wanted = Wanted { selection, role, viewer: app.viewer(incoming) };
    let (applied, mut response) = match one.as_ref().map(AgentId::parse) {
        // It is read most, and needs no image of the state.
        Some(Ok(id)) => {
            let read = app.until_read(incoming, || app.handle.agent(&id, consistency)).await?;
            let agent = read.agent.as_deref();
            let entries = |agent| entries(&wanted.viewer, agent, read.now);
            let found = agent.map(|agent| wanted.of(agent, entries(agent)));
            let found = found.into_iter().flatten();
            (read.applied, wanted.selection.answer(incoming, found)?)
        }
        asked => {
            let view = app.view(incoming, consistency).await?;
            let agents = view.state.agents().filter(|_| asked.is_none());
            let entries = |agent| entries(&wanted.viewer, agent, view.now);
            let found = agents.flat_map(|agent| wanted.of(agent, entries(agent)));
            (view.applied, wanted.selection.answer(incoming, found)?)
        }
    };
    staleness::mark(app, consistency, applied, &mut response);
    Ok(response)
}

fn reservation(agent: &Agent, stack: &Stack, held: &Resources, now: Timestamp) -> ReservationEntry {
    let top = stack.last();
    let names = held.volumes().filter_map(|volume| VolumeKey::of(&agent.id, volume));
    ReservationEntry {
        reservation_id: reservation_id(&agent.id, stack).to_string(),
        agent_id: agent.id.to_string(),
        hostname: agent.info.hostname.clone(),
        agent_state: state_of(agent),
        role: top.map(|top| top.role.to_string()).unwrap_or_default(),
        kind: match top.map(|top| top.kind) {
            Some(ReservationKind::Dynamic) => "DYNAMIC",
            Some(ReservationKind::Static) | None => "STATIC",
        },
        principal: top.and_then(|top| top.principal.as_ref()).map(ToString::to_string),
        labels: top.map(|top| top.labels.as_slice().to_vec()).unwrap_or_default(),
        framework_id: agent.reserver(stack).cloned(),
        expires_in: agent.lease(stack).map(|lease| lease.until.since(now).as_secs_f64()),
        quantities: sums(held),
        confirmed: agent.has_confirmed(held),
        volumes: names.map(|name| name.to_string()).collect(),
        resources: unversioned::forms(held),
    }
}

/// What is held by an agent that is unreachable or has left is kept for its return, and no call
/// changes it until then.
const fn state_of(agent: &Agent) -> &'static str {
    match agent.presence {
        Presence::Here | Presence::Away(_) => "registered",
        Presence::Unreachable { .. } => "unreachable",
        Presence::Unregistered { .. } => "unregistered",
    }
}

fn sums(held: &Resources) -> BTreeMap<String, f64> {
    held.quantities().into_iter().map(|(name, sum)| (name, sum.to_f64())).collect()
}

/// All volumes that the reader may see, as far as they are asked for.
pub(crate) async fn volumes(
    app: &App,
    incoming: &Incoming,
    consistency: Consistency,
) -> Result<Response, Failure> {
    let entries = |viewer: &Viewer<'_>, agent: &Agent, now: Timestamp| -> Vec<VolumeEntry> {
        let volumes = agent.total.volumes().filter(|volume| viewer.sees(volume));
        volumes.filter_map(|held| volume(agent, held, now)).collect()
    };
    list(app, incoming, consistency, VOLUME_FIELDS, entries).await
}

fn volume(agent: &Agent, held: &Resource, now: Timestamp) -> Option<VolumeEntry> {
    let key = VolumeKey::of(&agent.id, held)?;
    let disk = held.disk.as_ref()?;
    let safeguard = agent.safeguard(held);
    let is_same = |other: &Resource| {
        other.reservation_role() == Some(&key.role) && other.volume_id() == Some(&key.volume_id)
    };
    Some(VolumeEntry {
        volume: key.to_string(),
        id: key.volume_id.to_string(),
        agent_id: agent.id.to_string(),
        hostname: agent.info.hostname.clone(),
        agent_state: state_of(agent),
        reservation_id: reservation_id(&agent.id, &held.reservations).to_string(),
        creator: disk.persistence.as_ref()?.principal.as_ref().map(ToString::to_string),
        labels: held
            .reservations
            .last()
            .map(|top| top.labels.as_slice().to_vec())
            .unwrap_or_default(),
        framework_id: agent.maker(held).cloned(),
        size: held.value.as_scalar().unwrap_or_default().to_f64(),
        shared: held.shared,
        container_path: disk.volume.as_ref().map(|mount| mount.container_path.clone()),
        disk_type: match disk.source.as_ref().map(|source| source.kind) {
            None => "ROOT",
            Some(DiskSourceKind::Path) => "PATH",
            Some(DiskSourceKind::Mount) => "MOUNT",
            Some(DiskSourceKind::Block) => "BLOCK",
            Some(DiskSourceKind::Raw) => "RAW",
        },
        confirmed: agent.has_confirmed(&[held].into_iter().collect()),
        unavailable: agent.unavailable.iter().any(is_same),
        protected: matches!(safeguard, Some(Safeguard::Protected)),
        restorable_for: match safeguard {
            Some(Safeguard::Trashed { until, .. }) => Some(until.since(now).as_secs_f64()),
            Some(Safeguard::Protected) | None => None,
        },
        resource: unversioned::form(held),
        role: key.role.to_string(),
    })
}
