//! Schedules a task's checks and evaluates their results. TCP and HTTP probes run on their own
//! threads; command probes run as processes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::mpsc::Sender;
use std::thread;
use std::time::{Duration, Instant};

use reqwest::redirect::Policy;
use rustix::process::Signal;

use super::Input;
use super::enforce::POLL_INTERVAL;
use super::process::{Exit, signal_group, watch};
use crate::exec::isolation::entry::{Confinement, Entry, Exec};
use crate::exec::runner::SupervisorCommand;
use crate::exec::runner::protocol::{CheckPlan, Probe, ProbeResult, Program};

/// The HTTP status codes that count as healthy by default.
const HEALTHY_STATUSES: std::ops::Range<u32> = 200..400;
/// An HTTP probe fails after this many redirects.
const REDIRECTS_MAX: usize = 10;
const STATUS_LINE_BYTES_MAX: u64 = 1_024;

/// The checks of one task.
pub(super) struct Probes {
    checks: Vec<Check>,
}

struct Check {
    plan: CheckPlan,
    /// The start of the next probe, or the timeout of the running one.
    due: Option<Instant>,
    /// The pid of the running command probe.
    pid: Option<u32>,
    is_running: bool,
    /// Whether the task was frozen during the running probe, whose result then means nothing.
    is_void: bool,
    started_at: Option<Instant>,
    failures: u32,
    last: Option<ProbeResult>,
    is_healthy: Option<bool>,
}

/// The consequence of a probe result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ProbeOutcome {
    /// The result of a check changed.
    Changed,
    /// The health changed, or failed once more.
    Health,
    /// The health check failed too often; the task must be killed.
    FailedTooOften,
}

impl Probes {
    pub(super) fn new(plans: &[CheckPlan]) -> Self {
        let check = |plan: &CheckPlan| Check {
            plan: plan.clone(),
            due: None,
            pid: None,
            is_running: false,
            is_void: false,
            started_at: None,
            failures: 0,
            last: None,
            is_healthy: None,
        };
        Self { checks: plans.iter().map(check).collect() }
    }

    pub(super) fn start(&mut self, now: Instant) {
        for check in &mut self.checks {
            check.started_at = Some(now);
            check.due = now.checked_add(check.plan.delay);
        }
    }

    pub(super) fn stop(&mut self) {
        for check in &mut self.checks {
            check.due = None;
            if let Some(pid) = check.pid {
                signal_group(pid, Signal::KILL);
            }
        }
    }

