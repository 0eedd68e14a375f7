//! Feature levels, which version the behaviour of `apply` and the stored formats for rolling
//! upgrades. An operator raises the active level once all masters support it. Until then nothing
//! from the higher level is proposed or stored.

/// The level of a new cluster, until its masters have exchanged their supported levels.
pub const FIRST: u32 = 1;
/// Replicated access control lists, and denied requests in the audit log.
pub const SECURITY: u32 = 2;
/// Protected volumes, and the trash.
pub const SAFEGUARDS: u32 = 3;
/// The role guard.
pub const OWNER_GUARD: u32 = 4;
/// Leases, purges, framework ownership of resources, and membership changes in the audit log.
pub const OWNERSHIP: u32 = 5;
/// Membership changes as operations.
pub const MEMBERS: u32 = 6;
/// Audit diffs of rules, subjects of denied requests, and safeguard events.
pub const AUDIT_DETAILS: u32 = 7;
/// Audit diffs of commands on agents, safeguards, leases and frameworks.
pub const AUDIT_DIFFS: u32 = 8;
/// Quick digests of large totals in registrations.
pub const QUICK_DIGESTS: u32 = 9;
/// Safety fixes to `apply`:
///
/// - Resources stay in use until their agent confirms that their user has ended, and a registration
///   records processes that the log does not know (`frameworks/tasks/release.rs`).
/// - A crowded key table drops keys older than five minutes, and has higher limits
///   (`operations/idempotency.rs`).
/// - Removed frameworks with an issued id leave no tombstone (`frameworks/removal.rs`).
/// - An expired lease is marked, and an ACCEPT of its resources is void
///   (`reservations/ownership/leases.rs`).
/// - Reservations on unreachable and unregistered agents count against quota (`cluster/quota.rs`).
/// - An agent that is ahead of the log is admitted as diverged, and the alarm about its differences
///   names only the first few (`agents/reconcile/`).
/// - Agents are bound to principals (`agents/principal.rs`).
/// - The message of a rejected task quotes at most 16 resources
///   (`frameworks/apply_accept/launch.rs`).
pub const HARDENING: u32 = 10;
/// Services, and ACL actions that earlier masters reject.
pub const SERVICES: u32 = 11;
/// Moves of volumes between agents.
pub const MOVES: u32 = 12;
/// Agents that bring their id, reservations and volumes from Mesos.
pub const MESOS_IMPORT: u32 = 13;
/// Fault domains of agents.
pub const DOMAINS: u32 = MESOS_IMPORT;
/// The disruption budget of services, and drains that move volumes.
pub const DISRUPTION_BUDGET: u32 = 14;
/// The keys of a service for clustered databases and backups, and its history.
pub const DATABASE_KEYS: u32 = DISRUPTION_BUDGET;
/// Edits that apply only to the definition that they are based on.
pub const GUARDED_EDITS: u32 = DISRUPTION_BUDGET;
/// Readiness, ordered starts with their reasons, and stopped instances.
pub const LIFE_CYCLE: u32 = DISRUPTION_BUDGET;
/// Instances that their agent restarts while it has no leader.
pub const RESTARTS_IN_PLACE: u32 = DISRUPTION_BUDGET;
/// Moves keep port numbers and obey a volume's choice of disk, and new services get hostnames.
pub const STABLE_ADDRESSES: u32 = DISRUPTION_BUDGET;
/// The lease of a live drill.
pub const LIVE_DRILLS: u32 = DISRUPTION_BUDGET;
/// The events of services, and the restart counts of their instances.
pub const SERVICE_EVENTS: u32 = DISRUPTION_BUDGET;
/// Tokens with which hosts join as agents.
pub const JOIN_TOKENS: u32 = DISRUPTION_BUDGET;
/// Principals that are created at run time.
pub const PRINCIPALS: u32 = DISRUPTION_BUDGET;
/// Jobs that write and read backups.
pub const BACKUP_JOBS: u32 = DISRUPTION_BUDGET;
/// A service's volumes grow for any principal that applies it.
pub const GROWTH_BY_ANY_MANAGER: u32 = DISRUPTION_BUDGET;

