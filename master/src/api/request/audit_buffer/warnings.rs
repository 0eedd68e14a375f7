//! Writes failed authentications and refused agents to the master's log, rate-limited so that a
//! caller cannot fill the disk.

use std::time::Duration;

use parking_lot::Mutex;
use resources::types::id::Principal;
use tokio::time::Instant;

use crate::state::command::SourceAddr;

/// Lines per [`WINDOW`]. Further refusals are counted, and the next line gives their number.
const LINES_MAX: u32 = 10;
const WINDOW: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Warnings(Mutex<Budget>);

#[derive(Debug, Default)]
struct Budget {
    window_start: Option<Instant>,
    lines: u32,
    suppressed: u64,
}

impl Warnings {
    pub(super) fn log_denied(
        &self,
        source: &SourceAddr,
        principal: Option<&Principal>,
        call: &str,
        reason: &str,
    ) {
        let Some(suppressed) = self.0.lock().take(Instant::now()) else { return };
        let principal = principal.map(Principal::as_str);
        let suppressed = (suppressed > 0).then_some(suppressed);
        tracing::warn!(%source, principal, call, reason, suppressed, "access denied");
    }
}

impl Budget {
    /// If a line may be written now, returns how many were suppressed before it.
    fn take(&mut self, now: Instant) -> Option<u64> {
        if self.window_start.is_none_or(|start| now.duration_since(start) >= WINDOW) {
            (self.window_start, self.lines) = (Some(now), 0);
        }
        if self.lines == LINES_MAX {
            self.suppressed += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_writes_few_lines_and_is_counted() {
        let (mut budget, start) = (Budget::default(), Instant::now());
        assert_eq!((0..1_000).filter_map(|_| budget.take(start)).count(), 10);
        assert_eq!(budget.take(start + WINDOW), Some(990));
        assert_eq!(budget.take(start + WINDOW), Some(0));
    }
}
