//! Starts a move: checks the request, and gives the target the same reservations and volumes as the
//! source has. The work is done on a copy of the state, so a rejection changes nothing.
//!
//! If the target already has free disk under the same reservation, the move uses that disk, and the
//! source's disk stays reserved. A moved reservation merges with an equal one on the target, and
//! its lease starts again.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent_protocol::transfer::JobId;
use resources::resource::value::{Range, Ranges, Value};
use resources::resource::{Disk, ReservationKind, Resource};
use resources::types::id::{AgentId, Principal, VolumeId};

use super::reservations::is_movable;
use super::{Move, Phase, RUNNING_MOVES_MAX};
use crate::addons::jobs::conflicts::Activity;
use crate::addons::jobs::sequence::Sequence as _;
use crate::addons::jobs::target::{Owners, Target};
use crate::addons::services::Service;
use crate::addons::services::definition::Volume;
use crate::addons::services::holdings::{self, last_serial, owner, split_serial};
use crate::addons::services::ports::{database_ports, default_ports, labeled_ports, port_set};
use crate::agents::Agent;
use crate::command::backup::JobError;
use crate::command::moves::{MoveRequest, MoveSubject};
use crate::command::{Code, Effect, Rejection, Response, level};
use crate::frameworks::tasks::dedup_capacity_changes;
use crate::placement::disks::{DiskPicker, Disks, Fit};
use crate::placement::room::{Room, Want};
use crate::reservations::ownership::locks::{Lock, LockKind, Part};
use crate::reservations::ownership::purges::Scope;
use crate::reservations::safeguards::{SafeguardKind, volume_name};
use crate::{Moment, State};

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
            MoveSubject::Instance { labels, borrowed, .. } => {
                let is_trashed = |resource: &Resource| {
                    self.safeguard(resource).is_some_and(|it| it.kind() == SafeguardKind::Trashed)
                };
                let scope = Scope::Labels(labels.clone());
                let all = self.in_scope(&scope);
                let mut parts: Vec<Resource> =
                    all.filter(|it| !self.is_inactive_copy(it)).cloned().collect();
                for volume in borrowed.iter().filter_map(|(role, id)| self.borrowable(role, id)) {
                    // Two volumes may be in one reservation.
                    if !parts.contains(volume) {
                        parts.push(volume.clone());
                        parts.extend(self.reserved_with(volume));
                    }
                }
                parts.retain(|it| !is_trashed(it));
                parts
            }
            MoveSubject::Reservation(_, stack) => self.parts_of(stack),
        }
    }

    /// Returns a volume of a subject whose directory is missing or on a failed disk.
    #[must_use]
    pub fn unavailable_volume_of(&self, subject: &MoveSubject) -> Option<VolumeId> {
        if self.unavailable.is_empty() {
            return None;
        }
        let parts = self.resources_to_move(subject);
        parts.iter().filter_map(volume_name).find(|it| !self.is_available(it)).map(|(_, id)| id)
    }

    /// Checks that an agent can take part in a new move.
    pub(crate) fn check_ready_to_move(&self) -> Result<(), Rejection> {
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
            missing_ports(&Room::offered(target), &source.resources_to_move(&request.subject))
        })
    }

    /// Ranks the disks that a move would take on an agent. Returns `None` if its amounts do not
    /// fit, and otherwise also whether a volume would give up a MOUNT disk of its own.
    #[must_use]
    pub fn fit_of_move(
        &self,
        request: &MoveRequest,
        target: &Agent,
        disks: &Disks,
    ) -> Option<(bool, Fit)> {
        let wanted = self.agent(&request.source)?.resources_to_move(&request.subject);
        let order = in_order(self, self.service_of_subject(&request.subject), &wanted);
        let is_mount = |it: &Resource| it.to_plain_disk().is_indivisible();
        let found = disks.pick(|picker| {
            let (mut free, mut leaves_mount) = (Room::offered(target), false);
            for (_, original, chosen) in order.iter().filter(|it| it.1.value.as_scalar().is_some())
            {
                let want = Want::Like { original, chooser: chosen.as_ref(), avoided: &[] };
                let taken = free.take_with(want, picker).ok_or(())?;
                leaves_mount |= is_mount(original) && !is_mount(&taken);
            }
            Ok::<_, ()>(leaves_mount)
        });
        found.ok()
    }

    /// Refuses a reservation that is listed only for the copies that a move left in the trash.
    fn check_not_trashed(&self, source: &Agent, subject: &MoveSubject) -> Result<(), Rejection> {
        let is_part = |it: &&Resource| Some(&it.reservations) == subject.stack();
        let left = Vec::from_iter(source.trashed().filter(is_part).cloned());
        self.check_restorable(source, &left)?;
        source.check_no_safeguard(SafeguardKind::Trashed, &left)
    }

    pub(crate) fn start_move(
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
            self.check_not_trashed(&source, &request.subject)?;
            return Err(refusal(&source.id, Code::NotOnSource(request.subject.clone())));
        };
        let volumes = Vec::from_iter(wanted.iter().filter(|it| it.is_persistent_volume()).cloned());
        self.check_agents_of_move(request)?;
        if request.subject.stack().is_some() {
            self.check_reservation_of_move(&source, request, &wanted)?;
        } else {
            self.check_subject_of_move(&source, request, &volumes)?;
            self.check_rest_unused(&source, &request.subject, &wanted)?;
        }
        self.check_service_keeps(&request.subject, [&source.checkpoint_id, &target], &volumes)
            .and_then(|()| self.check_placement(&request.subject, target_agent))
            .map_err(|reason| refusal(&request.target, reason))?;

        let (mut draft, id) = (self.clone(), self.addons.jobs.next_id());
        let mut effects = draft.release_older_copies(now, &source, request, &volumes);
        let placed = self.place_move(draft.known_agent(&request.target)?, request, &wanted)?;
        let (agent_id, owners) = (&request.target, Owners::AsOn(&source, &wanted));
        let new = Target { agent_id, parts: &placed, restored: Vec::new(), owners };
        let operation_ids = draft.open_target(now, id, &new, &mut effects)?;
        if let Some((role, name, used, limit)) = draft.exceeded_quota(&role, &placed) {
            return Err(refusal(&request.target, Code::CopyExceedsQuota(role, name, used, limit)));
        }

        let kind = match request.subject {
            MoveSubject::Volume(..) | MoveSubject::Reservation(..) => LockKind::Stopped,
            MoveSubject::Instance { .. } => LockKind::Original,
        };
        let parts = wanted.into_iter().zip(&placed);
        let parts = parts.map(|(resource, it)| Part { resource, depth: it.depth }).collect();
        let agent = draft.agent_mut(&source.id).expect("found above");
        agent.ownership.locks.insert_mut(id, Lock { kind, parts });
        agent.bump_version(now.index);
        effects.extend([&source.id, agent_id].map(|it| Effect::CapacityChanged(it.clone())));
        let job = Move {
            id,
            request: MoveRequest { target_disks: Disks::default(), ..request.clone() },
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
        draft.addons.jobs.insert_move(job);
        *self = draft;
        Ok((Response::MoveStarted { move_id: id }, dedup_capacity_changes(effects)))
    }

    /// Lets a running move override the disruption budget.
    pub(crate) fn force_move(&mut self, now: Moment, id: JobId) -> Vec<Effect> {
        let Some(mut job) = Move::running(self, id) else { return Vec::new() };
        job.request.overrides_budget = true;
        self.addons.jobs.insert_move(job);
        self.advance_job::<Move>(now, id)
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
        if self.addons.jobs.running_moves.size() >= RUNNING_MOVES_MAX {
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
            && let Err(JobError::BeingMoved(_, id)) = self.check_conflicts(Activity::Move, name)
        {
            return refuse(Code::AlreadyMoving(subject.clone(), id));
        }
        self.check_no_restore(source, volumes)?;
        // This comes before the check for tasks, because stopping them would not help.
        self.check_borrowed(subject, &source.checkpoint_id, volumes).or_else(refuse)?;
        source.check_not_locked(volumes)?;
        source.check_imported(volumes)?;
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

    /// Refuses the move of an instance while a framework uses what is reserved with its borrowed
    /// volumes.
    fn check_rest_unused(
        &self,
        source: &Agent,
        subject: &MoveSubject,
        parts: &[Resource],
    ) -> Result<(), Rejection> {
        let rest = parts.iter().filter(|it| is_movable(it) && !it.is_persistent_volume());
        let volumes =
            Vec::from_iter(rest.filter(|it| source.used.counterpart(it).is_some()).cloned());
        if volumes.is_empty() || self.service_of_subject(subject).is_none() {
            return Ok(());
        }
        let in_use =
            Rejection::VolumesInUse { agent_id: source.id.clone(), volumes, tasks: Vec::new() };
        let tasks = self.with_blocking_tasks(in_use).tasks().to_vec();
        Err(refusal(&source.id, Code::InUse(subject.clone(), tasks)))
    }

    fn check_reservation_of_move(
        &self,
        source: &Agent,
        request: &MoveRequest,
        parts: &[Resource],
    ) -> Result<(), Rejection> {
        let subject = &request.subject;
        let refuse = |code| Err(refusal(&source.id, code));
        if !parts.iter().all(is_movable) {
            return refuse(Code::NotMovable(subject.clone()));
        }
        if let Some(job) = self.running_moves().find(|job| job.request.subject == *subject) {
            return refuse(Code::AlreadyMoving(subject.clone(), job.id));
        }
        self.check_subject_of_move(source, request, parts)?;
        let is_used = source.has_unknown_processes()
            || parts.iter().any(|it| source.used.counterpart(it).is_some());
        // Only a drain may kill the tasks of a framework.
        if is_used && !self.moves_reservations_off(source) {
            let (agent_id, volumes) = (source.id.clone(), parts.to_vec());
            let in_use = Rejection::VolumesInUse { agent_id, volumes, tasks: Vec::new() };
            let mut tasks = self.with_blocking_tasks(in_use).tasks().to_vec();
            if tasks.is_empty() {
                tasks.extend(self.task_of_executor_on(source, subject));
            }
            return refuse(Code::InUse(subject.clone(), tasks));
        }
        Ok(())
    }

    fn place_move(
        &self,
        target: &Agent,
        request: &MoveRequest,
        wanted: &[Resource],
    ) -> Result<Vec<Part>, Rejection> {
        let instance = self.service_of_subject(&request.subject);
        let (mut copies, instance) =
            (wanted.to_vec(), instance.filter(|_| self.has_stable_addresses()));
        if instance.is_some() {
            // A borrowed volume is known by its id.
            let own = copies.iter_mut().filter(|it| owner(it).is_some());
            own.for_each(|it| _ = avoid_trashed_ids(target, it));
        }
        let mut free = Room::offered(target);
        let whole = || wanted.iter().filter(|it| is_movable(it));
        if request.subject.stack().is_some() || instance.is_some() && whole().next().is_some() {
            // The target's labelled reservations must stay whole too.
            free.0 = free.0.filter(|it| !is_movable(it));
            // A framework may have recorded its port numbers.
            if let Some(number) = whole().find_map(|it| taken_port(&free, it)) {
                return Err(refusal(&target.id, Code::FixedPortMissing(number)));
            }
        }
        let placed = request
            .target_disks
            .pick(|picker| place(Room(free.0.clone()), picker, target, &copies, instance, self));
        placed.map(|(parts, _)| parts).map_err(|code| {
            match instance.and_then(|it| Some((it.0, self.obstacle_on(target, it, &copies)?))) {
                Some((service, error)) => error.for_service(service.name()),
                None => refusal(&target.id, code),
            }
        })
    }

    /// Explains that an instance does not fit, if an operator can remove the cause.
    fn obstacle_on(
        &self,
        target: &Agent,
        instance: (&Service, u32),
        copies: &[Resource],
    ) -> Option<JobError> {
        let mut taken = copies.iter().filter_map(|it| target.volume_named_like(it));
        if self.level >= level::COPY_STATES
            && taken.any(|it| target.superseded().any(|(_, old)| old == it))
        {
            let name = instance.0.definition.instance_name(instance.1);
            return Some(JobError::TargetHasSuperseded(name, target.id.clone()));
        }
        let fits = |room| {
            place(room, &mut DiskPicker::default(), target, copies, Some(instance), self).is_ok()
        };
        self.room_in_trash(target, copies.first()?.reservation_role()?, fits)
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

/// Returns the equivalent definition of a volume for which a file has chosen a disk.
fn declared_volume(state: &State, resource: &Resource) -> Option<Volume> {
    let id = resource.volume_id()?;
    let disk = Some(state.declared_placement(&resource.reservations, Some(id))?.disk.clone()?);
    let (name, size) = (id.to_string(), resource.value.quantity());
    Some(Volume { name, path: String::new(), size, disk })
}

/// Returns the resources of a move with their positions and the definitions that choose their
/// disks. Those with the least choice come first.
fn in_order<'a>(
    state: &State,
    instance: Option<(&Service, u32)>,
    wanted: &'a [Resource],
) -> Vec<(usize, &'a Resource, Option<Volume>)> {
    let volume = |it: &Resource| {
        let defined = instance.and_then(|(service, _)| defined_volume(service, it));
        defined.filter(|it| it.disk.is_some()).cloned().or_else(|| declared_volume(state, it))
    };
    let mut order = Vec::from_iter(wanted.iter().enumerate().map(|(at, it)| (at, it, volume(it))));
    order.sort_by_key(|(.., chosen)| chosen.as_ref().map_or(u8::MAX, Volume::placement_rank));
    order
}

/// Chooses the target's counterpart of each resource. `instance` is their service and index.
fn place(
    mut free: Room,
    picker: &mut DiskPicker,
    target: &Agent,
    wanted: &[Resource],
    instance: Option<(&Service, u32)>,
    state: &State,
) -> Result<Vec<Part>, Code> {
    let mut avoided = Ranges::default();
    if let Some((service, index)) = instance {
        let fixed = service.target(index).1.fixed_port_set();
        let mut lost = missing_ports(&free, wanted).into_keys();
        if let Some(number) = lost.find(|number| fixed.contains(&port_set([*number]))) {
            return Err(Code::FixedPortMissing(number));
        }
        // A port that needs a new number must not take that of another one.
        avoided = port_set(labeled_ports(wanted).into_keys()).union(&fixed);
    }
    let unusual = instance.map_or_else(Ranges::default, |_| avoided.union(&database_ports()));
    // Ports outside the default range are offered for the services that fix them.
    let all = Ranges::from_unsorted(vec![Range { begin: 0, end: u16::MAX.into() }]);
    let fixable = (state.level >= level::MEMBER_KEYS)
        .then(|| unusual.union(&all.difference(&default_ports())));
    // Only the ports of a service get other numbers.
    let renumbers = state.level < level::WHOLE_RESERVATIONS
        || instance.is_some()
        || !wanted.iter().any(is_movable);
    let avoided = fixable.into_iter().chain([unusual, avoided]).filter(|_| renumbers);
    let avoided: Vec<Ranges> = avoided.collect();
    let mut parts = BTreeMap::new();
    for (position, resource, chosen) in in_order(state, instance, wanted) {
        if let Some((role, id)) = target.volume_named_like(resource).and_then(volume_name) {
            return Err(Code::VolumeIdTaken(role, id));
        }
        let chooser = chosen.as_ref();
        let taken =
            free.take_with(Want::Like { original: resource, chooser, avoided: &avoided }, picker);
        let taken = taken.ok_or_else(|| shortage(&free, resource, chooser))?;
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
fn missing_ports(free: &Room, wanted: &[Resource]) -> BTreeMap<u64, String> {
    let ports = wanted.iter().filter(|it| matches!(it.value, Value::Ranges(_)));
    let is_free =
        |port: &Resource| free.candidates(port, None).any(|it| it.value.contains(&port.value));
    labeled_ports(ports.filter(|port| !is_free(port)))
}

/// Returns a number of a range resource that is not free.
fn taken_port(free: &Room, wanted: &Resource) -> Option<u64> {
    let rests = free.candidates(wanted, None).map(|it| wanted.value.subtract(&it.value));
    let Value::Ranges(missing) = rests.min_by_key(Value::quantity)? else { return None };
    missing.iter().next().map(|range| range.begin)
}

fn shortage(free: &Room, wanted: &Resource, volume: Option<&Volume>) -> Code {
    if let Some(Volume { name, disk: Some(disk), .. }) = volume {
        return Code::ChosenDiskMissing(name.clone(), wanted.value.quantity(), disk.to_string());
    }
    let needed = Box::new(wanted.clone());
    let is_static = wanted.reservations.iter().any(|it| it.kind == ReservationKind::Static);
    match free.candidates(wanted, None).max_by_key(|entry| entry.value.quantity()) {
        Some(most) => Code::TooLittleFree(needed, Box::new(most.clone())),
        None if is_static => Code::NoStaticFree(needed),
        None => Code::NoneFree(needed),
    }
}
