//! The results of `explain`: the allocation check that failed and the figures behind it.

use std::fmt;
use std::time::Duration;

use resources::resource::value::Scalar;
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId};
use resources::types::role::Role;

use super::types::MinAllocatable;

/// The allocation check that prevents an offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The framework is not connected.
    Disconnected,
    /// The framework suppressed offers for this role.
    Suppressed,
    /// Quota is set, and the new leader is waiting for agents to re-register.
    Recovering,
    /// The agent is disconnected or deactivated, or must be reconciled.
    Inactive,
    /// The agent's host is not on the whitelist.
    Unlisted,
    /// The agent has GPUs, and the framework lacks GPU_RESOURCES.
    Gpus,
    /// The agent is in another region, and the framework lacks REGION_AWARE.
    Region,
    /// The agent does not support hierarchical roles.
    FlatRoles,
    /// The agent does not match the framework's offer constraints.
    Constraints,
    /// A decline filter covers the free resources.
    Refused,
    /// Too little is free apart from resources guarded for other owners.
    Owner,
    /// Quota allows too little of the free resources.
    Quota,
    /// The free resources are below the minimum for an offer.
    Resources,
    /// Only shared volumes are free, and the framework already has an offer of them.
    Offered,
}

impl Obstacle {
    /// Returns a one-sentence suggestion for the operator.
    #[must_use]
    pub const fn hint(self) -> &'static str {
        match self {
            Self::Disconnected => "Check why the framework is not subscribed",
            Self::Suppressed => "Have the framework revive its offers",
            Self::Recovering => "Wait until most agents have re-registered",
            Self::Inactive => "Run `holdfast doctor`, which says what the agent needs",
            Self::Unlisted => "Add the host to the masters' --whitelist file",
            Self::Gpus => "Give the framework the capability GPU_RESOURCES",
            Self::Region => "Give the framework the capability REGION_AWARE",
            Self::FlatRoles => "Subscribe in a role without a slash, or upgrade the agent",
            Self::Constraints => "Loosen the constraints with which the framework subscribed",
            Self::Refused => {
                "Wait until the filter expires, or have the framework revive its offers"
            }
            Self::Owner => "Subscribe as the owner, or end the guard: `holdfast role unguard`",
            Self::Quota => "Raise the role's limit, or lower other roles' guarantees",
            Self::Resources => "Free resources on the agent, or add agents",
            Self::Offered => "Have the framework accept or decline its offers",
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disconnected => "the framework is not connected",
            Self::Suppressed => "the framework suppressed offers for this role",
            Self::Recovering => "quota is set and the new leader is waiting for agents",
            Self::Inactive => "the agent is disconnected or deactivated, or must be reconciled",
            Self::Unlisted => "the host is not on the whitelist",
            Self::Gpus => "the agent has GPUs and the framework lacks GPU_RESOURCES",
            Self::Region => "the agent is in another region and the framework lacks REGION_AWARE",
            Self::FlatRoles => "the agent does not support hierarchical roles",
            Self::Constraints => "the agent does not match the framework's constraints",
            Self::Refused => "the framework declined the free resources",
            Self::Owner => "the free resources are guarded for their owners",
            Self::Quota => "quota allows too little of the free resources",
            Self::Resources => "too little is free",
            Self::Offered => "the free resources are already offered to the framework",
        })
    }
}

/// The offer that a framework would get in one role, or the reason why there is none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The role.
    pub role: Role,
    /// The agent, or `None` if the finding applies to all agents.
    pub agent_id: Option<AgentId>,
    /// The first failing check, or `None` if an offer would be made.
    pub obstacle: Option<Obstacle>,
    /// The agent's resources that are free for the framework. Without an obstacle, the part that
    /// quota allows.
    pub free: Resources,
    /// The numbers behind the obstacle.
    pub evidence: Evidence,
}

/// The figures behind an obstacle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Evidence {
    /// The check has no figures.
    Nothing,
    /// The remaining duration of the filter.
    Filter(Duration),
    /// The bound for each kind that quota restricts.
    Quota(Vec<Bound>),
    /// The minimum offer size and the holders of the other resources.
    Resources {
        /// The minimum size of an offer.
        minimum: MinAllocatable,
        /// The holders of the agent's other resources.
        taken: Vec<(Holder, Resources)>,
    },
}

/// The holder of resources that are not free for a framework.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// Tasks and executors of a framework.
    Tasks(FrameworkId),
    /// A framework that has them on offer or has just accepted them.
    Offer(FrameworkId),
    /// Unconfirmed orders, and other resources that are excluded from offers.
    Orders,
    /// Reservations for other roles.
    Reservations,
}

/// The amount of one kind that quota allows, with its inputs. Offered resources count as consumed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bound {
    /// The resource name.
    pub kind: String,
    /// The amount that the role may still get.
    pub remaining: Scalar,
    /// The limit of the role's top-level ancestor, if any.
    pub limit: Option<Scalar>,
    /// The amount that this top-level role consumes.
    pub consumed: Scalar,
    /// The sum of all unmet guarantees.
    pub missing: Scalar,
    /// The amount that is free on all agents to meet them.
    pub headroom: Scalar,
}
