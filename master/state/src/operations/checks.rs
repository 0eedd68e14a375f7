//! Checks an operation against its agent and builds detailed rejections. `apply`, the leader's
//! early check and dry runs all use this code. Stateless validation and resource arithmetic are in
//! the `resources` crate.
//!
//! An operator's call is checked in this order: the rules that need no state, authorization, that
//! the agent is known and in sync, its number of unconfirmed operations, that a new volume's id is
//! unused or the named volume exists, that the volume is not protected or trashed, that it is not
//! in use, and that the consumed resources are free.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use resources::operation::conversion::ConversionError;
use resources::operation::validate::InvalidOperation;
use resources::operation::{Operation, validate};
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, LogIndex, OperationId, Principal};

use super::name;
use crate::State;
use crate::agents::{Agent, AgentStatus};
use crate::command::rejection::{InUse, Rejection};
use crate::command::{Code, limits};
use crate::frameworks::tasks::TaskName;
use crate::values::SafeguardKind;

impl Agent {
    /// Runs all checks of an operation against this agent.
    ///
    /// # Errors
    /// Returns the first failure.
    pub fn check(
        &self,
        principal: Option<&Principal>,
        operation: &Operation,
    ) -> Result<(), Rejection> {
        let operation = self.prepare(principal, operation)?;
        let applies = self.check_applicable(&operation);
        applies.map_err(|error| self.rejection_for(&operation, error, LogIndex(0)))
    }

    /// Runs all checks except resource availability, and returns the operation with its volumes in
    /// stored form.
    pub(super) fn prepare(
        &self,
        principal: Option<&Principal>,
        operation: &Operation,
    ) -> Result<Operation, Rejection> {
        self.accepts_operations()?;
        check_form(principal, &self.id, operation)?;
        self.check_pending_limit()?;
        self.as_stored(operation)
    }

    pub(crate) fn check_pending_limit(&self) -> Result<(), Rejection> {
        match self.pending.len() {
            0..limits::PENDING_ORDERS_MAX => Ok(()),
            pending => {
                let agent_id = self.id.clone();
                Err(Rejection::Overloaded { agent_id, pending: pending as u64 })
            }
        }
    }

    /// Resolves an operation's volumes to their stored form and checks that they may be changed.
    pub(crate) fn as_stored(&self, operation: &Operation) -> Result<Operation, Rejection> {
        Ok(match operation {
            Operation::Reserve { resources, source } => Operation::Reserve {
                resources: self.with_shared_stacks(resources),
                source: self.with_shared_stacks(source),
            },
            Operation::Unreserve { resources } => {
                Operation::Unreserve { resources: self.with_shared_stacks(resources) }
            }
            Operation::Create { volumes } => {
                volumes.iter().try_for_each(|volume| self.check_volume_is_new(volume))?;
                operation.clone()
            }
            Operation::Destroy { volumes } => {
                let volumes = self.stored_volumes(volumes)?;
                self.check_no_safeguard(SafeguardKind::Protected, &volumes)?;
                self.check_deletable(&volumes)?;
                self.check_unused(&volumes)?;
                Operation::Destroy { volumes }
            }
            Operation::Grow { volume, addition } => {
                self.check_resizable(volume)?;
                Operation::Grow {
                    volume: self.stored_or_requested(volume).into(),
                    addition: addition.clone(),
                }
            }
            Operation::Shrink { volume, subtract } => {
                self.check_resizable(volume)?;
                Operation::Shrink {
                    volume: self.stored_or_requested(volume).into(),
                    subtract: *subtract,
                }
            }
            Operation::Launch(_) => operation.clone(),
        })
    }

    /// Copies resources so that they share the equal reservation stacks of the total. A record is
    /// kept long after its command, and a stack of its own would be a fifth of its size.
    fn with_shared_stacks(&self, resources: &[Resource]) -> Vec<Resource> {
        let share = |resource: &Resource| {
            let stored = self.total.counterpart(resource).unwrap_or(resource);
            Resource { reservations: stored.reservations.clone(), ..resource.clone() }
        };
        resources.iter().map(share).collect()
    }

