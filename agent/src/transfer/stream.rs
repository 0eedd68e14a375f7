//! Connects HTTP bodies to the blocking code that reads and writes trees. Every wait ends when the
//! job is cancelled.

use std::io::{self, Read, Write};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use axum::body::{Body, BodyDataStream, Bytes};
use futures::StreamExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::job::{Job, disconnected};

/// Chunks that wait for the connection. Together with their size, this bounds the memory.
const QUEUED_CHUNKS_MAX: usize = 4;
const CHUNK_BYTES_MAX: usize = 256 << 10;
/// How far a rate-limited copy may run ahead of its limit, or catch up with it.
const BURST: Duration = Duration::from_millis(50);

/// The sending end of a body. Dropping it ends the body.
pub(super) struct BodySender(mpsc::Sender<Bytes>);

/// Returns a body and its sending end.
pub(super) fn body() -> (BodySender, Body) {
    let (sender, chunks) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let chunks = ReceiverStream::new(chunks).map(Ok::<_, io::Error>);
    (BodySender(sender), Body::from_stream(chunks))
}

/// Writes to a body.
pub(super) struct BodyWriter<'a> {
    pub(super) job: &'a Job,
    pub(super) sender: BodySender,
}

impl Write for BodyWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES_MAX)];
        let sent = self.job.block_on(self.sender.0.send(Bytes::copy_from_slice(chunk)))?;
        sent.map(|()| chunk.len())
            .map_err(|_| disconnected("the other agent closed the connection"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a body. On the target it counts the bytes and keeps to the move's rate limit.
pub(super) struct BodyReader<'a> {
    job: &'a Job,
    chunks: BodyDataStream,
    rest: Bytes,
    /// The time at which the rate limit allows everything that has been read.
    allowed_at: Instant,
}

impl<'a> BodyReader<'a> {
    pub(super) fn new(job: &'a Job, body: Body) -> Self {
        Self {
            job,
            chunks: body.into_data_stream(),
            rest: Bytes::new(),
            allowed_at: Instant::now(),
        }
    }

    fn count(&mut self, bytes: u64) -> io::Result<()> {
        let Some(source) = &self.job.transfer.source else { return Ok(()) };
        self.job.bytes.fetch_add(bytes, Ordering::Relaxed);
        let Some(rate) = source.bytes_per_second else { return Ok(()) };
        let now = Instant::now();
        let time = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / rate.max(1));
        self.allowed_at = self.allowed_at.max(now.checked_sub(BURST).unwrap_or(now)) + time;
        let ahead = self.allowed_at.saturating_duration_since(now);
        if ahead > BURST { self.job.sleep(ahead) } else { Ok(()) }
    }
}

impl Read for BodyReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(chunk) = self.job.block_on(self.chunks.next())? else { return Ok(0) };
            self.rest = chunk.map_err(|error| disconnected(client::root_cause(&error)))?;
        }
        let chunk = self.rest.split_to(buffer.len().min(self.rest.len()));
        buffer[..chunk.len()].copy_from_slice(&chunk);
        self.count(chunk.len() as u64)?;
        Ok(chunk.len())
    }
}
