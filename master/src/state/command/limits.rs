//! Named limits of the state, and for how long it remembers. Raising or lowering one changes what
//! `apply` does, so that it is keyed on the level of the state.

use std::time::Duration;

use crate::state::operations::idempotency::{KeyLimits, KeyUsage};

/// Unconfirmed orders per agent; beyond it operations are refused.
pub const PENDING_ORDERS_MAX: usize = 4_096;
/// Ended operations that are kept for those who ask. A pending one is never forgotten, and
/// a transaction only with the last of its operations.
pub const SETTLED_OPERATIONS_MAX: usize = 100_000;
/// Operations of one transaction.
pub const TRANSACTION_OPERATIONS_MAX: usize = 1_024;
/// Bytes of an idempotency key.
pub const KEY_BYTES_MAX: usize = 128;
/// How long a key is kept, in cluster time, unless the table is crowded.
pub const KEY_RETENTION: Duration = Duration::from_secs(3_600);
/// How long a key is kept however crowded the table is.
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
/// Keys that one command forgets at most, so that no command is slow.
pub const KEYS_EXPIRED_AT_ONCE_MAX: usize = 1_024;
/// Alarms that are kept.
pub const ALARMS_MAX: usize = 100;
/// Operations, and volumes, that a refusal names as standing in the way.
pub const BLOCKING_OBJECTS_MAX: usize = 16;
/// Objects in each list of an agent's differences. Recreating one takes up to two orders, and all
/// of them must fit among the agent's pending orders.
pub const DIVERGING_OBJECTS_MAX: usize = 2_000;
/// Encoded size at which such a list ends. Both lists must fit into one log entry.
pub const DIVERGING_BYTES_MAX: u64 = 320 << 10;
/// Bytes of one encoded command, so that it fits an entry and its record a snapshot chunk.
pub const COMMAND_BYTES_MAX: u64 = 768 << 10;
/// Bytes of the access control lists.
pub const ACL_BYTES_MAX: u64 = 512 << 10;
/// Refused and dry requests that one command records.
pub const EDGE_REQUESTS_MAX: usize = 256;
/// Tasks of one framework that ended and are acknowledged: the last ones are kept for those who
/// look (spec §4.5).
pub const COMPLETED_TASKS_MAX: usize = 1_000;
/// Removed frameworks that are kept as they ended (spec §4.2). That they were is kept for ever.
pub const COMPLETED_FRAMEWORKS_MAX: usize = 50;
/// Operations of one framework which bear its own name and whose end it has not acknowledged.
/// None is forgotten before: beyond it, operations with a name are refused.
pub const NAMED_OPERATIONS_MAX: usize = 10_000;
/// Agents that are gone of which what they held is kept for those who look: the last ones. That
/// they are gone is kept for ever.
pub const GONE_AGENTS_REMEMBERED_MAX: u64 = 1_000;
/// Purges that have ended and are kept for those who look.
pub const ENDED_PURGES_MAX: usize = 100;
/// What one command does for the leases and purges of an agent at most, so that none is slow.
pub const RECLAIM_STEPS_MAX: usize = 256;

/// Changes of the members that are on record.
pub const MEMBER_OPERATIONS_MAX: usize = 256;

/// Of them, those that have not ended; a further one fails at once.
pub const MEMBER_OPERATIONS_PENDING_MAX: usize = 8;