    /// Checks that a volume may be resized. One with a known user is not free and is rejected
    /// later.
    fn check_resizable(&self, volume: &Resource) -> Result<(), Rejection> {
        let volumes = std::slice::from_ref(volume);
        self.check_no_safeguard(SafeguardKind::Trashed, volumes)?;
        self.check_unlocked(volumes)?;
        if self.has_unknown_processes() { self.check_unused(volumes) } else { Ok(()) }
    }

    /// Checks that the agent is in sync. An unreachable or unregistered agent is reported as
    /// unknown.
    pub fn accepts_operations(&self) -> Result<(), Rejection> {
        if !self.is_counted() {
            return Err(Rejection::UnknownAgent { agent_id: self.id.clone() });
        }
        self.check_in_sync()
    }

    /// Returns whether the record has all volumes and tasks of the agent. It may lack some until
    /// restored masters have heard from the agent, and until any difference is reconciled.
    #[must_use]
    pub fn has_complete_record(&self) -> bool {
        self.check_in_sync().is_ok() && !self.is_awaited() && !self.is_unreconciled()
    }

    pub(crate) fn check_in_sync(&self) -> Result<(), Rejection> {
        match &self.status {
            AgentStatus::Registered => Ok(()),
            AgentStatus::Regressed(regression) => Err(Rejection::Regressed {
                agent_id: self.id.clone(),
                applied_seq: regression.applied_seq,
                confirmed_seq: self.confirmed_seq,
            }),
            AgentStatus::Diverged(_) => Err(Rejection::Diverged { agent_id: self.id.clone() }),
        }
    }

    /// Rejects a duplicate volume by role and id. Mesos compares merged sets instead, and so
    /// accepts a duplicate of a shared volume.
    fn check_volume_is_new(&self, volume: &Resource) -> Result<(), Rejection> {
        let (Some(role), Some(volume_id)) = (volume.reservation_role(), volume.volume_id()) else {
            return Ok(());
        };
        match self.total.find_volume(role, volume_id) {
            None => Ok(()),
            Some(existing) => Err(Rejection::VolumeExists {
                agent_id: self.id.clone(),
                role: role.clone(),
                volume_id: volume_id.clone(),
                existing: Box::new(existing.clone()),
            }),
        }
    }

    pub(crate) fn stored_volumes(&self, volumes: &[Resource]) -> Result<Vec<Resource>, Rejection> {
        let mut found = Vec::with_capacity(volumes.len());
        let mut unknown = Vec::new();
        for volume in volumes {
            match self.stored_volume(volume) {
                Some(stored) => found.push(stored.clone()),
                None => unknown.push(volume.clone()),
            }
        }
        if unknown.is_empty() {
            return Ok(found);
        }
        let available = self.available_counterparts(&unknown);
        let agent_id = self.id.clone();
        Err(Rejection::VolumesNotFound { agent_id, volumes: unknown, available })
    }

    /// Rejects volumes that a process uses or may use, so that no task loses its data.
    pub fn check_unused(&self, volumes: &[Resource]) -> Result<(), Rejection> {
        let is_unknown = self.has_unknown_processes();
        let used = volumes.iter().filter(|volume| is_unknown || self.used.contains_one(volume));
        let volumes: Vec<Resource> = used.cloned().collect();
        if volumes.is_empty() {
            return Ok(());
        }
        let (agent_id, tasks) = (self.id.clone(), Vec::new());
        Err(Rejection::VolumesInUse { agent_id, volumes, tasks })
    }

    fn stored_or_requested(&self, volume: &Resource) -> Resource {
        self.stored_volume(volume).unwrap_or(volume).clone()
    }

    /// Returns the stored volume that equals `volume`, ignoring its mount and creator.
    #[must_use]
    pub fn stored_volume(&self, volume: &Resource) -> Option<&Resource> {
        let stored = self.total.find_volume(volume.reservation_role()?, volume.volume_id()?)?;
        [stored].into_iter().find(|_| self.total.contains_one(volume))
    }

