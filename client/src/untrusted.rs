//! Remembers the addresses whose certificate no trusted CA has signed. The errors of a call carry
//! only a text, and only that of its last attempt.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

/// Maximum number of remembered addresses.
const ADDRESSES_MAX: usize = 64;

#[derive(Debug, Clone, Default)]
pub(crate) struct Untrusted(Arc<Mutex<BTreeSet<String>>>);

impl Untrusted {
    /// Records the result of an attempt.
    pub(crate) fn record(&self, address: &str, error: Option<&reqwest::Error>) {
        let mut all = self.0.lock();
        if !error.is_some_and(|it| tls::is_untrusted(it)) {
            all.remove(address);
        } else if all.len() < ADDRESSES_MAX {
            all.insert(address.to_owned());
        }
    }

    pub(crate) fn contains(&self, address: &str) -> bool {
        self.0.lock().contains(address)
    }
}
