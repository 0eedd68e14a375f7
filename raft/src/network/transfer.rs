//! Sends a snapshot as a stream of chunks, and receives and verifies one. Transfers can resume
//! after an interruption. Chunks are read, hashed and written outside the consensus thread.

use std::io;
use std::sync::Arc;

use futures::{Stream, StreamExt, stream};
use proto::holdfast::raft as wire;
use tokio::sync::OwnedMutexGuard;
use tonic::{Status, Streaming};

use super::server::invalid;
use crate::adapter::codec;
use crate::adapter::types::Vote;
use crate::snapshot::download::SnapshotDownload;
use crate::snapshot::store::{SnapshotHandle, SnapshotHeader, SnapshotSource};

/// Streams a snapshot from chunk `from`, reading chunks lazily. A read error ends the stream, and
/// the receiver then rejects the incomplete snapshot.
pub(super) fn parts(
    vote: &Vote,
    handle: SnapshotHandle,
    from: u64,
) -> impl Stream<Item = wire::SnapshotPart> + Send + 'static {
    use wire::snapshot_part::Part;
    let opening = wire::SnapshotOpening {
        vote: Some(codec::vote_to_wire(vote)),
        head: Some(handle.head.to_wire()),
        from,
    };
    let opening = wire::SnapshotPart { part: Some(Part::Opening(opening)) };
    let chunks = stream::unfold((from, handle.lease(), handle), move |state| async move {
        let (number, mut lease, handle) = state;
        let is_done = number >= handle.head.chunks;
        // The transfer counts as started once a second chunk is requested, because the first was
        // then sent. If it is dropped after that, the snapshot is retained for a resume.
        if let Some(lease) = &mut lease {
            lease.set_incomplete(number > from && !is_done);
        }
        if is_done {
            return None;
        }
        let read = handle.read_in_background(move |handle| read_part(handle, number)).await;
        let part = read.inspect_err(|error| {
            // The store logs damage, and a replaced snapshot is no fault.
            tracing::debug!(%error, number, "cannot read a chunk; snapshot transfer aborted");
        });
        Some((part.ok()?, (number + 1, lease, handle)))
    });
    stream::once(std::future::ready(opening)).chain(chunks.fuse().boxed())
}

fn read_part(handle: &SnapshotHandle, number: u64) -> io::Result<wire::SnapshotPart> {
    let data = handle.chunk(number)?;
    let checksum = crate::hash::checksum(&data).to_vec().into();
    let chunk = wire::SnapshotChunk { number, data, checksum };
    Ok(wire::SnapshotPart { part: Some(wire::snapshot_part::Part::Chunk(chunk)) })
}

/// A completely received snapshot. No other download starts until this is dropped.
pub(crate) struct ReceivedSnapshot {
    pub(crate) vote: Vote,
    pub(crate) handle: SnapshotHandle,
    download: Arc<SnapshotDownload>,
    _lock: OwnedMutexGuard<()>,
}

impl ReceivedSnapshot {
    /// Deletes the download, after it was installed or is no longer needed.
    pub(crate) async fn discard(self) {
        drop(self.handle);
        if let Err(error) = self.download.run(SnapshotDownload::discard).await {
            tracing::warn!(%error, "cannot remove the downloaded snapshot");
        }
    }
}

/// Receives a snapshot and verifies all of it, without installing it.
pub(super) async fn receive(
    download: &Arc<SnapshotDownload>,
    mut parts: Streaming<wire::SnapshotPart>,
) -> Result<ReceivedSnapshot, Status> {
    use wire::snapshot_part::Part;
    let Some(Part::Opening(opening)) = parts.message().await?.and_then(|part| part.part) else {
        return Err(invalid("a snapshot transfer must start with an opening message"));
    };
    let vote = opening.vote.ok_or_else(|| invalid("the opening message has no vote"))?;
    let head = opening.head.ok_or_else(|| invalid("the opening message has no snapshot header"))?;
    let head = SnapshotHeader::from_wire(head).map_err(invalid)?;
    let mut lock = download.lock().await;
    download.run(move |it| it.begin(&head, opening.from)).await.map_err(invalid)?;
    while let Some(part) = parts.message().await? {
        let Some(Part::Chunk(chunk)) = part.part else {
            return Err(invalid("expected a chunk"));
        };
        // The job owns the lock, because it continues if this transfer is cancelled.
        let target = download.clone();
        let added = download.executor.run(move || target.add(&chunk).map(|()| lock));
        lock = added.await?.map_err(invalid)?;
    }
    let head = download.run(SnapshotDownload::finish).await.map_err(invalid)?;
    let handle = SnapshotHandle { head, source: SnapshotSource::Received(download.clone()) };
    let (vote, download) = (codec::vote_from_wire(&vote), download.clone());
    Ok(ReceivedSnapshot { vote, handle, download, _lock: lock })
}

/// Returns the chunk at which to resume, or 0 if the peer's chunks are from another snapshot.
pub(super) async fn first_chunk(handle: &SnapshotHandle, progress: &wire::SnapshotReached) -> u64 {
    let chunks = progress.chunks;
    let checksum = handle.read_in_background(move |handle| handle.checksum_of(chunks));
    let is_prefix = (1..=handle.head.chunks).contains(&chunks)
        && checksum.await.is_ok_and(|checksum| checksum.as_slice() == &progress.checksum[..]);
    if is_prefix { chunks } else { 0 }
}
