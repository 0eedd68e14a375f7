//! Handles agent messages and changes in agents' sessions.

use agent_protocol::message::AgentMessage;
use resources::task::StatusUpdate;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use crate::leader::core::Core;
use crate::leader::core::frameworks::propose;
use crate::leader::core::liveness::Session;
use crate::leader::core::sessions::MessageOutcome;
use crate::leader::core::tasks::{Route, route};
use crate::leader::types::event::{Action, Origin, SessionId};
use crate::leader::types::scheduler::SchedulerEvent;
use crate::state::State;
use crate::state::command::{CommandKind, Notice};

impl Core {
    pub(crate) fn on_agent_message(
        &mut self,
        state: &State,
        session_id: SessionId,
        message: AgentMessage,
        now: Timestamp,
    ) -> Vec<Action> {
        let Some(term) = self.term() else {
            self.counts.messages.dropped += 1;
            return vec![Action::Close(session_id)];
        };
        if let AgentMessage::Register(registration) = message {
            return self.sessions.register(state, term, session_id, registration, now);
        }
        if let AgentMessage::Heartbeat(heartbeat) = message {
            self.sessions.on_heartbeat(session_id, *heartbeat, now);
            return Vec::new();
        }
        match self.sessions.on_message(state, session_id, message) {
            MessageOutcome::Done(actions) => actions,
            MessageOutcome::Statuses(agent_id, updates) => {
                let routes =
                    updates.into_iter().map(|update| (route(state, &agent_id, &update), update));
                let routes: Vec<(Route, StatusUpdate)> = routes.collect();
                let mut actions = Vec::new();
                for (destination, update) in routes {
                    self.counts.status_updates += 1;
                    self.counts.messages.statuses.record(!matches!(destination, Route::Discard(_)));
                    match destination {
                        Route::Log => self.tasks.report(&agent_id, update),
                        // An earlier update will change the task, and this one must change it back.
                        Route::Forward if self.tasks.has_earlier(&agent_id, &update) => {
                            self.tasks.report(&agent_id, update);
                        }
                        Route::Forward => {
                            let StatusUpdate { framework_id, status, latest: _ } = update;
                            actions.extend(self.notify(&framework_id, Notice::Task(status), now));
                        }
                        Route::Discard(instructions) => {
                            let instructions = instructions.into_iter();
                            actions.extend(instructions.filter_map(|instruction| {
                                self.sessions.instruct(&agent_id, instruction)
                            }));
                        }
                    }
                }
                actions
            }
            MessageOutcome::Backup(agent_id, report) => {
                self.backup_reported(state, &agent_id, *report, now)
            }
            MessageOutcome::Transfer(agent_id, report) => {
                self.transfer_reported(state, &agent_id, report, now)
            }
            MessageOutcome::Exited(agent_id, exited) => {
                self.counts.messages.executor_exits += exited.len() as u64;
                self.tasks.exited(&agent_id, exited);
                Vec::new()
            }
            MessageOutcome::Unregister(agent_id) => {
                self.unregistering.insert(agent_id, session_id);
                Vec::new()
            }
            MessageOutcome::ExecutorMessage { agent_id, executor, data } => {
                let stream = self.frameworks.stream(&executor.framework_id);
                self.counts.messages.to_frameworks.record(stream.is_some());
                let action = stream.map(|stream| {
                    stream.send(SchedulerEvent::Message { agent_id, executor, data })
                });
                action.into_iter().collect()
            }
        }
    }

    /// Updates liveness and offers for agents that connected or disconnected. A newly connected
    /// agent receives its pending instructions, after its orders.
    pub(crate) fn sync_sessions(
        &mut self,
        state: &State,
        via_log: bool,
        now: Timestamp,
    ) -> Vec<Action> {
        let changed = self.sessions.take_liveness_changes();
        let mut actions = Vec::new();
        if self.term().is_none() {
            return actions;
        }
        if !changed.is_empty() {
            self.inverse_offers.invalidate_agents();
        }
        for (agent_id, last_seen) in changed {
            self.mover.session_changed(&agent_id);
            self.backups.session_changed(&agent_id);
            let is_live = self.sessions.is_live(&agent_id);
            let since = last_seen.unwrap_or(now);
            self.sessions.set_last_contact(&agent_id, (!is_live).then_some(since));
            let session = if is_live { Session::Live } else { Session::None { since } };
            self.liveness.update_agent(state.agent(&agent_id), &agent_id, session);
            let invalidated = self.offers.agent_changed(state, &agent_id, is_live);
            actions.extend(self.notify_rescinded(invalidated));
            if is_live {
                self.counts.agents_registered += u64::from(via_log);
                self.counts.agents_reregistered += u64::from(!via_log);
                let instructions = state.instructions(&agent_id);
                actions.extend(
                    instructions
                        .filter_map(|instruction| self.sessions.instruct(&agent_id, instruction)),
                );
            }
        }
        actions
    }

    /// Updates liveness and offers after an agent's record changed in the state.
    pub(crate) fn agent_changed(
        &mut self,
        state: &State,
        agent_id: &AgentId,
        now: Timestamp,
    ) -> Vec<Action> {
        let is_live = self.sessions.is_live(agent_id);
        let session = if is_live { Session::Live } else { Session::None { since: now } };
        self.liveness.update_agent(state.agent(agent_id), agent_id, session);
        self.disk_faults.agent_changed(state, agent_id, &mut self.frameworks);
        let invalidated = self.offers.agent_changed(state, agent_id, is_live);
        self.notify_rescinded(invalidated)
    }

    /// Proposes to unregister the leaving agents whose reports are all in the log.
    pub(crate) fn propose_unregistrations(&mut self) -> Vec<Action> {
        let (sessions, tasks) = (&self.sessions, &self.tasks);
        let is_flushed = |id: &AgentId| !sessions.has_pending_report(id) && !tasks.has_pending(id);
        let flushed = self.unregistering.extract_if(.., |agent_id, _| is_flushed(agent_id));
        let proposals = flushed.map(|(agent_id, session_id)| {
            propose(Origin::Unregister(session_id), CommandKind::Unregister { agent_id })
        });
        proposals.collect()
    }
}
