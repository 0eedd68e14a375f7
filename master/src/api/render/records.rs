//! Messages as records of a stream: compact, and each in its frame. Pure. Must not know what they
//! say. Next: `scheduler/mod.rs`.

use axum::body::Bytes;
use edge::media::Media;
use prost::{Message, Name};
use proto::{json, recordio};

/// The record of a message.
pub(crate) fn frame<M: Message + Name>(media: Media, message: &M) -> Bytes {
    let record = match media {
        Media::Json => json::encode_response(message),
        Media::Protobuf => message.encode_to_vec(),
    };
    recordio::frame(&record)
}
