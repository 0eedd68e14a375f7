//! Mesos' credential file, `{"credentials":[{"principal":"p","secret":"s"}]}`. A secret may stand
//! there as a hash in PHC form, which this program makes and Mesos does not know. Plain ones are
//! kept as digests, so that neither a debug print nor the time of a comparison tells about them.
//! Next: `hashes.rs`.

use std::collections::BTreeMap;
use std::fmt;

use argon2::PasswordHash;
use resources::types::id::Principal;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq;
use thiserror::Error;

/// How a hash in PHC form begins; a plain secret cannot.
const HASHED: &str = "$argon2";

/// Known principals with what is kept of their secrets.
#[derive(Clone, Default)]
pub struct Credentials(BTreeMap<Principal, Secret>);

/// What is kept of a secret.
#[derive(Clone)]
enum Secret {
    Digest(Digest),
    /// Dear to compare with, on purpose.
    Hash(String),
}

pub(super) type Digest = [u8; 32];

/// What the file says of a secret at once.
pub(super) enum Checked<'a> {
    Right,
    Wrong,
    /// It depends on this hash; without one nothing is right, and that takes as long.
    Hashed {
        hash: &'a str,
        is_own: bool,
    },
}

/// Why a text is no credential file.
#[derive(Debug, Error)]
pub enum InvalidCredentials {
    /// Not JSON, or not of this shape.
    #[error("expected {{\"credentials\":[{{\"principal\":\"…\",\"secret\":\"…\"}}]}}, {0}")]
    Shape(#[source] serde_json::Error),
    /// A principal is the empty string.
    #[error("expected a principal that is not empty in entry {0}")]
    EmptyPrincipal(usize),
    /// What begins like a hash is none.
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

/// Whether a text is a hash with its salt: something to compare with.
fn is_hash(text: &str) -> bool {
    PasswordHash::new(text).is_ok_and(|hash| hash.salt.is_some() && hash.hash.is_some())
}

impl Credentials {
    /// Reads Mesos' JSON form. Of two entries for a principal the later one holds, as in Mesos.
    ///
    /// # Errors
    /// Says where the text is not of that form; never quotes a secret.
    pub fn parse(text: &str) -> Result<Self, InvalidCredentials> {
        let file: File = serde_json::from_str(text).map_err(InvalidCredentials::Shape)?;
        let mut known = BTreeMap::new();
        for (at, entry) in file.credentials.into_iter().enumerate() {
            if entry.principal.is_empty() {
                return Err(InvalidCredentials::EmptyPrincipal(at));
            }
            let secret = match entry.secret.starts_with(HASHED) {
                false => Secret::Digest(digest(&entry.secret)),
                true if is_hash(&entry.secret) => Secret::Hash(entry.secret),
                true => return Err(InvalidCredentials::Hash(at)),
            };
            known.insert(Principal::new(entry.principal), secret);
        }
        Ok(Self(known))
    }

    /// Whether nobody is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Compares a secret, as far as that is cheap. Takes the same time for a wrong secret as for
    /// an unknown principal.
    pub(super) fn check(&self, principal: &Principal, presented: &Digest) -> Checked<'_> {
        let is_equal = |stored: &Digest| bool::from(presented.ct_eq(stored));
        let any_hash = || self.0.values().find_map(Secret::hash);
        match self.0.get(principal) {
            Some(Secret::Digest(stored)) if is_equal(stored) => Checked::Right,
            Some(Secret::Hash(hash)) => Checked::Hashed { hash, is_own: true },
            Some(Secret::Digest(_)) => Checked::Wrong,
            None if is_equal(&[0; 32]) => Checked::Wrong,
            None => {
                any_hash().map_or(Checked::Wrong, |hash| Checked::Hashed { hash, is_own: false })
            }
        }
    }
}

impl Secret {
    fn hash(&self) -> Option<&str> {
        match self {
            Self::Digest(_) => None,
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
