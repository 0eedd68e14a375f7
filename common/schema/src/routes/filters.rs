//! The query parameters that filter each list. The master refuses all others.

/// Filters by the labels of a reservation.
pub const LABEL: &str = "label";
/// Selects the agents that were marked gone instead of the others.
pub const GONE: &str = "gone";
/// Selects the volumes that have no usable copy on another agent.
pub const ONLY_COPY: &str = "only_copy";
/// Selects the operations of live drills, or all others.
pub const DRILL: &str = "drill";
/// The filters whose value is `true` or `false`.
pub const BOOLEAN: &[&str] =
    &["connected", "confirmed", "unavailable", "protected", "shared", GONE, ONLY_COPY, DRILL];

/// The filters of `/api/v1/agents`.
pub const AGENTS: &[&str] = &[
    "id",
    "hostname",
    "status",
    "connected",
    "presence",
    "activation",
    "version",
    "checkpoint_id",
    GONE,
];
/// The filters of `/api/v1/agents?gone=true`.
pub const GONE_AGENTS: &[&str] = &["id", "hostname", "checkpoint_id", GONE];
/// The filters of `/api/v1/reservations`.
pub const RESERVATIONS: &[&str] = &[
    "agent_id",
    "role",
    "principal",
    "framework_id",
    "type",
    "hostname",
    "agent_state",
    "confirmed",
    "reservation_id",
    LABEL,
];
/// The filters of `/api/v1/volumes`.
pub const VOLUMES: &[&str] = &[
    "agent_id",
    "role",
    "id",
    "creator",
    "framework_id",
    "hostname",
    "agent_state",
    "confirmed",
    "unavailable",
    "protected",
    "shared",
    "disk_type",
    "enforcement",
    "reservation_id",
    "volume",
    "uid",
    LABEL,
    ONLY_COPY,
];
/// The filters of `/api/v1/operations`.
pub const OPERATIONS: &[&str] = &[
    "agent_id",
    "state",
    "type",
    "principal",
    "framework_id",
    "transaction_id",
    "operation_id",
    DRILL,
];
/// The filters of `/api/v1/moves`.
pub const MOVES: &[&str] = &["move_id", "state", "role", "instance", "from", "to", "principal"];
/// The filters of `/api/v1/purges`.
pub const PURGES: &[&str] = &["purge_id", "scope", "state", "principal"];
/// The filters of `/api/v1/backups`.
pub const BACKUPS: &[&str] = &["backup_id", "service", "instance", "role"];
/// The filters of `/api/v1/backup-jobs`.
pub const BACKUP_JOBS: &[&str] = &["kind", "state", "service", "instance", "role", "agent_id"];
/// The filters of `/api/v1/backup-health`.
pub const BACKUP_HEALTH: &[&str] = &["service", "instance"];
