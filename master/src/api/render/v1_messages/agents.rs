//! The agents of GET_AGENTS, with their total, allocated and offered resources.

use proto::convert::render::{RenderedAgent, RenderedAgentInfo};
use proto::mesos::v1;
use resources::set::Resources;
use resources::types::role::Role;

use crate::api::render::read_context::ReadContext;
use crate::api::render::{capabilities, unversioned, usage};
use crate::auth::Viewer;
use crate::state::agents::Agent;
use crate::state::agents::activation::Activation;

pub(crate) fn agent<'a>(context: &ReadContext<'a>, agent: &'a Agent) -> RenderedAgent<'a> {
    let offers = context.offers.for_agent(&agent.id);
    RenderedAgent {
        active: context.is_active(agent),
        offered: visible(offers.map(|offer| (&offer.role, &offer.resources)), &context.viewer),
        ..from_state(agent, &context.viewer)
    }
}

/// Converts an agent from replicated state only, without the leader's connections and offers.
pub(crate) fn from_state<'a>(agent: &'a Agent, viewer: &Viewer<'_>) -> RenderedAgent<'a> {
    RenderedAgent {
        info: info(agent, viewer),
        active: agent.presence.is_present() && agent.activation.is_active(),
        pid: unversioned::pid(agent),
        registered_at: agent.registered_at,
        reregistered_at: agent.reregistered_at,
        total: agent.total.iter().filter(|resource| viewer.can_view(resource)).collect(),
        allocated: visible(agent.used_by.iter().map(|((_, role), used)| (role, used)), viewer),
        offered: Vec::new(),
        capabilities: capabilities::AGENT_CAPABILITIES_V1,
        deactivated: !agent.activation.is_active(),
        drain_info: drain_info(agent),
        draining_since: agent.activation.drain().map(|drain| drain.since),
    }
}

/// Sums the resources that the caller may view, by role.
fn visible<'a>(
    shares: impl Iterator<Item = (&'a Role, &'a Resources)>,
    viewer: &Viewer<'_>,
) -> Vec<(&'a Role, Resources)> {
    let sums = usage::by_role(shares.filter(|(role, _)| viewer.can_view_role(role.as_str())));
    sums.into_iter().map(|(role, sum)| (role, viewer.visible(&sum))).collect()
}

/// Returns the state and settings of a running or finished drain.
pub(crate) fn drain_info(agent: &Agent) -> Option<v1::DrainInfo> {
    let (state, drain) = match agent.activation {
        Activation::Active | Activation::Deactivated => return None,
        Activation::Draining(drain) => (v1::DrainState::Draining, drain),
        Activation::Drained(drain) => (v1::DrainState::Drained, drain),
    };
    let config = v1::DrainConfig {
        max_grace_period: drain.max_grace.map(super::duration),
        mark_gone: Some(drain.mark_gone),
    };
    Some(v1::DrainInfo { state: state.into(), config })
}

pub(crate) fn info<'a>(agent: &'a Agent, viewer: &Viewer<'_>) -> RenderedAgentInfo<'a> {
    let declared = agent.info.resources.iter().filter(|resource| viewer.can_view(resource));
    RenderedAgentInfo { id: &agent.id, declared: &agent.info, resources: declared.collect() }
}
