//! The Unix users, backup directory and share of each team. Masters and agents both enforce them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use resources::types::role::Role;
use serde::{Deserialize, Serialize};

/// The record of one role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Team {
    /// The names of its Unix users. Without any, it may use those that no other team has.
    pub users: BTreeSet<String>,
    /// The directory that holds its backups, and no others.
    pub backup_dir: Option<String>,
    /// The percentage of each cluster-wide limit that it may use.
    pub share: u8,
}

impl Default for Team {
    fn default() -> Self {
        Self { users: BTreeSet::new(), backup_dir: None, share: 10 }
    }
}

impl fmt::Display for Team {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "share={}", self.share)?;
        self.users.iter().try_for_each(|user| write!(f, " user={user}"))?;
        self.backup_dir.iter().try_for_each(|dir| write!(f, " backup-dir={dir}"))
    }
}

/// The records of all teams. No two have a user or a directory in common.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Teams(pub BTreeMap<Role, Team>);

/// The reason that a role may not store backups in a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Misplaced {
    /// It is not in this directory, which is the team's.
    Outside(String),
    /// It belongs to another role.
    Foreign,
}

impl fmt::Display for Misplaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Outside(own) => write!(f, "it is outside the team's backup directory {own}"),
            Self::Foreign => f.write_str("another role has its backups there"),
        }
    }
}

/// Returns the user of `user[:group]`.
#[must_use]
pub fn without_group(user: &str) -> &str {
    user.split(':').next().unwrap_or(user)
}

impl Teams {
    /// Returns whether there is no record.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the records of all roles but one.
    pub fn others<'a>(&'a self, role: &'a Role) -> impl Iterator<Item = (&'a Role, &'a Team)> {
        self.0.iter().filter(move |(other, _)| *other != role)
    }

    /// Returns whether another role has this user. Only an agent can find its aliases.
    #[must_use]
    pub fn is_foreign(&self, role: &Role, user: &str) -> bool {
        self.others(role).any(|(_, team)| team.users.contains(without_group(user)))
    }

    /// Returns whether the team of a role may run processes as a user.
    #[must_use]
    pub fn allows_user(&self, role: &Role, user: &str) -> bool {
        match self.0.get(role).filter(|team| !team.users.is_empty()) {
            Some(team) => team.users.contains(without_group(user)),
            None => !self.is_foreign(role, user),
        }
    }

    /// Checks the place of a role's backups, given a test of whether it lies in a directory.
    ///
    /// # Errors
    /// Fails if it is in another team's directory, or outside the role's own.
    pub fn check_place(&self, role: &Role, is_in: impl Fn(&str) -> bool) -> Result<(), Misplaced> {
        if self.others(role).filter_map(|(_, team)| team.backup_dir.as_deref()).any(&is_in) {
            return Err(Misplaced::Foreign);
        }
        match self.0.get(role).and_then(|team| team.backup_dir.as_ref()) {
            Some(own) if !is_in(own) => Err(Misplaced::Outside(own.clone())),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns a role's share of a cluster-wide limit, if it has a record.
    #[must_use]
    pub fn share_of(&self, role: &Role, limit: usize) -> Option<usize> {
        self.0.get(role).map(|team| limit * usize::from(team.share) / 100)
    }
}
