//! Creates a master's work directory from a backup, after the loss of all masters or to roll back.
//! Every master of the new cluster is restored from the same file with the same members. They then
//! elect a leader as after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use openraft::storage::RaftLogStorage;
use proto::holdfast::raft as wire;
use resources::types::id::MasterId;

use crate::adapter::env::Environment;
use crate::adapter::runtime;
use crate::adapter::types::{Membership, Peer, StoredMembership, Vote};
use crate::config::Limits;
use crate::error::StartError;
use crate::hash::{Checksum, Sha256};
use crate::lifecycle::bootstrap::Files;
use crate::log::rows::IDENTITY_VERSION;
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::offline::directory::WorkDir;
use crate::snapshot::archive::Archive;
use crate::snapshot::store::{AppliedPosition, SnapshotStore};

/// The target of a restore.
#[derive(Debug, Clone)]
pub struct RestoreTarget {
    /// The master that will own the directory.
    pub id: MasterId,
    /// All masters of the new cluster, including this one, with their peer addresses.
    pub peers: BTreeMap<MasterId, String>,
    /// A directory without a master's data. It may be missing.
    pub work_dir: PathBuf,
    /// The cluster id to store, if any.
    pub cluster_id: Option<String>,
}

/// Writes a master's files. Until that is done, no master starts on the directory.
///
/// # Errors
/// See [`StartError`].
pub async fn restore<M: Machine>(
    archive: &Archive,
    target: RestoreTarget,
) -> Result<(), StartError> {
    if !target.peers.contains_key(&target.id) {
        let peers: Vec<String> = target.peers.iter().map(|(id, at)| format!("{id}={at}")).collect();
        return Err(StartError::NotAMember { id: target.id, peers: peers.join(",") });
    }
    let dir = target.work_dir.clone();
    if WorkDir(&dir).has_data()? {
        return Err(StartError::AlreadyInitialised { dir });
    }
    WorkDir(&dir).set_aside()?;
    write::<M>(archive, target).await?;
    WorkDir(&dir).unblock()
}

async fn write<M: Machine>(archive: &Archive, target: RestoreTarget) -> Result<(), StartError> {
    let environment = Environment::os();
    let RestoreTarget { id, peers, work_dir, cluster_id } = target;
    let files = Files::in_dir(&work_dir);
    files.prepare(&environment, &work_dir)?;
    let position = AppliedPosition {
        membership: membership(archive, &peers)?,
        ..archive.head.position.clone()
    };
    let last = position.last;
    let io = |path: &Path| {
        let path = path.to_owned();
        move |source: io::Error| StartError::Io { path, source }
    };
    let snapshots = SnapshotStore::open(&environment, &files.snapshot)?;
    snapshots
        .replace(position, archive.chunks.iter().cloned())
        .and_then(|_| snapshots.close())
        .map_err(io(&files.snapshot))?;
    let mut log = LogStore::<M>::open(&environment, &files.log, &Limits::default())?;
    let written = async {
        if let Some(last) = last {
            // Record a vote in the last entry's term, so that the next election starts a new term.
            let term = last.committed_leader_id().term;
            log.save_vote(&Vote::new(term, id.0)).await?;
            log.purge(last).await?;
        }
        log.set_store_id(runtime::random().max(1)).await?;
        let member = |(id, address): (&MasterId, &String)| wire::Member {
            node: id.0,
            address: address.clone(),
            store: 0,
        };
        let identity = wire::Identity {
            version: IDENTITY_VERSION,
            node: id.0,
            peers: peers.iter().map(member).collect(),
            cluster_id: cluster_id.unwrap_or_default(),
            lineage: lineage(archive, &peers),
            first_address: String::new(),
        };
        log.set_identity(identity).await
    };
    let written = written.await;
    let closed = log.close().await;
    written.and(closed).map_err(io(&files.log))
}

/// Derives a new lineage that is equal on all masters restored together. Masters that were not
/// restored are rejected if they return.
fn lineage(archive: &Archive, peers: &BTreeMap<MasterId, String>) -> u64 {
    let mut hash = Sha256::default();
    hash.update(archive.head.checksum);
    for (id, address) in peers {
        hash.update(format!("{id}={address}\n"));
    }
    let hash: Checksum = hash.finalize();
    let (number, _) = hash.split_first_chunk().expect("a hash is longer than a number");
    u64::from_be_bytes(*number).max(1)
}

/// Returns a membership with all given masters as voters, at the backup's position.
fn membership(
    archive: &Archive,
    peers: &BTreeMap<MasterId, String>,
) -> Result<StoredMembership, StartError> {
    let voters: BTreeSet<u64> = peers.keys().map(|id| id.0).collect();
    let peer =
        |(id, address): (&MasterId, &String)| (id.0, Peer { addr: address.clone(), store: 0 });
    let nodes: BTreeMap<u64, Peer> = peers.iter().map(peer).collect();
    let membership = Membership::new(vec![voters], nodes)
        .map_err(|error| StartError::Config { reason: error.to_string() })?;
    Ok(StoredMembership::new(archive.head.position.last, membership))
}
