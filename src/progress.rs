//! A progress line on standard error, redrawn in place and cleared at the end. It appears only on a
//! terminal and after 500 ms. Other output must go through [`above`].

use std::io::{self, IsTerminal as _, Write};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossterm::cursor::MoveToColumn;
use crossterm::terminal::{Clear, ClearType};

use crate::cli::output::escape;

/// Delay before the line appears.
const INITIAL_DELAY: Duration = Duration::from_millis(500);
/// Fallback terminal width.
const COLUMNS: u16 = 80;
/// Redraw interval.
const INTERVAL: Duration = Duration::from_millis(200);

/// Whether the line is on screen. The lock also serializes writes to the terminal.
static IS_DRAWN: Mutex<bool> = Mutex::new(false);

/// Shows a progress line until it is dropped.
#[derive(Debug)]
pub(crate) struct Progress {
    drawer: Option<(Sender<String>, JoinHandle<()>)>,
}

impl Progress {
    /// Starts showing `text`, followed by the elapsed time.
    pub(crate) fn begin(text: impl Into<String>) -> Self {
        let text = text.into();
        let drawer = io::stderr().is_terminal().then(|| {
            let (sender, receiver) = mpsc::channel();
            (sender, thread::spawn(move || draw_loop(text, &receiver)))
        });
        Self { drawer }
    }

    /// Replaces the text.
    pub(crate) fn set_text(&self, text: impl FnOnce() -> String) {
        if let Some((sender, _)) = &self.drawer {
            // The receiver lives as long as `self`.
            let _ = sender.send(text());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        let Some((sender, thread)) = self.drawer.take() else { return };
        drop(sender);
        // The thread does not panic.
        let _ = thread.join();
    }
}

/// Redraws the line until the sender is dropped.
fn draw_loop(mut text: String, receiver: &Receiver<String>) {
    let begun = Instant::now();
    let mut next = begun + INITIAL_DELAY;
    loop {
        match receiver.recv_timeout(next.saturating_duration_since(Instant::now())) {
            Ok(newer) => text = newer,
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {
                // Some terminals report no width.
                let columns = crossterm::terminal::size().map_or(0, |(columns, _)| columns);
                let columns = if columns == 0 { COLUMNS } else { columns };
                let line = line(&text, begun.elapsed(), columns.into());
                let mut is_drawn = lock();
                *is_drawn = write!(io::stderr(), "{}{line}", cleared()).is_ok();
                next = Instant::now() + INTERVAL;
            }
        }
    }
    clear(&mut lock());
}

/// Formats the line to fit the terminal, since a wrapped line could not be cleared.
fn line(text: &str, elapsed: Duration, columns: usize) -> String {
    let time = format!(" ({} s)", elapsed.as_secs());
    let width = columns.saturating_sub(time.len() + 1);
    let text = escape::line(text.lines().next().unwrap_or_default());
    let text: String = if text.chars().count() <= width {
        text
    } else {
        text.chars().take(width.saturating_sub(1)).chain(['…']).collect()
    };
    text + &time
}

fn cleared() -> String {
    format!("{}{}", MoveToColumn(0), Clear(ClearType::CurrentLine))
}

fn lock() -> MutexGuard<'static, bool> {
    IS_DRAWN.lock().unwrap_or_else(PoisonError::into_inner)
}

fn clear(is_drawn: &mut bool) {
    if std::mem::take(is_drawn) {
        // A failed write to the terminal is harmless.
        let _ = write!(io::stderr(), "{}", cleared());
    }
}

/// Clears the progress line and runs `write`, whose output then appears above it.
pub(crate) fn above<T>(write: impl FnOnce() -> T) -> T {
    let mut is_drawn = lock();
    clear(&mut is_drawn);
    write()
}

/// A standard error writer that goes through [`above`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Above;

impl Write for Above {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        above(|| io::stderr().write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_fits_the_terminal() {
        let line = |text, columns| line(text, Duration::from_millis(3_900), columns);
        assert_eq!(line("draining", 80), "draining (3 s)");
        assert_eq!(line("two\nlines", 80), "two (3 s)");
        assert_eq!(line("a\x1b[2J", 80), r"a\u001b[2J (3 s)");
        assert_eq!(line("agent S0 drains", 14), "agent … (3 s)");
        assert!(line("agent S0 drains", 14).chars().count() < 15);
    }
}
