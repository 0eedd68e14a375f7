//! Used and free resources of an agent. Queries about specific resources take time proportional to
//! the query, not to the size of the agent.

use std::collections::BTreeSet;

use resources::operation::Operation;
use resources::operation::conversion::ConversionError;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::FrameworkId;
use resources::types::role::Role;

use super::Agent;

/// Returns the entries of `set` that the `touched` resources equal or are part of.
pub(crate) fn matching_entries<'a>(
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
    /// Returns the free part of the entries that match `touched`. A shared volume is always free.
    #[must_use]
    pub fn free(&self, touched: &[Resource]) -> Resources {
        matching_entries(&self.total, touched).available(&matching_entries(&self.used, touched))
    }

    /// Checks that an operation applies to the free resources.
    pub(crate) fn check_applicable(&self, operation: &Operation) -> Result<(), ConversionError> {
        if self.used.is_empty() {
            return self.total.check(operation);
        }
        let mut touched = operation.consumed();
        touched.extend(operation.converted());
        // Only the used ports and set items that the operation names are relevant.
        matching_entries(&self.total, &touched)
            .available(&self.used.overlap(&touched))
            .check(operation)
    }

    /// Returns whether the confirmed resources contain all of `resources`.
    #[must_use]
    pub fn has_confirmed(&self, resources: &Resources) -> bool {
        self.confirmed.subset(&self.total, resources.iter()).contains(resources)
    }

    /// Returns the resources produced by unconfirmed orders. They are not offered.
    #[must_use]
    pub fn unconfirmed(&self) -> Resources {
        let unsettled = self.pending.values().filter(|record| !record.is_settled());
        let produced: Vec<Resource> = unsettled
            .filter(|record| !record.is_launch())
            .flat_map(|record| record.operation.converted())
            .collect();
        let mut unconfirmed = matching_entries(&self.total, &produced);
        unconfirmed.subtract_all(&self.confirmed.subset(&self.total, &produced));
        unconfirmed
    }

    /// Returns the resources withheld from offers: the trash, purge claims, expired leases, locks
    /// of moves, the volumes and ports that an unknown process may be using, volumes that may be
    /// outdated after a restore, and failed disks.
    #[must_use]
    pub fn withheld(&self) -> Resources {
        let mut withheld: Resources = self.trashed().collect();
        let others = [
            self.expired(),
            self.possibly_used(),
            self.withheld_by_moves(),
            self.possibly_outdated(),
            self.on_failed_disks(),
        ];
        for part in self.claims().map(|(_, claimed)| claimed).chain(&others) {
            // The parts may overlap.
            withheld.subtract_all(part);
            withheld.add_all(part);
        }
        withheld
    }

    /// Returns the volumes and the other space on failed disks.
    #[must_use]
    pub fn on_failed_disks(&self) -> Resources {
        let disks = self.failed_disks.iter();
        disks.flat_map(|disk| self.total.iter().filter(|it| disk.holds(it))).collect()
    }

    /// Returns the withheld resources that are not in use. Usage counts against them first.
    #[must_use]
    pub fn withheld_unused(&self) -> Resources {
        let withheld = self.withheld();
        withheld.available(&matching_entries(&self.used, withheld.iter()))
    }

    /// Marks resources as used by a task or executor. Each use of a shared volume adds one share.
    pub(crate) fn add_usage(&mut self, user: (&FrameworkId, &Role), resources: &[Resource]) {
        self.update_usage(user, |set| resources.iter().for_each(|resource| set.add(resource)));
    }

    /// Releases resources that a task or executor used.
    pub(crate) fn remove_usage(&mut self, user: (&FrameworkId, &Role), resources: &[Resource]) {
        self.update_usage(user, |set| resources.iter().for_each(|resource| set.subtract(resource)));
    }

    fn update_usage(&mut self, user: (&FrameworkId, &Role), change: impl Fn(&mut Resources)) {
        let key = (user.0.clone(), user.1.clone());
        let mut share = self.used_by.get(&key).cloned().unwrap_or_default();
        change(&mut share);
        if self.used_by.keys().all(|known| *known == key) {
            // With a single user both sets are equal, so they share memory.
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
