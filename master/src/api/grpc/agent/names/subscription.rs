//! Tracks the services that one agent knows, and computes the updates for them.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::holdfast::agent::{NamedInstance, NamedPort, NamesUpdate, ServiceNames};
use resources::types::id::AgentId;

use super::catalog::{Catalog, Instances};
use crate::services::names::Endpoint;

/// Maximum number of services that an agent knows besides those that its instances need.
const SERVICES_MAX: usize = 1_024;

/// The services that a stream covers.
pub(super) struct Subscription {
    agent_id: AgentId,
    services: BTreeMap<String, Covered>,
    /// The number of updates so far.
    round: u64,
    /// The catalog of the last call.
    seen: Catalog,
}

#[derive(Default)]
struct Covered {
    sent: Option<Instances>,
    /// The last round in which the service was asked for or needed.
    wanted_in: u64,
    /// Whether the agent's names may be newer than those of restored masters. They then get only
    /// certain changes and no removals, since the instances that they point at still run.
    is_protected: bool,
}

impl Subscription {
    pub(super) fn new(agent_id: AgentId) -> Self {
        Self { agent_id, services: BTreeMap::new(), round: 0, seen: Catalog::default() }
    }

    /// Returns whether the agent has a use for any change since the last call.
    fn is_affected(&self, catalog: &Catalog) -> bool {
        let needed = catalog.needed.get(&self.agent_id);
        let changes = catalog
            .services
            .changes_since(&self.seen.services, |old, new| Arc::ptr_eq(old.1, new.1));
        let mut changed = changes.into_iter().filter_map(|(old, new)| Some(old.or(new)?.0));
        catalog.is_restored != self.seen.is_restored
            || needed != self.seen.needed.get(&self.agent_id)
            || changed.any(|name| {
                self.services.contains_key(name) || needed.is_some_and(|it| it.contains_key(name))
            })
    }

    /// Returns the changes since the last call. `asked` are the services of a request.
    pub(super) fn update(&mut self, catalog: &Catalog, asked: Option<Vec<String>>) -> NamesUpdate {
        let mut update = NamesUpdate { is_reply: asked.is_some(), ..NamesUpdate::default() };
        let is_due = asked.is_some() || self.is_affected(catalog);
        self.seen = catalog.clone();
        if !is_due {
            return update;
        }
        self.round += 1;
        if !catalog.is_restored {
            for covered in self.services.values_mut().filter(|it| it.is_protected) {
                (covered.is_protected, covered.sent) = (false, None);
            }
        } else if self.round == 1 {
            // The first request lists the services that the agent knows already.
            for name in asked.iter().flatten() {
                self.services.entry(name.clone()).or_default().is_protected = true;
            }
        }
        let needed = catalog.needed.get(&self.agent_id);
        let existing = needed
            .into_iter()
            .flat_map(|it| it.keys())
            .filter(|it| catalog.services.contains_key(it));
        for name in asked.into_iter().flatten().chain(existing.cloned()) {
            self.services.entry(name).or_default().wanted_in = self.round;
        }
        // Missing services go first, so that misspelled names displace no others.
        let missing = self
            .services
            .extract_if(.., |name, it| !it.is_protected && !catalog.services.contains_key(name));
        update.dropped.extend(missing.map(|(name, _)| name));
        if self.services.len() > SERVICES_MAX {
            let optional =
                self.services.iter().filter(|it| needed.is_none_or(|n| !n.contains_key(it.0)));
            let mut optional: Vec<_> =
                optional.map(|(name, it)| (it.wanted_in, name.clone())).collect();
            optional.sort();
            for (_, name) in optional.into_iter().rev().skip(SERVICES_MAX) {
                self.services.remove(&name);
                update.dropped.push(name);
            }
        }
        for (name, covered) in &mut self.services {
            let Some(current) = catalog.services.get(name) else { continue };
            let sent = covered.sent.replace(Arc::clone(current));
            if let Some(mut change) = difference(name, sent.as_ref(), current) {
                if covered.is_protected {
                    (change.is_complete, change.removed) = (false, Vec::new());
                    change
                        .instances
                        .retain(|it| current.get(&it.index).is_some_and(|it| !it.is_doubtful));
                }
                update.changed.push(change);
            }
        }
        update
    }
}

fn difference(name: &str, sent: Option<&Instances>, current: &Instances) -> Option<ServiceNames> {
    let known = sent.cloned().unwrap_or_default();
    let changes = current.changes_since(&known, |old, new| old == new);
    let changed = changes.iter().filter_map(|(_, new)| *new);
    let removed = changes.iter().filter_map(|(old, new)| old.filter(|_| new.is_none()));
    (sent.is_none() || !changes.is_empty()).then(|| ServiceNames {
        name: name.to_owned(),
        is_complete: sent.is_none(),
        instances: changed.map(|(index, endpoint)| to_wire(*index, endpoint)).collect(),
        removed: removed.map(|(index, _)| *index).collect(),
    })
}

