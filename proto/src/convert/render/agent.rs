//! Serializes the agents of GET_AGENTS and their `mesos.v1.AgentInfo`.

use std::iter;

use resources::cluster::message::AgentInfo;
use resources::format::wire::Format;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::AgentId;
use resources::types::role::Role;
use resources::types::time::Timestamp;

use super::{Listed, Shown, resource, write_time};
use crate::convert::attribute;
use crate::mesos::v1::master::response::get_agents;
use crate::mesos::v1::{self, agent_info::capability};
use crate::writer::{Field, Pen};

/// The data of a `mesos.v1.AgentInfo`.
#[derive(Debug)]
pub struct ShownAgentInfo<'a> {
    /// The agent's id.
    pub id: &'a AgentId,
    /// The info that the agent registered with.
    pub given: &'a AgentInfo,
    /// The declared resources that the caller may view.
    pub resources: Vec<&'a Resource>,
}

/// The data of one agent in GET_AGENTS.
#[derive(Debug)]
pub struct ShownAgent<'a> {
    /// The agent's info.
    pub info: ShownAgentInfo<'a>,
    /// Whether the agent is connected and usable.
    pub active: bool,
    /// Its address in Mesos' form.
    pub pid: String,
    /// The time of the first registration.
    pub registered_at: Timestamp,
    /// The time of the latest reregistration.
    pub reregistered_at: Option<Timestamp>,
    /// The total resources.
    pub total: Vec<&'a Resource>,
    /// The used resources, by allocation role.
    pub allocated: Vec<(&'a Role, Resources)>,
    /// The offered resources, by allocation role.
    pub offered: Vec<(&'a Role, Resources)>,
    /// The agent's capabilities.
    pub capabilities: &'a [capability::Type],
    /// Whether an operator has deactivated the agent.
    pub deactivated: bool,
    /// The drain state and configuration, if any.
    pub drain_info: Option<v1::DrainInfo>,
    /// The time at which draining started.
    pub draining_since: Option<Timestamp>,
}

impl ShownAgentInfo<'_> {
    /// Builds the message. Use `append` for long lists.
    #[must_use]
    pub fn message(&self) -> v1::AgentInfo {
        self.build()
    }

    /// Appends it as an element of a list.
    pub fn append(self, listed: Listed<'_>, out: &mut Vec<u8>) {
        listed.append(iter::once(self), out);
    }
}

impl ShownAgent<'_> {
    /// Builds the message. Use `append` for long lists.
    #[must_use]
    pub fn message(&self) -> get_agents::Agent {
        self.build()
    }

    /// Appends it as an element of a list.
    pub fn append(self, listed: Listed<'_>, out: &mut Vec<u8>) {
        listed.append(iter::once(self), out);
    }
}

impl Shown for ShownAgentInfo<'_> {
    fn write(&self, pen: &mut impl Pen) {
        pen.text((1, "hostname"), &self.given.hostname);
        pen.list((3, "resources"), &self.resources, |resource, pen| {
            resource::write(resource, None, Format::Post, pen);
        });
        let attributes: Vec<_> = self.given.attributes.iter().map(attribute::to_wire).collect();
        pen.built_list((5, "attributes"), &attributes);
        pen.id((6, "id"), Some(self.id.as_str()));
        pen.number((8, "port"), self.given.port.into());
    }
}

impl Shown for ShownAgent<'_> {
    fn write(&self, pen: &mut impl Pen) {
        pen.message((1, "agent_info"), |pen| self.info.write(pen));
        pen.flag((2, "active"), self.active);
        pen.text((3, "version"), &self.info.given.version);
        pen.text((4, "pid"), &self.pid);
        write_time((5, "registered_time"), Some(self.registered_at), pen);
        write_time((6, "reregistered_time"), self.reregistered_at, pen);
        pen.list((7, "total_resources"), &self.total, |resource, pen| {
            resource::write(resource, None, Format::Endpoint, pen);
        });
        write_by_role((8, "allocated_resources"), &self.allocated, pen);
        write_by_role((9, "offered_resources"), &self.offered, pen);
        pen.list((10, "capabilities"), self.capabilities, |kind, pen| {
            pen.enumerator((1, "type"), ((*kind).into(), kind.as_str_name()));
        });
        pen.flag((12, "deactivated"), self.deactivated);
        pen.built((13, "drain_info"), self.drain_info.as_ref());
        write_time((14, "estimated_drain_start_time"), self.draining_since, pen);
    }
}

fn write_by_role(field: Field, shares: &[(&Role, Resources)], pen: &mut impl Pen) {
    let all = shares.iter().flat_map(|(role, share)| share.iter().map(|each| (each, *role)));
    pen.list(field, all, |(resource, role), pen| {
        resource::write(resource, Some(role), Format::Endpoint, pen);
    });
}
