//! The server side of CRAM-MD5 (RFC 2195), the only mechanism that libmesos' driver has built in.

use hmac::{Hmac, KeyInit as _, Mac};
use md5::Md5;
use resources::types::id::Principal;

/// The HMAC state after the secret has been absorbed. It does not contain the secret.
#[derive(Clone)]
pub(super) struct Key(Box<Hmac<Md5>>);

impl Key {
    pub(super) fn new(secret: &str) -> Self {
        let hmac = Hmac::<Md5>::new_from_slice(secret.as_bytes());
        Self(Box::new(hmac.expect("HMAC takes a key of any length")))
    }
}

/// A challenge that can be answered once.
#[derive(Debug)]
pub struct Challenge(String);

impl Challenge {
    /// Generates an unpredictable challenge.
    #[must_use]
    pub fn random() -> Self {
        Self(format!("<{}.{}@holdfast>", rand::random::<u64>(), rand::random::<u64>()))
    }

    /// Returns the text to send to the client.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Returns the principal of a response, `principal hex-digest`, if the digest is right.
    pub(super) fn verify(
        self,
        response: &[u8],
        key_of: impl FnOnce(&Principal) -> Option<Key>,
    ) -> Option<Principal> {
        let (principal, digest) = str::from_utf8(response).ok()?.rsplit_once(' ')?;
        let principal = Principal::new(principal);
        let Key(hmac) = key_of(&principal)?;
        (*hmac).chain_update(self.0).verify_slice(&hex::decode(digest).ok()?).ok()?;
        Some(principal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_right_digest_of_a_known_principal_is_accepted() {
        let verify = |response: &str| {
            let key_of = |name: &Principal| (name.as_str() == "a b").then(|| Key::new("secret"));
            Challenge("<1.2@holdfast>".to_owned()).verify(response.as_bytes(), key_of)
        };
        let right = "a b fc02474461c14864000bcaf63ad59dc5";
        assert_eq!(verify(right), Some(Principal::new("a b")));
        for length in 0..right.len() {
            assert_eq!(verify(&right[..length]), None);
        }
        assert_eq!(verify(&right[2..]), None);
        assert_eq!(verify(&format!("a b {}", "0".repeat(32))), None);
        assert_ne!(Challenge::random().text(), Challenge::random().text());
    }
}
