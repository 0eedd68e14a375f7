//! Describes the agent to custom executors and to clients of the v1 API.

use proto::convert;
use proto::mesos::v1;
use resources::format::wire::Format;
use resources::types::id::AgentId;

use crate::core::event::Identity;

/// Builds the agent's `AgentInfo`.
pub(crate) fn agent_info(identity: &Identity, agent_id: Option<&AgentId>) -> v1::AgentInfo {
    let info = &identity.info;
    let id = agent_id.map(|id| v1::AgentId { value: id.to_string() });
    v1::AgentInfo {
        hostname: info.hostname.clone(),
        resources: info
            .resources
            .iter()
            .map(|resource| convert::resource::to_wire(resource, Format::Post))
            .collect(),
        attributes: info.attributes.iter().map(convert::attribute::to_wire).collect(),
        id,
        port: Some(info.port.into()),
        domain: info.domain.as_deref().map(convert::domain::to_wire),
    }
}
