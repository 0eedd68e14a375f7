//! Updates a large agent from the entries that changed. An entry's free part, and its amounts in
//! the ledger, depend on no other entry. So the full computation runs on the changed entries
//! alone, once with the earlier inputs and once with the current ones. The difference is applied.

use resources::resource::Resource;
use resources::set::Resources;

use super::entry::Agent;
use super::ledger::Totals;
use crate::allocator::types::AgentResources;
use crate::state::agents::usage::used_only_in;

impl Agent {
    /// Brings `free` and `ledger` from `earlier` up to date, and returns whether `free` changed.
    /// Returns `None` if they must be recomputed in full.
    pub(crate) fn catch_up(
        &mut self,
        earlier: &AgentResources,
        totals: &mut Totals,
    ) -> Option<bool> {
        let now = &self.resources;
        let sets = [(&now.total, &earlier.total), (&now.unconfirmed, &earlier.unconfirmed)];
        let changed = sets.into_iter().flat_map(|(now, earlier)| now.changes_since(earlier));
        let used =
            used_only_in(&earlier.used, &now.used).chain(used_only_in(&now.used, &earlier.used));
        let touched: Vec<&Resource> = changed.flatten().chain(used.map(|(_, it)| it)).collect();
        // The ledger's corrections for shared volumes are not kept by entry, and neither is the
        // reason for which an agent is overcommitted.
        if !self.is_exact || touched.iter().any(|it| it.shared) {
            return None;
        }
        let touched: Resources = touched.into_iter().collect();
        let [before, after] = [earlier, now].map(|inputs| self.part(inputs, &touched, totals));
        if before.has_gpus != after.has_gpus {
            return None;
        }
        self.is_exact = after.is_exact;
        self.free.take(&before.free.all(), &mut totals.kinds);
        self.free.put(&after.free.all(), &mut totals.kinds);
        let ledger = self.ledger.patched(&before.ledger, &after.ledger);
        totals.set_ledger(self, ledger);
        Some(before.free != after.free)
    }

