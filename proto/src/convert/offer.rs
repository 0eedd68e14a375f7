//! Builds offers in the resource format that a framework's capabilities call for. An offer can
//! list thousands of reservations, so it is serialized directly, like the messages of `render`.

use agent_protocol::message::AgentInfo;
use resources::cluster::capability::FrameworkCapability;
use resources::format::wire::Format;
use resources::resource::Resource;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{AgentId, ExecutorId, FrameworkId, OfferId};
use resources::types::role::Role;

use crate::convert::attribute;
use crate::convert::render::{Render, resource};
use crate::convert::resource::try_to_wire;
use crate::mesos::v1;
use crate::mesos::v1::scheduler::event::Type;
use crate::writer::{JsonWriter, MessageWriter, ProtobufWriter};

/// Path of an agent's own API, as Mesos names the process.
const AGENT_PATH: &str = "/slave(1)";

/// The resource format that a framework understands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OfferFormat {
    format: Format,
    is_multi_role: bool,
}

impl OfferFormat {
    /// Derives the format from the framework's capabilities.
    #[must_use]
    pub fn of(info: &FrameworkInfo) -> Self {
        let format = if info.has(FrameworkCapability::ReservationRefinement) {
            Format::Post
        } else {
            Format::Pre
        };
        Self { format, is_multi_role: info.has(FrameworkCapability::MultiRole) }
    }

