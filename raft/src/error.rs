//! Error types, grouped by how the caller reacts: abort startup, retry or give up, exit the
//! process.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use resources::types::id::MasterId;

/// A startup failure. Each variant displays as one line for the operator.
#[derive(Debug, Error)]
pub enum StartError {
    /// Another socket listens on the peer address.
    #[error("peer address {address} is already in use")]
    AddressInUse {
        /// The peer address.
        address: String,
    },
    /// The peer address cannot be bound for another reason.
    #[error("cannot listen on peer address {address}")]
    Listen {
        /// The peer address.
        address: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The data directory belongs to another node.
    #[error("{} belongs to master {owner}, not to master {id}", dir.display())]
    OtherNode {
        /// The data directory.
        dir: PathBuf,
        /// The node that wrote it.
        owner: MasterId,
        /// The node that was started.
        id: MasterId,
    },
    /// The target directory of a restore is not empty.
    #[error("{} already contains data: restore with --config to set it aside", dir.display())]
    AlreadyInitialised {
        /// The data directory.
        dir: PathBuf,
    },
    /// The directory was never used by a master.
    #[error("{} contains no master data", dir.display())]
    Empty {
        /// The directory.
        dir: PathBuf,
    },
    /// The master was removed from the cluster, so its directory cannot be recovered.
    #[error("master {id} was removed from its cluster, according to the log in {}", dir.display())]
    Removed {
        /// The data directory.
        dir: PathBuf,
        /// The master that owns the directory.
        id: MasterId,
    },
    /// This master was removed, its disk was wiped, or it runs elsewhere.
    #[error("{reason}. If that is a mistake, delete {} and start again", path.display())]
    MarkedRemoved {
        /// The reason recorded by that run.
        reason: String,
        /// The marker file.
        path: PathBuf,
    },
    /// A restore from a backup was interrupted, or still runs.
    #[error(
        "a restore of {} has not finished: run holdfast snapshot restore again or, if the cluster \
         has a leader, holdfast join",
        dir.display()
    )]
    RestoreInterrupted {
        /// The data directory.
        dir: PathBuf,
    },
    /// A recovery was interrupted.
    #[error("a recovery of {} was interrupted: run holdfast recover again", dir.display())]
    RecoveryInterrupted {
        /// The data directory.
        dir: PathBuf,
    },
    /// The initial members do not contain this node, or there are none for a new directory.
    #[error("master {id} is not among the initial members ({peers})")]
    NotAMember {
        /// The node that was started.
        id: MasterId,
        /// The members given in the configuration.
        peers: String,
    },
    /// The cluster knows this node with another data directory.
    #[error(transparent)]
    Wiped(#[from] Wiped),
    /// Another process uses the data directory.
    #[error("{} is in use by another process", path.display())]
    InUse {
        /// The locked file.
        path: PathBuf,
    },
    /// A file is corrupt or has an unsupported version.
    #[error("{} is corrupt: {reason}", path.display())]
    Corrupt {
        /// The affected file.
        path: PathBuf,
        /// Description of the problem.
        reason: String,
    },
    /// The configuration is invalid, or the initial Raft state or store ids could not be written.
    #[error("cannot initialize consensus: {reason}")]
    Config {
        /// Description of the problem.
        reason: String,
    },
    /// The disk failed.
    #[error("cannot use {}{}", path.display(), space_advice(path, source))]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

/// Returns whether a call has failed for lack of space.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns the cause and the remedy of a lack of space, or nothing for other errors.
fn space_advice(path: &Path, error: &io::Error) -> String {
    if !is_out_of_space(error) {
        return String::new();
    }
    let text = error.to_string();
    let cause = text.strip_prefix(&format!("{}: ", path.display())).unwrap_or(&text);
    format!(": {cause}; free space on its disk or enlarge the disk, then repeat the command")
}

/// The node's data directory is not the one that the cluster has on record. The node has lost votes
/// and entries that others rely on, so it must not participate under this id again.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "master {id} is known to master {reported_by} with another data directory: its disk was wiped \
     or replaced. Restore the old directory, or run `holdfast join` with a token from `holdfast \
     token create --for master --replaces {id}`. In a cluster that is not self-managed, start a \
     master with a new --id, an empty --work-dir, --join and --replaces {id}"
)]
pub struct Wiped {
    /// The node that was started.
    pub id: MasterId,
    /// The member that has another directory on record.
    pub reported_by: MasterId,
}

/// Damage that a running node has found in one of its files.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{} is corrupt: {reason}", path.display())]
#[non_exhaustive]
pub struct Damage {
    /// The file.
    pub path: PathBuf,
    /// Description of the problem.
    pub reason: String,
    /// Whether the damaged data has been replaced or purged since.
    pub is_repaired: bool,
}

