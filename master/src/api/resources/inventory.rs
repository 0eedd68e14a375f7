//! `GET /api/v1/reservations` and `GET /api/v1/volumes`: the reservations and volumes of all
//! agents, under stable ids.

use std::collections::{BTreeMap, BTreeSet};

use agent_protocol::usage::{MEGABYTE, UsageReport, VolumeUsage, size_bytes};
use axum::response::Response;
use resources::resource::stable_id::{VolumeKey, reservation_id};
use resources::resource::stack::Stack;
use resources::resource::{DiskSourceKind, Resource};
use resources::set::Resources;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;
use schema::filters::{self, ONLY_COPY};
use schema::{
    AgentState, DiskType, Label, Reservation, ReservationType, Volume, WithAbsence, WithUid,
};
use serde::Serialize;

use super::agents::may_be_absent;
use crate::advice::faults::absences;
use crate::api::app::App;
use crate::api::render::selection::{Selection, SortKey};
use crate::api::render::typed;
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, staleness};
use crate::auth::Viewer;
use crate::leader::{Consistency, View};
use crate::state::agents::Agent;
use crate::state::agents::presence::Presence;
use crate::state::reservations::safeguards::{Safeguard, volume_name};

pub(crate) fn usage_fields(usage: &VolumeUsage, size_bytes: u64) -> schema::VolumeUsage {
    schema::VolumeUsage {
        used_mb: Some(megabytes(usage.bytes)),
        used_inodes: Some(usage.inodes),
        used_percent: Some(usage.percent(size_bytes)),
        available_mb: usage.available_bytes.map(megabytes),
        available_inodes: usage.available_inodes,
        enforcement: Some(usage.enforcement.as_str().to_owned()),
        usage_partial: Some(usage.is_partial),
    }
}

/// Converts bytes to MB, with the three decimals that resources have.
#[expect(clippy::cast_precision_loss, reason = "no volume comes near 2^53 bytes")]
pub(crate) fn megabytes(bytes: u64) -> f64 {
    (bytes as f64 / MEGABYTE as f64 * 1000.0).round() / 1000.0
}

/// Lists the reservations that match the query and that the caller may view.
pub(crate) async fn reservations(
    app: &App,
    request: &ApiRequest,
    consistency: Consistency,
) -> Result<Response, ApiError> {
    let entries = |viewer: &Viewer<'_>, agent: &Agent, now, _: Option<&View>| -> Vec<Reservation> {
        let reservations = viewer.visible(&agent.total).by_reservation().into_iter();
        reservations.map(|(stack, reserved)| reservation(agent, &stack, &reserved, now)).collect()
    };
    list(app, request, consistency, filters::RESERVATIONS, entries).await
}

/// A reservation or volume entry.
trait Entry: Serialize {
    fn role(&self) -> &str;
    fn labels(&self) -> &[Label];
    /// Returns a name that is unique on the entry's agent.
    fn name(&self) -> &str;
}

