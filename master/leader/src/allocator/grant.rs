//! Allocates given resources outside a cycle. A grant ignores fair shares, filters and the minimum
//! size of an offer, but obeys quota and the rules on which agents a framework may get.

use resources::types::role::Role;
use resources::types::time::Timestamp;

use super::Allocator;
use super::agents::Offered;
use super::allocate::check_pair;
use super::amounts::Amounts;
use super::types::Activity;

/// An offer's part in the quota: its top-level role, if that has a quota, and its amounts.
type Charge = (Option<Role>, Amounts);

impl Allocator {
    /// Returns whether the framework may get offers of the agent now.
    pub(crate) fn may_grant(&mut self, wanted: Offered<'_>, now: Timestamp) -> bool {
        if self.is_recovering(now) {
            return false;
        }
        let agent =
            self.by_agent_id.get(wanted.agent_id).and_then(|it| self.agents[it.0].as_deref());
        let node = self.totals.tree.find_client(wanted.role, wanted.framework_id);
        let node = node.filter(|it| self.totals.tree.is_active(*it));
        agent.zip(node.and_then(|it| self.totals.clients.get(it))).is_some_and(|(agent, client)| {
            let whitelist = self.settings.whitelist.as_ref();
            agent.activity == Activity::Active
                && whitelist.is_none_or(|hosts| hosts.contains(&*agent.profile.hostname))
                && check_pair(&self.settings, agent, client).is_ok()
        })
    }

    /// Returns the `others` that must be released too before quota allows a grant, sparing the
    /// first ones if it can. Returns `None` if all of them would not suffice. Releases nothing.
    pub(crate) fn find_quota<'a>(
        &mut self,
        wanted: Offered<'_>,
        released: impl Iterator<Item = Offered<'a>>,
        others: impl Iterator<Item = (u64, Offered<'a>)>,
    ) -> Option<Vec<u64>> {
        self.rebuild(usize::MAX);
        let mut lifted: Vec<Charge> = released.map(|it| self.lift(it)).collect();
        let (mut needed, mut is_possible) = (Vec::new(), self.is_within_quota(wanted));
        if !is_possible {
            let others: Vec<_> = others.map(|(number, it)| (number, it, self.lift(it))).collect();
            is_possible = self.is_within_quota(wanted);
            for (number, offered, charge) in others {
                self.put_back(&charge);
                if is_possible && !self.is_within_quota(wanted) {
                    lifted.push(self.lift(offered));
                    needed.push(number);
                }
            }
        }
        lifted.iter().for_each(|charge| self.put_back(charge));
        is_possible.then_some(needed)
    }

    /// Allocates resources that are free. They stay held until they are released.
    pub(crate) fn grant(&mut self, wanted: Offered<'_>) {
        let Some(index) = self.by_agent_id.get(wanted.agent_id).copied() else { return };
        let client = self.totals.client(wanted.role, wanted.framework_id);
        if let Some(agent) = &mut self.agents[index.0] {
            agent.held.get_or_insert(client, Default::default()).0.add_all(wanted.resources);
        }
        self.mark_stale(index);
    }

    /// Returns whether either stage of a cycle would allow all of these resources.
    fn is_within_quota(&mut self, Offered { role, resources, .. }: Offered<'_>) -> bool {
        let (quotas, kinds) = (&self.totals.quotas, &mut self.totals.kinds);
        !quotas.trim(kinds, resources.clone(), role).is_trimmed
            || quotas.trim_for_guarantee(kinds, resources, role).is_some_and(|it| !it.is_trimmed)
    }

    /// Takes an offer out of the quota's sums, until [`Self::put_back`].
    fn lift(&mut self, offered: Offered<'_>) -> Charge {
        let amounts = self.totals.kinds.countable(offered.resources);
        let top = self.totals.quotas.quota_role(offered.role).cloned();
        top.iter().for_each(|top| self.totals.quotas.release(top, &amounts));
        self.totals.quotas.open(&amounts);
        (top, amounts)
    }

    fn put_back(&mut self, (top, amounts): &Charge) {
        top.iter().for_each(|top| self.totals.quotas.consume(top, amounts));
        self.totals.quotas.close(amounts);
    }
}
