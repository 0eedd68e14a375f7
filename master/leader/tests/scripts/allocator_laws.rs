//! Property tests of the allocator against a simple record of all offers: nothing is offered twice,
//! returned resources are free again, no reservation reaches another role, and free resources are
//! offered as soon as a framework may have them.

use std::time::Duration;

use proptest::prelude::*;
use resources::cluster::quota::Quota;
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use master_leader::allocator::agents::Offered;
use master_leader::allocator::types::{Activity, AgentResources, Capabilities, FrameworkView};
use master_leader::allocator::{Allocation, Allocator, Settings};

use super::lines::notation;

const AGENTS: [&str; 3] = [
    "cpus:4;mem:1024;disk:100",
    "cpus:2;mem:512;disk:50;cpus:2@ads;disk:30@ads;disk:20@ads#v1",
    "cpus:1;mem:64;disk:10@eng/web;cpus:1@eng;disk:20@eng#v2&",
];
const ROLES: [&str; 4] = ["ads", "eng", "eng/web", "*"];

#[derive(Debug, Clone)]
enum Step {
    Run,
    /// Decline an offer with a filter of this many seconds.
    Decline(usize, u64),
    /// Launch a task on an offer.
    Use(usize),
    /// End all tasks of an agent.
    End(usize),
    /// Confirm all of an agent's resources, or leave its reservations unconfirmed.
    Confirm(usize, bool),
    Suppress(usize),
    Revive(usize),
    SetActive(usize, bool),
    Quota(usize, u8),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => Just(Step::Run),
        5 => (0usize..20, 0u64..4).prop_map(|(offer, seconds)| Step::Decline(offer, seconds)),
        3 => (0usize..20).prop_map(Step::Use),
        2 => (0usize..3).prop_map(Step::End),
        2 => (0usize..3, any::<bool>()).prop_map(|(agent, all)| Step::Confirm(agent, all)),
        1 => (0usize..4).prop_map(Step::Suppress),
        2 => (0usize..4).prop_map(Step::Revive),
        1 => (0usize..3, any::<bool>()).prop_map(|(agent, is_up)| Step::SetActive(agent, is_up)),
        1 => (0usize..2, 0u8..4).prop_map(|(role, size)| Step::Quota(role, size)),
    ]
}

#[derive(Clone)]
struct Offer {
    framework: usize,
    agent: usize,
    resources: Resources,
}

struct World {
    allocator: Allocator,
    agents: Vec<AgentResources>,
    offers: Vec<Offer>,
    is_up: [bool; 3],
    now: Timestamp,
}

fn resources(text: &str) -> Resources {
    notation::list(text).iter().collect()
}
fn role(framework: usize) -> Role {
    Role::parse(ROLES[framework]).unwrap()
}
fn framework_id(framework: usize) -> FrameworkId {
    FrameworkId::parse(format!("F{framework}")).unwrap()
}
fn agent_id(agent: usize) -> AgentId {
    AgentId::parse(format!("A{agent}")).unwrap()
}
fn unshared(set: &Resources) -> Resources {
    set.filter(|resource| !resource.shared)
}

impl World {
    fn new() -> Self {
        let mut allocator = Allocator::new(Settings::default());
        let mut agents = Vec::new();
        for framework in 0..ROLES.len() {
            let view = FrameworkView {
                roles: [role(framework)].into(),
                capabilities: Capabilities {
                    shared_resources: framework != 2,
                    ..Capabilities::default()
                },
                ..FrameworkView::default()
            };
            allocator.framework_changed(&framework_id(framework), view);
            allocator.set_framework_activity(&framework_id(framework), Activity::Active);
        }
        for (agent, text) in AGENTS.iter().enumerate() {
            let totals = AgentResources { total: resources(text), ..AgentResources::default() };
            allocator.agent_resources(&agent_id(agent), totals.clone());
            allocator.set_agent_activity(&agent_id(agent), Activity::Active);
            agents.push(totals);
        }
        let now = Timestamp::default();
        Self { allocator, agents, offers: Vec::new(), is_up: [true; 3], now }
    }

