//! `holdfast events`: prints one line per event (formatted by `line.rs`). After a failover it
//! resumes on the new leader from the last printed event.

mod line;

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use client::{Error, Feed, JsonLines, Record, Request, Watch};
use proto::recordio::Decoder;
use schema::mesos::Raw;
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::output::{Output, Pipe, escape, print_checked};
use crate::exit::Failure;

/// The default cursor: only new events.
const NOW: &str = "now";
/// Largest record that is read.
const RECORD_BYTES_MAX: usize = 64 << 20;
/// How long to wait for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause before the next attempt.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Flags of `events`.
#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Start after this event cursor (57-3) or log index (57). After a restore of the masters, an
    /// index is refused; use the header Holdfast-Cursor of a stale read [default: now]
    #[arg(long, value_name = "INDEX", default_value = NOW, hide_default_value = true)]
    after: String,
    /// Print the flat JSON lines of GET /api/v1/events
    #[arg(long)]
    flat: bool,
}

/// Prints events until standard output closes.
pub(crate) async fn run(client: &Client, output: Output, events: Events) -> Result<(), Failure> {
    let is_plain =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if events.after.is_empty() || !is_plain(&events.after) {
        let text = format!("--after '{}': expected an index such as 57, or a cursor", events.after);
        return Err(Failure::Usage(text));
    }
    let api = client.api().clone().with_deadline(LEADER_TIMEOUT).with_retry_delay(RETRY_DELAY);
    let failure = |error: Error| client.stream_failure(error);
    if events.flat {
        let mut watch = Watch::<Flat>::open(api, Some(&events.after)).await.map_err(failure)?;
        loop {
            let event = watch.next().await.map_err(failure)?;
            let text = match output {
                Output::Yaml => output.data(&event)?,
                Output::Json | Output::Table | Output::Wide => format!("{event}\n"),
            };
            if print_checked(&text)? == Pipe::Closed {
                return Ok(());
            }
        }
    }
    let mut watch = Watch::<Subscribe>::open(api, Some(&events.after)).await.map_err(failure)?;
    loop {
        let (event, record) = watch.next().await.map_err(failure)?;
        let text = match output {
            Output::Json => format!("{}\n", event.json),
            Output::Yaml => output.data(&event.json)?,
            Output::Table | Output::Wide => escape::line(line::format(&event, &record)) + "\n",
        };
        if print_checked(&text)? == Pipe::Closed {
            return Ok(());
        }
    }
}

/// The JSON lines as they were sent, since a typed event loses the name of a newer type.
#[derive(Default)]
struct Flat {
    typed: JsonLines,
    /// The unfinished line, which `typed` limits.
    line: Vec<u8>,
}

impl Feed for Flat {
    type Event = Value;
    const IDLE_TIMEOUT: Duration = JsonLines::IDLE_TIMEOUT;

    fn request(after: &str) -> Request {
        JsonLines::request(after)
    }

    fn decode(&mut self, bytes: &[u8]) -> Result<Vec<Record<Value>>, Error> {
        let mut records = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if let Some((cursor, event)) = self.typed.decode(part)?.pop() {
                let sent: Value = serde_json::from_slice(&std::mem::take(&mut self.line))?;
                records.push((cursor, event.is_some().then_some(sent)));
            }
        }
        Ok(records)
    }
}

/// The operator API's SUBSCRIBE, which every release serves and whose JSON the command prints.
struct Subscribe(Decoder);

impl Default for Subscribe {
    fn default() -> Self {
        Self(Decoder::new(RECORD_BYTES_MAX))
    }
}

impl Feed for Subscribe {
    type Event = (Raw<line::Envelope>, Bytes);
    const IDLE_TIMEOUT: Duration = Duration::from_secs(45);

    fn request(after: &str) -> Request {
        let call = Request::post("/api/v1", &json!({"type": "SUBSCRIBE"}));
        call.query([("holdfast_events", "true"), ("after", after)])
    }

    fn decode(&mut self, bytes: &[u8]) -> Result<Vec<Record<Self::Event>>, Error> {
        let unreadable = |error: &dyn std::fmt::Display| {
            Error::Invalid(format!("the master sends an unreadable event: {error}"))
        };
        let mut records = Vec::new();
        for record in self.0.push(bytes).map_err(|error| unreadable(&error))? {
            let event: Raw<line::Envelope> =
                serde_json::from_slice(&record).map_err(|error| unreadable(&error))?;
            let cursor = event.place.clone().ok_or_else(|| unreadable(&"it has no cursor"))?;
            let is_change = !matches!(event.kind.as_str(), "SUBSCRIBED" | "HEARTBEAT");
            records.push((cursor, is_change.then_some((event, record))));
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flat_lines_keep_a_newer_type() {
        let event = json!({"type": "NEW", "cursor": "2-1"});
        let text = format!("{}\n{event}\n", json!({"type": "HEARTBEAT", "cursor": "1"}));
        let mut feed = Flat::default();
        let records: Vec<_> =
            text.as_bytes().chunks(7).flat_map(|it| feed.decode(it).unwrap()).collect();
        assert_eq!(records, [("1".to_owned(), None), ("2-1".to_owned(), Some(event))]);
    }
}
