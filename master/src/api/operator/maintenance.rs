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
use crate::api::render::read_context::Picture;
use crate::api::request::Incoming;
use crate::api::request::error::Failure;
use crate::api::write::rules;
use crate::auth::Action;
use crate::leader::types::scheduler::InverseAnswer;
use crate::state::Rule;
use crate::state::cluster::maintenance::MaintenanceUpdate;

/// Returns the schedule, or an empty one if the caller may not view it.
pub(crate) fn schedule(picture: &Picture<'_>) -> Schedule {
    if !picture.viewer.sees_schedule() {
        return Schedule::default();
    }
    let windows = picture.view.state.maintenance().windows.iter();
    let windows = windows.filter_map(|window| {
        convert::window_to_wire(window.machines.iter(), &window.unavailability)
    });
    Schedule { windows: windows.collect() }
}

/// Returns the draining machines, with the frameworks' inverse offer responses, and the down
/// machines.
pub(crate) fn status(picture: &Picture<'_>, answers: &[InverseAnswer]) -> ClusterStatus {
    if !picture.viewer.sees_maintenance() {
        return ClusterStatus::default();
    }
    let maintenance = picture.view.state.maintenance();
    let mut statuses: BTreeMap<MachineId, Vec<InverseOfferStatus>> = BTreeMap::new();
    for answer in answers {
        let Some(agent) = picture.view.state.agent(&answer.agent_id) else { continue };
        for machine in MachineId::of_agent(&agent.info.hostname, &agent.info.host) {
            statuses.entry(machine).or_default().push(said(answer));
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

fn said(answer: &InverseAnswer) -> InverseOfferStatus {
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
    incoming: &mut Incoming,
) -> Result<Response, Failure> {
    let body = incoming.bytes().await?;
    let schedule: Schedule = proto::json::decode(&body).map_err(|error| {
        Failure::of_json("Failed to convert JSON into Schedule protobuf", error)
    })?;
    update(app, incoming, &schedule).await
}

/// The state that machines are moved to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    Down,
    Up,
}

/// POST /machine/down and /machine/up.
pub(crate) async fn write_machines(
    app: &App,
    incoming: &mut Incoming,
    way: Way,
) -> Result<Response, Failure> {
    let body = incoming.bytes().await?;
    let machines = ElementDecoder::new(body.len())
        .decode_list::<v1::MachineId>(&body, Limit::Machines)
        .map_err(|error| {
            Failure::of_json_list("Failed to convert JSON into a list of MachineID", error)
        })?;
    machine(app, incoming, &machines, way).await
}

/// UPDATE_MAINTENANCE_SCHEDULE.
pub(crate) async fn update(
    app: &App,
    incoming: &Incoming,
    schedule: &Schedule,
) -> Result<Response, Failure> {
    let windows = convert::schedule_from_wire(schedule).map_err(|error| invalid(&error))?;
    set(app, incoming, MaintenanceUpdate::Schedule(windows)).await
}

/// START_MAINTENANCE and STOP_MAINTENANCE.
pub(super) async fn machine(
    app: &App,
    incoming: &Incoming,
    machines: &[v1::MachineId],
    way: Way,
) -> Result<Response, Failure> {
    let machines = convert::machines_from_wire(machines).map_err(|error| invalid(&error))?;
    let update = match way {
        Way::Down => MaintenanceUpdate::Start(machines),
        Way::Up => MaintenanceUpdate::Stop(machines),
    };
    set(app, incoming, update).await
}

async fn set(
    app: &App,
    incoming: &Incoming,
    update: MaintenanceUpdate,
) -> Result<Response, Failure> {
    let action = match &update {
        MaintenanceUpdate::Schedule(_) => Action::UpdateMaintenanceSchedule,
        MaintenanceUpdate::Start(_) => Action::StartMaintenance,
        MaintenanceUpdate::Stop(_) => Action::StopMaintenance,
    };
    let permitted = app.config.authorizer.maintenance(incoming.principal.as_ref(), action);
    rules::set(app, incoming, Rule::Maintenance(update), permitted).await
}

fn invalid(error: &InvalidSchedule) -> Failure {
    Failure::bad_request(crate::api::request::error::sentence(&error.to_string()))
}
