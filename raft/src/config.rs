//! Node configuration and the limits on queues, messages and snapshots.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use resources::types::id::MasterId;

/// Settings of a node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// This node's id, which must never be reused in the cluster. Must be a key of `peers` unless
    /// the node joins an existing cluster (see [`crate::Node::join`]).
    pub id: MasterId,
    /// The initial members and their peer addresses (`host:port`). A single entry forms a one-node
    /// cluster; several form a cluster once all have reached each other. After the work directory
    /// is initialised, the log defines the membership, and this only helps to find moved members.
    pub peers: BTreeMap<MasterId, String>,
    /// Address to bind for peers.
    pub listen: String,
    /// What lets the members find each other after a change of address.
    pub addresses: PeerAddresses,
    /// Directory that holds the log and the snapshot.
    pub work_dir: PathBuf,
    /// Public address, sent to peers so that they can redirect clients here.
    pub advertise: String,
    /// Interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// Shortest election timeout; the longest is twice it.
    pub election_timeout: Duration,
    /// Limits on queues, messages and snapshots.
    pub limits: Limits,
}

/// The peer addresses (`host:port`) that a configuration implies, beside [`NodeConfig::peers`].
#[derive(Debug, Clone, Default)]
pub struct PeerAddresses {
    /// The address at which others reach [`NodeConfig::listen`].
    pub own: Option<String>,
    /// Addresses at which members may be.
    pub seeds: Vec<String>,
}

impl NodeConfig {
    /// Default interval of heartbeats.
    pub const HEARTBEAT: Duration = Duration::from_millis(100);
    /// Default shortest election timeout.
    pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(300);

    /// Returns the longest election timeout. A leader that is silent for longer is presumed dead.
    #[must_use]
    pub fn election_timeout_max(&self) -> Duration {
        self.election_timeout * 2
    }

    /// Builds the openraft configuration.
    ///
    /// openraft's minimum election timeout is also its time for an election, so it must cover a
    /// round trip and an fsync: 350 ms with our defaults. Its maximum is the leader lease, which
    /// must expire before a leader is presumed dead. openraft's followers wait for the sum of both;
    /// `leadership/failover/` starts an election earlier, after 325 to 800 ms of silence.
    pub(crate) fn openraft_config(&self) -> Result<Config, openraft::ConfigError> {
        let beyond_heartbeat = self.heartbeat + Duration::from_millis(1);
        let timeout_min = (self.election_timeout * 7 / 6).max(beyond_heartbeat);
        Config {
            cluster_name: "holdfast".to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(timeout_min),
            election_timeout_max: millis(self.lease()),
            // On by default. A restarted leader would campaign at once, without a pre-vote, and
            // disturb the election of its successor.
            enable_leader_restore: Some(false),
            enable_pre_vote: Some(true),
            // Off by default. The leader would keep counting entries that a follower has lost and
            // never resend them (see `network/acknowledged.rs`).
            allow_log_reversion: Some(true),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.limits.snapshot_entries),
            max_in_snapshot_log_to_keep: self.limits.kept_entries,
            purge_batch_size: self.limits.kept_entries.clamp(1, 512),
            max_payload_entries: 512,
            install_snapshot_timeout: millis(self.limits.snapshot_transfer),
            ..Config::default()
        }
        .validate()
    }

    /// Returns the leader lease: how long a follower rejects votes after a leader's message.
    pub(crate) fn lease(&self) -> Duration {
        self.election_timeout * 11 / 6
    }
}

