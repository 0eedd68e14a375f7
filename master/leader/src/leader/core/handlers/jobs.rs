//! Connects the pure cores of moves and backups (`crate::jobs`) to the sessions and the log.

use agent_protocol::backup::BackupReport;
use agent_protocol::transfer::TransferReport;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use crate::jobs::{Connection, Output, backups};
use crate::leader::core::Core;
use crate::leader::core::frameworks::propose;
use crate::leader::types::event::{Action, Origin};
use crate::state::{CommandKind, State};

impl Core {
    pub(crate) fn tick_moves(&mut self, state: &State, now: Timestamp) -> Vec<Action> {
        let live = self.sessions.views().live;
        let connection = |id: &AgentId| match live.get(id).map(|it| it.transfer_scheme) {
            None => Connection::None,
            Some(None) => Connection::Outdated,
            Some(Some(_)) => Connection::Ready,
        };
        let outputs = self.mover.tick(state, connection, now);
        outputs.into_iter().filter_map(|output| self.move_action(output)).collect()
    }

    pub(super) fn transfer_reported(
        &mut self,
        state: &State,
        agent_id: &AgentId,
        report: TransferReport,
        now: Timestamp,
    ) -> Vec<Action> {
        let output = self.mover.report(state, agent_id, &report, now);
        self.sessions.record_transfer(state, agent_id, report);
        output.and_then(|output| self.move_action(output)).into_iter().collect()
    }

    pub(crate) fn tick_backups(&mut self, state: &State, now: Timestamp) -> Vec<Action> {
        let live = self.sessions.views().live;
        let outputs = self.backups.tick(state, &|id| Some(live.get(id)?.features), now);
        outputs.into_iter().filter_map(|output| self.backup_action(output)).collect()
    }

    pub(super) fn backup_reported(
        &mut self,
        state: &State,
        agent_id: &AgentId,
        report: BackupReport,
        now: Timestamp,
    ) -> Vec<Action> {
        let live = self.sessions.views().live;
        let sessions = |id: &AgentId| Some(live.get(id)?.features);
        let output = self.backups.report(state, &sessions, (agent_id, &report), now);
        self.sessions.record_backup(state, agent_id, report);
        output.and_then(|output| self.backup_action(output)).into_iter().collect()
    }

    fn backup_action(&self, output: backups::Output) -> Option<Action> {
        match output {
            Output::Propose(it) => Some(propose(Origin::Internal, CommandKind::Backup(it))),
            Output::Send(agent_id, work) => self
                .sessions
                .send_backups(&agent_id, work.iter().map(|it| (**it).clone()).collect()),
        }
    }

    fn move_action(&self, output: Output) -> Option<Action> {
        match output {
            Output::Propose(command) => Some(propose(Origin::Internal, CommandKind::Move(command))),
            Output::Send(agent_id, transfers) => self.sessions.send_transfers(&agent_id, transfers),
        }
    }
}
