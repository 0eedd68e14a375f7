//! The principals that are created at run time. The masters replicate them, and agents keep a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use resources::types::id::Principal;
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::rotated::RotatedSecrets;
use crate::team::Teams;

/// Maximum number of accounts, and of revoked secrets that are remembered.
pub const ACCOUNTS_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 63;

/// Checks the name of a new principal. The names of agents contain `@`, so none can be taken.
///
/// # Errors
/// Returns the rule for names.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_valid = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
    is_valid.then_some(()).ok_or_else(|| {
        format!(
            "expected up to {NAME_BYTES_MAX} letters, digits, '-', '_' and '.', starting with a \
             letter or digit"
        )
    })
}

/// The rights of an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rights {
    /// Everything.
    Admin,
    /// Runs the services of a role, as any user but root.
    Team(Role),
    /// Views the services of a role and their logs.
    ReadOnly(Role),
    /// Nothing. The account stays, so that a request in flight does not fall back to the ACLs.
    Deleted,
    /// Runs live drills, with canaries in this role. Agents never get this variant.
    Drill(Role),
    /// Runs a framework. Agents never get this variant.
    Framework {
        /// The roles in which it may subscribe, reserve and create volumes.
        roles: BTreeSet<Role>,
        /// The Unix users as which it may run tasks.
        users: BTreeSet<String>,
    },
    /// Runs `holdfast heal`. Agents never get this variant.
    Healer,
}

impl Rights {
    /// Returns the role to which these rights are confined.
    #[must_use]
    pub const fn role(&self) -> Option<&Role> {
        match self {
            Self::Team(role) | Self::ReadOnly(role) | Self::Drill(role) => Some(role),
            Self::Admin | Self::Deleted | Self::Framework { .. } | Self::Healer => None,
        }
    }
}

impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Admin => f.write_str("as an administrator"),
            Self::Team(role) => write!(f, "for role {role}"),
            Self::ReadOnly(role) => write!(f, "for role {role}, read-only"),
            Self::Deleted => f.write_str("without rights"),
            Self::Drill(_) => f.write_str("for live drills"),
            Self::Healer => f.write_str("for healing"),
            Self::Framework { roles, users } => {
                let roles = Vec::from_iter(roles.iter().map(Role::as_str)).join(",");
                let users = Vec::from_iter(users.iter().cloned()).join(",");
                write!(f, "for a framework with roles {roles} and users {users}")
            }
        }
    }
}

/// The state of an entry in the masters' credentials file that an account has taken over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileSecret {
    /// It is the account's secret.
    Valid,
    /// The account was rotated or deleted.
    Revoked,
}

/// One principal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// Its rights, which take the place of the ACLs.
    pub rights: Rights,
    /// The SHA-256 of its secret in hexadecimal, or `None` after a revocation. Secrets are random,
    /// so a slow hash would add nothing.
    pub digest: Option<String>,
    /// Wall time of the last change.
    pub updated_at: Timestamp,
    /// Whether the secret comes from a restored state, which may lack its revocation.
    pub is_restored: bool,
    /// Further roles in which it has the same rights. An agent of 0.3.0 ignores them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub more_roles: BTreeSet<Role>,
    /// Set if it takes the place of a principal from `holdfast init framework`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_secret: Option<FileSecret>,
}

impl Account {
    /// Returns the roles to which it is confined.
    pub fn roles(&self) -> impl Iterator<Item = &Role> {
        self.rights.role().into_iter().chain(&self.more_roles)
    }

    /// Returns whether it is a team that may change a role.
    #[must_use]
    pub fn manages(&self, role: &Role) -> bool {
        matches!(self.rights, Rights::Team(_)) && self.roles().any(|it| it == role)
    }
}

/// All accounts of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accounts {
    /// Rises with each change. It follows the wall time, so that restored masters reuse no value.
    pub version: u64,
    /// The accounts, including deleted ones.
    pub by_name: BTreeMap<Principal, Account>,
    /// The digests of revoked secrets, oldest first.
    pub revoked: Vec<String>,
    /// Whether there are restored accounts, and that restore is unfinished.
    pub is_restore_open: bool,
    /// The records of the teams' roles.
    #[serde(default, skip_serializing_if = "Teams::is_empty")]
    pub teams: Teams,
    /// The new secrets of principals in the credentials files. Agents of 0.6.0 ignore them.
    #[serde(default, skip_serializing_if = "RotatedSecrets::is_empty")]
    pub rotated: RotatedSecrets,
}

impl Accounts {
    /// Returns the accounts that are not deleted.
    pub fn current(&self) -> impl Iterator<Item = (&Principal, &Account)> {
        self.by_name.iter().filter(|(_, account)| account.rights != Rights::Deleted)
    }

    /// Returns an account that is not deleted.
    #[must_use]
    pub fn get(&self, name: &Principal) -> Option<&Account> {
        self.by_name.get(name).filter(|account| account.rights != Rights::Deleted)
    }

    /// Returns whether a principal is a team that may change its roles.
    #[must_use]
    pub fn is_team(&self, name: Option<&Principal>) -> bool {
        name.and_then(|it| self.get(it)).is_some_and(|it| matches!(it.rights, Rights::Team(_)))
    }

    /// Returns the roles that have a record, or a principal that may change them.
    #[must_use]
    pub fn team_roles(&self) -> BTreeSet<&Role> {
        let writers = self.by_name.values().filter(|it| matches!(it.rights, Rights::Team(_)));
        writers.flat_map(Account::roles).chain(self.teams.0.keys()).collect()
    }

    /// Returns whether the masters refuse an account until the restore is finished. That takes an
    /// administrator, so those are exempt. So are frameworks, which would lose their tasks at the
    /// failover timeout.
    #[must_use]
    pub fn is_suspended(&self, account: &Account) -> bool {
        self.is_restore_open
            && account.is_restored
            && !matches!(account.rights, Rights::Admin | Rights::Framework { .. })
    }

    /// Returns the copy for agents. Drills, healers and frameworks need no rights there, and older
    /// agents could not decode them. The digest stays, so that an agent can report a lost
    /// revocation.
    #[must_use]
    pub fn for_agents(&self) -> Self {
        let mut copy = self.clone();
        for account in copy.by_name.values_mut() {
            account.file_secret = None;
            if matches!(
                account.rights,
                Rights::Drill(_) | Rights::Framework { .. } | Rights::Healer
            ) {
                account.rights = Rights::Deleted;
            }
        }
        copy
    }

    /// Revokes a secret, and returns the principal that had it.
    pub fn revoke(&mut self, digest: &str) -> Option<Principal> {
        if !self.revoked.iter().any(|it| it == digest) {
            self.revoked.push(digest.to_owned());
            self.revoked.drain(..self.revoked.len().saturating_sub(ACCOUNTS_MAX));
        }
        let mut all = self.by_name.iter_mut();
        let (name, account) = all.find(|(_, it)| it.digest.as_deref() == Some(digest))?;
        account.digest = None;
        Some(name.clone())
    }
}
