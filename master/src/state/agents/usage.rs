//! What of an agent is free: its total without what tasks and executors use, and for offers
//! without what unconfirmed orders made. Costs as much as what is asked about is long, however
//! much the agent has. Next: `operations.rs`.

use std::collections::BTreeSet;

use resources::operation::Operation;
use resources::operation::conversion::Unconvertible;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::FrameworkId;
use resources::types::role::Role;

use super::Agent;

/// The entries of a set that these resources are, or are parts of.
pub(crate) fn part<'a>(
    set: &Resources,
    touched: impl IntoIterator<Item = &'a Resource>,
) -> Resources {
    let entries: BTreeSet<&Resource> =
        touched.into_iter().filter_map(|resource| set.counterpart(resource)).collect();
    let entries: Vec<(Resource, u64)> =
        entries.into_iter().map(|entry| (entry.clone(), set.count(entry))).collect();
    entries.into()
}

impl Agent {
    /// What is free of the entries that these resources are, or are parts of. A shared volume
    /// is free however many use it.
    #[must_use]
    pub fn free(&self, touched: &[Resource]) -> Resources {
        part(&self.total, touched).available(&part(&self.used, touched))
    }

    /// Whether an operation applies to what is free.
    pub(crate) fn applies(&self, operation: &Operation) -> Result<(), Unconvertible> {
        if self.used.is_empty() {
            return self.total.check(operation);
        }
        let mut touched = operation.consumed();
        touched.extend(operation.converted());
        // Of the used ports and items only those that the operation names matter.
        part(&self.total, &touched).available(&self.used.overlap(&touched)).check(operation)
    }

    /// Whether all of this is confirmed.
    #[must_use]
    pub fn has_confirmed(&self, held: &Resources) -> bool {
        self.confirmed.part(&self.total, held.iter()).contains(held)
    }

    /// The part of the total that unconfirmed orders made: it is not offered.
    #[must_use]
    pub fn unconfirmed(&self) -> Resources {
        let open = self.pending.values().filter(|record| !record.is_settled());
        let made: Vec<Resource> = open
            .filter(|record| !record.is_launch())
            .flat_map(|record| record.operation.converted())
            .collect();
        let mut made_of_them = part(&self.total, &made);
        made_of_them.subtract_all(&self.confirmed.part(&self.total, &made));
        made_of_them
    }

    /// Resources that are not offered: the trash, purge claims, expired leases, and the volumes and
    /// ports that an unknown process may be using.
    #[must_use]
    pub fn leaving(&self) -> Resources {
        let mut leaving: Resources = self.trashed().collect();
        let others = [self.expired(), self.possibly_used()];
        for part in self.claims().map(|(_, claimed)| claimed).chain(&others) {
            // The parts may overlap.
            leaving.subtract_all(part);
            leaving.add_all(part);
        }
        leaving
    }

    /// What of that is free: tasks use what is leaving first.
    #[must_use]
    pub fn leaving_unused(&self) -> Resources {
        let leaving = self.leaving();
        leaving.available(&part(&self.used, leaving.iter()))
    }

    /// A task or an executor uses these from now on; each use of a shared volume is one share.
    pub(crate) fn occupy(&mut self, user: (&FrameworkId, &Role), resources: &[Resource]) {
        self.change_use(user, |set| resources.iter().for_each(|resource| set.add(resource)));
    }

    /// A task or an executor uses these no longer.
    pub(crate) fn vacate(&mut self, user: (&FrameworkId, &Role), resources: &[Resource]) {
        self.change_use(user, |set| resources.iter().for_each(|resource| set.subtract(resource)));
    }

    fn change_use(&mut self, user: (&FrameworkId, &Role), change: impl Fn(&mut Resources)) {
        let key = (user.0.clone(), user.1.clone());
        let mut share = self.used_by.get(&key).cloned().unwrap_or_default();
        change(&mut share);
        if self.used_by.keys().all(|known| *known == key) {
            // The share of the only user is all that is used, and is kept once.
            self.used = share.clone();
        } else {
            change(&mut self.used);
        }
        if share.is_empty() {
            self.used_by.remove_mut(&key);
        } else {
            self.used_by.insert_mut(key, share);
        }
    }
}
