//! Connects the pure core of moves (`crate::moves`) to the sessions and the log.

use resources::cluster::transfer::TransferReport;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use crate::leader::core::Core;
use crate::leader::core::frameworks::propose;
use crate::leader::types::event::{Action, Origin};
use crate::moves::{Connection, Output};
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

    fn move_action(&self, output: Output) -> Option<Action> {
        match output {
            Output::Propose(command) => Some(propose(Origin::Internal, CommandKind::Move(command))),
            Output::Send(agent_id, transfers) => self.sessions.send_transfers(&agent_id, transfers),
        }
    }
}