/// Holds on deletions and starts after a restore or recovery of the masters.
pub const RESTORE_HOLDS: u32 = DISRUPTION_BUDGET;
/// Codes and values instead of sentences, in responses and in the state.
pub const MESSAGE_CODES: u32 = DISRUPTION_BUDGET;
/// Secrets, and the ACL actions that have a fallback.
pub const SECRETS: u32 = DISRUPTION_BUDGET;
/// A backup keeps its own time if an earlier one is dated later.
pub const BACKUP_TIMES: u32 = 15;
/// Stamped copies of volumes, and one job that replaces them.
pub const COPY_STATES: u32 = BACKUP_TIMES;
/// A task that has been ready needs the disruption budget also while its checks fail.
pub const LOST_READINESS: u32 = BACKUP_TIMES;
/// The keys `min_ready`, `primary`, `members`, `scratch` and `hosts`, and per-instance secrets.
pub const MEMBER_KEYS: u32 = BACKUP_TIMES;
/// Probes, proofs and origins of backups, `HOLDFAST_DATA`, and the key `replicated`.
pub const BACKUP_PROOFS: u32 = BACKUP_TIMES;
/// The records of teams, their quota, and principals with several roles.
pub const TEAMS: u32 = BACKUP_TIMES;
/// The failed disks of agents, on which nothing is offered or placed.
pub const FAILED_DISKS: u32 = 16;
/// Members that count until they have left, rounds of backups, and replaced volumes that are kept
/// until their successor has been ready.
pub const ONE_VIEW: u32 = FAILED_DISKS;
/// Statuses that masters generate, for the tasks of all frameworks:
///
/// - They keep the results of checks and the container while an agent is unreachable, and after it
///   has returned (`agents/presence/tasks.rs`).
/// - A task that is removed while it may run is TASK_UNREACHABLE to its framework, which gets a
///   terminal state once the agent has confirmed the end (`frameworks/tasks/unrecorded.rs`).
/// - A task that is removed before its final status has arrived gets the terminal state that its
///   agent reported (`frameworks/tasks/lifecycle.rs`).
/// - A registration ends the tasks that it reports as ended, and restored masters do not claim that
///   a task never ran (`agents/reconcile/running.rs`).
pub const TASK_STATUSES: u32 = FAILED_DISKS;
/// Moves of whole reservations, and growth within the reservation of another principal.
pub const WHOLE_RESERVATIONS: u32 = FAILED_DISKS;
/// A protected volume that a move has left in the trash is protected again once it is restored.
pub const TRASHED_PROTECTION: u32 = FAILED_DISKS;
/// Idempotency keys are stored with their `KeyDetails`.
pub const KEY_DETAILS: u32 = FAILED_DISKS;
/// The response to an ACCEPT lists the operations and tasks that were refused.
pub const REFUSALS: u32 = FAILED_DISKS;
/// The desired state of volumes and reservations.
pub const DESIRED_STATE: u32 = FAILED_DISKS;
/// The results and the schedule of live drills, and the causes of elections.
pub const DRILL_RESULTS: u32 = FAILED_DISKS;
/// Principals that may only run live drills.
pub const DRILL_PRINCIPALS: u32 = FAILED_DISKS;
/// Tokens for masters, records of the agents from `init`, rotations of the certificate authorities,
/// shared settings, and the principals of frameworks.
pub const SELF_MANAGEMENT: u32 = 17;
/// Masters that support this level leave the rise to `holdfast upgrade finish`.
pub const MANUAL_FINISH: u32 = SELF_MANAGEMENT;
/// An agent that is down for maintenance confirms the end of its tasks.
pub const ENDS_IN_MAINTENANCE: u32 = SELF_MANAGEMENT;
/// After a restore, event cursors end with a fingerprint, which earlier masters cannot parse.
pub const CURSOR_FINGERPRINTS: u32 = SELF_MANAGEMENT;
/// An agent that is ahead of the log opens a restore, and alarms have a time.
pub const ROLLBACKS: u32 = SELF_MANAGEMENT;
/// The shortfall of an agent. Pending orders that its smaller machine cannot hold fail.
pub const HARDWARE_CHANGES: u32 = SELF_MANAGEMENT;
/// Giving up a lost copy of a volume gives its older copies more time in the trash.
pub const LAST_COPIES: u32 = SELF_MANAGEMENT;
/// An absent agent has the start of its silence, a planned absence restarts its timeout, and its
/// deadline can be advanced.
pub const ABSENCES: u32 = SELF_MANAGEMENT;
/// A restore keeps the placement on an agent where its instance has only kept volumes.
pub const SPREAD_OF_RESTORES: u32 = SELF_MANAGEMENT;
/// A gone agent keeps enough of its record that an operator can adopt it again.
pub const ADOPTION: u32 = SELF_MANAGEMENT;
/// Attributes match as they were typed. A drain takes a target, keeps declared placements, and
/// leaves unavailable volumes behind.
pub const AGENT_CHOICE: u32 = SELF_MANAGEMENT;
/// A desired state keeps its placements, and can reserve for another principal.
pub const PLACEMENTS: u32 = SELF_MANAGEMENT;
/// A declared volume can wait for an import.
pub const IMPORTS: u32 = SELF_MANAGEMENT;
/// An instance uses an existing volume that has its id.
pub const BORROWED_VOLUMES: u32 = SELF_MANAGEMENT;
/// Restored masters believe an agent that calls their current copy incomplete.
pub const REFILLED_COPIES: u32 = SELF_MANAGEMENT;
/// The records and principals of `holdfast heal`.
pub const HEALING: u32 = SELF_MANAGEMENT;
/// The records of volumes (`reservations/volumes/`):
///
/// - A volume has a uid, its loss is recorded, and each change of a copy's state has an event.
/// - The trash keeps a last copy in `apply` too, and a move back takes only the moved volumes.
/// - A confirmed CREATE or DESTROY ends the unavailability of that name.
/// - `--keep recovered` gives up the copy of one agent.
/// - A service that is applied during its deletion takes back the volumes of replaced instances.
pub const VOLUME_RECORDS: u32 = 18;
/// The reports of timers, and the announcement of new addresses.
pub const CLIENT_RECORDS: u32 = VOLUME_RECORDS;
/// The record of healing lists the recent power cycles.
pub const CYCLE_COUNTS: u32 = VOLUME_RECORDS;
/// The principals of the credentials files get their secrets from the cluster.
pub const ROTATED_SECRETS: u32 = VOLUME_RECORDS;
/// Masters record that those of another incarnation have the agents (`agents/rivals.rs`).
pub const RIVAL_STATUS: u32 = VOLUME_RECORDS;
/// Moves and restores rank disks by the reports in their commands, and a restore takes the smallest
/// MOUNT disk of all agents (`placement/disks.rs`). A declared volume whose CREATE fails leaves no
/// reservation (`desired/failures.rs`).
pub const REAL_DISKS: u32 = VOLUME_RECORDS;
/// An instance that its host has stopped, as at a shutdown, has not failed.
pub const HOST_SHUTDOWNS: u32 = VOLUME_RECORDS;
/// Restored masters compare a borrowed volume with one that its instance has got since the backup.
pub const BORROWED_COPIES: u32 = VOLUME_RECORDS;
/// A drain that moves volumes starts only on an agent whose disk matches the log.
pub const DRAINS_IN_SYNC: u32 = VOLUME_RECORDS;
/// Among the copies in doubt, one that the stamps prove to be outdated ranks after the others.
pub const SUPERSEDED_RANK: u32 = VOLUME_RECORDS;
/// The source of a move stamps its copy, which restored masters then do not take for current.
pub const MOVED_AWAY: u32 = VOLUME_RECORDS;
/// A copy that was in doubt when its agent was marked gone returns to the trash after an adoption.
pub const GONE_IN_DOUBT: u32 = VOLUME_RECORDS;
/// After a rollback, a task on record does not make the copy on an absent agent the likely one.
pub const OUTDATED_USES: u32 = VOLUME_RECORDS;
/// An instance is not placed while an agent that claims to be ahead may have resources of it.
pub const CLAIMED_INSTANCES: u32 = VOLUME_RECORDS;
/// A service that is created again does not reuse the id of a volume that it had borrowed.
pub const ENDED_LOANS: u32 = VOLUME_RECORDS;
