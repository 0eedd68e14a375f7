//! Stops a node that is no longer a cluster member, and keeps its directory from starting again.
//!
//! A removed member is not notified; the leader just stops calling it. So a node without a leader
//! asks the members it knows for their committed membership. The responses also name members that
//! joined while it was down, which TLS then admits.
//!
//! A node that formed a one-node cluster had no peers to check with (see `formation.rs`). It learns
//! that its disk was wiped when the cluster that grew from its former directory calls.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use resources::types::id::MasterId;
use tokio::sync::watch;

use crate::adapter::codec;
use crate::adapter::env::{Disk, Environment};
use crate::adapter::types::{Raft, StoredMembership};
use crate::error::{FatalError, StartError, Wiped};
use crate::leadership::Leadership;
use crate::log::database::open_file;
use crate::machine::Machine;
use crate::membership::peers::Members;
use crate::network::{self, Handshake, Occupant, occupant};

/// Name of the marker file, which holds the reason as text.
const FILE: &str = "dismissed";
/// Maximum bytes read from the marker file.
const REASON_BYTES_MAX: u64 = 1024;
/// The longest time for which writing the marker delays the exit.
const MARKER_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct RemovalWatcher<M: Machine> {
    pub(crate) id: u64,
    /// Whether this directory was one of the initial members.
    pub(crate) is_initial: bool,
    pub(crate) raft: Raft<M>,
    pub(crate) members: Arc<Members>,
    pub(crate) handshake: Arc<Handshake>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) environment: Environment,
    pub(crate) work_dir: PathBuf,
    /// Interval between polls.
    pub(crate) poll_interval: Duration,
}

impl<M: Machine> RemovalWatcher<M> {
    /// Waits for a removal or a wiped disk, writes the marker and reports a fatal error. Never
    /// returns.
    pub(crate) async fn run(self) {
        let id = MasterId(self.id);
        let reason = tokio::select! {
            biased;
            peer = self.handshake.wiped_disk_reported_by() => {
                FatalError::Wiped(Wiped { id, reported_by: MasterId(peer) })
            }
            reason = self.wait_until_removed() => reason,
        };
        dismiss(&self.environment, &self.work_dir, &reason).await;
        self.environment.fatal.fatal(&reason);
        std::future::pending().await
    }

    /// Waits until a peer reports a committed membership without this node that is newer than one
    /// with it, or one that has moved it to a running copy of its directory. A learner that is
    /// catching up also sees memberships without itself, but those are older.
    async fn wait_until_removed(&self) -> FatalError {
        let (id, network) = (MasterId(self.id), self.environment.network.as_ref());
        // An initial member is in the first membership, even if it has not seen that committed.
        let mut member_index = self.is_initial.then_some(0);
        loop {
            tokio::time::sleep(self.poll_interval).await;
            let committed = self.members.committed();
            if self.is_member_of(&committed) {
                member_index = member_index.max(index_of(&committed));
            }
            // A learner may have stopped before it saw its own addition committed.
            let newest = self.raft.server_metrics().borrow_watched().membership_config.clone();
            if member_index.is_none() && self.is_member_of(&newest) {
                member_index = index_of(&newest);
            }
            if !matches!(*self.leadership.borrow(), Leadership::Unknown { .. }) {
                continue;
            }
            for (peer, reported) in self.fetch_memberships().await {
                self.members.remember(reported.membership());
                let is_newer = member_index.is_some() && index_of(&reported) > member_index;
                if !is_newer {
                    continue;
                }
                let Some(own) = reported.get_node(&self.id) else {
                    return FatalError::Removed { id, reported_by: MasterId(peer) };
                };
                if Some(own) != newest.get_node(&self.id)
                    && occupant(network, &self.handshake, &own.addr).await == Occupant::Duplicate
                {
                    return FatalError::Duplicate { id, address: own.addr.clone() };
                }
            }
        }
    }

    /// Returns whether the membership has this node with this store id. The log may contain an
    /// earlier member with the same node id.
    fn is_member_of(&self, membership: &StoredMembership) -> bool {
        membership.get_node(&self.id).is_some_and(|peer| match peer.store {
            0 => self.is_initial,
            store => store == self.members.own_store_id(),
        })
    }

    /// Fetches the committed memberships of the reachable members. Older builds report none.
    async fn fetch_memberships(&self) -> Vec<(u64, StoredMembership)> {
        let known = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let others = known.nodes().filter(|(id, _)| **id != self.id);
        let requests = others.map(|(id, _)| async move {
            let address = self.members.address_of(*id)?;
            let network = self.environment.network.as_ref();
            let hello = network::identify(network, &self.handshake, *id, &address).await.ok()?;
            Some((*id, codec::stored_membership_from_wire(Some(hello.committed?)).ok()?))
        });
        join_all(requests).await.into_iter().flatten().collect()
    }
}

fn index_of(membership: &StoredMembership) -> Option<u64> {
    membership.log_id().map(|id| id.index)
}

/// Writes the marker, without which each restart would serve until it detects `reason` again.
/// Returns the error of those starts.
pub(super) async fn dismiss(
    environment: &Environment,
    work_dir: &Path,
    reason: &FatalError,
) -> StartError {
    let (disk, dir, text) = (environment.disk.clone(), work_dir.to_owned(), reason.to_string());
    let writing = environment.executor.run(move || write_marker(disk.as_ref(), &dir, &text));
    let written = async { tokio::time::timeout(MARKER_TIMEOUT, writing).await?? };
    if let Err(error) = written.await {
        tracing::warn!(%error, "cannot write the removal marker to the work directory");
    }
    StartError::MarkedRemoved { reason: reason.to_string(), path: work_dir.join(FILE) }
}

fn write_marker(disk: &dyn Disk, work_dir: &Path, reason: &str) -> io::Result<()> {
    let file = open_file(disk, &work_dir.join(FILE)).map_err(io::Error::other)?;
    file.write(0, format!("{reason}\n").as_bytes())?;
    file.sync_data()
}

/// Fails if the directory has the marker file.
pub(crate) fn check(disk: &dyn Disk, work_dir: &Path) -> Result<(), StartError> {
    let path = work_dir.join(FILE);
    let io = |source| StartError::Io { path: path.clone(), source };
    if !disk.has_content(&path).map_err(io)? {
        return Ok(());
    }
    let file = open_file(disk, &path)?;
    let length = file.len().map_err(io)?.min(REASON_BYTES_MAX);
    let mut text = vec![0; usize::try_from(length).expect("it is bounded above")];
    file.read(0, &mut text).map_err(io)?;
    Err(StartError::MarkedRemoved {
        reason: String::from_utf8_lossy(&text).trim().to_owned(),
        path,
    })
}
