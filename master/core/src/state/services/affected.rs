//! Finds the services that the difference between two states affects. This compares the states
//! themselves, so no command can forget to announce a change.

use std::collections::BTreeSet;

use resources::resource::Resource;
use resources::types::id::AgentId;

use super::holdings::owner;
use super::{FRAMEWORK_PREFIX, InstanceId, Service};
use crate::state::reservations::ownership::Ownership;
use crate::state::{Agent, State};

fn owners<'a>(resources: impl Iterator<Item = &'a Resource>) -> impl Iterator<Item = &'a str> {
    resources.filter_map(owner).map(|it| it.service)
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
        safeguards,
        reports,
        reservers: _,
        creators: _,
        leases: _,
    } = &**ownership;
    let now = &new.ownership;
    (checkpoint_id, info, status, presence)
        != (&new.checkpoint_id, &new.info, &new.status, &new.presence)
        || (activation, unavailable, failed_disks)
            != (&new.activation, &new.unavailable, &new.failed_disks)
        || (stopping, reports) != (&new.stopping, &now.reports)
        || (adopted, boot_counter) != (&new.adopted, &new.boot_counter)
        || (claims, locks, holds, safeguards)
            != (&now.claims, &now.locks, &now.holds, &now.safeguards)
}

impl State {
    /// Returns the service of each labelled reservation on an agent.
    pub fn services_on<'a>(&'a self, id: &AgentId) -> impl Iterator<Item = &'a str> + use<'a> {
        owners(self.agent(id).into_iter().flat_map(|it| it.total.iter().chain(it.used.iter())))
    }

    /// Returns the names of the services whose record, tasks, sites, agents or jobs may differ from
    /// an earlier state, including removed ones. Free resources do not count.
    #[must_use]
    pub fn services_changed_since<'a>(&'a self, earlier: &'a Self) -> BTreeSet<&'a str> {
        let all = || self.services().chain(earlier.services()).map(Service::name).collect();
        if (self.level, self.is_restored, self.restore)
            != (earlier.level, earlier.is_restored, earlier.restore)
            || self.gone.size() != earlier.gone.size()
            || earlier.services.is_empty()
        {
            return all();
        }
        let mut names: BTreeSet<&str> =
            self.services.changed_since(&earlier.services).map(Service::name).collect();
        let frameworks = self.frameworks.changed_since(&earlier.frameworks);
        names.extend(frameworks.filter_map(|it| it.info.name.strip_prefix(FRAMEWORK_PREFIX)));
        for versions in self.agents.writes_since(&earlier.agents) {
            match versions {
                // During a restore, any agent may hold back any instance.
                _ if self.is_restore_open() => return all(),
                (Some(old), Some(new)) if !concerns_all(old, new) => {
                    let changes =
                        [new.total.changes_since(&old.total), new.used.changes_since(&old.used)];
                    names.extend(owners(changes.into_iter().flatten().flatten()));
                }
                (old, new) => {
                    let Some(Agent { id, .. }) = new.or(old) else { continue };
                    names.extend(self.services_on(id).chain(earlier.services_on(id)));
                }
            }
        }
        names.extend(self.services_of_other_jobs(earlier));
        names.extend(earlier.services_of_other_jobs(self));
        names
    }

    /// Returns the services of the jobs that another state lacks, or has in another version.
    fn services_of_other_jobs<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a str> {
        fn differs<T>(own: &T, other: Option<&T>) -> bool {
            other.is_none_or(|other| !std::ptr::eq(own, other))
        }
        let moves = self.running_moves().filter(|it| differs(*it, other.find_move(it.id)));
        let jobs = self.running_jobs().filter(|it| differs(*it, other.find_job(it.id)));
        let drains = self.drains().filter(|(agent, job)| differs(*job, other.drain_of(agent)));
        (moves.filter_map(|job| Some(InstanceId::parse(job.instance()?)?.service)))
            .chain(jobs.map(|job| job.service.as_str()))
            .chain(drains.flat_map(|(agent, _)| self.services_on(&agent.id)))
    }
}
