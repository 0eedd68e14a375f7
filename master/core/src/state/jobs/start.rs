//! Starts a move: checks the request, and gives the target the same reservations and volumes as the
//! source has. The work is done on a copy of the state, so a rejection changes nothing.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use agent_protocol::backup::FILL_PREFIX;
use agent_protocol::transfer::MoveId;
use resources::operation::Operation;
use resources::resource::value::Scalar;
use resources::resource::value::{Range, Ranges, Value};
use resources::resource::{Disk, DiskSourceKind, ReservationKind, Resource};
use resources::set::Resources;
use resources::types::id::{AgentId, OperationId, Principal, VolumeId};
use resources::types::role::Role;

use super::{MOVE_PREFIX, Move, Phase, RUNNING_MOVES_MAX};
use crate::state::agents::Agent;
use crate::state::command::moves::{MoveRequest, MoveSubject};
use crate::state::command::{Code, Effect, Rejection, Response};
use crate::state::frameworks::tasks::dedup_capacity_changes;
use crate::state::reservations::ownership::locks::{Lock, LockKind, Part};
use crate::state::reservations::ownership::purges::Scope;
use crate::state::reservations::safeguards::{SafeguardKind, volume_name};
use crate::state::services::Service;
use crate::state::services::definition::Volume;
use crate::state::services::holdings::{self, last_serial, owner, split_serial};
use crate::state::services::ports::{database_ports, labeled_ports, port_set};
use crate::state::{Moment, State};

fn refusal(agent_id: &AgentId, code: Code) -> Rejection {
    let reason = code.into();
    Rejection::Invalid { agent_id: agent_id.clone(), operation: "MOVE".to_owned(), reason }
}

impl Agent {
    /// Returns this agent's usable resources of the subject of a move.
    #[must_use]
    pub fn resources_to_move(&self, subject: &MoveSubject) -> Vec<Resource> {
        match subject {
            MoveSubject::Volume(role, id) => {
                self.total.find_volume(role, id).into_iter().cloned().collect()
            }
            MoveSubject::Instance { labels, .. } => {
                let is_trashed = |resource: &Resource| {
                    self.safeguard(resource).is_some_and(|it| it.kind() == SafeguardKind::Trashed)
                };
                let scope = Scope::Labels(labels.clone());
                let all = self.in_scope(&scope);
                all.filter(|it| !self.is_inactive_copy(it) && !is_trashed(it)).cloned().collect()
            }
        }
    }

    fn free_for_move(&self) -> Resources {
        let mut free = self.total.available(&self.used);
        free.subtract_all(&self.withheld_unused());
        free
    }

    /// Checks that an agent can take part in a new move.
    pub(super) fn check_ready_to_move(&self) -> Result<(), Rejection> {
        if !self.presence.is_present() {
            return Err(refusal(&self.id, Code::AgentAbsent));
        }
        self.accepts_operations()
    }
}

impl State {
    /// Returns the ports that would get other numbers in a move to `target`, with their names.
    #[must_use]
    pub fn renumbered_ports(
        &self,
        request: &MoveRequest,
        target: &AgentId,
    ) -> BTreeMap<u64, String> {
        let agents = self.agent(&request.source).zip(self.agent(target));
        agents.map_or_else(BTreeMap::new, |(source, target)| {
            missing_ports(&target.free_for_move(), &source.resources_to_move(&request.subject))
        })
    }

