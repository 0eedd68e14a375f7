//! Why a framework is offered nothing, as values: the check of a run that says no, and what it was
//! measured by. Must not know how the checks work. Next: `constraints.rs`.

use std::fmt;
use std::time::Duration;

use resources::resource::value::Scalar;
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId};
use resources::types::role::Role;

use super::types::MinAllocatable;

/// The check that says no, of those that a run makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The framework is not connected.
    Disconnected,
    /// It wants no offers in this role.
    Suppressed,
    /// A new leader with quotas waits for the agents that it knows.
    Recovering,
    /// The agent is away, or is not to be used.
    Inactive,
    /// The whitelist does not name its host.
    Unlisted,
    /// It has gpus, which the framework does not ask for.
    Gpus,
    /// It is in another region, which the framework does not know of.
    Region,
    /// It knows no roles below others.
    FlatRoles,
    /// The framework wants other agents.
    Constraints,
    /// The framework has refused what is free.
    Refused,
    /// Too little is free but what is guarded for other owners in its role.
    Owner,
    /// Quota leaves too little of what is free.
    Quota,
    /// Too little is free.
    Resources,
    /// The framework has an offer of all that is free: of shared volumes.
    Offered,
}

impl Obstacle {
    /// The next step, in one sentence.
    #[must_use]
    pub const fn hint(self) -> &'static str {
        match self {
            Self::Disconnected => "See why the framework does not subscribe",
            Self::Suppressed => "Have the framework revive its offers",
            Self::Recovering => "Wait until most of the agents are back",
            Self::Inactive => "Look at the agent; reactivate it if it was drained or deactivated",
            Self::Unlisted => "Name the host in the whitelist of the masters",
            Self::Gpus => "Give the framework the capability GPU_RESOURCES",
            Self::Region => "Give the framework the capability REGION_AWARE",
            Self::FlatRoles => "Subscribe in a role without a slash, or upgrade the agent",
            Self::Constraints => "Loosen the constraints with which the framework subscribed",
            Self::Refused => "Wait until the refusal ends, or have the framework revive its offers",
            Self::Owner => "Subscribe as the owner, or end the guard: `holdfast role unguard`",
            Self::Quota => "Raise the limit of the role, or lower what others are guaranteed",
            Self::Resources => "Free something on the agent, or add agents",
            Self::Offered => "Have the framework answer its offers",
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disconnected => "the framework is not connected",
            Self::Suppressed => "the framework wants no offers in this role",
            Self::Recovering => "the new leader waits for agents before it keeps to quotas",
            Self::Inactive => "the agent is away or not to be used",
            Self::Unlisted => "the whitelist does not name the host",
            Self::Gpus => "the agent has gpus, which the framework does not ask for",
            Self::Region => "the agent is in another region, which the framework does not know of",
            Self::FlatRoles => "the agent knows no roles with a slash",
            Self::Constraints => "the framework wants agents with other attributes",
            Self::Refused => "the framework has refused what is free",
            Self::Owner => "what is free is guarded for the principals that made it",
            Self::Quota => "quota leaves too little of what is free",
            Self::Resources => "too little is free",
            Self::Offered => "the framework has an offer of it already",
        })
    }
}

/// What a framework would be offered in one role, or why it is nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The role.
    pub role: Role,
    /// Of which agent; none when it is so on every agent.
    pub agent_id: Option<AgentId>,
    /// The first check that says no; none when it would be offered what is free.
    pub obstacle: Option<Obstacle>,
    /// What of the agent is free for the framework; without an obstacle, what quota leaves of it.
    pub free: Resources,
    /// The numbers behind the obstacle.
    pub measure: Measure,
}

/// What a check has measured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Measure {
    /// Nothing: it is so or not.
    Nothing,
    /// How long the refusal lasts from now on.
    Refusal(Duration),
    /// What quota leaves, for each kind of which that is less than what is free.
    Quota(Vec<Bound>),
    /// What is there.
    Resources {
        /// What an offer must hold at least.
        minimum: MinAllocatable,
        /// Who has the rest of the agent.
        taken: Vec<(Taker, Resources)>,
    },
}

/// Who has something that is not free for a framework.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Taker {
    /// Tasks and executors of a framework.
    Tasks(FrameworkId),
    /// A framework that it is offered to, or that has just accepted it.
    Offer(FrameworkId),
    /// Orders that the agent has not confirmed, and whatever else is kept from offers.
    Orders,
    /// Other roles, for which it is reserved.
    Reservations,
}

/// How much of one kind quota leaves, and why. What is offered counts as consumed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bound {
    /// The kind.
    pub kind: String,
    /// What may go to the role.
    pub left: Scalar,
    /// The limit of the role or of the one above it, if it has one.
    pub limit: Option<Scalar>,
    /// What that role consumes.
    pub consumed: Scalar,
    /// What all guarantees miss.
    pub missing: Scalar,
    /// What is free on all agents to meet them.
    pub open: Scalar,
}
