//! The allocator's record of one agent: its inputs, its held offers, and the values derived from
//! them.

use std::collections::BTreeSet;

use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::AgentId;

use super::free::Free;
use super::ledger::Ledger;
use crate::allocator::amounts::Kinds;
use crate::allocator::fairness::drf::NodeId;
use crate::allocator::types::{Activity, AgentProfile, AgentResources};
use crate::allocator::vec_map::VecMap;

/// An agent's slot in the allocator. Reused after the agent is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AgentIndex(pub(crate) usize);

/// The clients to which the next cycle must offer an agent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Work {
    /// None: neither the free resources nor the eligible clients changed.
    #[default]
    Nothing,
    /// Only these clients may accept something new.
    Clients(BTreeSet<NodeId>),
    /// All clients.
    Everything,
}

/// The inputs that an agent's `free` and `ledger` reflect.
#[derive(Debug, Default)]
pub(crate) enum Freshness {
    /// The current ones.
    #[default]
    Current,
    /// These earlier resources, with the current `held`.
    Behind(Box<AgentResources>),
    /// Unknown ones, so both must be recomputed in full.
    Stale,
}

/// The allocator's record of an agent.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) agent_id: AgentId,
    pub(crate) profile: AgentProfile,
    pub(crate) activity: Activity,
    pub(crate) resources: AgentResources,
    /// Resources that are offered, or accepted but not yet applied.
    pub(crate) held: VecMap<NodeId, Resources>,
    pub(crate) free: Free,
    pub(crate) ledger: Ledger,
    pub(crate) work: Work,
    pub(crate) freshness: Freshness,
    /// Used and held resources fit within the total, so released resources can be added straight to
    /// `free`.
    pub(crate) is_exact: bool,
    pub(crate) has_gpus: bool,
    /// Unreachable or unregistered: only its reservations count, and only against quota.
    pub(super) is_absent: bool,
}

impl Agent {
    pub(crate) fn new(agent_id: AgentId) -> Self {
        Self {
            agent_id,
            profile: AgentProfile::default(),
            activity: Activity::Inactive,
            resources: AgentResources::default(),
            held: VecMap::default(),
            free: Free::default(),
            ledger: Ledger::default(),
            work: Work::Nothing,
            freshness: Freshness::Current,
            is_exact: true,
            has_gpus: false,
            is_absent: false,
        }
    }

    /// Recomputes `free` as the total minus used, held and unconfirmed resources. Usage is taken
    /// from the unconfirmed part first. Returns whether `free` changed.
    pub(crate) fn recompute_free(&mut self, kinds: &mut Kinds) -> bool {
        let AgentResources { total, unconfirmed, used } = &self.resources;
        let mut taken = Resources::new();
        for part in used.values() {
            taken.add_all(part);
        }
        let mut unconfirmed = unconfirmed.clone();
        if !unconfirmed.is_empty() {
            unconfirmed.subtract_all(&taken);
        }
        let is_unshared = |resource: &Resource| !resource.shared;
        let is_offerable = |volume: &Resource| {
            total.contains_one(volume) && !self.resources.unconfirmed.contains_one(volume)
        };
        let shared = total.volumes().filter(|it| it.shared && is_offerable(it)).cloned().collect();
        let held = || self.held.iter().map(|(_, part)| part);
        self.is_exact =
            held().flat_map(Resources::volumes).filter(|it| it.shared).all(is_offerable);
        let mut free = total.filter(is_unshared);
        // In a sum of the parts, a port that two of them have would count once.
        for part in [&taken, &unconfirmed].into_iter().chain(held()) {
            let part = part.filter(is_unshared);
            self.is_exact &= free.contains(&part);
            free.subtract_all(&part);
        }
        self.has_gpus = total.iter().any(|resource| resource.name == "gpus");
        let free = Free::new(&free, shared, kinds);
        let has_changed = free != self.free;
        self.free = free;
        has_changed
    }

    /// Marks the agent for all clients. Returns whether it was not queued before.
    pub(crate) fn queue_for_all(&mut self) -> bool {
        std::mem::replace(&mut self.work, Work::Everything) == Work::Nothing
    }
    /// Marks the agent for one client. Returns whether it was not queued before.
    pub(crate) fn queue_for_client(&mut self, client: NodeId) -> bool {
        match &mut self.work {
            Work::Nothing => {
                self.work = Work::Clients(BTreeSet::from([client]));
                true
            }
            Work::Clients(clients) => {
                clients.insert(client);
                false
            }
            Work::Everything => false,
        }
    }
}
