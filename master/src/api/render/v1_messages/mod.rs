//! Builds the response messages of the v1 operator API, independent of their encoding. `agents.rs`,
//! `frameworks.rs`, `tasks.rs`, `operations.rs` and `rules.rs` each convert one kind of object.

pub(crate) mod agents;
pub(crate) mod frameworks;
pub(crate) mod operations;
pub(crate) mod rules;
pub(crate) mod tasks;

use std::net::IpAddr;
use std::time::Duration;

use edge::version;
use proto::convert;
use proto::mesos::v1::master::Response;
use proto::mesos::v1::master::response::{
    GetFlags, GetHealth, GetLoggingLevel, GetMaintenanceSchedule, GetMaintenanceStatus, GetMaster,
    GetMetrics, GetQuota, GetRoles, GetVersion, GetWeights, Type,
};
use proto::mesos::v1::{self, Address, Flag, MasterInfo, Metric, TimeInfo, master_info};
use resources::format::wire::Format;
use resources::set::Resources;
use resources::types::id::{AgentId, ClusterId, FrameworkId, MasterId};
use resources::types::time::Timestamp;

use super::read_context::ReadContext;
use super::roles::Roles;
use super::unversioned;
use super::usage::Usage;
use crate::config::{self, Config};
use crate::leader::View;
use crate::leader::types::scheduler::InverseOfferResponse;
use crate::metrics::Sample;

