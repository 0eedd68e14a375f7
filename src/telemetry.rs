//! Logs and panics of this process. Lines go to standard error; `HOLDFAST_LOG` filters them, and
//! `HOLDFAST_LOG_FORMAT` says how they look.

use std::io::{self, IsTerminal as _, Write};

use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _, Registry, fmt, reload};

use crate::cli::output::escape;
use crate::exit::Failure;
use crate::progress::Above;

/// Filter of masters and agents: ours at INFO, and of the consensus library what this project's
/// own lines do not say.
pub(crate) fn server_default() -> String {
    format!("info,{}", master::CONSENSUS_LOG_FILTER)
}

const FILTER_VARIABLE: &str = "HOLDFAST_LOG";
const FORMAT_VARIABLE: &str = "HOLDFAST_LOG_FORMAT";

/// The parts of this program that say more when they are asked to. Libraries do not: lines of
/// theirs may hold what clients send, with their secrets.
const PARTS: [&str; 6] = ["holdfast", "master", "agent", "raft", "edge", "tls"];

/// What is logged, while the process runs.
pub(crate) struct Filter {
    handle: reload::Handle<EnvFilter, Registry>,
    /// What holds as long as nobody asks for more.
    directives: String,
    /// How much that is, in Mesos' count.
    level: u32,
}

impl Filter {
    /// Lets the parts say as much as this level has, but never less than at the start.
    pub(crate) fn raise(&self, level: u32) {
        let mut directives = self.directives.clone();
        if level > self.level {
            let word = if level == 1 { "debug" } else { "trace" };
            directives.extend(PARTS.map(|part| format!(",{part}={word}")));
        }
        if let Err(error) = self.handle.reload(EnvFilter::new(directives)) {
            tracing::warn!(%error, "the level of logging cannot be set");
        }
    }
}

/// Sends log lines to standard error, one line each, filtered by `HOLDFAST_LOG` or `default`.
pub(crate) fn start(default: &str) -> Result<Filter, Failure> {
    let directives = std::env::var(FILTER_VARIABLE).unwrap_or_default();
    let directives = if directives.is_empty() { default } else { &directives };
    let filter = EnvFilter::try_new(directives).map_err(|error| {
        Failure::Usage(format!(
            "environment variable {FILTER_VARIABLE}: '{directives}' is no log filter: {error}"
        ))
    })?;
    let (filter, handle) = reload::Layer::new(filter);
    let lines = fmt::layer();
    let lines = match std::env::var(FORMAT_VARIABLE).unwrap_or_default().as_str() {
        "" | "text" => {
            let lines = lines.compact().fmt_fields(EscapedFields).with_writer(|| Above);
            lines.with_ansi(io::stderr().is_terminal()).boxed()
        }
        "json" => lines
            .json()
            .flatten_event(true)
            .with_span_list(false)
            .with_writer(|| EscapedJson)
            .boxed(),
        other => {
            return Err(Failure::Usage(format!(
                "environment variable {FORMAT_VARIABLE}: expected text or json, found '{other}'"
            )));
        }
    };
    tracing_subscriber::registry().with(filter).with(lines).init();
    Ok(Filter { handle, directives: directives.to_owned(), level: edge::verbosity::level() })
}

/// Formats the fields of events and spans with control characters escaped: a line break in a
/// client's label would begin a line that the client has written.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        out.write_str(&escape::line(text))
    }
}

/// Takes one event in JSON at a time, and escapes the control characters that JSON leaves raw.
struct EscapedJson;

impl Write for EscapedJson {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = escape::line(String::from_utf8_lossy(event).trim_end_matches('\n')) + "\n";
        Above.write_all(line.as_bytes()).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Above.flush()
    }
}

/// A panic anywhere ends the process: state half changed must not be served.
pub(crate) fn abort_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::abort();
    }));
}
