//! `--wait`: polls a service until a change has taken effect or cannot. Progress goes to standard
//! error, as one redrawn line on a terminal and as a line per change elsewhere.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::{PATH, entries, show};
use crate::cli::client::Client;
use crate::cli::output::{escape, text};
use crate::exit::{DETAIL_INDENT, Failure};
use crate::progress::{Progress, StderrWriter};

/// Polling interval. A slow response lengthens it, so that a large service is polled less often.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which a state must last to get a line when standard error is not a terminal.
const REPORT_DELAY: Duration = Duration::from_secs(1);
/// Consecutive failures of an instance that count as a crash loop.
const CRASH_LOOP_FAILURES: u64 = 3;

/// Waits until the change that `result` describes is complete. Returns the service, or `None` if it
/// was deleted.
pub(super) async fn until_done(
    client: &mut Client,
    result: &Value,
    timeout: Duration,
) -> Result<Option<Value>, Failure> {
    let (name, is_deletion) = (text(&result["name"]), result["change"] == "deleted");
    let begin = Instant::now();
    let mut reporter = Reporter::start(&name);
    let mut watcher = Watcher { revision: result["revision"].as_u64(), earlier_exits: None };
    loop {
        let polled_at = Instant::now();
        let is_late = begin.elapsed() >= timeout;
        match client.find(&format!("{PATH}/{name}")).await {
            Ok(None) if is_deletion => return Ok(None),
            Ok(None) => return Err(Failure::Conflict(format!("service {name} has been deleted"))),
            Ok(Some(service)) => match watcher.judge(&service, is_deletion) {
                Verdict::Done => return Ok(Some(service)),
                Verdict::Failed(cause) => {
                    return Err(Failure::Refused(explain(client, service, &cause).await));
                }
                Verdict::InProgress if is_late => {
                    let state = text(&service["state"]);
                    let cause = format!("is still {state} after {timeout:?}; the change continues");
                    return Err(Failure::Unknown(explain(client, service, &cause).await));
                }
                Verdict::InProgress => reporter.report(progress(&service)),
            },
            // The change is committed, and the next leader continues it.
            Err(Failure::NoLeader(_) | Failure::Unknown(_)) if !is_late => {
                reporter.report(format!("{name}: waiting for a leader"));
            }
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(POLL_INTERVAL + polled_at.elapsed().min(REPORT_DELAY)).await;
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    InProgress,
    Done,
    /// The cause, as the rest of a sentence about the service.
    Failed(String),
}

/// Decides from successive views of a service whether to keep waiting.
struct Watcher {
    /// The revision that the change created.
    revision: Option<u64>,
    /// The tasks that had failed before the wait. The change may be the fix for them.
    earlier_exits: Option<Vec<Value>>,
}

impl Watcher {
    fn judge(&mut self, service: &Value, is_deletion: bool) -> Verdict {
        let instances = entries(&service["instances"]);
        let exit = |instance: &Value| instance["last_exit"]["task_id"].clone();
        let earlier = self
            .earlier_exits
            .get_or_insert_with(|| instances.iter().map(exit).filter(Value::is_string).collect());
        let is_crashing = |instance: &&Value| {
            instance["failures"].as_u64() >= Some(CRASH_LOOP_FAILURES)
                && instance["healthy"] != true
                && !earlier.contains(&exit(instance))
        };
        match service["state"].as_str().unwrap_or_default() {
            "deleting" if is_deletion => Verdict::InProgress,
            _ if is_deletion => Verdict::Failed("has been applied again".to_owned()),
            _ if service["revision"].as_u64() < self.revision => Verdict::InProgress,
            "ready" => Verdict::Done,
            "halted" => Verdict::Failed("has halted its update".to_owned()),
            _ => instances.iter().find(is_crashing).map_or(Verdict::InProgress, |instance| {
                let (name, failures) = (text(&instance["name"]), &instance["failures"]);
                Verdict::Failed(format!(
                    "is not ready: {name} has failed {failures} times in a row"
                ))
            }),
        }
    }
}

/// Builds a failure's text, with the instances' problems as its details.
async fn explain(client: &mut Client, mut service: Value, cause: &str) -> String {
    show::add_logs(client, &mut service).await;
    let first = escape::line(format!("service {} {cause}", text(&service["name"])));
    let mut problems = show::problems(&service);
    if problems.is_empty() {
        problems.push(escape::line(show::reason(&service)));
    }
    let details = problems.into_iter().map(|line| format!("{DETAIL_INDENT}{line}"));
    std::iter::once(first).chain(details).collect::<Vec<_>>().join("\n")
}

/// Summarizes a service, with the first instance that is not healthy.
fn progress(service: &Value) -> String {
    let (name, state) = (text(&service["name"]), text(&service["state"]));
    let summary = format!("{name}: {state}, {} ready", show::ready_count(service));
    let Some(instance) = entries(&service["instances"]).iter().find(|it| it["healthy"] != true)
    else {
        return summary;
    };
    let reason = show::reason(instance);
    let separator = if reason.is_empty() { "" } else { ": " };
    format!(
        "{summary}; {} {}{separator}{reason}",
        text(&instance["name"]),
        text(&instance["state"])
    )
}

/// Shows the progress.
struct Reporter {
    line: Progress,
    text: String,
    /// The time since which `text` has held, until it is printed.
    unprinted_since: Option<Instant>,
}

impl Reporter {
    fn start(name: &str) -> Self {
        let line = Progress::start(format!("waiting for service {name}"));
        Self { line, text: String::new(), unprinted_since: None }
    }

    fn report(&mut self, text: String) {
        if text != self.text {
            self.line.set_text(|| text.clone());
            self.text = text;
            self.unprinted_since = (!io::stderr().is_terminal()).then(Instant::now);
        }
        if self.unprinted_since.take_if(|since| since.elapsed() >= REPORT_DELAY).is_some() {
            // A closed standard error does not end the wait.
            let _ = writeln!(StderrWriter, "{}", escape::line(&self.text));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service(state: &str, revision: u64, failures: u64) -> Value {
        let exit = json!({"task_id": format!("s-0.{failures}")});
        let instance =
            json!({"name": "s-0", "healthy": false, "failures": failures, "last_exit": exit});
        json!({"state": state, "revision": revision, "instances": [instance]})
    }

    #[test]
    fn only_failures_during_the_wait_end_it() {
        let mut watcher = Watcher { revision: Some(2), earlier_exits: None };
        let failed = |cause: &str| Verdict::Failed(cause.to_owned());
        for (view, verdict) in [
            (service("ready", 1, 5), Verdict::InProgress),
            (service("updating", 2, 5), Verdict::InProgress),
            (service("updating", 2, 1), Verdict::InProgress),
            (service("updating", 2, 6), failed("is not ready: s-0 has failed 6 times in a row")),
            (service("halted", 2, 1), failed("has halted its update")),
            (service("ready", 3, 0), Verdict::Done),
        ] {
            assert_eq!(watcher.judge(&view, false), verdict, "{view}");
        }
        assert_eq!(watcher.judge(&service("deleting", 3, 7), true), Verdict::InProgress);
    }
}
