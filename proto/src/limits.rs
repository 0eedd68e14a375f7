//! Limits on one request, checked on its encoded form before the message is built.
//!
//! Two bytes on the wire can decode to a struct of hundreds, so the size of a body does not bound
//! its memory use. The check walks the bytes with the descriptor tables, without allocating, and
//! adds up the decoded size and the list lengths. `proto/codegen/` assigns each field to its
//! limit.

use prost::{DecodeError, Name};
use thiserror::Error;

use crate::fields::{Fields, Raw};
use crate::json::BinaryError;
use crate::json::tables::{Field, FieldKind, MessageIndex, Shape, TABLES};

/// Messages up to this size cannot exceed a limit, so ordinary calls skip the check.
const UNCHECKED_BYTES_MAX: usize = 256;
/// prost's recursion limit. It fails on anything deeper without decoding it.
const DEPTH_MAX: usize = 100;

/// Something that is counted in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// `Resource` messages, in all lists together.
    Resources,
    /// Intervals and set items, in all resources together.
    RangesAndItems,
    /// Operations of an ACCEPT, an EXPLAIN or a transaction.
    Operations,
    /// Tasks to launch.
    Tasks,
    /// Offer ids of an ACCEPT.
    AcceptedOffers,
    /// Roles of a framework, or of an update of quota or weights.
    Roles,
    /// Machines of a maintenance call.
    Machines,
    /// Attribute constraints on offers.
    Constraints,
    /// Regular expressions among those constraints.
    Patterns,
    /// Bytes of the longest regular expression.
    PatternBytes,
    /// Entries of all other lists and maps together.
    OtherEntries,
    /// Values of a JSON body, at any depth.
    JsonValues,
}

impl Limit {
    const ALL: [Self; 12] = [
        Self::Resources,
        Self::RangesAndItems,
        Self::Operations,
        Self::Tasks,
        Self::AcceptedOffers,
        Self::Roles,
        Self::Machines,
        Self::Constraints,
        Self::Patterns,
        Self::PatternBytes,
        Self::OtherEntries,
        Self::JsonValues,
    ];

    /// Returns the maximum per request.
    #[must_use]
    pub const fn max(self) -> usize {
        self.definition().0
    }

    const fn definition(self) -> (usize, &'static str) {
        match self {
            // More resources than this never fit into a log entry.
            Self::Resources => (16_384, "resources"),
            Self::RangesAndItems => (65_536, "ranges and set items"),
            Self::Operations => (8_192, "operations"),
            Self::Tasks => (8_192, "tasks"),
            Self::AcceptedOffers => (8_192, "accepted offers"),
            Self::Roles => (8_192, "roles"),
            Self::Machines => (65_536, "machines"),
            Self::Constraints => (4_096, "offer constraints"),
            Self::Patterns => (256, "regular expressions"),
            Self::PatternBytes => (1_024, "bytes in one regular expression"),
            Self::OtherEntries => (262_144, "list entries"),
            Self::JsonValues => (1_048_576, "JSON values"),
        }
    }

    pub(crate) fn check(self, found: usize) -> Result<(), LimitExceeded> {
        if found > self.max() { Err(LimitExceeded::Count { limit: self, found }) } else { Ok(()) }
    }
}

/// A request is over a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum LimitExceeded {
    /// A count exceeds its limit.
    #[error(
        "Found {found} {} in the request; the limit is {}. Send fewer in one request",
        limit.definition().1,
        limit.max()
    )]
    Count {
        /// The kind of item that was counted.
        limit: Limit,
        /// How many were found before the check stopped.
        found: usize,
    },
    /// It would take too much memory for its size.
    #[error(
        "Decoding the request of {encoded} bytes would take {decoded} bytes of memory; the limit \
         for that size is {}. Remove empty list entries, or send fewer in one request",
        decoded_bytes_max(*encoded)
    )]
    Memory {
        /// Its size as sent.
        encoded: usize,
        /// The estimated size of its structs.
        decoded: usize,
    },
}

