//! Flags for the event stream and the log file.

use std::path::PathBuf;

/// Event stream and log file.
#[derive(Debug, Clone, clap::Args)]
pub struct ObservabilityFlags {
    /// Maximum number of operator event stream subscribers; beyond it, the oldest is disconnected
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub max_operator_event_stream_subscribers: usize,
    /// File that this master's log is redirected to, served as /master/log
    #[arg(long, value_name = "FILE")]
    pub external_log_file: Option<PathBuf>,
}

impl ObservabilityFlags {
    /// Returns these flags under their Mesos names.
    pub(super) fn values(&self) -> impl Iterator<Item = (&'static str, String)> {
        let subscribers_max = self.max_operator_event_stream_subscribers.to_string();
        let log_file = self.external_log_file.as_ref();
        let log_file = log_file.map(|file| ("external_log_file", file.display().to_string()));
        log_file.into_iter().chain([("max_operator_event_stream_subscribers", subscribers_max)])
    }
}
