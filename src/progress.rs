//! What goes on while somebody waits: one line on standard error that is written anew, and is gone
//! in the end. Only a terminal has it, and only when it takes long. Whatever else is told
//! meanwhile goes through [`above`]. Next: `telemetry.rs`.

use std::io::{self, IsTerminal as _, Write};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossterm::cursor::MoveToColumn;
use crossterm::terminal::{Clear, ClearType};

use crate::cli::output::escape;

/// How long something takes before it is told of.
const PATIENCE: Duration = Duration::from_millis(500);
/// What every terminal has.
const COLUMNS: u16 = 80;
/// How often the line is written.
const INTERVAL: Duration = Duration::from_millis(200);

/// Whether the line stands on the terminal. Whoever holds it may write there.
static IS_DRAWN: Mutex<bool> = Mutex::new(false);

/// Tells what goes on for as long as it lives.
#[derive(Debug)]
pub(crate) struct Progress {
    teller: Option<(Sender<String>, JoinHandle<()>)>,
}

impl Progress {
    /// `text` is what goes on; how long it does is told behind it.
    pub(crate) fn begin(text: impl Into<String>) -> Self {
        let text = text.into();
        let teller = io::stderr().is_terminal().then(|| {
            let (say, said) = mpsc::channel();
            (say, thread::spawn(move || tell(text, &said)))
        });
        Self { teller }
    }

    /// Something else goes on, or it got further.
    pub(crate) fn say(&self, text: impl FnOnce() -> String) {
        if let Some((say, _)) = &self.teller {
            // It listens for as long as this lives.
            let _ = say.send(text());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        let Some((say, thread)) = self.teller.take() else { return };
        drop(say);
        // It does not panic, and there would be nothing to do about it.
        let _ = thread.join();
    }
}

/// Writes the line until nobody has anything to say any more.
fn tell(mut text: String, said: &Receiver<String>) {
    let begun = Instant::now();
    let mut next = begun + PATIENCE;
    loop {
        match said.recv_timeout(next.saturating_duration_since(Instant::now())) {
            Ok(newer) => text = newer,
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {
                // Some terminals do not say how wide they are.
                let columns = crossterm::terminal::size().map_or(0, |(columns, _)| columns);
                let columns = if columns == 0 { COLUMNS } else { columns };
                let line = line(&text, begun.elapsed(), columns.into());
                let mut is_drawn = hold();
                *is_drawn = write!(io::stderr(), "{}{line}", cleared()).is_ok();
                next = Instant::now() + INTERVAL;
            }
        }
    }
    clear(&mut hold());
}

/// The line, never longer than the terminal is wide: a second line would stay there.
fn line(text: &str, elapsed: Duration, columns: usize) -> String {
    let time = format!(" ({} s)", elapsed.as_secs());
    let room = columns.saturating_sub(time.len() + 1);
    let text = escape::line(text.lines().next().unwrap_or_default());
    let text: String = match text.chars().count() <= room {
        true => text,
        false => text.chars().take(room.saturating_sub(1)).chain(['…']).collect(),
    };
    text + &time
}

fn cleared() -> String {
    format!("{}{}", MoveToColumn(0), Clear(ClearType::CurrentLine))
}

fn hold() -> MutexGuard<'static, bool> {
    IS_DRAWN.lock().unwrap_or_else(PoisonError::into_inner)
}

fn clear(is_drawn: &mut bool) {
    if std::mem::take(is_drawn) {
        // Where nobody sees it, nobody misses it.
        let _ = write!(io::stderr(), "{}", cleared());
    }
}

/// Writes whole lines to the terminal, which stand above the one that is written anew.
pub(crate) fn above<T>(write: impl FnOnce() -> T) -> T {
    let mut is_drawn = hold();
    clear(&mut is_drawn);
    write()
}

/// Standard error for such lines.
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
