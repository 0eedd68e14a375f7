//! A server's memory budget, and what each connection and request holds of it.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use axum::body::Bytes;
use axum::response::{IntoResponse as _, Response};
use http::{Extensions, HeaderMap};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::SMALL_BYTES_MAX;
use super::response::{Footprint, Meter};
use super::share::{Exhausted, Lease, Share};
use super::slots::Slot;
use crate::encoding::{self, InvalidEncoding};
use crate::timeouts::{BODY_TIME_MAX, is_grpc};

/// The memory that is counted for each decoded byte, as the decoders allow for a large message.
const DECODED_FACTOR: usize = 16;
/// The maximum number of waiting uploads. Each may fill an HTTP/2 window of 1 MiB meanwhile.
const WAITING_UPLOADS_MAX: usize = 48;
/// The maximum number of calls that wait for any other share.
const WAITERS_MAX: usize = 4096;

/// The memory for the requests and responses of one server.
#[non_exhaustive]
pub struct Budget {
    pub(super) uploads: Share,
    /// The uploads of agents, which do not wait for other clients.
    pub(super) agents: Share,
    decoding: Share,
    responses: Share,
    /// Small bodies that have arrived in part. They never wait.
    pub(super) partial: Share,
    /// Small responses, those to writes, and the chunks of streams. They never wait either.
    chunks: Share,
}

impl Budget {
    /// Creates a budget of `bytes` in all.
    #[must_use]
    pub fn new(bytes: usize) -> Arc<Self> {
        let tenth = bytes / 10;
        Arc::new(Self {
            uploads: Share::new(tenth, WAITING_UPLOADS_MAX),
            agents: Share::new(tenth, WAITING_UPLOADS_MAX),
            decoding: Share::new(2 * tenth, WAITERS_MAX),
            responses: Share::new(3 * tenth, WAITERS_MAX),
            partial: Share::new(tenth, 0),
            chunks: Share::new(2 * tenth, 0),
        })
    }

    /// Registers a connection.
    #[must_use]
    pub fn client(self: &Arc<Self>, host: IpAddr, slot: Slot) -> Arc<Client> {
        Arc::new(Client { budget: Arc::clone(self), host, slot, uploads: Arc::default() })
    }
}

/// One connection.
#[non_exhaustive]
pub struct Client {
    /// Its descriptor.
    pub slot: Slot,
    pub(super) budget: Arc<Budget>,
    host: IpAddr,
    /// Each large upload in progress holds a reference.
    pub(super) uploads: Arc<()>,
}

impl Client {
    /// Begins a request.
    #[must_use]
    pub fn call(self: &Arc<Self>) -> Call {
        self.slot.begin_use();
        Call(Arc::new(CallState {
            client: Arc::clone(self),
            held: Mutex::default(),
            is_refused: AtomicBool::new(false),
            is_released: AtomicBool::new(false),
        }))
    }

    pub(super) async fn take(&self, share: &Share, bytes: usize) -> Result<Lease, Exhausted> {
        // Boxed to keep the futures of small calls small.
        Box::pin(share.take(self.host, self.slot.closer(), bytes)).await
    }
}

/// A request, until its response is sent. Handlers find it in the request's extensions.
#[derive(Clone)]
#[non_exhaustive]
pub struct Call(pub(super) Arc<CallState>);

pub(super) struct CallState {
    pub(super) client: Arc<Client>,
    pub(super) held: Mutex<Held>,
    pub(super) is_refused: AtomicBool,
    pub(super) is_released: AtomicBool,
}

#[derive(Default)]
pub(super) struct Held {
    pub(super) upload: Option<Lease>,
    decoding: Option<Lease>,
    response: Option<Lease>,
    first_record: Option<Lease>,
    file: Option<Slot>,
}

impl Drop for CallState {
    fn drop(&mut self) {
        self.client.slot.end_use();
    }
}

impl Call {
    /// Returns the call of a request, unless the request was made inside the process.
    #[must_use]
    pub fn of(extensions: &Extensions) -> Option<&Self> {
        extensions.get()
    }

    /// Checks whether reading the body has failed for lack of memory.
    ///
    /// # Errors
    /// Fails if it has.
    pub fn check(&self) -> Result<(), Exhausted> {
        if self.0.is_refused.load(Relaxed) { Err(Exhausted) } else { Ok(()) }
    }

    /// Stops counting the request body, because the rest of it will not be kept.
    pub fn release_body(&self) {
        self.0.is_released.store(true, Relaxed);
        let mut held = self.0.held.lock();
        (held.upload, held.decoding) = (None, None);
    }

