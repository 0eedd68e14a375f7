//! How any master knows a session that another one began: its password is made of its number and
//! of what all masters of the cluster know. Pure. Must not know the tree. Next: `notice.rs`.
//!
//! It is no secret, for a session gives nothing that others could not read. It keeps clients from
//! going on here with what they have seen elsewhere: under another cluster, under this one before
//! it was restored from a backup, or under a real ZooKeeper. Those begin anew.

use std::time::Duration;

use proto::zk::{Connect, Connected, PASSWORD_BYTES};
use resources::types::id::{ClusterId, Incarnation};
use sha2::{Digest, Sha256};

use super::tree::Mark;

/// How long a session may be silent: the bounds of a ZooKeeper that nobody has configured.
const SILENCE_MIN: Duration = Duration::from_secs(4);
const SILENCE_MAX: Duration = Duration::from_secs(40);

/// Whose sessions are known here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Realm {
    pub(super) cluster_id: ClusterId,
    pub(super) incarnation: Incarnation,
}

/// A client that may go on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Admitted {
    pub(super) mark: Mark,
    /// How long it may be silent.
    pub(super) silence_max: Duration,
}

impl Realm {
    fn password(&self, session_id: i64) -> [u8; PASSWORD_BYTES] {
        let text = format!("{}/{}/{session_id}", self.cluster_id, self.incarnation);
        let hash = Sha256::digest(text.as_bytes());
        *hash.first_chunk().expect("a hash of 32 bytes is longer than a password")
    }

    /// Answers a client's first record. One that asks for a new session gets `fresh_id`; nobody is
    /// admitted whose session is not known.
    pub(super) fn admit(&self, connect: &Connect, fresh_id: i64) -> (Connected, Option<Admitted>) {
        // Whoever asks whether the server is read-only would go on looking for one that is not.
        let is_read_only = connect.accepts_read_only.map(|_| false);
        let is_new = connect.session_id == 0;
        if !is_new && self.password(connect.session_id) != *connect.password {
            let password = [0; PASSWORD_BYTES];
            return (Connected { timeout_ms: 0, session_id: 0, password, is_read_only }, None);
        }
        let wanted = Duration::from_millis(u64::try_from(connect.timeout_ms).unwrap_or_default());
        let silence_max = wanted.clamp(SILENCE_MIN, SILENCE_MAX);
        let session_id = if is_new { fresh_id } else { connect.session_id };
        let connected = Connected {
            timeout_ms: i32::try_from(silence_max.as_millis()).expect("40 s are few milliseconds"),
            session_id,
            password: self.password(session_id),
            is_read_only,
        };
        let mark = if is_new { Mark::default() } else { Mark::from_zxid(connect.last_zxid) };
        (connected, Some(Admitted { mark, silence_max }))
    }
}
