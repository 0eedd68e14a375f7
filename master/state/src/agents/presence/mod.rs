//! Agent reachability. An agent is away after a ping timeout, unreachable if that lasts until a
//! deadline, and unregistered after a graceful shutdown. Its reservations and volumes stay recorded
//! throughout; only its tasks are affected (`tasks.rs`).
//!
//! The leader runs the timers and proposes the transitions. This module applies them.

mod tasks;

use resources::task::{StatusReason, TaskState};
use resources::types::id::{AgentId, Seq};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::Agent;
use crate::command::rejection::Rejection;
use crate::command::{Change, Code, Effect, FeedbackState, Notice, Response, level};
use crate::frameworks::tasks::dedup_capacity_changes;
pub use crate::values::{Away, Presence};
use crate::{Moment, State};

/// The rarely changed record of an agent's absences.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Absences {
    /// Number of times that the agent has been away.
    pub count: u64,
    /// Set while it is not present, from `level::ABSENCES` on.
    pub silence: Option<Silence>,
}

/// The times of an agent's current absence, through all changes of its [`Presence`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// Wall time of the last contact, for display.
    pub since: Timestamp,
    /// Cluster time from which the agent is expected back: the last contact, or the end of its
    /// maintenance or drain.
    pub awaited_from: Timestamp,
}

impl Agent {
    /// Returns whether the agent counts towards cluster capacity: it is neither unreachable nor
    /// unregistered.
    #[must_use]
    pub const fn is_counted(&self) -> bool {
        self.presence.is_counted()
    }
}

impl State {
    /// Records that an agent has been silent since a cluster time, unless it was already absent.
    pub(crate) fn begin_silence(&mut self, now: Moment, agent_id: &AgentId, from: Timestamp) {
        let elapsed = now.clock.as_nanos().saturating_sub(from.as_nanos());
        let since = Timestamp::from_nanos(now.wall.as_nanos().saturating_sub(elapsed));
        if self.level >= level::ABSENCES
            && let Some(agent) = self.agent_mut(agent_id)
        {
            agent.absences.silence.get_or_insert(Silence { since, awaited_from: from });
        }
    }

    /// Gives an absent agent a whole timeout from now. Otherwise it would count as lost from the
    /// end of its maintenance until its next registration.
    pub(crate) fn end_planned_absence(&mut self, agent_id: &AgentId) {
        let now = self.clock();
        if self.agent(agent_id).is_some_and(|it| it.absences.silence.is_some())
            && let Some(silence) =
                self.agent_mut(agent_id).and_then(|it| it.absences.silence.as_mut())
        {
            silence.awaited_from = now;
        }
    }

    /// Marks agents as away after the leader's ping timeout.
    pub(crate) fn mark_away(
        &mut self,
        now: Moment,
        agents: &[(AgentId, Timestamp)],
        silent_since: &[Timestamp],
    ) -> (Response, Vec<Effect>) {
        let mut effects = Vec::new();
        for (position, (agent_id, deadline)) in agents.iter().enumerate() {
            let Some(agent) = self.agents.by_id.get(agent_id) else { continue };
            if !agent.presence.is_present() {
                effects.extend(self.advance_deadline(agent_id, *deadline));
                continue;
            }
            let agent = self.agent_mut(agent_id).expect("looked up above");
            agent.absences.count += 1;
            let (epoch, since, deadline) = (agent.absences.count, now.clock, *deadline);
            agent.presence = Presence::Away(Away { epoch, since, deadline });
            self.begin_silence(now, agent_id, silent_since.get(position).copied().unwrap_or(since));
            effects.push(Effect::Change(Change::AgentAway(agent_id.clone())));
        }
        (Response::Done, effects)
    }

    /// Gives an away agent an earlier deadline. A later one is ignored.
    fn advance_deadline(&mut self, agent_id: &AgentId, deadline: Timestamp) -> Option<Effect> {
        let away = self.agent(agent_id)?.presence.away();
        let away = away.filter(|it| self.level >= level::ABSENCES && deadline < it.deadline)?;
        self.agent_mut(agent_id)?.presence = Presence::Away(Away { deadline, ..away });
        Some(Effect::Change(Change::AgentUpdated(agent_id.clone())))
    }

