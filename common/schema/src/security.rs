//! Access control lists, principals and the audit log.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// Access control lists in Mesos' JSON format. Each key other than `permissive` is an action, such
/// as `reserve_resources`. Each of its rules has `principals` and the action's objects, such as
/// `roles`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Acls {
    /// The result if no rule matches. The default is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub permissive: Option<bool>,
    /// The rules of each action. The first match decides.
    #[serde(flatten)]
    pub rules: BTreeMap<String, Vec<BTreeMap<String, AclEntities>>>,
}

/// The principals or objects of a rule: either `type` or `values`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AclEntities {
    /// A wildcard.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub kind: Option<AclEntitiesType>,
    /// The names that match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub values: Option<Vec<String>>,
}

string_enum! {
    /// `ANY` matches everything and allows it, and `NONE` matches everything and denies it. `SOME`
    /// goes with `values`.
    AclEntitiesType {
        Any = "ANY",
        None = "NONE",
        Some = "SOME",
    }
}

/// The ACLs in force.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ActiveAcls {
    /// Their origin.
    pub source: AclSource,
    /// The document as it was given, including the keys that Holdfast ignores.
    #[schema(value_type = Option<Acls>)]
    pub acls: Option<Value>,
}

string_enum! {
    /// ACLs come from the replicated state or from the master's flags. With `none`, everything is
    /// allowed.
    AclSource {
        Cluster = "cluster",
        Flags = "flags",
        None = "none",
    }
}

/// The result of a permission check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Permission {
    /// Whether the ACLs allow the action.
    pub allowed: bool,
}

/// One audited request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AuditRecord {
    /// The log index.
    pub index: u64,
    /// The command's position in that log entry.
    pub slot: usize,
    /// Unix time in seconds.
    pub time: f64,
    /// The caller.
    pub principal: Option<String>,
    /// The caller's address.
    pub source: String,
    /// The name of the call.
    pub call: String,
    /// The agent concerned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent_id: Option<String>,
    /// The operations of the call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operation_ids: Vec<String>,
    /// The resources consumed, or the settings replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<String>,
    /// The resources produced, or the new settings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// The kind of result.
    pub outcome: AuditOutcome,
    /// The result, or the details of the request.
    pub detail: String,
    /// The number of identical requests merged into this record.
    pub times: u32,
}

string_enum! {
    /// `tried` marks a dry run, and `begun` a call that is recorded before its result is known.
    AuditOutcome {
        Accepted = "accepted",
        Refused = "refused",
        Tried = "tried",
        Begun = "begun",
    } else Begun
}

/// A part of the audit log whose digest chain is intact.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VerifiedRange {
    /// The first log index.
    pub first: u64,
    /// The last log index.
    pub last: u64,
    /// The digest at `last`.
    pub sha256: String,
}

string_enum! {
    /// The rights of a principal. `acls` marks one from the credentials file that is not an
    /// administrator.
    PrincipalAccess {
        Admin = "admin",
        Team = "team",
        ReadOnly = "read-only",
        Acls = "acls",
    } else Acls
}

string_enum! {
    /// `file` marks a principal from the credentials file. After a restore of the masters, a
    /// principal is `suspended` until that is finished, and `revoked` if an agent knows that its
    /// secret was revoked.
    PrincipalState {
        Active = "active",
        File = "file",
        Suspended = "suspended",
        Revoked = "revoked",
    } else File
}

versioned! {
    mod released_principals {}

    /// A principal, without its secret.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    pub struct PrincipalStatus {
        /// Its name.
        pub name: String,
        /// Its rights.
        pub access: PrincipalAccess,
        /// The role of a team, or several with commas between them.
        pub role: Option<String>,
        /// Whether its secret is accepted.
        pub state: PrincipalState,
        /// The Unix time at which its secret last changed.
        pub updated_at: Option<f64>,
        /// The services that it owns.
        pub services: Vec<String>,
    } + {
        /// Whether it may only run live drills. Its `access` is then `team`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub drill: bool,
        /// Whether it may only run `holdfast heal`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub heal: bool,
        /// The rights of a framework's principal. Its `access` is then `acls`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub framework: Option<FrameworkRights>,
    }

    /// A new principal, with one of `role`, `admin` and `drill`. The client generates the secret,
    /// so that a retry cannot lose it.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct CreatePrincipal {
        /// Its name.
        pub name: String,
        /// The role of a team, or several with commas between them.
        pub role: Option<String>,
        /// Whether it may only view that role.
        #[serde(default)]
        pub read_only: bool,
        /// Whether it may do everything.
        #[serde(default)]
        pub admin: bool,
        /// The SHA-256, in hexadecimal, of a secret with at least 128 random bits.
        pub secret_sha256: String,
    } + {
        /// Whether it may only run live drills.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub drill: bool,
        /// Whether it may only run `holdfast heal`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub heal: bool,
    }
}

/// The rights of a framework's principal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct FrameworkRights {
    /// The roles in which it may subscribe, reserve and create volumes.
    pub roles: Vec<String>,
    /// The Unix users as which it may run tasks.
    pub users: Vec<String>,
    /// Whether a driver of libmesos can authenticate with its secret.
    pub libmesos: bool,
}

/// A change to a framework's principal. With `roles`, `users` and `secret` it is created. Without
/// `secret` its rights change, and with only `secret` that is replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
#[serde(deny_unknown_fields)]
pub struct SetFrameworkPrincipal {
    /// All its roles.
    pub roles: Option<Vec<String>>,
    /// All its Unix users.
    pub users: Option<Vec<String>>,
    /// From 22 to 256 characters, with at least 128 random bits.
    pub secret: Option<String>,
    /// Whether the masters keep `secret` encrypted for libmesos, and not only its digest.
    #[serde(default)]
    pub libmesos: bool,
}

/// The new secret of a principal.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RotatePrincipal {
    /// The SHA-256, in hexadecimal, of a secret with at least 128 random bits.
    pub secret_sha256: String,
}

/// The record of a team, with its principals.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TeamStatus {
    /// Its role.
    pub role: String,
    /// Its Unix users. Without any, it may use all but root and those of other teams.
    pub users: Vec<String>,
    /// The directory that holds its backups.
    pub backup_dir: Option<String>,
    /// Its percentage of the cluster-wide limits. Null if the role has no record.
    pub share: Option<u8>,
    /// The principals that have this role.
    pub principals: Vec<String>,
}

/// A change to the record of a team. An absent key keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SetTeam {
    /// Its role.
    pub role: String,
    /// The names of all its Unix users.
    pub users: Option<Vec<String>>,
    /// An absolute directory. An empty text removes it.
    pub backup_dir: Option<String>,
    /// From 1 to 100. A new record has 10.
    pub share: Option<u8>,
}
