//! The codec of tonic's streams. It checks a message's memory use before decoding it. Buffers
//! start small, because most streams are long-lived and nearly idle, and an emulator holds tens of
//! thousands.

use std::marker::PhantomData;

use bytes::{Buf as _, Bytes};
use prost::{Message, Name};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder};
use tonic_prost::ProstEncoder;

use crate::json::BinaryError;
use crate::limits;

/// Initial buffer size per direction. tonic's default is 8 KiB.
const BUFFER_BYTES: usize = 256;
/// Maximum size of pending messages that are batched into one write.
const BATCH_BYTES: usize = 32 << 10;

/// Protobuf, with small buffers.
#[derive(Debug, Clone)]
pub struct SmallBuffers<T, U> {
    marker: PhantomData<(T, U)>,
}

impl<T, U> Default for SmallBuffers<T, U> {
    fn default() -> Self {
        Self { marker: PhantomData }
    }
}

impl<T, U> Codec for SmallBuffers<T, U>
where
    T: Message + Send + 'static,
    U: Message + Name + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = CheckedDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, BATCH_BYTES))
    }
    fn decoder(&mut self) -> Self::Decoder {
        CheckedDecoder(PhantomData)
    }
}

/// Decodes the messages of a stream with [`decode`].
#[derive(Debug)]
pub struct CheckedDecoder<U>(PhantomData<U>);

impl<U: Message + Name + Default> Decoder for CheckedDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        decode(buffer.copy_to_bytes(buffer.remaining())).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, BATCH_BYTES)
    }
}

/// Decodes one gRPC message.
///
/// # Errors
/// `RESOURCE_EXHAUSTED` if it would take too much memory; `INTERNAL`, as gRPC prescribes, if the
/// bytes are not such a message.
pub fn decode<M: Message + Name + Default>(wire: Bytes) -> Result<M, Status> {
    let decoded = limits::check_memory::<M>(&wire).and_then(|()| Ok(M::decode(wire)?));
    decoded.map_err(|error| match error {
        BinaryError::Limit(exceeded) => Status::resource_exhausted(exceeded.to_string()),
        BinaryError::Malformed(_) | BinaryError::Missing(_) => Status::internal(error.to_string()),
    })
}
