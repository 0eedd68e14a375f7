//! The backup format: a snapshot as a single file with its own checksums, so that it can be
//! verified offline.
//!
//! Layout: the line `holdfast snapshot 1`, one `holdfast.raft.SnapshotHead`, the number of
//! `holdfast.raft.SnapshotChunk` messages that it states, and the SHA-256 of all preceding bytes.
//! Each part after the first line is prefixed with its length (4 bytes, big endian).

use std::io::{self, Read};

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message;
use proto::holdfast::raft as wire;
use resources::types::id::{LogIndex, MasterId, Term};
use resources::types::time::Timestamp;
use thiserror::Error;

use crate::adapter::codec::DecodeError;
use crate::error::ProposeError;
use crate::hash::{Checksum, Sha256, checksum};
use crate::machine::{Chunk, Machine};
use crate::node::Node;
use crate::snapshot::store::{AppliedPosition, ChunkError, ChunkVerifier, SnapshotHeader};

/// First bytes of the file.
const MAGIC: &[u8] = b"holdfast snapshot 1\n";
/// Maximum size of a part: a chunk of 1 MiB plus its number and checksum, with a margin.
const MESSAGE_BYTES_MAX: u32 = 2 << 20;

/// A verified backup, in memory.
#[derive(Debug, Clone)]
pub struct Archive {
    pub(crate) head: SnapshotHeader,
    pub(crate) chunks: Vec<Chunk>,
    saved_at: Option<u64>,
}

/// Failure to read a backup.
#[derive(Debug, Error)]
pub enum ArchiveError {
    /// The file does not start with the magic line.
    #[error("it is not a Holdfast snapshot")]
    Magic,
    /// The file is truncated.
    #[error("it is truncated after {chunks} of {expected} chunks")]
    Truncated {
        /// Number of complete chunks.
        chunks: u64,
        /// Number of chunks that the header states.
        expected: u64,
    },
    /// The file is corrupt.
    #[error("it is damaged: {reason}")]
    Damaged {
        /// Description of the problem.
        reason: String,
    },
    /// The file was written by a newer build.
    #[error("{reason}")]
    Version {
        /// A message with the required version.
        reason: String,
    },
    /// An I/O error occurred.
    #[error("it cannot be read")]
    Io(#[source] io::Error),
}

impl Archive {
    /// Reads a backup and verifies all its checksums.
    ///
    /// # Errors
    /// See [`ArchiveError`].
    pub fn read(inner: impl Read) -> Result<Self, ArchiveError> {
        let mut inner = HashingReader { inner, hash: Sha256::default() };
        let mut magic = [0; MAGIC.len()];
        match inner.read_exact(&mut magic) {
            Ok(()) if magic == *MAGIC => {}
            Ok(()) => return Err(ArchiveError::Magic),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(ArchiveError::Magic);
            }
            Err(error) => return Err(ArchiveError::Io(error)),
        }
        let no_header = ArchiveError::Truncated { chunks: 0, expected: 0 };
        let head = message(&mut inner)?.ok_or(no_header)?;
        let head = wire::SnapshotHead::decode(head.as_slice()).map_err(DecodeError::from);
        let saved_at = head.as_ref().ok().map(|it| it.saved_at).filter(|it| *it > 0);
        let head = head.and_then(SnapshotHeader::from_wire).map_err(undecodable)?;
        let (mut verifier, mut chunks) = (ChunkVerifier::default(), Vec::new());
        for found in 0..head.chunks {
            let truncated = ArchiveError::Truncated { chunks: found, expected: head.chunks };
            let bytes = message(&mut inner)?.ok_or(truncated)?;
            let chunk = wire::SnapshotChunk::decode(bytes.as_slice()).map_err(DecodeError::from);
            let chunk = chunk.map_err(undecodable)?;
            verifier.add(chunk.number, &chunk.data, &chunk.checksum).map_err(damaged)?;
            chunks.push(Chunk(chunk.data.to_vec()));
        }
        verifier.finish(&head).map_err(damaged)?;
        let file_checksum = inner.hash.clone().finalize();
        let truncated = ArchiveError::Truncated { chunks: head.chunks, expected: head.chunks };
        if message(&mut inner)?.ok_or(truncated)?.as_slice() != file_checksum.as_slice() {
            let reason = "the file's checksum does not match".to_owned();
            return Err(ArchiveError::Damaged { reason });
        }
        if try_read_exact(&mut inner, &mut [0])? {
            let reason = "unexpected data after the checksum".to_owned();
            return Err(ArchiveError::Damaged { reason });
        }
        Ok(Self { head, chunks, saved_at })
    }

