//! Makes an agent register again once the feature level has risen, if the old level could not store
//! all of its registration. A session may otherwise last for months.

use std::collections::BTreeMap;

use agent_protocol::message::AgentMessage;

use super::sessions::Sessions;
use crate::leader::types::event::{Action, SessionId};
use crate::state::State;
use crate::state::command::level;

/// The level at which each such session registered. A tick drops the sessions that have closed.
#[derive(Debug, Default)]
pub(super) struct PartialRegistrations(BTreeMap<SessionId, u32>);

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
        let loses_uids = active < level::VOLUME_RECORDS
            && registration.copies.iter().any(|it| it.stamp.uid.is_some());
        if (loses_disks || loses_shortfall || loses_stamps || loses_uids) && sessions.is_open(id) {
            self.0.insert(id, active);
        }
    }

    pub(super) fn tick(&mut self, state: &State, sessions: &mut Sessions) -> Vec<Action> {
        let mut actions = Vec::new();
        self.0.retain(|&id, level| {
            if *level < state.level() && sessions.is_open(id) {
                sessions.on_closed(id);
                actions.push(Action::Close(id));
            }
            sessions.is_open(id)
        });
        actions
    }
}
