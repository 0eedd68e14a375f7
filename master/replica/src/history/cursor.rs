//! Event cursors, and the fingerprints that tell apart two logs with the same indexes.
//!
//! The cursor `14-2` means the second event of log entry 14, and `14` means the whole entry.
//! Indexes repeat after `snapshot restore`, after `recover`, and when all masters go back to copies
//! of their disks. From a cluster's first restore on, its cursors therefore end with a fingerprint
//! of their entry, as in `14-2-h5c1e09af`. Masters that went back to copies of their disks cannot
//! know that until an agent shows them a later state, so their cursors get fingerprints only then.

use std::fmt;
use std::str::FromStr;

use resources::types::id::LogIndex;
use thiserror::Error;

use crate::state::State;

/// Identifies the last applied entry. Indexes, terms and even the incarnation repeat when all
/// masters go back to copies of their disks, but the times that leaders put on entries do not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fingerprint(u32);

impl Fingerprint {
    /// Uses only the state, so that a master that starts from a snapshot agrees with the others.
    /// Clients store the result: the inputs and the hash (FNV-1a) must not change.
    pub(super) fn of(state: &State) -> Option<Self> {
        // Programs may parse the released form, so it stays for as long as it is unambiguous.
        if !state.reuses_indexes() {
            return None;
        }
        let words = [
            state.clock().as_nanos(),
            state.leader().map_or(0, |leader| leader.elected_at.as_nanos()),
            state.incarnation().0,
            u64::from(state.is_restored()),
        ];
        let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        let hash = words.into_iter().flat_map(u64::to_le_bytes).fold(0x811c_9dc5, mix);
        Some(Self(hash))
    }

    fn parse(text: &str) -> Result<Self, InvalidCursor> {
        let is_valid = text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u32::from_str_radix(text, 16).ok().filter(|_| is_valid).map(Self).ok_or(InvalidCursor)
    }
}

/// The position of an event, from which clients can resume at any master. Only cursors of one
/// history are comparable, so a client's cursor goes through [`super::History::resolve`] first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventCursor {
    /// Index of the log entry.
    pub index: LogIndex,
    /// Number of the event within the entry, starting at 1.
    pub number: u32,
    /// Absent until the first restore, and if a client gives only a position.
    pub(super) fingerprint: Option<Fingerprint>,
}

impl EventCursor {
    /// Returns the cursor after all events of an entry. `state` is the state after that entry.
    #[must_use]
    pub fn end_of(index: LogIndex, state: &State) -> Self {
        Self { fingerprint: Fingerprint::of(state), ..Self::plain(index) }
    }

    pub(super) const fn plain(index: LogIndex) -> Self {
        Self { index, number: u32::MAX, fingerprint: None }
    }

    /// Returns whether the cursor follows all events of its entry.
    #[must_use]
    pub const fn is_end_of_entry(self) -> bool {
        self.number == u32::MAX
    }
}

/// `57-3-h0badcafe`, or `57-h0badcafe` for the end of an entry. Released command lines accept only
/// letters, digits and hyphens.
impl fmt::Display for EventCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.index)?;
        if !self.is_end_of_entry() {
            write!(f, "-{}", self.number)?;
        }
        self.fingerprint.map_or(Ok(()), |Fingerprint(hash)| write!(f, "-h{hash:08x}"))
    }
}

/// A string that is not a valid cursor.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("expected a log index, or an event cursor such as 57-3")]
pub struct InvalidCursor;

impl FromStr for EventCursor {
    type Err = InvalidCursor;
    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        let (text, fingerprint) = match text.split_once("-h") {
            Some((position, hash)) => (position, Some(Fingerprint::parse(hash)?)),
            None => (text, None),
        };
        // Reject a leading `+`, which `parse` would accept.
        let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        let (index, number) = text.split_once('-').map_or((text, None), |(i, n)| (i, Some(n)));
        if !is_digits(index) || !number.is_none_or(is_digits) {
            return Err(InvalidCursor);
        }
        let index = LogIndex(index.parse().map_err(|_| InvalidCursor)?);
        let number = number.map_or(Ok(u32::MAX), |number| number.parse());
        Ok(Self { index, number: number.map_err(|_| InvalidCursor)?, fingerprint })
    }
}
