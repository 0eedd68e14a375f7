//! The masters and changes of their membership.
//!
//! - `authorities.rs`: joining masters, and certificate authorities
//! - `clients.rs`: the settings that clients and timers keep current
//! - `drills.rs`: live drills
//! - `fitness.rs`: whether each master could lead
//! - `upgrade.rs`: the end of an upgrade

mod authorities;
mod clients;
mod drills;
mod fitness;
mod upgrade;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::authorities::*;
pub use self::clients::*;
pub use self::drills::*;
pub use self::fitness::*;
pub use self::upgrade::*;

/// One master's own status.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Server {
    /// The master's id.
    pub id: u64,
    /// Its role in the current term.
    pub role: RaftRole,
    /// The Raft term.
    pub term: u64,
    /// The leader, if this master knows one.
    pub leader: Option<Leader>,
    /// The members as this master knows them, available even without a leader.
    pub members: Vec<Member>,
    /// The index of its last log entry.
    pub last_log: u64,
    /// The last index known to be committed.
    pub committed: u64,
    /// The last index applied to its state.
    pub applied: u64,
    /// The digest of what it has applied.
    pub digest: Digest,
    /// Null until the cluster is formed.
    pub cluster_id: Option<String>,
    /// Its public address.
    pub advertise: String,
    /// How long the current disk write has been stalled, if it is.
    pub disk_stalled_seconds: Option<f64>,
    /// Whether the disk is full. Such a master leads only if no other can.
    pub disk_full: bool,
    /// The error of its last scheduled backup of the state, if that failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_error: Option<String>,
    /// The 99th percentile latency of the log writes of the last two minutes, if there were three.
    pub fsync_p99_seconds: Option<f64>,
    /// The current minimum election timeout. Failed elections raise it until the next commit.
    #[serde(default)]
    #[schema(required = true)]
    pub election_timeout_seconds: f64,
    /// This master's clock, in Unix seconds.
    pub time: f64,
    /// The detected divergence, while this master's state is being rebuilt.
    pub quarantine: Option<Quarantine>,
    /// The last index at which the leader compared the digests of all masters.
    pub compared: Option<u64>,
    /// The number of divergences detected since this process started.
    pub divergences: u64,
    /// The version of Holdfast.
    pub version: String,
    /// The active feature level. It rises when an upgrade is finished.
    pub level: u32,
    /// The highest feature level that this build supports.
    pub level_known: u32,
}

string_enum! {
    /// A master's role. One that knows no leader is a candidate.
    RaftRole {
        Leader = "leader",
        Follower = "follower",
        Candidate = "candidate",
    } else Follower
}

/// A state digest that differs from the majority's.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Quarantine {
    /// The log index of the comparison.
    pub index: u64,
    /// This master's digest.
    pub sha256: String,
    /// The majority's digest.
    pub majority_sha256: String,
}

/// The leading master.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Leader {
    /// Its id.
    pub id: u64,
    /// Its public address.
    pub advertise: String,
}

/// The hash of all batches and responses up to an index. It is equal on every master.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Digest {
    /// The last log index included.
    pub index: u64,
    /// The hash, in hexadecimal.
    pub sha256: String,
}

versioned! {
    mod released_servers {}

    /// The start of a leader's term, as one master saw it.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    pub struct Election {
        /// The Raft term.
        pub term: u64,
        /// The id of the elected master.
        pub leader: u64,
        /// Unix time at which this master learned of the leader, or else that of the election.
        pub time: f64,
        /// The time since its last contact with the previous leader. Null if it was not measured.
        pub gap_seconds: Option<f64>,
    } + {
        /// Null if the masters have not recorded the cause, as during an upgrade.
        pub cause: Option<ElectionCause>,
        /// The fault for which the previous leader gave way, such as `large_packets` or `unfit`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub stall: Option<String>,
    }
}

string_enum! {
    /// The reason why the previous term ended. `stop` is a graceful shutdown, and `membership` the
    /// leader's removal. `unplanned` includes a handover because of a fault.
    ElectionCause {
        First = "first",
        Transfer = "transfer",
        Stop = "stop",
        Membership = "membership",
        Drill = "drill",
        Unplanned = "unplanned",
        Unknown = "unknown",
    } else Unknown
}

/// A member of the Raft group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Member {
    /// The master's id.
    pub id: u64,
    /// Whether it votes.
    pub role: MemberRole,
    /// Whether it leads.
    pub leader: bool,
    /// The address for Raft traffic.
    pub peer: String,
    /// The member's public address, once known.
    pub advertise: Option<String>,
    /// Whether the member responded within the maximum election timeout. Only the leader knows.
    pub answering: Option<bool>,
    /// The last index known to be on the member's disk.
    pub matched: Option<u64>,
    /// The number of entries that it is behind.
    pub lag: Option<u64>,
    /// The round-trip time from the responding master, if measured recently.
    pub round_trip_seconds: Option<f64>,
}

string_enum! {
    /// A learner receives the log but does not vote.
    MemberRole {
        Voter = "voter",
        Learner = "learner",
    } else Learner
}

/// Names the member to promote or remove.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberId {
    /// The master's id.
    #[schema(minimum = 1)]
    pub id: u64,
}

/// Adds a running master as a learner.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddMember {
    /// The new master's id.
    #[schema(minimum = 1)]
    pub id: u64,
    /// Its `host:port` for Raft traffic.
    pub peer: String,
}

/// Replaces a member with a running master.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceMember {
    /// The id of the member to remove.
    #[schema(minimum = 1)]
    pub old: u64,
    /// The new master's id.
    #[schema(minimum = 1)]
    pub new: u64,
    /// The new master's `host:port` for Raft traffic.
    pub peer: String,
}

/// Hands leadership to another voter.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferLeader {
    /// The next leader. By default the current one chooses.
    #[schema(minimum = 1)]
    pub to: Option<u64>,
}
