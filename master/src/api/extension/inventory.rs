//! `GET /api/v1/reservations` and `GET /api/v1/volumes`: the reservations and volumes of all
//! agents, under stable ids.

use std::collections::BTreeMap;

use axum::response::Response;
use resources::cluster::transfer::MoveId;
use resources::cluster::usage::{MEGABYTE, UsageReport, VolumeUsage, size_bytes};
use resources::format::wire::ResourceForm;
use resources::resource::stable_id::{VolumeKey, reservation_id};
use resources::resource::stack::Stack;
use resources::resource::{DiskSourceKind, Label, ReservationKind, Resource};
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId};
use resources::types::time::Timestamp;
use serde::Serialize;

use crate::api::app::App;
use crate::api::render::selection::{LABEL, Selection, SortKey};
use crate::api::render::unversioned;
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, staleness};
use crate::auth::Viewer;
use crate::leader::Consistency;
use crate::state::agents::Agent;
use crate::state::agents::presence::Presence;
use crate::state::reservations::safeguards::Safeguard;

/// The fields that reservations can be filtered by.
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
/// The fields that volumes can be filtered by.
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
    "enforcement",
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
    /// The owning role, at the top of the reservation stack.
    role: String,
    #[serde(rename = "type")]
    kind: &'static str,
    principal: Option<String>,
    /// The framework that made the whole reservation, if a single one did.
    framework_id: Option<FrameworkId>,
    /// Seconds until the lease expires, if there is one.
    expires_in: Option<f64>,
    labels: Vec<Label>,
    /// Totals by resource name. Includes the disk of volumes; a shared volume counts once.
    quantities: BTreeMap<String, f64>,
    /// Whether the agent has checkpointed the reservation as shown.
    confirmed: bool,
    /// The names of the volumes in the reservation.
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
    /// The labels of the volume's reservation.
    labels: Vec<Label>,
    size: f64,
    #[serde(flatten)]
    usage: UsageFields,
    shared: bool,
    container_path: Option<String>,
    disk_type: &'static str,
    /// Whether the agent has checkpointed the volume as shown.
    confirmed: bool,
    /// Whether the volume's directory is missing or was replaced.
    unavailable: bool,
    /// Whether the volume is protected from DESTROY.
    protected: bool,
    /// The move that has locked the volume or left it behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    move_id: Option<MoveId>,
    /// Whether it is the incomplete copy of a move.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    incoming: bool,
    /// Seconds left to restore the volume, while it is in the trash.
    restorable_for: Option<f64>,
    resource: ResourceForm,
}

/// The usage of a volume. All fields are null until its agent has reported to this leader.
#[derive(Default, Serialize)]
pub(super) struct UsageFields {
    used_mb: Option<f64>,
    used_inodes: Option<u64>,
    used_percent: Option<u64>,
    /// What can still be written. Null without a hard limit.
    available_mb: Option<f64>,
    available_inodes: Option<u64>,
    enforcement: Option<&'static str>,
    /// Whether the volume has too many files to count, so that the figures are lower bounds.
    usage_partial: Option<bool>,
}

impl UsageFields {
    pub(super) fn new(usage: &VolumeUsage, size_bytes: u64) -> Self {
        Self {
            used_mb: Some(megabytes(usage.bytes)),
            used_inodes: Some(usage.inodes),
            used_percent: Some(usage.percent(size_bytes)),
            available_mb: usage.available_bytes.map(megabytes),
            available_inodes: usage.available_inodes,
            enforcement: Some(usage.enforcement.as_str()),
            usage_partial: Some(usage.is_partial),
        }
    }
}

/// Converts bytes to MB, with the three decimals that resources have.
#[expect(clippy::cast_precision_loss, reason = "no volume comes near 2^53 bytes")]
pub(super) fn megabytes(bytes: u64) -> f64 {
    (bytes as f64 / MEGABYTE as f64 * 1000.0).round() / 1000.0
}

