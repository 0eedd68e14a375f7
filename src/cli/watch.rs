//! `--watch`: repeats a read until Ctrl-C or until standard output closes. A terminal is redrawn in
//! place; other outputs are appended to.

use std::time::Duration;

use anstream::adapter::strip_str;
use clap::Args;
use crossterm::cursor::MoveTo;
use crossterm::terminal::{Clear, ClearType};
use resources::format::parse;

use super::client::Client;

use super::output::{Pipe, Screen, print, print_raw, printable};
use crate::exit::Failure;

/// The shortest polling interval.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The `--watch` flag.
#[derive(Debug, Default, Args)]
pub(super) struct Watch {
    /// Refresh every INTERVAL (2s if omitted) until Ctrl-C
    #[arg(long, value_name = "INTERVAL", num_args = 0..=1, default_missing_value = "2s")]
    #[arg(value_parser = interval)]
    watch: Option<Duration>,
}

/// Parses a polling interval.
pub(super) fn interval(text: &str) -> Result<Duration, String> {
    let interval = parse::duration(text).map_err(|error| error.to_string())?;
    if interval >= INTERVAL_MIN {
        Ok(interval)
    } else {
        Err(format!("expected at least {} ms", INTERVAL_MIN.as_millis()))
    }
}

impl Watch {
    pub(super) const fn is_set(&self) -> bool {
        self.watch.is_some()
    }

    /// Prints the text that `fetch` returns, once or repeatedly.
    pub(super) async fn show(
        &self,
        client: &mut Client,
        mut fetch: impl AsyncFnMut(&mut Client) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        let Some(interval) = self.watch else {
            return print(&fetch(client).await?);
        };
        // Printing has no await point, so the signal can only interrupt a read.
        tokio::select! {
            ended = repeat(client, interval, fetch) => ended,
            signal = tokio::signal::ctrl_c() => {
                signal.map_err(|error| Failure::Refused(format!("Ctrl-C: {error}")))
            }
        }
    }
}

async fn repeat(
    client: &mut Client,
    interval: Duration,
    mut fetch: impl AsyncFnMut(&mut Client) -> Result<String, Failure>,
) -> Result<(), Failure> {
    loop {
        match fetch(client).await {
            Ok(text) => {
                let text = printable(&text);
                let text = match Screen::of_output() {
                    Some(screen) => redraw(&text, screen).into(),
                    None => text,
                };
                if print_raw(&text)? == Pipe::Closed {
                    return Ok(());
                }
            }
            // Keep watching through an election.
            Err(failure @ Failure::NoLeader(_)) => client.suggest_context(failure).report(),
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(interval).await;
    }
}

/// Returns the terminal output that replaces the screen with `text`, dropping lines that do not
/// fit.
fn redraw(text: &str, screen: Screen) -> String {
    let mut drawn = MoveTo(0, 0).to_string();
    // The last line is for the cursor.
    let mut free_lines = screen.lines.saturating_sub(1);
    for line in text.lines() {
        let width = strip_str(line).to_string().chars().count();
        let needed = width.div_ceil(screen.columns).max(1);
        let Some(remaining) = free_lines.checked_sub(needed) else { break };
        free_lines = remaining;
        drawn = format!("{drawn}{}{line}\n", Clear(ClearType::UntilNewLine));
    }
    format!("{drawn}{}", Clear(ClearType::FromCursorDown))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals() {
        assert_eq!(interval("5s"), Ok(Duration::from_secs(5)));
        for bad in ["", "5", "0s", "1ms"] {
            assert!(interval(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn redraw_drops_lines_that_do_not_fit() {
        let screen = Screen { columns: 10, lines: 4 };
        let shown = |text: &str| {
            let drawn = redraw(text, screen);
            let plain = drawn.replace(&Clear(ClearType::UntilNewLine).to_string(), "");
            let plain = plain.strip_prefix(&MoveTo(0, 0).to_string()).unwrap().to_owned();
            plain.strip_suffix(&Clear(ClearType::FromCursorDown).to_string()).unwrap().to_owned()
        };
        assert_eq!(shown("a\n\nb\n"), "a\n\nb\n");
        assert_eq!(shown("a\nb\nc\nd\n"), "a\nb\nc\n");
        assert_eq!(shown("a line of 20 letters\nb\nc\n"), "a line of 20 letters\nb\n");
    }
}
