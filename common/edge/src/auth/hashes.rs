//! Verifies hashed secrets. Argon2 deliberately takes tens of milliseconds, so verification runs on
//! blocking threads and its result is cached: a known caller costs the same as with a plain secret.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argon2::{Argon2, PasswordHash, PasswordHasher as _, PasswordVerifier as _};
use parking_lot::Mutex;
use resources::types::id::Principal;
use subtle::ConstantTimeEq as _;
use tokio::sync::Semaphore;

use super::credentials::Digest;

/// Maximum number of concurrent verifications. Each takes 19 MiB and one CPU.
const VERIFICATIONS_MAX: usize = 2;
/// Maximum number of cached failures. The cache makes retries with a wrong secret cheap.
const CACHED_FAILURES_MAX: usize = 1_024;

/// Hashes a secret in the format of the credentials file.
#[must_use]
pub fn hash(secret: &str) -> String {
    let salt = rand::random::<[u8; 16]>();
    let hashed = Argon2::default().hash_password_with_salt(secret.as_bytes(), &salt);
    hashed.expect("the default parameters are valid").to_string()
}

/// Verifies secrets against hashes and caches the results.
#[derive(Debug, Clone)]
pub(super) struct HashVerifier(Arc<VerifierState>);

#[derive(Debug)]
struct VerifierState {
    valid: Mutex<BTreeMap<Principal, Digest>>,
    invalid: Mutex<BTreeSet<(Principal, Digest)>>,
    permits: Semaphore,
}

impl Default for HashVerifier {
    fn default() -> Self {
        let (valid, invalid) = (Mutex::default(), Mutex::default());
        Self(Arc::new(VerifierState { valid, invalid, permits: Semaphore::new(VERIFICATIONS_MAX) }))
    }
}

impl HashVerifier {
    /// Returns the cached result for this principal and secret.
    pub(super) fn cached(&self, principal: &Principal, presented: &Digest) -> Option<bool> {
        let valid = self.0.valid.lock().get(principal).copied();
        if valid.is_some_and(|valid| valid.ct_eq(presented).into()) {
            return Some(true);
        }
        self.0.invalid.lock().contains(&(principal.clone(), *presented)).then_some(false)
    }

    /// Verifies a secret against a hash. Also runs for unknown principals, so that timing does not
    /// reveal which principals exist.
    pub(super) async fn verify(
        &self,
        principal: &Principal,
        presented: &Digest,
        secret: String,
        hash: &str,
        is_own: bool,
    ) -> bool {
        // The semaphore is never closed.
        let _permit = self.0.permits.acquire().await;
        // Another request may have verified the same secret while this one waited.
        if let Some(cached) = self.cached(principal, presented) {
            return cached;
        }
        let hash = hash.to_owned();
        let verification = tokio::task::spawn_blocking(move || {
            let parsed = PasswordHash::new(&hash);
            parsed.is_ok_and(|hash| {
                Argon2::default().verify_password(secret.as_bytes(), &hash).is_ok()
            })
        });
        let is_valid = verification.await.unwrap_or(false) && is_own;
        if is_valid {
            self.0.valid.lock().insert(principal.clone(), *presented);
        } else {
            let mut failures = self.0.invalid.lock();
            if failures.len() >= CACHED_FAILURES_MAX {
                failures.clear();
            }
            failures.insert((principal.clone(), *presented));
        }
        is_valid
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Masters of two releases read the same credentials file during an upgrade.
    #[tokio::test]
    async fn hashes_have_the_released_form() {
        let form = "$argon2id$v=19$m=19456,t=2,p=1$";
        let released =
            format!("{form}QqgTZFjyl7bnjpxw1nl7nA$jRXj+oxk1V0y9rpAKamV3nnb2YWCI42gAMUokG77H7E");
        let (verifier, ops) = (HashVerifier::default(), Principal::new("ops"));
        assert!(verifier.verify(&ops, &[1; 32], "secret".to_owned(), &released, true).await);
        assert!(!verifier.verify(&ops, &[2; 32], "other".to_owned(), &released, true).await);
        let new = hash("secret");
        assert!(new.starts_with(form) && new.len() == released.len(), "{new}");
    }
}