    /// Returns the Unix time in seconds at which the backup was taken. Releases up to 0.6.0 did not
    /// record it.
    #[must_use]
    pub const fn saved_at(&self) -> Option<u64> {
        self.saved_at
    }

    /// Returns the index of the last entry that the backup covers.
    #[must_use]
    pub fn index(&self) -> LogIndex {
        LogIndex(self.head.position.last.map_or(0, |last| last.index))
    }

    /// Returns the term of the last entry that the backup covers.
    #[must_use]
    pub fn term(&self) -> Term {
        Term(self.head.position.last.map_or(0, |last| last.committed_leader_id().term))
    }

    /// Returns the members at the time of the backup, with their peer addresses.
    #[must_use]
    pub fn members(&self) -> Vec<(MasterId, String)> {
        let membership = self.head.position.membership.membership();
        membership.nodes().map(|(id, peer)| (MasterId(*id), peer.addr.clone())).collect()
    }

    /// Returns the size of the serialized state in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.0.len() as u64).sum()
    }

    /// Returns the serialized state.
    pub fn chunks(&self) -> impl Iterator<Item = Vec<u8>> {
        self.chunks.iter().map(|chunk| chunk.0.clone())
    }

    /// Deserializes the state.
    ///
    /// # Errors
    /// Fails if this build cannot decode the chunks.
    pub fn to_machine<M: Machine>(&self) -> Result<M, ArchiveError> {
        M::from_chunks(self.chunks.iter().cloned())
            .map_err(|error| ArchiveError::Damaged { reason: error.to_string() })
    }

    /// Replaces the state and keeps the position, for a restore that modifies the state.
    #[must_use]
    pub fn with_state<M: Machine>(self, snapshot: &M::Snapshot) -> Self {
        Self { chunks: M::chunks(snapshot).collect(), ..self }
    }
}

/// A reader that hashes the bytes it reads.
struct HashingReader<R> {
    inner: R,
    hash: Sha256,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(bytes)?;
        self.hash.update(&bytes[..read]);
        Ok(read)
    }
}

fn damaged(error: ChunkError) -> ArchiveError {
    ArchiveError::Damaged { reason: error.to_string() }
}

fn undecodable(error: DecodeError) -> ArchiveError {
    match error {
        DecodeError::Version { .. } => ArchiveError::Version { reason: error.to_string() },
        other => ArchiveError::Damaged { reason: other.to_string() },
    }
}

/// Reads the next length-prefixed part. Returns `None` at the end of the file, even within a part.
fn message(from: &mut impl Read) -> Result<Option<Vec<u8>>, ArchiveError> {
    let mut length = [0; 4];
    if !try_read_exact(from, &mut length)? {
        return Ok(None);
    }
    let length = u32::from_be_bytes(length);
    if length > MESSAGE_BYTES_MAX {
        let reason = format!("a part has {length} bytes; the limit is {MESSAGE_BYTES_MAX}");
        return Err(ArchiveError::Damaged { reason });
    }
    let mut bytes = vec![0; length as usize];
    Ok(try_read_exact(from, &mut bytes)?.then_some(bytes))
}

