//! Flags about those who watch what happens, by events or by the log. Must not know what they are
//! told. Next: `dormant.rs`.

use std::path::PathBuf;

/// Who may watch.
#[derive(Debug, Clone, clap::Args)]
pub struct WatchingFlags {
    /// Most subscribers of the operator event stream; one more, and the oldest has to go
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub max_operator_event_stream_subscribers: usize,
    /// File that somebody else writes this program's log into; shown as /master/log
    #[arg(long, value_name = "FILE")]
    pub external_log_file: Option<PathBuf>,
}

impl WatchingFlags {
    /// These flags in Mesos' spelling.
    pub(super) fn values(&self) -> impl Iterator<Item = (&'static str, String)> {
        let subscribers_max = self.max_operator_event_stream_subscribers.to_string();
        let log_file = self.external_log_file.as_ref();
        let log_file = log_file.map(|file| ("external_log_file", file.display().to_string()));
        log_file.into_iter().chain([("max_operator_event_stream_subscribers", subscribers_max)])
    }
}