    pub(super) fn start_move(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        request: &MoveRequest,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let running = self.move_of_instance(request.subject.name());
        let running = running.filter(|it| it.request.subject == request.subject);
        if let Some(job) = running.filter(|it| it.request.target == request.target)
            && request.overrides_budget
        {
            let move_id = job.id;
            return Ok((Response::MoveStarted { move_id }, self.force_move(now, move_id)));
        }
        let source = Arc::clone(self.known_agent(&request.source)?);
        let target_agent = self.known_agent(&request.target)?;
        source.check_no_holds()?;
        target_agent.check_no_holds()?;
        let target = target_agent.checkpoint_id.clone();
        let wanted = source.resources_to_move(&request.subject);
        let Some(role) = wanted.first().and_then(Resource::reservation_role).cloned() else {
            return Err(refusal(&source.id, Code::NotOnSource(request.subject.clone())));
        };
        let volumes = Vec::from_iter(wanted.iter().filter(|it| it.is_persistent_volume()).cloned());
        self.check_agents_of_move(request)?;
        self.check_subject_of_move(&source, request, &volumes)?;
        self.check_service_keeps(&request.subject, [&source.checkpoint_id, &target], &volumes)
            .and_then(|()| self.check_placement(&request.subject, target_agent))
            .map_err(|reason| refusal(&request.target, reason))?;

        let (mut draft, id) = (self.clone(), self.moves.next_id());
        let mut effects = draft.release_older_copies(now, &source, &request.target, &volumes);
        let target_agent = draft.known_agent(&request.target)?;
        let (mut copies, instance) = (wanted.clone(), self.service_of_subject(&request.subject));
        if self.has_budget() && instance.is_some() {
            copies.iter_mut().for_each(|it| _ = avoid_trashed_ids(target_agent, it));
        }
        let placed =
            place(target_agent, &copies, instance.filter(|_| self.has_stable_addresses()))?;
        let operation_ids = draft.prepare_target(now, id, request, &placed, &mut effects)?;
        if let Some((role, name, used, limit)) = draft.exceeded_quota(&role, &placed) {
            return Err(refusal(&request.target, Code::CopyExceedsQuota(role, name, used, limit)));
        }

        let kind = match request.subject {
            MoveSubject::Volume(..) => LockKind::Stopped,
            MoveSubject::Instance { .. } => LockKind::Original,
        };
        let parts = wanted.into_iter().zip(&placed);
        let parts = parts.map(|(resource, it)| Part { resource, depth: it.depth }).collect();
        let incoming = Lock { kind: LockKind::Incoming, parts: placed };
        for (agent_id, lock) in [(&source.id, Lock { kind, parts }), (&request.target, incoming)] {
            let agent = draft.agent_mut(agent_id).expect("found above");
            agent.ownership.locks.insert_mut(id, lock);
            agent.bump_version(now.index);
            effects.push(Effect::CapacityChanged(agent_id.clone()));
        }
        let job = Move {
            id,
            request: request.clone(),
            principal: principal.cloned(),
            role,
            source: source.checkpoint_id.clone(),
            target,
            volumes,
            operation_ids,
            phase: Phase::Preparing,
            pass: 0,
            copied_bytes: 0,
            started_at: now.wall,
            stopped_at: None,
            ended_at: None,
            copied_at: None,
        };
        draft.log_move(now, &job, &job.phase);
        draft.moves.insert(job);
        *self = draft;
        Ok((Response::MoveStarted { move_id: id }, dedup_capacity_changes(effects)))
    }

    /// Lets a running move override the disruption budget.
    pub(super) fn force_move(&mut self, now: Moment, id: MoveId) -> Vec<Effect> {
        let Some(mut job) = self.running_move(id) else { return Vec::new() };
        job.request.overrides_budget = true;
        self.moves.insert(job);
        self.advance_move(now, id)
    }

    fn check_agents_of_move(&self, request: &MoveRequest) -> Result<(), Rejection> {
        let target = self.known_agent(&request.target)?;
        let refuse = |reason| Err(refusal(&target.id, reason));
        if request.source == request.target {
            return refuse(Code::AlreadyOnTarget(request.subject.clone()));
        }
        self.known_agent(&request.source)?.check_ready_to_move()?;
        target.check_ready_to_move()?;
        if !target.activation.is_active() {
            return refuse(Code::AgentInactive);
        }
        if self.moves.running.size() >= RUNNING_MOVES_MAX {
            return refuse(Code::TooManyMoves(RUNNING_MOVES_MAX));
        }
        Ok(())
    }

    fn check_subject_of_move(
        &self,
        source: &Agent,
        request: &MoveRequest,
        volumes: &[Resource],
    ) -> Result<(), Rejection> {
        let subject = &request.subject;
        let refuse = |code| Err(refusal(&source.id, code));
        if let MoveSubject::Instance { name, .. } = subject
            && let Some(job) = self.move_of_instance(name)
        {
            return refuse(Code::AlreadyMoving(subject.clone(), job.id));
        }
        self.check_no_restore(source, volumes)?;
        source.check_not_moving(volumes)?;
        source.check_no_safeguard(SafeguardKind::Trashed, volumes)?;
        if volumes.iter().filter_map(volume_name).any(|name| !source.is_available(&name)) {
            return refuse(Code::DirectoryUnavailable(subject.clone()));
        }
        if source.claims().any(|(_, claimed)| volumes.iter().any(|it| claimed.contains_one(it))) {
            return refuse(Code::BeingPurged(subject.clone()));
        }
        if matches!(subject, MoveSubject::Volume(..))
            && let Err(in_use) = source.check_unused(volumes)
        {
            let in_use = self.with_blocking_tasks(in_use);
            return refuse(Code::InUse(subject.clone(), in_use.tasks().to_vec()));
        }
        Ok(())
    }