impl Entry for Reservation {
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

impl Entry for WithUid<WithAbsence<Volume>> {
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

/// Lists the entries of the requested agent, or of all agents. `entries` gets a view if the agent
/// may be absent, or if the query is about copies on other agents.
async fn list<E: Entry>(
    app: &App,
    request: &ApiRequest,
    consistency: Consistency,
    filter_fields: &[&str],
    entries: impl Fn(&Viewer<'_>, &Agent, Timestamp, Option<&View>) -> Vec<E>,
) -> Result<Response, ApiError> {
    let mut selection = Selection::of(request, filter_fields)?;
    let (one, role) = (selection.take("agent_id"), selection.take("role"));
    let compares_copies = selection.take(ONLY_COPY).is_some();
    let filter = EntryFilter { selection, role, viewer: app.viewer(request) };
    let id = one.as_ref().and_then(|it| AgentId::parse(it).ok());
    // The command line shows ids by their last part, such as `S0`.
    let suffix = one.as_ref().filter(|it| !it.contains('-')).map(|it| format!("-{it}"));
    // The single-agent read is the most frequent and rarely needs a snapshot of the state.
    let read = match &id {
        Some(id) if !compares_copies && suffix.is_none() => {
            Some(app.read_with_retry(request, || app.handle.agent(id, consistency)).await?)
        }
        _ => None,
    };
    let (applied, is_restore_open, mut response) = match read {
        Some(read) if !may_be_absent(&read) => {
            let agent = read.agent.as_deref();
            let entries = |agent| entries(&filter.viewer, agent, read.now, None);
            let found = agent.map(|agent| filter.apply(agent, entries(agent)));
            let found = found.into_iter().flatten();
            (read.applied, read.is_restore_open, filter.selection.respond(request, found)?)
        }
        _ => {
            let view = app.view(request, consistency).await?;
            let scans = one.is_none() || suffix.is_some();
            let all = scans.then(|| view.state.agents()).into_iter().flatten();
            let all = all.filter(|it| it.id.as_str().ends_with(suffix.as_deref().unwrap_or("")));
            let agents = all.chain(id.as_ref().and_then(|id| view.state.agent(id)));
            let entries = |agent| entries(&filter.viewer, agent, view.now, Some(&view));
            let found = agents.flat_map(|agent| filter.apply(agent, entries(agent)));
            (view.applied, view.state.is_restore_open(), filter.selection.respond(request, found)?)
        }
    };
    staleness::add_headers(&app.handle, consistency, applied, &mut response);
    staleness::mark_restore(is_restore_open, &mut response);
    Ok(response)
}

fn reservation(agent: &Agent, stack: &Stack, reserved: &Resources, now: Timestamp) -> Reservation {
    let top = stack.last();
    let names = reserved.volumes().filter_map(|volume| VolumeKey::of(&agent.id, volume));
    Reservation {
        reservation_id: reservation_id(&agent.id, stack).to_string(),
        agent_id: agent.id.to_string(),
        hostname: agent.info.hostname.clone(),
        agent_state: agent_state(agent),
        role: top.map(|top| top.role.to_string()).unwrap_or_default(),
        kind: top.map_or(ReservationType::Static, typed::reservation_type),
        principal: top.and_then(|top| top.principal.as_ref()).map(ToString::to_string),
        labels: top.map(|top| typed::labels(&top.labels)).unwrap_or_default(),
        framework_id: agent.reserver(stack).map(ToString::to_string),
        expires_in: agent.lease(stack).map(|lease| lease.until.since(now).as_secs_f64()),
        quantities: quantity_totals(reserved),
        confirmed: agent.has_confirmed(reserved),
        volumes: names.map(|name| name.to_string()).collect(),
        resources: reserved.iter().map(typed::resource).collect(),
    }
}

/// Returns the `agent_state` value. The resources of an unreachable or unregistered agent are kept,
/// and cannot be changed, until it returns.
const fn agent_state(agent: &Agent) -> AgentState {
    match agent.presence {
        Presence::Present | Presence::Away(_) => AgentState::Registered,
        Presence::Unreachable { .. } => AgentState::Unreachable,
        Presence::Unregistered { .. } => AgentState::Unregistered,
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
    let only_copy = request.query()?.contains_key(ONLY_COPY).then_some(request.flag(ONLY_COPY)?);
    let entries = |viewer: &Viewer<'_>,
                   agent: &Agent,
                   now,
                   view: Option<&View>|
     -> Vec<WithUid<WithAbsence<Volume>>> {
        let mut volumes: Vec<_> = agent.total.volumes().filter(|it| viewer.can_view(it)).collect();
        if let Some((view, is_wanted)) = view.zip(only_copy) {
            let names: BTreeSet<_> =
                view.state.only_copies(agent).into_iter().map(volume_name).collect();
            volumes.retain(|it| names.contains(&volume_name(it)) == is_wanted);
        }
        let report = app.handle.usage(&agent.id);
        let absence = view.and_then(|view| absences::render(view, agent));
        let entry = |it| {
            let base = WithAbsence::new(volume(agent, it, report.as_ref(), now)?, absence.clone());
            Some(WithUid::new(base, agent.uid_of(it).map(|uid| uid.to_string())))
        };
        volumes.into_iter().filter_map(entry).collect()
    };
    list(app, request, consistency, filters::VOLUMES, entries).await
}

fn volume(
    agent: &Agent,
    reserved: &Resource,
    report: Option<&UsageReport>,
    now: Timestamp,
) -> Option<Volume> {
    let key = VolumeKey::of(&agent.id, reserved)?;
    let disk = reserved.disk.as_ref()?;
    let safeguard = agent.safeguard(reserved);
    let role_and_id = (key.role.clone(), key.volume_id.clone());
    let superseded = agent.superseded().any(|(_, kept)| kept == reserved);
    let unavailable = !agent.is_available(&role_and_id);
    let usage = report.and_then(|it| it.volumes.get(&role_and_id));
    let usage = usage.filter(|_| !unavailable);
    Some(Volume {
        usage: usage.map(|usage| usage_fields(usage, size_bytes(reserved))).unwrap_or_default(),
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
            .map(|top| typed::labels(&top.labels))
            .unwrap_or_default(),
        framework_id: agent.owner(reserved).map(ToString::to_string),
        size: reserved.value.as_scalar().unwrap_or_default().to_f64(),
        shared: reserved.shared,
        container_path: disk.volume.as_ref().map(|mount| mount.container_path.clone()),
        disk_type: match disk.source.as_ref().map(|source| source.kind) {
            None => DiskType::Root,
            Some(DiskSourceKind::Path) => DiskType::Path,
            Some(DiskSourceKind::Mount) => DiskType::Mount,
            Some(DiskSourceKind::Block) => DiskType::Block,
            Some(DiskSourceKind::Raw) => DiskType::Raw,
        },
        confirmed: agent.has_confirmed(&[reserved].into_iter().collect()),
        unavailable,
        protected: matches!(safeguard, Some(Safeguard::Protected)),
        move_id: agent.job_of(reserved).map(|id| id.0),
        incoming: safeguard.is_none() && !superseded && agent.is_inactive_copy(reserved)
            || agent.awaits_import(reserved),
        superseded,
        restorable_for: match safeguard {
            Some(Safeguard::Trashed { until, .. }) => Some(until.since(now).as_secs_f64()),
            Some(Safeguard::Protected) | None => None,
        },
        resource: typed::resource(reserved),
        role: key.role.to_string(),
    })
}
