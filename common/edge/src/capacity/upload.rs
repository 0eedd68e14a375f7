//! Counts a request body as its handler reads it. A large message waits for room before it is read,
//! and again before it is decoded. A body that is never read costs nothing.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, Bytes, HttpBody};
use futures::future::BoxFuture;
use hyper::body::Frame;
use tokio::time::Instant;

use super::SMALL_BYTES_MAX;
use super::call::Call;
use super::share::{Exhausted, Lease, PAUSE_MAX};
use crate::timeouts::BODY_TIME_MAX;

/// The room for a large body of unknown length. No handler takes more.
const BODY_BYTES_MAX: usize = 8 << 20;
/// The size of the largest gRPC message that any service takes.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// The size of the flag and the length before a gRPC message.
const PREFIX_BYTES: usize = 5;
/// The time that a client earns with each byte: 250 kB/s, as the body's timeout demands for 8 MiB.
const MICROS_PER_BYTE: u64 = 4;

/// The kinds of request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Upload {
    /// One message, which is kept until the response.
    Whole,
    /// gRPC messages. tonic keeps the buffer of the largest until the stream ends.
    Grpc,
    /// The gRPC messages of an agent's session.
    Agent,
}

impl Upload {
    /// Wraps the body of a call. Reading it fails if the call does not get its turn.
    pub fn count<B>(self, call: &Call, body: B) -> Body
    where
        B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Unpin + Send + 'static,
    {
        let length = body.size_hint().exact().filter(|_| self == Self::Whole);
        Body::new(Counted {
            body,
            kind: self,
            call: call.clone(),
            message: Message { length: length.and_then(|it| it.try_into().ok()), ..Message::NEW },
            largest: 0,
            rest: Bytes::new(),
            turn: None,
            patience: PAUSE_MAX,
            paused_at: None,
        })
    }
}

/// The message being received. Sizes include gRPC's prefix.
struct Message {
    length: Option<usize>,
    received: usize,
    /// The last four bytes of the prefix so far.
    prefix: u32,
    room: Room,
}

enum Room {
    None,
    /// The message is small, and its client has paused inside it.
    Small(Lease),
    /// The call has or awaits a lease. This is a reference to `Client::uploads`.
    Large {
        _upload: Arc<()>,
    },
}

impl Message {
    const NEW: Self = Self { length: None, received: 0, prefix: 0, room: Room::None };

    /// Returns how many bytes of `data` belong to this gRPC message.
    fn extent(&mut self, data: &[u8]) -> usize {
        for (index, byte) in (self.received..PREFIX_BYTES).zip(data) {
            self.prefix = self.prefix << 8 | u32::from(*byte);
            self.length =
                (index + 1 == PREFIX_BYTES).then_some(PREFIX_BYTES + self.prefix as usize);
        }
        self.length.map_or(data.len(), |length| data.len().min(length - self.received))
    }
}

type Polled = Option<Result<Frame<Bytes>, BoxError>>;

struct Counted<B> {
    body: B,
    kind: Upload,
    call: Call,
    message: Message,
    /// The size of the call's lease, or 0.
    largest: usize,
    /// Received bytes of later messages.
    rest: Bytes,
    /// A wait for room, and the data that it holds back.
    turn: Option<BoxFuture<'static, Result<Option<Bytes>, Exhausted>>>,
    /// How much longer the client may pause.
    patience: Duration,
    paused_at: Option<Instant>,
}

impl<B> Counted<B> {
    /// Starts the wait for room if the message has turned out to be large.
    fn reserve(&mut self) {
        let Message { length, received, room, .. } = &mut self.message;
        if length.unwrap_or(*received) <= SMALL_BYTES_MAX || matches!(room, Room::Large { .. }) {
            return;
        }
        self.largest = length.unwrap_or(BODY_BYTES_MAX).clamp(self.largest, MESSAGE_BYTES_MAX);
        let (call, kind, bytes) = (self.call.clone(), self.kind, self.largest);
        // A waiting stream fills the window of its connection, and would block a holder there.
        let may_wait = Arc::strong_count(&call.0.client.uploads) == 1;
        *room = Room::Large { _upload: Arc::clone(&call.0.client.uploads) };
        (self.patience, self.paused_at) = (PAUSE_MAX, None);
        self.turn = Some(Box::pin(async move {
            let (client, budget) = (&call.0.client, &call.0.client.budget);
            let share = if kind == Upload::Agent { &budget.agents } else { &budget.uploads };
            call.0.held.lock().upload = None;
            let lease = match share.try_take(client.slot.closer(), bytes) {
                Some(lease) => lease,
                None if may_wait => client.take(share, bytes).await?,
                None => return Err(share.refuse()),
            };
            call.0.held.lock().upload = Some(lease);
            Ok(None)
        }));
    }

