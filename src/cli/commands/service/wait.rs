//! `--wait`: polls a service until a change has taken effect or cannot. Progress goes to standard
//! error, as one redrawn line on a terminal and as a line per change elsewhere.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use client::Reply;
use schema::{
    InstanceStatus, ServiceChange, ServiceEvent, ServiceResponse, ServiceState, ServiceStatus,
    routes,
};

use super::show;
use crate::cli::client::Client;
use crate::cli::output::{escape, human};
use crate::exit::{DETAIL_INDENT, Failure};
use crate::progress::{Progress, StderrWriter};

/// Polling interval. A slow response lengthens it.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A response lists every instance, so each one lengthens the interval by this much.
const POLL_TIME_PER_INSTANCE: Duration = Duration::from_millis(5);
/// Time for which a state must last to get a line when standard error is not a terminal.
const REPORT_DELAY: Duration = Duration::from_secs(1);
/// Consecutive failures of an instance that count as a crash loop.
pub(crate) const CRASH_LOOP_FAILURES: u32 = 3;

/// The condition that completes a change other than a deletion.
#[derive(Debug, Clone, Default)]
pub(crate) enum Goal {
    /// Every instance is ready, or stopped by an operator.
    #[default]
    Settled,
    /// This instance or the whole service has stopped.
    Stopped(Option<String>),
    /// This instance is healthy.
    Healthy(String),
}

/// Waits until the change that `result` describes is complete. Returns the service, or `None` if it
/// was deleted.
pub(crate) async fn until_done(
    client: &mut Client,
    result: &ServiceResponse,
    goal: &Goal,
    timeout: Duration,
) -> Result<Option<Reply<ServiceStatus>>, Failure> {
    let (name, is_deletion) = (&result.name, result.change == ServiceChange::Deleted);
    let begin = Instant::now();
    let mut reporter = Reporter::start(name);
    let mut watcher =
        Watcher { goal: goal.clone(), revision: result.revision, earlier_exits: None };
    loop {
        let polled_at = Instant::now();
        let is_late = begin.elapsed() >= timeout;
        let found = client.find(routes::get_service(name)).await;
        let instances = if let Ok(Some(service)) = &found { service.desired } else { 0 };
        match found {
            Ok(None) if is_deletion => return Ok(None),
            Ok(None) => return Err(Failure::Conflict(format!("service {name} has been deleted"))),
            Ok(Some(service)) => match watcher.judge(&service, is_deletion, is_late) {
                Verdict::Done => {
                    drop(reporter);
                    warn_of_failed_stops(client, name).await;
                    return Ok(Some(service));
                }
                Verdict::Failed(cause) => {
                    return Err(Failure::Refused(explain(client, &service, &cause).await));
                }
                Verdict::InProgress if is_late => {
                    let state = service.state;
                    let cause = format!("is still {state} after {timeout:?}; the change continues");
                    return Err(Failure::Unknown(explain(client, &service, &cause).await));
                }
                Verdict::InProgress => reporter.report(progress(&service)),
            },
            // The change is committed, and the next leader continues it.
            Err(Failure::NoLeader(_) | Failure::Unknown(_)) if !is_late => {
                reporter.report(format!("{name}: waiting for a leader"));
            }
            Err(failure) => return Err(failure),
        }
        let pause = poll_interval(instances, begin.elapsed(), timeout);
        tokio::time::sleep(pause + polled_at.elapsed().min(REPORT_DELAY)).await;
    }
}

/// Polls a large service less often, which adds at most a tenth to the wait.
fn poll_interval(instances: u32, waited: Duration, timeout: Duration) -> Duration {
    let limit = (waited / 10).min(timeout.saturating_sub(waited));
    (POLL_TIME_PER_INSTANCE * instances).min(limit).max(POLL_INTERVAL)
}

