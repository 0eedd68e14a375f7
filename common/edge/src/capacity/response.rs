//! Counts a response until its last chunk is freed, which is later than hyper drops the body.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::response::Response;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::SMALL_BYTES_MAX;
use super::share::{Lease, PAUSE_MAX, Share};

/// Chunks up to this size cost less than their connection, and are not counted.
const NEGLIGIBLE_BYTES: usize = 8 << 10;

/// Keeps the connection from counting as idle.
type InUse = Arc<dyn Send + Sync>;

/// A response extension: an estimate of the most memory that a streamed body holds at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Footprint(pub(super) usize);

impl Footprint {
    /// Creates an estimate.
    #[must_use]
    pub const fn new(bytes: usize) -> Self {
        Self(bytes)
    }

    /// Returns whether a response to a read needs room in the budget.
    #[must_use]
    pub fn is_large(response: &Response) -> bool {
        Self::of(response).0 > SMALL_BYTES_MAX
    }

    pub(super) fn of(response: &Response) -> Self {
        let length = usize::try_from(response.body().size_hint().lower()).unwrap_or_default();
        response.extensions().get().copied().unwrap_or(Self(length))
    }

    pub(super) fn is_negligible(response: &Response) -> bool {
        response.body().size_hint().exact().is_some_and(|it| it <= NEGLIGIBLE_BYTES as u64)
    }
}

/// The method of counting a response.
pub(super) enum Meter {
    /// gRPC streams have their own limits.
    Off,
    /// One lease covers the response.
    Whole(Arc<Unsent>),
    /// Each chunk is charged to the share, except that the first may have a lease already.
    Chunks(Share, CancellationToken, Option<Lease>),
}

impl Meter {
    pub(super) fn whole(lease: Lease) -> Self {
        Self::Whole(Unsent::new(lease))
    }

    pub(super) fn count(self, response: Response, in_use: InUse) -> Response {
        response.map(|body| Body::new(Counted { body, meter: self, in_use }))
    }
}

/// A lease, and the bytes under it that wait for the client.
pub(super) struct Unsent {
    lease: Lease,
    bytes: Mutex<usize>,
}

impl Unsent {
    fn new(lease: Lease) -> Arc<Self> {
        Arc::new(Self { lease, bytes: Mutex::new(0) })
    }

    fn add(self: Arc<Self>, data: Bytes, in_use: InUse) -> Bytes {
        self.update(|bytes| bytes + data.len());
        Bytes::from_owner(Chunk { data, unsent: self, _in_use: in_use })
    }

    /// Gives the client the time to read the rest at 1 MB/s.
    fn update(&self, change: impl FnOnce(usize) -> usize) {
        let mut bytes = self.bytes.lock();
        *bytes = change(*bytes);
        self.lease.resize(|estimate| estimate.max(*bytes));
        let time = PAUSE_MAX + Duration::from_micros(*bytes as u64);
        self.lease.set_due((*bytes > 0).then(|| Instant::now() + time));
    }
}

struct Chunk {
    data: Bytes,
    unsent: Arc<Unsent>,
    _in_use: InUse,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.unsent.update(|bytes| bytes - self.data.len());
    }
}

struct Counted {
    body: Body,
    meter: Meter,
    in_use: InUse,
}

impl Counted {
    fn count(&mut self, data: Bytes) -> Bytes {
        let unsent = match &mut self.meter {
            Meter::Whole(unsent) => Arc::clone(unsent),
            Meter::Chunks(share, close, first) if data.len() > NEGLIGIBLE_BYTES => {
                Unsent::new(first.take().unwrap_or_else(|| share.charge(close.clone(), data.len())))
            }
            Meter::Chunks(..) | Meter::Off => return data,
        };
        unsent.add(data, Arc::clone(&self.in_use))
    }
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        polled.map_ok(|frame| frame.map_data(|data| self.count(data)))
    }
    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
