//! Builds offers in the resource format that a framework's capabilities call for.

use agent_protocol::message::AgentInfo;
use resources::cluster::capability::FrameworkCapability;
use resources::format::wire::Format;
use resources::resource::Resource;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{AgentId, ExecutorId, FrameworkId, OfferId};
use resources::types::role::Role;

use crate::convert::attribute;
use crate::convert::resource::try_to_wire;
use crate::mesos::v1;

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

    /// Converts resources as allocated to `role`.
    pub fn allocated<'r>(
        self,
        resources: impl IntoIterator<Item = &'r Resource>,
        role: &Role,
    ) -> Vec<v1::Resource> {
        let mut wire = self.resources(resources);
        for resource in &mut wire {
            resource.allocation_info = self.allocation(role);
        }
        wire
    }

    fn allocation(self, role: &Role) -> Option<v1::resource::AllocationInfo> {
        let info = v1::resource::AllocationInfo { role: Some(role.to_string()) };
        self.is_multi_role.then_some(info)
    }

    /// Builds an offer.
    #[must_use]
    pub fn offer(self, parts: &OfferParts<'_>) -> v1::Offer {
        let OfferParts { offer_id, framework_id, role, agent_id, agent, resources, executor_ids } =
            parts;
        let executor = |id: &ExecutorId| v1::ExecutorId { value: id.to_string() };
        v1::Offer {
            id: v1::OfferId { value: offer_id.to_string() },
            framework_id: v1::FrameworkId { value: framework_id.to_string() },
            agent_id: v1::AgentId { value: agent_id.to_string() },
            hostname: agent.hostname.clone(),
            resources: self.allocated(resources.iter().copied(), role),
            executor_ids: executor_ids.iter().map(executor).collect(),
            attributes: agent.attributes.iter().map(attribute::to_wire).collect(),
            url: Some(url(agent)),
            unavailability: None,
            allocation_info: self.allocation(role),
            domain: agent.domain.as_deref().map(super::domain::to_wire),
        }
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
        };
        OfferFormat::of(&framework(capabilities)).offer(&parts)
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
