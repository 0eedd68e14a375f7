//! A JSON client of the Mesos v1 scheduler API: the RecordIO event stream and the calls. It does
//! not follow redirects.

use anyhow::{Context as _, bail};
use client::{Method, Request, redirect_target, root_cause};
use serde_json::Value;

use crate::client::{Client, Outcome};

/// Header that names a subscription.
pub const STREAM_ID: &str = "Mesos-Stream-Id";

/// Path of the scheduler API.
const PATH: &str = "/api/v1/scheduler";

/// Longest length line of a record: a decimal number and its newline.
const LENGTH_BYTES_MAX: usize = 21;

/// An open stream of events.
#[derive(Debug)]
pub struct Subscription {
    /// Address of the master that serves it.
    pub address: String,
    /// The stream id, which every call of the framework must carry.
    pub stream_id: String,
    response: reqwest::Response,
    records: Records,
}

/// The result of SUBSCRIBE.
#[derive(Debug)]
pub enum Subscribed {
    /// The stream is open.
    Open(Box<Subscription>),
    /// This master is unavailable or not the leader; holds the leader's address if known.
    NotLeader(Option<String>),
    /// Rejected for this reason.
    Refused(String),
}

impl Client {
    /// SUBSCRIBE at one address.
    pub async fn subscribe(&self, address: &str, call: &Value) -> Subscribed {
        let request =
            self.transport.builder(Method::POST, &self.transport.url(address, PATH)).json(call);
        let response = match request.send().await {
            Ok(response) => response,
            Err(_) => return Subscribed::NotLeader(None),
        };
        let header = |name: &str| {
            response.headers().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
        };
        match (response.status().as_u16(), header(STREAM_ID)) {
            (200, Some(stream_id)) => Subscribed::Open(Box::new(Subscription {
                address: address.to_owned(),
                stream_id,
                response,
                records: Records::default(),
            })),
            (200, None) => Subscribed::Refused(format!("no {STREAM_ID}")),
            (307, _) => Subscribed::NotLeader(redirect_target(response.headers())),
            (503, _) => Subscribed::NotLeader(None),
            (status, _) => {
                let text = response.text().await.unwrap_or_default();
                Subscribed::Refused(format!("{status} {text}"))
            }
        }
    }

    /// Sends any other scheduler call to the master that serves the stream.
    pub async fn schedule(&self, address: &str, stream_id: &str, call: &Value) -> Outcome {
        self.reply(address, &Request::post(PATH, call).header(STREAM_ID, stream_id)).await.outcome
    }
}

impl Subscription {
    /// Returns the next event, or `None` once the stream has ended for any reason.
    ///
    /// # Errors
    /// Fails if the data is not RecordIO-framed JSON.
    pub async fn next(&mut self) -> anyhow::Result<Option<Value>> {
        loop {
            if let Some(record) = self.records.next()? {
                let event =
                    serde_json::from_slice(&record).context("an event is not valid JSON")?;
                return Ok(Some(event));
            }
            match self.response.chunk().await {
                Ok(Some(bytes)) => self.records.push(&bytes),
                Ok(None) => return Ok(None),
                Err(error) => {
                    tracing::debug!(cause = root_cause(&error), "a stream broke");
                    return Ok(None);
                }
            }
        }
    }
}

/// RecordIO: a length in decimal, a newline, and as many bytes.
#[derive(Debug, Default)]
struct Records {
    bytes: Vec<u8>,
}

impl Records {
    fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    fn next(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        let Some(line) = self.bytes.iter().position(|byte| *byte == b'\n') else {
            if self.bytes.len() > LENGTH_BYTES_MAX {
                bail!("a record without a length");
            }
            return Ok(None);
        };
        let length = std::str::from_utf8(&self.bytes[..line])?.parse::<usize>();
        let length = length.context("the length of a record is not a number")?;
        let (begin, end) = (line + 1, line + 1 + length);
        if self.bytes.len() < end {
            return Ok(None);
        }
        let record = self.bytes[begin..end].to_vec();
        self.bytes.drain(..end);
        Ok(Some(record))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_reassembled_from_any_split() {
        let wire = b"2\n{}11\n{\"a\": \"\\n\"}0\n";
        for size in 1..wire.len() {
            let mut records = Records::default();
            let mut seen = Vec::new();
            for part in wire.chunks(size) {
                records.push(part);
                while let Some(record) = records.next().unwrap() {
                    seen.push(String::from_utf8(record).unwrap());
                }
            }
            assert_eq!(seen, ["{}", "{\"a\": \"\\n\"}", ""], "parts of {size}");
        }
    }

    #[test]
    fn malformed_records_are_rejected() {
        for wire in [&b"x\n{}"[..], b"-1\n", b"1111111111111111111111111"] {
            let mut records = Records::default();
            records.push(wire);
            assert!(records.next().is_err());
        }
    }
}
