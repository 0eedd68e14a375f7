//! The JSON object of an agent in `/slaves`, `/state` and `/state-summary`.

use std::collections::BTreeMap;

use proto::convert::domain;
use resources::cluster::attribute::{Attribute, AttributeValue};
use resources::format::wire::ResourceForm;
use resources::set::Resources;
use resources::types::id::AgentId;
use serde::Serialize;

use super::{Amount, Summary, pid, seconds, to_forms};
use crate::api::render::capabilities::AGENT_CAPABILITIES;
use crate::api::render::read_context::ReadContext;
use crate::api::render::usage;
use crate::state::agents::Agent;
use crate::state::agents::activation::Activation;

/// An agent.
#[derive(Debug, Serialize)]
pub(crate) struct Slave<'a> {
    id: &'a AgentId,
    hostname: &'a str,
    port: u16,
    pid: String,
    version: &'a str,
    attributes: BTreeMap<&'a str, Amount>,
    #[serde(skip_serializing_if = "Option::is_none")]
    domain: Option<serde_json::Value>,
    registered_time: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    reregistered_time: Option<f64>,
    active: bool,
    deactivated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    drain_info: Option<DrainInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    estimated_drain_start_time_seconds: Option<f64>,
    /// The time at which the agent was marked unreachable, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    unreachable_time: Option<f64>,
    capabilities: &'static [&'static str],
    resources: Summary<'a>,
    used_resources: Summary<'a>,
    offered_resources: Summary<'static>,
    reserved_resources: BTreeMap<String, Summary<'static>>,
    unreserved_resources: Summary<'a>,
    resource_version: u64,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    full: Option<Full>,
}

/// The state and settings of a running or finished drain.
#[derive(Debug, Serialize)]
struct DrainInfo {
    state: &'static str,
    config: DrainConfig,
}

#[derive(Debug, Serialize)]
struct DrainConfig {
    #[serde(skip_serializing_if = "Option::is_none")]
    max_grace_period: Option<MaxGracePeriod>,
    mark_gone: bool,
}

#[derive(Debug, Serialize)]
struct MaxGracePeriod {
    nanoseconds: u128,
}

/// The keys that only `/slaves` has.
#[derive(Debug, Serialize)]
struct Full {
    reserved_resources_full: BTreeMap<String, Vec<ResourceForm>>,
    unreserved_resources_full: Vec<ResourceForm>,
    used_resources_full: Vec<ResourceForm>,
    offered_resources_full: Vec<ResourceForm>,
}

/// Whether to list each resource in addition to the summaries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Full,
    Summaries,
}

/// A known agent that has not reregistered with this leader.
#[derive(Debug, Serialize)]
pub(crate) struct RecoveredSlave<'a> {
    id: &'a str,
    hostname: &'a str,
    port: u16,
    attributes: BTreeMap<&'a str, Amount>,
    #[serde(skip_serializing_if = "Option::is_none")]
    domain: Option<serde_json::Value>,
}

impl<'a> Slave<'a> {
    /// Builds the object. Totals are the same for every caller; reservations of roles that the
    /// caller may not view are omitted.
    pub(crate) fn of(context: &ReadContext<'a>, agent: &'a Agent, detail: Detail) -> Self {
        let viewer = &context.viewer;
        let total = &agent.total;
        let mut reserved = total.reservations();
        reserved.retain(|role, _| viewer.can_view_role(role.as_str()));
        let summary = |resources: &Resources| Summary::of(resources.iter()).into_owned();
        Self {
            id: &agent.id,
            hostname: &agent.info.hostname,
            port: agent.info.port,
            pid: pid(agent),
            version: &agent.info.version,
            attributes: attributes(&agent.info.attributes),
            domain: agent.info.domain.as_deref().map(domain::to_json),
            registered_time: seconds(agent.registered_at),
            reregistered_time: agent.reregistered_at.map(seconds),
            active: context.is_active(agent),
            deactivated: !agent.activation.is_active(),
            drain_info: DrainInfo::of(&agent.activation),
            estimated_drain_start_time_seconds: agent
                .activation
                .drain()
                .map(|drain| seconds(drain.since)),
            unreachable_time: agent.presence.unreachable_since().map(seconds),
            capabilities: AGENT_CAPABILITIES,
            resources: Summary::of(total.iter()),
            used_resources: Summary::of(agent.used.iter()),
            offered_resources: summary(&context.offers.offered_on(&agent.id)),
            reserved_resources: reserved
                .iter()
                .map(|(role, resources)| (role.to_string(), summary(resources)))
                .collect(),
            unreserved_resources: Summary::of(total.iter().filter(|it| !it.is_reserved())),
            resource_version: agent.resource_version,
            full: (detail == Detail::Full).then(|| Full {
                reserved_resources_full: reserved
                    .iter()
                    .map(|(role, resources)| {
                        (role.to_string(), to_forms(&viewer.visible(resources)))
                    })
                    .filter(|(_, visible)| !visible.is_empty())
                    .collect(),
                unreserved_resources_full: to_forms(&total.unreserved()),
                used_resources_full: to_forms(&viewer.visible(&usage::allocated(agent))),
                offered_resources_full: to_forms(
                    &viewer.visible(&context.offers.allocated_on(&agent.id)),
                ),
            }),
        }
    }

    /// Returns the agent id.
    pub(crate) const fn id(&self) -> &'a AgentId {
        self.id
    }
}

impl DrainInfo {
    fn of(activation: &Activation) -> Option<Self> {
        let (state, drain) = match activation {
            Activation::Active | Activation::Deactivated => return None,
            Activation::Draining(drain) => ("DRAINING", drain),
            Activation::Drained(drain) => ("DRAINED", drain),
        };
        let max_grace_period =
            drain.max_grace.map(|grace| MaxGracePeriod { nanoseconds: grace.as_nanos() });
        Some(Self { state, config: DrainConfig { max_grace_period, mark_gone: drain.mark_gone } })
    }
}

impl<'a> RecoveredSlave<'a> {
    /// Builds the object for an agent.
    pub(crate) fn of(agent: &'a Agent) -> Self {
        Self {
            id: agent.id.as_str(),
            hostname: &agent.info.hostname,
            port: agent.info.port,
            attributes: attributes(&agent.info.attributes),
            domain: agent.info.domain.as_deref().map(domain::to_json),
        }
    }
}

fn attributes(attributes: &[Attribute]) -> BTreeMap<&str, Amount> {
    let shown = attributes.iter().map(|attribute| {
        let amount = match &attribute.value {
            AttributeValue::Scalar(scalar) => Amount::Number(scalar.to_f64()),
            AttributeValue::Ranges(ranges) => Amount::Text(ranges.to_string()),
            AttributeValue::Text(text) => Amount::Text(text.clone()),
        };
        (attribute.name.as_str(), amount)
    });
    shown.collect()
}
