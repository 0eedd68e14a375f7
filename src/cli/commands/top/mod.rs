//! `holdfast top`: a live view of the cluster. It makes two small reads per interval and redraws
//! only what changed, so it works over slow links. `model.rs` builds the screen.

mod model;

use std::io::{self, IsTerminal as _};
use std::pin::pin;
use std::time::{Duration, Instant};

use clap::Args;
use crossterm::event::{Event, EventStream, KeyCode, KeyEvent, KeyModifiers};
use ratatui::DefaultTerminal;
use ratatui::widgets::Paragraph;
use schema::{AgentRow, Found, SearchKind, WithAbsence, routes};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio_stream::StreamExt as _;

use self::model::{Model, Reading};
use crate::cli::client::Client;
use crate::cli::watch::interval;
use crate::exit::Failure;

/// Delay after which the screen is marked as stale.
const STALE_AFTER: Duration = Duration::from_secs(2);
/// Number of the busiest instances that are shown.
const INSTANCES_MAX: &str = "8";

/// Number of absent agents that are named, the latest first.
const ABSENCES_MAX: &str = "4";

/// A response and its arrival time.
type Update = (Instant, Result<Reading, Failure>);

/// Flags of `top`.
#[derive(Debug, Args)]
pub(crate) struct Top {
    /// Refresh interval
    #[arg(long, value_name = "INTERVAL", default_value = "2s", value_parser = interval)]
    interval: Duration,
}

/// Runs until the user quits.
pub(crate) async fn run(client: &mut Client, top: &Top) -> Result<(), Failure> {
    if !(io::stdin().is_terminal() && io::stdout().is_terminal()) {
        let text = "top needs a terminal; see also: holdfast status --watch";
        return Err(Failure::Usage(text.to_owned()));
    }
    client.set_quiet();
    let mut terminal = ratatui::try_init().map_err(|error| failed(&error))?;
    let (sender, updates) = channel(1);
    // Poll concurrently, so that keys work while a request is pending.
    let ended = tokio::select! {
        () = poll(client, top.interval, sender) => Ok(()),
        ended = show(&mut terminal, updates) => ended,
    };
    ratatui::restore();
    ended
}

fn failed(error: &io::Error) -> Failure {
    Failure::Refused(format!("terminal: {error}"))
}

/// Polls the overview until the receiver is dropped.
async fn poll(client: &mut Client, interval: Duration, sender: Sender<Update>) {
    loop {
        let result = fetch(client, &sender).await;
        if let Ok((overview, ..)) = &result {
            client.add_members(&overview.members);
        }
        if sender.send((Instant::now(), result)).await.is_err() {
            return;
        }
        tokio::time::sleep(interval).await;
    }
}

/// Fetches the overview, marking the screen as stale if the response is late.
async fn fetch(client: &mut Client, sender: &Sender<Update>) -> Result<Reading, Failure> {
    let mut request = pin!(async {
        let overview = client.get(routes::get_overview()).await?.value;
        // Earlier releases lack this route, and it may need a credential.
        let usage = client.get(routes::get_service_usage().query([("top", INSTANCES_MAX)])).await;
        // They also lack this field.
        let latest = [("sort", "-absence"), ("limit", ABSENCES_MAX)];
        let agents = routes::search(SearchKind::Agents).query(latest);
        let agents = client.get(agents.returning::<Found<WithAbsence<AgentRow>>>()).await;
        let absences = agents.into_iter().flat_map(|it| it.value.items).filter_map(|it| it.absence);
        let absences: Vec<_> = absences.collect();
        Ok((overview, usage.map(|it| it.value.instances).unwrap_or_default(), absences))
    });
    if let Ok(result) = tokio::time::timeout(STALE_AFTER, &mut request).await {
        return result;
    }
    let late = Failure::NoLeader("no leader answers; showing the last known state".to_owned());
    // A dropped receiver is noticed at the next send.
    drop(sender.send((Instant::now(), Err(late))).await);
    request.await
}

/// Draws the latest data until the user quits.
async fn show(
    terminal: &mut DefaultTerminal,
    mut updates: Receiver<Update>,
) -> Result<(), Failure> {
    let (mut model, mut keys) = (Model::default(), EventStream::new());
    loop {
        let drawn = terminal.draw(|frame| {
            let area = frame.area();
            frame.render_widget(Paragraph::new(model.text(area.width.into())), area);
        });
        drawn.map_err(|error| failed(&error))?;
        tokio::select! {
            update = updates.recv() => match update {
                Some((at, result)) => model.update(at, result),
                None => return Ok(()),
            },
            event = keys.next() => match event {
                Some(Ok(Event::Key(key))) if is_quit(key) => return Ok(()),
                // Any other event, such as a resize, triggers a redraw.
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(failed(&error)),
                None => return Ok(()),
            },
        }
    }
}

/// Returns whether `key` quits. In raw mode, Ctrl-C arrives as a key.
fn is_quit(key: KeyEvent) -> bool {
    let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
    match key.code {
        KeyCode::Char('q') | KeyCode::Esc => true,
        KeyCode::Char('c') => is_control,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quit_keys() {
        let is_end = |code, modifiers| is_quit(KeyEvent::new(code, modifiers));
        assert!(is_end(KeyCode::Char('q'), KeyModifiers::NONE));
        assert!(is_end(KeyCode::Char('c'), KeyModifiers::CONTROL));
        assert!(!is_end(KeyCode::Char('c'), KeyModifiers::NONE));
    }
}
