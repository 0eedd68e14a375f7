//! The buffers of a gRPC stream. Most say little and stay open for long, and an emulator holds
//! tens of thousands: buffers begin small and grow with what is said. Must not know any message.
//! Next: `convert.rs`.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstCodec, ProstDecoder, ProstEncoder};

/// Bytes that a stream has ready, each way; the library's own default is 8 KiB.
const BUFFER_BYTES: usize = 256;
/// Bytes of waiting messages that are sent as one.
const JOINED_BYTES: usize = 32 << 10;

/// Protobuf, with small buffers.
#[derive(Debug, Clone)]
pub struct SmallBuffers<T, U> {
    both: PhantomData<(T, U)>,
}

impl<T, U> Default for SmallBuffers<T, U> {
    fn default() -> Self {
        Self { both: PhantomData }
    }
}

impl<T, U> Codec for SmallBuffers<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(BufferSettings::new(BUFFER_BYTES, JOINED_BYTES))
    }
    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<T, U>::raw_decoder(BufferSettings::new(BUFFER_BYTES, JOINED_BYTES))
    }
}
