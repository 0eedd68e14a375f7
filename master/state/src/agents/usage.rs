//! Used and free resources of an agent. Queries about specific resources take time proportional to
//! the query, not to the size of the agent.

use resources::containers::persistent::PersistentMap;
use resources::operation::Operation;
use resources::operation::conversion::ConversionError;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::FrameworkId;
use resources::types::role::Role;

use super::Agent;

/// The resources of tasks and executors, by framework and role.
pub(crate) type UsedBy = PersistentMap<(FrameworkId, Role), Resources>;

/// Returns the entries of `old` that `new` lacks or has changed, each with its user's role.
pub fn used_only_in<'a>(
    old: &'a UsedBy,
    new: &'a UsedBy,
) -> impl Iterator<Item = (&'a Role, &'a Resource)> {
    let users = (!old.ptr_eq(new)).then_some(old).into_iter().flatten();
    users.flat_map(|(user, used)| {
        let [removed, _] = match new.get(user) {
            Some(new) => new.changes_since(used),
            None => [used.iter().collect(), Vec::new()],
        };
        removed.into_iter().map(move |it| (&user.1, it))
    })
}

impl Agent {
    /// Returns the free part of the entries that match `touched`. A shared volume is always free.
    #[must_use]
    pub fn free(&self, touched: &[Resource]) -> Resources {
        self.total.subset(touched).available(&self.used.subset(touched))
    }

    /// Checks that an operation applies to the free resources.
    pub(crate) fn check_applicable(&self, operation: &Operation) -> Result<(), ConversionError> {
        if self.used.is_empty() {
            return self.total.check(operation);
        }
        let mut touched = operation.consumed();
        touched.extend(operation.converted());
        // Only the used ports and set items that the operation names are relevant.
        self.total.subset(&touched).available(&self.used.overlap(&touched)).check(operation)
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
        let mut unconfirmed = self.total.subset(&produced);
        unconfirmed.subtract_all(&self.confirmed.subset(&self.total, &produced));
        unconfirmed
    }

    /// Returns the resources withheld from offers: the trash, purge claims, expired leases, locks
    /// of moves, the volumes and ports that an unknown process may be using, volumes that may be
    /// outdated after a restore or await an import, failed disks, and capacity that the machine
    /// lacks.
    #[must_use]
    pub fn withheld(&self) -> Resources {
        let parts = [
            self.trashed().collect(),
            self.expired(),
            self.possibly_used(),
            self.locked_by_jobs(),
            self.possibly_outdated(),
            self.awaiting_import().collect(),
            self.on_failed_disks(),
            self.lacking_with_usage(),
        ];
        union(self.claims().map(|(_, claimed)| claimed.clone()).chain(parts))
    }

    /// Returns the entries of [`Self::withheld`] that match `touched`.
    #[must_use]
    pub fn withheld_among(&self, touched: &[Resource]) -> Resources {
        let whole = self.total.subset(touched).filter(|it| {
            self.is_trashed(it)
                || self.is_expired(it)
                || self.is_possibly_used(it)
                || self.is_possibly_outdated(it)
                || self.awaits_import(it)
                || self.failed_disks.iter().any(|disk| disk.holds(it))
        });
        let claimed = self.claims().map(|(_, claimed)| claimed.subset(touched));
        let lacking = self.lacking_with_usage().subset(touched);
        union(claimed.chain([whole, lacking, self.locked_by_jobs().subset(touched)]))
    }

    /// Returns the part of the entries that match `touched` which is neither used nor withheld.
    #[must_use]
    pub fn usable(&self, touched: &[Resource]) -> Resources {
        let mut free = self.free(touched);
        free.subtract_all(&self.unused(&self.withheld_among(touched)));
        free
    }

    /// Returns the volumes and the other space on failed disks.
    #[must_use]
    pub fn on_failed_disks(&self) -> Resources {
        let disks = self.failed_disks.iter();
        disks.flat_map(|disk| self.total.iter().filter(|it| disk.holds(it))).collect()
    }

    /// Returns the amounts by which reservations and tasks exceed the machine.
    #[must_use]
    pub fn overcommitted(&self) -> Resources {
        let shortfall = &self.info.shortfall;
        shortfall.iter().collect::<Resources>().available(&self.free(shortfall))
    }

    /// Returns the free resources that the machine lacks. They were released after the agent's
    /// start, and stay declared until its next one.
    #[must_use]
    pub fn lacking(&self) -> Resources {
        if self.info.shortfall.is_empty() {
            return Resources::new();
        }
        self.info.shortfall.iter().collect::<Resources>().available(&self.overcommitted())
    }

    /// Adds the usage of the same entries, because it counts against withheld resources first.
    fn lacking_with_usage(&self) -> Resources {
        let mut lacking = self.lacking();
        let used = self.used.subset(lacking.iter());
        lacking.add_all(&used);
        lacking
    }

    /// Returns the withheld resources that are not in use. Usage counts against them first.
    #[must_use]
    pub fn withheld_unused(&self) -> Resources {
        self.unused(&self.withheld())
    }

    fn unused(&self, set: &Resources) -> Resources {
        set.available(&self.used.subset(set.iter()))
    }

    /// Marks resources as used by a task or executor. Each use of a shared volume adds one share.
    pub fn add_usage(&mut self, user: (&FrameworkId, &Role), resources: &[Resource]) {
        self.update_usage(user, |set| resources.iter().for_each(|resource| set.add(resource)));
    }

    /// Releases resources that a task or executor used.
    pub fn remove_usage(&mut self, user: (&FrameworkId, &Role), resources: &[Resource]) {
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

/// Merges sets that may overlap, so that a resource counts once.
fn union(parts: impl Iterator<Item = Resources>) -> Resources {
    parts.fold(Resources::new(), |mut all, part| {
        all.subtract_all(&part);
        all.add_all(&part);
        all
    })
}
