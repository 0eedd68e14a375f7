//! Decides which resources are offered to which framework, by hierarchical weighted DRF with quota.
//! See docs/reference/allocation.md.
//!
//! The allocator is soft state that each new leader rebuilds from the replicated state. It is pure
//! and deterministic: time is an argument, and it knows nothing of sessions, offer ids or the log.
//! Updates such as [`Allocator::agent_resources`] and [`Allocator::framework_changed`] only record
//! changes. [`Allocator::allocate`] processes them once per cycle.
//!
//! - `types.rs`, `obstacle.rs`: inputs, outputs and the reasons for a missing offer
//! - `agents/`: per-agent resources, filters and accounting
//! - `frameworks/`: roles, suppression and offer constraints
//! - `fairness/`: DRF order and quota
//! - `cycle.rs`, `allocate.rs`: one cycle, and the allocation of one agent
//! - `explain.rs`: runs the same checks without allocating
//! - `grant.rs`: allocates given resources outside a cycle
//! - `amounts.rs`, `vec_map.rs`: compact containers
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

pub mod agents;
mod allocate;
mod amounts;
mod cycle;
mod explain;
mod fairness;
pub mod frameworks;
mod grant;
pub mod obstacle;
pub mod types;
mod vec_map;

use std::collections::{BTreeMap, BTreeSet};

use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use self::agents::entry::{Agent, AgentIndex, Freshness};
use self::agents::filters::Filters;
use self::agents::ledger::Totals;
use self::amounts::Kinds;
use self::fairness::drf::{NodeId, Tree};
use self::fairness::quota::Quotas;
use self::frameworks::Framework;
use self::frameworks::clients::Clients;
pub use self::types::{Allocation, Part, Settings};
use crate::state::reservations::owner_guard::GuardedRoles;

/// The condition that a new leader waits for before it allocates with quota.
#[derive(Debug, Clone, Copy)]
struct Recovery {
    agents_wanted: usize,
    deadline: Timestamp,
}

/// The allocator's state for one term.
#[derive(Debug)]
pub struct Allocator {
    settings: Settings,
    /// Boxed so that growing the list after an election does not move the entries.
    agents: Vec<Option<Box<Agent>>>,
    free_slots: Vec<AgentIndex>,
    /// Slots of removed agents that work lists may still refer to.
    retired_slots: Vec<AgentIndex>,
    by_agent_id: BTreeMap<AgentId, AgentIndex>,
    active_agents: usize,
    frameworks: BTreeMap<FrameworkId, Framework>,
    totals: Totals,
    filters: Filters,
    /// Agents whose free resources and ledger must be recomputed.
    stale: Vec<AgentIndex>,
    /// Agents that the next cycle visits.
    queued: Vec<AgentIndex>,
    /// Clients that may now accept resources on any agent that they did not accept before.
    changed_clients: BTreeSet<NodeId>,
    /// Agents with resources that quota withheld.
    withheld: BTreeSet<AgentIndex>,
    recovery: Option<Recovery>,
    cycle_number: u64,
}

