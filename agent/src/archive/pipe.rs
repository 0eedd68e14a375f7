//! Connects blocking readers and writers to HTTP bodies. Create the ends within a Tokio runtime and
//! use them on a blocking thread. No thread waits forever: a wait ends when the peer stalls or, in
//! a job, when that is cancelled.

use std::fmt::Display;
use std::io::{self, Read, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes};
use futures::{Stream, StreamExt as _, stream};
use tokio::runtime::Handle as Runtime;
use tokio::sync::mpsc;

use super::BUFFER_BYTES;
use crate::jobs::Cancellation;

/// The default time for which a peer may send or accept nothing.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// The number of writes that may wait for the peer.
const QUEUED_WRITES_MAX: usize = 4;

/// Reads from a stream of bytes.
pub(crate) struct Reader<S> {
    stream: Pin<Box<S>>,
    unread: Bytes,
    waiter: Waiter,
}

pub(crate) fn reader<S>(stream: S) -> Reader<S> {
    Reader { stream: Box::pin(stream), unread: Bytes::new(), waiter: Waiter::new() }
}

impl<S> Reader<S> {
    /// Waits for a silent peer until a job is cancelled.
    pub(crate) fn until(mut self, cancellation: &Cancellation) -> Self {
        self.waiter.cancellation = Some(cancellation.clone());
        self
    }
}

impl<S: Stream<Item = Result<Bytes, E>>, E: Display> Read for Reader<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(next) = self.waiter.wait(STALL_TIMEOUT, self.stream.next())? else {
                return Ok(0);
            };
            self.unread = next.map_err(|error| {
                let message = format!("the connection was lost: {error}");
                io::Error::new(io::ErrorKind::ConnectionAborted, message)
            })?;
        }
        let bytes = self.unread.split_to(buffer.len().min(self.unread.len()));
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }
}

/// Writes to a body, which ends when the writer is dropped.
pub(crate) struct Writer {
    sender: mpsc::Sender<Bytes>,
    is_aborted: Arc<AtomicBool>,
    waiter: Waiter,
    /// The time for which the peer may accept nothing.
    pub(crate) stall_timeout: Duration,
}

pub(crate) fn writer() -> (Writer, Body) {
    let (sender, mut receiver) = mpsc::channel(QUEUED_WRITES_MAX);
    let is_aborted = Arc::<AtomicBool>::default();
    let writer = Writer {
        sender,
        is_aborted: Arc::clone(&is_aborted),
        waiter: Waiter::new(),
        stall_timeout: STALL_TIMEOUT,
    };
    let body = stream::poll_fn(move |context| {
        Poll::Ready(match ready!(receiver.poll_recv(context)) {
            None if is_aborted.load(Ordering::Acquire) => Some(Err(io::Error::other("aborted"))),
            bytes => bytes.map(Ok),
        })
    });
    (writer, Body::from_stream(body))
}

impl Writer {
    /// Waits for a silent peer until a job is cancelled.
    pub(crate) fn until(mut self, cancellation: &Cancellation) -> Self {
        self.waiter.cancellation = Some(cancellation.clone());
        self
    }

    /// Ends the body with an error, so that the peer cannot take it for complete.
    pub(crate) fn abort(self) {
        self.is_aborted.store(true, Ordering::Release);
    }
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(BUFFER_BYTES)];
        let sending = self.sender.send(Bytes::copy_from_slice(bytes));
        self.waiter.wait(self.stall_timeout, sending)?.map_err(|_| {
            io::Error::new(io::ErrorKind::ConnectionAborted, "the peer has closed the connection")
        })?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Waiter {
    runtime: Runtime,
    cancellation: Option<Cancellation>,
}

impl Waiter {
    fn new() -> Self {
        Self { runtime: Runtime::current(), cancellation: None }
    }

    fn wait<T>(&self, limit: Duration, future: impl Future<Output = T>) -> io::Result<T> {
        if let Some(cancellation) = &self.cancellation {
            return cancellation.block_on(&self.runtime, future);
        }
        self.runtime.block_on(async { tokio::time::timeout(limit, future).await }).map_err(|_| {
            let message = format!("the peer has stalled for {} s", limit.as_secs());
            io::Error::new(io::ErrorKind::TimedOut, message)
        })
    }
}