/// Lists the reservations that match the query and that the caller may view.
pub(crate) async fn reservations(
    app: &App,
    request: &ApiRequest,
    consistency: Consistency,
) -> Result<Response, ApiError> {
    let entries = |viewer: &Viewer<'_>, agent: &Agent, now: Timestamp| -> Vec<ReservationEntry> {
        let reservations = viewer.visible(&agent.total).by_reservation().into_iter();
        reservations.map(|(stack, reserved)| reservation(agent, &stack, &reserved, now)).collect()
    };
    list(app, request, consistency, RESERVATION_FIELDS, entries).await
}

/// A reservation or volume entry.
trait Entry: Serialize {
    fn role(&self) -> &str;
    fn labels(&self) -> &[Label];
    /// Returns a name that is unique on the entry's agent.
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

/// The query's filters and the caller's permissions.
struct EntryFilter<'a> {
    selection: Selection,
    role: Option<String>,
    viewer: Viewer<'a>,
}

impl EntryFilter<'_> {
    /// Filters and sorts the entries of one agent. Callers visit agents in id order.
    fn apply<E: Entry>(&self, agent: &Agent, mut entries: Vec<E>) -> Vec<(SortKey, E)> {
        entries.retain(|entry| self.role.as_ref().is_none_or(|role| role == entry.role()));
        entries.retain(|entry| self.selection.matches_labels(entry.labels()));
        entries.sort_by(|one, other| one.name().cmp(other.name()));
        let sort_key = |entry: &E| [agent.id.to_string(), entry.name().to_owned()];
        entries.into_iter().map(|entry| (sort_key(&entry), entry)).collect()
    }
}

/// Lists the entries of the requested agent, or of all agents.
async fn list<E: Entry>(
    app: &App,
    request: &ApiRequest,
    consistency: Consistency,
    filter_fields: &[&str],
    entries: impl Fn(&Viewer<'_>, &Agent, Timestamp) -> Vec<E>,
) -> Result<Response, ApiError> {
    let mut selection = Selection::of(request, filter_fields)?;
    let (one, role) = (selection.take("agent_id"), selection.take("role"));
    let filter = EntryFilter { selection, role, viewer: app.viewer(request) };
    let (applied, mut response) = match one.as_ref().map(AgentId::parse) {
        // The single-agent read is the most frequent and needs no snapshot of the state.
        Some(Ok(id)) => {
            let read = app.read_with_retry(request, || app.handle.agent(&id, consistency)).await?;
            let agent = read.agent.as_deref();
            let entries = |agent| entries(&filter.viewer, agent, read.now);
            let found = agent.map(|agent| filter.apply(agent, entries(agent)));
            let found = found.into_iter().flatten();
            (read.applied, filter.selection.respond(request, found)?)
        }
        agent_filter => {
            let view = app.view(request, consistency).await?;
            let agents = view.state.agents().filter(|_| agent_filter.is_none());
            let entries = |agent| entries(&filter.viewer, agent, view.now);
            let found = agents.flat_map(|agent| filter.apply(agent, entries(agent)));
            (view.applied, filter.selection.respond(request, found)?)
        }
    };
    staleness::add_headers(&app.handle, consistency, applied, &mut response);
    Ok(response)
}

fn reservation(
    agent: &Agent,
    stack: &Stack,
    reserved: &Resources,
    now: Timestamp,
) -> ReservationEntry {
    let top = stack.last();
    let names = reserved.volumes().filter_map(|volume| VolumeKey::of(&agent.id, volume));
    ReservationEntry {
        reservation_id: reservation_id(&agent.id, stack).to_string(),
        agent_id: agent.id.to_string(),
        hostname: agent.info.hostname.clone(),
        agent_state: agent_state(agent),
        role: top.map(|top| top.role.to_string()).unwrap_or_default(),
        kind: match top.map(|top| top.kind) {
            Some(ReservationKind::Dynamic) => "DYNAMIC",
            Some(ReservationKind::Static) | None => "STATIC",
        },
        principal: top.and_then(|top| top.principal.as_ref()).map(ToString::to_string),
        labels: top.map(|top| top.labels.as_slice().to_vec()).unwrap_or_default(),
        framework_id: agent.reserver(stack).cloned(),
        expires_in: agent.lease(stack).map(|lease| lease.until.since(now).as_secs_f64()),
        quantities: quantity_totals(reserved),
        confirmed: agent.has_confirmed(reserved),
        volumes: names.map(|name| name.to_string()).collect(),
        resources: unversioned::to_forms(reserved),
    }
}

/// Returns the `agent_state` value. The resources of an unreachable or unregistered agent are kept,
/// and cannot be changed, until it returns.
const fn agent_state(agent: &Agent) -> &'static str {
    match agent.presence {
        Presence::Present | Presence::Away(_) => "registered",
        Presence::Unreachable { .. } => "unreachable",
        Presence::Unregistered { .. } => "unregistered",
    }
}

