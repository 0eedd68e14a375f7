//! HTTP Basic authentication. In a realm that does not require it, the header is ignored and the
//! request has no principal.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use resources::types::id::Principal;
use thiserror::Error;

use super::cram_md5::{Challenge, Key};
use super::credentials::{Credentials, SecretCheck, digest};
use super::hashes::HashVerifier;
use super::principals::Principals;

/// The authentication realm of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Realm {
    /// Read-only endpoints.
    Readonly,
    /// Mutating endpoints and `/api/v1`.
    Readwrite,
    /// `/api/v1/scheduler`.
    Scheduler,
}

impl Realm {
    /// Returns the `WWW-Authenticate` value. `process` is `master` or `agent`.
    #[must_use]
    pub fn challenge(self, process: &str) -> String {
        let name = match self {
            Self::Readonly => "readonly",
            Self::Readwrite => "readwrite",
            Self::Scheduler => "scheduler",
        };
        format!("Basic realm=\"mesos-{process}-{name}\"")
    }
}

/// The interfaces that require authentication.
#[derive(Debug, Clone, Copy, Default)]
pub struct AuthRequirements {
    /// On read-only endpoints.
    pub readonly: bool,
    /// On mutating endpoints.
    pub readwrite: bool,
    /// On the scheduler API.
    pub frameworks: bool,
    /// On agent registration.
    pub agents: bool,
}

impl AuthRequirements {
    /// Returns the first flag that enables authentication. `all` is the value of
    /// `--authenticate-http`.
    #[must_use]
    pub fn first_flag(self, all: bool) -> Option<&'static str> {
        [
            (all, "authenticate-http"),
            (self.readonly, "authenticate-http-readonly"),
            (self.readwrite, "authenticate-http-readwrite"),
            (self.frameworks, "authenticate-http-frameworks"),
            (self.agents, "authenticate-agents"),
        ]
        .into_iter()
        .find_map(|(on, flag)| on.then_some(flag))
    }
}

/// The request has missing or wrong credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("missing or wrong credentials")]
pub struct Unauthenticated;

/// Resolves credentials to a principal.
#[derive(Debug, Clone, Default)]
pub struct Authenticator {
    credentials: Arc<Credentials>,
    verifier: HashVerifier,
    principals: Principals,
    required: AuthRequirements,
}

impl Authenticator {
    /// Creates an authenticator for the given credentials.
    #[must_use]
    pub fn new(credentials: Credentials, required: AuthRequirements) -> Self {
        let (credentials, verifier) = (Arc::new(credentials), HashVerifier::default());
        let principals = Principals::new(Arc::clone(&credentials), Arc::default());
        Self { credentials, verifier, principals, required }
    }

    /// Returns the principals that are created at run time. Agents cannot use them.
    #[must_use]
    pub const fn principals(&self) -> &Principals {
        &self.principals
    }

    /// Returns the principal of an HTTP request, or `None` if the realm needs no authentication.
    ///
    /// # Errors
    /// Fails if the realm requires credentials and they are missing or wrong.
    pub async fn http(
        &self,
        realm: Realm,
        authorization: Option<&str>,
    ) -> Result<Option<Principal>, Unauthenticated> {
        let required = match realm {
            Realm::Readonly => self.required.readonly,
            Realm::Readwrite => self.required.readwrite,
            Realm::Scheduler => self.required.frameworks,
        };
        if !required {
            return Ok(None);
        }
        self.check(authorization, true).await.map(Some)
    }

    /// Returns whether any credentials are configured. Without them no request has a principal.
    #[must_use]
    pub fn has_credentials(&self) -> bool {
        !self.credentials.is_empty()
    }

    /// Returns the principal of an agent session. A presented credential is always checked if
    /// credentials are configured; a missing one is rejected only with `--authenticate-agents`.
    ///
    /// # Errors
    /// Fails if the credential is wrong, or is required and missing.
    pub async fn agent(
        &self,
        authorization: Option<&str>,
    ) -> Result<Option<Principal>, Unauthenticated> {
        if self.credentials.is_empty() || authorization.is_none() {
            return if self.required.agents { Err(Unauthenticated) } else { Ok(None) };
        }
        self.check(authorization, false).await.map(Some)
    }