    fn with_lease(&self, change: impl FnOnce(&Lease)) {
        if let Some(lease) = &self.call.0.held.lock().upload {
            change(lease);
        }
    }

    /// Records that the server waits for the client.
    fn pause(&mut self) {
        let (Message { received, room, .. }, client) = (&mut self.message, &self.call.0.client);
        match room {
            Room::None if *received > 0 => {
                let lease = client.budget.partial.charge(client.slot.closer(), *received);
                // Nothing slows the arrival of small bodies, so only agents get time.
                let time = if self.kind == Upload::Agent { PAUSE_MAX } else { Duration::ZERO };
                lease.set_due(Some(Instant::now() + time));
                *room = Room::Small(lease);
            }
            Room::Small(lease) => lease.resize(|_| *received),
            Room::None | Room::Large { .. } => {}
        }
        if self.largest > 0 && self.paused_at.is_none() {
            // A busy leader may not read an agent's stream for a while, although data has arrived.
            let patience = if self.kind == Upload::Agent { BODY_TIME_MAX } else { self.patience };
            let due = *self.paused_at.insert(Instant::now()) + patience;
            self.with_lease(|lease| lease.set_due(Some(due)));
        }
    }

    /// Records that the client has sent `bytes`.
    fn resume(&mut self, bytes: usize) {
        if self.largest == 0 {
            return;
        }
        if let Some(paused_at) = self.paused_at.take() {
            self.patience = self.patience.saturating_sub(paused_at.elapsed());
            // A stream's handler stops reading if the client does not read its responses.
            let due = (self.kind == Upload::Grpc).then(|| Instant::now() + BODY_TIME_MAX);
            self.with_lease(|lease| lease.set_due(due));
        }
        let earned = Duration::from_micros(MICROS_PER_BYTE * bytes as u64);
        self.patience = PAUSE_MAX.min(self.patience + earned);
    }

    /// Ends a message. Returns its `last` bytes, unless they must wait for room to decode it.
    fn complete(&mut self, last: Bytes) -> Option<Bytes> {
        let (bytes, kind) =
            (std::mem::replace(&mut self.message, Message::NEW).received, self.kind);
        if bytes <= SMALL_BYTES_MAX {
            return Some(last);
        }
        let call = self.call.clone();
        if kind == Upload::Grpc {
            self.with_lease(|lease| lease.set_due(Some(Instant::now() + BODY_TIME_MAX)));
            self.turn =
                Some(Box::pin(async move { call.decoding(bytes).await.map(|_| Some(last)) }));
            return None;
        }
        self.largest = 0;
        if kind == Upload::Agent {
            call.0.held.lock().upload = None;
            return Some(last);
        }
        self.with_lease(|lease| lease.resize(|_| bytes));
        self.turn =
            Some(Box::pin(async move { call.hold_decoding(bytes).await.map(|()| Some(last)) }));
        None
    }

    /// Returns the received bytes of the current message, unless they must wait.
    fn advance(&mut self) -> Option<Bytes> {
        let bytes = match self.kind {
            Upload::Whole => self.rest.len(),
            Upload::Grpc | Upload::Agent => self.message.extent(&self.rest),
        };
        let data = self.rest.split_to(bytes);
        self.message.received += bytes;
        if self.message.length == Some(self.message.received) {
            self.complete(data)
        } else {
            Some(data)
        }
    }
}

impl<B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Unpin> HttpBody for Counted<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Polled> {
        let this = self.get_mut();
        if this.call.0.is_released.load(Relaxed) {
            (this.message, this.turn) = (Message::NEW, None);
            return Pin::new(&mut this.body).poll_frame(context).map_err(Into::into);
        }
        loop {
            this.call.check()?;
            this.reserve();
            let data = if let Some(turn) = &mut this.turn {
                let outcome = ready!(turn.as_mut().poll(context));
                this.turn = None;
                outcome.inspect_err(|_| this.call.0.is_refused.store(true, Relaxed))?
            } else if this.rest.is_empty() {
                let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) else {
                    this.pause();
                    return Poll::Pending;
                };
                match frame.transpose().map_err(Into::<BoxError>::into)?.map(Frame::into_data) {
                    Some(Ok(data)) => {
                        this.resume(data.len());
                        this.rest = data;
                        None
                    }
                    Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                    // Only now is a body of unknown length complete.
                    None if this.kind == Upload::Whole && this.largest > 0 => {
                        this.resume(0);
                        this.largest = 0;
                        this.complete(Bytes::new())
                    }
                    None => return Poll::Ready(None),
                }
            } else {
                this.advance()
            };
            if let Some(data) = data {
                // No frame is empty, except at the end of such a body.
                return Poll::Ready((!data.is_empty()).then(|| Ok(Frame::data(data))));
            }
        }
    }
}
