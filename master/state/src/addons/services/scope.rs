//! Selects the instances of a service that must be looked at again after a change.
//!
//! Most instances of a large service are settled: they serve, and nothing is due for them. The
//! scheduler, the budget and the names each remember the others, and add those that have changed.
//! Settled instances are interchangeable, so a sample that has the first of them gives the same
//! answers as the whole service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use resources::containers::trie::Trie;
use resources::types::id::TaskId;

use super::{Rollout, Service};
use crate::{State, Task};

/// The tasks of a framework.
pub(super) type Tasks = Trie<TaskId, Arc<Task>>;

/// Some instances of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Scope {
    /// Every instance.
    #[default]
    All,
    /// Those with these indexes.
    Only(BTreeSet<u32>),
}

impl Scope {
    /// No instance.
    pub const NONE: Self = Self::Only(BTreeSet::new());

    /// Adds the instances of another scope.
    pub fn include(&mut self, other: Self) {
        match (self, other) {
            (Self::Only(own), Self::Only(other)) => own.extend(other),
            (own, _) => *own = Self::All,
        }
    }
}

impl FromIterator<u32> for Scope {
    fn from_iter<I: IntoIterator<Item = u32>>(indexes: I) -> Self {
        Self::Only(indexes.into_iter().collect())
    }
}

/// Returns the keys whose entries differ, in one walk over both maps.
pub(super) fn changed_keys<V: PartialEq>(old: &BTreeMap<u32, V>, new: &BTreeMap<u32, V>) -> Scope {
    let (mut rest, mut keys) = (new.iter().peekable(), Vec::new());
    for (key, value) in old {
        while let Some((added, _)) = rest.next_if(|it| it.0 < key) {
            keys.push(*added);
        }
        if rest.next_if(|it| it.0 == key).is_none_or(|it| it.1 != value) {
            keys.push(*key);
        }
    }
    keys.into_iter().chain(rest.map(|it| *it.0)).collect()
}

impl Rollout {
    fn changed_since(&self, old: &Self) -> Scope {
        let Self {
            behind,
            definitions,
            secrets,
            overrides_budget,
            checked,
            failing_sidecars,
            has_started: _,
        } = old;
        let is_same = (definitions, secrets, checked)
            == (&self.definitions, &self.secrets, &self.checked)
            && (overrides_budget, failing_sidecars)
                == (&self.overrides_budget, &self.failing_sidecars);
        if is_same { changed_keys(behind, &self.behind) } else { Scope::All }
    }
}

impl Service {
    /// Returns the instances for which an earlier version of the record says something else.
    pub(super) fn changed_since(&self, old: &Self) -> Scope {
        // Each new field must be compared, or be listed as irrelevant to a settled instance.
        let Self {
            definition,
            revision,
            principal,
            framework_id,
            lifecycle,
            rollout,
            roles,
            shrinkable,
            abandoned,
            discarded,
            cycle,
            unfilled,
            restarts,
            freezes,
            aliases,
            unready,
            member_changes,
            borrowed,
            has_hostnames: _,
            history: _,
            last_primary: _,
            replaced: _,
            never_ready: _,
        } = old;
        if (definition, revision, principal) != (&self.definition, &self.revision, &self.principal)
            || (framework_id, lifecycle) != (&self.framework_id, &self.lifecycle)
            || (roles, shrinkable, unfilled) != (&self.roles, &self.shrinkable, &self.unfilled)
            || (abandoned, discarded, freezes) != (&self.abandoned, &self.discarded, &self.freezes)
            || (aliases, member_changes) != (&self.aliases, &self.member_changes)
            || *borrowed != self.borrowed
        {
            return Scope::All;
        }
        let mut scope = match (rollout, &self.rollout) {
            (None, None) => Scope::NONE,
            (Some(old), Some(new)) => new.changed_since(old),
            (Some(_), None) | (None, Some(_)) => Scope::All,
        };
        scope.include(self.cycle.changed_since(cycle));
        scope.include(changed_keys(unready, &self.unready));
        scope.include(self.indexes_of(restarts.symmetric_difference(&self.restarts)));
        scope
    }

    /// Returns the instances whose tasks differ between two versions of its framework.
    pub(super) fn with_changed_tasks(&self, old: &Tasks, new: &Tasks) -> Scope {
        self.indexes_of(new.writes_since(old).filter_map(|(old, new)| Some(&new.or(old)?.task_id)))
    }

    fn indexes_of<'a, T: FromIterator<u32>>(&self, ids: impl Iterator<Item = &'a TaskId>) -> T {
        ids.filter_map(|id| Some(self.split_task_id(id)?.0)).collect()
    }
}

impl State {
    /// Returns the instances in a scope that are desired, have a task or have yet to leave. Of
    /// the others it adds the first, and the first that waits for its turn in an update.
    #[must_use]
    pub fn sample(&self, service: &Service, scope: &Scope) -> BTreeSet<u32> {
        let (desired, due) = (service.desired(), &service.member_changes.due);
        match scope {
            // A change of members counts all votes.
            Scope::Only(listed) if due.is_empty() => {
                let is_other = |index: &u32| !listed.contains(index);
                let behind = service.rollout.iter().flat_map(|it| it.behind.keys());
                let others = [(0..desired).find(is_other), behind.copied().find(is_other)];
                let all = listed.iter().copied().chain(others.into_iter().flatten());
                all.filter(|it| *it < desired || self.tasks_of(service, *it).next().is_some())
                    .collect()
            }
            Scope::Only(_) | Scope::All => {
                let framework = self.framework(&service.framework_id).into_iter();
                let with_task: Vec<u32> =
                    service.indexes_of(framework.flat_map(|it| it.tasks.keys()));
                let leaving = due.keys().copied().filter(|it| service.member_step(*it).is_some());
                (0..desired).chain(with_task).chain(leaving).collect()
            }
        }
    }
}