/// Resource limits. The defaults suit a state of a few hundred megabytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Entries after which a snapshot is built.
    pub snapshot_entries: u64,
    /// Bytes of entries after which a snapshot is built, regardless of their number. Once the node
    /// has built a snapshot since it started, the threshold rises to that snapshot's size if that
    /// is larger. A restart thus replays about as many bytes as it loads.
    pub snapshot_log_bytes: u64,
    /// Entries retained before the snapshot's index, so that a slightly lagging follower needs no
    /// snapshot. Must not be 0.
    pub kept_entries: u64,
    /// Minimum interval between two comparisons of the members' state digests.
    pub divergence_check_interval: Duration,
    /// Interval at which the snapshot and the applied entries are read to find damage.
    pub scrub_interval: Duration,
    /// Timeout of a snapshot transfer.
    pub snapshot_transfer: Duration,
    /// Maximum size of an encoded batch. Larger proposals are rejected.
    pub batch_bytes: usize,
    /// Bytes of entries in one message to a follower; one entry may exceed it.
    pub append_bytes: usize,
    /// Maximum size of a message between peers.
    pub message_bytes: usize,
    /// Bytes after which a group commit takes no further changes.
    pub commit_bytes: usize,
    /// Size of each of the journal's two segments; an oversized group grows its segment. A shorter
    /// segment is treated as truncated, so this cannot be raised for an existing directory.
    pub journal_bytes: usize,
    /// Bytes of the newest entries kept in memory; older ones are read from the disk.
    pub cache_bytes: usize,
    /// Size limit of the audit log in bytes; 0 disables it.
    pub audit_log_bytes: u64,
    /// Bytes queued for the log writer. Beyond this, appends wait without blocking a thread.
    pub queue_bytes: usize,
    /// Committed entries that may wait to be applied before a follower accepts no more. It must be
    /// well below the 1,024 commands of openraft's queue, which blocks the core when it is full.
    pub apply_backlog: u64,
    /// Time without progress after which a stage counts as stuck, even if it computes. A node
    /// whose `apply` or disk is stuck neither campaigns nor votes.
    pub apply_stall: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            snapshot_entries: 100_000,
            snapshot_log_bytes: 16 << 20,
            kept_entries: 10_000,
            divergence_check_interval: Duration::from_secs(10),
            scrub_interval: Duration::from_secs(600),
            snapshot_transfer: Duration::from_secs(600),
            batch_bytes: 8 << 20,
            append_bytes: 1 << 20,
            message_bytes: 32 << 20,
            commit_bytes: 4 << 20,
            journal_bytes: 4 << 20,
            cache_bytes: 4 << 20,
            audit_log_bytes: 0,
            queue_bytes: 64 << 20,
            apply_backlog: 64,
            apply_stall: Duration::from_secs(5),
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> NodeConfig {
        NodeConfig {
            id: MasterId(1),
            peers: BTreeMap::from([(MasterId(1), "127.0.0.1:6050".to_owned())]),
            listen: "127.0.0.1:6050".to_owned(),
            addresses: PeerAddresses::default(),
            work_dir: PathBuf::from("data"),
            advertise: "127.0.0.1:5050".to_owned(),
            heartbeat: NodeConfig::HEARTBEAT,
            election_timeout: NodeConfig::ELECTION_TIMEOUT,
            limits: Limits::default(),
        }
    }

    #[test]
    fn restarted_leader_never_resumes_its_term() {
        let raft_config = config().openraft_config().unwrap();
        assert_eq!(raft_config.enable_leader_restore, Some(false));
        assert_eq!(raft_config.enable_pre_vote, Some(true));
    }

    #[test]
    fn default_timeouts() {
        let raft_config = config().openraft_config().unwrap();
        assert_eq!(raft_config.heartbeat_interval, 100);
        assert!(raft_config.max_in_snapshot_log_to_keep > 0);
    }

    #[test]
    fn vote_deadline_exceeds_election_timeout_and_lease_expires_first() {
        for (heartbeat, election_timeout) in [(100, 300), (200, 1500), (20, 60), (100, 210)] {
            let ms = Duration::from_millis;
            let config = NodeConfig {
                heartbeat: ms(heartbeat),
                election_timeout: ms(election_timeout),
                ..config()
            };
            let raft_config = config.openraft_config().unwrap();
            assert!(raft_config.election_timeout_min > election_timeout);
            assert!(ms(raft_config.election_timeout_max) < config.election_timeout_max());
        }
    }
}