    /// Returns the principal of a v0 driver that has answered a CRAM-MD5 challenge. As for agents,
    /// the response is checked whenever credentials are configured. `secret_of` decrypts the secret
    /// of an account.
    ///
    /// # Errors
    /// Fails if the response is wrong, or only a hash of the secret is known.
    pub fn driver(
        &self,
        challenge: Challenge,
        response: &[u8],
        secret_of: impl FnOnce(&Principal) -> Option<String>,
    ) -> Result<Option<Principal>, Unauthenticated> {
        if self.credentials.is_empty() && !self.required.frameworks {
            return Ok(None);
        }
        let principal = challenge.verify(response, |name| {
            let stored = secret_of(name).filter(|it| self.principals.accepts(name, &digest(it)));
            let in_file = self.credentials.cram_md5_key(name);
            let in_file = in_file.filter(|_| !self.principals.is_revoked_in_file(name));
            stored.as_deref().map(Key::new).or(in_file)
        });
        principal.map(Some).ok_or(Unauthenticated)
    }

    async fn check(
        &self,
        authorization: Option<&str>,
        allows_accounts: bool,
    ) -> Result<Principal, Unauthenticated> {
        let (principal, secret) = authorization.and_then(parse_basic).ok_or(Unauthenticated)?;
        let (principal, presented) = (Principal::new(principal), digest(&secret));
        let is_allowed = allows_accounts || self.principals.is_rotated(&principal);
        if is_allowed && self.principals.accepts(&principal, &presented) {
            return Ok(principal);
        }
        let is_valid = match self.credentials.check(&principal, &presented) {
            SecretCheck::Valid => true,
            SecretCheck::Invalid => false,
            SecretCheck::Hashed { hash, is_own } => {
                match self.verifier.cached(&principal, &presented) {
                    Some(result) => result,
                    // Runs once per secret, so the future is boxed to keep the caller's small.
                    None => {
                        let verifying =
                            self.verifier.verify(&principal, &presented, secret, hash, is_own);
                        Box::pin(verifying).await
                    }
                }
            }
        };
        let is_valid = is_valid && !self.principals.is_revoked_in_file(&principal);
        is_valid.then_some(principal).ok_or(Unauthenticated)
    }
}

/// Parses a Basic header into principal and secret. Splits at the first colon, so a secret may
/// contain colons (RFC 7617; Mesos rejects them).
pub(super) fn parse_basic(header: &str) -> Option<(String, String)> {
    let (scheme, encoded) = header.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let text = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (principal, secret) = text.split_once(':')?;
    Some((principal.to_owned(), secret.to_owned()))
}

#[cfg(test)]
mod tests {
    use agent_protocol::rotated::{RotatedSecret, RotatedSecrets};

    use super::super::hashes::hash;
    use super::super::principals::secret_digest;
    use super::*;

