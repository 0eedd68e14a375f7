//! Raises the log level for a limited time (`SET_LOGGING_LEVEL`, `/logging/toggle`). The logging
//! setup applies the changes through [`Verbosity::follow`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use resources::format::parse;
use resources::types::id::Principal;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::Level;
use tracing::level_filters::LevelFilter;

/// Caps durations so that adding one to an `Instant` cannot overflow.
const DURATION_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// A temporary log level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LevelChange {
    /// Mesos' verbosity number, as returned by [`level`].
    pub level: u32,
    /// Time until the level reverts.
    pub duration: Duration,
}

impl LevelChange {
    /// Parses a `/logging/toggle` query such as `?level=1&duration=15mins`. Returns `None` if it
    /// only reads the level.
    ///
    /// # Errors
    /// Fails if one of the two parameters is missing or malformed.
    pub fn from_query(query: &BTreeMap<String, String>) -> Result<Option<Self>, String> {
        let (level, duration) = match (query.get("level"), query.get("duration")) {
            (None, None) => return Ok(None),
            (None, Some(_)) => return Err("Expecting 'level=value' in query".to_owned()),
            (Some(_), None) => return Err("Expecting 'duration=value' in query".to_owned()),
            (Some(level), Some(duration)) => (level, duration),
        };
        let level = level.parse().map_err(|_| "Invalid level: expected a whole number")?;
        let duration = parse::duration(duration);
        let duration = duration.map_err(|error| format!("Invalid duration: {error}"))?;
        Ok(Some(Self { level, duration }))
    }
}

/// Returns the current log level as Mesos' verbosity: 0 up to INFO, 1 for DEBUG, 2 for TRACE.
#[must_use]
pub fn level() -> u32 {
    match LevelFilter::current().into_level() {
        Some(Level::TRACE) => 2,
        Some(Level::DEBUG) => 1,
        Some(_) | None => 0,
    }
}

/// A handle to the temporary log level of the process. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Verbosity(Arc<watch::Sender<LevelOverride>>);

#[derive(Debug, Clone, Copy)]
struct LevelOverride {
    level: u32,
    until: Instant,
}

impl Default for Verbosity {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(LevelOverride { level: 0, until: Instant::now() })))
    }
}

impl Verbosity {
    /// Returns the effective level.
    #[must_use]
    pub fn level(&self) -> u32 {
        let LevelOverride { level, until } = *self.0.borrow();
        let raised = if Instant::now() < until { level } else { 0 };
        raised.max(self::level())
    }

    /// Sets a temporary level, replacing any earlier one. A level below the startup level has no
    /// effect.
    pub fn raise(
        &self,
        LevelChange { level, duration }: LevelChange,
        principal: Option<&Principal>,
    ) {
        let principal = principal.map(Principal::as_str);
        tracing::info!(principal, level, ?duration, "log level changed by an operator");
        let until = Instant::now() + duration.min(DURATION_MAX);
        self.0.send_replace(LevelOverride { level, until });
    }

    /// Calls the callback with each new level, and with 0 when it expires. Never returns.
    pub async fn follow(self, mut on_change: impl FnMut(u32)) {
        let mut changes = self.0.subscribe();
        loop {
            // Cannot fail: `self` holds the sender.
            let _ = changes.changed().await;
            loop {
                let LevelOverride { level, until } = *changes.borrow_and_update();
                on_change(level);
                if timeout_at(until, changes.changed()).await.is_err() {
                    break;
                }
            }
            on_change(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;
    use crate::form;

    #[tokio::test(start_paused = true)]
    async fn level_reverts_after_its_duration() {
        let verbosity = Verbosity::default();
        let (sender, mut levels) = mpsc::unbounded_channel();
        let follower = verbosity.clone().follow(move |level| sender.send(level).unwrap());
        let follower = tokio::spawn(follower);
        tokio::task::yield_now().await;
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        verbosity.raise(LevelChange { level: 3, duration: minutes(1) }, None);
        assert_eq!(levels.recv().await, Some(3));
        assert_eq!(verbosity.level(), 3);
        // The second level has its own expiry, independent of the first.
        verbosity.raise(LevelChange { level: 1, duration: minutes(10) }, None);
        assert_eq!(levels.recv().await, Some(1));
        let begin = Instant::now();
        assert_eq!(levels.recv().await, Some(0));
        assert!(begin.elapsed() >= minutes(10));
        assert_eq!(verbosity.level(), 0);
        verbosity.raise(LevelChange { level: 2, duration: Duration::MAX }, None);
        assert_eq!(levels.recv().await, Some(2));
        follower.abort();
    }

    #[test]
    fn parses_toggle_queries() {
        let parse_query = |query| LevelChange::from_query(&form::parse(query).unwrap());
        assert_eq!(parse_query("jsonp=f"), Ok(None));
        let raise = LevelChange { level: 1, duration: Duration::from_secs(900) };
        assert_eq!(parse_query("level=1&duration=15mins"), Ok(Some(raise)));
        for invalid in
            ["level=3", "duration=1mins", "level=-1&duration=1mins", "level=1&duration=x"]
        {
            assert!(parse_query(invalid).is_err(), "{invalid}");
        }
    }
}