/// Prints the stop commands that have failed since the last request. The change is complete without
/// them, but a database may still count such a member.
async fn warn_of_failed_stops(client: &mut Client, name: &str) {
    // A leader of 0.2.0 has no events.
    let Ok(all) = client.get(routes::get_service_events(name)).await else { return };
    let is_request =
        |it: &ServiceEvent| ["applied", "scaled", "requested"].contains(&it.kind.as_str());
    let recent = all.events.rsplit(is_request).next().unwrap_or_default();
    for event in recent.iter().filter(|it| it.kind == "stop_failed") {
        let text =
            format!("warning: {}: {}", event.instance.as_deref().unwrap_or(name), event.message);
        let _ = writeln!(StderrWriter, "{}", escape::line(text));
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
    goal: Goal,
    /// The revision that the change created.
    revision: u64,
    /// The tasks that had failed before the wait. The change may be the fix for them.
    earlier_exits: Option<Vec<String>>,
}

impl Watcher {
    fn judge(&mut self, service: &ServiceStatus, is_deletion: bool, is_late: bool) -> Verdict {
        let instances = &service.instances;
        let exit = |it: &InstanceStatus| Some(it.last_exit.as_ref()?.task_id.clone());
        let earlier =
            self.earlier_exits.get_or_insert_with(|| instances.iter().filter_map(exit).collect());
        let is_crashing = |it: &&InstanceStatus| {
            let is_new = exit(it).is_none_or(|task| !earlier.contains(&task));
            let is_awaited = !matches!(&self.goal, Goal::Healthy(name) if *name != it.name);
            // The next start has a longer grace period, which may be enough.
            let excused = if is_late { 0 } else { it.slow_starts };
            is_awaited
                && it.failures.saturating_sub(excused) >= CRASH_LOOP_FAILURES
                && !it.healthy
                && is_new
        };
        let find = |name: &String| instances.iter().find(|it| it.name == *name);
        let is_done = match &self.goal {
            Goal::Settled => service.settled || service.state == ServiceState::Ready,
            Goal::Stopped(None) => service.stopped,
            Goal::Stopped(Some(name)) => find(name).is_none_or(|it| it.stopped),
            Goal::Healthy(name) => find(name).is_some_and(|it| it.healthy),
        };
        match service.state {
            ServiceState::Deleting if is_deletion => Verdict::InProgress,
            _ if is_deletion => Verdict::Failed("has been applied again".to_owned()),
            _ if service.revision < self.revision => Verdict::InProgress,
            _ if is_done => Verdict::Done,
            _ if matches!(self.goal, Goal::Stopped(_)) => Verdict::InProgress,
            ServiceState::Halted if matches!(self.goal, Goal::Settled) => {
                Verdict::Failed("has halted its update".to_owned())
            }
            _ => instances.iter().find(is_crashing).map_or(Verdict::InProgress, |instance| {
                let InstanceStatus { name, failures, .. } = instance;
                Verdict::Failed(format!(
                    "is not ready: {name} has failed {failures} times in a row"
                ))
            }),
        }
    }
}

/// Builds a failure's text, with the instances' problems as its details.
async fn explain(client: &mut Client, service: &ServiceStatus, cause: &str) -> String {
    let first = escape::line(format!("service {} {cause}", service.name));
    let mut problems = show::problems(service, &show::logs(client, service).await);
    if problems.is_empty() {
        problems.push(escape::line(human::list(&service.reason)));
    }
    let details = problems.into_iter().map(|line| format!("{DETAIL_INDENT}{line}"));
    std::iter::once(first).chain(details).collect::<Vec<_>>().join("\n")
}

/// Summarizes a service, with the first instance that is not healthy.
fn progress(service: &ServiceStatus) -> String {
    let ready = show::ready_count(service);
    let summary = format!("{}: {}, {ready} ready", service.name, service.state);
    let Some(instance) = service.instances.iter().find(|it| !it.healthy && !it.stopped) else {
        let reason = human::list(&service.reason);
        return if reason.is_empty() { summary } else { format!("{summary}; {reason}") };
    };
    let reason = human::list(&instance.reason);
    let separator = if reason.is_empty() { "" } else { ": " };
    format!("{summary}; {} {}{separator}{reason}", instance.name, instance.state)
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

    fn service(state: &str, revision: u64, failures: u64) -> ServiceStatus {
        super::super::tests::service(state, revision, json!([{"failures": failures}]))
    }

    #[test]
    fn only_a_long_wait_for_a_large_service_polls_less_often() {
        for (instances, waited, millis) in
            [(3, 60, 100), (400, 0, 100), (400, 5, 500), (400, 60, 2_000), (400, 299, 1_000)]
        {
            let [waited, timeout] = [waited, 300].map(Duration::from_secs);
            assert_eq!(poll_interval(instances, waited, timeout).as_millis(), millis);
        }
    }

    #[test]
    fn slow_starts_fail_the_wait_only_at_its_timeout() {
        for (failures, is_late, waits) in [(4, false, true), (4, true, false), (7, false, false)] {
            let mut watcher =
                Watcher { goal: Goal::Settled, revision: 1, earlier_exits: Some(Vec::new()) };
            let mut view = service("degraded", 1, failures);
            view.instances[0].slow_starts = 4;
            assert_eq!(watcher.judge(&view, false, is_late) == Verdict::InProgress, waits);
        }
    }

    #[test]
    fn only_failures_during_the_wait_end_it() {
        let mut watcher = Watcher { goal: Goal::Settled, revision: 2, earlier_exits: None };
        let failed = |cause: &str| Verdict::Failed(cause.to_owned());
        for (view, verdict) in [
            (service("ready", 1, 5), Verdict::InProgress),
            (service("updating", 2, 5), Verdict::InProgress),
            (service("updating", 2, 1), Verdict::InProgress),
            (service("updating", 2, 6), failed("is not ready: s-0 has failed 6 times in a row")),
            (service("a-future-state", 2, 1), Verdict::InProgress),
            (service("halted", 2, 1), failed("has halted its update")),
            (service("ready", 3, 0), Verdict::Done),
        ] {
            assert_eq!(watcher.judge(&view, false, false), verdict, "{view:?}");
        }
        assert_eq!(watcher.judge(&service("deleting", 3, 7), true, false), Verdict::InProgress);
    }
}