    /// Returns the free counterpart of each wanted resource: the volume with the same role and id,
    /// the whole of an indivisible disk, or the entry of the same kind.
    fn available_counterparts(&self, wanted: &[Resource]) -> Vec<Resource> {
        let key = |it: &Resource| (it.disk.clone(), it.name.clone(), it.reservations.clone());
        let name = |it: &Resource| it.reservation_role().cloned().zip(it.volume_id().cloned());
        let mut disks = BTreeMap::new();
        if wanted.iter().any(|it| name(it).is_none() && it.is_indivisible()) {
            for entry in self.total.iter().filter(|entry| entry.is_indivisible()) {
                disks.entry(key(entry)).or_insert(entry);
            }
        }
        let entry = wanted.iter().filter_map(|wanted| match name(wanted) {
            Some((role, id)) => self.total.find_volume(&role, &id),
            None if wanted.is_indivisible() => disks.get(&key(wanted)).copied(),
            None => self.total.counterpart(wanted),
        });
        entry
            .filter_map(|entry| self.free(std::slice::from_ref(entry)).iter().next().cloned())
            .collect()
    }

    /// Builds the rejection for an operation that does not apply to the free resources.
    pub(crate) fn rejection_for(
        &self,
        operation: &Operation,
        error: ConversionError,
        index: LogIndex,
    ) -> Rejection {
        let agent_id = self.id.clone();
        let first = match error {
            ConversionError::Insufficient { wanted, available: _ } => *wanted,
            ConversionError::SharesRemain { volume, shares } => {
                return Rejection::SharesRemain { agent_id, volume, shares };
            }
            ConversionError::ProviderUnsupported { .. } => {
                let (operation, reason) =
                    (name(operation).to_owned(), Code::Conversion(error).into());
                return Rejection::Invalid { agent_id, operation, reason };
            }
            ConversionError::NotConserved { .. } => {
                let what =
                    Code::BrokenInvariant(name(operation).to_owned(), agent_id, error).into();
                return Rejection::Fault { index, what };
            }
        };
        let wanted = self.missing_inputs(operation, first);
        Rejection::Insufficient {
            agent_id,
            available: self.available_counterparts(&wanted),
            blocked_by: self.blocked_by(&wanted),
            volumes: self.volumes_on(&wanted),
            tasks: Vec::new(),
            wanted,
        }
    }

    /// Returns all inputs of the operation that are not free, not only the first.
    fn missing_inputs(&self, operation: &Operation, first: Resource) -> Vec<Resource> {
        let consumed = operation.consumed();
        let free = self.free(&consumed);
        let consumed: Resources = consumed.into_iter().collect();
        let is_missing = |(resource, count): &(&Resource, u64)| {
            let single: Resources = vec![((*resource).clone(), *count)].into();
            !free.contains(&single)
        };
        let missing = consumed.entries().filter(is_missing);
        let missing: Vec<Resource> = missing.map(|(resource, _)| resource.clone()).collect();
        // The list is empty if one conversion of the operation used up the input of another.
        if missing.is_empty() { vec![first] } else { missing }
    }

    /// Returns the unconfirmed operations that consumed some of `wanted` and whose results still
    /// exist.
    fn blocked_by(&self, wanted: &[Resource]) -> Vec<OperationId> {
        let wanted: Resources = wanted.iter().collect();
        let overlaps = |consumed: &Resource| {
            let wanted = wanted.counterpart(consumed).filter(|_| !consumed.value.is_empty());
            wanted.is_some_and(|wanted| consumed.value.subtract(&wanted.value) != consumed.value)
        };
        let holds = |operation: &Operation| {
            operation.consumed().iter().any(overlaps)
                && operation
                    .converted()
                    .iter()
                    .any(|produced| self.total.counterpart(produced).is_some())
        };
        // Launches are skipped, because their tasks are listed separately.
        let unsettled = self.pending.values().filter(|r| !r.is_settled() && !r.is_launch());
        let blocking = unsettled.filter(|record| holds(&record.operation));
        let ids = blocking.map(|record| record.operation_id.clone());
        ids.take(limits::BLOCKING_OBJECTS_MAX).collect()
    }

