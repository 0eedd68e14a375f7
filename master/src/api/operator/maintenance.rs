//! Machine maintenance: `/maintenance/schedule`, `/maintenance/status`, `/machine/down`,
//! `/machine/up` and the equivalent v1 calls.
//!
//! A machine is identified by a case-insensitive hostname, an IPv4 address, or both. An update
//! replaces the schedule, which must list all machines that are down, and the affected offers are
//! made again with `unavailability`. STOP_MAINTENANCE removes machines from the schedule, and lets
//! their agents register again.

use axum::response::Response;
use proto::convert::maintenance as convert;
use proto::json::ElementDecoder;
use proto::limits::Limit;
use proto::mesos::v1;
use proto::mesos::v1::maintenance::Schedule;
use resources::cluster::machine::InvalidSchedule;

use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::route::MachineMode;
use crate::api::write::rules;
use crate::auth::Action;
use crate::state::Rule;
use crate::state::cluster::maintenance::MaintenanceUpdate;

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

/// POST /machine/down and /machine/up.
pub(crate) async fn write_machines(
    app: &App,
    request: &mut ApiRequest,
    mode: MachineMode,
) -> Result<Response, ApiError> {
    let body = request.bytes().await?;
    let machines = ElementDecoder::new(body.len())
        .decode_list::<v1::MachineId>(&body, Limit::Machines)
        .map_err(|(index, error)| {
            ApiError::from_json_list(
                "Failed to convert JSON into a list of MachineID",
                index,
                error,
            )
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
