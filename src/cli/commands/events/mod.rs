//! `holdfast events`: what happens in the cluster, a line each, for as long as somebody reads. It
//! goes on at the next leader behind the last event that it has told. Next: `events/line.rs`.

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

/// The first place to begin at: from now on.
const NOW: &str = "now";
/// Largest record that is read.
const RECORD_BYTES_MAX: usize = 64 << 20;
/// How long a master may say nothing: a few heartbeats.
const SILENCE_MAX: Duration = Duration::from_secs(45);
/// How long nobody may lead.
const PATIENCE: Duration = Duration::from_secs(60);
/// Pause before the next attempt.
const PAUSE: Duration = Duration::from_millis(50);

/// What to follow.
#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Begin behind this entry of the log, or behind the event of this place
    #[arg(long, value_name = "INDEX", default_value = NOW, hide_default_value = true)]
    after: String,
}

/// Tells events until the reader goes.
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
            // An election is short, and nothing is lost by it.
            Err(Failure::NoLeader(_)) if silent_since.elapsed() < PATIENCE => {}
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Tells one stream until it ends. `after` moves with it.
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
