//! Encodes messages as compact RecordIO records.

use axum::body::Bytes;
use edge::media::Media;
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
