//! The id of an instance, and its record: a view of the collections in its service's record.

use std::fmt;
use std::sync::Arc;

use resources::types::id::{CheckpointId, TaskId};

use super::cycle::StartReason;
use super::definition::Definition;
use super::{Abandoned, Service};

/// Identifies an instance. It is written `SERVICE-INDEX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct InstanceId<'a> {
    /// The service's name.
    pub service: &'a str,
    pub index: u32,
}

impl<'a> InstanceId<'a> {
    /// Parses an instance's name. The index has no sign and no leading zeros.
    #[must_use]
    pub fn parse(name: &'a str) -> Option<Self> {
        let (service, digits) = name.rsplit_once('-')?;
        let is_canonical = digits == "0" || !digits.starts_with(['0', '+']);
        Some(Self { service, index: digits.parse().ok().filter(|_| is_canonical)? })
    }
}

impl fmt::Display for InstanceId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.service, self.index)
    }
}

/// What the operator has asked of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// It should run, and restart at once.
    Run,
    /// It should run, but its next start waits for `order` and `after`.
    RunInTurn,
    /// It should keep its reservations without running.
    Stop,
    /// It is scaled away, or its service is deleted.
    Remove,
}

/// What the state records about one instance, apart from its sites and tasks.
#[derive(Debug, Clone, Copy)]
pub struct InstanceRecord<'a> {
    service: &'a Service,
    pub id: InstanceId<'a>,
    /// Whether it should run.
    pub intent: Intent,
    /// The revision that it should run.
    pub revision: u64,
    /// The definition of that revision.
    pub definition: &'a Arc<Definition>,
    /// The reason for its next start.
    pub start: StartReason,
}

impl<'a> InstanceRecord<'a> {
    /// Returns whether it waits for its turn in an update.
    #[must_use]
    pub const fn is_behind(&self) -> bool {
        self.revision != self.service.revision
    }

    /// Returns whether a task is of this instance, and of the revision that it should run.
    #[must_use]
    pub fn is_current(&self, task_id: &TaskId) -> bool {
        self.service.parse_task_id(task_id) == Some((self.id.index, self.revision))
    }

    /// Returns the record that it has given up its sites in a work directory, if it has.
    #[must_use]
    pub fn abandonment(&self, place: &CheckpointId) -> Option<&'a Abandoned> {
        let mut all = self.service.abandoned.iter();
        all.find(|it| it.index == self.id.index && it.checkpoint_id == *place)
    }
}

impl Service {
    /// Returns the record of an instance, whether or not it is desired.
    #[must_use]
    pub fn instance(&self, index: u32) -> InstanceRecord<'_> {
        let intent = if index >= self.desired() {
            Intent::Remove
        } else if self.is_stopped(index) {
            Intent::Stop
        } else if self.is_gated(index) {
            Intent::RunInTurn
        } else {
            Intent::Run
        };
        let (id, start) = (InstanceId { service: self.name(), index }, self.start_reason(index));
        let (revision, definition) = self.target(index);
        InstanceRecord { service: self, id, intent, revision, definition, start }
    }
}