fn try_read_exact(from: &mut impl Read, bytes: &mut [u8]) -> Result<bool, ArchiveError> {
    match from.read_exact(bytes) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(ArchiveError::Io(error)),
    }
}

/// An iterator over the parts of a backup. It holds the chunks that it has not yet returned.
pub struct Export {
    head: SnapshotHeader,
    saved_at: u64,
    chunks: std::vec::IntoIter<(Chunk, Checksum)>,
    next: Part,
    hash: Sha256,
}

#[derive(Clone, Copy)]
enum Part {
    Head,
    Chunk(u64),
    Checksum,
    Done,
}

impl Export {
    fn new(position: AppliedPosition, chunks: impl Iterator<Item = Chunk>) -> Self {
        let (mut overall, mut length) = (Sha256::default(), 0);
        let with_checksum = |chunk: Chunk| {
            let sum = checksum(&chunk.0);
            overall.update(sum);
            length += chunk.0.len() as u64;
            (chunk, sum)
        };
        let chunks = chunks.map(with_checksum).collect::<Vec<_>>().into_iter();
        let checksum = overall.finalize();
        let head = SnapshotHeader { position, chunks: chunks.len() as u64, checksum, length };
        Self { head, saved_at: 0, chunks, next: Part::Head, hash: Sha256::default() }
    }

    /// Records the wall time of the backup in its header.
    #[must_use]
    pub const fn dated(mut self, now: Timestamp) -> Self {
        self.saved_at = now.since(Timestamp::from_nanos(0)).as_secs();
        self
    }

    /// Returns the index of the last entry that the backup covers.
    #[must_use]
    pub fn index(&self) -> LogIndex {
        LogIndex(self.head.position.last.map_or(0, |last| last.index))
    }

    /// Returns chunk `number`, or the checksum if there are no more chunks.
    fn chunk_or_end(&self, number: u64) -> Part {
        if number < self.head.chunks { Part::Chunk(number) } else { Part::Checksum }
    }
}

impl Iterator for Export {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut bytes = BytesMut::new();
        match self.next {
            Part::Done => return None,
            Part::Head => {
                bytes.put_slice(MAGIC);
                let head = wire::SnapshotHead { saved_at: self.saved_at, ..self.head.to_wire() };
                put(&mut bytes, &head.encode_to_vec());
                self.next = self.chunk_or_end(0);
            }
            Part::Chunk(number) => {
                let (Chunk(data), sum) = self.chunks.next().expect("the header counts the chunks");
                let (data, checksum) = (data.into(), sum.to_vec().into());
                let chunk = wire::SnapshotChunk { number, data, checksum };
                put(&mut bytes, &chunk.encode_to_vec());
                self.next = self.chunk_or_end(number + 1);
            }
            Part::Checksum => {
                let file_checksum = std::mem::take(&mut self.hash).finalize();
                put(&mut bytes, &file_checksum);
                self.next = Part::Done;
            }
        }
        self.hash.update(&bytes);
        Some(Ok(bytes.freeze()))
    }
}

fn put(bytes: &mut BytesMut, part: &[u8]) {
    bytes.put_u32(u32::try_from(part.len()).unwrap_or(u32::MAX));
    bytes.put_slice(part);
}

impl<M: Machine> Node<M> {
    /// Returns everything applied locally as a backup. It is serialized in memory, because a stored
    /// snapshot needs space beside the previous one, and could fill the disk.
    ///
    /// # Errors
    /// `Stopped`, or `NotLeader` in quarantine.
    pub async fn export(&self) -> Result<Export, ProposeError> {
        let encode = |position, state: &M::Snapshot| Export::new(position, M::chunks(state));
        let export = self.inner.state.read_in_background(encode).await;
        let export = export.map_err(|_| ProposeError::Stopped)?;
        let export = export.ok_or(ProposeError::NotLeader { leader: None })?;
        // A node that has applied nothing has no state to restore.
        export.head.position.last.map(|_| export).ok_or(ProposeError::Stopped)
    }
}
