//! MessagePack for stored and replicated values.
//!
//! serde compiles the code of every type once for each reader or writer type, and there are
//! hundreds of stored types. All encoding therefore goes through one writer, `rmp-serde` on a
//! `Vec`, and all decoding through one [`Reader`].
//!
//! - `reader.rs`: splits the input into tokens, without generic code
//! - `deserialize.rs`: passes the tokens to serde

mod deserialize;
mod reader;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use self::reader::{Error, Reader};

/// Appends a value, with the names of its fields, so that later versions can add fields.
///
/// # Errors
/// Fails if the value refuses to be serialized, as a path does that is not UTF-8.
pub fn try_append<T: Serialize + ?Sized>(bytes: &mut Vec<u8>, value: &T) -> Result<(), Error> {
    rmp_serde::encode::write_named(bytes, value).map_err(serde::de::Error::custom)
}

/// Like [`try_append`], for plain data.
///
/// # Panics
/// If the value refuses to be serialized.
pub fn append<T: Serialize + ?Sized>(bytes: &mut Vec<u8>, value: &T) {
    try_append(bytes, value).expect("serializing plain data to memory cannot fail");
}

/// Encodes plain data; see [`append`].
#[must_use]
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    // Most commands and rows fit without growing the buffer.
    let mut bytes = Vec::with_capacity(512);
    append(&mut bytes, value);
    bytes
}

/// Appends a value without the names of its fields. Their order is then part of the format.
///
/// # Errors
/// As for [`try_append`].
pub fn try_append_compact<T: Serialize>(bytes: &mut Vec<u8>, value: &T) -> Result<(), Error> {
    rmp_serde::encode::write(bytes, value).map_err(serde::de::Error::custom)
}

/// Decodes the value at the start of `bytes`, in either form.
///
/// # Errors
/// Fails if the bytes are truncated or do not have the shape of `T`.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Error> {
    T::deserialize(&mut Reader::new(bytes))
}
