//! Finds the instances that the difference between two states affects. This compares the states
//! themselves, so no command can forget to announce a change.

use std::collections::BTreeMap;

use resources::resource::Resource;
use resources::types::id::AgentId;

use super::{FRAMEWORK_PREFIX, InstanceId, Scope};
use crate::reservations::ownership::Ownership;
use crate::{Agent, State};

/// The services that may have changed, by name, each with the instances that may have.
#[derive(Debug, Default)]
pub struct Changes(pub BTreeMap<String, Scope>);

impl Changes {
    /// Adds instances of a service.
    pub fn add(&mut self, service: &str, scope: Scope) {
        self.0.entry(service.to_owned()).or_insert(Scope::NONE).include(scope);
    }

    /// Adds the instances that have or use resources on an agent.
    pub fn add_agent(&mut self, state: &State, id: &AgentId) {
        // A cluster without services has no index.
        let Some(agent) = state.agent(id).filter(|_| !state.addons.services.is_empty()) else {
            return;
        };
        for (service, index) in state.instances_on(id) {
            self.add(&service, Scope::from_iter([index]));
        }
        // The index lacks borrowed volumes.
        self.add_users(state, agent.used.iter().chain(agent.total.volumes()));
    }

    fn add_users<'a>(&mut self, state: &State, resources: impl Iterator<Item = &'a Resource>) {
        for it in resources.filter_map(|it| state.user_of(it)) {
            self.add(it.service, Scope::from_iter([it.index]));
        }
    }

    /// Adds the instances of the jobs that another state lacks, or has in another version.
    fn add_other_jobs(&mut self, state: &State, other: &State) {
        fn differs<T>(own: &T, other: Option<&T>) -> bool {
            other.is_none_or(|other| !std::ptr::eq(own, other))
        }
        let moves = state.running_moves().filter(|it| differs(*it, other.find_move(it.id)));
        for id in moves.filter_map(|job| InstanceId::parse(job.instance()?)) {
            self.add(id.service, Scope::from_iter([id.index]));
        }
        for job in state.running_jobs().filter(|it| differs(*it, other.find_job(it.id))) {
            self.add(&job.service, Scope::from_iter([job.index]));
        }
        for (agent, _) in state.drains().filter(|(it, job)| differs(*job, other.drain_of(it))) {
            self.add_agent(state, &agent.id);
        }
    }
}

/// Returns whether an agent has changed in a way that may concern all of its instances.
fn concerns_all(old: &Agent, new: &Agent) -> bool {
    // Each new field must be compared, or be listed as irrelevant to an instance that is in place.
    let Agent {
        checkpoint_id,
        info,
        status,
        presence,
        activation,
        unavailable,
        failed_disks,
        ownership,
        adopted,
        boot_counter,
        id: _,
        principal: _,
        absences: _,
        registered_at: _,
        reregistered_at: _,
        base: _,
        confirmed: _,
        confirmed_seq: _,
        pending: _,
        total: _,
        next_seq: _,
        resource_version: _,
        used: _,
        used_by: _,
        tasks: _,
        executors: _,
        stopping,
    } = old;
    let Ownership {
        claims,
        locks,
        holds,
        imports,
        safeguards,
        reports,
        reservers: _,
        creators: _,
        leases: _,
        tags: _,
        volume_index: _,
    } = &**ownership;
    let now = &new.ownership;
    (checkpoint_id, info, status, presence)
        != (&new.checkpoint_id, &new.info, &new.status, &new.presence)
        || (activation, unavailable, failed_disks)
            != (&new.activation, &new.unavailable, &new.failed_disks)
        || (stopping, reports, imports) != (&new.stopping, &now.reports, &now.imports)
        || (adopted, boot_counter) != (&new.adopted, &new.boot_counter)
        || (claims, locks, holds, safeguards)
            != (&now.claims, &now.locks, &now.holds, &now.safeguards)
}

impl State {
    /// Returns the instances whose record, tasks, sites, agents or jobs may differ from an earlier
    /// state, including removed ones. Free resources do not count.
    #[must_use]
    pub fn services_changed_since(&self, earlier: Option<&Self>) -> Changes {
        let all = || {
            let services = self.services().chain(earlier.into_iter().flat_map(Self::services));
            Changes(services.map(|it| (it.name().to_owned(), Scope::All)).collect())
        };
        let Some(earlier) = earlier else { return all() };
        if (self.level, self.is_restored, self.addons.restore)
            != (earlier.level, earlier.is_restored, earlier.addons.restore)
            || self.agents.gone.size() != earlier.agents.gone.size()
            || self.agents.gone_order.last() != earlier.agents.gone_order.last()
            || earlier.addons.services.is_empty()
        {
            return all();
        }
        let mut changes = Changes::default();
        if !self.reservations.losses.ptr_eq(&earlier.reservations.losses) {
            changes.add_users(self, self.losses().chain(earlier.losses()).map(|it| &it.volume));
        }
        for record in self.addons.services.changed_since(&earlier.addons.services) {
            let both = earlier.service(record.name()).zip(self.service(record.name()));
            changes.add(record.name(), both.map_or(Scope::All, |(old, it)| it.changed_since(old)));
        }
        for (old, new) in self.frameworks.by_id.writes_since(&earlier.frameworks.by_id) {
            let name = new.or(old).and_then(|it| it.info.name.strip_prefix(FRAMEWORK_PREFIX));
            let Some(name) = name else { continue };
            let scope = self.service(name).zip(old.zip(new));
            let scope = scope.map(|(it, (old, new))| it.with_changed_tasks(&old.tasks, &new.tasks));
            changes.add(name, scope.unwrap_or(Scope::All));
        }
        for versions in self.agents.by_id.writes_since(&earlier.agents.by_id) {
            match versions {
                // During a restore, any agent may hold back any instance.
                _ if self.is_restore_open() => return all(),
                (Some(old), Some(new)) if !concerns_all(old, new) => {
                    let resources =
                        [new.total.changes_since(&old.total), new.used.changes_since(&old.used)];
                    changes.add_users(self, resources.into_iter().flatten().flatten());
                }
                (old, new) => {
                    let Some(Agent { id, .. }) = new.or(old) else { continue };
                    changes.add_agent(self, id);
                    changes.add_agent(earlier, id);
                }
            }
        }
        changes.add_other_jobs(self, earlier);
        changes.add_other_jobs(earlier, self);
        changes
    }
}
