//! Chooses the target of a move that names none, and the next move of a drain.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use agent_protocol::transfer::{Scheme, Secret};
use agent_protocol::usage::size_bytes;
use resources::cluster::capability::Features;
use resources::types::id::AgentId;

use super::affinity::Affinity;
use crate::state::command::level;
use crate::state::command::moves::{CopyOptions, MoveCommand, MoveRequest, MoveSubject};
use crate::state::command::service::Disruption;
use crate::state::jobs::drains::DrainJob;
use crate::state::placement::choice::{Chooser, Miss, Unmet};
use crate::state::placement::disks::{DiskFault, Disks, Risk};
use crate::state::services::definition::Placement;
use crate::state::services::holdings::owner;
use crate::state::{Agent, CommandKind, Message, Rejection, State};

/// Agents that are tried as the target of one move.
const CANDIDATES_MAX: usize = 64;
/// Instances that are considered for the next move of a drain.
const SUBJECTS_MAX: usize = 16;

/// Plans moves on one state.
#[derive(Clone, Copy)]
pub struct Planner<'a> {
    /// The replicated state.
    pub state: &'a State,
    /// Returns the protocol of an agent that is connected and can take part in a move.
    pub scheme: &'a dyn Fn(&AgentId) -> Option<Scheme>,
    /// Returns the features of an agent that is connected.
    pub features: &'a dyn Fn(&AgentId) -> Option<Features>,
    /// Returns the real condition of an agent's disks.
    pub disks: &'a dyn Fn(&Agent) -> Disks,
}

fn refusal(agent_id: &AgentId, reason: String) -> Rejection {
    let reason = Message::Verbatim(reason);
    Rejection::Invalid { agent_id: agent_id.clone(), operation: "MOVE".to_owned(), reason }
}

/// Checks a move without starting it.
///
/// # Errors
/// Returns the rejection that `apply` would give now.
pub fn try_move(state: &State, wanted: MoveRequest) -> Result<(), Rejection> {
    let kind = CommandKind::Move(MoveCommand::Start(Box::new(wanted)));
    state.dry_run_command(&BTreeMap::new(), &kind).map(drop)
}

/// Checks that all volumes of a subject can be read.
///
/// # Errors
/// Names an unavailable volume.
pub fn check_intact(source: &Agent, subject: &MoveSubject) -> Result<(), String> {
    let Some(id) = source.unavailable_volume_of(subject) else { return Ok(()) };
    Err(format!(
        "{subject} cannot move, because volume {id} is unavailable; repair its disk, or recover \
         or destroy the volume"
    ))
}

