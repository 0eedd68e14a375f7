//! gRPC framing for agent streams: a compression flag (always 0), a big-endian 32-bit length and
//! the message.
//!
//! No buffer is retained between messages. tonic's streams keep the largest buffer they ever needed
//! in each direction, which adds about 0.5 GiB to a leader of 50,000 busy agents.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use agent_protocol::message::MasterMessage;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::channel::mpsc;
use futures::{FutureExt as _, StreamExt as _};
use http::HeaderMap;
use hyper::body::{Body, Frame};
use prost::Message;
use proto::convert::agent::master_to_wire;
use thiserror::Error;
use tokio::sync::oneshot;
use tonic::Status;

use crate::api::grpc::secrets::SessionToken;
use crate::api::request::refusals::Attempt;
use crate::leader::Fenced;

/// The size of a frame header.
const HEADER_BYTES: usize = 5;
/// The maximum size of an agent message. A registration contains everything the agent declares.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Queued messages are coalesced until they reach this size.
const COALESCE_BYTES: usize = 32 << 10;

/// Buffers inbound bytes until they form a complete message.
#[derive(Debug, Default)]
pub(super) struct Inbound {
    buffer: BytesMut,
}

/// A framing error that ends the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(super) enum BadFrame {
    #[error("compressed messages are not supported")]
    Compressed,
    #[error("a message has {bytes} bytes, more than {MESSAGE_BYTES_MAX}")]
    TooLong { bytes: usize },
    #[error("the stream ended in the middle of a message")]
    Truncated,
}

impl From<BadFrame> for Status {
    fn from(bad: BadFrame) -> Self {
        match bad {
            BadFrame::Compressed => Self::unimplemented(bad.to_string()),
            BadFrame::TooLong { .. } => Self::resource_exhausted(bad.to_string()),
            BadFrame::Truncated => Self::internal(bad.to_string()),
        }
    }
}

impl Inbound {
    /// Appends bytes received from the stream.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next message once it is complete.
    pub(super) fn pop(&mut self) -> Result<Option<Bytes>, BadFrame> {
        let Some(mut head) = self.buffer.get(..HEADER_BYTES) else { return Ok(None) };
        if head.get_u8() != 0 {
            return Err(BadFrame::Compressed);
        }
        let bytes = head.get_u32() as usize;
        if bytes > MESSAGE_BYTES_MAX {
            return Err(BadFrame::TooLong { bytes });
        }
        if self.buffer.len() < HEADER_BYTES + bytes {
            return Ok(None);
        }
        self.buffer.advance(HEADER_BYTES);
        let message = self.buffer.split_to(bytes).freeze();
        if self.buffer.is_empty() {
            // Let the buffer be freed with the message.
            self.buffer = BytesMut::new();
        }
        Ok(Some(message))
    }

    /// Checks that the stream has ended between two messages.
    pub(super) fn finish(&self) -> Result<(), BadFrame> {
        if self.buffer.is_empty() { Ok(()) } else { Err(BadFrame::Truncated) }
    }
}

/// The response body of a session: the leader's messages, then a status trailer.
pub(super) struct Outbound {
    messages: mpsc::Receiver<Fenced>,
    /// Yields the error status if the session was rejected. `None` once the trailer is sent.
    close_status: Option<oneshot::Receiver<Status>>,
    token: Option<SessionToken>,
    attempt: Arc<Attempt>,
}

impl Outbound {
    pub(super) fn new(
        messages: mpsc::Receiver<Fenced>,
        reason: oneshot::Receiver<Status>,
        token: Option<SessionToken>,
        attempt: Arc<Attempt>,
    ) -> Self {
        Self { messages, close_status: Some(reason), token, attempt }
    }

    fn push(&self, message: &Fenced, out: &mut Vec<u8>) {
        if let (Some(token), MasterMessage::Welcome { agent_id, .. }) = (&self.token, &*message.1) {
            token.admit(agent_id);
        }
        // A refusal with a delay only staggers the agents.
        if let MasterMessage::Refused { reason, retry_after: None, .. } = &*message.1 {
            self.attempt.refuse(reason);
        }
        append(&master_to_wire(&message.0, &message.1), out);
    }

    /// Returns the queued messages, framed, or `None` when the channel is closed.
    fn poll_messages(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let Some(first) = ready!(self.messages.poll_next_unpin(context)) else {
            return Poll::Ready(None);
        };
        let mut joined = Vec::new();
        self.push(&first, &mut joined);
        while joined.len() < COALESCE_BYTES
            && let Ok(next) = self.messages.try_recv()
        {
            self.push(&next, &mut joined);
        }
        Poll::Ready(Some(joined.into()))
    }
}

impl Body for Outbound {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(joined) = ready!(self.poll_messages(context)) {
            return Poll::Ready(Some(Ok(Frame::data(joined))));
        }
        let Some(reason) = &mut self.close_status else { return Poll::Ready(None) };
        let status = ready!(reason.poll_unpin(context)).unwrap_or_else(|_| Status::ok(""));
        self.close_status = None;
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers).expect("the text of a status is escaped");
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}

fn append(message: &impl Message, out: &mut Vec<u8>) {
    let bytes = message.encoded_len();
    out.reserve(HEADER_BYTES + bytes);
    out.put_u8(0);
    out.put_u32(u32::try_from(bytes).expect("the leader's messages are far below 4 GiB"));
    message.encode(out).expect("a Vec grows as needed");
}

