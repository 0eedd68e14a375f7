//! The index of sites, which is derived from the agents and is neither serialized nor digested.
//!
//! The index keeps the version of the agents that it reflects, and catches up by comparing that
//! with the current one. No command has to maintain it, and a lookup is exact even in the middle
//! of a command. The time of a refresh affects only the cost of lookups.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use resources::containers::persistent::PersistentMap;
use resources::containers::trie::Trie;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, CheckpointId};

use super::budget::LastStop;
use super::holdings::{Holdings, Owner, Site, Sites, Unlabeled, owner};
use super::{InstanceId, Service};
use crate::reservations::safeguards::{VolumeName, volume_name};
use crate::table::Table;
use crate::{Agent, GoneAgent, State};

/// The sites of all instances, and the services that have backups.
#[derive(Clone, Default)]
pub(crate) struct Index {
    agents: Trie<AgentId, Arc<Agent>>,
    gone: PersistentMap<AgentId, Arc<GoneAgent>>,
    services: Table<String, Service>,
    sites: PersistentMap<String, Sites>,
    unlabeled: Unlabeled,
    /// The number of inactive copies, by instance and agent.
    inactive: PersistentMap<String, PersistentMap<AgentId, isize>>,
    /// By agent, and then by service and index. Includes inactive copies.
    tenants: PersistentMap<String, PersistentMap<(String, u32), Tenancy>>,
    with_backups: Trie<String, ()>,
    pub(super) last_stops: PersistentMap<String, LastStop>,
}

/// The resources of one instance on one agent.
#[derive(Clone, Default, PartialEq)]
struct Tenancy {
    resources: isize,
    volumes: Vec<VolumeName>,
}

/// Equal states may have been indexed at different times.
impl PartialEq for Index {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Index").finish_non_exhaustive()
    }
}

/// A resource with its agent and that agent's work directory.
type Located<'a> = (&'a AgentId, &'a CheckpointId, &'a Resource);

fn with_agent<'a>(
    agent: &'a Agent,
    resources: impl IntoIterator<Item = &'a Resource>,
) -> impl Iterator<Item = (&'a Agent, &'a Resource)> {
    resources.into_iter().map(move |it| (agent, it))
}

/// Returns the resources of the gone agents that `other` lacks, or has in another version.
fn gone_only_in<'a>(
    own: &'a PersistentMap<AgentId, Arc<GoneAgent>>,
    other: &'a PersistentMap<AgentId, Arc<GoneAgent>>,
) -> impl Iterator<Item = Located<'a>> {
    let changed =
        own.values().filter(|it| other.get(&it.agent_id).is_none_or(|same| !Arc::ptr_eq(it, same)));
    changed
        .flat_map(|gone| gone.resources.iter().map(|it| (&gone.agent_id, &gone.checkpoint_id, it)))
}

/// Returns a volume's id if it may have the form `SERVICE-INDEX-NAME`.
fn instance_like_id(resource: &Resource) -> Option<&str> {
    let id = resource.volume_id()?.as_str();
    id.rsplit('-').skip(1).any(|part| part.parse::<u32>().is_ok()).then_some(id)
}

/// Changes a value in a map of maps, in which default values and empty maps have no entry.
fn edit<K: Ord + Clone, V: Clone + Default + PartialEq>(
    outer: &mut PersistentMap<String, PersistentMap<K, V>>,
    (name, key): (&str, &K),
    change: impl FnOnce(&mut V),
) {
    if !outer.contains_key(name) {
        outer.insert_mut(name.to_owned(), PersistentMap::default());
    }
    let inner = outer.get_mut(name).expect("inserted above");
    if !inner.contains_key(key) {
        inner.insert_mut(key.clone(), V::default());
    }
    let value = inner.get_mut(key).expect("inserted above");
    change(value);
    if *value == V::default() {
        inner.remove_mut(key);
    }
    if inner.is_empty() {
        outer.remove_mut(name);
    }
}

/// Orders sites as a scan of the agents would find them. `apply` depends on the order.
fn sort(sites: &mut [Site]) {
    sites.sort_by_cached_key(|site| {
        (site.agent_id.clone(), site.parts.first().map(|(_, it)| Resources::sort_key(it)))
    });
}

