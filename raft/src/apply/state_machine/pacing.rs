//! Spreads the work of a snapshot or a state digest over time while entries are being applied.
//!
//! All masters run these jobs at about the same time. At full speed, they make calls wait for a
//! core, and the pauses lower the p99 of 64 clients by a seventh. A lower priority does not help,
//! because Linux first divides the CPUs among sessions and cgroups.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use resources::types::id::LogIndex;

use crate::adapter::env::Executor;
use crate::machine::Section;

/// A job pauses for this multiple of the time that it has worked.
const PAUSE_FACTOR: u32 = 7;
/// Work beyond this earns no pause: no entry was applied during it, or the job waited for its disk.
const WORK_MAX: Duration = Duration::from_millis(10);
/// After this much in pauses, a job runs at full speed. So it ends under any load, and the log that
/// waits for a snapshot stays bounded.
const PAUSES_MAX: Duration = Duration::from_secs(5);

/// Pauses one job, on its own thread.
pub(super) struct Pacer<F> {
    executor: Arc<dyn Executor>,
    applied: F,
    last_applied: Cell<LogIndex>,
    resumed_at: Cell<Instant>,
    paused: Cell<Duration>,
}

impl<F: Fn() -> LogIndex> Pacer<F> {
    pub(super) fn new(executor: Arc<dyn Executor>, applied: F) -> Self {
        let (last_applied, resumed_at) = (Cell::new(applied()), Cell::new(Instant::now()));
        Self { executor, applied, last_applied, resumed_at, paused: Cell::default() }
    }

    /// Returns the same sections, with a pause before each of them and before each chunk.
    pub(super) fn pace<'a>(
        &'a self,
        sections: impl Iterator<Item = Section<'a>>,
    ) -> impl Iterator<Item = Section<'a>> {
        sections.map(|Section { id, chunks }| {
            self.pause();
            Section { id, chunks: Box::new(chunks.inspect(|_| self.pause())) }
        })
    }

    pub(super) const fn paused(&self) -> Duration {
        self.paused.get()
    }

    fn pause(&self) {
        let applied = (self.applied)();
        let left = PAUSES_MAX.saturating_sub(self.paused());
        // Without new entries there are no writes to delay.
        if self.last_applied.replace(applied) != applied && !left.is_zero() {
            let worked = self.resumed_at.get().elapsed().min(WORK_MAX);
            let pause = self.executor.pause((worked * PAUSE_FACTOR).min(left));
            self.paused.set(self.paused() + pause);
            self.resumed_at.set(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::adapter::env::BoxFuture;
    use crate::machine::Chunk;

    /// Reports each pause as a second, whatever was asked.
    struct Seconds;

    impl Executor for Seconds {
        fn spawn_writer(&self, _: &str, _: BoxFuture<'static, ()>) -> io::Result<()> {
            unreachable!()
        }
        fn blocking(&self, _: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
            unreachable!()
        }
        fn pause(&self, _: Duration) -> Duration {
            Duration::from_secs(1)
        }
    }

    #[test]
    fn a_job_pauses_only_under_load_and_only_for_a_limited_time() {
        // The chunks during which an entry is applied, and the pauses.
        for (busy, pauses) in [(0, 0), (2, 2), (20, PAUSES_MAX.as_secs())] {
            let applied = Cell::new(LogIndex(0));
            let pacer = Pacer::new(Arc::new(Seconds), || applied.get());
            let chunks = (1..=20).map(|number| {
                applied.set(LogIndex(u64::from(number).min(busy)));
                Chunk(vec![number])
            });
            let sections = pacer.pace(std::iter::once(Section::of(chunks)));
            assert!(sections.flat_map(|it| it.chunks).map(|it| it.0[0]).eq(1..=20));
            assert_eq!(pacer.paused().as_secs(), pauses);
        }
    }
}