    /// Computes an agent that has only the `touched` entries of these inputs.
    fn part(&self, inputs: &AgentResources, touched: &Resources, totals: &mut Totals) -> Self {
        let cut = |set: &Resources| {
            if set.entry_count() < touched.entry_count() {
                set.filter(|it| touched.counterpart(it).is_some())
            } else {
                set.subset(touched.iter())
            }
        };
        let mut part = Self::new(self.agent_id.clone());
        part.resources = AgentResources {
            total: cut(&inputs.total),
            unconfirmed: cut(&inputs.unconfirmed),
            used: inputs.used.iter().map(|(user, set)| (user.clone(), cut(set))).collect(),
        };
        for (client, held) in self.held.iter() {
            part.held.get_or_insert(*client, cut(held));
        }
        part.recompute_free(&mut totals.kinds);
        part.ledger = totals.ledger_of(&part);
        part
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use resources::cluster::quota::Quota;
    use resources::format::parse::resources_text;
    use resources::resource::quantity::Limits;
    use resources::types::id::{AgentId, FrameworkId};
    use resources::types::role::Role;
    use resources::types::time::Timestamp;

    use super::*;
    use crate::allocator::agents::Offered;
    use crate::allocator::agents::entry::Freshness;
    use crate::allocator::types::{Activity, FrameworkView};
    use crate::allocator::{Allocation, Allocator, Settings};

    const PARTS: [&str; 7] =
        ["cpus:1", "cpus:5", "mem(r0):8", "mem(r1):64", "cpus(r1):1", "ports:[1-2]", "gpus:1"];

    fn set(text: &str) -> Resources {
        resources_text(text, &Role::star()).unwrap()
    }

    fn user(number: usize) -> (FrameworkId, Role) {
        let name = format!("r{number}");
        (FrameworkId::parse(&name).unwrap(), Role::parse(&name).unwrap())
    }

    /// Returns an allocator with a large agent, and two frameworks that have quota.
    fn allocator(agent_id: &AgentId) -> (Allocator, AgentResources) {
        let mut allocator = Allocator::new(Settings::default());
        for (id, role) in (0..2).map(user) {
            let limits = Limits::parse("cpus:3").unwrap();
            allocator.set_quota(&role, &Quota { limits, ..Quota::default() });
            let view = FrameworkView { roles: [role].into(), ..FrameworkView::default() };
            allocator.framework_changed(&id, view);
            allocator.set_framework_activity(&id, Activity::Active);
        }
        let mut total = set("cpus:20;ports:[1-9]");
        (0..40).for_each(|it| total.add_all(&set(&format!("mem(r{it}):64"))));
        let inputs = AgentResources { total, ..AgentResources::default() };
        allocator.agent_resources(agent_id, inputs.clone());
        allocator.set_agent_activity(agent_id, Activity::Active);
        allocator.rebuild(1);
        (allocator, inputs)
    }

    #[test]
    fn a_reservation_needs_no_full_computation() {
        let agent_id = AgentId::parse("a").unwrap();
        let (mut allocator, mut inputs) = allocator(&agent_id);
        assert_eq!(allocator.allocate(Timestamp::default()).len(), 2);
        inputs.total.subtract_all(&set("cpus:1"));
        inputs.total.add_all(&set("cpus(r7):1"));
        allocator.agent_resources(&agent_id, inputs);
        let agent = allocator.agents[0].as_mut().unwrap();
        let Freshness::Behind(earlier) = std::mem::take(&mut agent.freshness) else { panic!() };
        assert_eq!(agent.catch_up(&earlier, &mut allocator.totals), Some(true));
    }

    #[test]
    fn an_offered_port_that_becomes_withheld_is_noticed() {
        let agent_id = AgentId::parse("a").unwrap();
        let (mut allocator, mut inputs) = allocator(&agent_id);
        allocator.allocate(Timestamp::default());
        assert!(allocator.covers_held(&agent_id));
        inputs.unconfirmed = set("ports:[1-2]");
        allocator.agent_resources(&agent_id, inputs);
        assert!(!allocator.covers_held(&agent_id));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(100))]

        #[test]
        fn catching_up_equals_a_full_computation(
            rounds in vec(vec((0..10_u8, 0..PARTS.len(), 0..3_usize), 1..4), 1..12),
        ) {
            let agent_id = &AgentId::parse("a").unwrap();
            let (mut allocator, mut inputs) = allocator(agent_id);
            let mut offers: Vec<Allocation> = Vec::new();
            for round in rounds {
                for (kind, part, number) in round {
                    let part = set(PARTS[part]);
                    match kind {
                        0 | 1 => inputs.total.add_all(&part),
                        2 => inputs.total.subtract_all(&part),
                        3 => inputs.unconfirmed = part.filter(|_| number > 0),
                        4 => inputs.used.insert_mut(user(number), part),
                        5 => _ = inputs.used.remove_mut(&user(number)),
                        6 => offers.extend(allocator.allocate(Timestamp::default())),
                        _ => if let Some(Allocation { framework_id, role, parts }) = &offers.pop() {
                            let resources = &parts[0].resources;
                            allocator.release(Offered { framework_id, role, agent_id, resources });
                        }
                    }
                    allocator.agent_resources(agent_id, inputs.clone());
                }
                allocator.rebuild(usize::MAX);
                let agent = allocator.agents[0].as_ref().unwrap();
                let totals = &mut allocator.totals;
                let mut full = Agent::new(agent_id.clone());
                (full.resources, full.held) = (inputs.clone(), agent.held.clone());
                full.recompute_free(&mut totals.kinds);
                prop_assert_eq!(&agent.free, &full.free);
                prop_assert_eq!((agent.is_exact, agent.has_gpus), (full.is_exact, full.has_gpus));
                prop_assert_eq!(&agent.ledger, &totals.ledger_of(&full));
            }
        }
    }
}
