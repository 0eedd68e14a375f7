//! Bearer tokens of custom executors (`--authenticate-http-executors`): JSON Web Tokens signed
//! with HS256, with Mesos' claims. The key outlives the agent's process, so executors keep their
//! tokens over a restart.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::OnceLock;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use parking_lot::Mutex;
use resources::task::ExecutorName;
use ring::hmac;
use serde::Deserialize;
use serde_json::json;

/// The path of the generated key, relative to the work directory.
pub(crate) const KEY_FILE: &str = "meta/executor.key";
/// RFC 7518 requires a key as long as the hash.
const KEY_BYTES: usize = 32;
const HEADER: &str = r#"{"alg":"HS256","typ":"JWT"}"#;

/// Issues and verifies tokens.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    /// Set by [`Self::load_key`], before any executor is started or served.
    key: OnceLock<hmac::Key>,
    /// The current container of each executor: the token of an earlier run is worthless.
    containers: Mutex<BTreeMap<ExecutorName, String>>,
}

/// The framework, executor and container that a token was issued for.
#[derive(Debug, Deserialize)]
pub(crate) struct Claims {
    fid: String,
    eid: String,
    cid: String,
}

impl Tokens {
    /// Reads the key, which is generated at the first start.
    pub(crate) fn load_key(&self, path: &Path) -> io::Result<()> {
        let key = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => generate(path)?,
            key => key?,
        };
        if key.len() != KEY_BYTES {
            return Err(io::Error::other(format!(
                "the key has {} bytes, expected {KEY_BYTES}; restore the file, or remove it, which \
                 ends the custom executors that are running",
                key.len()
            )));
        }
        self.key.get_or_init(|| hmac::Key::new(hmac::HMAC_SHA256, &key));
        Ok(())
    }

    /// Accepts the token of this run of an executor from now on, and no other.
    pub(crate) fn admit(&self, name: &ExecutorName, container: &str) {
        self.containers.lock().insert(name.clone(), container.to_owned());
    }

    /// Revokes the tokens of executors that have ended.
    pub(crate) fn retain(&self, is_running: impl Fn(&ExecutorName) -> bool) {
        self.containers.lock().retain(|name, _| is_running(name));
    }

    /// The token of one run; none without a key.
    pub(crate) fn issue(&self, framework: &str, executor: &str, container: &str) -> Option<String> {
        let claims = json!({"fid": framework, "eid": executor, "cid": container});
        let signed = format!("{}.{}", BASE64.encode(HEADER), BASE64.encode(claims.to_string()));
        let signature = hmac::sign(self.key.get()?, signed.as_bytes());
        Some(format!("{signed}.{}", BASE64.encode(signature)))
    }

    /// The claims in an `Authorization` header, if this agent signed them. The token's own header
    /// is never interpreted, so it cannot choose the algorithm.
    pub(crate) fn verify(&self, authorization: &str) -> Option<Claims> {
        let (scheme, token) = authorization.split_once(' ')?;
        let (signed, signature) = token.trim().rsplit_once('.')?;
        hmac::verify(self.key.get()?, signed.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
        let claims = BASE64.decode(signed.split_once('.')?.1).ok()?;
        serde_json::from_slice(&claims).ok().filter(|_| scheme.eq_ignore_ascii_case("bearer"))
    }

    /// The container in the claims, if it is the current run of an executor.
    pub(crate) fn container(&self, claims: Claims) -> Option<String> {
        let is_current = self.containers.lock().values().any(|current| *current == claims.cid);
        is_current.then_some(claims.cid)
    }

    /// Whether the claims are those of the current run of this executor.
    pub(crate) fn allows(&self, claims: &Claims, name: &ExecutorName) -> bool {
        claims.fid == name.framework_id.as_str()
            && claims.eid == name.executor_id.as_str()
            && self.containers.lock().get(name) == Some(&claims.cid)
    }
}

/// Writes a new key atomically and durably.
fn generate(path: &Path) -> io::Result<Vec<u8>> {
    let key: [u8; KEY_BYTES] = rand::random();
    durable::write(path, key, 0o600)?;
    Ok(key.to_vec())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;
    use crate::tests::live_agent::executor_name;

    fn loaded(path: &Path) -> Tokens {
        let tokens = Tokens::default();
        tokens.load_key(path).unwrap();
        tokens
    }

    #[test]
    fn a_token_is_valid_for_one_run_of_one_executor() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let token = loaded(&path).issue("f", "e", "c1").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        let (restarted, header) = (loaded(&path), format!("Bearer {token}"));
        let claims = restarted.verify(&header).unwrap();
        let (own, other) = (executor_name("e"), executor_name("other"));
        restarted.admit(&own, "c1");
        restarted.admit(&other, "c1");
        assert!(restarted.allows(&claims, &own));
        assert!(!restarted.allows(&claims, &other));
        restarted.admit(&own, "c2");
        assert!(!restarted.allows(&claims, &own), "a later run");

        assert!(loaded(&folder.path().join("other")).verify(&header).is_none(), "another key");
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let later = restarted.issue("f", "e", "c2").unwrap();
        let later = later.rsplit_once('.').unwrap().0;
        for wrong in [
            format!("Basic {token}"),
            format!("Bearer {signed}."),
            format!("Bearer {later}.{signature}"),
        ] {
            assert!(restarted.verify(&wrong).is_none(), "{wrong}");
        }
    }

    #[test]
    fn a_damaged_key_is_reported_and_kept() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "short").unwrap();
        let error = Tokens::default().load_key(file.path()).unwrap_err().to_string();
        assert!(error.contains("5 bytes, expected 32"), "{error}");
        assert_eq!(fs::read(file.path()).unwrap(), b"short");
    }
}
