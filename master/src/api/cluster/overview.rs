//! `GET /api/v1/overview`: the leader, replication progress, agent counts, reservations by role,
//! the fullest volumes and recent events. The response size does not grow with the cluster, so it
//! suits frequent polling.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::response::Response;
use resources::resource::value::Scalar;
use resources::types::role::Role;
use schema::{AgentCounts, Overview, RoleReservations, VolumeSummary};

use super::servers;
use crate::api::app::App;
use crate::api::render::feed::recent;
use crate::api::render::read_context::ReadContext;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::resources::inventory::{megabytes, usage_fields};
use crate::state::Agent;
use crate::state::agents::presence::Presence;

/// The maximum number of roles listed.
const ROLES_MAX: usize = 20;
/// The maximum number of volumes listed.
const VOLUMES_MAX: usize = 20;
/// The maximum number of events listed.
const EVENTS_MAX: usize = 20;
/// The resources that rank roles by reservation size, most significant first.
const RANKING_RESOURCES: [&str; 3] = ["disk", "mem", "cpus"];

/// Reserved totals by role and resource name.
type Sums<'a> = BTreeMap<&'a Role, BTreeMap<&'a str, Scalar>>;

/// Handles `GET /api/v1/overview`.
pub(crate) fn read(
    app: &App,
    context: &ReadContext<'_>,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    let (view, viewer) = (context.view, context.viewer);
    let (mut agents, mut orders_pending) = (AgentCounts::default(), 0);
    let mut sums = Sums::new();
    for agent in view.state.agents() {
        count(&mut agents, agent, view.is_connected(&agent.id));
        orders_pending += agent.pending.len();
        for resource in agent.total.iter().filter(|resource| viewer.can_view(resource)) {
            let reserved = resource.reservation_role().zip(resource.value.as_scalar());
            if let Some((role, amount)) = reserved {
                let sum = sums.entry(role).or_default().entry(&resource.name).or_default();
                *sum = sum.saturating_add(amount);
            }
        }
    }
    let ended = app.handle.counts().operations;
    let ended = ended.values().map(|counts| counts.finished + counts.failed + counts.gone);
    let volumes = view.fullest_volumes(VOLUMES_MAX, |volume| viewer.can_view(volume));
    let volumes = volumes.into_iter().map(|volume| VolumeSummary {
        id: volume.key.volume_id.to_string(),
        role: volume.key.role.to_string(),
        agent_id: volume.key.agent_id.to_string(),
        size: megabytes(volume.size_bytes),
        usage: usage_fields(&volume.usage, volume.size_bytes),
    });
    let overview = Overview {
        term: view.term.0,
        applied: view.applied.0,
        members: servers::entries(app),
        agents,
        operations_ended: ended.sum(),
        orders_pending,
        roles_all: sums.len(),
        roles: largest(sums),
        volumes: volumes.collect(),
        events: recent::latest(&app.handle, &viewer, EVENTS_MAX),
    };
    respond::json(request, &overview)
}

fn count(counts: &mut AgentCounts, agent: &Agent, is_connected: bool) {
    let counter = match agent.presence {
        Presence::Unreachable { .. } | Presence::Unregistered { .. } => &mut counts.unreachable,
        Presence::Present | Presence::Away(_) if !is_connected => &mut counts.away,
        Presence::Present | Presence::Away(_) if agent.activation.is_active() => &mut counts.active,
        Presence::Present | Presence::Away(_) => &mut counts.deactivated,
    };
    *counter += 1;
}

fn largest(sums: Sums<'_>) -> Vec<RoleReservations> {
    let weight = |sums: &BTreeMap<&str, Scalar>| {
        RANKING_RESOURCES.map(|name| sums.get(name).copied().unwrap_or_default())
    };
    let mut roles: Vec<_> = sums.into_iter().collect();
    roles.sort_by_key(|(_, sums)| Reverse(weight(sums)));
    let reserved = roles.into_iter().take(ROLES_MAX).map(|(role, sums)| {
        let reserved = sums.into_iter().map(|(name, sum)| (name.to_owned(), sum.to_f64()));
        RoleReservations { role: role.to_string(), reserved: reserved.collect() }
    });
    reserved.collect()
}