    /// Ends an agent's absence, if `epoch` still names the current one.
    pub(crate) fn mark_present(
        &mut self,
        agent_id: &AgentId,
        epoch: u64,
    ) -> (Response, Vec<Effect>) {
        let away = self.agent(agent_id).and_then(|agent| agent.presence.away());
        if away.is_none_or(|away| away.epoch != epoch) {
            return (Response::Done, Vec::new());
        }
        let agent = self.agent_mut(agent_id).expect("looked up above");
        let previous = std::mem::take(&mut agent.presence);
        agent.absences.silence = None;
        (Response::Done, vec![Effect::Change(Change::AgentReturned(agent_id.clone(), previous))])
    }

    /// Marks an agent unreachable, unless it has returned since the leader saw this absence.
    pub(crate) fn mark_unreachable(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        expected: Away,
    ) -> (Response, Vec<Effect>) {
        let is_current =
            self.agent(agent_id).is_some_and(|agent| agent.presence == Presence::Away(expected));
        if !is_current {
            return (Response::Done, Vec::new());
        }
        let agent = self.agent_mut(agent_id).expect("looked up above");
        agent.presence = Presence::Unreachable { since: now.wall };
        let mut effects = vec![Effect::Change(Change::AgentUnreachable(agent_id.clone()))];
        effects.extend(self.mark_tasks_unreachable(now, agent_id));
        effects.extend(self.notify_operations_unreachable(agent_id));
        effects.extend(self.notify_agent_lost(agent_id));
        effects.push(Effect::CapacityChanged(agent_id.clone()));
        (Response::Done, dedup_capacity_changes(effects))
    }

    /// Records an agent's graceful shutdown and ends its tasks.
    pub(crate) fn unregister(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let presence = self.known_agent(agent_id)?.presence;
        if matches!(presence, Presence::Unregistered { .. }) {
            return Ok((Response::Done, Vec::new()));
        }
        let agent = self.agent_mut(agent_id).expect("looked up above");
        agent.presence = Presence::Unregistered { at: now.wall };
        let executed = agent.confirmed_seq;
        self.begin_silence(now, agent_id, now.clock);
        let mut effects = vec![Effect::Change(Change::AgentUnregistered(agent_id.clone()))];
        // The agent has stopped all that it ran. A pending launch will still start when it returns.
        let mut processes = self.processes_on(agent_id, |_| true);
        for hold in processes.iter_mut().flat_map(|(_, entry)| &mut entry.holds) {
            hold.has_ended = hold.launch <= executed && self.level >= level::TASK_STATUSES;
        }
        let pending = self.unconfirmed_end(TaskState::Gone);
        let state_of = |launch: Seq| if launch <= executed { TaskState::Gone } else { pending };
        let cause = (StatusReason::AgentRemoved, Code::AgentUnregistered);
        effects.extend(self.end_all_tasks(now, agent_id, state_of, cause));
        effects.extend(self.stop_processes(agent_id, processes));
        effects.extend(self.notify_operations_unreachable(agent_id));
        effects.extend(self.notify_agent_lost(agent_id));
        effects.push(Effect::CapacityChanged(agent_id.clone()));
        Ok((Response::Done, dedup_capacity_changes(effects)))
    }

    /// Notifies every subscribed framework that an agent is lost.
    pub(crate) fn notify_agent_lost(&self, agent_id: &AgentId) -> Vec<Effect> {
        let subscribed = self.frameworks().filter(|framework| framework.is_subscribed());
        let notify = |id| Effect::Notify(id, Box::new(Notice::AgentLost(agent_id.clone())));
        subscribed.map(|framework| notify(framework.id.clone())).collect()
    }

    /// Sends OPERATION_UNREACHABLE for an agent's pending operations, which stay pending.
    fn notify_operations_unreachable(&self, agent_id: &AgentId) -> Vec<Effect> {
        let Some(agent) = self.agent(agent_id) else { return Vec::new() };
        let unsettled = agent.pending.values().filter(|record| !record.is_settled());
        let notices = unsettled.filter_map(|record| {
            let (framework_id, mut status) = self.awaited_status(record)?;
            status.state = FeedbackState::Unreachable;
            Some(Effect::Notify(framework_id, Box::new(Notice::Operation(status))))
        });
        notices.collect()
    }
}
