//! Machine maintenance: `/maintenance/schedule`, `/maintenance/status`, `/machine/down`,
//! `/machine/up` and the equivalent v1 calls.

use std::collections::BTreeMap;

use axum::response::Response;
use proto::convert::maintenance as convert;
use proto::json::ElementDecoder;
use proto::limits::Limit;
use proto::mesos::v1;
use proto::mesos::v1::allocator::{InverseOfferStatus, inverse_offer_status::Status};
use proto::mesos::v1::maintenance::cluster_status::DrainingMachine;
use proto::mesos::v1::maintenance::{ClusterStatus, Schedule};
use resources::cluster::machine::{InvalidSchedule, MachineId};

use crate::api::App;
use crate::api::render::read_context::ReadContext;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::write::rules;
use crate::auth::Action;
use crate::leader::types::scheduler::InverseOfferResponse;
use crate::state::Rule;
use crate::state::cluster::maintenance::MaintenanceUpdate;

/// Returns the schedule, or an empty one if the caller may not view it.
pub(crate) fn schedule(context: &ReadContext<'_>) -> Schedule {
    if !context.viewer.can_view_schedule() {
        return Schedule::default();
    }
    let windows = context.view.state.maintenance().windows.iter();
    let windows = windows.filter_map(|window| {
        convert::window_to_wire(window.machines.iter(), &window.unavailability)
    });
    Schedule { windows: windows.collect() }
}

/// Returns the draining machines, with the frameworks' inverse offer responses, and the down
/// machines.
pub(crate) fn status(context: &ReadContext<'_>, answers: &[InverseOfferResponse]) -> ClusterStatus {
    if !context.viewer.can_view_maintenance() {
        return ClusterStatus::default();
    }
    let maintenance = context.view.state.maintenance();
    let mut statuses: BTreeMap<MachineId, Vec<InverseOfferStatus>> = BTreeMap::new();
    for answer in answers {
        let Some(agent) = context.view.state.agent(&answer.agent_id) else { continue };
        for machine in MachineId::of_agent(&agent.info.hostname, &agent.info.host) {
            statuses.entry(machine).or_default().push(inverse_offer_status(answer));
        }
    }
    let draining = maintenance.draining().map(|(machine, _)| DrainingMachine {
        id: convert::machine_to_wire(machine),
        statuses: statuses.remove(machine).unwrap_or_default(),
    });
    ClusterStatus {
        draining_machines: draining.collect(),
        down_machines: maintenance.down.iter().map(convert::machine_to_wire).collect(),
    }
}

fn inverse_offer_status(answer: &InverseOfferResponse) -> InverseOfferStatus {
    let status = if answer.is_accepted { Status::Accept } else { Status::Decline };
    InverseOfferStatus {
        status: status.into(),
        framework_id: v1::FrameworkId { value: answer.framework_id.to_string() },
        timestamp: v1::TimeInfo {
            nanoseconds: i64::try_from(answer.at.as_nanos()).unwrap_or(i64::MAX),
        },
    }
}

/// POST /maintenance/schedule.
pub(crate) async fn write_schedule(
    app: &App,
    request: &mut ApiRequest,
) -> Result<Response, ApiError> {
    let body = request.bytes().await?;
    let schedule: Schedule = proto::json::decode(&body).map_err(|error| {
        ApiError::from_json("Failed to convert JSON into Schedule protobuf", error)
    })?;
    update(app, request, &schedule).await
}

/// The state that machines are moved to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MachineMode {
    Down,
    Up,
}

/// POST /machine/down and /machine/up.
pub(crate) async fn write_machines(
    app: &App,
    request: &mut ApiRequest,
    mode: MachineMode,
) -> Result<Response, ApiError> {
    let body = request.bytes().await?;
    let machines = ElementDecoder::new(body.len())
        .decode_list::<v1::MachineId>(&body, Limit::Machines)
        .map_err(|error| {
            ApiError::from_json_list("Failed to convert JSON into a list of MachineID", error)
        })?;
    set_machines(app, request, &machines, mode).await
}

/// UPDATE_MAINTENANCE_SCHEDULE.
pub(crate) async fn update(
    app: &App,
    request: &ApiRequest,
    schedule: &Schedule,
) -> Result<Response, ApiError> {
    let windows = convert::schedule_from_wire(schedule).map_err(|error| invalid(&error))?;
    set(app, request, MaintenanceUpdate::Schedule(windows)).await
}

/// START_MAINTENANCE and STOP_MAINTENANCE.
pub(super) async fn set_machines(
    app: &App,
    request: &ApiRequest,
    machines: &[v1::MachineId],
    mode: MachineMode,
) -> Result<Response, ApiError> {
    let machines = convert::machines_from_wire(machines).map_err(|error| invalid(&error))?;
    let update = match mode {
        MachineMode::Down => MaintenanceUpdate::Start(machines),
        MachineMode::Up => MaintenanceUpdate::Stop(machines),
    };
    set(app, request, update).await
}

async fn set(
    app: &App,
    request: &ApiRequest,
    update: MaintenanceUpdate,
) -> Result<Response, ApiError> {
    let action = match &update {
        MaintenanceUpdate::Schedule(_) => Action::UpdateMaintenanceSchedule,
        MaintenanceUpdate::Start(_) => Action::StartMaintenance,
        MaintenanceUpdate::Stop(_) => Action::StopMaintenance,
    };
    let permitted = app.config.authorizer.maintenance(request.principal.as_ref(), action);
    rules::set(app, request, Rule::Maintenance(update), permitted).await
}

fn invalid(error: &InvalidSchedule) -> ApiError {
    ApiError::bad_request(crate::api::request::error::capitalize(&error.to_string()))
}