    /// Issues the operations that reserve and create these parts.
    pub(super) fn order_parts(
        &mut self,
        now: Moment,
        id: MoveId,
        agent_id: &AgentId,
        (placed, to_fill): (&[Part], &[&VolumeId]),
        effects: &mut Vec<Effect>,
    ) -> Result<Vec<OperationId>, Rejection> {
        let mut operations = Vec::new();
        for Part { resource, depth } in placed {
            for length in depth + 1..=resource.reservations.len() {
                let reservations = resource.reservations[..length].to_vec().into();
                let resources = vec![Resource { reservations, ..resource.to_plain_disk() }];
                operations
                    .push((MOVE_PREFIX, Operation::Reserve { resources, source: Vec::new() }));
            }
            if let Some(volume_id) = resource.volume_id() {
                let prefix = if to_fill.contains(&volume_id) { FILL_PREFIX } else { MOVE_PREFIX };
                operations.push((prefix, Operation::Create { volumes: vec![resource.clone()] }));
            }
        }
        let order = |(prefix, it)| self.order_for_move(now, (prefix, id), agent_id, &it, effects);
        operations.into_iter().map(order).collect()
    }

    /// Reserves and creates on the target, for the same owners as on the source.
    fn prepare_target(
        &mut self,
        now: Moment,
        id: MoveId,
        request: &MoveRequest,
        placed: &[Part],
        effects: &mut Vec<Effect>,
    ) -> Result<Vec<OperationId>, Rejection> {
        let source = Arc::clone(self.known_agent(&request.source)?);
        let before = Arc::clone(self.known_agent(&request.target)?);
        let ids = self.order_parts(now, id, &request.target, (placed, &[]), effects)?;
        let ownership = &mut self.agent_mut(&request.target).expect("found above").ownership;
        let originals = source.resources_to_move(&request.subject);
        for (Part { resource, .. }, original) in placed.iter().zip(&originals) {
            if let Some((name, creator)) = volume_name(resource).zip(source.owner(original)) {
                ownership.creators.insert_mut(name, creator.clone());
            }
            let stack = &resource.reservations;
            if let Some(reserver) = source.reserver(stack)
                && before.total.iter().all(|other| other.reservations != *stack)
            {
                ownership.reservers.insert_mut(stack.clone(), reserver.clone());
            }
        }
        Ok(ids)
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

/// Gives the copy of an instance's volume a higher serial number than those that a replacement
/// left in the target's trash, as a new volume would get. They stay restorable.
fn avoid_trashed_ids(target: &Agent, volume: &mut Resource) -> Option<()> {
    let (stem, own) = split_serial(volume)?;
    let trashed = target.trashed().filter(|it| it.reservation_role() == volume.reservation_role());
    let last = last_serial(trashed, stem).filter(|last| *last >= own)?;
    let id = VolumeId::parse(format!("{stem}.{}", last.saturating_add(1))).ok()?;
    Arc::make_mut(volume.disk.as_mut()?).persistence.as_mut()?.id = id;
    Some(())
}

/// Returns the definition of a volume of an instance. It is the newest one, so that a move takes
/// the volume to a newly chosen disk.
fn defined_volume<'a>(service: &'a Service, resource: &Resource) -> Option<&'a Volume> {
    let holdings::Part::Volume(name) = owner(resource)?.part else { return None };
    service.definition.volume(&name)
}

/// Chooses the target's counterpart of each resource. `instance` is their service and index.
fn place(
    target: &Agent,
    wanted: &[Resource],
    instance: Option<(&Service, u32)>,
) -> Result<Vec<Part>, Rejection> {
    let mut free = target.free_for_move();
    let mut avoided = Ranges::default();
    if let Some((service, index)) = instance {
        let fixed = service.target(index).1.fixed_port_set();
        let mut lost = missing_ports(&free, wanted).into_keys();
        if let Some(number) = lost.find(|number| fixed.contains(&port_set([*number]))) {
            return Err(refusal(&target.id, Code::FixedPortMissing(number)));
        }
        // A port that needs a new number must not take that of another one.
        avoided = port_set(labeled_ports(wanted).into_keys()).union(&fixed);
    }
    let avoided =
        [instance.map_or_else(Ranges::default, |_| avoided.union(&database_ports())), avoided];
    let volume = |it: &Resource| defined_volume(instance?.0, it).filter(|it| it.disk.is_some());
    let mut order: Vec<_> = wanted.iter().enumerate().collect();
    order.sort_by_key(|(_, it)| volume(it).map_or(u8::MAX, Volume::placement_rank));
    let mut parts = BTreeMap::new();
    for (position, resource) in order {
        if let Some((role, id)) = target.volume_named_like(resource).and_then(volume_name) {
            let reason = Code::VolumeIdTaken(role, id);
            return Err(refusal(&target.id, reason));
        }
        let volume = volume(resource);
        let fitting =
            candidates(&free, resource, volume).filter_map(|it| take(it, resource, &avoided));
        // Prefer what is reserved already, then the same kind of disk, then the smallest MOUNT.
        let best = fitting.min_by_key(|taken| {
            let is_other_kind = disk_kind(taken) != disk_kind(resource);
            (Reverse(taken.reservations.len()), is_other_kind, taken.value.quantity())
        });
        let taken = best.ok_or_else(|| refusal(&target.id, shortage(&free, resource, volume)))?;
        free.subtract(&taken);
        let source = taken.disk.as_ref().and_then(|disk| disk.source.clone());
        let disk = match &resource.disk {
            Some(disk) if resource.is_persistent_volume() => {
                Some(Arc::new(Disk { source, ..Disk::clone(disk) }))
            }
            Some(_) | None => taken.disk,
        };
        let resource = Resource { value: taken.value, disk, ..resource.clone() };
        parts.insert(position, Part { resource, depth: taken.reservations.len() });
    }
    Ok(parts.into_values().collect())
}