    /// Converts resources without an allocation role, omitting those that the format cannot
    /// express.
    pub fn resources<'r>(
        self,
        resources: impl IntoIterator<Item = &'r Resource>,
    ) -> Vec<v1::Resource> {
        let unallocated =
            |resource: &Resource| Resource { allocation_role: None, ..resource.clone() };
        let wire = |resource: &Resource| try_to_wire(&unallocated(resource), self.format).ok();
        resources.into_iter().filter_map(wire).collect()
    }

    /// Builds an offer.
    #[must_use]
    pub fn offer(self, parts: &OfferParts<'_>) -> v1::Offer {
        (self, parts).build()
    }

    /// Serializes an OFFERS event as JSON.
    #[must_use]
    pub fn json_event(self, offers: &[OfferParts<'_>]) -> Vec<u8> {
        let mut out = Vec::new();
        JsonWriter::append(&mut out, |it| it.object(|writer| self.write_event(offers, writer)));
        out
    }

    /// Serializes an OFFERS event as protobuf.
    #[must_use]
    pub fn protobuf_event(self, offers: &[OfferParts<'_>]) -> Vec<u8> {
        let mut writer = ProtobufWriter(Vec::new());
        self.write_event(offers, &mut writer);
        writer.0
    }

    fn write_event(self, offers: &[OfferParts<'_>], writer: &mut impl MessageWriter) {
        writer.enumerator((1, "type"), (Type::Offers.into(), Type::Offers.as_str_name()));
        writer.message((3, "offers"), |writer| {
            writer.list((1, "offers"), offers, |parts, writer| (self, parts).write(writer));
        });
    }
}

impl Render for (OfferFormat, &OfferParts<'_>) {
    fn write(&self, writer: &mut impl MessageWriter) {
        let (OfferFormat { format, is_multi_role }, parts) = *self;
        let (agent, role) = (parts.agent, is_multi_role.then_some(parts.role));
        writer.id((1, "id"), Some(parts.offer_id.as_str()));
        writer.id((2, "framework_id"), Some(parts.framework_id.as_str()));
        writer.id((3, "agent_id"), Some(parts.agent_id.as_str()));
        writer.text((4, "hostname"), &agent.hostname);
        let listed = parts.resources.iter().filter(|it| format != Format::Pre || !it.is_refined());
        writer
            .list((5, "resources"), listed, |it, writer| resource::write(it, role, format, writer));
        writer.list((6, "executor_ids"), parts.executor_ids, |id, writer| {
            writer.text((1, "value"), id.as_str());
        });
        let attributes: Vec<_> = agent.attributes.iter().map(attribute::to_wire).collect();
        writer.prebuilt_list((7, "attributes"), &attributes);
        writer.prebuilt((8, "url"), Some(&url(agent)));
        writer.prebuilt((9, "unavailability"), parts.unavailability.as_ref());
        if let Some(role) = role {
            writer
                .message((10, "allocation_info"), |writer| writer.text((1, "role"), role.as_str()));
        }
        writer
            .prebuilt((11, "domain"), agent.domain.as_deref().map(super::domain::to_wire).as_ref());
    }
}

/// The contents of an offer.
#[derive(Debug, Clone)]
pub struct OfferParts<'a> {
    /// The offer's id.
    pub offer_id: &'a OfferId,
    /// The receiving framework.
    pub framework_id: &'a FrameworkId,
    /// The allocation role.
    pub role: &'a Role,
    /// The agent's id.
    pub agent_id: &'a AgentId,
    /// The agent's info.
    pub agent: &'a AgentInfo,
    /// The offered resources.
    pub resources: Vec<&'a Resource>,
    /// The framework's executors on the agent.
    pub executor_ids: &'a [ExecutorId],
    /// The agent's scheduled maintenance.
    pub unavailability: Option<v1::Unavailability>,
}

/// Returns the URL of the agent's API.
#[must_use]
pub fn url(agent: &AgentInfo) -> v1::Url {
    v1::Url {
        scheme: "http".to_owned(),
        address: v1::Address {
            hostname: Some(agent.hostname.clone()),
            // Clients pass only `ip` to their tasks, so it is set even if the host is a name.
            ip: Some(agent.host.trim_matches(['[', ']']).to_owned()),
            port: i32::from(agent.port),
        },
        path: Some(AGENT_PATH.to_owned()),
        query: Vec::new(),
        fragment: None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::time::Duration;

    use resources::format::parse;
    use resources::types::raw_message::RawMessage;

    use super::*;

    fn framework(capabilities: &[FrameworkCapability]) -> FrameworkInfo {
        FrameworkInfo {
            name: String::new(),
            user: String::new(),
            principal: None,
            roles: BTreeSet::new(),
            capabilities: capabilities.iter().copied().collect(),
            failover_timeout: Duration::ZERO,
            checkpoint: false,
            hostname: String::new(),
            min_allocatable: BTreeMap::new(),
            wire: RawMessage::default(),
        }
    }

    fn agent(host: &str) -> AgentInfo {
        AgentInfo {
            hostname: "node".to_owned(),
            host: host.to_owned(),
            port: 5061,
            version: String::new(),
            attributes: parse::attributes("rack:r1").unwrap(),
            resources: [].into(),
            shortfall: Vec::new(),
            domain: None,
        }
    }

    fn offer(capabilities: &[FrameworkCapability]) -> v1::Offer {
        let refined = r#"[{"name":"mem","type":"SCALAR","scalar":{"value":5},"reservations":[
            {"type":"STATIC","role":"a"},{"type":"DYNAMIC","role":"a/b"}]}]"#;
        let forms: Vec<resources::format::wire::ResourceForm> =
            serde_json::from_str(refined).unwrap();
        let refined = Resource::try_from(forms[0].clone()).unwrap();
        let set = parse::resources_text("cpus:2;disk(a):10", &Role::star()).unwrap();
        let parts = OfferParts {
            offer_id: &OfferId::parse("o").unwrap(),
            framework_id: &FrameworkId::parse("f").unwrap(),
            role: &Role::parse("a/b").unwrap(),
            agent_id: &AgentId::parse("s").unwrap(),
            agent: &agent("10.0.0.7"),
            resources: set.iter().chain([&refined]).collect(),
            executor_ids: &[ExecutorId::parse("e").unwrap()],
            unavailability: Some(v1::Unavailability::default()),
        };
        let format = OfferFormat::of(&framework(capabilities));
        let offer = format.offer(&parts);
        let unallocated = |it: &v1::Resource| v1::Resource { allocation_info: None, ..it.clone() };
        let listed: Vec<_> = offer.resources.iter().map(unallocated).collect();
        assert_eq!(listed, format.resources(parts.resources.iter().copied()));
        let event = v1::scheduler::Event {
            r#type: Some(Type::Offers.into()),
            offers: Some(v1::scheduler::event::Offers { offers: vec![offer.clone(); 2] }),
            ..Default::default()
        };
        let twice = [parts.clone(), parts];
        assert_eq!(format.json_event(&twice), crate::json::encode_response(&event));
        assert_eq!(format.protobuf_event(&twice), prost::Message::encode_to_vec(&event));
        offer
    }

    #[test]
    fn legacy_framework_gets_the_pre_refinement_format() {
        let offer = offer(&[]);
        assert_eq!(offer.allocation_info, None);
        assert_eq!(offer.resources.len(), 2, "a refined reservation has no old form");
        for resource in &offer.resources {
            assert_eq!(resource.allocation_info, None);
            assert!(resource.reservations.is_empty());
        }
        let role = |name: &str| {
            let mut found = offer.resources.iter().filter(|resource| resource.name == name);
            found.next().unwrap().role.clone()
        };
        assert_eq!((role("cpus").as_deref(), role("disk").as_deref()), (Some("*"), Some("a")));
        let url = offer.url.unwrap();
        assert_eq!((url.scheme.as_str(), url.path.as_deref()), ("http", Some("/slave(1)")));
        assert_eq!(url.address.ip.as_deref(), Some("10.0.0.7"));
        assert_eq!((offer.hostname.as_str(), offer.attributes.len()), ("node", 1));
        assert_eq!(offer.executor_ids[0].value, "e");
    }

    #[test]
    fn url_ip_falls_back_to_the_host_name() {
        for (host, expected) in [
            ("10.0.0.7", "10.0.0.7"),
            ("[fd00::7]", "fd00::7"),
            ("node-7.example", "node-7.example"),
        ] {
            assert_eq!(url(&agent(host)).address.ip.as_deref(), Some(expected));
        }
    }

    #[test]
    fn capable_framework_gets_stacks_and_allocation_info() {
        use FrameworkCapability::{MultiRole, ReservationRefinement};
        let offer = offer(&[MultiRole, ReservationRefinement]);
        assert_eq!(offer.allocation_info.unwrap().role.as_deref(), Some("a/b"));
        assert_eq!(offer.resources.len(), 3);
        for resource in offer.resources {
            assert_eq!(resource.allocation_info.unwrap().role.as_deref(), Some("a/b"));
            assert_eq!((resource.role, resource.reservation), (None, None));
        }
    }
}