impl Index {
    fn refresh_sites(&mut self, state: &State) {
        let agents = std::mem::replace(&mut self.agents, state.agents.by_id.clone());
        let gone = std::mem::replace(&mut self.gone, state.agents.gone.clone());
        let (mut removed, mut added) = (Vec::new(), Vec::new());
        for versions in state.agents.by_id.writes_since(&agents) {
            match versions {
                (Some(old), Some(new))
                    if old.checkpoint_id == new.checkpoint_id
                        && old.ownership.locks == new.ownership.locks =>
                {
                    let [before, after] = new.total.changes_since(&old.total);
                    removed.extend(with_agent(old, before));
                    added.extend(with_agent(new, after));
                }
                (old, new) => {
                    removed.extend(old.into_iter().flat_map(|it| with_agent(it, it.total.iter())));
                    added.extend(new.into_iter().flat_map(|it| with_agent(it, it.total.iter())));
                }
            }
        }
        // Inactive copies form no site: an instance that is being moved is on one agent at a time.
        for (agent, resource) in removed {
            self.count_tenancy(agent, resource, -1);
            if agent.is_inactive_copy(resource) {
                self.count_inactive(agent, resource, -1);
            } else {
                self.remove((&agent.id, &agent.checkpoint_id, resource));
            }
        }
        // The volumes of a gone agent count, so that their instance does not restart without them.
        if !gone.ptr_eq(&state.agents.gone) {
            gone_only_in(&gone, &state.agents.gone).for_each(|it| self.remove(it));
            gone_only_in(&state.agents.gone, &gone).for_each(|it| self.add(it));
        }
        for (agent, resource) in added {
            self.count_tenancy(agent, resource, 1);
            if agent.is_inactive_copy(resource) {
                self.count_inactive(agent, resource, 1);
            } else {
                self.add((&agent.id, &agent.checkpoint_id, resource));
            }
        }
    }

    fn count_tenancy(&mut self, agent: &Agent, resource: &Resource, change: isize) {
        let Some(Owner { service, index, .. }) = owner(resource) else { return };
        edit(&mut self.tenants, (agent.id.as_str(), &(service.to_owned(), index)), |it| {
            it.resources += change;
            let name = volume_name(resource);
            it.volumes.retain(|other| Some(other) != name.as_ref());
            it.volumes.extend(name.filter(|_| change > 0));
            it.volumes.sort();
        });
    }

    fn count_inactive(&mut self, agent: &Agent, resource: &Resource, change: isize) {
        if let Some(Owner { service, index, .. }) = owner(resource) {
            let name = InstanceId { service, index }.to_string();
            edit(&mut self.inactive, (&name, &agent.id), |count| *count += change);
        }
    }

    fn refresh_services(&mut self, state: &State) {
        let services = std::mem::replace(&mut self.services, state.addons.services.clone());
        for (old, new) in state.addons.services.writes_since(&services) {
            if let Some(new) = new.filter(|it| it.definition.backup.is_some()) {
                self.with_backups.insert(new.name().to_owned(), ());
            } else if let Some(old) = old {
                self.with_backups.remove(&old.definition.name);
            }
            if let (Some(removed), None) = (old, new) {
                self.last_stops.remove_mut(removed.name());
            }
        }
    }

    fn add(&mut self, (agent_id, checkpoint_id, resource): Located<'_>) {
        if let Some((Owner { service, index, part }, role)) =
            owner(resource).zip(resource.reservation_role())
        {
            edit(&mut self.sites, (service, &index), |sites| {
                let entry = (part, resource.clone());
                match sites.iter_mut().find(|it| it.agent_id == *agent_id && it.role == *role) {
                    Some(Site { parts, .. }) => {
                        let key = Resources::sort_key(resource);
                        let at = parts.partition_point(|(_, it)| Resources::sort_key(it) <= key);
                        parts.insert(at, entry);
                    }
                    None => {
                        let (agent_id, checkpoint_id) = (agent_id.clone(), checkpoint_id.clone());
                        let (role, parts) = (role.clone(), vec![entry]);
                        sites.push(Site { index, agent_id, checkpoint_id, role, parts });
                    }
                }
                sort(sites);
            });
        } else if let Some(id) = instance_like_id(resource) {
            edit(&mut self.unlabeled, (id, agent_id), |count| *count += 1);
        }
    }