/// The memory allowed for a message of `encoded` bytes. Long lists of valid resources expand
/// 12-fold. Minimal tasks expand up to 50-fold, but only a few thousand fit into one call.
fn decoded_bytes_max(encoded: usize) -> usize {
    const HEAD_BYTES: usize = 512 << 10;
    HEAD_BYTES + 48 * encoded.min(HEAD_BYTES) + 16 * encoded
}

/// Checks only the memory that a message would take. gRPC uses this, because an agent reports all
/// its reservations and tasks in one message.
///
/// # Errors
/// Fails if the message would take too much memory or is malformed.
pub fn check_memory<M: Name>(wire: &[u8]) -> Result<(), BinaryError> {
    if wire.len() <= UNCHECKED_BYTES_MAX {
        return Ok(());
    }
    let mut meter = Meter::new(wire.len());
    meter.add_message(TABLES.index_of::<M>(), wire)?;
    Ok(meter.check_memory()?)
}

/// Checks all limits on a request that was `encoded` bytes as sent.
pub(crate) fn check(index: MessageIndex, wire: &[u8], encoded: usize) -> Result<(), BinaryError> {
    if wire.len() <= UNCHECKED_BYTES_MAX {
        return Ok(());
    }
    let mut meter = Meter::new(encoded);
    meter.add_message(index, wire)?;
    Ok(meter.check()?)
}

/// Running totals for one request.
#[derive(Debug)]
pub(crate) struct Meter {
    encoded: usize,
    decoded: usize,
    counts: [usize; Limit::ALL.len()],
}

impl Meter {
    pub(crate) const fn new(encoded: usize) -> Self {
        Self { encoded, decoded: 0, counts: [0; Limit::ALL.len()] }
    }

    /// Counts one list element of `bytes` in memory.
    pub(crate) const fn add_element(&mut self, limit: Limit, bytes: usize) {
        self.counts[limit as usize] += 1;
        self.decoded += bytes;
    }

    /// Counts everything that a message contains.
    ///
    /// Malformed bytes must not be passed on to prost: it decodes a field that overruns its parent
    /// message in full before it reports the overrun.
    pub(crate) fn add_message(
        &mut self,
        index: MessageIndex,
        wire: &[u8],
    ) -> Result<(), DecodeError> {
        self.walk(index, wire, 0)
    }

    fn walk(&mut self, index: MessageIndex, wire: &[u8], depth: usize) -> Result<(), DecodeError> {
        if depth > DEPTH_MAX {
            return Ok(());
        }
        let table = TABLES.message(index);
        for field in Fields(wire) {
            let (number, raw) = field?;
            let Some(position) = table.by_number(number) else { continue };
            let field = &table.fields[position];
            self.add_field(field, raw);
            if let (FieldKind::Message(nested), Raw::Delimited(payload)) = (field.kind, raw) {
                self.walk(nested, payload, depth + 1)?;
            }
        }
        Ok(())
    }

    fn add_field(&mut self, field: &Field, raw: Raw<'_>) {
        let payload = if let Raw::Delimited(payload) = raw { payload } else { &[] };
        let values = match field.kind {
            FieldKind::String | FieldKind::Bytes | FieldKind::Message(_) => 1,
            // A packed list has at most one number per byte.
            _ if field.shape == Shape::List => payload.len().max(1),
            _ => 1,
        };
        self.decoded = self.decoded.saturating_add(values * field.heap_bytes);
        let Some(limit) = field.limit else { return };
        let count = &mut self.counts[limit as usize];
        match limit {
            Limit::PatternBytes => *count = payload.len().max(*count),
            _ => *count += values,
        }
    }

    pub(crate) fn check(&self) -> Result<(), LimitExceeded> {
        Limit::ALL.iter().try_for_each(|limit| limit.check(self.counts[*limit as usize]))?;
        self.check_memory()
    }

    fn check_memory(&self) -> Result<(), LimitExceeded> {
        let Self { encoded, decoded, .. } = *self;
        if decoded > decoded_bytes_max(encoded) {
            return Err(LimitExceeded::Memory { encoded, decoded });
        }
        Ok(())
    }
}
