//! Makes an agent register again once all of its registration can be stored: after the feature
//! level has risen, or after it has failed the orders that exceed its smaller machine. A session
//! may otherwise last for months.

use std::collections::BTreeMap;

use agent_protocol::message::AgentMessage;
use resources::types::id::{AgentId, Seq};

use super::sessions::Sessions;
use crate::leader::types::event::{Action, SessionId};
use crate::state::State;
use crate::state::agents::reconcile::overbooked;
use crate::state::command::level;

/// What each such session waits for. A tick drops the sessions that have closed.
#[derive(Debug, Default)]
pub(super) struct PartialRegistrations(BTreeMap<SessionId, Awaited>);

#[derive(Debug)]
enum Awaited {
    LevelAbove(u32),
    Confirmation(AgentId, Seq),
}

impl Awaited {
    fn has_happened(&self, state: &State) -> bool {
        match self {
            Self::LevelAbove(level) => state.level() > *level,
            Self::Confirmation(id, seq) => {
                state.agent(id).is_some_and(|agent| agent.confirmed_seq >= *seq)
            }
        }
    }
}

impl PartialRegistrations {
    pub(super) fn observe(
        &mut self,
        state: &State,
        sessions: &Sessions,
        id: SessionId,
        message: &AgentMessage,
    ) {
        let AgentMessage::Register(registration) = message else { return };
        let active = state.level();
        let loses_disks = active < level::FAILED_DISKS
            && !(registration.failed_disks.is_empty() && registration.unavailable.is_empty());
        let loses_shortfall =
            active < level::HARDWARE_CHANGES && !registration.info.shortfall.is_empty();
        // Only a restore needs the stamps.
        let loses_stamps = (level::RESTORE_HOLDS..level::COPY_STATES).contains(&active)
            && !registration.copies.is_empty();
        let loses_records = active < level::VOLUME_RECORDS
            && registration
                .copies
                .iter()
                .any(|it| it.stamp.uid.is_some() || it.stamp.is_moved_away);
        if !sessions.is_open(id) {
            return;
        }
        if let Some(agent) = overbooked(state, registration) {
            self.0.insert(id, Awaited::Confirmation(agent.id.clone(), agent.last_issued()));
        } else if loses_disks || loses_shortfall || loses_stamps || loses_records {
            self.0.insert(id, Awaited::LevelAbove(active));
        }
    }

    pub(super) fn tick(&mut self, state: &State, sessions: &mut Sessions) -> Vec<Action> {
        let mut actions = Vec::new();
        self.0.retain(|&id, awaited| {
            if awaited.has_happened(state) && sessions.is_open(id) {
                sessions.on_closed(id);
                actions.push(Action::Close(id));
            }
            sessions.is_open(id)
        });
        actions
    }
}
