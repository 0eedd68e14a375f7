//! An agent of GET_AGENTS, and its `mesos.v1.AgentInfo`. Next: `summary.rs`.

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

/// What an agent has said of itself.
#[derive(Debug)]
pub struct ShownAgentInfo<'a> {
    /// Its name.
    pub id: &'a AgentId,
    /// What it registered with.
    pub given: &'a AgentInfo,
    /// Those of the resources in that which are shown.
    pub resources: Vec<&'a Resource>,
}

/// An agent on record.
#[derive(Debug)]
pub struct ShownAgent<'a> {
    /// What it has said of itself.
    pub info: ShownAgentInfo<'a>,
    /// Whether it is there and to be used.
    pub active: bool,
    /// Its address in Mesos' form.
    pub pid: String,
    /// When it registered first.
    pub registered_at: Timestamp,
    /// When it did so again.
    pub reregistered_at: Option<Timestamp>,
    /// What it has.
    pub total: Vec<&'a Resource>,
    /// What of that is used, by the role that it is allocated to.
    pub allocated: Vec<(&'a Role, Resources)>,
    /// What of that is offered, likewise.
    pub offered: Vec<(&'a Role, Resources)>,
    /// What it can do.
    pub capabilities: &'a [capability::Type],
    /// Whether an operator has taken it out of use.
    pub deactivated: bool,
    /// How it is being drained, or was.
    pub drain_info: Option<v1::DrainInfo>,
    /// Since when.
    pub draining_since: Option<Timestamp>,
}

impl ShownAgentInfo<'_> {
    /// The message, for who needs few of them.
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
    /// The message, for who needs few of them.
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
