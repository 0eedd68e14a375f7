//! The definitions that were applied to a service, so that an operator can return to one.

use std::sync::Arc;

use resources::types::id::Principal;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::definition::Definition;
use super::record::Lifecycle;
use super::{RECORD_BYTES_MAX, Service};
use crate::command::level;
use crate::command::service::ServiceRefusal;
use crate::values::{digest, encoded_bytes};
use crate::{Moment, State};

/// Maximum number of versions of one service.
const VERSIONS_MAX: usize = 10;

/// A definition as it was applied. Scaling and restarts make no version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceVersion {
    /// Counts from 1.
    pub number: u64,
    /// The service's revision when it was recorded.
    pub revision: u64,
    /// The real time. `None` for a definition from before the history.
    pub applied_at: Option<Timestamp>,
    /// The caller.
    pub principal: Option<Principal>,
    pub definition: Arc<Definition>,
}

impl Service {
    fn as_version(&self, number: u64, applied_at: Option<Timestamp>) -> ServiceVersion {
        let (principal, definition) = (self.principal.clone(), Arc::clone(&self.definition));
        ServiceVersion { number, revision: self.revision, applied_at, principal, definition }
    }

    /// Identifies the current definition. The numbers of revisions and versions cannot: scaling
    /// changes neither, and both start again in a new service of the same name.
    #[must_use]
    pub fn definition_digest(&self) -> String {
        digest(&*self.definition).map(|byte| format!("{byte:02x}")).concat()
    }

    /// Refuses an edit that would undo a change or a deletion that its author has not seen.
    pub(super) fn check_edit(&self, based_on: &str) -> Result<(), ServiceRefusal> {
        if self.lifecycle != Lifecycle::Active {
            return Err(ServiceRefusal::Unknown);
        }
        if self.definition_digest() == based_on {
            Ok(())
        } else {
            Err(ServiceRefusal::OutdatedEdit)
        }
    }

    /// Returns the versions from the oldest to the current one.
    #[must_use]
    pub fn versions(&self) -> Vec<ServiceVersion> {
        if self.history.is_empty() { vec![self.as_version(1, None)] } else { self.history.clone() }
    }

    /// Returns the definition that undoes the versions after this one. It does not undo scaling,
    /// which could remove the members of a database.
    #[must_use]
    pub fn reverted_to(&self, number: u64) -> Option<Definition> {
        let versions = self.versions();
        let mut definition =
            Definition::clone(&versions.iter().find(|it| it.number == number)?.definition);
        if versions.last()?.definition.instances == definition.instances {
            definition.instances = self.definition.instances;
        }
        Some(definition)
    }
}

impl State {
    /// Adds the definition that is being applied to the history, unless it is the newest there.
    pub(super) fn record_version(&self, now: Moment, service: &mut Service) {
        let mut history = self.service(service.name()).map(Service::versions).unwrap_or_default();
        let newest = history.last();
        if self.level() < level::DATABASE_KEYS
            || newest.is_some_and(|it| it.definition == service.definition)
        {
            return;
        }
        history.push(service.as_version(newest.map_or(1, |it| it.number + 1), Some(now.wall)));
        service.history = history;
        // Half of a record stays free, so that the history never causes a request to be refused.
        while service.history.len() > VERSIONS_MAX
            || service.history.len() > 1 && encoded_bytes(&*service) > RECORD_BYTES_MAX as u64 / 2
        {
            service.history.remove(0);
        }
    }
}
