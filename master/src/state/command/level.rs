//! Feature levels: what `apply` does and how bytes look, as a number. A command raises the level in
//! force once every master knows it, and nothing of a higher one is proposed or recorded before.

/// That of a new cluster, until its masters have met.
pub const FIRST: u32 = 1;
/// Replicated access control lists, and refused requests in the trail.
pub const SECURITY: u32 = 2;
/// Protected volumes, and the trash.
pub const SAFEGUARDS: u32 = 3;
/// The owner guard.
pub const OWNERS: u32 = 4;
/// Leases, purges, the record of which framework made what, and changes of members in the trail.
pub const TENURE: u32 = 5;
/// Changes of members as operations.
pub const MEMBERS: u32 = 6;
/// What rules replace and what refused requests were about, in the trail; events of safeguards.
pub const PARTICULARS: u32 = 7;
/// What commands about agents, safeguards, leases and frameworks have changed, in the trail.
pub const AMENDMENTS: u32 = 8;
/// Registrations that tell a large total by its quick digest.
pub const QUICK_DIGESTS: u32 = 9;
/// Safety fixes to `apply` after the first release:
///
/// - Resources stay in use until their agent confirms the end of their user, and a registration
///   records processes that the log does not know (`tasks/release.rs`).
/// - A crowded key table drops keys older than five minutes, and has higher limits (`keys.rs`).
/// - Removed frameworks with an issued id leave no tombstone (`frameworks/removal.rs`).
/// - An expired lease is marked, and an ACCEPT of its resources is void (`tenure/leases.rs`).
/// - Reservations on unreachable and unregistered agents count against quota (`quota.rs`).
/// - An agent that is ahead of the log is admitted as diverged, and the alarm about its differences
///   names only the first few (`reconcile.rs`).
/// - Agents are bound to principals (`agent_principal.rs`).
/// - The message of a refused task quotes at most 16 resources (`judge/launch.rs`).
pub const HARDENING: u32 = 10;