    /// Waits for room to decode `bytes`.
    pub(super) async fn decoding(&self, bytes: usize) -> Result<Lease, Exhausted> {
        let client = &self.0.client;
        client.take(&client.budget.decoding, DECODED_FACTOR * bytes).await
    }

    /// Like `decoding`, and keeps the room until the body is released.
    pub(super) async fn hold_decoding(&self, bytes: usize) -> Result<(), Exhausted> {
        // A holder must not wait for more of the same share.
        self.0.held.lock().decoding = None;
        let lease = self.decoding(bytes).await?;
        lease.set_due(Some(Instant::now() + BODY_TIME_MAX));
        self.0.held.lock().decoding = Some(lease);
        Ok(())
    }

    /// Counts a stream's decoded message, which had `bytes` on the wire, unless it is small.
    #[must_use]
    pub fn count_decoded(&self, bytes: usize) -> Option<Lease> {
        let Client { budget, slot, .. } = &*self.0.client;
        (bytes > SMALL_BYTES_MAX)
            .then(|| budget.decoding.charge(slot.closer(), DECODED_FACTOR * bytes))
            .inspect(|lease| lease.set_due(Some(Instant::now() + BODY_TIME_MAX)))
    }

    /// Like [`encoding::decode`], but waits for room if the body expands to a large one.
    ///
    /// # Errors
    /// Fails if there is no room in time.
    pub async fn decompress(
        call: Option<&Self>,
        headers: &HeaderMap,
        body: Bytes,
        bytes_max: usize,
    ) -> Result<Result<Bytes, InvalidEncoding>, Exhausted> {
        let Some(call) = call else { return Ok(encoding::decode(headers, body, bytes_max)) };
        let bytes = match encoding::decode(headers, body.clone(), bytes_max) {
            Ok(plain) if plain.len() > body.len().max(SMALL_BYTES_MAX) => plain.len(),
            other => return Ok(other),
        };
        call.hold_decoding(bytes).await?;
        Ok(encoding::decode(headers, body, bytes_max))
    }

    /// Counts a file that stays open until the response is sent.
    ///
    /// # Errors
    /// See [`Slot::open`].
    pub async fn hold_file(&self) -> io::Result<()> {
        let slot = Slot::open().await?;
        self.0.held.lock().file = Some(slot);
        Ok(())
    }

    /// Takes room for the response to a read. Without room it drops the response, waits for its
    /// turn and returns `None`. The caller then renders the response again, and that is admitted.
    ///
    /// # Errors
    /// Fails if there is no room in time.
    pub async fn admit(&self, response: Response) -> Result<Option<Response>, Exhausted> {
        let (client, Footprint(bytes)) = (&self.0.client, Footprint::of(&response));
        if bytes <= SMALL_BYTES_MAX || self.0.held.lock().response.is_some() {
            return Ok(Some(response));
        }
        let share = &client.budget.responses;
        let (lease, response) = match share.try_take(client.slot.closer(), bytes) {
            Some(lease) => (lease, Some(response)),
            None => {
                drop(response);
                (client.take(share, bytes).await?, None)
            }
        };
        self.0.held.lock().response = Some(lease);
        Ok(response)
    }

    /// Waits for room, and then renders the first record of a stream.
    ///
    /// # Errors
    /// Fails if there is no room in time.
    pub async fn render(
        &self,
        Footprint(bytes): Footprint,
        record: impl Future<Output = Bytes>,
    ) -> Result<Bytes, Exhausted> {
        if bytes <= SMALL_BYTES_MAX {
            return Ok(record.await);
        }
        let client = &self.0.client;
        let lease = client.take(&client.budget.responses, bytes).await?;
        let record = record.await;
        self.0.held.lock().first_record = (record.len() > SMALL_BYTES_MAX).then_some(lease);
        Ok(record)
    }

    /// Releases the request, and counts the response until the client has taken it.
    #[must_use]
    pub fn finish(self, response: Response) -> Response {
        if is_grpc(response.headers()) {
            return Meter::Off.count(response, self.0);
        }
        self.release_body();
        match self.check() {
            // The handler has taken the refusal for an incomplete body.
            Err(refusal) if response.status().is_client_error() => refusal.into_response(),
            Ok(()) | Err(_) if Footprint::is_negligible(&response) => response,
            Ok(()) | Err(_) => {
                let Client { budget, slot, .. } = &*self.0.client;
                let mut held = self.0.held.lock();
                let meter = match held.response.take() {
                    Some(lease) => Meter::whole(lease),
                    None => Meter::Chunks(
                        budget.chunks.clone(),
                        slot.closer(),
                        held.first_record.take(),
                    ),
                };
                drop(held);
                meter.count(response, self.0)
            }
        }
    }
}
