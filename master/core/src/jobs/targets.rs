//! Chooses the target of a move that names none, and the next move of a drain.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use agent_protocol::transfer::{Scheme, Secret};
use resources::cluster::capability::Features;
use resources::types::id::{AgentId, CheckpointId};

use crate::state::command::moves::{CopyOptions, MoveCommand, MoveRequest, MoveSubject};
use crate::state::command::service::Disruption;
use crate::state::jobs::Phase;
use crate::state::jobs::drains::DrainJob;
use crate::state::services::holdings::{Holdings, owner};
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

impl Planner<'_> {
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

    /// Returns the agent with the most unreserved disk that can take a move, if possible with the
    /// same port numbers. A reservation prefers to join related ones. Agents in `avoided` are the
    /// last resort.
    ///
    /// # Errors
    /// Returns the rejection for the most suitable agent.
    pub fn choose_target(
        self,
        wanted: &MoveRequest,
        avoided: &[&AgentId],
    ) -> Result<AgentId, Rejection> {
        let state = self.state;
        let is_candidate = |agent: &&Agent| {
            agent.id != wanted.source
                && agent.activation.is_active()
                && (self.scheme)(&agent.id).is_some()
                && state.has_attributes_for(&wanted.subject, agent)
                && !self.has_other_copy(wanted, agent)
        };
        let spread = state.service_of_subject(&wanted.subject).map(|(service, index)| {
            let holdings = Holdings::of(state, service.name());
            let taken = state.taken_domains(service, &holdings, |other, _| other != index);
            (&service.definition.placement, taken)
        });
        let [with_volumes, with_siblings] = self.related_targets(wanted);
        let mut candidates: Vec<&Agent> = state.agents().filter(is_candidate).collect();
        // Agents that break `spread` come last, so that it is blamed only if nothing else is left.
        candidates.sort_by_cached_key(|agent| {
            let is_taken =
                spread.as_ref().is_some_and(|(it, taken)| it.check(agent, taken).is_err());
            let disks = agent.total.iter().filter(|it| it.name == "disk" && !it.is_reserved());
            let free = disks.map(|disk| disk.value.quantity()).max();
            let renumbered = state.renumbered_ports(wanted, &agent.id).len();
            let apart =
                [&with_volumes, &with_siblings].map(|it| !it.contains(&agent.checkpoint_id));
            (is_taken, avoided.contains(&&agent.id), apart, renumbered, Reverse(free))
        });
        let mut first_error = None;
        for agent in candidates.into_iter().take(CANDIDATES_MAX) {
            let request = MoveRequest { target: agent.id.clone(), ..wanted.clone() };
            match self
                .check_release(&wanted.subject, &agent.id)
                .and_then(|()| try_move(state, request))
            {
                Ok(()) => return Ok(agent.id.clone()),
                Err(rejection) => first_error = first_error.or(Some(rejection)),
            }
        }
        Err(first_error.unwrap_or_else(|| {
            refusal(&wanted.source, format!("no other active agent can take {}", wanted.subject))
        }))
    }

    /// Returns the agents to which single volumes of a reservation have moved, and those to which
    /// the source's drain has taken other reservations of its role. Some frameworks label each
    /// resource of a task differently.
    fn related_targets(self, wanted: &MoveRequest) -> [BTreeSet<CheckpointId>; 2] {
        let (mut with_volumes, mut with_siblings) = (BTreeSet::new(), BTreeSet::new());
        if let Some((stack, source)) = wanted.subject.stack().zip(self.state.agent(&wanted.source))
        {
            let drained = self.state.drain_of(source).map_or(&[][..], |job| &job.moves);
            let moves = self.state.moves().filter(|job| job.source == source.checkpoint_id);
            for job in moves.filter(|job| job.is_running() || job.phase == Phase::Finished) {
                if job.request.subject.stack().is_none() {
                    if job.volumes.iter().any(|it| it.reservations == *stack) {
                        with_volumes.insert(job.target.clone());
                    }
                } else if stack.last().is_some_and(|top| top.role == job.role)
                    && (job.is_running() || drained.contains(&job.id))
                {
                    with_siblings.insert(job.target.clone());
                }
            }
        }
        [with_volumes, with_siblings]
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
        };
        Ok(MoveRequest { target: self.choose_target(&wanted, avoided)?, ..wanted })
    }

    /// Returns the next move of a drain. An instance that would wait for its budget goes last.
    ///
    /// # Errors
    /// States why the first subject cannot move, if none can.
    pub fn next_move(
        self,
        source: &AgentId,
        job: &DrainJob,
        mut subjects: Vec<MoveSubject>,
    ) -> Result<MoveRequest, String> {
        let copy = job.request.copy.ok_or("the drain moves no volumes")?;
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
            match self.evacuate(source, subject.clone(), copy, &avoided) {
                Ok(request) => return Ok(request),
                Err(it) => _ = first_error.get_or_insert(format!("{subject} cannot move: {it}")),
            }
        }
        Err(first_error.unwrap_or_default())
    }
}
