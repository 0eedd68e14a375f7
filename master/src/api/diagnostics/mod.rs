//! `GET /api/v1/diagnostics`: the faults that only the leader sees, and the steps against those
//! that concern data. Each command is first applied to a copy of the state, so that the advice
//! follows the state machine's rules without repeating them.
//!
//! - `adviser.rs`: tries a command
//! - `instances.rs`: instances that cannot start, and their agents
//! - `copies.rs`: lost, superseded, duplicate and doubtful copies of volumes
//! - `jobs.rs`: late backups, and jobs that wait
//! - `teams.rs`: teams that are not confined, and roles above their quota

mod adviser;
mod copies;
mod instances;
mod jobs;
mod teams;

use axum::response::Response;
use schema::{Diagnostics, DiagnosticsReport};

use self::adviser::Adviser;
use crate::api::app::App;
use crate::api::render::read_context::ReadContext;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::diagnostics;
use crate::leader::Leadership;
use crate::services::strays::stray_reservations;

/// Maximum number of instances whose causes are listed.
const CAUSES_MAX: usize = 1_000;

pub(crate) fn read(
    app: &App,
    context: &ReadContext<'_>,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    let (view, viewer) = (context.view, context.viewer);
    let services_down = app.services.counts.lock().down;
    let (undefined_services, ambiguous_instances) =
        stray_reservations(&view.state, |it| viewer.can_view(it));
    let mut report = DiagnosticsReport::default();
    report.basic = Diagnostics {
        undefined_services,
        ambiguous_instances,
        services_down,
        failed_resizes: diagnostics::failed_resizes(&view.state, &viewer),
        ..diagnostics::collect(view, &app.config.authorizer, Some(&viewer))
    };
    // A team would otherwise always be warned about the services of other teams.
    if viewer.is_confined() {
        (report.basic.services_down, report.basic.services_hidden) = (0, 0);
    }
    // A follower has no sessions, and would take every agent for lost.
    if matches!(view.leadership, Leadership::Leading { .. }) {
        let adviser = Adviser::new(app, context, request);
        let causes = adviser.visible().filter_map(|it| Some((it.name(), it.cause()?)));
        report.causes = causes.take(CAUSES_MAX).collect();
        let mut remedies = instances::all(&adviser);
        remedies.extend(copies::all(&adviser, &report.basic.ambiguous_instances));
        remedies.extend(jobs::all(&adviser));
        remedies.extend(teams::all(&adviser));
        report.remedies = Some(remedies);
        report.failed_disks = instances::failed_disks(&adviser);
    }
    respond::json(request, &report)
}
