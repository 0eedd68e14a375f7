//! The secrets that have replaced entries of the hosts' credentials files. A file still says which
//! principals a process has, and the ACLs what they may do. A process keeps the latest secret that
//! it has ever seen, so restored masters cannot bring an earlier one back.

use std::collections::BTreeMap;

use resources::types::id::Principal;
use serde::{Deserialize, Serialize};

/// The start of the principals that `init` and `join` give to agents. A rotation of this name
/// retires the secrets of all of them.
pub const AGENT_PREFIX: &str = "agent@";

/// The current secret of a principal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotatedSecret {
    /// Rises with each rotation. It follows the wall time in nanoseconds, so that a rotation after
    /// a restore is later than those that the restore has lost.
    pub version: u64,
    /// The SHA-256 of the secret in hexadecimal.
    pub digest: String,
}

/// The rotated secrets, by principal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RotatedSecrets(pub BTreeMap<Principal, RotatedSecret>);

impl RotatedSecrets {
    /// Returns whether no secret was rotated.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the rotation that has retired a principal's secret in the files.
    #[must_use]
    pub fn retiring(&self, name: &Principal) -> Option<&RotatedSecret> {
        if name.as_str().starts_with(AGENT_PREFIX) {
            return self.0.get(&Principal::new(AGENT_PREFIX));
        }
        self.0.get(name)
    }

    /// Returns the version of a principal's secret, which is 0 for the one in the files.
    #[must_use]
    pub fn version(&self, name: &Principal) -> u64 {
        self.0.get(name).map_or(0, |it| it.version)
    }

    /// Returns the secrets that are later than those of `other`.
    pub fn later_than<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a Principal, &'a RotatedSecret)> {
        self.0.iter().filter(|(name, it)| it.version > other.version(name))
    }

    /// Takes the secrets of `other` that are later.
    pub fn merge(&mut self, other: &Self) {
        let later = other.later_than(self).map(|(name, it)| (name.clone(), it.clone()));
        let later: Vec<_> = later.collect();
        self.0.extend(later);
    }
}

/// A mark by which hosts compare an entry of their credentials files. Two bytes are too few to
/// identify a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fingerprint {
    /// Of a plain secret.
    Plain(u16),
    /// Of a hash. Its salt makes it differ from other hashes of the same secret.
    Hashed(u16),
}

/// The secrets that an agent's port accepts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AcceptedSecrets {
    /// The versions of the rotated secrets that it has.
    pub versions: BTreeMap<Principal, u64>,
    /// The entries of its credentials file.
    pub in_file: BTreeMap<Principal, Fingerprint>,
}

impl AcceptedSecrets {
    /// Returns the principals whose current secret the agent lacks.
    pub fn behind<'a>(
        &'a self,
        current: &'a RotatedSecrets,
    ) -> impl Iterator<Item = &'a Principal> {
        current.0.keys().filter(|name| self.versions.get(*name) < Some(&current.version(name)))
    }
}