/// Failure of a proposal, a linearizable read or a leadership transfer.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// This node is not the leader. Nothing was proposed.
    #[error("this master is not the leader")]
    NotLeader {
        /// The leader, if one is known.
        leader: Option<MasterId>,
    },
    /// No quorum is reachable. Nothing was proposed.
    #[error("no quorum of masters answers")]
    NoQuorum,
    /// This node is stopping or has stopped. Nothing was proposed.
    #[error("this master is stopping")]
    Stopped,
    /// The batch exceeds the size limit of a log entry. Nothing was proposed.
    #[error("batch of {bytes} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// Encoded size of the batch.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The command needs a feature level that the cluster does not have yet. Nothing was proposed.
    #[error("the command needs level {needs}, the cluster has {has}")]
    TooNew {
        /// The feature level that the command requires.
        needs: u32,
        /// The active level or, for a command that raises it, the highest level that all members
        /// support.
        has: u32,
    },
    /// A snapshot cannot be stored until the disk has space again.
    #[error("the disk of this master is full")]
    DiskFull,
    /// The entry may or may not be committed, now or later.
    #[error("the outcome is not known")]
    Unknown,
}

impl ProposeError {
    /// Returns whether it is certain that nothing was proposed.
    #[must_use]
    pub fn is_definite(&self) -> bool {
        match self {
            Self::NotLeader { .. }
            | Self::NoQuorum
            | Self::Stopped
            | Self::DiskFull
            | Self::TooLarge { .. }
            | Self::TooNew { .. } => true,
            Self::Unknown => false,
        }
    }

    /// Returns whether the same proposal is safe to retry and may succeed later or on another node.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::NotLeader { .. } | Self::NoQuorum | Self::Stopped | Self::DiskFull => true,
            Self::TooLarge { .. } | Self::TooNew { .. } | Self::Unknown => false,
        }
    }
}

/// Failure to store the cluster id.
#[derive(Debug, Error)]
pub enum ClusterIdError {
    /// The directory already has a different cluster id.
    #[error("this master belongs to cluster {stored}, not to {given}")]
    Other {
        /// The stored id.
        stored: String,
        /// The id that was to be stored.
        given: String,
    },
    /// The node is stopping, or its disk failed.
    #[error("the cluster id cannot be stored")]
    Io(#[source] io::Error),
}

/// An error after which the node cannot guarantee durability and the process must exit. A failed
/// fsync is never retried, because the kernel may have dropped the dirty pages.
#[derive(Debug, Error)]
pub enum FatalError {
    /// The log could not be written.
    #[error("the log cannot be written")]
    Log(#[source] io::Error),
    /// The snapshot could not be written or read back.
    #[error("the snapshot cannot be stored")]
    Snapshot(#[source] io::Error),
    /// A file has damage that this node cannot repair.
    #[error(transparent)]
    Damaged(Damage),
    /// A committed entry cannot be decoded or applied.
    #[error("entry {index} cannot be applied: {reason}")]
    Apply {
        /// Log index of the entry.
        index: u64,
        /// Description of the problem.
        reason: String,
    },
    /// Replicated data requires a newer build. Skipping it would make this replica diverge.
    #[error("{what} needs version ≥ {needs}, and this program supports {known}")]
    TooNew {
        /// Description of the data, such as `entry 17`.
        what: String,
        /// The required feature level or format version.
        needs: u32,
        /// The highest feature level or format version that this build supports.
        known: u32,
    },
    /// The cluster knows this node with another data directory.
    #[error(transparent)]
    Wiped(Wiped),
    /// The cluster has committed a membership without this node.
    #[error(
        "master {id} was removed from the cluster, as master {reported_by} reports. To use this \
         machine again, run `holdfast join` with a token from `holdfast token create --for \
         master`. In a cluster that is not self-managed, start a master with a new --id, an empty \
         --work-dir and --join"
    )]
    Removed {
        /// This node.
        id: MasterId,
        /// The member that reported the removal.
        reported_by: MasterId,
    },
    /// Another process serves as this member.
    #[error(
        "master {id} already runs at {address}, so this work directory is an outdated copy; to \
         move a master, stop it before you copy its directory"
    )]
    Duplicate {
        /// This node.
        id: MasterId,
        /// The peer address of the other process.
        address: String,
    },
    /// The leader's log lacks an entry that this node has committed.
    #[error(
        "master {leader} leads without entry {index}, which this master has committed, so most \
         masters have started on older copies of their disks than this one. Replace this master, \
         or recover the cluster from it; see \"Masters that went back in time\" in \
         docs/backups/restoring.md"
    )]
    Forked {
        /// The leader.
        leader: MasterId,
        /// Index of this node's last committed entry.
        index: u64,
    },
    /// The consensus core stopped unexpectedly.
    #[error("consensus stopped: {0}")]
    Consensus(String),
    /// An essential background task ended unexpectedly.
    #[error("the task '{0}' ended")]
    Task(&'static str),
}
