//! The status that a node reports for monitoring.

use std::time::Duration;

use resources::types::id::{LogIndex, MasterId, Term};

use crate::health::divergence::ComparisonStats;
use crate::health::quarantine::Divergence;
use crate::leadership::Leadership;

/// The status of a node. The fields are read one by one, not atomically.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// This node's id.
    pub id: MasterId,
    /// The newest known term.
    pub term: Term,
    /// The current leader, as this node sees it.
    pub leadership: Leadership,
    /// Last entry in its log; `None` while the log is empty.
    pub last_log: Option<LogIndex>,
    /// Last entry known to be committed.
    pub committed: Option<LogIndex>,
    /// Last applied entry.
    pub applied: Option<LogIndex>,
    /// The applied index and the digest chain at it, which is equal on all nodes at the same index.
    pub digest: (LogIndex, [u8; 32]),
    /// Last entry in its newest snapshot.
    pub snapshot: Option<LogIndex>,
    /// Last entry purged from the log.
    pub purged: Option<LogIndex>,
    /// The other members.
    pub peers: Vec<PeerStatus>,
    /// Median duration of recent group commits, each of which is one synced write.
    pub commit_p50: Option<Duration>,
    /// 99th percentile of the duration of recent group commits.
    pub commit_p99: Option<Duration>,
    /// Time since a quorum last acknowledged this node as leader; `None` unless it leads.
    pub last_quorum_ack: Option<Duration>,
    /// Upper bound on staleness: the time since a quorum acknowledged this leader, or since this
    /// follower's last message from a leader. `None` if there was neither.
    pub staleness: Option<Duration>,
    /// The cluster id, once known.
    pub cluster_id: Option<String>,
    /// The timing in effect.
    pub timing: Timing,
    /// Fast failover counters.
    pub failover: FailoverCounts,
    /// How long a log write has been blocked, once that counts as a stall.
    pub disk_stalled: Option<Duration>,
    /// Whether this process has caught up with a leader at some time.
    pub has_caught_up: bool,
    /// Snapshot chunks received since startup, and chunks skipped by resuming a transfer.
    pub snapshot_chunks: (u64, u64),
    /// Whether the disk is full. If so, this node leads only if no other can.
    pub is_disk_full: bool,
    /// The divergence from the majority, if one was detected. Until its state is rebuilt, this node
    /// serves no reads and neither leads nor votes.
    pub quarantine: Option<Divergence>,
    /// Progress of the state comparisons.
    pub comparisons: ComparisonStats,
    /// Number of times that a follower of this process had lost acknowledged entries.
    pub follower_losses: u64,
}

/// The timing in effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// Shortest election timeout. Failed elections raise it until the next commit.
    pub election_timeout: Duration,
    /// Duration of the first log write since the start.
    pub first_sync: Duration,
}

/// Counters of fast failover since startup (see `leadership/failover/`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FailoverCounts {
    /// Probes that found the leader's process dead.
    pub found_dead: u64,
    /// Probes that found it alive.
    pub found_alive: u64,
    /// Inconclusive probes.
    pub found_unknown: u64,
    /// Number of times that this node released its lease on a dead leader.
    pub leases_released: u64,
    /// Elections started without waiting for a timeout. Includes those that failed at the pre-vote
    /// and left the term unchanged.
    pub fast_elections: u64,
}

/// Another member, as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    /// The member's id.
    pub id: MasterId,
    /// Its peer address.
    pub address: String,
    /// The public address that it announced, if it has been in contact.
    pub advertise: Option<String>,
    /// Last entry known to be on its disk. Only the leader tracks this.
    pub matched: Option<LogIndex>,
}
