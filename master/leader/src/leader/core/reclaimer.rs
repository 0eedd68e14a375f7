//! Finds resources that are due for removal: volumes whose time in the trash is over, expired
//! leases, and resources claimed by purges. The leader proposes them, and `apply` checks again that
//! they are due. The same pass finds agents that are late in confirming the end of a process,
//! and sends agents their resource versions.

use std::time::Duration;

use resources::types::time::Timestamp;

use super::sessions::Sessions;
use crate::hooks;
use crate::leader::types::event::{Action, Origin, Proposal};
use crate::state::command::SyncStatus;
use crate::state::command::moves::MoveCommand;
use crate::state::values::{DrillCommand, DrillStep};
use crate::state::{Agent, CommandKind, State};

/// Time between scans while nothing is due. Each scan visits every agent.
const INTERVAL: Duration = Duration::from_secs(1);
/// A scan stops after it finds this much work, because calls wait while it is applied.
const STEPS_MAX: usize = 1_024;
/// How long an agent may take to confirm the end of a process before it is asked to register again.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);

/// Periodically scans the agents for resources to reclaim.
#[derive(Debug, Default)]
pub(crate) struct Reclaimer {
    /// Cluster time of the next scan; `None` means the next tick.
    next_scan_at: Option<Timestamp>,
    /// Set while a new leader waits for the agents, with the end of that wait.
    awaits_agents_until: Option<Timestamp>,
}

impl Reclaimer {
    /// Schedules a scan for the first tick of the term.
    pub(crate) const fn become_leader(&mut self, awaits_agents_until: Timestamp) {
        self.next_scan_at = None;
        self.awaits_agents_until = Some(awaits_agents_until);
    }

    /// Any agent may show that the masters went back in time, so a new leader first hears all that
    /// were present.
    fn may_delete(&mut self, state: &State, sessions: &Sessions, now: Timestamp) -> bool {
        let is_heard = |it: &Agent| !it.presence.is_present() || sessions.has_registered(&it.id);
        self.awaits_agents_until.take_if(|until| now >= *until || state.agents().all(is_heard));
        self.awaits_agents_until.is_none() && !sessions.are_deletions_paused()
    }

    /// Runs a scan if one is due.
    pub(crate) fn tick(
        &mut self,
        state: &State,
        sessions: &mut Sessions,
        now: Timestamp,
    ) -> Vec<Action> {
        if self.next_scan_at.is_some_and(|next| now < next) {
            return Vec::new();
        }
        self.next_scan_at = Some(now + INTERVAL);
        let (mut proposals, mut steps) = (Vec::new(), 0);
        let mut actions = Vec::new();
        if let Some(drill) = state.drill().filter(|drill| drill.until <= now) {
            let kind = Box::new(CommandKind::Drill(DrillCommand {
                id: drill.id,
                step: DrillStep::Expire,
            }));
            proposals.push(Proposal::Command { principal: None, source: None, kind });
        }
        let may_delete = self.may_delete(state, sessions, now);
        for agent in state.agents() {
            if is_overdue(agent, sessions, now) {
                actions.extend(sessions.force_reregistration(&agent.id));
            }
            actions.extend(sessions.send_position(agent));
            if !may_delete {
                continue;
            }
            proposals.extend(expired_trash(state, agent, sessions, now).take(STEPS_MAX));
            if hooks::has_leftovers(agent) {
                let kind = Box::new(CommandKind::Move(MoveCommand::Release(agent.id.clone())));
                proposals.push(Proposal::Command { principal: None, source: None, kind });
            }
            if let due @ 1.. = agent.steps_due(now, state.level()) {
                proposals.push(Proposal::Reclaim { agent_id: agent.id.clone() });
                steps += due;
                self.next_scan_at = None;
            }
            if steps.max(proposals.len()) >= STEPS_MAX {
                break;
            }
        }
        actions.extend(proposals.into_iter().map(|it| Action::Propose(Origin::Internal, it)));
        actions
    }
}

/// Returns whether an agent should re-register, which lists all its processes. An agent reports no
/// exit for a framework that it was told to forget, and older agents can drop an executor's exit.
/// The wait doubles with each registration because a grace period may be long.
fn is_overdue(agent: &Agent, sessions: &Sessions, now: Timestamp) -> bool {
    let Some(requested_at) = agent.stopping_since() else { return false };
    let views = sessions.views();
    let Some(session) = views.live.get(&agent.id) else { return false };
    let known_at = session.connected_at.max(requested_at);
    now.since(known_at) >= CONFIRMATION_TIMEOUT.max(known_at.since(requested_at))
}

/// Proposes to destroy an agent's expired trash. A disconnected agent keeps its trash until it
/// returns.
fn expired_trash(
    state: &State,
    agent: &Agent,
    sessions: &Sessions,
    now: Timestamp,
) -> impl Iterator<Item = Proposal> {
    let is_ready = || {
        agent.is_counted()
            && !agent.holds_deletions()
            && agent.status.sync_status() == SyncStatus::InSync
            && sessions.is_live(&agent.id)
    };
    let due = agent.trash().filter(move |(name, until)| {
        *until <= now && is_ready() && state.may_empty_trash(agent, name, |id| sessions.is_live(id))
    });
    due.map(|(volume, until)| Proposal::EmptyTrash {
        agent_id: agent.id.clone(),
        volume: volume.clone(),
        until,
    })
}
