//! Sends a snapshot as a stream of chunks, and receives and verifies one. Transfers can resume
//! after an interruption.

use std::sync::Arc;

use futures::{Stream, StreamExt, stream};
use proto::holdfast::raft as wire;
use tokio::sync::OwnedMutexGuard;
use tonic::{Status, Streaming};

use super::server::invalid;
use crate::adapter::codec;
use crate::adapter::types::Vote;
use crate::snapshot::download::Partial;
use crate::snapshot::store;
use crate::snapshot::store::{Head, Image, Source};

/// Streams a snapshot from chunk `from`, reading chunks lazily. A read error ends the stream, and
/// the receiver then rejects the incomplete snapshot.
pub(super) fn parts(
    vote: &Vote,
    image: Image,
    from: u64,
) -> impl Stream<Item = wire::SnapshotPart> + Send + 'static {
    use wire::snapshot_part::Part;
    let opening = wire::SnapshotOpening {
        vote: Some(codec::vote_to_wire(vote)),
        head: Some(image.head.to_wire()),
        from,
    };
    let opening = wire::SnapshotPart { part: Some(Part::Opening(opening)) };
    let mut serving = image.serve();
    let chunks = stream::unfold(from, move |number| {
        // The transfer counts as started once a second chunk is requested, because the first was
        // then sent. If it is dropped after that, the snapshot is retained for a resume.
        serving.iter_mut().for_each(|serving| serving.owe(number > from));
        let serving = &mut serving;
        let chunk = (number < image.head.chunks).then(|| image.chunk(number));
        std::future::ready(match chunk {
            Some(Ok(data)) => {
                let checksum = store::checksum(&data).to_vec().into();
                let chunk = wire::SnapshotChunk { number, data, checksum };
                Some((wire::SnapshotPart { part: Some(Part::Chunk(chunk)) }, number + 1))
            }
            Some(Err(error)) => {
                tracing::warn!(%error, number, "cannot read a chunk; snapshot transfer aborted");
                None
            }
            None => {
                serving.iter_mut().for_each(|serving| serving.owe(false));
                None
            }
        })
    });
    stream::once(std::future::ready(opening)).chain(chunks)
}

/// A completely received snapshot. No other download starts until this is dropped.
pub(crate) struct Received {
    pub(crate) vote: Vote,
    pub(crate) image: Image,
    partial: Arc<Partial>,
    _turn: OwnedMutexGuard<()>,
}

impl Received {
    /// Deletes the download, after it was installed or is no longer needed.
    pub(crate) fn forget(self) {
        drop(self.image);
        if let Err(error) = self.partial.forget() {
            tracing::warn!(%error, "cannot remove the downloaded snapshot");
        }
    }
}

/// Receives a snapshot and verifies all of it, without installing it.
pub(super) async fn receive(
    partial: &Arc<Partial>,
    mut parts: Streaming<wire::SnapshotPart>,
) -> Result<Received, Status> {
    use wire::snapshot_part::Part;
    let Some(Part::Opening(opening)) = parts.message().await?.and_then(|part| part.part) else {
        return Err(invalid("a snapshot starts with its opening"));
    };
    let vote = opening.vote.ok_or_else(|| invalid("the opening has no vote"))?;
    let head = opening.head.ok_or_else(|| invalid("the opening has no head"))?;
    let head = Head::from_wire(head).map_err(invalid)?;
    let turn = partial.turn().await;
    partial.begin(&head, opening.from).map_err(invalid)?;
    while let Some(part) = parts.message().await? {
        let Some(Part::Chunk(chunk)) = part.part else {
            return Err(invalid("a chunk was due"));
        };
        partial.add(&chunk).map_err(invalid)?;
    }
    let head = partial.finish().map_err(invalid)?;
    let image = Image { head, source: Source::Received(partial.clone()) };
    let (vote, partial) = (codec::vote_from_wire(&vote), partial.clone());
    Ok(Received { vote, image, partial, _turn: turn })
}

/// Returns the chunk at which to resume, or 0 if the peer's chunks are from another snapshot.
pub(super) fn first_chunk(image: &Image, reached: &wire::SnapshotReached) -> u64 {
    let is_of_it = reached.chunks <= image.head.chunks
        && image
            .checksum_of(reached.chunks)
            .is_ok_and(|checksum| checksum.as_slice() == &reached.checksum[..]);
    if is_of_it { reached.chunks } else { 0 }
}
