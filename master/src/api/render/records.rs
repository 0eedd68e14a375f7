//! Encodes messages as compact RecordIO records, and streams them in a response.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::response::Response;
use edge::media::Media;
use futures::{Stream, StreamExt as _};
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
/// chunk; some Mesos clients depend on that (see `docs/compatibility.md`).
pub(crate) fn respond(records: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    Response::new(Body::from_stream(records.map(Ok::<_, Infallible>)))
}