#[cfg(test)]
mod tests {
    use agent_protocol::message::{Fence, Retry};
    use http_body_util::{BodyExt as _, Full};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proto::holdfast::agent::MasterEnvelope;
    use resources::types::id::{ClusterId, Incarnation, Seq, Term};
    use tonic::codec::Codec as _;
    use tonic::{Code, Streaming};

    use super::*;
    use crate::state::command::SourceAddr;

    /// Decodes a stream delivered in chunks of `piece` bytes, up to the first error.
    fn read(stream: &[u8], piece: usize) -> (Vec<Bytes>, Option<BadFrame>) {
        let (mut inbound, mut messages) = (Inbound::default(), Vec::new());
        for piece in stream.chunks(piece) {
            inbound.push(piece);
            while let Some(message) = inbound.pop().transpose() {
                match message {
                    Ok(message) => messages.push(message),
                    Err(error) => return (messages, Some(error)),
                }
            }
        }
        (messages, None)
    }

    proptest! {
        #[test]
        fn decoding_is_independent_of_chunk_size(
            texts in vec(".{0,40}", 0..5),
            garbage in vec(prop_oneof![3 => Just(0), 1 => any::<u8>()], 0..20),
            piece in 1..30_usize,
        ) {
            let mut stream = Vec::new();
            texts.iter().for_each(|text: &String| append(text, &mut stream));
            stream.extend(garbage);
            let (messages, error) = read(&stream, piece);
            let sent: Vec<Bytes> = texts.iter().map(|text| text.encode_to_vec().into()).collect();
            prop_assert!(messages.starts_with(&sent));
            prop_assert_eq!((messages, error), read(&stream, usize::MAX));
        }
    }

    #[test]
    fn bad_headers_are_rejected_before_the_payload() {
        assert_eq!(read(&[1, 0, 0, 0, 9], 1).1, Some(BadFrame::Compressed));
        assert_eq!(read(&[0, 1, 0, 0, 1], 1).1, Some(BadFrame::TooLong { bytes: (16 << 20) + 1 }));
        assert_eq!(read(&[0, 1, 0, 0, 0], 1), (Vec::new(), None));
    }

    #[test]
    fn stream_must_end_between_messages() {
        let mut stream = Vec::new();
        append(&"text".to_owned(), &mut stream);
        for end in 1..=stream.len() {
            let mut inbound = Inbound::default();
            inbound.push(&stream[..end]);
            inbound.pop().unwrap();
            assert_eq!(inbound.finish().err(), (end < stream.len()).then_some(BadFrame::Truncated));
        }
    }

    #[test]
    fn large_message_leaves_no_buffer_behind() {
        let (mut inbound, mut stream) = (Inbound::default(), Vec::new());
        append(&"x".repeat(1 << 20), &mut stream);
        inbound.push(&stream);
        assert!(inbound.pop().unwrap().unwrap().is_unique());
    }

    #[test]
    fn the_leaders_refusal_is_recorded_unless_it_is_a_delay() {
        let cluster_id = ClusterId::parse("c").unwrap();
        let fence = Fence { cluster_id, incarnation: Incarnation(1), term: Term(2) };
        let attempt = Attempt::new(&Arc::default(), &SourceAddr("10.0.0.4:1".into()));
        let (messages, status) = (mpsc::channel(1).1, oneshot::channel().1);
        let outbound = Outbound::new(messages, status, None, Arc::clone(&attempt));
        for (reason, retry_after) in [("why", None), ("busy", Some(std::time::Duration::ZERO))] {
            let (reason, retry) = (reason.to_owned(), Retry::Later);
            let refusal = MasterMessage::Refused { reason, retry, end_tasks: false, retry_after };
            outbound.push(&(fence.clone(), refusal.into()), &mut Vec::new());
            assert_eq!(attempt.last_reason().as_deref(), Some("why"));
        }
    }

    #[tokio::test]
    async fn tonic_decodes_messages_and_status() {
        let cluster_id = ClusterId::parse("c").unwrap();
        let fence = Fence { cluster_id, incarnation: Incarnation(1), term: Term(2) };
        let ack = |upto| MasterMessage::Acknowledge { upto: Seq(upto) };
        let ((mut sender, messages), (close_status, reason)) =
            (mpsc::channel(4_096), oneshot::channel());
        (0..4_096).for_each(|upto| sender.try_send((fence.clone(), ack(upto).into())).unwrap());
        drop(sender);
        close_status.send(Status::permission_denied("not for rôle 'ads'\n")).unwrap();

        let attempt = Attempt::new(&Arc::default(), &SourceAddr("unknown".into()));
        let sent = Outbound::new(messages, reason, None, attempt).collect().await.unwrap();
        let status = Status::from_header_map(sent.trailers().unwrap()).unwrap();
        assert_eq!(status.code(), Code::PermissionDenied);
        assert_eq!(status.message(), "not for rôle 'ads'\n");
        let decoder = proto::codec::SmallBuffers::<(), MasterEnvelope>::default().decoder();
        let mut received = Streaming::new_request(decoder, Full::new(sent.to_bytes()), None, None);
        for upto in 0..4_096 {
            assert_eq!(received.message().await.unwrap(), Some(master_to_wire(&fence, &ack(upto))));
        }
        assert_eq!(received.message().await.unwrap(), None);
    }
}
