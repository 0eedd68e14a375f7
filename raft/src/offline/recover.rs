//! Recovers from the loss of the majority by making one master the cluster's only member. All
//! entries in its log are kept, including those not known to be committed, since some of them may
//! have been acknowledged. The cluster gets a new lineage, so former members are rejected if they
//! return.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use openraft::storage::RaftLogStorage;
use proto::holdfast::raft as wire;
use redb::Durability;
use resources::types::id::LogIndex;

use crate::adapter::env::{Disk, Environment, OpenError};
use crate::adapter::runtime;
use crate::adapter::types::{LogId, Membership, Peer, StoredMembership, Vote};
use crate::config::Limits;
use crate::error::StartError;
use crate::lifecycle::bootstrap::Files;
use crate::log::journal::Segments;
use crate::log::store::LogStore;
use crate::log::{database, rows};
use crate::machine::Machine;
use crate::membership::peers::StoreIds;
use crate::offline::{Offline, check_is_usable};
use crate::snapshot::store::{AppliedPosition, SnapshotStore};

/// Name of the marker file that exists while a recovery is in progress.
const MARKER_FILE: &str = "recovery";

impl<M: Machine> Offline<M> {
    /// Makes this directory the only member of its cluster, with `state` replacing the replayed
    /// state. If this is interrupted, no master starts on the directory until it is repeated.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn recover(self, state: &M::Snapshot) -> Result<(), StartError> {
        let position = self.sole_member_position()?;
        let mark = self.work_dir.join(MARKER_FILE);
        write_marker(self.disk.as_ref(), &mark)
            .map_err(|source| StartError::Io { path: mark.clone(), source })?;
        let (term, last) = (self.term(), position.last);
        let peers = position.membership.membership().nodes().map(|(id, peer)| wire::Member {
            node: *id,
            address: peer.addr.clone(),
            store: 0,
        });
        let identity = wire::Identity {
            peers: peers.collect(),
            lineage: runtime::random().max(1),
            ..self.identity.clone()
        };
        replace::<M>(&self.snapshots, position, state)
            .map_err(|source| StartError::Io { path: self.files.snapshot.clone(), source })?;
        let written = rewrite(self.log.clone(), identity, term.0, last).await;
        let closed = self.log.close().await.and_then(|()| self.snapshots.close());
        written
            .and(closed)
            .and_then(|()| self.disk.remove(&mark))
            .map_err(|source| StartError::Io { path: self.work_dir.clone(), source })
    }

    /// Returns the replayed position with a membership of this node alone.
    fn sole_member_position(&self) -> Result<AppliedPosition, StartError> {
        let id = self.identity.node;
        let membership = self.membership();
        let peer = membership.as_ref().and_then(|membership| membership.get_node(&id));
        let Some(peer) = peer else {
            return Err(StartError::Removed { dir: self.work_dir.clone(), id: self.summary().id });
        };
        let nodes = BTreeMap::from([(id, Peer { addr: peer.addr.clone(), store: 0 })]);
        let membership = Membership::new(vec![BTreeSet::from([id])], nodes)
            .map_err(|error| StartError::Config { reason: error.to_string() })?;
        let position = self.position();
        Ok(AppliedPosition {
            membership: StoredMembership::new(position.last, membership),
            ..position
        })
    }

    /// Writes a snapshot of `state` at the replayed position. For tests of divergence detection.
    ///
    /// # Errors
    /// See [`StartError`].
    #[doc(hidden)]
    pub async fn overwrite_snapshot(self, state: &M::Snapshot) -> Result<(), StartError> {
        replace::<M>(&self.snapshots, self.position(), state)
            .map_err(|source| StartError::Io { path: self.files.snapshot.clone(), source })?;
        self.close().await
    }

    /// Returns the last log index.
    #[must_use]
    pub fn last_index(&self) -> LogIndex {
        LogIndex(self.last().map_or(0, |last| last.index))
    }
}

/// Discards the journal from the first corruption on, so that the directory can be recovered.
/// Returns a description of the corruption, if there was any. Acknowledged writes are then lost, so
/// no master starts on the directory until it is recovered.
///
/// # Errors
/// See [`StartError`]. Other kinds of corruption are errors too.
pub fn truncate_journal(work_dir: &Path) -> Result<Option<String>, StartError> {
    check_is_usable(work_dir)?;
    truncate_journal_on(Environment::os().disk.as_ref(), work_dir)
}

pub(super) fn truncate_journal_on(
    disk: &dyn Disk,
    work_dir: &Path,
) -> Result<Option<String>, StartError> {
    let path = Files::in_dir(work_dir).log;
    let database = database::open(disk, &path)?;
    let Some(mut mark) = rows::read_checkpoint(&database, &path)? else { return Ok(None) };
    let segments = Segments::open(disk, &path, Limits::default().journal_bytes)?;
    let tail = segments.read_until_damage(&mark)?;
    let Some(damage) = tail.damage else { return Ok(None) };
    mark.applied = tail.last;
    mark.recycle_all();
    write_marker(disk, &work_dir.join(MARKER_FILE))
        .and_then(|()| rows::apply(&database, &tail.records, &mark, Durability::Immediate))
        .and_then(|()| segments.extend())
        .map_err(|source| StartError::Io { path, source })?;
    Ok(Some(damage.to_string()))
}

fn replace<M: Machine>(
    snapshots: &SnapshotStore,
    position: AppliedPosition,
    state: &M::Snapshot,
) -> io::Result<()> {
    snapshots.replace(position, M::chunks(state)).map(drop)
}

/// Restarts the log after the snapshot, in a higher term. The directory gets a new store id, so
/// that even builds without lineage support treat it as a different member.
async fn rewrite<M: Machine>(
    mut log: LogStore<M>,
    identity: wire::Identity,
    term: u64,
    last: Option<LogId>,
) -> io::Result<()> {
    let id = identity.node;
    log.save_vote(&Vote::new(term + 1, id)).await?;
    if let Some(last) = last {
        log.purge(last).await?;
    }
    let store = runtime::random().max(1);
    log.set_store_id(store).await?;
    log.set_store_ids(&StoreIds::from([(id, store)])).await?;
    log.set_identity(identity).await
}

fn write_marker(disk: &dyn Disk, mark: &Path) -> io::Result<()> {
    let file = disk.open(mark).map_err(|error| match error {
        OpenError::InUse => io::Error::from(io::ErrorKind::ResourceBusy),
        OpenError::Io(error) => error,
    })?;
    file.write(0, b"holdfast recovery 1\n")?;
    file.sync_data()
}

/// Fails if a recovery of the directory was interrupted.
pub(crate) fn check(disk: &dyn Disk, work_dir: &Path) -> Result<(), StartError> {
    let mark = work_dir.join(MARKER_FILE);
    match disk.has_content(&mark) {
        Ok(false) => Ok(()),
        Ok(true) => Err(StartError::RecoveryInterrupted { dir: work_dir.to_owned() }),
        Err(source) => Err(StartError::Io { path: mark, source }),
    }
}
