//! Logging and panic handling. Logs go to standard error, filtered by `HOLDFAST_LOG` and formatted
//! according to `HOLDFAST_LOG_FORMAT`. Commands write them at once, and servers through a queue.
//! In systemd's journal, a line has a priority, and as text no time of its own.
//!
//! Code that ends a server names its last event `fatal`, as in `error!(name: "fatal", ...)`. That
//! call returns once the queue is written, or after `EXIT_WAIT`.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::borrow::Cow;
use std::io::{self, IsTerminal as _, Write};
use std::sync::atomic::AtomicU64;
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use tracing::Level;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _, Registry, fmt, reload};

use crate::cli::output::escape;
use crate::exit::Failure;
use crate::log_queue::LogQueue;
use crate::progress::StderrWriter;

/// The longest time for which standard error delays a server's exit.
const EXIT_WAIT: Duration = Duration::from_secs(1);

/// Set in masters and agents.
static QUEUE: OnceLock<LogQueue> = OnceLock::new();

/// Whether standard error leads to the journal. The variable alone does not tell, because a process
/// whose output is redirected inherits it too.
static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    let own = rustix::fs::fstat(io::stderr()).map(|it| format!("{}:{}", it.st_dev, it.st_ino));
    own.is_ok_and(|own| std::env::var("JOURNAL_STREAM") == Ok(own))
});

/// For the journal, starts each line with its syslog priority, which the journal removes.
fn with_priority(level: Level, text: &str) -> Cow<'_, str> {
    if !*IS_JOURNAL {
        return text.into();
    }
    let priority = match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    };
    text.split_inclusive('\n').flat_map(|line| [priority, line]).collect()
}

/// Sends all further lines through a queue, which counts those that it drops.
pub(crate) fn use_queue(dropped: &'static AtomicU64) {
    QUEUE.get_or_init(|| LogQueue::start(io::stderr(), dropped));
}

/// Writes any queued lines and then the error `text`, before the process ends.
pub(crate) fn finish(text: &str) {
    let text = with_priority(Level::ERROR, text);
    match QUEUE.get() {
        Some(queue) => queue.push_last(text.as_bytes(), EXIT_WAIT),
        // There is nowhere to report a failure.
        None => drop(io::stderr().write_all(text.as_bytes())),
    }
}

/// Returns the default filter of masters and agents: `level`, without the Raft library's messages
/// that duplicate ours and the DNS library's line for each query.
pub(crate) fn server_default(level: &str) -> String {
    format!("{level},hickory_server=error,{}", master::CONSENSUS_LOG_FILTER)
}

const FILTER_VARIABLE: &str = "HOLDFAST_LOG";
const FORMAT_VARIABLE: &str = "HOLDFAST_LOG_FORMAT";

/// The crates whose verbosity can be raised at run time. Libraries are excluded because they may
/// log client secrets.
const CRATES: [&str; 6] = ["holdfast", "master", "agent", "raft", "edge", "tls"];

/// Modules that a filter may name as part of `master` or `agent`, with the targets of their lines.
const CRATE_TARGETS: [(&str, &str); 4] = [
    ("master::history", "master_replica::history"),
    ("master::leader", "master_replica::leader"),
    ("master::machine", "master_replica::machine"),
    ("agent::storage", "agent_storage"),
];

fn with_crate_targets(directives: &str) -> String {
    let translated = directives.split(',').map(|directive| {
        let mut targets = CRATE_TARGETS.iter();
        let found = targets.find_map(|(module, to)| Some((to, directive.strip_prefix(module)?)));
        found.map_or_else(|| directive.to_owned(), |(to, rest)| format!("{to}{rest}"))
    });
    translated.collect::<Vec<_>>().join(",")
}

/// A log filter that can be changed at run time.
pub(crate) struct Filter {
    handle: reload::Handle<EnvFilter, Registry>,
    /// The directives at startup.
    directives: String,
    /// The Mesos verbosity level at startup.
    level: u32,
}