impl Allocator {
    /// Creates an empty allocator.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        let totals = Totals {
            guarded_roles: GuardedRoles::default(),
            kinds: Kinds::new(settings.excluded_from_fairness.clone()),
            tree: Tree::new(),
            quotas: Quotas::default(),
            clients: Clients::default(),
        };
        Self {
            settings,
            agents: Vec::new(),
            free_slots: Vec::new(),
            retired_slots: Vec::new(),
            by_agent_id: BTreeMap::new(),
            active_agents: 0,
            frameworks: BTreeMap::new(),
            totals,
            filters: Filters::default(),
            stale: Vec::new(),
            queued: Vec::new(),
            changed_clients: BTreeSet::new(),
            withheld: BTreeSet::new(),
            recovery: None,
            cycle_number: 0,
        }
    }

    /// Starts recovery after an election. If quota is set, nothing is allocated until enough of the
    /// known agents are active or the timeout expires.
    pub fn recover(&mut self, agents_known: usize, now: Timestamp) {
        let agents_wanted = agents_known.saturating_mul(self.settings.recovery_percent) / 100;
        self.recovery =
            Some(Recovery { agents_wanted, deadline: now + self.settings.recovery_timeout });
    }
    fn is_recovering(&mut self, now: Timestamp) -> bool {
        let is_over = self.recovery.is_none_or(|recovery| {
            self.totals.quotas.is_empty()
                || self.active_agents >= recovery.agents_wanted
                || now >= recovery.deadline
        });
        if is_over {
            self.recovery = None;
        }
        !is_over
    }
    /// Recomputes up to `agents_max` stale agents and returns how many remain. A cycle does this
    /// itself; a new leader calls it earlier, in slices between other events.
    pub fn rebuild(&mut self, agents_max: usize) -> usize {
        for _ in 0..agents_max {
            let Some(index) = self.stale.pop() else { break };
            self.refresh(index);
        }
        self.stale.len()
    }

    /// Returns an agent's resources that are not used, held or unconfirmed, with each shared volume
    /// once.
    pub fn free(&mut self, agent_id: &AgentId) -> Resources {
        let Some(index) = self.by_agent_id.get(agent_id).copied() else {
            return Resources::new();
        };
        self.refresh(index).map_or_else(Resources::new, |agent| agent.free.all())
    }
    /// Returns whether an agent is sure to have all the resources that are allocated on it.
    pub(crate) fn covers_held(&mut self, agent_id: &AgentId) -> bool {
        let index = self.by_agent_id.get(agent_id).copied();
        index.and_then(|index| self.refresh(index)).is_some_and(|agent| agent.is_exact)
    }
    /// Returns each client's allocated and not yet released resources on an agent.
    pub(crate) fn held_on(&self, agent_id: &AgentId) -> impl Iterator<Item = &Resources> {
        let agent = self.by_agent_id.get(agent_id).and_then(|index| self.agents[index.0].as_ref());
        agent.into_iter().flat_map(|agent| agent.held.iter().map(|(_, held)| held))
    }
    /// Returns whether the allocator knows the agent.
    #[must_use]
    pub fn has_agent(&self, agent_id: &AgentId) -> bool {
        self.by_agent_id.contains_key(agent_id)
    }
    /// Returns whether any framework is active.
    #[must_use]
    pub fn has_active_frameworks(&self) -> bool {
        self.frameworks.values().any(Framework::is_active)
    }
    /// Returns the resources that were allocated to a framework and not yet released.
    #[must_use]
    pub fn held(&self, framework_id: &FrameworkId, role: &Role, agent_id: &AgentId) -> Resources {
        let client = self.totals.tree.find_client(role, framework_id);
        let agent = self.by_agent_id.get(agent_id).and_then(|index| self.agents[index.0].as_ref());
        let held = client.zip(agent).and_then(|(client, agent)| agent.held.get(&client));
        held.cloned().unwrap_or_default()
    }
    /// Returns a role's unweighted dominant share as (part, whole), for metrics.
    #[must_use]
    pub fn dominant_share(&self, role: &Role) -> Option<(u64, u64)> {
        self.totals.tree.dominant_share(role)
    }

    fn mark_stale(&mut self, index: AgentIndex) {
        if let Some(agent) = &mut self.agents[index.0]
            && matches!(
                std::mem::replace(&mut agent.freshness, Freshness::Stale),
                Freshness::Current
            )
        {
            self.stale.push(index);
        }
    }
    fn queue_for_all(&mut self, index: AgentIndex) {
        if let Some(agent) = &mut self.agents[index.0]
            && agent.queue_for_all()
        {
            self.queued.push(index);
        }
    }
    fn queue_for_client(&mut self, index: AgentIndex, client: NodeId) {
        if let Some(agent) = &mut self.agents[index.0]
            && agent.queue_for_client(client)
        {
            self.queued.push(index);
        }
    }
    /// Recomputes an agent if it is stale, and returns it.
    fn refresh(&mut self, index: AgentIndex) -> Option<&Agent> {
        let agent = self.agents[index.0].as_mut()?;
        let patched = match std::mem::take(&mut agent.freshness) {
            Freshness::Current => return self.agents[index.0].as_deref(),
            Freshness::Behind(earlier) => agent.catch_up(&earlier, &mut self.totals),
            Freshness::Stale => None,
        };
        let has_changed = patched.unwrap_or_else(|| {
            let has_changed = agent.recompute_free(&mut self.totals.kinds);
            let ledger = self.totals.ledger_of(agent);
            self.totals.set_ledger(agent, ledger);
            has_changed
        });
        // Resources left by an ACCEPT are both free and filtered, so share their memory.
        if let Some(refused) = self.filters.any_refused(index) {
            agent.free.unreserved.share_entries(refused);
        }
        if has_changed {
            self.queue_for_all(index);
        }
        self.agents[index.0].as_deref()
    }
}
