//! A client of the Mesos v1 scheduler API. It is apart from the `client` crate so that users of
//! that one need not build the protobuf messages. A framework needs only [`Driver`], as
//! `examples/keeper.rs` shows.
//!
//! - `calls.rs`, `operations.rs`: constructors of typed calls and operations
//! - `session.rs`: adds heartbeats and calls to the stream of a [`Subscription`]
//! - `driver.rs`: subscribes again, acknowledges and reconciles
#![warn(missing_docs)]

pub mod calls;
mod driver;
pub mod operations;
mod session;

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use client::{Method, Request};
use proto::mesos::v1::FrameworkId;
use proto::mesos::v1::scheduler::{Call, Event};
use proto::recordio::Decoder;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

pub use crate::driver::Driver;
pub use crate::session::{Error, Session};

const PATH: &str = "/api/v1/scheduler";
const STREAM_ID: &str = "mesos-stream-id";
/// Maximum size of an event. One may offer thousands of agents.
const RECORD_BYTES_MAX: usize = 256 << 20;

/// The form of a stream's events: typed messages, or the JSON exactly as a master sends it.
pub trait EventFormat: Sized {
    /// The media type to request.
    const MEDIA: &str;
    /// Decodes one record.
    fn from_record(record: Bytes) -> io::Result<Self>;
}

impl EventFormat for Event {
    const MEDIA: &str = "application/x-protobuf";
    fn from_record(record: Bytes) -> io::Result<Self> {
        prost::Message::decode(record).map_err(io::Error::other)
    }
}

impl EventFormat for serde_json::Value {
    const MEDIA: &str = "application/json";
    fn from_record(record: Bytes) -> io::Result<Self> {
        Ok(serde_json::from_slice(&record)?)
    }
}

/// Builds the request for a call in JSON. It must go to the master that serves the stream.
pub fn request(stream_id: &str, call: impl Into<Bytes>) -> Request {
    Request::new(Method::POST, PATH).header(STREAM_ID, stream_id).body(call)
}

/// An open stream of events.
#[derive(Debug)]
pub struct Subscription<E = Event> {
    /// The master that serves it.
    pub address: String,
    /// The id that every call of the framework must carry.
    pub stream_id: String,
    /// The stream counts as ended after this time without data. Unlimited at first.
    pub idle_timeout: Duration,
    heard_at: Instant,
    response: reqwest::Response,
    /// Closed once another master leads.
    leads: watch::Receiver<()>,
    _watcher: JoinSet<()>,
    decoder: Decoder,
    events: VecDeque<E>,
}

impl<E: EventFormat> Subscription<E> {
    /// Sends a SUBSCRIBE call in JSON to the leader.
    ///
    /// # Errors
    /// As [`client::Client::open`].
    pub async fn open(client: &client::Client, call: &[u8]) -> Result<Self, client::Error> {
        let request = Request::new(Method::POST, PATH).header("accept", E::MEDIA);
        let response = client.open(&request.body(call.to_vec())).await?;
        let stream_id = response.headers().get(STREAM_ID).and_then(|id| id.to_str().ok());
        let missing = || client::Error::Invalid(format!("the response has no {STREAM_ID}"));
        let ((sender, leads), replaced) = (watch::channel(()), client.replaced(&response));
        let watcher = async move {
            replaced.await;
            drop(sender);
        };
        Ok(Self {
            leads,
            _watcher: JoinSet::from_iter([watcher]),
            address: response.url().authority().to_owned(),
            stream_id: stream_id.ok_or_else(missing)?.to_owned(),
            idle_timeout: Duration::MAX,
            heard_at: Instant::now(),
            response,
            decoder: Decoder::new(RECORD_BYTES_MAX),
            events: VecDeque::new(),
        })
    }

    /// Completes once another master leads, so that a call need not wait for its timeout.
    pub fn replaced(&self) -> impl Future<Output = ()> + use<E> {
        let mut leads = self.leads.clone();
        async move { while leads.changed().await.is_ok() {} }
    }

    /// Returns the next event, or `None` once the stream has ended or another master leads.
    /// Cancel-safe.
    ///
    /// # Errors
    /// Fails on a malformed record.
    pub async fn next(&mut self) -> io::Result<Option<E>> {
        while self.events.is_empty() {
            let remaining = self.idle_timeout.saturating_sub(self.heard_at.elapsed());
            let replaced = self.replaced();
            let chunk = tokio::select! {
                biased;
                chunk = timeout(remaining, self.response.chunk()) => chunk,
                () = replaced => break,
            };
            let Ok(Ok(Some(bytes))) = chunk else { break };
            self.heard_at = Instant::now();
            for record in self.decoder.push(&bytes).map_err(io::Error::other)? {
                self.events.push_back(E::from_record(record)?);
            }
        }
        Ok(self.events.pop_front())
    }

    /// Builds the request for a typed call of the subscribed framework.
    pub fn request(&self, framework_id: Option<FrameworkId>, call: Call) -> Request {
        request(&self.stream_id, proto::json::encode(&Call { framework_id, ..call }))
    }
}