fn response_of(kind: Type) -> Response {
    Response { r#type: Some(kind.into()), ..Response::default() }
}

pub(crate) fn health() -> Response {
    Response { get_health: Some(GetHealth { healthy: true }), ..response_of(Type::GetHealth) }
}

pub(crate) fn version() -> Response {
    let version_info = version::version_info();
    Response { get_version: Some(GetVersion { version_info }), ..response_of(Type::GetVersion) }
}

pub(crate) fn logging_level(config: &Config) -> Response {
    let get_logging_level = Some(GetLoggingLevel { level: config.verbosity.level() });
    Response { get_logging_level, ..response_of(Type::GetLoggingLevel) }
}

pub(crate) fn flags(config: &Config) -> Response {
    let flags = config
        .flags
        .iter()
        .map(|(name, value)| Flag { name: name.clone(), value: Some(value.clone()) })
        .collect();
    Response { get_flags: Some(GetFlags { flags }), ..response_of(Type::GetFlags) }
}

pub(crate) fn metrics(samples: &[Sample]) -> Response {
    let metrics = samples
        .iter()
        .filter_map(|sample| Some((sample.mesos.as_deref()?, sample.value)))
        .map(|(name, value)| Metric { name: name.to_owned(), value: Some(value) })
        .collect();
    Response { get_metrics: Some(GetMetrics { metrics }), ..response_of(Type::GetMetrics) }
}

/// Builds the `MasterInfo` that clients use to locate a master.
pub(crate) fn master_info(
    cluster_id: Option<&ClusterId>,
    id: MasterId,
    advertise: &config::Address,
    ip: Option<IpAddr>,
) -> MasterInfo {
    let capabilities = [
        master_info::capability::Type::AgentUpdate,
        master_info::capability::Type::AgentDraining,
        master_info::capability::Type::QuotaV2,
    ];
    MasterInfo {
        id: unversioned::master_id(cluster_id, id),
        // Network order read on a little-endian machine, as Mesos prints it.
        ip: match ip {
            Some(IpAddr::V4(ip)) => u32::from_le_bytes(ip.octets()),
            Some(IpAddr::V6(_)) | None => 0,
        },
        port: u32::from(advertise.port()),
        pid: Some(unversioned::master_pid(advertise)),
        hostname: Some(advertise.host().to_owned()),
        version: Some(version::MESOS_VERSION.to_owned()),
        address: Some(Address {
            hostname: Some(advertise.host().to_owned()),
            ip: ip.map(|ip| ip.to_string()),
            port: i32::from(advertise.port()),
        }),
        domain: None,
        capabilities: capabilities
            .into_iter()
            .map(|kind| master_info::Capability { r#type: Some(kind.into()) })
            .collect(),
    }
}

pub(crate) fn master(view: &View, config: &Config) -> Response {
    let cluster_id = view.state.cluster_id();
    let mut info = master_info(cluster_id, config.id, &config.advertise, config.ip);
    info.hostname = Some(config.description.hostname.clone());
    if let Some(address) = &mut info.address {
        address.hostname.clone_from(&info.hostname);
    }
    info.domain = config.description.domain.as_ref().map(proto::convert::domain::to_wire);
    let get_master = GetMaster {
        master_info: Some(info),
        start_time: Some(unversioned::seconds(view.identity.started_at)),
        elected_time: view.elected_at.map(unversioned::seconds),
    };
    Response { get_master: Some(get_master), ..response_of(Type::GetMaster) }
}

pub(crate) fn frameworks(context: &ReadContext<'_>) -> Response {
    let usage = Usage::of(&context.view.state);
    let get_frameworks = Some(frameworks::get(context, &usage));
    Response { get_frameworks, ..response_of(Type::GetFrameworks) }
}

pub(crate) fn executors(context: &ReadContext<'_>) -> Response {
    let usage = Usage::of(&context.view.state);
    let get_executors = Some(frameworks::get_executors(context, &usage));
    Response { get_executors, ..response_of(Type::GetExecutors) }
}

pub(crate) fn operations(context: &ReadContext<'_>) -> Response {
    Response { get_operations: Some(operations::get(context)), ..response_of(Type::GetOperations) }
}

pub(crate) fn roles(roles: &Roles<'_>) -> Response {
    let roles = roles.entries().map(|entry| v1::Role {
        name: entry.name().to_owned(),
        weight: entry.weight(),
        frameworks: entry.frameworks().map(framework_id).collect(),
        resources: to_wire(entry.in_use(), Format::Post),
    });
    Response { get_roles: Some(GetRoles { roles: roles.collect() }), ..response_of(Type::GetRoles) }
}

pub(crate) fn quota(context: &ReadContext<'_>) -> Response {
    let get_quota = GetQuota { status: rules::quota_status(context) };
    Response { get_quota: Some(get_quota), ..response_of(Type::GetQuota) }
}

pub(crate) fn maintenance_schedule(context: &ReadContext<'_>) -> Response {
    let schedule = rules::maintenance_schedule(context);
    Response {
        get_maintenance_schedule: Some(GetMaintenanceSchedule { schedule }),
        ..response_of(Type::GetMaintenanceSchedule)
    }
}

pub(crate) fn maintenance_status(
    context: &ReadContext<'_>,
    responses: &[InverseOfferResponse],
) -> Response {
    let status = rules::maintenance_status(context, responses);
    Response {
        get_maintenance_status: Some(GetMaintenanceStatus { status }),
        ..response_of(Type::GetMaintenanceStatus)
    }
}

pub(crate) fn weights(context: &ReadContext<'_>) -> Response {
    let get_weights = GetWeights { weight_infos: rules::weight_infos(context) };
    Response { get_weights: Some(get_weights), ..response_of(Type::GetWeights) }
}

pub(crate) fn framework_id(id: &FrameworkId) -> v1::FrameworkId {
    v1::FrameworkId { value: id.to_string() }
}

pub(crate) fn agent_id(id: &AgentId) -> v1::AgentId {
    v1::AgentId { value: id.to_string() }
}

fn to_wire(resources: &Resources, format: Format) -> Vec<v1::Resource> {
    convert::resource::list_to_wire(resources.iter(), format)
}

pub(crate) fn time(at: Timestamp) -> TimeInfo {
    TimeInfo { nanoseconds: i64::try_from(at.as_nanos()).unwrap_or(i64::MAX) }
}

pub(crate) fn duration(length: Duration) -> v1::DurationInfo {
    v1::DurationInfo { nanoseconds: i64::try_from(length.as_nanos()).unwrap_or(i64::MAX) }
}

#[cfg(test)]
mod tests;
