//! Follows the cluster's events. After the loss of a stream or its leader, it opens another one at
//! the cursor of the last record, so no event is skipped or repeated.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::time::Duration;

use schema::{Event, EventKind, routes};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::error::{Cause, Error};
use crate::leader::Client;
use crate::request::Request;

/// Maximum size of one line.
const LINE_BYTES_MAX: usize = 64 << 20;

/// A cursor, and the event before it. A heartbeat has no event.
pub type Record<E> = (String, Option<E>);

/// A route that streams events, and the decoder of one such stream.
pub trait Feed: Default {
    /// A decoded event.
    type Event: Debug;
    /// A stream counts as lost after this time without data, which spans several heartbeats.
    const IDLE_TIMEOUT: Duration;

    /// Returns the request for the events after a cursor.
    fn request(after: &str) -> Request;

    /// Takes the next bytes, and returns the records that they complete.
    ///
    /// # Errors
    /// Fails on a malformed record.
    fn decode(&mut self, bytes: &[u8]) -> Result<Vec<Record<Self::Event>>, Error>;
}

/// The feed of `GET /api/v1/events`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct JsonLines {
    line: Vec<u8>,
}

impl Feed for JsonLines {
    type Event = Event;
    const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

    fn request(after: &str) -> Request {
        Request::from(routes::watch_events()).query([("after", after), ("heartbeat", "1s")])
    }

    fn decode(&mut self, bytes: &[u8]) -> Result<Vec<Record<Event>>, Error> {
        let mut records = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if self.line.len() > LINE_BYTES_MAX {
                return Err(Error::Invalid(format!("an event exceeds {LINE_BYTES_MAX} bytes")));
            }
            if part.ends_with(b"\n") {
                let event: Event = serde_json::from_slice(&std::mem::take(&mut self.line))?;
                let is_change = !matches!(event.kind, EventKind::Subscribed | EventKind::Heartbeat);
                records.push((event.cursor.clone(), is_change.then_some(event)));
            }
        }
        Ok(records)
    }
}

/// One connection.
#[derive(Debug)]
struct Stream<F> {
    response: reqwest::Response,
    feed: F,
    heard_at: Instant,
    /// Its task ends once another master leads.
    replaced: JoinSet<()>,
}

/// The events of a cluster, in log order and across failovers.
#[derive(Debug)]
#[non_exhaustive]
pub struct Watch<F: Feed = JsonLines> {
    client: Client,
    cursor: String,
    stream: Option<Stream<F>>,
    records: VecDeque<Record<F::Event>>,
    /// The time of the first failure since the last record.
    lost_at: Option<Instant>,
}

impl Client {
    /// Watches the events after a cursor, or else from now on. To miss no change, call this before
    /// reading the state.
    ///
    /// # Errors
    /// As [`Watch::next`].
    pub async fn watch(&self, after: Option<&str>) -> Result<Watch, Error> {
        Watch::open(self.clone(), after).await
    }
}

impl<F: Feed> Watch<F> {
    /// Like [`Client::watch`], for any feed.
    pub async fn open(client: Client, after: Option<&str>) -> Result<Self, Error> {
        let (cursor, records) = (after.unwrap_or("now").to_owned(), VecDeque::new());
        let mut this = Self { client, cursor, stream: None, records, lost_at: None };
        // A stream starts with a record that has no event, and that replaces "now" by a cursor.
        this.advance().await?;
        Ok(this)
    }

    /// Returns the cursor from which another watch gets the events that this one has not returned.
    #[must_use]
    pub fn cursor(&self) -> &str {
        &self.cursor
    }

    /// Returns the next event. Cancel-safe.
    ///
    /// # Errors
    /// Fails if no leader answers within the client's deadline; another call keeps trying. A cursor
    /// that the leader no longer keeps, or that is from before a restore of the masters, is refused
    /// with [`schema::ErrorReason::CursorExpired`].
    pub async fn next(&mut self) -> Result<F::Event, Error> {
        loop {
            if let Some(event) = self.advance().await? {
                return Ok(event);
            }
        }
    }

    /// Moves the cursor past one record.
    async fn advance(&mut self) -> Result<Option<F::Event>, Error> {
        loop {
            if let Some((cursor, event)) = self.records.pop_front() {
                (self.cursor, self.lost_at) = (cursor, None);
                return Ok(event);
            }
            let Err(error) = Box::pin(self.receive()).await else { continue };
            self.stream = None;
            let waited = self.lost_at.get_or_insert_with(Instant::now).elapsed();
            if !matches!(error, Error::Unavailable(_)) || waited >= self.client.deadline {
                self.lost_at = None;
                return Err(error);
            }
            sleep(self.client.retry_delay).await;
        }
    }

    /// Reads one chunk, or opens a stream if there is none.
    async fn receive(&mut self) -> Result<(), Error> {
        let Some(stream) = &mut self.stream else {
            let response = match self.client.open(&F::request(&self.cursor)).await {
                // A proxy has lost its master.
                Err(Error::Refused(it)) if matches!(it.status.as_u16(), 502 | 504) => {
                    return Err(Error::Unavailable(Cause::Status(it)));
                }
                opened => opened?,
            };
            let replaced = JoinSet::from_iter([self.client.replaced(&response)]);
            let (feed, heard_at) = (F::default(), Instant::now());
            self.stream = Some(Stream { response, feed, heard_at, replaced });
            return Ok(());
        };
        let lost = |reason: &str| Error::Unavailable(Cause::Connection(reason.to_owned()));
        let chunk = tokio::select! {
            biased;
            chunk = timeout_at(stream.heard_at + F::IDLE_TIMEOUT, stream.response.chunk()) => chunk,
            _ = stream.replaced.join_next() => return Err(lost("another master leads")),
        };
        let Ok(Ok(Some(bytes))) = chunk else { return Err(lost("the stream ended or stalled")) };
        stream.heard_at = Instant::now();
        self.records.extend(stream.feed.decode(&bytes)?);
        Ok(())
    }
}
