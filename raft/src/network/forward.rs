//! What a follower has to say to the log: it hands a command to the leader, whose owner takes it
//! from there. Nothing of it is durable. Must not know what a command means. Next: `server.rs`.

use std::io;

use parking_lot::Mutex;
use proto::holdfast::raft as wire;
use tonic::Status;

use super::CALL_TIMEOUT;
use super::client::Lane;
use crate::adapter::codec;
use crate::leadership::Leadership;
use crate::machine::Machine;
use crate::node::Node;

/// Commands that wait to be taken, at most.
const WAITING_MAX: usize = 16;

/// Commands that peers have handed in.
#[derive(Default)]
pub(crate) struct Mailbox(Mutex<Vec<wire::Relayed>>);

impl Mailbox {
    pub(super) fn put(&self, relayed: wire::Relayed) -> Result<(), Status> {
        let mut waiting = self.0.lock();
        if waiting.len() >= WAITING_MAX {
            return Err(Status::resource_exhausted("nobody has taken the commands before it"));
        }
        waiting.push(relayed);
        Ok(())
    }
}

impl<M: Machine> Node<M> {
    /// Hands a command to the leader that this node follows.
    ///
    /// # Errors
    /// When there is none, or it has not said that it has the command.
    pub async fn relay(&self, command: &M::Command) -> io::Result<()> {
        let Leadership::Following { leader, .. } = *self.inner.leadership.borrow() else {
            return Err(io::Error::other("no other master leads"));
        };
        let connection = self.inner.dialer.member(leader.0, Lane::Bulk)?;
        let mut client = connection.client(Lane::Bulk).map_err(io::Error::other)?;
        let request = connection.request(wire::Relayed { command: codec::pack(command).into() });
        let answer = tokio::time::timeout(CALL_TIMEOUT, client.relay(request)).await?;
        connection.open(answer).map(drop).map_err(io::Error::other)
    }

    /// What peers have handed in since the last call, as far as it can be read.
    #[must_use]
    pub fn take_relayed(&self) -> Vec<M::Command> {
        let waiting = std::mem::take(&mut *self.inner.mailbox.0.lock());
        waiting.iter().filter_map(|it| rmp_serde::from_slice(&it.command).ok()).collect()
    }
}