    /// Returns the volumes that occupy the wanted disk.
    fn volumes_on(&self, wanted: &[Resource]) -> Vec<Resource> {
        let disk_key = |it: &Resource| {
            (it.reservations.clone(), it.disk_source().cloned(), it.provider_id.clone())
        };
        let disks: BTreeSet<_> = wanted
            .iter()
            .filter(|r| r.name == "disk" && r.is_reserved() && !r.is_persistent_volume())
            .map(disk_key)
            .collect();
        if disks.is_empty() {
            return Vec::new();
        }
        let volumes = self.total.volumes().filter(|volume| disks.contains(&disk_key(volume)));
        volumes.take(limits::BLOCKING_OBJECTS_MAX).cloned().collect()
    }
}

/// Runs the validation that does not depend on the state. `resources::operation` has the rules.
pub(crate) fn check_form(
    principal: Option<&Principal>,
    agent_id: &AgentId,
    operation: &Operation,
) -> Result<(), Rejection> {
    let invalid = |error| Rejection::Invalid {
        agent_id: agent_id.clone(),
        operation: name(operation).to_owned(),
        reason: Code::InvalidOperation(error).into(),
    };
    validate::operation(operation, principal).map_err(invalid)?;
    // Mesos accepts a zero amount. It is rejected here, because it indicates a bug in the caller.
    let resources = match operation {
        Operation::Reserve { resources, .. } | Operation::Unreserve { resources } => resources,
        Operation::Create { .. }
        | Operation::Destroy { .. }
        | Operation::Grow { .. }
        | Operation::Shrink { .. }
        | Operation::Launch(_) => return Ok(()),
    };
    match resources.iter().position(|resource| resource.value.is_empty()) {
        None => Ok(()),
        Some(index) => {
            let reason = Box::new(InvalidOperation::NoSize(Box::new(resources[index].clone())));
            Err(invalid(InvalidOperation::Element {
                list: validate::ListField::Resources,
                index,
                reason,
            }))
        }
    }
}

impl State {
    /// Adds the blocking tasks to a rejection. Scans the agent's tasks only if a wanted resource
    /// may be in use.
    pub(crate) fn with_blocking_tasks(&self, mut rejection: Rejection) -> Rejection {
        let Some(InUse { agent_id, wanted, tasks }) = rejection.in_use() else { return rejection };
        let Some(agent) = self.agent(agent_id) else { return rejection };
        let is_used = wanted.iter().any(|wanted| agent.used.counterpart(wanted).is_some());
        if is_used || agent.has_unknown_processes() {
            let wanted: Resources = wanted.iter().collect();
            let is_user = |name: &&TaskName| {
                let task = self.task(&name.framework_id, &name.task_id);
                task.is_some_and(|task| {
                    let uses = |resource| wanted.counterpart(resource).is_some();
                    !task.is_ended() && task.resources.iter().any(uses)
                })
            };
            let stopping = agent.stopping_tasks().filter_map(|(name, resources)| {
                let is_wanted = |resource| wanted.counterpart(resource).is_some();
                let is_user = match resources {
                    Some(resources) => resources.iter().any(is_wanted),
                    None => wanted.volumes().next().is_some(),
                };
                is_user.then_some(name)
            });
            let users = agent.tasks.keys().filter(is_user).cloned().chain(stopping);
            *tasks = users.take(limits::BLOCKING_OBJECTS_MAX).collect();
        }
        rejection
    }

    /// Looks up an agent, or returns `Rejection::UnknownAgent`.
    pub(crate) fn known_agent(&self, agent_id: &AgentId) -> Result<&Arc<Agent>, Rejection> {
        let unknown = || Rejection::UnknownAgent { agent_id: agent_id.clone() };
        self.agents.by_id.get(agent_id).ok_or_else(unknown)
    }

    /// Checks that every listed agent has the resource version that the caller expects.
    pub(crate) fn check_versions(
        &self,
        if_versions: &BTreeMap<AgentId, u64>,
    ) -> Result<(), Rejection> {
        if_versions.iter().try_for_each(|(agent_id, wanted)| self.check_version(agent_id, *wanted))
    }

    pub(super) fn check_version(&self, agent_id: &AgentId, wanted: u64) -> Result<(), Rejection> {
        match self.known_agent(agent_id)?.resource_version {
            found if found == wanted => Ok(()),
            found => Err(Rejection::VersionMismatch { agent_id: agent_id.clone(), wanted, found }),
        }
    }
}
