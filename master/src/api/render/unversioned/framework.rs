//! The JSON object of a framework in `/frameworks`, `/state` and `/state-summary`.

use resources::cluster::capability::FrameworkCapability;
use resources::resource::Resource;
use resources::set::Resources;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::executor::ExecutorJson;
use super::{Summary, lazily, seconds, stored_info};
use crate::api::render::read_context::ReadContext;
use crate::api::render::usage::Usage;
use crate::leader::types::scheduler::Offer;
use crate::state::frameworks::Framework;

/// Whether a framework is registered or removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FrameworkState {
    /// The framework is registered.
    Live,
    /// The framework was removed.
    Completed,
}

/// A framework without its tasks, which are streamed separately.
#[derive(Clone, Copy)]
pub(crate) struct FrameworkJson<'a> {
    pub(crate) context: ReadContext<'a>,
    pub(crate) usage: &'a Usage<'a>,
    pub(crate) framework: &'a Framework,
    pub(crate) state: FrameworkState,
}

impl Serialize for FrameworkJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        self.write_fields(&mut map)?;
        self.write_lists(&mut map)?;
        map.end()
    }
}

impl<'a> FrameworkJson<'a> {
    fn write_fields<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let offered = self.write_summary(map)?;
        self.write_details(map)?;
        let everything = self.used().chain(offered.iter());
        map.serialize_entry("resources", &Summary::of(everything))
    }

    fn used(&self) -> impl Iterator<Item = &'a Resource> {
        self.usage.resources(&self.framework.id)
    }

    /// Returns whether the scheduler is subscribed.
    fn is_connected(&self) -> bool {
        self.state == FrameworkState::Live && self.framework.is_subscribed()
    }

    /// Writes the fields shared with `/state-summary` and returns the offered resources.
    pub(crate) fn write_summary<M: SerializeMap>(
        &self,
        map: &mut M,
    ) -> Result<Resources, M::Error> {
        let framework = self.framework;
        let stored = stored_info::framework(framework);
        let mut offered = Resources::new();
        let offers = self.context.offers.for_framework(&framework.id);
        offers.for_each(|offer| offered.add_all(&offer.resources));
        map.serialize_entry("id", &framework.id)?;
        map.serialize_entry("name", &framework.info.name)?;
        map.serialize_entry("used_resources", &Summary::of(self.used()))?;
        map.serialize_entry("offered_resources", &Summary::of(offered.iter()))?;
        map.serialize_entry("capabilities", &framework.info.capabilities)?;
        map.serialize_entry("hostname", &framework.info.hostname)?;
        map.serialize_entry("webui_url", &stored.webui_url.unwrap_or_default())?;
        map.serialize_entry("active", &self.is_connected())?;
        map.serialize_entry("connected", &self.is_connected())?;
        // Frameworks are replicated, so none is ever recovered from agents.
        map.serialize_entry("recovered", &false)?;
        Ok(offered)
    }

    fn write_details<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let framework = self.framework;
        let info = &framework.info;
        let ended = match self.state {
            FrameworkState::Live => None,
            FrameworkState::Completed => framework.removed_at,
        };
        map.serialize_entry("user", &info.user)?;
        map.serialize_entry("failover_timeout", &info.failover_timeout.as_secs_f64())?;
        map.serialize_entry("checkpoint", &info.checkpoint)?;
        map.serialize_entry("registered_time", &seconds(framework.subscribed_at))?;
        map.serialize_entry("unregistered_time", &ended.map_or(0.0, seconds))?;
        if let Some(principal) = &info.principal {
            map.serialize_entry("principal", principal)?;
        }
        if let Some(at) = framework.resubscribed_at {
            map.serialize_entry("reregistered_time", &seconds(at))?;
        }
        if info.has(FrameworkCapability::MultiRole) {
            map.serialize_entry("roles", &info.roles)?
        } else {
            map.serialize_entry("role", &info.roles.first())?
        }
        if let Some(labels) = stored_info::framework(framework).labels {
            map.serialize_entry("labels", &stored_info::labels(&labels))?;
        }
        if let Some(constraints) = stored_info::constraints(framework) {
            map.serialize_entry("offer_constraints", &stored_info::json(&constraints))?;
        }
        Ok(())
    }

    fn write_lists<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let (context, framework) = (&self.context, self.framework);
        let offers = || context.offers.for_framework(&framework.id).map(OfferJson::of);
        map.serialize_entry("offers", &lazily(offers))?;
        let executors = || context.executors(framework, self.usage).map(ExecutorJson::of);
        map.serialize_entry("executors", &lazily(executors))
    }
}

/// An outstanding offer.
#[derive(Debug, Serialize)]
struct OfferJson<'a> {
    id: &'a str,
    framework_id: &'a str,
    allocation_info: Allocation<'a>,
    slave_id: &'a str,
    resources: Summary<'a>,
}

#[derive(Debug, Serialize)]
struct Allocation<'a> {
    role: &'a str,
}

impl<'a> OfferJson<'a> {
    fn of(offer: &'a Offer) -> Self {
        Self {
            id: offer.offer_id.as_str(),
            framework_id: offer.framework_id.as_str(),
            allocation_info: Allocation { role: offer.role.as_str() },
            slave_id: offer.agent_id.as_str(),
            resources: Summary::of(offer.resources.iter()),
        }
    }
}
