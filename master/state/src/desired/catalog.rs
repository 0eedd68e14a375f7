//! The planner's index of the agents. Like the index of sites, it keeps the version that it
//! reflects and catches up by comparison. It is no part of the state, so other writes cost nothing.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use resources::containers::trie::Trie;
use resources::operation::Operation;
use resources::resource::stack::Stack;
use resources::resource::value::Scalar;
use resources::resource::{Reservation, Resource};
use resources::types::id::AgentId;

use super::{ItemKind, ItemName, PlacementKey};
use crate::placement::room::Room;
use crate::{Agent, AgentStatus, State};

/// Finds items by name, and agents by name or free amount. `None` only starts a range.
#[derive(Default)]
pub struct Catalog {
    version: Trie<AgentId, Arc<Agent>>,
    items: BTreeSet<(Subject, Option<AgentId>, Option<Resource>)>,
    agents: BTreeSet<(Key, Option<AgentId>)>,
}

/// The identity of an item, apart from its agent.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Name(ItemName),
    Stack(Stack),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    /// An id, id suffix or hostname.
    Name(String),
    /// The agent may have resources that the log lacks.
    Unreconciled,
    /// The agent has yet to confirm the DESTROY of a volume.
    Destroying(Subject),
    /// An unreserved and unused amount.
    Free(String, Reverse<Scalar>),
    /// The size of an unreserved MOUNT disk.
    Mount(Scalar),
}

/// Returns the item of this kind that a resource's bottom reservation was made for.
pub(super) fn labelled(resource: &Resource, kind: ItemKind) -> Option<ItemName> {
    named(resource.reservations.first()?, kind)
}

fn named(bottom: &Reservation, kind: ItemKind) -> Option<ItemName> {
    let label = bottom.labels.as_slice().iter().find(|it| it.key.as_str() == kind.label())?;
    Some(ItemName { kind, role: bottom.role.clone(), name: label.value.as_ref()?.to_string() })
}

/// Returns the items that a resource is part of. Unused disk under a volume's label counts.
pub(super) fn subjects_of(resource: &Resource) -> Vec<Subject> {
    let kind = ItemKind::Volume;
    let volume = match resource.reservation_role().zip(resource.volume_id()) {
        Some((role, id)) => Some(ItemName { kind, role: role.clone(), name: id.to_string() }),
        None => labelled(resource, kind).filter(|_| !resource.is_refined()),
    };
    let names = volume.into_iter().chain(labelled(resource, ItemKind::Reservation));
    let stack = resource.is_reserved().then(|| Subject::Stack(resource.reservations.clone()));
    names.map(Subject::Name).chain(stack).collect()
}

fn keys(agent: &Agent) -> Vec<Key> {
    let id = agent.id.as_str();
    let suffixes = id.match_indices('-').map(|(at, _)| &id[at + 1..]);
    let names = suffixes.chain([id, agent.info.hostname.as_str()]);
    let mut keys: Vec<Key> = names.map(|it| Key::Name(it.to_owned())).collect();
    keys.extend((agent.status != AgentStatus::Registered).then_some(Key::Unreconciled));
    for record in agent.pending.values() {
        if let Operation::Destroy { volumes } = &record.operation {
            keys.extend(volumes.iter().flat_map(subjects_of).map(Key::Destroying));
        }
    }
    let Room(free) = Room::unreserved(agent);
    keys.extend(free.iter().map(|it| Key::Free(it.name.to_string(), Reverse(it.value.quantity()))));
    let mounts = free.iter().filter(|it| it.is_indivisible());
    keys.extend(mounts.map(|it| Key::Mount(it.value.quantity())));
    keys
}

fn set<T: Ord>(entries: &mut BTreeSet<T>, entry: T, is_present: bool) {
    if is_present {
        entries.insert(entry);
    } else {
        entries.remove(&entry);
    }
}

