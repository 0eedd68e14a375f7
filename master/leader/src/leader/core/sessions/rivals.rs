//! Weighs the agents' reports of masters of another incarnation, and proposes the verdict that
//! `state::agents::rivals` records.
//!
//! Yielding to former masters only pauses the return of agents, so one report suffices. Being left
//! behind ends all writes. That needs more than half of the agents, and two witnesses: a sole agent
//! must be seconded by a member that was restored or recovered. A connected agent never counts,
//! because its report may come from a clone.

use std::time::Duration;

use agent_protocol::rivals::{Side, Sighting};
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use super::Sessions;
use crate::leader::types::event::{Action, Origin, Proposal, Rival};
use crate::state::State;
use crate::state::command::restore::RestoreCommand;
use crate::state::command::{CommandKind, level};

/// Maximum number of other incarnations that are tracked in a term.
const RIVALS_MAX: usize = 8;
/// An incarnation is a Unix time. A claim would have to exceed one from the far future, and no
/// later restore could.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(366 * 24 * 3600);
/// The time between two checks whether to yield, because each visits every agent.
const YIELD_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The evidence of this term that readers do not need.
#[derive(Debug, Default)]
pub(super) struct Witnesses {
    has_departed_member: bool,
    yield_checked_at: Option<Timestamp>,
}

impl Sessions {
    pub(crate) fn on_sighting(
        &mut self,
        state: &State,
        sighting: Sighting,
        now: Timestamp,
        wall: Timestamp,
    ) -> Vec<Action> {
        let Sighting { checkpoint_id, own, other } = sighting;
        let Some(agent) = state.agent_by_checkpoint(&checkpoint_id) else { return Vec::new() };
        let (side, follower) = if own.incarnation == state.incarnation() {
            (other, None)
        } else if other.incarnation == state.incarnation() && !self.is_live(&agent.id) {
            (own, Some(&agent.id))
        } else {
            return Vec::new();
        };
        if side.incarnation.0 > (wall + CLOCK_ERROR_MAX).since(Timestamp::default()).as_secs() {
            return Vec::new();
        }
        self.forget_defection(&agent.id);
        let mut actions = Vec::from_iter(self.note_rival(state, &side, follower, now));
        if side.incarnation > state.incarnation() {
            actions.extend(self.check_left_behind(state));
        } else if follower.is_some() && self.is_yield_check_due(now) && state.must_yield() {
            actions.extend(concede(state, &side));
        }
        actions
    }

    /// Records whether a member says that it was restored or recovered without this master.
    pub(crate) fn set_departed_member(&mut self, state: &State, exists: bool) -> Option<Action> {
        self.witnesses.has_departed_member = exists;
        self.check_left_behind(state)
    }

    /// Stops counting an agent for any other side.
    pub(super) fn forget_defection(&mut self, agent_id: &AgentId) {
        self.views.rivals.iter_mut().for_each(|it| it.agents.remove(agent_id));
    }

    /// Records a side, and returns an alarm if it is new to this leader.
    fn note_rival(
        &mut self,
        state: &State,
        side: &Side,
        follower: Option<&AgentId>,
        now: Timestamp,
    ) -> Option<Action> {
        let rivals = &mut self.views.rivals;
        let is_new = rivals.iter().all(|it| it.side.incarnation != side.incarnation);
        if is_new && rivals.len() < RIVALS_MAX {
            rivals.push(Rival { side: side.clone(), seen_at: now, agents: Default::default() });
        }
        let rival = rivals.iter_mut().find(|it| it.side.incarnation == side.incarnation)?;
        (rival.side, rival.seen_at) = (side.clone(), now);
        if let Some(id) = follower {
            rival.agents.insert(id.clone(), ());
        }
        self.revision += 1;
        let age = if side.incarnation > state.incarnation() { "restored" } else { "former" };
        let text = format!("an agent has met {age} masters of this cluster at {side}");
        is_new.then(|| {
            Action::Propose(Origin::Internal, Proposal::RaiseAlarm { agent_id: None, text })
        })
    }

    fn is_yield_check_due(&mut self, now: Timestamp) -> bool {
        let last = &mut self.witnesses.yield_checked_at;
        let is_due = last.is_none_or(|at| now.since(at) >= YIELD_CHECK_INTERVAL);
        if is_due {
            *last = Some(now);
        }
        is_due
    }

    fn check_left_behind(&self, state: &State) -> Option<Action> {
        let newer = self.views.rivals.iter().filter(|it| it.side.incarnation > state.incarnation());
        let moved: usize = newer.clone().map(|it| it.agents.len()).sum();
        let witnesses = moved + usize::from(self.witnesses.has_departed_member);
        if state.is_left_behind() || moved * 2 <= state.agents_len() || witnesses < 2 {
            return None;
        }
        let followed = newer.filter(|it| !it.agents.is_empty());
        concede(state, &followed.max_by_key(|it| it.side.incarnation)?.side)
    }
}

/// Proposes a verdict. If it is lost, the next report repeats it. During an unfinished upgrade,
/// there is only the alarm.
fn concede(state: &State, side: &Side) -> Option<Action> {
    let kind = Box::new(CommandKind::Restore(RestoreCommand::Concede(side.clone())));
    let proposal = Proposal::Command { principal: None, source: None, kind };
    (state.level() >= level::RIVAL_STATUS).then_some(Action::Propose(Origin::Internal, proposal))
}
