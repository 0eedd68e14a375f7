//! Hashed secrets. To compare with a hash costs tens of milliseconds on purpose, so it is done on
//! threads of its own and once for each secret: what came of it is remembered, and a caller who is
//! known costs what a plain secret costs. Must not know where hashes stand. Next: `authn.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argon2::password_hash::SaltString;
use argon2::{Argon2, PasswordHash, PasswordHasher as _, PasswordVerifier as _};
use parking_lot::Mutex;
use resources::types::id::Principal;
use subtle::ConstantTimeEq as _;
use tokio::sync::Semaphore;

use super::credentials::Digest;

/// Comparisons at one time: each takes 19 MiB and a processor.
const COMPARISONS_MAX: usize = 2;
/// Wrong secrets that are remembered: a program that keeps asking with one costs no more.
const WRONG_MAX: usize = 1_024;

/// The hash of a secret as a credential file takes it.
#[must_use]
pub fn hash(secret: &str) -> String {
    let salt = SaltString::encode_b64(&rand::random::<[u8; 16]>());
    let salt = salt.expect("16 bytes are a salt");
    let hashed = Argon2::default().hash_password(secret.as_bytes(), &salt);
    hashed.expect("the default parameters are right").to_string()
}

/// What came of comparisons so far.
#[derive(Debug, Clone)]
pub(super) struct Comparisons(Arc<Known>);

#[derive(Debug)]
struct Known {
    right: Mutex<BTreeMap<Principal, Digest>>,
    wrong: Mutex<BTreeSet<(Principal, Digest)>>,
    turns: Semaphore,
}

impl Default for Comparisons {
    fn default() -> Self {
        let (right, wrong) = (Mutex::default(), Mutex::default());
        Self(Arc::new(Known { right, wrong, turns: Semaphore::new(COMPARISONS_MAX) }))
    }
}

impl Comparisons {
    /// What an earlier comparison came to.
    pub(super) fn recall(&self, principal: &Principal, presented: &Digest) -> Option<bool> {
        let right = self.0.right.lock().get(principal).copied();
        if right.is_some_and(|right| right.ct_eq(presented).into()) {
            return Some(true);
        }
        self.0.wrong.lock().contains(&(principal.clone(), *presented)).then_some(false)
    }

    /// Compares a secret with a hash. The secret of somebody who is not known is compared too, so
    /// that the time does not tell who is.
    pub(super) async fn compare(
        &self,
        (principal, presented): (&Principal, &Digest),
        secret: String,
        (hash, is_own): (&str, bool),
    ) -> bool {
        // It is never closed.
        let _turn = self.0.turns.acquire().await;
        // Many calls of one caller may have waited together.
        if let Some(known) = self.recall(principal, presented) {
            return known;
        }
        let hash = hash.to_owned();
        let comparing = tokio::task::spawn_blocking(move || {
            let parsed = PasswordHash::new(&hash);
            parsed.is_ok_and(|hash| {
                Argon2::default().verify_password(secret.as_bytes(), &hash).is_ok()
            })
        });
        let is_right = comparing.await.unwrap_or(false) && is_own;
        if is_right {
            self.0.right.lock().insert(principal.clone(), *presented);
        } else {
            let mut wrong = self.0.wrong.lock();
            if wrong.len() >= WRONG_MAX {
                wrong.clear();
            }
            wrong.insert((principal.clone(), *presented));
        }
        is_right
    }
}
