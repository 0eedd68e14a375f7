//! The capabilities that this master reports for itself and for its agents.

use proto::mesos::v1::agent_info::capability::Type as Capability;

/// The capabilities of every Holdfast agent.
pub(crate) const AGENT_CAPABILITIES: &[&str] = &[
    "MULTI_ROLE",
    "HIERARCHICAL_ROLE",
    "RESERVATION_REFINEMENT",
    "RESOURCE_PROVIDER",
    "RESIZE_VOLUME",
    "AGENT_OPERATION_FEEDBACK",
    "AGENT_DRAINING",
    "TASK_RESOURCE_LIMITS",
];
/// The capabilities listed by GET_AGENTS. Older clients reject the whole response if it has an
/// unknown one. `/slaves` lists all.
pub(crate) const AGENT_CAPABILITIES_V1: &[Capability] =
    &[Capability::MultiRole, Capability::HierarchicalRole, Capability::ReservationRefinement];
/// The capabilities of every Holdfast master.
pub(crate) const MASTER_CAPABILITIES: &[&str] = &["AGENT_UPDATE", "AGENT_DRAINING", "QUOTA_V2"];