    const FILE: &str = r#"{"credentials":[{"principal":"ops","secret":"a:b"},
        {"principal":"svc","secret":""}]}"#;

    fn header(text: &str) -> String {
        format!("Basic {}", BASE64_STANDARD.encode(text))
    }

    fn authenticator(required: bool) -> Authenticator {
        let required = AuthRequirements {
            readonly: false,
            readwrite: required,
            frameworks: required,
            agents: required,
        };
        Authenticator::new(Credentials::parse(FILE).unwrap(), required)
    }

    #[tokio::test]
    async fn basic_credentials() {
        let strict = authenticator(true);
        let authenticate = async |header: Option<&str>| strict.http(Realm::Readwrite, header).await;
        let ops = Some(Principal::new("ops"));
        assert_eq!(authenticate(Some(&header("ops:a:b"))).await, Ok(ops.clone()));
        assert_eq!(authenticate(Some(&header("ops:a:b").replace("Basic", "basic"))).await, Ok(ops));
        assert_eq!(authenticate(Some(&header("svc:"))).await, Ok(Some(Principal::new("svc"))));
        for wrong in ["ops:a", "ops:", "ops", ":a:b", "", "nobody:a:b", "ops:a:b "] {
            assert_eq!(authenticate(Some(&header(wrong))).await, Err(Unauthenticated), "{wrong}");
        }
        for wrong in ["", "Basic", "Basic %%%", "Bearer b3BzOmE6Yg=="] {
            assert_eq!(authenticate(Some(wrong)).await, Err(Unauthenticated), "{wrong}");
        }
        assert_eq!(authenticate(None).await, Err(Unauthenticated));
        assert_eq!(strict.http(Realm::Readonly, Some("Basic nonsense")).await, Ok(None));
    }

    #[tokio::test]
    async fn agent_credentials_are_optional_unless_required() {
        let valid = header("svc:");
        let svc = Ok(Some(Principal::new("svc")));
        assert_eq!(authenticator(false).agent(None).await, Ok(None));
        assert_eq!(authenticator(false).agent(Some(&valid)).await, svc);
        assert_eq!(authenticator(false).agent(Some(&header("svc:x"))).await, Err(Unauthenticated));
        assert_eq!(authenticator(true).agent(None).await, Err(Unauthenticated));
        assert_eq!(authenticator(true).agent(Some(&valid)).await, svc);
        assert_eq!(Authenticator::default().agent(Some(&valid)).await, Ok(None));
    }

    fn rotated(names: &[&str], version: u64, secret: &str) -> RotatedSecrets {
        let secret = RotatedSecret { version, digest: secret_digest(secret) };
        RotatedSecrets(names.iter().map(|it| (Principal::new(*it), secret.clone())).collect())
    }

    #[tokio::test]
    async fn a_rotated_secret_replaces_that_of_the_file_for_good() {
        let file = FILE.replace("svc", "agent@a");
        let required = AuthRequirements { readwrite: true, ..AuthRequirements::default() };
        let strict = Authenticator::new(Credentials::parse(&file).unwrap(), required);
        let principals = strict.principals();
        let stream = |text: &str| {
            let value = header(text).parse().unwrap();
            let headers = http::HeaderMap::from_iter([(http::header::AUTHORIZATION, value)]);
            principals.revocation(&headers).unwrap()
        };
        let (old, new) = (stream("ops:a:b"), stream("ops:new"));
        assert!(old.is_pending());
        principals.add_rotated(&rotated(&["ops", "agent@", "unlisted"], 2, "new"));
        // Restored masters have an earlier rotation, or none.
        principals.add_rotated(&rotated(&["ops"], 1, "earlier"));
        principals.replace(&Arc::default());
        assert!(!old.is_pending() && new.is_pending());
        assert!(principals.revocation_of(&Principal::new("ops")).is_pending());
        for text in ["ops:new", "ops:a:b", "ops:earlier", "unlisted:new", "agent@a:", "agent@a:new"]
        {
            let http = strict.http(Realm::Readwrite, Some(&header(text))).await;
            let session = strict.agent(Some(&header(text))).await;
            assert_eq!([http.is_ok(), session.is_ok()], [text == "ops:new"; 2], "{text}");
        }
    }

    #[tokio::test]
    async fn a_file_for_a_new_host_has_no_retired_secret() {
        let rotated = rotated(&["ops"], 1, "new");
        let text = Credentials::without_retired(FILE.to_owned(), &rotated);
        let host = Authenticator::new(Credentials::parse(&text).unwrap(), Default::default());
        let accepts = async |text| host.agent(Some(&header(text))).await.is_ok();
        assert!(!accepts("ops:a:b").await && accepts("svc:").await);
        host.principals().add_rotated(&rotated);
        assert!(accepts("ops:new").await);
    }

    #[test]
    fn credential_files() {
        for wrong in ["", "ops s", "{}", r#"{"credentials":{}}"#, r#"{"credentials":[{}]}"#] {
            assert!(Credentials::parse(wrong).is_err(), "{wrong}");
        }
        assert!(Credentials::parse(r#"{"credentials":[{"principal":"","secret":"x"}]}"#).is_err());
        let entry = r#"{"credentials":[{"principal":"ops","secret":"$argon2id$nonsense"}]}"#;
        assert!(Credentials::parse(entry).is_err());
        let debug_text = format!("{:?}", Credentials::parse(FILE).unwrap());
        assert!(debug_text.contains("ops") && !debug_text.contains("a:b"), "{debug_text}");
    }

    #[tokio::test]
    async fn hashed_and_plain_secrets_can_be_mixed() {
        let hashed = hash("s3:c");
        let text = format!(
            r#"{{"credentials":[{{"principal":"ops","secret":"{hashed}"}},
                {{"principal":"svc","secret":"plain"}}]}}"#
        );
        let credentials = Credentials::parse(&text).unwrap();
        let strict = Authenticator::new(
            credentials,
            AuthRequirements { readwrite: true, ..AuthRequirements::default() },
        );
        // The second round hits the cache.
        for _ in 0..2 {
            for (user_pass, principal) in [
                ("ops:s3:c", Some("ops")),
                ("svc:plain", Some("svc")),
                ("ops:plain", None),
                ("svc:s3:c", None),
                ("nobody:s3:c", None),
                (&format!("ops:{hashed}"), None),
            ] {
                let result = strict.http(Realm::Readwrite, Some(&header(user_pass))).await;
                assert_eq!(result.ok().flatten(), principal.map(Principal::new), "{user_pass}");
            }
        }
        assert_ne!(hash("s3:c"), hashed, "each has its own salt");
    }
}
