//! Size and retention limits of the state. Changing one changes what `apply` does, so it needs a
//! new feature level.

use std::time::Duration;

use crate::values::{KeyLimits, KeyUsage};

/// Unconfirmed orders per agent. Further operations are rejected.
pub const PENDING_ORDERS_MAX: usize = 4_096;
/// Settled operations retained for queries. Pending operations are never evicted, and a transaction
/// is evicted with its last operation.
pub const SETTLED_OPERATIONS_MAX: usize = 100_000;
/// Operations per transaction.
pub const TRANSACTION_OPERATIONS_MAX: usize = 1_024;
/// Retention of a key in cluster time, unless the table is crowded.
pub const KEY_RETENTION: Duration = Duration::from_secs(3_600);
/// Retention of a key when the table is crowded.
pub const KEY_RETENTION_MIN: Duration = Duration::from_secs(300);
/// Limits of the key table. One principal can make 1,600 keyed calls a second indefinitely.
pub const KEYS: KeyLimits = KeyLimits {
    crowded: Some(KeyUsage { keys: 200_000, bytes: 128 << 20 }),
    principal: KeyUsage { keys: 500_000, bytes: 256 << 20 },
    cluster: KeyUsage { keys: 1_000_000, bytes: 512 << 20 },
};
/// Limits of the key table below `level::HARDENING`.
pub const KEYS_BEFORE_HARDENING: KeyLimits = KeyLimits {
    crowded: None,
    principal: KeyUsage { keys: 20_000, bytes: 32 << 20 },
    cluster: KeyUsage { keys: 200_000, bytes: 256 << 20 },
};
/// Keys that one command may expire, which bounds its latency.
pub const KEYS_EXPIRED_AT_ONCE_MAX: usize = 1_024;
/// Retained alarms.
pub const ALARMS_MAX: usize = 100;
/// Blocking operations, volumes or tasks that a rejection lists.
pub const BLOCKING_OBJECTS_MAX: usize = 16;
/// Objects in each list of an agent's differences. Recreating one takes up to two orders, and all
/// of them must fit among the agent's pending orders.
pub const DIVERGING_OBJECTS_MAX: usize = 2_000;
/// Encoded size at which a list of differences is truncated. Both lists must fit into one log
/// entry.
pub const DIVERGING_BYTES_MAX: u64 = 320 << 10;
/// Bytes of one encoded command, so that it fits a log entry and its record fits a snapshot chunk.
pub const COMMAND_BYTES_MAX: u64 = 768 << 10;
/// Bytes of the access control lists.
pub const ACL_BYTES_MAX: u64 = 512 << 10;
/// Denied requests and dry runs that one command records.
pub const EDGE_REQUESTS_MAX: usize = 256;
/// Refusals of one ACCEPT whose causes its response has.
pub const REFUSAL_CAUSES_MAX: usize = 64;
/// Completed tasks retained per framework.
pub const COMPLETED_TASKS_MAX: usize = 1_000;
/// Removed frameworks retained with their details. Older ids still cannot be reused.
pub const COMPLETED_FRAMEWORKS_MAX: usize = 50;
/// Unacknowledged operations with a framework-assigned id, per framework. None is evicted, so
/// further operations with an id are rejected.
pub const NAMED_OPERATIONS_MAX: usize = 10_000;
/// Gone agents whose resources are retained. Older ones stay gone but lose that list.
pub const GONE_AGENTS_REMEMBERED_MAX: u64 = 1_000;
/// Retained purges that have ended.
pub const ENDED_PURGES_MAX: usize = 100;
/// Lease and purge steps per command, which bounds its latency.
pub const RECLAIM_STEPS_MAX: usize = 256;

/// Retained membership changes.
pub const MEMBER_OPERATIONS_MAX: usize = 256;

/// Pending membership changes. A further one fails immediately.
pub const MEMBER_OPERATIONS_PENDING_MAX: usize = 8;
/// Maximum number of recorded losses of volumes. The oldest are dropped beyond it.
pub const LOSSES_MAX: usize = 65_536;
