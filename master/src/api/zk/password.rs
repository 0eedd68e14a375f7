//! Session passwords. A password is derived from the session id, cluster id and incarnation, so any
//! master can resume a session that another one started.
//!
//! It is not a secret, since a session grants no extra access. It forces a new session on clients
//! whose state comes from another cluster, from this one before a restore, or from a real
//! ZooKeeper.

use std::time::Duration;

use proto::zk::{Connect, Connected, PASSWORD_BYTES};
use resources::types::id::{ClusterId, Incarnation};
use sha2::{Digest, Sha256};

use super::tree::TreeVersion;

/// The bounds on the session timeout, as in ZooKeeper's default configuration.
const SESSION_TIMEOUT_MIN: Duration = Duration::from_secs(4);
const SESSION_TIMEOUT_MAX: Duration = Duration::from_secs(40);

/// The cluster incarnation in which sessions are valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SessionScope {
    pub(super) cluster_id: ClusterId,
    pub(super) incarnation: Incarnation,
}

/// An accepted session.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AcceptedSession {
    pub(super) version: TreeVersion,
    /// The negotiated session timeout.
    pub(super) timeout: Duration,
}

impl SessionScope {
    fn password(&self, session_id: i64) -> [u8; PASSWORD_BYTES] {
        let text = format!("{}/{}/{session_id}", self.cluster_id, self.incarnation);
        let hash = Sha256::digest(text.as_bytes());
        *hash.first_chunk().expect("a hash of 32 bytes is longer than a password")
    }

    /// Handles a connect request. A new session gets `fresh_id`; one with a wrong password is
    /// reported as expired.
    pub(super) fn admit(
        &self,
        connect: &Connect,
        fresh_id: i64,
    ) -> (Connected, Option<AcceptedSession>) {
        // Report the server as writable, or the client would keep looking for one that is.
        let is_read_only = connect.accepts_read_only.map(|_| false);
        let is_new = connect.session_id == 0;
        if !is_new && self.password(connect.session_id) != *connect.password {
            let password = [0; PASSWORD_BYTES];
            return (Connected { timeout_ms: 0, session_id: 0, password, is_read_only }, None);
        }
        let wanted = Duration::from_millis(u64::try_from(connect.timeout_ms).unwrap_or_default());
        let timeout = wanted.clamp(SESSION_TIMEOUT_MIN, SESSION_TIMEOUT_MAX);
        let session_id = if is_new { fresh_id } else { connect.session_id };
        let connected = Connected {
            timeout_ms: i32::try_from(timeout.as_millis())
                .expect("the timeout is at most 40,000 ms"),
            session_id,
            password: self.password(session_id),
            is_read_only,
        };
        let version =
            if is_new { TreeVersion::default() } else { TreeVersion::from_zxid(connect.last_zxid) };
        (connected, Some(AcceptedSession { version, timeout }))
    }
}
