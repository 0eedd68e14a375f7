//! The values that metrics are computed from: process, Raft status, leader counters and state
//! totals.

use std::time::Duration;

use raft::{ComparisonStats, FailoverCounts, Timing};
use resources::operation::Operation;
use resources::types::id::LogIndex;

use super::StateTotals;
use crate::leader::{Counts, MeasuredVolume};
use crate::services::status::ServiceCounts;

/// The resource names that have metrics.
pub(super) const RESOURCE_NAMES: [&str; 4] = ["cpus", "gpus", "mem", "disk"];
/// The operation names that Mesos uses in metrics.
pub(super) const OPERATIONS: [&str; 6] =
    ["reserve", "unreserve", "create", "destroy", "grow_volume", "shrink_volume"];

/// All inputs of the metrics.
#[derive(Debug, Clone, Default)]
pub(crate) struct MetricInputs {
    pub(crate) id: u64,
    pub(crate) uptime: Duration,
    pub(crate) is_leader: bool,
    pub(crate) has_leader: bool,
    /// Number of agents with a session. `agents_active` counts those that are not deactivated.
    pub(crate) agents_connected: usize,
    pub(crate) agents_active: usize,
    pub(crate) raft: RaftStats,
    /// Counters of this process's activity as leader.
    pub(crate) counts: Counts,
    /// Services and instances by state. Empty on a follower.
    pub(crate) services: ServiceCounts,
    /// State totals. Empty on a follower, apart from the alarm count.
    pub(crate) state: StateTotals,
    /// The fullest volumes. Empty on a follower.
    pub(crate) volumes: Vec<MeasuredVolume>,
    /// This master's scheduled backups, if it has `--snapshot-dir`.
    pub(crate) snapshots: Option<SnapshotReport>,
    /// The state of the backups of instances. Empty on a follower.
    pub(crate) backups: Vec<schema::BackupHealth>,
    pub(crate) fitness: schema::Fitness,
    /// This master's certificates.
    pub(crate) certificates: Vec<schema::Certificate>,
    /// The faults of agents and services. Empty on a follower.
    pub(crate) diagnostics: schema::Diagnostics,
    /// The agent and path of each disk that hangs. Empty on a follower.
    pub(crate) hung_disks: Vec<(String, String)>,
    pub(crate) failed_disks: Vec<(String, String)>,
}

/// The Raft status of this master.
#[derive(Debug, Clone, Default)]
pub(crate) struct RaftStats {
    pub(crate) term: u64,
    pub(crate) last_log: u64,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) snapshot: u64,
    pub(crate) purged: u64,
    pub(crate) masters: usize,
    pub(crate) commit_p50: Option<Duration>,
    pub(crate) commit_p99: Option<Duration>,
    /// The durations of recent log writes, oldest first.
    pub(crate) commit_times: Vec<Duration>,
    pub(crate) snapshot_bytes: u64,
    /// Time since a quorum last acknowledged this leader; `None` on a follower.
    pub(crate) last_quorum_ack: Option<Duration>,
    pub(crate) timing: Option<Timing>,
    pub(crate) failover: FailoverCounts,
    pub(crate) is_quarantined: bool,
    pub(crate) damaged_files: u64,
    pub(crate) is_disk_full: bool,
    /// Duration of the current disk stall, if any.
    pub(crate) disk_stalled: Option<Duration>,
    pub(crate) stalls: Vec<raft::Stall>,
    pub(crate) resignations: Vec<(raft::Stage, u64)>,
    pub(crate) comparisons: ComparisonStats,
    pub(crate) follower_losses: u64,
}

impl RaftStats {
    pub(crate) fn from_status(status: &raft::Status) -> Self {
        let raw = |index: Option<LogIndex>| index.map_or(0, |index| index.0);
        Self {
            term: status.term.0,
            last_log: raw(status.last_log),
            committed: raw(status.committed),
            applied: raw(status.applied),
            snapshot: raw(status.snapshot),
            purged: raw(status.purged),
            masters: status.peers.len() + 1,
            commit_p50: status.commit_p50,
            commit_p99: status.commit_p99,
            last_quorum_ack: status.last_quorum_ack,
            timing: Some(status.timing),
            failover: status.failover,
            is_disk_full: status.is_disk_full,
            disk_stalled: status.disk_stalled,
            is_quarantined: status.quarantine.is_some(),
            comparisons: status.comparisons,
            follower_losses: status.follower_losses,
            ..Self::default()
        }
    }
}

/// Returns an operation's name in metrics, or `None` for a launch, which is counted as tasks.
pub(super) fn kind(operation: &Operation) -> Option<&'static str> {
    match operation {
        Operation::Reserve { .. } => Some(OPERATIONS[0]),
        Operation::Unreserve { .. } => Some(OPERATIONS[1]),
        Operation::Create { .. } => Some(OPERATIONS[2]),
        Operation::Destroy { .. } => Some(OPERATIONS[3]),
        Operation::Grow { .. } => Some(OPERATIONS[4]),
        Operation::Shrink { .. } => Some(OPERATIONS[5]),
        Operation::Launch(_) => None,
    }
}

/// The outcome of this master's scheduled backups.
#[derive(Debug, Clone, Default)]
pub(crate) struct SnapshotReport {
    /// The Unix time of the newest backup, or 0.
    pub(crate) saved_at: u64,
    /// The error of the last attempt, if it failed.
    pub(crate) error: Option<String>,
    /// The cluster that had this host's keys before the current one was formed.
    pub(crate) earlier_cluster: Option<String>,
}
