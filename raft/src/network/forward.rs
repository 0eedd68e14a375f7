//! Forwards commands from a follower to the leader, where the application polls for them. Forwarded
//! commands are only queued in memory. Also forwards a follower's read barrier.

use std::io;

use parking_lot::Mutex;
use proto::holdfast::raft as wire;
use resources::types::id::LogIndex;
use tonic::{Code, Status};

use super::client::Lane;
use super::{CALL_TIMEOUT, MemberCallHandler};
use crate::leadership::Leadership;
use crate::machine::Machine;
use crate::node::Node;

/// Maximum number of queued commands.
const QUEUE_MAX: usize = 16;

/// Where peers reach the application.
#[derive(Default)]
pub(crate) struct Mailbox {
    relayed: Mutex<Vec<wire::Relayed>>,
    pub(crate) handler: Mutex<Option<MemberCallHandler>>,
}

impl Mailbox {
    pub(super) fn put(&self, relayed: wire::Relayed) -> Result<(), Status> {
        let mut waiting = self.relayed.lock();
        if waiting.len() >= QUEUE_MAX {
            return Err(Status::resource_exhausted("the preceding commands were not accepted"));
        }
        waiting.push(relayed);
        Ok(())
    }
}

impl<M: Machine> Node<M> {
    /// Forwards a command to the current leader.
    ///
    /// # Errors
    /// Fails if this node follows no leader, or the leader does not confirm receipt.
    pub async fn relay(&self, command: &M::Command) -> io::Result<()> {
        let Leadership::Following { leader, .. } = *self.inner.leadership.borrow() else {
            return Err(io::Error::other("no other master is the leader"));
        };
        let connection = self.inner.dialer.member(leader.0, Lane::Bulk)?;
        let mut client = connection.client(Lane::Bulk).map_err(io::Error::other)?;
        let request =
            connection.request(wire::Relayed { command: msgpack::encode(command).into() });
        let response = tokio::time::timeout(CALL_TIMEOUT, client.relay(request)).await?;
        connection.check_response(response).map(drop).map_err(io::Error::other)
    }

    /// Like [`Self::read_barrier`], on any member. It may wait for as long as this node is behind.
    ///
    /// # Errors
    /// Fails if no leader confirms its commit index.
    pub async fn catch_up(&self) -> io::Result<()> {
        let leadership = *self.inner.leadership.borrow();
        let Leadership::Following { leader, .. } = leadership else {
            return self.read_barrier().await.map(drop).map_err(io::Error::other);
        };
        let connection = self.inner.dialer.member(leader.0, Lane::Bulk)?;
        let mut client = connection.client(Lane::Bulk).map_err(io::Error::other)?;
        let call = client.read_index(connection.request(wire::Empty {}));
        match tokio::time::timeout(CALL_TIMEOUT, call).await? {
            // Backups must go on during an upgrade from a release without this call.
            Err(status) if status.code() == Code::Unimplemented => {}
            response => {
                let index = response.map_err(io::Error::other)?.into_inner().index;
                self.applied_after(LogIndex(index.saturating_sub(1))).await;
            }
        }
        self.check_not_quarantined().map_err(io::Error::other)
    }

    /// Takes the commands forwarded since the last call, dropping those that cannot be decoded.
    #[must_use]
    pub fn take_relayed(&self) -> Vec<M::Command> {
        let waiting = std::mem::take(&mut *self.inner.mailbox.relayed.lock());
        waiting.iter().filter_map(|it| msgpack::decode(&it.command).ok()).collect()
    }
}
