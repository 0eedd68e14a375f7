//! The queue between a server's threads and its standard error, whose reader may hang. It adds two
//! things to `tracing-appender`: a limit in bytes, and room for the last line of the process.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder};

/// A line that would exceed one of these limits is dropped.
const LINES_MAX: usize = 8_192;
const BYTES_MAX: usize = 4 << 20;
/// Further room for last lines, because several threads can fail at once.
const LAST_LINES_MAX: usize = 64;

/// Passes lines to the thread `log`, which lives as long as the process.
pub(crate) struct LogQueue {
    lines: NonBlocking,
    shared: Arc<Shared>,
}

struct Shared {
    backlog: Mutex<Backlog>,
    line_finished: Condvar,
    dropped: &'static AtomicU64,
}

#[derive(Default)]
struct Backlog {
    /// The number of lines that were ever queued, and of those that have left the queue.
    queued: usize,
    finished: usize,
    bytes: usize,
    /// The number of the last line, and the time from which earlier ones are skipped.
    last: Option<(usize, Instant)>,
}

impl Backlog {
    fn lines(&self) -> usize {
        self.queued - self.finished
    }
}

impl Shared {
    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LogQueue {
    /// Starts the thread. `dropped` counts the lines that do not reach `output`.
    pub(crate) fn start(output: impl Write + Send + 'static, dropped: &'static AtomicU64) -> Self {
        let shared =
            Arc::new(Shared { backlog: Mutex::default(), line_finished: Condvar::new(), dropped });
        let (lines, guard) = NonBlockingBuilder::default()
            .buffered_lines_limit(LINES_MAX + LAST_LINES_MAX)
            .thread_name("log")
            .finish(Sink { output, shared: Arc::clone(&shared), reported: 0 });
        // Its destructor prints to standard output if the queue is full, which may block too.
        std::mem::forget(guard);
        Self { lines, shared }
    }

    /// Queues or drops a line, without waiting.
    pub(crate) fn push(&self, line: &[u8]) {
        let mut backlog = self.shared.backlog();
        if backlog.lines() < LINES_MAX && backlog.bytes + line.len() <= BYTES_MAX {
            self.send(&mut backlog, line);
        } else {
            self.shared.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Queues the last line of the process, and waits up to `limit` until it is written. Earlier
    /// lines get half of that time, so that a slow reader still learns the reason for the exit.
    pub(crate) fn push_last(&self, line: &[u8], limit: Duration) {
        let mut backlog = self.shared.backlog();
        let number = backlog.queued;
        backlog.last.get_or_insert((number, Instant::now() + limit / 2));
        self.send(&mut backlog, line);
        let is_queued = |backlog: &mut Backlog| backlog.finished <= number;
        drop(self.shared.line_finished.wait_timeout_while(backlog, limit, is_queued));
    }

    fn send(&self, backlog: &mut Backlog, line: &[u8]) {
        backlog.queued += 1;
        backlog.bytes += line.len();
        // A lossy queue neither waits nor fails.
        drop(self.lines.clone().write_all(line));
    }
}

/// Receives one line with each call.
struct Sink<W> {
    output: W,
    shared: Arc<Shared>,
    /// The number of dropped lines at the last warning.
    reported: u64,
}

impl<W: Write> Write for Sink<W> {
    fn write_all(&mut self, line: &[u8]) -> io::Result<()> {
        let Backlog { finished, last, .. } = *self.shared.backlog();
        let is_skipped = last.is_some_and(|(last, from)| finished < last && Instant::now() >= from);
        let is_written = !is_skipped && self.output.write_all(line).is_ok();
        let total = self.shared.dropped.fetch_add((!is_written).into(), Ordering::Relaxed);

        let mut backlog = self.shared.backlog();
        backlog.finished += 1;
        backlog.bytes -= line.len();
        // The warning goes through the queue too, and must not follow the last line.
        let has_room = backlog.lines() < LINES_MAX / 2 && backlog.bytes < BYTES_MAX / 2;
        let may_warn = is_written && has_room && backlog.last.is_none();
        drop(backlog);
        self.shared.line_finished.notify_all();
        if may_warn && total > self.reported {
            let lines = total - std::mem::replace(&mut self.reported, total);
            tracing::warn!(lines, total, "dropped log lines; check the reader of standard error");
        }
        Ok(())
    }

    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Blocks until the test receives the line.
    struct Output(SyncSender<Vec<u8>>);

    impl Write for Output {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.0.send(line.to_vec()).map(|()| line.len()).map_err(io::Error::other)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn start(capacity: usize) -> (LogQueue, Receiver<Vec<u8>>) {
        let (output, reader) = sync_channel(capacity);
        (LogQueue::start(Output(output), Box::leak(Box::default())), reader)
    }

    #[test]
    fn lines_beyond_a_limit_are_dropped_and_counted() {
        for (length, kept) in [(1, LINES_MAX), (BYTES_MAX / 4, 4), (BYTES_MAX + 1, 0)] {
            let (queue, _reader) = start(0);
            (0..kept + 3).for_each(|_| queue.push(&vec![b'x'; length]));
            assert_eq!(queue.shared.dropped.load(Ordering::Relaxed), 3, "{length}");
        }
    }

    #[test]
    fn failed_writes_are_counted() {
        let (queue, _) = start(0);
        queue.push(b"lost");
        queue.push_last(b"", HOUR);
        assert_eq!(queue.shared.dropped.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn the_exit_waits_for_all_lines() {
        let (queue, reader) = start(2);
        queue.push(b"cause");
        queue.push_last(b"fatal", HOUR);
        assert_eq!(Vec::from_iter(reader.try_iter()), [b"cause", b"fatal"]);
    }

    #[test]
    fn the_last_line_overtakes_a_full_queue() {
        let (queue, reader) = start(0);
        (0..=LINES_MAX).for_each(|_| queue.push(b"x"));
        queue.push_last(b"fatal", Duration::ZERO);
        assert!(reader.iter().take(2).any(|line| line == b"fatal"));
    }
}