/// Returns the ports of an instance whose numbers are not free, with their names.
fn missing_ports(free: &Resources, wanted: &[Resource]) -> BTreeMap<u64, String> {
    let ports = wanted.iter().filter(|it| matches!(it.value, Value::Ranges(_)));
    let is_free =
        |port: &Resource| candidates(free, port, None).any(|it| it.value.contains(&port.value));
    labeled_ports(ports.filter(|port| !is_free(port)))
}

fn disk_kind(resource: &Resource) -> Option<DiskSourceKind> {
    resource.disk_source().map(|source| source.kind)
}

/// Returns the free entries that dynamic reservations can turn into the wanted resource. A whole
/// MOUNT disk is used only for a volume that has one now, or whose definition chooses it.
fn candidates<'a>(
    free: &'a Resources,
    wanted: &'a Resource,
    chooser: Option<&'a Volume>,
) -> impl Iterator<Item = &'a Resource> {
    free.iter().filter(move |entry| {
        let missing = wanted.reservations.strip_prefix(&entry.reservations[..]);
        let is_usable_disk = match disk_kind(entry) {
            None | Some(DiskSourceKind::Path) => true,
            Some(DiskSourceKind::Mount) => {
                chooser.is_some() || disk_kind(wanted) == Some(DiskSourceKind::Mount)
            }
            Some(DiskSourceKind::Block | DiskSourceKind::Raw) => false,
        };
        entry.name == wanted.name
            && !entry.is_persistent_volume()
            && is_usable_disk
            && chooser.is_none_or(|volume| volume.allows(entry))
            && missing.is_some_and(|it| it.iter().all(|it| it.kind == ReservationKind::Dynamic))
    })
}

/// Returns the part of a free entry that serves as the wanted resource. Ports keep their numbers if
/// those are free, and otherwise get numbers outside the first of `avoided` that leaves enough.
fn take(entry: &Resource, wanted: &Resource, avoided: &[Ranges]) -> Option<Resource> {
    let value = if entry.value.contains(&wanted.value) {
        if entry.is_indivisible() { entry.value.clone() } else { wanted.value.clone() }
    } else if let (Value::Ranges(free), Value::Ranges(wanted)) = (&entry.value, &wanted.value) {
        Value::Ranges(avoided.iter().find_map(|it| lowest(&free.difference(it), wanted.count()))?)
    } else {
        return None;
    };
    Some(Resource { value, ..entry.clone() })
}

/// Returns the lowest `count` numbers, if there are that many.
fn lowest(free: &Ranges, mut count: u64) -> Option<Ranges> {
    let mut taken = Vec::new();
    for range in free.iter() {
        let Some(last) = count.checked_sub(1) else { break };
        let end = range.end.min(range.begin.saturating_add(last));
        count -= end - range.begin + 1;
        taken.push(Range { begin: range.begin, end });
    }
    (count == 0).then(|| Ranges::from_unsorted(taken))
}

fn shortage(free: &Resources, wanted: &Resource, volume: Option<&Volume>) -> Code {
    if let Some(Volume { name, disk: Some(disk), .. }) = volume {
        return Code::ChosenDiskMissing(name.clone(), wanted.value.quantity(), disk.to_string());
    }
    let needed = Box::new(wanted.clone());
    let is_static = wanted.reservations.iter().any(|it| it.kind == ReservationKind::Static);
    match candidates(free, wanted, None).max_by_key(|entry| entry.value.quantity()) {
        Some(most) => Code::TooLittleFree(needed, Box::new(most.clone())),
        None if is_static => Code::NoStaticFree(needed),
        None => Code::NoneFree(needed),
    }
}
