//! Encodes messages as compact RecordIO records, and frames records for the transport.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::response::Response;
use edge::media::Media;
use futures::{Stream, StreamExt as _};
use http::Version;
use prost::{Message, Name};
use proto::{json, recordio};

/// Encodes a message and frames it as one record.
pub(crate) fn frame<M: Message + Name>(media: Media, message: &M) -> Bytes {
    let record = match media {
        Media::Json => json::encode_response(message),
        Media::Protobuf => message.encode_to_vec(),
    };
    recordio::frame(&record)
}

/// Builds a streaming response. Each record is one body frame, which hyper sends as one HTTP/1.1
/// chunk; some Mesos clients depend on that (see `docs/mesos/compatibility.md`).
pub(crate) fn respond(records: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    Response::new(Body::from_stream(records.map(Ok::<_, Infallible>)))
}

/// The transport framing of records that many responses share; see `server/chunk_writer.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Each record is one HTTP/1.1 chunk.
    Chunks,
    /// No framing: the protocol has no chunks, or their boundaries do not matter.
    Plain,
}

impl Framing {
    pub(crate) fn of(version: Version) -> Self {
        if version == Version::HTTP_11 { Self::Chunks } else { Self::Plain }
    }

    /// Returns a record with its framing, as byte slices.
    pub(crate) fn frame(self, record: Bytes) -> Vec<Bytes> {
        match self {
            Self::Chunks => vec![format!("{:x}\r\n", record.len()).into(), record, "\r\n".into()],
            Self::Plain => vec![record],
        }
    }

    /// Builds a response from already framed records, which may be split or joined anywhere. It
    /// must pass through `ChunkWriter::divert`, or hyper would chunk it a second time.
    pub(crate) fn respond(self, pieces: impl Stream<Item = Bytes> + Send + 'static) -> Response {
        let pieces = pieces.filter(|piece| std::future::ready(!piece.is_empty()));
        let mut response = respond(pieces);
        response.extensions_mut().insert(self);
        response
    }
}
