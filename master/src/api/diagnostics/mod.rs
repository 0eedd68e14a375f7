//! `GET /api/v1/diagnostics`: the faults that only the leader sees, and the steps against those
//! that concern data. Those for instances and copies come from `advice/`.
//!
//! - `frameworks.rs`: repeated refusals, and offers that are held for long
//! - `jobs.rs`: late backups, and jobs that wait
//! - `shortfalls.rs`: machines that have less than is reserved
//! - `outages.rs`: frameworks that are down, and refused subscriptions
//! - `splits.rs`: reservations that are split between two agents
//! - `teams.rs`: teams that are not confined, and roles above their quota

mod frameworks;
mod jobs;
mod outages;
mod shortfalls;
mod splits;
mod teams;

use std::collections::BTreeMap;

use axum::response::Response;
use resources::types::id::{AgentId, FrameworkId};
use schema::{Diagnostics, Step, build};

use crate::api::advice::{Adviser, absences, copies, instances, is_leader, trash};
use crate::api::app::App;
use crate::api::render::read_context::ReadContext;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::diagnostics;
use crate::leader::types::stalls::Stall;
use crate::services::strays::stray_reservations;
use crate::state::State;
use crate::state::agents::tokens::RotationPhase;

/// Maximum number of instances whose causes are listed.
const CAUSES_MAX: usize = 1_000;

pub(crate) fn read(
    app: &App,
    context: &ReadContext<'_>,
    request: &ApiRequest,
    stalls: &[(FrameworkId, Stall)],
) -> Result<Response, ApiError> {
    let (view, viewer) = (context.view, context.viewer);
    let only = request.query()?.get("framework_id").map(String::as_str);
    let mut faults = outages::down(app, view, &viewer, only);
    faults.extend(outages::refused(app, view, &viewer, only));
    faults.extend(frameworks::all(&view.state, &viewer, stalls, only));
    faults.extend(splits::all(&view.state, &viewer, only));
    if only.is_some() {
        return respond::json(request, &build!(Diagnostics { frameworks: faults }));
    }
    let mut report = diagnostics::collect(view, &app.config.authorizer, Some(&viewer));
    report.frameworks = faults;
    report.services_down = app.services.counts.lock().down;
    (report.undefined_services, report.ambiguous_instances) =
        stray_reservations(&view.state, |it| viewer.can_view(it));
    report.shortfalls = shortfalls::all(&view.state, &viewer);
    report.returned_agents = app.returns.remedies(&view.state, &viewer);
    report.failed_resizes = diagnostics::failed_resizes(&view.state, &viewer);
    let phase = Some(view.state.rotation_step().phase).filter(|it| *it != RotationPhase::Finished);
    report.ca_rotation = phase.filter(|_| !viewer.is_confined()).map(|it| it.name().to_owned());
    if view.state.agents().next().is_none() {
        report.earlier_cluster.clone_from(&app.snapshots.lock().earlier_cluster);
    }
    // A team would otherwise always be warned about the services of other teams.
    if viewer.is_confined() {
        (report.services_down, report.services_hidden) = (0, 0);
    } else {
        report.healing = crate::api::healing::report(view);
        let own = app.config.identities.public.as_ref().and_then(tls::Tls::leaf);
        let renewed = own.filter(|leaf| leaf.holder == tls::join::Holder::Master);
        report.certificate_ttl_seconds = renewed.map(|leaf| leaf.lifetime.as_secs());
    }
    // A follower has no sessions, and would take every agent for lost.
    if is_leader(view) {
        let adviser = Adviser::new(app, view, viewer, view.state.services());
        let causes = adviser.visible().filter_map(|it| Some((it.name(), it.cause()?)));
        report.causes = causes.take(CAUSES_MAX).collect();
        let (mut remedies, (absences, returns)) =
            (instances::all(&adviser), absences::all(&adviser));
        report.absences = Some(absences);
        remedies.extend(returns);
        remedies.extend(copies::all(&adviser, &report.ambiguous_instances));
        remedies.extend(jobs::all(&adviser));
        remedies.extend(teams::all(&adviser));
        // The command lines of releases up to 0.4.0 lack `--lost`.
        if !request.flag("guarded")? {
            remedies
                .iter_mut()
                .for_each(|it| it.steps = it.steps.iter().map(Step::unguarded).collect());
        }
        report.remedies = Some(remedies);
        (report.last_copies, report.kept_copies) = trash::all(&adviser);
        report.failed_disks = instances::failed_disks(&adviser);
    }
    report.hostnames = hostnames(&view.state, &report);
    respond::json(request, &report)
}

/// Returns the host names of the agents that the findings of a report may name.
fn hostnames(state: &State, report: &Diagnostics) -> BTreeMap<String, String> {
    let subjects = report.remedies.iter().flatten().filter_map(|it| it.subject.split('/').next());
    let disks = report.disks.iter().map(|it| &it.agent_id);
    let ids = disks.chain(report.failed_disks.iter().map(|it| &it.agent_id));
    let ids = ids.chain(&report.unreported_agents).map(String::as_str).chain(subjects);
    let agents = ids.filter_map(|id| state.agent(&AgentId::parse(id).ok()?));
    agents.map(|it| (it.id.to_string(), it.info.hostname.clone())).collect()
}
