//! `holdfast events`: prints one line per event (formatted by `line.rs`). After a failover it
//! resumes on the new leader from the last printed event.

mod line;

pub(crate) use self::line::clock;

use std::time::{Duration, Instant};

use clap::Args;
use proto::recordio::Decoder;
use reqwest::Response;
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::output::{Output, Reader, escape, print_for};
use crate::exit::Failure;

/// The default cursor: only new events.
const NOW: &str = "now";
/// Largest record that is read.
const RECORD_BYTES_MAX: usize = 64 << 20;
/// Idle timeout of the stream: a few heartbeat intervals.
const SILENCE_MAX: Duration = Duration::from_secs(45);
/// How long to wait for a leader.
const PATIENCE: Duration = Duration::from_secs(60);
/// Pause before the next attempt.
const PAUSE: Duration = Duration::from_millis(50);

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
                if follow(stream, output, &mut after).await? == Reader::Gone {
                    return Ok(());
                }
                silent_since = Instant::now();
            }
            // Wait out an election; the cursor ensures that no event is lost.
            Err(Failure::NoLeader(_)) if silent_since.elapsed() < PATIENCE => {}
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Prints one stream until it ends, advancing the cursor `after`.
async fn follow(
    mut stream: Response,
    output: Output,
    after: &mut String,
) -> Result<Reader, Failure> {
    let mut decoder = Decoder::new(RECORD_BYTES_MAX);
    let unreadable = |error: &dyn std::fmt::Display| {
        Failure::Refused(format!("the master sends an unreadable event: {error}"))
    };
    while let Ok(Ok(Some(bytes))) = tokio::time::timeout(SILENCE_MAX, stream.chunk()).await {
        for record in decoder.push(&bytes).map_err(|error| unreadable(&error))? {
            let event: Value =
                serde_json::from_slice(&record).map_err(|error| unreadable(&error))?;
            let is_news = !matches!(event["type"].as_str(), Some("SUBSCRIBED" | "HEARTBEAT"));
            let text = match output {
                Output::Json => format!("{event}\n"),
                Output::Yaml => output.data(&event)?,
                Output::Table | Output::Wide => format!("{}\n", escape::line(line::of(&event))),
            };
            if is_news && print_for(&text)? == Reader::Gone {
                return Ok(Reader::Gone);
            }
            if let Some(place) = event["place"].as_str() {
                place.clone_into(after);
            }
        }
    }
    Ok(Reader::There)
}
