//! Converts quotas, weights and maintenance to v1 messages.

use std::collections::BTreeMap;

use proto::convert::{self, maintenance};
use proto::mesos::v1::allocator::{InverseOfferStatus, inverse_offer_status::Status};
use proto::mesos::v1::maintenance::cluster_status::DrainingMachine;
use proto::mesos::v1::maintenance::{ClusterStatus, Schedule};
use proto::mesos::v1::quota::QuotaStatus;
use proto::mesos::v1::{self, WeightInfo};
use resources::cluster::machine::MachineId;

use crate::api::render::read_context::ReadContext;
use crate::leader::types::scheduler::InverseOfferResponse;

/// Returns the quotas that the caller may view.
pub(crate) fn quota_status(context: &ReadContext<'_>) -> QuotaStatus {
    let quotas = context.view.state.quotas();
    convert::quota::status(quotas.filter(|(role, _)| context.viewer.can_view_quota(role.as_str())))
}

/// Returns the explicitly set weights that the caller may view.
pub(crate) fn weight_infos(context: &ReadContext<'_>) -> Vec<WeightInfo> {
    let weights = context.view.state.weights();
    convert::quota::weights_to_wire(
        weights.filter(|(role, _)| context.viewer.can_view_role(role.as_str())),
    )
}

/// Returns the schedule, or an empty one if the caller may not view it.
pub(crate) fn maintenance_schedule(context: &ReadContext<'_>) -> Schedule {
    if !context.viewer.can_view_schedule() {
        return Schedule::default();
    }
    let windows = context.view.state.maintenance().windows.iter();
    let windows = windows.filter_map(|window| {
        maintenance::window_to_wire(window.machines.iter(), &window.unavailability)
    });
    Schedule { windows: windows.collect() }
}

/// Returns the draining machines, with the frameworks' inverse offer responses, and the down
/// machines.
pub(crate) fn maintenance_status(
    context: &ReadContext<'_>,
    responses: &[InverseOfferResponse],
) -> ClusterStatus {
    if !context.viewer.can_view_maintenance() {
        return ClusterStatus::default();
    }
    let maintenance = context.view.state.maintenance();
    let mut statuses: BTreeMap<MachineId, Vec<InverseOfferStatus>> = BTreeMap::new();
    for response in responses {
        let Some(agent) = context.view.state.agent(&response.agent_id) else { continue };
        for machine in MachineId::of_agent(&agent.info.hostname, &agent.info.host) {
            statuses.entry(machine).or_default().push(inverse_offer_status(response));
        }
    }
    let draining = maintenance.draining().map(|(machine, _)| DrainingMachine {
        id: maintenance::machine_to_wire(machine),
        statuses: statuses.remove(machine).unwrap_or_default(),
    });
    ClusterStatus {
        draining_machines: draining.collect(),
        down_machines: maintenance.down.iter().map(maintenance::machine_to_wire).collect(),
    }
}

fn inverse_offer_status(response: &InverseOfferResponse) -> InverseOfferStatus {
    let status = if response.is_accepted { Status::Accept } else { Status::Decline };
    InverseOfferStatus {
        status: status.into(),
        framework_id: v1::FrameworkId { value: response.framework_id.to_string() },
        timestamp: v1::TimeInfo {
            nanoseconds: i64::try_from(response.at.as_nanos()).unwrap_or(i64::MAX),
        },
    }
}
