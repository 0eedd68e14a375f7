//! Mesos' JSON mapping of protobuf, and binary decoding that enforces proto2's `required`. Both
//! directions go through the protobuf encoding, driven by generated tables. Doubles are printed in
//! their shortest form, such as `1.0` or `1e+30`.
//!
//! - `tables.rs`: the generated descriptions of all messages
//! - `node.rs`, `decode.rs`: parse JSON and transcode it to protobuf
//! - `direct.rs`: does both in one pass, for the usual valid body
//! - `encode.rs`, `scalar.rs`: transcode protobuf to JSON
//! - `required.rs`: finds missing required fields
//! - `names.rs`: finds unknown keys and enum values
//! - `list.rs`: bodies with several messages
//! - `error.rs`: the errors, in Mesos' wording

mod decode;
mod direct;
mod encode;
mod error;
mod list;
mod names;
mod node;
mod required;
pub(crate) mod scalar;
pub(crate) mod tables;

use bytes::Bytes;
use prost::{Message, Name};

pub use crate::json::error::{BinaryError, JsonError};
pub use crate::json::list::ElementDecoder;
pub use crate::json::names::{UnknownName, check_names};
pub use crate::json::node::{Node, parse};

use crate::json::decode::Transcoded;
use crate::json::encode::{EmptyArrays, Encoder};
use crate::json::tables::{MessageIndex, TABLES};
use crate::limits;

/// Maximum nesting depth of messages in a JSON body.
pub const DEPTH_MAX: usize = 64;

/// Prints a message of a Mesos package as compact JSON.
#[must_use]
pub fn encode<M: Message + Name>(message: &M) -> Vec<u8> {
    print(message, EmptyArrays::Omit)
}

/// Like [`encode`], but keeps the empty arrays that Mesos prints in GET responses (`"agents":[]`).
#[must_use]
pub fn encode_response<M: Message + Name>(response: &M) -> Vec<u8> {
    print(response, EmptyArrays::PrintMarked)
}

fn print<M: Message + Name>(message: &M, arrays: EmptyArrays) -> Vec<u8> {
    let wire = message.encode_to_vec();
    let mut out = Vec::with_capacity(wire.len() * 4);
    let encoder = Encoder { tables: &TABLES, arrays };
    encoder.message(TABLES.index_of::<M>(), &wire, &mut out);
    out
}

/// Decodes a JSON object as a message.
///
/// # Errors
/// Fails on invalid JSON, a value of the wrong type, a missing required field at any depth, or an
/// exceeded limit (see [`limits`]).
pub fn decode<M: Message + Name + Default>(json: &[u8]) -> Result<M, JsonError> {
    let index = TABLES.index_of::<M>();
    let transcoded = match direct::to_wire(&TABLES, index, json) {
        Some(transcoded) => transcoded,
        None => decode::to_wire(&TABLES, index, &parse(json)?, json.len())?,
    };
    if let Err(BinaryError::Limit(exceeded)) = limits::check(index, &transcoded.wire, json.len()) {
        return Err(exceeded.into());
    }
    build(index, transcoded)
}

/// Builds the message from wire bytes that this codec wrote.
fn build<M: Message + Default>(
    index: MessageIndex,
    transcoded: Transcoded,
) -> Result<M, JsonError> {
    let Transcoded { wire, is_complete } = transcoded;
    if !is_complete {
        let missing = required::missing(&TABLES, index, &wire).expect("this codec wrote the bytes");
        if !missing.is_empty() {
            return Err(JsonError::Missing(missing));
        }
    }
    Ok(M::decode(Bytes::from(wire)).expect("this codec wrote the bytes"))
}

/// Decodes a binary message and checks its required fields, which prost alone would default to
/// zero.
///
/// # Errors
/// Fails on malformed bytes, a missing required field at any depth, or an exceeded limit (see
/// [`limits`]).
pub fn decode_binary<M: Message + Name + Default>(wire: &[u8]) -> Result<M, BinaryError> {
    let index = TABLES.index_of::<M>();
    limits::check(index, wire, wire.len())?;
    let message = M::decode(Bytes::copy_from_slice(wire))?;
    let missing = required::missing(&TABLES, index, wire)?;
    if !missing.is_empty() {
        return Err(BinaryError::Missing(missing));
    }
    Ok(message)
}
