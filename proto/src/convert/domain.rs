//! Converts the fault domains of masters and agents.

use agent_protocol::message::Domain;
use serde_json::{Value, json};

use crate::mesos::v1::DomainInfo;
use crate::mesos::v1::domain_info::FaultDomain;
use crate::mesos::v1::domain_info::fault_domain::{RegionInfo, ZoneInfo};

/// Returns the message's fault domain, if it has one.
#[must_use]
pub fn from_wire(info: DomainInfo) -> Option<Domain> {
    info.fault_domain.map(|domain| Domain { region: domain.region.name, zone: domain.zone.name })
}

/// Builds the message.
#[must_use]
pub fn to_wire(domain: &Domain) -> DomainInfo {
    let region = RegionInfo { name: domain.region.clone() };
    let zone = ZoneInfo { name: domain.zone.clone() };
    DomainInfo { fault_domain: Some(FaultDomain { region, zone }) }
}

/// Builds the JSON of the unversioned endpoints.
#[must_use]
pub fn to_json(domain: &Domain) -> Value {
    json!({"fault_domain": {"region": {"name": domain.region}, "zone": {"name": domain.zone}}})
}