    /// Suspends the checks of a frozen task until after the next look at its cgroup.
    pub(super) fn pause(&mut self, now: Instant) {
        for check in &mut self.checks {
            if check.is_running {
                check.is_void = true;
            } else {
                check.due = check.due.map(|due| due.max(now + 2 * POLL_INTERVAL));
            }
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.checks.iter().filter_map(|check| check.due).min()
    }

    pub(super) fn pids(&self) -> impl Iterator<Item = u32> {
        self.checks.iter().filter_map(|check| check.pid)
    }

    /// Returns the task's health, if a health check has reported it.
    pub(super) fn health(&self) -> Option<bool> {
        self.checks.iter().find_map(|check| check.is_healthy)
    }

    /// Returns the last result of the task's check, or a failure of its type before the first.
    pub(super) fn finding(&self) -> Option<ProbeResult> {
        let check = self.checks.iter().find(|check| check.plan.health.is_none())?;
        Some(check.last.clone().unwrap_or(match check.plan.probe {
            Probe::Command(..) => ProbeResult::Command(None),
            Probe::Tcp(_) => ProbeResult::Tcp(false),
            Probe::Http { .. } => ProbeResult::Http(None),
        }))
    }

    /// Returns whether the task's check has no result yet.
    pub(super) fn is_unchecked(&self) -> bool {
        self.checks.iter().all(|check| check.last.is_none())
    }

    /// Starts the probes that are due and kills those that have timed out.
    pub(super) fn run_due(
        &mut self,
        task: usize,
        entry: &Entry,
        now: Instant,
        inputs: &Sender<Input>,
    ) {
        for (index, check) in self.checks.iter_mut().enumerate() {
            if check.due.is_none_or(|due| due > now) {
                continue;
            }
            if check.is_running {
                // Kill a command, whose exit becomes the result. A thread times out by itself.
                check.due = None;
                if let Some(pid) = check.pid {
                    signal_group(pid, Signal::KILL);
                }
                continue;
            }
            check.is_running = true;
            check.due = now.checked_add(check.plan.timeout);
            match &check.plan.probe {
                Probe::Command(program, environment) => {
                    check.pid = start_command(program, environment, entry, inputs).ok();
                    if check.pid.is_none() {
                        send_result(inputs, task, index, ProbeResult::Command(None));
                    }
                }
                Probe::Tcp(_) | Probe::Http { .. } => {
                    let (probe, timeout) = (check.plan.probe.clone(), check.plan.timeout);
                    let inputs = inputs.clone();
                    thread::spawn(move || {
                        send_result(&inputs, task, index, probe_port(&probe, timeout));
                    });
                }
            }
        }
    }

    /// Returns the check and its result if the process was a command probe.
    pub(super) fn exited(&mut self, exit: &Exit) -> Option<(usize, ProbeResult)> {
        let index = self.checks.iter().position(|check| check.pid == Some(exit.pid))?;
        self.checks[index].pid = None;
        let code = (exit.status & 0x7f == 0).then_some((exit.status >> 8) & 0xff);
        Some((index, ProbeResult::Command(code)))
    }

    /// Evaluates a result and schedules the next probe. Returns `None` if there is nothing to
    /// report.
    pub(super) fn evaluate(
        &mut self,
        index: usize,
        result: ProbeResult,
        now: Instant,
    ) -> Option<ProbeOutcome> {
        let check = &mut self.checks[index];
        check.is_running = false;
        check.due = now.checked_add(check.plan.interval);
        if std::mem::take(&mut check.is_void) {
            return None;
        }
        let Some(health) = &check.plan.health else {
            let is_new = check.last.as_ref() != Some(&result);
            check.last = Some(result);
            return is_new.then_some(ProbeOutcome::Changed);
        };
        if is_success(&check.plan.probe, &result) {
            check.failures = 0;
            let was_healthy = check.is_healthy.replace(true);
            return (was_healthy != Some(true)).then_some(ProbeOutcome::Health);
        }
        let age = check.started_at.map(|started_at| now.saturating_duration_since(started_at));
        if check.is_healthy.is_none() && age.is_some_and(|age| age < health.grace) {
            return None;
        }
        check.failures += 1;
        check.is_healthy = Some(false);
        if health.failures_max > 0 && check.failures >= health.failures_max {
            return Some(ProbeOutcome::FailedTooOften);
        }
        Some(ProbeOutcome::Health)
    }
}

/// Starts a command inside the task, without waiting: the task may be frozen. Its output is
/// discarded.
fn start_command(
    program: &Program,
    environment: &BTreeMap<String, String>,
    entry: &Entry,
    inputs: &Sender<Input>,
) -> io::Result<u32> {
    let mut entry = entry.clone();
    if entry.confinement == Confinement::Supervisor {
        entry.confinement = Confinement::None;
    }
    let (program, environment) = (program.clone(), environment.clone());
    let exec = Exec { program, environment, user: None, has_terminal: false };
    let null = File::options().read(true).write(true).open("/dev/null")?;
    let streams = [null.try_clone()?.into(), null.try_clone()?.into(), null.into()];
    let starting = entry.spawn(&SupervisorCommand::of_this_process(), exec, streams)?;
    watch(starting.id(), move || starting.wait_until_started()?.wait(), inputs)
}

fn send_result(inputs: &Sender<Input>, task: usize, check: usize, result: ProbeResult) {
    // An error means that the supervisor is exiting.
    let _ended = inputs.send(Input::Probed { task, check, result });
}

fn is_success(probe: &Probe, result: &ProbeResult) -> bool {
    match result {
        ProbeResult::Command(code) => *code == Some(0),
        ProbeResult::Tcp(is_open) => *is_open,
        ProbeResult::Http(None) => false,
        ProbeResult::Http(Some(status)) => match probe {
            Probe::Http { statuses, .. } if !statuses.is_empty() => statuses.contains(status),
            _ => HEALTHY_STATUSES.contains(status),
        },
    }
}

fn probe_port(probe: &Probe, timeout: Duration) -> ProbeResult {
    match probe {
        Probe::Command(..) => ProbeResult::Command(None),
        Probe::Tcp(port) => ProbeResult::Tcp(connect(*port, timeout).is_ok()),
        Probe::Http { port, path, is_tls, statuses } => {
            let status = if *is_tls {
                final_status("https", *port, path, statuses, timeout)
            } else {
                http_status(*port, path, statuses, timeout)
            };
            ProbeResult::Http(status.ok())
        }
    }
}

fn connect(port: u16, timeout: Duration) -> io::Result<TcpStream> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    // `connect_timeout` rejects a zero duration.
    TcpStream::connect_timeout(&address, timeout.max(Duration::from_millis(1)))
}

