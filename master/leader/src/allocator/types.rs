//! The allocator's inputs and outputs. All resources are in unallocated form (`allocation_role` is
//! `None`), and the role is passed separately.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use resources::cluster::attribute::Attribute;
use resources::containers::persistent::PersistentMap;
use resources::resource::quantity::Quantities;
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId, Principal};
use resources::types::role::Role;
use resources::types::shared_str::SharedStr;

use super::frameworks::constraints::Constraints;

/// Default duration of a decline filter.
pub const REFUSE_DEFAULT: Duration = Duration::from_secs(5);
/// Maximum duration of a decline filter. Longer ones are capped.
pub const REFUSE_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Allocator settings, fixed for the term.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Time between cycles, and the minimum duration of a filter.
    pub allocation_interval: Duration,
    /// Minimum size of an offer, unless the framework sets its own.
    pub min_allocatable: MinAllocatable,
    /// Whether agents with GPUs are offered only to frameworks with GPU_RESOURCES.
    pub filter_gpu_resources: bool,
    /// Resource names that do not count towards fair shares.
    pub excluded_from_fairness: BTreeSet<String>,
    /// The masters' region. Agents in other regions are offered only to region-aware frameworks.
    pub region: Option<String>,
    /// Hostnames of the agents that may be offered; `None` allows all.
    pub whitelist: Option<BTreeSet<String>>,
    /// Maximum time that a new leader with quota waits for agents before it allocates.
    pub recovery_timeout: Duration,
    /// Percentage of the known agents that it waits for.
    pub recovery_percent: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            allocation_interval: Duration::from_secs(1),
            min_allocatable: MinAllocatable::default(),
            filter_gpu_resources: true,
            excluded_from_fairness: BTreeSet::new(),
            region: None,
            whitelist: None,
            recovery_timeout: Duration::from_secs(600),
            recovery_percent: 80,
        }
    }
}

/// Alternative minimums, of which an offer must reach one. An empty list means no minimum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MinAllocatable(pub Vec<Quantities>);

/// `cpus:0.01|mem:32`, as in Mesos.
impl Default for MinAllocatable {
    fn default() -> Self {
        let parse = |text| Quantities::parse(text).expect("the default is well formed");
        Self(vec![parse("cpus:0.01"), parse("mem:32")])
    }
}

impl MinAllocatable {
    /// Returns whether the amounts reach one of the alternatives.
    pub(super) fn is_reached(&self, amount_of: impl Fn(&str) -> i128) -> bool {
        self.0.is_empty()
            || self.0.iter().any(|wanted| {
                wanted.iter().all(|(name, amount)| amount_of(name) >= i128::from(amount.milli()))
            })
    }
}

/// The properties of an agent, which change only when it re-registers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AgentProfile {
    /// The hostname, for the whitelist and constraints.
    pub hostname: SharedStr,
    /// The attributes, for constraints.
    pub attributes: Box<[Attribute]>,
    /// Region of its fault domain.
    pub region: Option<SharedStr>,
    /// Zone of its fault domain.
    pub zone: Option<SharedStr>,
    /// Whether the agent lacks HIERARCHICAL_ROLE, so that it is not offered to nested roles.
    pub lacks_hierarchical_role: bool,
}

/// An agent's total and used resources. Offers are not included, since the allocator tracks them
/// itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AgentResources {
    /// `Agent::total`: the confirmed resources with all pending orders applied.
    pub total: Resources,
    /// The part of `total` created by unconfirmed orders. It is not offered, and task usage is
    /// subtracted from it first.
    pub unconfirmed: Resources,
    /// Resources used by tasks and executors, per framework and role. A shared volume may appear in
    /// several entries, and several times in one.
    pub used: PersistentMap<(FrameworkId, Role), Resources>,
}

/// Whether an agent or framework takes part in allocation. An agent must be connected and not
/// deactivated; a framework must be connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// Offers may be made.
    Active,
    /// No offers are made. Existing allocations still count.
    Inactive,
}

/// Capabilities of a framework that decide what it can be offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Capabilities {
    /// REVOCABLE_RESOURCES.
    pub revocable_resources: bool,
    /// GPU_RESOURCES.
    pub gpu_resources: bool,
    /// SHARED_RESOURCES.
    pub shared_resources: bool,
    /// RESERVATION_REFINEMENT.
    pub reservation_refinement: bool,
    /// REGION_AWARE.
    pub region_aware: bool,
}

/// The parts of a framework's subscription that affect allocation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FrameworkView {
    /// The framework's principal, for the role guard.
    pub principal: Option<Principal>,
    /// The service that it runs, if any.
    pub service: Option<String>,
    /// The subscribed roles.
    pub roles: BTreeSet<Role>,
    /// The roles with suppressed offers.
    pub suppressed: BTreeSet<Role>,
    /// The framework's capabilities.
    pub capabilities: Capabilities,
    /// Minimum offer size per role, overriding the default (`FrameworkInfo.offer_filters`).
    pub min_allocatable: BTreeMap<Role, MinAllocatable>,
    /// Offer constraints per role. A role without an entry accepts all agents.
    pub constraints: BTreeMap<Role, Constraints>,
}

/// A call named a role that the framework does not have, so the whole call is ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnknownRole;

/// Resources of one agent that go to a framework in a role: one offer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The agent.
    pub agent_id: AgentId,
    /// The allocated resources.
    pub resources: Resources,
}

/// Everything that one cycle allocates to a framework in a role: one OFFERS event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Allocation {
    /// The receiving framework.
    pub framework_id: FrameworkId,
    /// The role that the resources are allocated to.
    pub role: Role,
    /// One part per offer, in allocation order.
    pub parts: Vec<Part>,
}