fn quantity_totals(reserved: &Resources) -> BTreeMap<String, f64> {
    reserved.quantities().into_iter().map(|(name, sum)| (name, sum.to_f64())).collect()
}

/// Lists the volumes that match the query and that the caller may view.
pub(crate) async fn volumes(
    app: &App,
    request: &ApiRequest,
    consistency: Consistency,
) -> Result<Response, ApiError> {
    let entries = |viewer: &Viewer<'_>, agent: &Agent, now: Timestamp| -> Vec<VolumeEntry> {
        let volumes = agent.total.volumes().filter(|volume| viewer.can_view(volume));
        let report = app.handle.usage(&agent.id);
        volumes.filter_map(|reserved| volume(agent, reserved, report.as_ref(), now)).collect()
    };
    list(app, request, consistency, VOLUME_FIELDS, entries).await
}

fn volume(
    agent: &Agent,
    reserved: &Resource,
    report: Option<&UsageReport>,
    now: Timestamp,
) -> Option<VolumeEntry> {
    let key = VolumeKey::of(&agent.id, reserved)?;
    let disk = reserved.disk.as_ref()?;
    let safeguard = agent.safeguard(reserved);
    let is_same = |other: &Resource| {
        other.reservation_role() == Some(&key.role) && other.volume_id() == Some(&key.volume_id)
    };
    let unavailable = agent.unavailable.iter().any(is_same);
    let usage = report.and_then(|report| report.get(&(key.role.clone(), key.volume_id.clone())));
    let usage = usage.filter(|_| !unavailable);
    Some(VolumeEntry {
        usage: usage.map(|usage| UsageFields::new(usage, size_bytes(reserved))).unwrap_or_default(),
        volume: key.to_string(),
        id: key.volume_id.to_string(),
        agent_id: agent.id.to_string(),
        hostname: agent.info.hostname.clone(),
        agent_state: agent_state(agent),
        reservation_id: reservation_id(&agent.id, &reserved.reservations).to_string(),
        creator: disk.persistence.as_ref()?.principal.as_ref().map(ToString::to_string),
        labels: reserved
            .reservations
            .last()
            .map(|top| top.labels.as_slice().to_vec())
            .unwrap_or_default(),
        framework_id: agent.owner(reserved).cloned(),
        size: reserved.value.as_scalar().unwrap_or_default().to_f64(),
        shared: reserved.shared,
        container_path: disk.volume.as_ref().map(|mount| mount.container_path.clone()),
        disk_type: match disk.source.as_ref().map(|source| source.kind) {
            None => "ROOT",
            Some(DiskSourceKind::Path) => "PATH",
            Some(DiskSourceKind::Mount) => "MOUNT",
            Some(DiskSourceKind::Block) => "BLOCK",
            Some(DiskSourceKind::Raw) => "RAW",
        },
        confirmed: agent.has_confirmed(&[reserved].into_iter().collect()),
        unavailable,
        protected: matches!(safeguard, Some(Safeguard::Protected)),
        move_id: agent.move_of(reserved),
        incoming: safeguard.is_none() && agent.is_inactive_copy(reserved),
        restorable_for: match safeguard {
            Some(Safeguard::Trashed { until, .. }) => Some(until.since(now).as_secs_f64()),
            Some(Safeguard::Protected) | None => None,
        },
        resource: unversioned::to_form(reserved),
        role: key.role.to_string(),
    })
}