impl Filter {
    /// Sets our crates' verbosity to `level`, but never below the startup level.
    pub(crate) fn raise(&self, level: u32) {
        let mut directives = self.directives.clone();
        if level > self.level {
            let word = if level == 1 { "debug" } else { "trace" };
            directives.extend(CRATES.map(|name| format!(",{name}={word}")));
        }
        if let Err(error) = self.handle.reload(EnvFilter::new(directives)) {
            tracing::warn!(%error, "cannot change the log level");
        }
    }
}

/// Sends log lines to standard error, one line each, filtered by `HOLDFAST_LOG` or `default`.
pub(crate) fn start(default: &str) -> Result<Filter, Failure> {
    let directives = std::env::var(FILTER_VARIABLE).unwrap_or_default();
    let directives = if directives.is_empty() { default } else { &directives };
    let translated = with_crate_targets(directives);
    let filter = EnvFilter::try_new(&translated).map_err(|error| {
        Failure::Usage(format!(
            "environment variable {FILTER_VARIABLE}: '{directives}' is not a valid log filter: \
             {error}"
        ))
    })?;
    let (filter, handle) = reload::Layer::new(filter);
    let lines = fmt::layer();
    let lines = match std::env::var(FORMAT_VARIABLE).unwrap_or_default().as_str() {
        "" | "text" => {
            let lines = lines.compact().fmt_fields(EscapedFields).with_writer(Output::default());
            let lines = lines.with_ansi(io::stderr().is_terminal());
            if *IS_JOURNAL { lines.without_time().boxed() } else { lines.boxed() }
        }
        "json" => lines
            .json()
            .flatten_event(true)
            .with_span_list(false)
            .with_writer(Output { is_json: true, ..Output::default() })
            .boxed(),
        other => {
            return Err(Failure::Usage(format!(
                "environment variable {FORMAT_VARIABLE}: expected text or json, found '{other}'"
            )));
        }
    };
    tracing_subscriber::registry().with(filter).with(lines).init();
    Ok(Filter { handle, directives: translated, level: edge::verbosity::level() })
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

/// Writes one event at a time.
#[derive(Clone, Copy, Default)]
struct Output {
    is_json: bool,
    is_fatal: bool,
    level: Option<Level>,
}

impl fmt::MakeWriter<'_> for Output {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        *self
    }

    fn make_writer_for(&self, event: &tracing::Metadata<'_>) -> Self {
        Self { is_fatal: event.name() == "fatal", level: Some(*event.level()), ..*self }
    }
}

impl Write for Output {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let mut line = String::from_utf8_lossy(event);
        if self.is_json {
            // JSON leaves some control characters raw.
            line = (escape::line(line.trim_end_matches('\n')) + "\n").into();
        }
        let line = with_priority(self.level.unwrap_or(Level::INFO), &line);
        match QUEUE.get() {
            Some(queue) if self.is_fatal => queue.push_last(line.as_bytes(), EXIT_WAIT),
            Some(queue) => queue.push(line.as_bytes()),
            None => StderrWriter.write_all(line.as_bytes())?,
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Makes any panic abort the process, so that half-updated state is never served.
pub(crate) fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let (thread, trace) = (std::thread::current(), Backtrace::capture());
        let has_trace = trace.status() == BacktraceStatus::Captured;
        let trace = if has_trace { trace.to_string() } else { String::new() };
        let file = master::file_in_use().map(|path| {
            let path = path.display();
            format!("{path} was in use, and may be corrupt; the next start verifies it\n")
        });
        let (name, file) = (thread.name().unwrap_or("<unnamed>"), file.unwrap_or_default());
        finish(&format!("thread '{name}' {panic}\n{trace}{file}"));
        std::process::abort();
    }));
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_filter_reaches_the_modules_that_other_crates_hold() {
        let filter = "info,master::leader::runtime=debug,master::api=warn,agent::storage=trace";
        assert_eq!(
            super::with_crate_targets(filter),
            "info,master_replica::leader::runtime=debug,master::api=warn,agent_storage=trace"
        );
    }
}