impl Planner<'_> {
    /// Checks that a move back would not give up an old copy only to fail on a read-only disk.
    ///
    /// # Errors
    /// Names the copy.
    pub fn check_move_back(self, wanted: &MoveRequest) -> Result<(), String> {
        let Some(target) = self.state.agent(&wanted.target) else { return Ok(()) };
        let disks = (self.disks)(target);
        let is_read_only = |risk: Risk| risk.fault == Some(DiskFault::ReadOnly);
        let mut lost = self.state.copies_lost_by_move(wanted).into_iter();
        let copy = lost.find(|it| is_read_only(disks.risk(it, 0)));
        let Some(id) = copy.and_then(|it| it.volume_id()) else { return Ok(()) };
        // Without a fit, the move needs the room of the old copy.
        let fit = self.state.fit_of_move(wanted, target, &disks);
        if fit.is_some_and(|it| !is_read_only(it.1.risk)) {
            return Ok(());
        }
        Err(format!(
            "The move would destroy the old copy of volume '{id}' on agent {} and then fail, \
             because its disk is read-only; remount the disk as writable, or choose another agent",
            target.id
        ))
    }

    /// Checks that the release of an agent can run the instance that would move there.
    ///
    /// # Errors
    /// Asks for an upgrade of the agent.
    pub fn check_release(self, subject: &MoveSubject, target: &AgentId) -> Result<(), Rejection> {
        let found = self.state.service_of_subject(subject);
        let needed =
            found.map_or(Features::NONE, |(it, index)| it.target(index).1.required_features());
        if (self.features)(target).is_some_and(|it| !it.has(needed)) {
            return Err(refusal(target, format!("the agent must be upgraded to run {subject}")));
        }
        Ok(())
    }

    /// Returns the request for a move to an agent, with the disks that it should avoid there.
    #[must_use]
    pub fn with_target(self, wanted: &MoveRequest, target: AgentId) -> MoveRequest {
        let agents = self.state.agent(&wanted.source).zip(self.state.agent(&target));
        let agents = agents.filter(|_| self.state.level() >= level::REAL_DISKS);
        let disks = agents.map(|(source, target)| {
            let parts = source.resources_to_move(&wanted.subject);
            let sizes = parts.iter().filter(|it| it.name == "disk").map(size_bytes);
            (self.disks)(target).at_risk(sizes.fold(0, u64::saturating_add))
        });
        MoveRequest { target, target_disks: disks.unwrap_or_default(), ..wanted.clone() }
    }

    /// Returns the best agent that can take a move. A reservation joins its other parts first. Then
    /// come the risk of the disks, the other replicas, the port numbers, the fit of MOUNT disks and
    /// the unreserved disk. Agents in `avoided` come last, and `only` excludes all others.
    ///
    /// # Errors
    /// Returns the rejection for the closest agent.
    pub fn choose_target(
        self,
        wanted: &MoveRequest,
        only: Option<&AgentId>,
        avoided: &[&AgentId],
    ) -> Result<AgentId, Rejection> {
        let (state, MoveRequest { subject, source, .. }) = (self.state, wanted);
        let is_candidate = |agent: &&Agent| {
            agent.id != *source
                && only.is_none_or(|id| *id == agent.id)
                && agent.activation.is_active()
                && (self.scheme)(&agent.id).is_some()
                && !self.has_other_copy(wanted, agent)
        };
        let affinity = Affinity::of(state, wanted);
        let mut candidates: Vec<&Agent> = state.agents().filter(is_candidate).collect();
        candidates.sort_by_cached_key(|agent| {
            let disks = agent.total.iter().filter(|it| it.name == "disk" && !it.is_reserved());
            let free = disks.map(|disk| disk.value.quantity()).max();
            let renumbered = state.renumbered_ports(wanted, &agent.id).len();
            let (joins, replicas) = affinity.as_ref().map(|it| it.rank(agent)).unzip();
            // An agent without room is still tried, because a move back replaces the old copy.
            let found = state.fit_of_move(wanted, agent, &(self.disks)(agent));
            let (leaves_mount, fit) = found.unwrap_or_default();
            let (risk, mounts) = ((found.is_none(), fit.risk), (leaves_mount, fit.excess_bytes));
            (avoided.contains(&&agent.id), joins, risk, replicas, renumbered, mounts, Reverse(free))
        });
        let (constraints, any) = (state.constraints_of_move(wanted), Placement::default());
        let mut choosers =
            constraints.iter().map(|(placement, taken)| Chooser { state, placement, taken });
        let unconstrained = Chooser { state, placement: &any, taken: &BTreeSet::new() };
        let (chooser, tries) = (choosers.next().unwrap_or(unconstrained), Cell::new(0));
        let explain = |agent: &Agent, unmet: Unmet| {
            let id = &agent.id;
            let reason = if only.is_some() {
                format!("{subject} cannot go to agent {id}, which {unmet}")
            } else {
                format!("no other active agent can take {subject}; the closest, {id}, {unmet}")
            };
            refusal(source, reason)
        };
        let candidates = candidates.into_iter().take_while(|_| tries.get() < CANDIDATES_MAX);
        let found = chooser.choose(candidates, |agent| {
            // A volume can have a placement besides that of its reservation.
            choosers.clone().try_for_each(|it| it.check(agent)).map_err(|it| explain(agent, it))?;
            tries.set(tries.get() + 1);
            self.check_release(subject, &agent.id)?;
            try_move(state, self.with_target(wanted, agent.id.clone()))
        });
        found.map(|(agent, ())| agent.id.clone()).map_err(|closest| match (closest, only) {
            (Some((_, Miss::Refused(rejection))), _) => rejection,
            (Some((agent, Miss::Placement(unmet))), _) => explain(agent, unmet),
            (None, None) => refusal(source, format!("no other active agent can take {subject}")),
            (None, Some(id)) => {
                let needs = "must be active and connected, and have no other copy";
                refusal(id, format!("to take {subject}, the agent {needs}"))
            }
        })
    }

    /// Returns whether a single volume of an instance would land beside another one for the same
    /// purpose, which the instance could then take it for.
    fn has_other_copy(self, wanted: &MoveRequest, target: &Agent) -> bool {
        let MoveSubject::Volume(role, id) = &wanted.subject else { return false };
        let volume = self.state.agent(&wanted.source).and_then(|it| it.total.find_volume(role, id));
        let own = volume.and_then(owner);
        let mut others = target.total.volumes().filter(|it| !target.is_inactive_copy(it));
        own.is_some() && others.any(|it| owner(it) == own)
    }

    /// Returns the request that moves a subject off a draining agent. It has no secret yet.
    ///
    /// # Errors
    /// States why no agent can take it.
    pub fn evacuate(
        self,
        source: &AgentId,
        subject: MoveSubject,
        copy: CopyOptions,
        only: Option<&AgentId>,
        avoided: &[&AgentId],
    ) -> Result<MoveRequest, Rejection> {
        let absent =
            || refusal(source, "the agent is not connected, or needs an upgrade".to_owned());
        let wanted = MoveRequest {
            subject,
            source: source.clone(),
            target: source.clone(),
            bytes_per_second: copy.bytes_per_second,
            grace: copy.grace,
            scheme: (self.scheme)(source).ok_or_else(absent)?,
            secret: Secret::default(),
            overrides_budget: false,
            target_disks: Disks::default(),
        };
        Ok(self.with_target(&wanted, self.choose_target(&wanted, only, avoided)?))
    }

    /// Returns the next move of a drain. An instance that would wait for its budget goes last.
    ///
    /// # Errors
    /// States why the first subject cannot move, if none can.
    pub fn next_move(
        self,
        source: &Agent,
        job: &DrainJob,
        mut subjects: Vec<MoveSubject>,
    ) -> Result<MoveRequest, String> {
        let copy = job.request.copy.ok_or("the drain moves no volumes")?;
        subjects.sort_by_cached_key(|it| source.unavailable_volume_of(it).is_some());
        subjects.truncate(SUBJECTS_MAX);
        subjects.sort_by_cached_key(|subject| {
            let found = self.state.service_of_subject(subject);
            found.is_some_and(|(it, index)| {
                self.state.budget(it).check(index, Disruption::Move).is_err()
            })
        });
        let avoided: Vec<_> = self.state.failed_moves(job).map(|it| &it.request.target).collect();
        let mut first_error = None;
        for subject in subjects {
            let planned = check_intact(source, &subject).and_then(|()| {
                let only = job.request.target.as_ref();
                let planned = self.evacuate(&source.id, subject.clone(), copy, only, &avoided);
                planned.map_err(|it| format!("{subject} cannot move: {it}"))
            });
            match planned {
                Ok(request) => return Ok(request),
                Err(it) => _ = first_error.get_or_insert(it),
            }
        }
        Err(first_error.unwrap_or_default())
    }
}
