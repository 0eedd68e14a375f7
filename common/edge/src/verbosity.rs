//! How much a process logs, and more of it for a time (spec §5.2, SET_LOGGING_LEVEL). Must not know
//! who writes the lines: that one follows [`Verbosity::follow`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use resources::format::parse;
use resources::types::id::Principal;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::Level;
use tracing::level_filters::LevelFilter;

/// Longer than any process runs: the time after it can still be counted.
const DURATION_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// A level, and for how long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Raise {
    /// In Mesos' count, as [`level`] gives it.
    pub level: u32,
    /// After it everything is as before.
    pub duration: Duration,
}

impl Raise {
    /// What `/logging/toggle` is asked for, `?level=1&duration=15mins`; none when it is only to
    /// tell the level.
    ///
    /// # Errors
    /// Says what is missing or cannot be read.
    pub fn asked(query: &BTreeMap<String, String>) -> Result<Option<Self>, String> {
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

/// How much this process logs now, in Mesos' count: 0 up to INFO, and more for what is finer.
#[must_use]
pub fn level() -> u32 {
    match LevelFilter::current().into_level() {
        Some(Level::TRACE) => 2,
        Some(Level::DEBUG) => 1,
        Some(_) | None => 0,
    }
}

/// How much more than at its start a process is to log. Clones are the same switch.
#[derive(Debug, Clone)]
pub struct Verbosity(Arc<watch::Sender<Raised>>);

#[derive(Debug, Clone, Copy)]
struct Raised {
    level: u32,
    until: Instant,
}

impl Default for Verbosity {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(Raised { level: 0, until: Instant::now() })))
    }
}

impl Verbosity {
    /// The level in force.
    #[must_use]
    pub fn level(&self) -> u32 {
        let Raised { level, until } = *self.0.borrow();
        let raised = if Instant::now() < until { level } else { 0 };
        raised.max(self::level())
    }

    /// Sets a level for some time, in place of one that was set before. One below that of the
    /// start changes nothing.
    pub fn raise(&self, Raise { level, duration }: Raise, principal: Option<&Principal>) {
        let principal = principal.map(Principal::as_str);
        tracing::info!(principal, level, ?duration, "an operator sets how much is logged");
        let until = Instant::now() + duration.min(DURATION_MAX);
        self.0.send_replace(Raised { level, until });
    }

    /// Tells every level that is set, and 0 when its time is over. Never ends.
    pub async fn follow(self, mut tell: impl FnMut(u32)) {
        let mut changes = self.0.subscribe();
        loop {
            // The other end stands in `self`: it does not go away.
            let _ = changes.changed().await;
            loop {
                let Raised { level, until } = *changes.borrow_and_update();
                tell(level);
                if timeout_at(until, changes.changed()).await.is_err() {
                    break;
                }
            }
            tell(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;
    use crate::form;

    #[tokio::test(start_paused = true)]
    async fn a_level_lasts_for_its_time() {
        let verbosity = Verbosity::default();
        let (told, mut levels) = mpsc::unbounded_channel();
        let following = verbosity.clone().follow(move |level| told.send(level).unwrap());
        let following = tokio::spawn(following);
        tokio::task::yield_now().await;
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        verbosity.raise(Raise { level: 3, duration: minutes(1) }, None);
        assert_eq!(levels.recv().await, Some(3));
        assert_eq!(verbosity.level(), 3);
        // The first one's time is not that of the second.
        verbosity.raise(Raise { level: 1, duration: minutes(10) }, None);
        assert_eq!(levels.recv().await, Some(1));
        let begin = Instant::now();
        assert_eq!(levels.recv().await, Some(0));
        assert!(begin.elapsed() >= minutes(10));
        assert_eq!(verbosity.level(), 0);
        verbosity.raise(Raise { level: 2, duration: Duration::MAX }, None);
        assert_eq!(levels.recv().await, Some(2));
        following.abort();
    }

    #[test]
    fn what_is_asked() {
        let asked = |query| Raise::asked(&form::parse(query).unwrap());
        assert_eq!(asked("jsonp=f"), Ok(None));
        let raise = Raise { level: 1, duration: Duration::from_secs(900) };
        assert_eq!(asked("level=1&duration=15mins"), Ok(Some(raise)));
        for wrong in ["level=3", "duration=1mins", "level=-1&duration=1mins", "level=1&duration=x"]
        {
            assert!(asked(wrong).is_err(), "{wrong}");
        }
    }
}