    fn remove(&mut self, (agent_id, _, resource): Located<'_>) {
        if let Some(Owner { service, index, .. }) = owner(resource) {
            edit(&mut self.sites, (service, &index), |sites| {
                for site in sites.iter_mut().filter(|it| it.agent_id == *agent_id) {
                    site.parts.retain(|(_, it)| it != resource);
                }
                sites.retain(|site| !site.parts.is_empty());
                sort(sites);
            });
        } else if let Some(id) = instance_like_id(resource) {
            edit(&mut self.unlabeled, (id, agent_id), |count| *count = count.saturating_sub(1));
        }
    }
}

impl Holdings {
    /// Looks up the sites of one service. Scans the cluster only while it has no service at all.
    #[must_use]
    pub fn of(state: &State, service: &str) -> Self {
        state
            .service(service)
            .map_or_else(|| Self::labeled(state, service), |it| Self::of_record(state, it))
    }

    /// Like `of`, for a record that may not be stored yet.
    pub(super) fn of_record(state: &State, service: &Service) -> Self {
        let mut holdings = Self::labeled(state, service.name());
        holdings.add_borrowed(state, service);
        holdings
    }

    fn labeled(state: &State, service: &str) -> Self {
        let index = state.current_index();
        let sites = index.sites.get(service).cloned().unwrap_or_default();
        Self { sites, unlabeled: index.unlabeled }
    }
}

impl State {
    fn current_index(&self) -> Index {
        let mut index = self.addons.index.clone();
        index.refresh_sites(self);
        index
    }

    /// Returns the agents that have any resource of an instance, even one that a job has locked.
    pub fn agents_of_instance<'a>(
        &'a self,
        service: &str,
        index: u32,
    ) -> impl Iterator<Item = &'a Agent> + use<'a> {
        let Index { sites, inactive, .. } = self.current_index();
        let sites = sites.get(service).and_then(|it| it.get(&index)).into_iter().flatten();
        let inactive = inactive.get(&InstanceId { service, index }.to_string());
        let ids = sites.map(|it| &it.agent_id).chain(inactive.into_iter().flat_map(|it| it.keys()));
        ids.cloned().collect::<BTreeSet<_>>().into_iter().filter_map(|id| self.agent(&id))
    }

    /// Returns all volumes of an instance with their agents, whatever their state.
    #[must_use]
    pub fn volumes_of_instance(&self, service: &str, index: u32) -> Vec<(&Agent, &Resource)> {
        let (tenants, key) = (self.current_index().tenants, (service.to_owned(), index));
        let mut all = Vec::new();
        for agent in self.agents_of_instance(service, index) {
            let tenancy = tenants.get(agent.id.as_str()).and_then(|it| it.get(&key));
            for (role, id) in tenancy.into_iter().flat_map(|it| &it.volumes) {
                all.extend(agent.total.find_volume(role, id).map(|volume| (agent, volume)));
            }
        }
        all
    }

    /// Returns the service and index of each instance that has any resource on an agent.
    #[must_use]
    pub fn instances_on(&self, id: &AgentId) -> Vec<(String, u32)> {
        let tenants = self.current_index().tenants;
        tenants.get(id.as_str()).into_iter().flat_map(|it| it.keys()).cloned().collect()
    }

    /// Brings the index up to date, so that lookups have nothing to catch up with. A cluster
    /// without services keeps none.
    pub fn refresh_index(&mut self) {
        self.refresh_sums();
        let mut index = std::mem::take(&mut self.addons.index);
        if !self.addons.services.is_empty() {
            index.refresh_sites(self);
            index.refresh_services(self);
            self.addons.index = index;
        }
    }

    /// Returns the services whose definition has `backup`, as of the last complete command.
    pub fn services_with_backups(&self) -> impl Iterator<Item = &Service> {
        self.addons.index.with_backups.keys().filter_map(|name| self.service(name))
    }
}
