//! Reserves, creates and locks the new copy of a job.

use std::sync::Arc;

use agent_protocol::backup::FILL_PREFIX;
use agent_protocol::copy::Fill;
use agent_protocol::transfer::JobId;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::value::Scalar;
use resources::types::id::{AgentId, FrameworkId, OperationId, VolumeId};
use resources::types::role::Role;

use super::JOB_PREFIX;
use crate::command::backup::JobError;
use crate::command::{Code, Effect, Rejection, level};
use crate::operations::{OperationRecord, OperationState, name};
use crate::placement::room::Room;
use crate::reservations::ownership::locks::{Lock, LockKind, Part};
use crate::reservations::safeguards::volume_name;
use crate::{Agent, Moment, State};

/// The placed resources of a new copy.
pub(super) struct Target<'a> {
    pub(super) agent_id: &'a AgentId,
    pub(super) parts: &'a [Part],
    /// The volumes that a backup or an upload fills. Agents of release 0.3.0 learn this from the
    /// id of the CREATE.
    pub(super) restored: Vec<&'a VolumeId>,
    pub(super) owners: Owners<'a>,
}

/// The frameworks that the new reservations and volumes belong to.
#[derive(Clone, Copy)]
pub(super) enum Owners<'a> {
    Framework(&'a FrameworkId),
    /// Those of the originals, which are in the order of the parts.
    AsOn(&'a Agent, &'a [Resource]),
}

impl State {
    /// Orders and locks a new copy. Returns the operations that its agent must confirm.
    pub(super) fn open_target(
        &mut self,
        now: Moment,
        id: JobId,
        target: &Target<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<Vec<OperationId>, Rejection> {
        let Target { agent_id, parts, owners, .. } = *target;
        let before = Arc::clone(self.known_agent(agent_id)?);
        let mut operations = Vec::new();
        for Part { resource, depth } in parts {
            for length in depth + 1..=resource.reservations.len() {
                let reservations = resource.reservations[..length].to_vec().into();
                let resources = vec![Resource { reservations, ..resource.to_plain_disk() }];
                operations.push((JOB_PREFIX, Operation::Reserve { resources, source: Vec::new() }));
            }
            if let Some(volume_id) = resource.volume_id() {
                let prefix =
                    if target.restored.contains(&volume_id) { FILL_PREFIX } else { JOB_PREFIX };
                operations.push((prefix, Operation::Create { volumes: vec![resource.clone()] }));
            }
        }
        let order = |(prefix, it)| self.order_for_job(now, (prefix, id), agent_id, &it, effects);
        let ids = operations.into_iter().map(order).collect::<Result<_, _>>()?;

        if let Owners::AsOn(source, originals) = owners {
            for (old, new) in originals.iter().zip(parts) {
                let Some((old, new)) = volume_name(old).zip(volume_name(&new.resource)) else {
                    continue;
                };
                self.share_uid((&source.id, &old), (agent_id, &new));
            }
        }

        let may_extend = self.level >= level::WHOLE_RESERVATIONS;
        let agent = self.agent_mut(agent_id).expect("found above");
        for (position, Part { resource, .. }) in parts.iter().enumerate() {
            let stack = &resource.reservations;
            let is_new = before.total.iter().all(|other| other.reservations != *stack);
            let (creator, reserver) = match owners {
                Owners::Framework(it) => {
                    (Some(it), (is_new || before.reserver(stack) == Some(it)).then_some(it))
                }
                Owners::AsOn(source, originals) => {
                    let reserver = source.reserver(stack);
                    let is_sole = is_new || may_extend && before.reserver(stack) == reserver;
                    (source.owner(&originals[position]), reserver.filter(|_| is_sole))
                }
            };
            if let Some((name, creator)) = volume_name(resource).zip(creator) {
                agent.ownership.creators.insert_mut(name, creator.clone());
            }
            if let Some(reserver) = reserver {
                agent.ownership.reservers.insert_mut(stack.clone(), reserver.clone());
            }
        }
        agent
            .ownership
            .locks
            .insert_mut(id, Lock { kind: LockKind::Incoming, parts: parts.to_vec() });
        agent.bump_version(now.index);
        Ok(ids)
    }

    /// Returns whether the agent of a new copy has answered all its orders.
    pub(super) fn is_prepared(&self, orders: &[OperationId]) -> bool {
        orders.iter().filter_map(|id| self.operation(id)).all(|record| record.is_settled())
    }

    /// Fails with the first order that the agent of a new copy could not execute.
    pub(super) fn check_prepared(&self, orders: &[OperationId]) -> Result<(), Code> {
        let mut records = orders.iter().filter_map(|id| self.operation(id));
        let failed = records.find(|record| record.state == OperationState::Failed);
        failed.map_or(Ok(()), |it| {
            Err(Code::FailedOnTarget(name(&it.operation).to_owned(), it.failure()))
        })
    }

    /// Returns how the volume of a job's CREATE gets its data, even if the job has just ended.
    pub fn fill_of(&self, record: &OperationRecord) -> Option<Fill> {
        let Operation::Create { volumes } = &record.operation else { return None };
        // The orders of jobs have no principal, which spares most others the search.
        let volume_id = volumes.first().filter(|_| record.principal.is_none())?.volume_id()?;
        if self.moves().any(|job| job.operation_ids.contains(&record.operation_id)) {
            return Some(Fill::Transfer);
        }
        let job = self.jobs().find(|job| job.operation_ids.contains(&record.operation_id))?;
        job.restored().any(|(_, id)| id == volume_id).then_some(Fill::Restore)
    }

    /// Names a volume in a role's trash that keeps a new copy from fitting. The volumes that expire
    /// first are tried first.
    pub(super) fn room_in_trash(
        &self,
        agent: &Agent,
        role: &Role,
        fits: impl Fn(Room) -> bool,
    ) -> Option<JobError> {
        let Room(mut free) = Room::unreserved(agent);
        if self.level < level::COPY_STATES || fits(Room(free.clone())) {
            return None;
        }
        let mut own = Vec::from_iter(agent.trash().filter(|(name, _)| name.0 == *role));
        own.sort_by_key(|(_, until)| *until);
        own.into_iter().find_map(|((_, id), _)| {
            free.add(&agent.total.find_volume(role, id)?.to_plain_disk().to_unreserved());
            let error = JobError::TrashHoldsRoom(agent.id.clone(), role.clone(), id.clone());
            fits(Room(free.clone())).then_some(error)
        })
    }

    /// Returns the role, resource, consumption and limit of a quota that the target's new
    /// reservations exceed. Both copies count.
    pub(super) fn exceeded_quota(
        &self,
        role: &Role,
        placed: &[Part],
    ) -> Option<(Role, String, Scalar, Scalar)> {
        let role = Role::parse(role.as_str().split('/').next()?).ok()?;
        let quota = self.quota(&role)?;
        let consumption = self.consumption([&role]).remove(&role).unwrap_or_default();
        quota.limits.0.iter().find_map(|(name, limit)| {
            let is_added = |part: &Part| part.depth == 0 && part.resource.name.as_str() == name;
            let consumed = consumption.get(name);
            (consumed > *limit && placed.iter().any(is_added))
                .then(|| (role.clone(), name.clone(), consumed, *limit))
        })
    }
}
