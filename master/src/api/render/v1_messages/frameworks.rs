//! The responses of GET_FRAMEWORKS and GET_EXECUTORS.

use proto::convert;
use proto::mesos::v1;
use proto::mesos::v1::master::response::{
    GetExecutors, GetFrameworks, get_executors, get_frameworks,
};
use resources::format::wire::Format;
use resources::set::Resources;

use super::{agent_id, framework_id, time, to_wire};
use crate::api::render::read_context::ReadContext;
use crate::api::render::unversioned;
use crate::api::render::unversioned::framework::FrameworkState;
use crate::api::render::unversioned::stored_info;
use crate::api::render::usage::{RunningExecutor, Usage, allocated_to};
use crate::leader::types::scheduler::Offer;
use crate::state::frameworks::Framework;

pub(crate) fn get(context: &ReadContext<'_>, usage: &Usage<'_>) -> GetFrameworks {
    let message = |framework, state| self::framework(context, usage, framework, state);
    let live = context.frameworks().map(|framework| message(framework, FrameworkState::Live));
    let completed = context.completed_frameworks();
    GetFrameworks {
        frameworks: live.collect(),
        completed_frameworks: completed
            .map(|ended| message(ended, FrameworkState::Completed))
            .collect(),
        ..GetFrameworks::default()
    }
}

fn framework(
    context: &ReadContext<'_>,
    usage: &Usage<'_>,
    framework: &Framework,
    state: FrameworkState,
) -> get_frameworks::Framework {
    let offers = || context.offers.for_framework(&framework.id);
    let allocated = context.viewer.visible(&usage.allocated(&framework.id));
    get_frameworks::Framework {
        offers: offers().map(offer).collect(),
        offered_resources: offers().flat_map(offer_resources).collect(),
        ..from_state(framework, &allocated, state)
    }
}

/// Converts a framework from replicated state only, without the leader's offers.
pub(crate) fn from_state(
    framework: &Framework,
    allocated: &Resources,
    state: FrameworkState,
) -> get_frameworks::Framework {
    let is_live = state == FrameworkState::Live;
    let connected = is_live && framework.is_subscribed();
    get_frameworks::Framework {
        framework_info: info(framework),
        active: connected,
        connected,
        registered_time: Some(time(framework.subscribed_at)),
        reregistered_time: framework.resubscribed_at.map(time),
        unregistered_time: framework.removed_at.filter(|_| !is_live).map(time),
        offers: Vec::new(),
        inverse_offers: Vec::new(),
        allocated_resources: to_wire(allocated, Format::Post),
        offered_resources: Vec::new(),
        recovered: false,
        offer_constraints: stored_info::constraints(framework),
    }
}

/// Returns the stored `FrameworkInfo` with the assigned id and the effective values.
pub(crate) fn info(framework: &Framework) -> v1::FrameworkInfo {
    proto::convert::framework::to_wire(&framework.info, &framework.id)
}

fn offer_resources(offer: &Offer) -> Vec<v1::Resource> {
    to_wire(&allocated_to(&offer.resources, &offer.role), Format::Post)
}

/// Converts an offer for operators. The framework's own copy depends on its capabilities.
fn offer(offer: &Offer) -> v1::Offer {
    v1::Offer {
        id: v1::OfferId { value: offer.offer_id.to_string() },
        framework_id: framework_id(&offer.framework_id),
        agent_id: agent_id(&offer.agent_id),
        hostname: offer.agent.hostname.clone(),
        resources: offer_resources(offer),
        executor_ids: offer
            .executor_ids
            .iter()
            .map(|id| v1::ExecutorId { value: id.to_string() })
            .collect(),
        attributes: offer.agent.attributes.iter().map(convert::attribute::to_wire).collect(),
        url: Some(convert::offer::url(&offer.agent)),
        allocation_info: Some(v1::resource::AllocationInfo { role: Some(offer.role.to_string()) }),
        unavailability: offer
            .unavailability
            .as_ref()
            .map(convert::maintenance::unavailability_to_wire),
        domain: offer.agent.domain.as_deref().map(convert::domain::to_wire),
    }
}

/// Returns the executors of all registered frameworks.
pub(crate) fn get_executors(context: &ReadContext<'_>, usage: &Usage<'_>) -> GetExecutors {
    let all = context.frameworks().flat_map(|framework| context.executors(framework, usage));
    GetExecutors { executors: all.map(executor).collect(), ..GetExecutors::default() }
}

fn executor(running: &RunningExecutor<'_>) -> get_executors::Executor {
    let RunningExecutor { agent_id, name, executor } = running;
    let own = executor.info.resources.iter();
    let resources: Vec<_> =
        own.map(|resource| unversioned::allocated(resource, &executor.role)).collect();
    get_executors::Executor {
        executor_info: v1::ExecutorInfo {
            executor_id: v1::ExecutorId { value: name.executor_id.to_string() },
            framework_id: Some(framework_id(&name.framework_id)),
            resources: convert::resource::list_to_wire(resources.iter(), Format::Post),
            ..stored_info::executor(executor)
        },
        agent_id: super::agent_id(agent_id),
    }
}
