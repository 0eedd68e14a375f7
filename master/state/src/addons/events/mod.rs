//! The recent events of each service, and the restart counts of its instances. They are replicated
//! so that they survive a failover, but no decision depends on them.
//!
//! - `record.rs`: an event, as a code with values
//! - `tasks.rs`: events from the changes of tasks
//! - `commands.rs`: events from requests, jobs and agents

mod commands;
mod record;
mod tasks;

use std::collections::BTreeMap;
use std::sync::Arc;

use resources::types::id::FrameworkId;
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

pub use self::record::{Event, EventKind, Failure, Progress, RequestKind, StopCause};
use super::services::{Lifecycle, Service};
use crate::State;
use crate::command::level;

/// Retained events of one service.
pub const EVENTS_MAX: usize = 200;
/// Retained events in the cluster. With many services, each keeps an equal part.
const CLUSTER_EVENTS_MAX: usize = 200_000;

/// The events of one service. With the most instances, it still fits a snapshot chunk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventLog {
    pub(crate) service: String,
    /// A new service of the same name, or a change of role, starts an empty log.
    owner: (FrameworkId, Role),
    events: Vec<Arc<Event>>,
    instances: BTreeMap<u32, InstanceLog>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct InstanceLog {
    restarts: u64,
    /// Whether its last task ended without being asked to.
    failed: bool,
    /// The cause of its last kill, which the state may no longer show when the task ends.
    stop: Option<StopCause>,
}

impl EventLog {
    /// Adds an event. A full log drops the oldest event of the most frequent kind, so that a crash
    /// loop or a schedule of backups does not displace the update that preceded it.
    fn push(&mut self, event: Event, limit: usize) {
        let number = self.events.last().map_or(1, |it| it.number + 1);
        while self.events.len() >= limit {
            let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
            for it in &self.events {
                *counts.entry(it.kind.name()).or_default() += 1;
            }
            let most = counts.values().max();
            let oldest = self.events.iter().position(|it| counts.get(it.kind.name()) == most);
            let Some(oldest) = oldest else { break };
            self.events.remove(oldest);
        }
        self.events.push(Arc::new(Event { number, ..event }));
    }
}

impl State {
    /// Returns the retained events of a service, in the order of the log.
    pub fn events_of(&self, service: &Service) -> impl Iterator<Item = &Event> + use<'_> {
        self.addons
            .events
            .get(service.name())
            .into_iter()
            .flat_map(|it| &it.events)
            .map(Arc::as_ref)
    }

    /// Returns how often an instance was started again after a failure.
    #[must_use]
    pub fn restarts_of(&self, service: &Service, index: u32) -> u64 {
        let instance =
            self.addons.events.get(service.name()).and_then(|it| it.instances.get(&index));
        instance.map_or(0, |it| it.restarts)
    }

    /// Returns the log of a service, unless that is deleted or the feature level has no events.
    fn open_log(&mut self, name: &str) -> Option<&mut EventLog> {
        let service = self.service(name).filter(|it| it.lifecycle != Lifecycle::Deleted);
        let service = service.filter(|_| self.level >= level::SERVICE_EVENTS)?;
        let owner = (service.framework_id.clone(), service.definition.role.clone());
        if self.addons.events.get(name).is_none_or(|log| log.owner != owner) {
            let (events, instances) = Default::default();
            let log = EventLog { service: name.to_owned(), owner, events, instances };
            self.addons.events.insert_mut(name.to_owned(), Arc::new(log));
        }
        self.addons.events.get_mut(name).map(Arc::make_mut)
    }

    fn instance_log(&mut self, name: &str, index: u32) -> Option<&mut InstanceLog> {
        Some(self.open_log(name)?.instances.entry(index).or_default())
    }

    fn add_event(&mut self, name: &str, event: Event) {
        let limit = EVENTS_MAX.min(CLUSTER_EVENTS_MAX / self.addons.services.size().max(1));
        if let Some(log) = self.open_log(name) {
            log.push(event, limit);
        }
    }
}
