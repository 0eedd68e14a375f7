//! Forwards a follower's own commands to the leader.

use std::collections::BTreeMap;
use std::io;

use super::Handle;
use crate::leader::types::request::{Caller, Request};
use crate::state::command::CommandKind;

impl Handle {
    /// Proposes a command if this master is the leader, and otherwise relays it to the leader.
    pub async fn propose_or_relay(&self, kind: CommandKind) -> io::Result<()> {
        if matches!(*self.shared.node.leadership().borrow(), raft::Leadership::Leading { .. }) {
            let decided = self.execute(Request::internal(kind)).await;
            return decided.map(drop).map_err(|error| io::Error::other(error.to_string()));
        }
        let command = Caller::internal().command(BTreeMap::new(), kind);
        self.shared.node.relay(&command).await
    }

    /// Takes the commands that other masters relayed since the last call.
    pub fn take_relayed(&self) -> impl Iterator<Item = CommandKind> {
        self.shared.node.take_relayed().into_iter().map(|command| command.kind)
    }
}
