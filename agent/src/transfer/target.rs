//! The target's side of a transfer. It retries for as long as the source cannot be reached, and
//! never writes to the copy again once it has reported a pass as done.
//!
//! A renamed file is sent again. If the disk has no room for the old and the new data together, a
//! pass frees the old data, and the next one reads the whole volume again.

use std::io::{self, ErrorKind, Read};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use axum::http::header::{AUTHORIZATION, HOST};
use axum::http::{Request, StatusCode};
use futures::TryStreamExt as _;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tls::{Stream, Tls};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::{debug, info};

use agent_protocol::transfer::{Scheme, Source, Transfer, TransferStatus};
use agent_protocol::usage::size_bytes;
use client::root_cause;

use super::PATH;
use super::job::{Job, disconnected};
use crate::archive::{self, pipe};

/// While a task writes to the source, a pass is repeated until a round takes less than this. The
/// final pass then finds only what changed in that time.
const SHORT_ROUND: Duration = Duration::from_secs(1);
/// Rounds of such a pass, for a task that writes about as fast as the copy runs.
const ROUNDS_MAX: u32 = 5;
/// Repetitions of a copy that did not fit. One follows the attempt that freed outdated data. The
/// other is for a file that was sent under two names, because a task renamed it during the copy.
const SHORTAGES_MAX: u32 = 2;
/// The first and the longest delay between attempts.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(20);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);
/// How far a rate-limited copy may run ahead of its limit, or catch up with it.
const BURST: Duration = Duration::from_millis(50);
const REFUSAL_BYTES_MAX: usize = 1_024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a pass until it is done, fails or is cancelled.
pub(super) fn run(job: &Job) {
    for round in 1..=ROUNDS_MAX {
        let started_at = Instant::now();
        if !(0..job.transfer.volumes.len()).all(|index| copy_with_retries(job, index)) {
            return;
        }
        let time = started_at.elapsed();
        info!(transfer = %job.transfer, round, ?time, "volumes copied");
        if job.transfer.is_final || time < SHORT_ROUND {
            break;
        }
    }
    job.set_status(TransferStatus::Done);
}

/// Returns whether the volume was copied.
fn copy_with_retries(job: &Job, index: usize) -> bool {
    let (mut delay, mut shortages) = (RETRY_DELAY_MIN, 0);
    loop {
        let Err(error) = copy(job, index) else { return true };
        if archive::is_lack_of_space(&error) && shortages < SHORTAGES_MAX {
            info!(transfer = %job.transfer, %error, "copying again without the outdated data");
            shortages += 1;
            continue;
        }
        // The leader assigns a pass to both agents at once, so the first request may be too early.
        let is_early = delay == RETRY_DELAY_MIN && error.kind() == ErrorKind::ConnectionAborted;
        if !(is_early || job.record_error(index, &error)) || job.sleep(delay).is_err() {
            return false;
        }
        delay = RETRY_DELAY_MAX.min(delay * 2);
    }
}

fn copy(job: &Job, index: usize) -> io::Result<()> {
    let Transfer { move_id, pass, secret, volumes, is_final, source, .. } = &job.transfer;
    let source = source.as_ref().expect("only a target copies");
    let root = job.open(index)?;
    let index_file = job.scratch.file(&format!("index-{index}"))?;

    let stream = job.block_on(connect(source, job.shared.tls.as_ref()))??;
    let lost = |error: hyper::Error| {
        disconnected(format!("the connection to {} failed: {}", source.address, root_cause(&error)))
    };
    let handshake = http1::handshake::<_, Body>(TokioIo::new(stream));
    let (mut client, connection) = job.block_on(handshake)?.map_err(lost)?;
    // Dropping the set closes the connection.
    let mut connections = JoinSet::new();
    connections.spawn_on(connection, &job.control.runtime);

    let (out, inventory) = pipe::writer();
    let request = Request::post(format!("{PATH}{move_id}/{pass}/{index}"))
        .header(HOST, &source.address)
        .header(AUTHORIZATION, format!("Bearer {}", secret.0))
        .body(inventory)
        .map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))?;
    // The source answers before it reads the inventory.
    let response = job.block_on(client.send_request(request))?.map_err(lost)?;
    if response.status() != StatusCode::OK {
        let status = response.status();
        let text = job.block_on(to_bytes(Body::new(response.into_body()), REFUSAL_BYTES_MAX))?;
        let text = String::from_utf8_lossy(&text.unwrap_or_default()).into_owned();
        return Err(disconnected(format!("{} answered {status}: {text}", source.address)));
    }
    job.set_status(TransferStatus::Running);
    archive::write_inventory(&root, &index_file, out.until(&job.control.cancellation))?;

    let bytes_max = size_bytes(&volumes[index]);
    let body = Body::new(response.into_body()).into_data_stream().map_err(|it| root_cause(&it));
    let input = pipe::reader(body).until(&job.control.cancellation);
    let difference =
        Metered { job, input, rate: source.bytes_per_second, allowed_at: Instant::now() };
    let summary = archive::receive(&root, &index_file, difference, bytes_max)?;
    if *is_final && summary.unstable > 0 {
        return Err(io::Error::other(format!(
            "{} files changed during the copy, although no task uses the volume",
            summary.unstable
        )));
    }
    Ok(())
}

async fn connect(source: &Source, tls: Option<&Tls>) -> io::Result<Stream> {
    let address = &source.address;
    let failed = |reason: String| format!("cannot connect to {address}: {reason}");
    let permanent = |reason: String| io::Error::new(ErrorKind::InvalidInput, failed(reason));
    let tls = match (source.scheme, tls) {
        (Scheme::Http, _) => None,
        (Scheme::Https, Some(tls)) => Some(tls),
        (Scheme::Https, None) => {
            return Err(permanent("it uses TLS; start the target with --tls-ca".to_owned()));
        }
    };
    tls::connect::resolve(address).await.map_err(|it| disconnected(failed(it.to_string())))?;
    let connected = timeout(CONNECT_TIMEOUT, tls::connect::tcp(address)).await;
    let connected = connected.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let stream = connected.map_err(|error| disconnected(failed(error.to_string())))?;
    // A source that compares large files sends nothing for a long time, so only keepalive probes
    // can tell that its machine has died.
    if let Err(error) = edge::keepalive::enable(&stream) {
        debug!(%error, "cannot set the options of a transfer's connection");
    }
    let Some(tls) = tls else { return Ok(Stream::from(stream)) };
    tls.connect(stream, tls::host(address)).await.map_err(|error| match tls::reason(&error) {
        Some(reason) => permanent(reason),
        None => disconnected(failed(error.to_string())),
    })
}

/// Counts the bytes that it reads, and keeps to the move's rate limit.
struct Metered<'a, R> {
    job: &'a Job,
    input: R,
    rate: Option<u64>,
    /// The time at which the rate limit allows everything that has been read.
    allowed_at: Instant,
}

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        let (bytes, now) = (length as u64, Instant::now());
        self.job.control.bytes.fetch_add(bytes, Ordering::Relaxed);
        let Some(rate) = self.rate else { return Ok(length) };
        let time = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / rate.max(1));
        self.allowed_at = self.allowed_at.max(now.checked_sub(BURST).unwrap_or(now)) + time;
        let ahead = self.allowed_at.saturating_duration_since(now);
        if ahead > BURST {
            self.job.sleep(ahead)?;
        }
        Ok(length)
    }
}