/// Sends a GET and returns the status code. Only the status line is read, which suits minimal
/// servers. A redirect needs a full client, so the request is then repeated with one.
fn http_status(port: u16, path: &str, expected: &[u32], timeout: Duration) -> io::Result<u32> {
    let started_at = Instant::now();
    let mut stream = connect(port, timeout)?;
    stream.set_read_timeout(Some(timeout.max(Duration::from_millis(1))))?;
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let path = path.replace(['\r', '\n', ' '], "");
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut line = String::new();
    BufReader::new(stream.take(STATUS_LINE_BYTES_MAX)).read_line(&mut line)?;
    match line.split_whitespace().nth(1).and_then(|word| word.parse().ok()) {
        Some(301..=303 | 307 | 308) => final_status(
            "http",
            port,
            &path,
            expected,
            timeout.saturating_sub(started_at.elapsed()),
        ),
        status => status.ok_or_else(|| io::Error::other("no HTTP answer")),
    }
}

/// Sends a GET and follows redirects whose status is not `expected`. As in Mesos, certificates are
/// not verified: they are rarely issued for 127.0.0.1.
fn final_status(
    scheme: &str,
    port: u16,
    path: &str,
    expected: &[u32],
    timeout: Duration,
) -> io::Result<u32> {
    let client = reqwest::Client::builder().no_proxy().danger_accept_invalid_certs(true);
    let expected = expected.to_vec();
    let client = client.redirect(Policy::custom(move |attempt| {
        if expected.contains(&attempt.status().as_u16().into()) {
            attempt.stop()
        } else {
            Policy::limited(REDIRECTS_MAX).redirect(attempt)
        }
    }));
    let url = format!("{scheme}://127.0.0.1:{port}/{}", path.strip_prefix('/').unwrap_or(path));
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let request = client.build().map_err(io::Error::other)?.get(url).send();
        let response = tokio::time::timeout(timeout, request).await?.map_err(io::Error::other)?;
        Ok(response.status().as_u16().into())
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn http_probes_follow_redirects() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let (status, location) = match head[0].split(' ').nth(1).unwrap() {
                    "/to-up" => (302, "/up"),
                    "/to-down" => (301, "/down"),
                    "/loop" => (307, "/loop"),
                    "/up" => (200, ""),
                    _ => (503, ""),
                };
                let response = format!("HTTP/1.0 {status} X\r\nLocation: {location}\r\n\r\n");
                stream.write_all(response.as_bytes()).unwrap();
            }
        });
        for (path, statuses, expected) in [
            ("/up", vec![], Some(200)),
            ("/to-up", vec![], Some(200)),
            ("/to-down", vec![], Some(503)),
            ("/to-down", vec![301], Some(301)),
            ("/loop", vec![], None),
        ] {
            let probe = Probe::Http { port, path: path.to_owned(), statuses, is_tls: false };
            assert_eq!(probe_port(&probe, Duration::MAX), ProbeResult::Http(expected), "{path}");
        }
    }
}