impl Catalog {
    /// Catches up with any version of the state, at a cost that follows the differences.
    pub(super) fn refresh(&mut self, state: &State) {
        let earlier = std::mem::replace(&mut self.version, state.agents.by_id.clone());
        for (old, new) in state.agents.by_id.writes_since(&earlier) {
            let [removed, added] = match (old, new) {
                (Some(old), Some(new)) => new.total.changes_since(&old.total),
                _ => [old, new].map(|it| it.into_iter().flat_map(|it| it.total.iter()).collect()),
            };
            for (agent, resources, is_present) in [(old, removed, false), (new, added, true)] {
                let Some(agent) = agent else { continue };
                for key in keys(agent) {
                    set(&mut self.agents, (key, Some(agent.id.clone())), is_present);
                }
                for resource in resources {
                    for subject in subjects_of(resource) {
                        let entry = (subject, Some(agent.id.clone()), Some(resource.clone()));
                        set(&mut self.items, entry, is_present);
                    }
                }
            }
        }
    }

    /// Returns all resources of an item, ordered by agent.
    pub(super) fn parts(&self, subject: &Subject) -> Vec<(&Agent, &Resource)> {
        self.select(subject, None)
    }

    pub(super) fn parts_on(
        &self,
        subject: &Subject,
        agent_id: &AgentId,
    ) -> Vec<(&Agent, &Resource)> {
        self.select(subject, Some(agent_id))
    }

    fn select(&self, subject: &Subject, only: Option<&AgentId>) -> Vec<(&Agent, &Resource)> {
        let entries = self.items.range((subject.clone(), only.cloned(), None)..);
        let own =
            entries.take_while(|it| it.0 == *subject && (only.is_none() || it.1.as_ref() == only));
        own.filter_map(|it| Some((&**self.version.get(it.1.as_ref()?)?, it.2.as_ref()?))).collect()
    }

    /// Returns the resources to which a stored placement applies.
    pub(super) fn holders(&self, (stack, id): &PlacementKey) -> Vec<(&Agent, &Resource)> {
        let Some((top, id)) = stack.last().zip(id.as_ref()) else {
            let mut parts = self.parts(&Subject::Stack(stack.clone()));
            // A named reservation still exists if all of it is refined.
            if let [bottom] = &stack[..]
                && let Some(name) = named(bottom, ItemKind::Reservation)
            {
                parts = self.parts(&Subject::Name(name));
                parts.retain(|it| it.1.reservations.first() == Some(bottom));
            }
            return parts;
        };
        let name =
            ItemName { kind: ItemKind::Volume, role: top.role.clone(), name: id.to_string() };
        let mut parts = self.parts(&Subject::Name(name));
        parts.retain(|it| it.1.is_persistent_volume() && it.1.reservations == *stack);
        parts
    }

    /// Returns the agents that have a key from `first` to `last`.
    fn between(&self, first: Key, last: Key) -> impl Iterator<Item = &Agent> {
        let entries = self.agents.range((first, None)..).take_while(move |it| it.0 <= last);
        entries.filter_map(|it| Some(&**self.version.get(it.1.as_ref()?)?))
    }

    pub(super) fn with(&self, key: Key) -> impl Iterator<Item = &Agent> {
        self.between(key.clone(), key)
    }

    /// Returns the agents that have at least this amount free, those with the most first.
    pub(super) fn roomiest(&self, name: String, least: Scalar) -> impl Iterator<Item = &Agent> {
        let most = Scalar::from_milli(i64::MAX);
        self.between(Key::Free(name.clone(), Reverse(most)), Key::Free(name, Reverse(least)))
    }

    /// Returns the free MOUNT disks of at least this size with their agents, smallest first.
    pub(super) fn mounts(&self, least: Scalar) -> impl Iterator<Item = (Scalar, &Agent)> {
        self.agents.range((Key::Mount(least), None)..).map_while(|(key, agent_id)| {
            let Key::Mount(size) = key else { return None };
            Some((*size, &**self.version.get(agent_id.as_ref()?)?))
        })
    }
}
