//! A progress line on standard error, redrawn in place and cleared at the end. It appears only on a
//! terminal and after 500 ms. Other output must go through [`suspend`].

use std::fmt;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressState, ProgressStyle, WeakProgressBar};

use crate::cli::output::escape;

/// Delay before the line appears.
const INITIAL_DELAY: Duration = Duration::from_millis(500);
/// Fallback terminal width.
const COLUMNS: u16 = 80;
/// Redraw interval.
const INTERVAL: Duration = Duration::from_millis(250);

/// The most recent progress line. A command shows at most one at a time.
static CURRENT: Mutex<Option<WeakProgressBar>> = Mutex::new(None);

/// Shows a progress line until it is dropped.
#[derive(Debug)]
pub(crate) struct Progress {
    bar: ProgressBar,
    text: Arc<Mutex<String>>,
}

impl Progress {
    /// Starts showing `text`, followed by the elapsed time.
    pub(crate) fn start(text: impl Into<String>) -> Self {
        let (bar, text) = (ProgressBar::new_spinner(), Arc::new(Mutex::new(text.into())));
        if !bar.is_hidden() {
            bar.set_style(style(Arc::clone(&text)));
            bar.enable_steady_tick(INTERVAL);
            *lock(&CURRENT) = Some(bar.downgrade());
        }
        Self { bar, text }
    }

    /// Replaces the text.
    pub(crate) fn set_text(&self, text: impl FnOnce() -> String) {
        if !self.bar.is_hidden() {
            *lock(&self.text) = text();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// Builds a style that draws nothing during the initial delay, which `indicatif` does not offer.
fn style(text: Arc<Mutex<String>>) -> ProgressStyle {
    let draw = move |state: &ProgressState, out: &mut dyn fmt::Write| {
        if state.elapsed() < INITIAL_DELAY {
            return;
        }
        // Some terminals report no width.
        let columns = crossterm::terminal::size().map_or(0, |(columns, _)| columns);
        let columns = if columns == 0 { COLUMNS } else { columns };
        // The target is a string, so the write cannot fail.
        let _ = out.write_str(&line(&lock(&text), state.elapsed(), columns.into()));
    };
    ProgressStyle::with_template("{line}").expect("the template is valid").with_key("line", draw)
}

/// Formats the line to fit the terminal, so that it never wraps.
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

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Hides the progress line while `write` runs. The output must end with a newline, or the next
/// redraw erases its last line.
pub(crate) fn suspend<T>(write: impl FnOnce() -> T) -> T {
    let bar = lock(&CURRENT).as_ref().and_then(WeakProgressBar::upgrade);
    match bar {
        Some(bar) => bar.suspend(write),
        None => write(),
    }
}

/// A standard error writer that goes through [`suspend`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct StderrWriter;

impl Write for StderrWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        suspend(|| io::stderr().write_all(bytes)).map(|()| bytes.len())
    }

    /// Writes all parts at once, so that the progress line is not redrawn between them.
    fn write_fmt(&mut self, arguments: fmt::Arguments<'_>) -> io::Result<()> {
        self.write_all(arguments.to_string().as_bytes())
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
