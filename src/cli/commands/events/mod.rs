//! `holdfast events`: prints one line per event (formatted by `line.rs`). After a failover it
//! resumes on the new leader from the last printed event.

mod line;

use std::time::{Duration, Instant};

use clap::Args;
use proto::recordio::Decoder;
use reqwest::Response;
use schema::mesos::Raw;
use serde_json::json;

use crate::cli::client::Client;
use crate::cli::output::{Output, Pipe, escape, print_checked};
use crate::exit::Failure;

/// The default cursor: only new events.
const NOW: &str = "now";
/// Largest record that is read.
const RECORD_BYTES_MAX: usize = 64 << 20;
/// Idle timeout of the stream: a few heartbeat intervals.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);
/// How long to wait for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause before the next attempt.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Flags of `events`.
#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Start after this log index (57) or event cursor (57-3) [default: now]
    #[arg(long, value_name = "INDEX", default_value = NOW, hide_default_value = true)]
    after: String,
}

/// Prints events until standard output closes.
pub(crate) async fn run(client: &Client, output: Output, events: Events) -> Result<(), Failure> {
    let is_plain =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if events.after.is_empty() || !is_plain(&events.after) {
        let text = format!("--after '{}': expected an index such as 57 or 57-3", events.after);
        return Err(Failure::Usage(text));
    }
    let mut after = events.after;
    let mut silent_since = Instant::now();
    loop {
        let path = format!("/api/v1?holdfast_events=true&after={after}");
        match client.open(&path, &json!({"type": "SUBSCRIBE"})).await {
            Ok(stream) => {
                let replaced = client.api().replaced(&stream);
                // Printing an event and advancing the cursor have no await point between them.
                let pipe = tokio::select! {
                    pipe = follow(stream, output, &mut after) => pipe?,
                    () = replaced => Pipe::Open,
                };
                if pipe == Pipe::Closed {
                    return Ok(());
                }
                silent_since = Instant::now();
            }
            // Wait out an election; the cursor ensures that no event is lost.
            Err(Failure::NoLeader(_)) if silent_since.elapsed() < LEADER_TIMEOUT => {}
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Prints one stream until it ends, advancing the cursor `after`.
async fn follow(mut stream: Response, output: Output, after: &mut String) -> Result<Pipe, Failure> {
    let mut decoder = Decoder::new(RECORD_BYTES_MAX);
    let unreadable = |error: &dyn std::fmt::Display| {
        Failure::Refused(format!("the master sends an unreadable event: {error}"))
    };
    while let Ok(Ok(Some(bytes))) = tokio::time::timeout(IDLE_TIMEOUT, stream.chunk()).await {
        for record in decoder.push(&bytes).map_err(|error| unreadable(&error))? {
            let event: Raw<line::Envelope> =
                serde_json::from_slice(&record).map_err(|error| unreadable(&error))?;
            let is_event = !matches!(event.kind.as_str(), "SUBSCRIBED" | "HEARTBEAT");
            let text = match output {
                Output::Json => format!("{}\n", event.json),
                Output::Yaml => output.data(&event.json)?,
                Output::Table | Output::Wide => escape::line(line::format(&event, &record)) + "\n",
            };
            if is_event && print_checked(&text)? == Pipe::Closed {
                return Ok(Pipe::Closed);
            }
            if let Some(cursor) = &event.place {
                cursor.clone_into(after);
            }
        }
    }
    Ok(Pipe::Open)
}