fn to_wire(index: u32, endpoint: &Endpoint) -> NamedInstance {
    let ports = endpoint.ports.iter().filter_map(|(name, number)| {
        Some(NamedPort { name: name.clone(), number: u32::try_from(*number).ok()? })
    });
    let (host, is_ready) = (endpoint.host.clone(), endpoint.is_ready);
    NamedInstance { index, host, is_ready, is_primary: endpoint.is_primary, ports: ports.collect() }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    fn agent(number: u32) -> AgentId {
        AgentId::parse(format!("c-S{number}")).unwrap()
    }

    fn place(catalog: &mut Catalog, service: &str, agents: &[u32]) {
        let endpoints = agents.iter().map(|number| {
            catalog.count_need(&agent(*number), service, 1);
            let (host, ports) = (format!("192.0.2.{number}"), [("sql".to_owned(), 5432)].into());
            Endpoint {
                agent_id: agent(*number),
                host,
                ports,
                is_ready: true,
                is_primary: false,
                is_doubtful: false,
            }
        });
        let mut instances = crate::services::names::Endpoints::default();
        (0..).zip(endpoints).for_each(|(index, it)| instances.insert(index, Arc::new(it)));
        catalog.services.insert(service.to_owned(), Arc::new(instances));
    }

    /// Returns the size of each message to an agent while other services come, move and go.
    fn traffic(others: usize) -> Vec<usize> {
        let (mut catalog, mut stream) = (Catalog::default(), Subscription::new(agent(0)));
        let others: Vec<String> = (0..others).map(|number| format!("other{number}")).collect();
        others.iter().for_each(|name| place(&mut catalog, name, &[1, 2]));
        place(&mut catalog, "own", &[0]);
        place(&mut catalog, "db", &[1, 2, 3]);
        let mut updates = vec![stream.update(&catalog, Some(vec!["db".to_owned()]))];
        for name in &others {
            place(&mut catalog, name, &[3]);
            updates.push(stream.update(&catalog, None));
            catalog.services.remove(name);
            updates.push(stream.update(&catalog, None));
        }
        place(&mut catalog, "db", &[1, 4]);
        let moved = stream.update(&catalog, None);
        let ServiceNames { instances, removed, .. } = &moved.changed[0];
        assert_eq!(
            (instances.len(), &*instances[0].host, &removed[..]),
            (1, "192.0.2.4", &[2][..])
        );
        updates.push(moved);
        updates.iter().map(NamesUpdate::encoded_len).filter(|bytes| *bytes > 0).collect()
    }

    #[test]
    fn traffic_does_not_grow_with_services_that_are_never_looked_up() {
        assert_eq!(traffic(0).len(), 2);
        assert_eq!(traffic(1_000), traffic(0));
    }

    #[test]
    fn restored_masters_take_no_name_away_until_the_restore_is_finished() {
        let mut catalog = Catalog { is_restored: true, ..Catalog::default() };
        let mut stream = Subscription::new(agent(0));
        place(&mut catalog, "db", &[1, 2]);
        let instances = Arc::make_mut(catalog.services.get_mut(&"db".to_owned()).unwrap());
        Arc::make_mut(instances.get_mut(&0).unwrap()).is_doubtful = true;
        let summary = |it: NamesUpdate| {
            let indexes: Vec<u32> = it.changed[0].instances.iter().map(|it| it.index).collect();
            (it.changed[0].is_complete, indexes, it.dropped.concat())
        };
        let known = vec!["db".to_owned(), "newer".to_owned()];
        assert_eq!(summary(stream.update(&catalog, Some(known))), (false, vec![1], String::new()));
        catalog.is_restored = false;
        assert_eq!(summary(stream.update(&catalog, None)), (true, vec![0, 1], "newer".to_owned()));
    }

    #[test]
    fn the_oldest_service_is_dropped_but_never_a_needed_one_or_for_a_missing_one() {
        let (mut catalog, mut stream) = (Catalog::default(), Subscription::new(agent(0)));
        let all: Vec<String> = (0..=SERVICES_MAX).map(|number| format!("s{number}")).collect();
        all.iter().for_each(|name| place(&mut catalog, name, &[1]));
        place(&mut catalog, "own", &[0]);
        let mut ask = |names: &[String]| stream.update(&catalog, Some(names.to_vec())).dropped;
        assert!(ask(&all[1..2]).is_empty() && ask(&all[2..]).is_empty());
        assert_eq!(ask(&["typo".to_owned()]), ["typo"]);
        assert_eq!(ask(&all[..1]), ["s1"]);
    }
}
