//! Mesos' credentials file, `{"credentials":[{"principal":"p","secret":"s"}]}`, extended to accept
//! Argon2 hashes in PHC format. Plain secrets are kept only as digests, so neither debug
//! output nor comparison timing leaks them.

use std::collections::BTreeMap;
use std::fmt;

use agent_protocol::rotated::{Fingerprint, RotatedSecrets};
use argon2::PasswordHash;
use resources::types::id::Principal;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq;
use thiserror::Error;

use super::cram_md5::Key;

/// Prefix of a PHC hash. A plain secret must not start with it.
const HASH_PREFIX: &str = "$argon2";

/// A well-formed hash whose output is all zeros, so that no known secret matches it.
const UNUSABLE_HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$\
                             AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// The known principals and their stored secrets.
#[derive(Clone, Default)]
pub struct Credentials(BTreeMap<Principal, Secret>);

/// The stored form of a secret.
#[derive(Clone)]
enum Secret {
    Digest(Digest, Key),
    /// An Argon2 hash, which is deliberately slow to verify.
    Hash(String),
}

pub(super) type Digest = [u8; 32];

/// The result of the cheap part of a credential check.
pub(super) enum SecretCheck<'a> {
    Valid,
    Invalid,
    /// The secret must be verified against `hash`. For an unknown principal, `is_own` is false and
    /// another principal's hash is used, so the check fails but takes just as long.
    Hashed {
        hash: &'a str,
        is_own: bool,
    },
}

/// A malformed credentials file.
#[derive(Debug, Error)]
pub enum InvalidCredentials {
    /// The file is not JSON of the expected shape.
    #[error("expected {{\"credentials\":[{{\"principal\":\"…\",\"secret\":\"…\"}}]}}, {0}")]
    Shape(#[source] serde_json::Error),
    /// A principal is the empty string.
    #[error("expected a non-empty principal in entry {0}")]
    EmptyPrincipal(usize),
    /// A secret has the hash prefix but is not a valid hash.
    #[error("expected a hash as `holdfast auth hash` prints it, or a plain secret, in entry {0}")]
    Hash(usize),
}

#[derive(Deserialize)]
struct File {
    credentials: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    principal: String,
    secret: String,
}

/// Returns whether `text` is a complete PHC hash, with salt and output.
fn is_hash(text: &str) -> bool {
    PasswordHash::new(text).is_ok_and(|hash| hash.salt.is_some() && hash.hash.is_some())
}

impl Credentials {
    /// Parses the JSON. The last entry for a principal wins, as in Mesos.
    ///
    /// # Errors
    /// Reports the position of the problem, and never quotes a secret.
    pub fn parse(text: &str) -> Result<Self, InvalidCredentials> {
        let file: File = serde_json::from_str(text).map_err(InvalidCredentials::Shape)?;
        let mut secrets = BTreeMap::new();
        for (index, entry) in file.credentials.into_iter().enumerate() {
            if entry.principal.is_empty() {
                return Err(InvalidCredentials::EmptyPrincipal(index));
            }
            let secret = match entry.secret.starts_with(HASH_PREFIX) {
                false => Secret::Digest(digest(&entry.secret), Key::new(&entry.secret)),
                true if is_hash(&entry.secret) => Secret::Hash(entry.secret),
                true => return Err(InvalidCredentials::Hash(index)),
            };
            secrets.insert(Principal::new(entry.principal), secret);
        }
        Ok(Self(secrets))
    }

    /// Returns whether there are no credentials.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the file has this principal.
    #[must_use]
    pub fn contains(&self, principal: &Principal) -> bool {
        self.0.contains_key(principal)
    }

    /// Returns the principals, by name.
    pub fn names(&self) -> impl Iterator<Item = &Principal> {
        self.0.keys()
    }

    /// Returns the mark by which hosts compare a principal's entry.
    #[must_use]
    pub fn fingerprint(&self, principal: &Principal) -> Option<Fingerprint> {
        let start = |digest: &Digest| u16::from_be_bytes([digest[0], digest[1]]);
        Some(match self.0.get(principal)? {
            Secret::Digest(digest, _) => Fingerprint::Plain(start(digest)),
            Secret::Hash(hash) => Fingerprint::Hashed(start(&digest(hash))),
        })
    }

    /// Makes the retired secrets in the text of a file unusable. The entries stay, because a
    /// process accepts a rotated secret only for a principal that its file has.
    #[must_use]
    pub fn without_retired(text: String, rotated: &RotatedSecrets) -> String {
        let Ok(mut file) = serde_json::from_str::<serde_json::Value>(&text) else { return text };
        let entries = match file.get_mut("credentials") {
            _ if rotated.is_empty() => return text,
            Some(serde_json::Value::Array(list)) => list.as_mut_slice(),
            Some(single) => std::slice::from_mut(single),
            None => return text,
        };
        for entry in entries {
            let name = entry["principal"].as_str().map(Principal::new);
            if name.is_some_and(|it| rotated.retiring(&it).is_some()) {
                entry["secret"] = UNUSABLE_HASH.into();
            }
        }
        format!("{file:#}\n")
    }

    /// Returns a principal's CRAM-MD5 key, which cannot be derived from an Argon2 hash.
    pub(super) fn cram_md5_key(&self, principal: &Principal) -> Option<Key> {
        match self.0.get(principal)? {
            Secret::Digest(_, key) => Some(key.clone()),
            Secret::Hash(_) => None,
        }
    }

    /// Compares a secret in constant time if it is stored as a digest. Otherwise returns the hash
    /// to verify, if any.
    pub(super) fn check(&self, principal: &Principal, presented: &Digest) -> SecretCheck<'_> {
        let is_equal = |stored: &Digest| bool::from(presented.ct_eq(stored));
        let any_hash = || self.0.values().find_map(Secret::hash);
        match self.0.get(principal) {
            Some(Secret::Digest(stored, _)) if is_equal(stored) => SecretCheck::Valid,
            Some(Secret::Hash(hash)) => SecretCheck::Hashed { hash, is_own: true },
            Some(Secret::Digest(..)) => SecretCheck::Invalid,
            None if is_equal(&[0; 32]) => SecretCheck::Invalid,
            None => any_hash()
                .map_or(SecretCheck::Invalid, |hash| SecretCheck::Hashed { hash, is_own: false }),
        }
    }
}

impl Secret {
    fn hash(&self) -> Option<&str> {
        match self {
            Self::Digest(..) => None,
            Self::Hash(hash) => Some(hash),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

pub(super) fn digest(secret: &str) -> Digest {
    Sha256::digest(secret.as_bytes()).into()
}