    fn sync_agent(&mut self, agent: usize) {
        self.allocator.agent_resources(&agent_id(agent), self.agents[agent].clone());
    }
    fn return_offer(
        &mut self,
        index: usize,
        action: impl FnOnce(&mut Allocator, Offered<'_>),
    ) -> Option<Offer> {
        if index >= self.offers.len() {
            return None;
        }
        let offer = self.offers.swap_remove(index);
        let given = Offered {
            framework_id: &framework_id(offer.framework),
            role: &role(offer.framework),
            agent_id: &agent_id(offer.agent),
            resources: &offer.resources,
        };
        action(&mut self.allocator, given);
        Some(offer)
    }

    fn apply(&mut self, step: &Step) {
        match *step {
            Step::Run => self.run(),
            Step::Decline(index, seconds) => {
                let now = self.now;
                self.return_offer(index, |allocator, given| {
                    allocator.decline(given, Duration::from_secs(seconds), now);
                });
            }
            Step::Use(index) => {
                let Some(offer) = self.offers.get(index).cloned() else { return };
                let key = (framework_id(offer.framework), role(offer.framework));
                let mut used = self.agents[offer.agent].used.get(&key).cloned().unwrap_or_default();
                used.add_all(&offer.resources);
                self.agents[offer.agent].used.insert_mut(key, used);
                self.sync_agent(offer.agent);
                self.return_offer(index, Allocator::release);
            }
            Step::End(agent) => {
                self.agents[agent].used = Default::default();
                self.sync_agent(agent);
            }
            Step::Confirm(agent, all) => {
                let total = &self.agents[agent].total;
                let part = total.filter(|resource| resource.is_reserved());
                self.agents[agent].unconfirmed = if all { Resources::new() } else { part };
                self.sync_agent(agent);
            }
            Step::Suppress(framework) => {
                self.allocator.suppress(&framework_id(framework), &[]).unwrap();
            }
            Step::Revive(framework) => {
                self.allocator.revive(&framework_id(framework), &[role(framework)]).unwrap();
            }
            Step::SetActive(agent, is_up) => {
                self.is_up[agent] = is_up;
                let activity = if is_up { Activity::Active } else { Activity::Inactive };
                self.allocator.set_agent_activity(&agent_id(agent), activity);
            }
            Step::Quota(top, size) => {
                let text = format!("cpus:{size}");
                let quota = Quota {
                    guarantees: resources::resource::quantity::Quantities::parse(&text).unwrap(),
                    limits: resources::resource::quantity::Limits::parse(&format!(
                        "cpus:{}",
                        size + 1
                    ))
                    .unwrap(),
                };
                self.allocator.set_quota(&role(top), &quota);
            }
        }
    }

    fn run(&mut self) {
        self.now = self.now + Duration::from_secs(1);
        let given = self.allocator.allocate(self.now);
        self.record_offers(given);
        self.check();
        self.check_nothing_left();
    }
    fn record_offers(&mut self, given: Vec<Allocation>) {
        for allocation in given {
            let framework = (0..ROLES.len())
                .find(|framework| framework_id(*framework) == allocation.framework_id)
                .unwrap();
            for part in allocation.parts {
                let agent =
                    (0..AGENTS.len()).find(|agent| agent_id(*agent) == part.agent_id).unwrap();
                for resource in part.resources.iter() {
                    assert!(resource.is_allocatable_to(&allocation.role), "{resource}");
                    assert!(!resource.shared || framework != 2, "{resource}");
                    let unconfirmed = &self.agents[agent].unconfirmed;
                    assert!(!unconfirmed.contains_one(resource), "{resource} is unconfirmed");
                }
                self.offers.push(Offer { framework, agent, resources: part.resources });
            }
        }
    }

    /// Checks that used, offered and free resources add up to each agent's total.
    fn check(&mut self) {
        for agent in 0..AGENTS.len() {
            let totals = &self.agents[agent];
            let mut used = Resources::new();
            totals.used.values().for_each(|part| used.add_all(&unshared(part)));
            let mut sum = unshared(&totals.unconfirmed);
            sum.subtract_all(&used);
            sum.add_all(&used);
            for offer in self.offers.iter().filter(|offer| offer.agent == agent) {
                sum.add_all(&unshared(&offer.resources));
            }
            let is_overcommitted = !unshared(&totals.total).contains(&sum);
            let free = unshared(&self.allocator.free(&agent_id(agent)));
            sum.add_all(&free);
            if is_overcommitted {
                // Offers were outstanding when part of the agent became unconfirmed.
                assert!(!totals.unconfirmed.is_empty());
            } else {
                assert_eq!(sum, unshared(&self.agents[agent].total), "agent {agent}");
            }
        }
    }

    /// Checks that forcing every agent to be revisited yields no more offers, so the run was right
    /// to skip unchanged agents.
    fn check_nothing_left(&mut self) {
        for agent in (0..AGENTS.len()).filter(|agent| self.is_up[*agent]) {
            for activity in [Activity::Inactive, Activity::Active] {
                self.allocator.set_agent_activity(&agent_id(agent), activity);
            }
        }
        let again = self.allocator.allocate(self.now);
        for part in again.iter().flat_map(|allocation| &allocation.parts) {
            // Only a shared volume may be offered to another framework.
            assert!(part.resources.iter().any(|resource| resource.shared), "{part:?}");
        }
        self.record_offers(again);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn nothing_is_offered_twice_or_lost(steps in prop::collection::vec(step(), 1..60)) {
        let mut world = World::new();
        for step in &steps {
            world.apply(step);
        }
        // After all offers and tasks end, everything is free and is offered again.
        while !world.offers.is_empty() {
            world.apply(&Step::Decline(0, 0));
        }
        for agent in 0..AGENTS.len() {
            world.apply(&Step::End(agent));
            world.apply(&Step::Confirm(agent, true));
            world.apply(&Step::SetActive(agent, true));
            let free = world.allocator.free(&agent_id(agent));
            prop_assert_eq!(&free, &world.agents[agent].total);
        }
        for framework in 0..ROLES.len() {
            world.apply(&Step::Revive(framework));
        }
        for top in ["ads", "eng"] {
            world.allocator.set_quota(&Role::parse(top).unwrap(), &Quota::default());
        }
        world.run();
        for agent in 0..AGENTS.len() {
            // Leftover disk without CPU or memory is not offered.
            let free = world.allocator.free(&agent_id(agent));
            prop_assert!(free.scalar("cpus").or(free.scalar("mem")).is_none(), "{}", free);
        }
    }

    /// The same calls produce the same offers.
    #[test]
    fn runs_are_deterministic(steps in prop::collection::vec(step(), 1..40)) {
        let play = || {
            let mut world = World::new();
            steps.iter().for_each(|step| world.apply(step));
            let offers = world.offers.iter();
            offers.map(|offer| (offer.framework, offer.agent, offer.resources.to_string()))
                .collect::<Vec<_>>()
        };
        prop_assert_eq!(play(), play());
    }

    /// Identical agents are divided among frameworks in proportion to their weights.
    #[test]
    fn shares_follow_weights(frameworks in 1usize..6, each in 1usize..20, weight in 1u64..5) {
        let mut allocator = Allocator::new(Settings::default());
        for framework in 0..frameworks {
            let role = Role::parse(format!("r{framework}")).unwrap();
            if framework == 0 {
                allocator.set_weight(&role, Some(weight * 1_000_000));
            }
            let view = FrameworkView { roles: [role].into(), ..FrameworkView::default() };
            allocator.framework_changed(&framework_id(framework), view);
            allocator.set_framework_activity(&framework_id(framework), Activity::Active);
        }
        let whole = usize::try_from(weight).unwrap() + frameworks - 1;
        for agent in 0..whole * each {
            let totals = AgentResources { total: resources("cpus:1;mem:64"), ..Default::default() };
            allocator.agent_resources(&agent_id(agent), totals);
            allocator.set_agent_activity(&agent_id(agent), Activity::Active);
        }
        let given = allocator.allocate(Timestamp::from_nanos(1));
        for (framework, allocation) in given.iter().enumerate() {
            let weight = if framework == 0 { usize::try_from(weight).unwrap() } else { 1 };
            prop_assert_eq!(allocation.parts.len(), weight * each);
        }
    }
}
