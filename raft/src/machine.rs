//! The state machine trait that callers implement, and the types that it exchanges with the log.

use std::fmt::Debug;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use resources::types::id::LogIndex;
use resources::types::time::Timestamp;

/// Largest chunk that [`Machine::chunks`] may yield, in bytes.
pub const CHUNK_BYTES_MAX: usize = 1 << 20;

/// A replicated state machine.
///
/// Every replica applies the same batches in the same order, so everything here must be a
/// function of its arguments alone: no clock, no randomness, no iteration over hashed maps, no
/// floating point. An implementation cannot know which replica leads.
pub trait Machine: Default + Send + Sync + 'static {
    /// A request to change the state.
    type Command: Serialize + DeserializeOwned + Clone + Debug + Send + Sync + 'static;
    /// The result of a command. Its encoding enters the digest, so it must be deterministic too.
    type Response: Serialize + DeserializeOwned + Clone + Debug + Send + Sync + 'static;
    /// A side effect for the leader to execute. Replicas without a sink drop effects, so any effect
    /// that must not be lost has to be derivable from the state.
    type Effect: Debug + Send + 'static;
    /// A cheap, immutable snapshot of the state.
    type Snapshot: Send + Sync + 'static;

    /// The highest feature level that this build supports. Any change to the behaviour of `apply`
    /// or to the snapshot encoding needs a new level.
    const LEVEL: u32 = 1;

    /// Returns the active feature level. It only rises, through a command, once all members support
    /// the new level.
    fn level(&self) -> u32 {
        1
    }

    /// Returns the feature level that a command requires.
    fn required_level(_: &Self::Command) -> u32 {
        1
    }

    /// Returns the feature level that a command activates, if any.
    fn activated_level(_: &Self::Command) -> Option<u32> {
        None
    }

    /// Applies one log entry. This cannot fail: a rejection is a response.
    ///
    /// Returns exactly one pair per command, in order. A machine whose batches can take long calls
    /// `on_progress` after each command, or it counts as hung (see [`crate::Limits::apply_stall`]).
    fn apply(
        &mut self,
        index: LogIndex,
        batch: &Batch<Self::Command>,
        on_progress: impl Fn(),
    ) -> Vec<(Self::Response, Vec<Self::Effect>)>;

    /// Takes a snapshot of the state. Runs under the apply lock, so it must take a few milliseconds
    /// at most.
    fn snapshot(&self) -> Self::Snapshot;

    /// Serializes a snapshot. The bytes must be identical on every replica at the same index, and
    /// each chunk holds at most [`CHUNK_BYTES_MAX`] bytes.
    fn chunks(snapshot: &Self::Snapshot) -> impl Iterator<Item = Chunk>;

    /// Returns the same chunks in sections, so that unchanged ones need not be encoded again.
    fn sections(snapshot: &Self::Snapshot) -> impl Iterator<Item = Section<'_>> {
        std::iter::once(Section::of(Self::chunks(snapshot)))
    }

    /// Rebuilds the state from its chunks.
    ///
    /// # Errors
    /// [`CorruptSnapshot`] when the chunks are not what [`Machine::chunks`] yields.
    fn from_chunks(chunks: impl Iterator<Item = Chunk>) -> Result<Self, CorruptSnapshot>;
}

/// The payload of one log entry: commands, and the times the leader stamped on them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch<C> {
    /// Cluster time, which is monotonic and does not advance while there is no leader.
    pub at: Timestamp,
    /// Wall time of the leader, for display only.
    pub wall: Timestamp,
    /// The commands, in the order of application.
    pub commands: Vec<C>,
}

/// A piece of a snapshot, at most [`CHUNK_BYTES_MAX`] bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk(pub Vec<u8>);

/// Consecutive chunks of a snapshot, which are encoded on demand.
pub struct Section<'a> {
    /// Sections with the same id have the same chunks in all snapshots of one machine value. Only
    /// these may be skipped, and the others are read in order.
    pub id: Option<u64>,
    /// The chunks.
    pub chunks: Box<dyn Iterator<Item = Chunk> + 'a>,
}

impl<'a> Section<'a> {
    /// Creates a section without an id.
    pub fn of(chunks: impl Iterator<Item = Chunk> + 'a) -> Self {
        Self { id: None, chunks: Box::new(chunks) }
    }
}

/// A snapshot that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("snapshot cannot be read: {reason}")]
pub struct CorruptSnapshot {
    /// Description of the problem.
    pub reason: String,
}

impl CorruptSnapshot {
    /// Creates the error with the given reason.
    pub fn new(reason: impl ToString) -> Self {
        Self { reason: reason.to_string() }
    }
}

/// The result of a proposal that was committed by a quorum and applied locally.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed<R> {
    /// Log index of the entry.
    pub index: LogIndex,
    /// One response per command of the batch, in order.
    pub responses: Vec<R>,
}

/// An applied entry, as delivered to the leader's sink (see [`crate::Node::become_leader`]).
#[derive(Debug)]
pub struct AppliedBatch<M: Machine> {
    /// Log index of the entry.
    pub index: LogIndex,
    /// Cluster time of the entry.
    pub at: Timestamp,
    /// One pair per command, in order.
    pub outcomes: Vec<(M::Response, Vec<M::Effect>)>,
}
