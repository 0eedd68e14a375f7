//! Serializes the agents of GET_AGENTS and their `mesos.v1.AgentInfo`.

use std::iter;

use agent_protocol::message::AgentInfo;
use resources::format::wire::Format;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::AgentId;
use resources::types::role::Role;
use resources::types::time::Timestamp;

use super::{ListFormat, Render, resource, write_time};
use crate::convert::attribute;
use crate::mesos::v1::master::response::get_agents;
use crate::mesos::v1::{self, agent_info::capability};
use crate::writer::{Field, MessageWriter};

/// The data of a `mesos.v1.AgentInfo`.
#[derive(Debug)]
pub struct RenderedAgentInfo<'a> {
    /// The agent's id.
    pub id: &'a AgentId,
    /// The info that the agent registered with.
    pub declared: &'a AgentInfo,
    /// The declared resources that the caller may view.
    pub resources: Vec<&'a Resource>,
}

/// The data of one agent in GET_AGENTS.
#[derive(Debug)]
pub struct RenderedAgent<'a> {
    /// The agent's info.
    pub info: RenderedAgentInfo<'a>,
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

impl RenderedAgentInfo<'_> {
    /// Builds the message. Use `append` for long lists.
    #[must_use]
    pub fn message(&self) -> v1::AgentInfo {
        self.build()
    }

    /// Appends it as an element of a list.
    pub fn append(self, format: ListFormat<'_>, out: &mut Vec<u8>) {
        format.append(iter::once(self), out);
    }
}

impl RenderedAgent<'_> {
    /// Builds the message. Use `append` for long lists.
    #[must_use]
    pub fn message(&self) -> get_agents::Agent {
        self.build()
    }

    /// Appends it as an element of a list.
    pub fn append(self, format: ListFormat<'_>, out: &mut Vec<u8>) {
        format.append(iter::once(self), out);
    }
}

impl Render for RenderedAgentInfo<'_> {
    fn write(&self, writer: &mut impl MessageWriter) {
        writer.text((1, "hostname"), &self.declared.hostname);
        writer.list((3, "resources"), &self.resources, |resource, writer| {
            resource::write(resource, None, Format::Post, writer);
        });
        let attributes: Vec<_> = self.declared.attributes.iter().map(attribute::to_wire).collect();
        writer.prebuilt_list((5, "attributes"), &attributes);
        writer.id((6, "id"), Some(self.id.as_str()));
        writer.number((8, "port"), self.declared.port.into());
        let domain = self.declared.domain.as_deref().map(crate::convert::domain::to_wire);
        writer.prebuilt((10, "domain"), domain.as_ref());
    }
}

impl Render for RenderedAgent<'_> {
    fn write(&self, writer: &mut impl MessageWriter) {
        writer.message((1, "agent_info"), |writer| self.info.write(writer));
        writer.flag((2, "active"), self.active);
        writer.text((3, "version"), &self.info.declared.version);
        writer.text((4, "pid"), &self.pid);
        write_time((5, "registered_time"), Some(self.registered_at), writer);
        write_time((6, "reregistered_time"), self.reregistered_at, writer);
        writer.list((7, "total_resources"), &self.total, |resource, writer| {
            resource::write(resource, None, Format::Endpoint, writer);
        });
        write_by_role((8, "allocated_resources"), &self.allocated, writer);
        write_by_role((9, "offered_resources"), &self.offered, writer);
        writer.list((10, "capabilities"), self.capabilities, |kind, writer| {
            writer.enumerator((1, "type"), ((*kind).into(), kind.as_str_name()));
        });
        writer.flag((12, "deactivated"), self.deactivated);
        writer.prebuilt((13, "drain_info"), self.drain_info.as_ref());
        write_time((14, "estimated_drain_start_time"), self.draining_since, writer);
    }
}

fn write_by_role(field: Field, shares: &[(&Role, Resources)], writer: &mut impl MessageWriter) {
    let all = shares.iter().flat_map(|(role, share)| share.iter().map(|each| (each, *role)));
    writer.list(field, all, |(resource, role), writer| {
        resource::write(resource, Some(role), Format::Endpoint, writer);
    });
}
