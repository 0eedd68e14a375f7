//! Schedules a task's checks and evaluates their results. TCP and HTTP probes run on their own
//! threads; command probes run as processes. A `members` command is a probe that runs once.
//!
//! As in Mesos, a command has the task's user, directory and environment. A health check ignores a
//! new task's failures during its grace period, until the first success, and zero
//! `consecutive_failures` means that it never kills. Results go out as TASK_RUNNING: `check_status`
//! when a check's result changes, and `healthy` when the task becomes healthy or a failure counts.
//! Later statuses and reconciliation repeat both. An unhealthy task gets the grace period of its
//! kill policy, and ends as TASK_KILLED.
//!
//! - `tests.rs`: the evaluation of results

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread;
use std::time::{Duration, Instant};

use agent_protocol::message::MemberCommand;
use resources::task::membership::CommandResult;
use rustix::process::Signal;

use super::check_output::CheckOutput;
use super::exit_text::describe_exit;
use super::port_probe::{Addresses, Finding, probe_port};
use super::process::{Exit, signal_group, watch};
use super::{Input, POLL_INTERVAL};
use crate::exec::isolation::entry::{Confinement, Entry, Exec};
use crate::exec::program::{Program, SupervisorCommand};
use crate::exec::protocol::{CheckPlan, Probe, ProbeResult, Purpose, TaskPlan};
use crate::exec::script;
use crate::secrets::SecretValues;

/// The HTTP status codes that count as healthy by default.
const HEALTHY_STATUSES: std::ops::Range<u32> = 200..400;
/// A service's instance that is not healthy after this time says why, even within its grace period.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);
/// A port probe applies its timeout itself, and then says more about the failure.
const PORT_PROBE_SLACK: Duration = Duration::from_secs(1);

/// The checks of one task.
pub(super) struct Probes {
    checks: Vec<Check>,
    addresses: Arc<Addresses>,
    /// The values to mask in the output of commands.
    secrets: Arc<SecretValues>,
    /// Frameworks, unlike services, expect no update during the grace period.
    is_service: bool,
    /// Whether this is an instance whose readiness check has yet to pass for the first time.
    awaits_readiness: bool,
    pub(super) member_result: Option<CommandResult>,
}

struct Check {
    plan: CheckPlan,
    /// The start of the next probe, or the timeout of the running one.
    due: Option<Instant>,
    /// The pid of the running command probe.
    pid: Option<u32>,
    is_running: bool,
    /// Whether a probe that has timed out is still there. A process that waits for a hung disk
    /// cannot be killed, so no other is started meanwhile.
    is_abandoned: bool,
    /// The output of an instance's running command probe.
    output: Option<Arc<CheckOutput>>,
    /// The last lines of the last command probe, if it failed.
    last_lines: String,
    /// Whether the task was frozen during the running probe, whose result then means nothing.
    is_void: bool,
    started_at: Option<Instant>,
    failures: u32,
    last: Option<ProbeResult>,
    is_healthy: Option<bool>,
    /// The last reported failure of a health or readiness check, until it passes.
    failure: Option<String>,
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
    pub(super) fn of(task: &TaskPlan, secrets: Arc<SecretValues>) -> Self {
        Self { secrets, ..Self::new(&task.checks, &task.process.environment, task.is_service) }
    }

    fn new(plans: &[CheckPlan], environment: &BTreeMap<String, String>, is_service: bool) -> Self {
        let is_readiness = |it: &CheckPlan| it.health.is_none() && it.purpose == Purpose::Condition;
        Self {
            checks: plans.iter().cloned().map(Check::new).collect(),
            addresses: Arc::new(Addresses::new(environment)),
            secrets: Arc::default(),
            is_service,
            awaits_readiness: is_service && plans.iter().any(is_readiness),
            member_result: None,
        }
    }

    /// Returns the health check and the check that Mesos has.
    fn conditions(&self) -> impl Iterator<Item = &Check> {
        self.checks.iter().filter(|it| it.plan.purpose == Purpose::Condition)
    }

    pub(super) fn has_condition(&self) -> bool {
        self.conditions().next().is_some()
    }

    pub(super) fn is_primary(&self) -> bool {
        self.checks.iter().any(|it| it.plan.purpose == Purpose::Primary && it.has_passed())
    }

    /// Schedules a `members` command in place of the last one. Has an outcome if it cannot run.
    pub(super) fn run_once(
        &mut self,
        command: MemberCommand,
        now: Instant,
    ) -> Option<ProbeOutcome> {
        let MemberCommand { number, script, environment, timeout } = command;
        let slot = self.checks.iter_mut().find(|it| matches!(it.plan.purpose, Purpose::Member(_)));
        let is_repeated =
            slot.as_ref().is_some_and(|it| it.plan.purpose == Purpose::Member(number));
        if is_repeated || self.member_result.as_ref().is_some_and(|it| it.number == number) {
            return None;
        }
        let program = match script::program(script) {
            Ok(program) => program,
            Err(error) => {
                self.member_result = Some(CommandResult { number, error: Some(error) });
                return Some(ProbeOutcome::Changed);
            }
        };
        let plan = CheckPlan {
            probe: Probe::Command(program, environment),
            delay: Duration::ZERO,
            interval: Duration::ZERO,
            timeout,
            health: None,
            purpose: Purpose::Member(number),
            tolerated_failures: 0,
        };
        let new = Check { due: Some(now), ..Check::new(plan) };
        match slot {
            None => self.checks.push(new),
            Some(old) => {
                // The new one starts only once the old process is gone.
                old.pid.inspect(|pid| signal_group(*pid, Signal::KILL));
                *old = Check { pid: old.pid, is_abandoned: old.pid.is_some(), ..new };
            }
        }
        None
    }

    /// Notes the other servers on an instance's checked ports. Call it before the command starts.
    pub(super) fn exclude_other_servers(&self) {
        for check in self.checks.iter().filter(|_| self.is_service) {
            if let Probe::Tcp(port) | Probe::Http { port, .. } = check.plan.probe {
                self.addresses.exclude_listeners(port);
            }
        }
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

    /// Returns whether the health and readiness checks pass, as far as the task has them.
    pub(super) fn all_pass(&self) -> bool {
        self.conditions().all(|it| it.has_passed() || it.is_healthy == Some(true))
    }

    /// Returns the checks for the next run. A port probe cannot be interrupted, so the result
    /// of one that still runs is awaited and discarded.
    pub(super) fn renewed(&self, plan: &TaskPlan) -> Self {
        let mut new = Self::of(plan, Arc::clone(&self.secrets));
        for (new, old) in new.checks.iter_mut().zip(&self.checks) {
            let is_thread = !matches!(old.plan.probe, Probe::Command(..));
            (new.is_running, new.is_abandoned) =
                (old.is_running && is_thread, old.is_abandoned && is_thread);
            new.is_void = new.is_running;
        }
        new.member_result = self
            .checks
            .iter()
            .find_map(|check| {
                let Purpose::Member(number) = check.plan.purpose else { return None };
                let result = self.member_result.clone().filter(|it| it.number == number);
                let error = Some("the member that ran it has crashed".to_owned());
                result.or(Some(CommandResult { number, error }))
            })
            .or_else(|| self.member_result.clone());
        new
    }

    /// Notes the end of a probe whose task does not run.
    pub(super) fn discard(&mut self, index: usize) {
        (self.checks[index].is_running, self.checks[index].is_void) = (false, false);
    }

    /// Describes the last result of a failing health check, or else readiness check.
    pub(super) fn failure(&self) -> Option<String> {
        let check = self.conditions().find(|check| check.failure.is_some())?;
        let kind = if check.plan.health.is_some() { "health" } else { "readiness" };
        Some(format!("{kind} check failed: {}", check.with_output(check.failure.as_ref()?)))
    }

    /// Returns the last result of the task's check, or a failure of its type before the first.
    pub(super) fn finding(&self) -> Option<ProbeResult> {
        let check = self.conditions().find(|check| check.plan.health.is_none())?;
        Some(check.last.clone().unwrap_or_else(|| no_answer(&check.plan.probe)))
    }

    /// Returns whether the task's check has no result yet.
    pub(super) fn is_unchecked(&self) -> bool {
        self.conditions().all(|check| check.last.is_none())
    }

    /// Starts the probes that are due. Returns the failures of those that have timed out.
    pub(super) fn run_due(
        &mut self,
        task: usize,
        entry: &Entry,
        now: Instant,
        inputs: &Sender<Input>,
    ) -> Vec<(usize, Finding)> {
        let mut timed_out = Vec::new();
        for (index, check) in self.checks.iter_mut().enumerate() {
            if check.due.is_none_or(|due| due > now) {
                continue;
            }
            if check.is_running {
                timed_out.push((index, check.abandon(&self.secrets)));
                continue;
            }
            let is_command = matches!(check.plan.probe, Probe::Command(..));
            let slack = if is_command { Duration::ZERO } else { PORT_PROBE_SLACK };
            check.is_running = true;
            check.due = now.checked_add(check.plan.timeout.saturating_add(slack));
            if check.is_abandoned {
                continue;
            }
            match &check.plan.probe {
                Probe::Command(program, environment) => {
                    // The check runs without its output if there is no thread or descriptor left.
                    let (output, file) =
                        self.is_service.then(CheckOutput::open).and_then(Result::ok).unzip();
                    let files = [file.as_ref().and_then(|it| it.try_clone().ok()), file];
                    check.output = output;
                    match start_command(program, environment, entry, files, inputs) {
                        Ok(pid) => check.pid = Some(pid),
                        Err(error) => {
                            let text = format!("cannot start the command: {error}");
                            let finding = Finding { result: ProbeResult::Command(None), text };
                            send_result(inputs, task, index, finding);
                        }
                    }
                }
                Probe::Tcp(_) | Probe::Http { .. } => {
                    let (probe, timeout) = (check.plan.probe.clone(), check.plan.timeout);
                    let (inputs, addresses) = (inputs.clone(), Arc::clone(&self.addresses));
                    thread::spawn(move || {
                        let finding = probe_port(&probe, &addresses, timeout);
                        let has_failed = !is_success(&probe, &finding.result);
                        send_result(&inputs, task, index, finding);
                        if has_failed {
                            addresses.resolve();
                        }
                    });
                }
            }
        }
        timed_out
    }

    /// Notes the end of a probe, and returns whether its result is too late to count.
    pub(super) fn is_late(&mut self, index: usize, now: Instant) -> bool {
        let check = &mut self.checks[index];
        let is_late = std::mem::take(&mut check.is_abandoned);
        // The next probe is due already, and has waited for this one.
        if is_late && std::mem::take(&mut check.is_running) {
            check.due = check.due.map(|_| now);
        }
        is_late
    }

    /// Returns the check and its result if the process was a command probe.
    pub(super) fn exited(&mut self, exit: &Exit) -> Option<(usize, Finding)> {
        let index = self.checks.iter().position(|check| check.pid == Some(exit.pid))?;
        let check = &mut self.checks[index];
        check.pid = None;
        let code = (exit.status & 0x7f == 0).then_some((exit.status >> 8) & 0xff);
        if let Some(output) = check.output.take() {
            let failed = (code != Some(0)).then(|| output.text(&self.secrets, code.is_some()));
            check.last_lines = failed.unwrap_or_default();
        }
        let text = match exit.status {
            -1 => "cannot start the command".to_owned(),
            status => describe_exit(status),
        };
        Some((index, Finding { result: ProbeResult::Command(code), text }))
    }

    /// Evaluates a result and schedules the next probe. Returns `None` if there is nothing to
    /// report.
    pub(super) fn evaluate(
        &mut self,
        index: usize,
        Finding { result, text }: Finding,
        now: Instant,
    ) -> Option<ProbeOutcome> {
        let check = &mut self.checks[index];
        check.is_running = false;
        if let Purpose::Member(number) = check.plan.purpose {
            let error = (!is_success(&check.plan.probe, &result)).then(|| check.with_output(&text));
            (check.due, self.member_result) = (None, Some(CommandResult { number, error }));
            return Some(ProbeOutcome::Changed);
        }
        check.due = now.checked_add(check.plan.interval);
        if std::mem::take(&mut check.is_void) {
            return None;
        }
        let Some(health) = &check.plan.health else {
            let (had_passed, has_failed) =
                (check.has_passed(), !is_success(&check.plan.probe, &result));
            check.failures = if has_failed { check.failures.saturating_add(1) } else { 0 };
            if had_passed && has_failed && check.failures <= check.plan.tolerated_failures {
                return None;
            }
            if check.plan.purpose == Purpose::Primary {
                check.last = Some(result);
                return (had_passed == has_failed).then_some(ProbeOutcome::Changed);
            }
            let is_new = check.last.as_ref() != Some(&result);
            self.awaits_readiness &= has_failed;
            check.failure = (self.is_service && has_failed).then_some(text);
            check.last = Some(result);
            return is_new.then_some(ProbeOutcome::Changed);
        };
        if is_success(&check.plan.probe, &result) {
            (check.failures, check.failure) = (0, None);
            let was_healthy = check.is_healthy.replace(true);
            return (was_healthy != Some(true)).then_some(ProbeOutcome::Health);
        }
        let age = check.started_at.map(|started_at| now.saturating_duration_since(started_at));
        if self.awaits_readiness && check.is_healthy == Some(true) {
            (check.is_healthy, check.failure) = (Some(false), Some(text));
            return Some(ProbeOutcome::Health);
        }
        let is_in_grace = check.is_healthy.is_none() && age.is_some_and(|age| age < health.grace);
        if is_in_grace || self.awaits_readiness {
            if !self.is_service || age < Some(EXPLAIN_AFTER) {
                return None;
            }
            let is_new = check.failure.replace(text) != check.failure;
            return is_new.then_some(ProbeOutcome::Health);
        }
        check.failure = Some(text);
        check.failures += 1;
        check.is_healthy = Some(false);
        if health.failures_max > 0 && check.failures >= health.failures_max {
            return Some(ProbeOutcome::FailedTooOften);
        }
        Some(ProbeOutcome::Health)
    }
}

impl Check {
    fn new(plan: CheckPlan) -> Self {
        Self {
            plan,
            due: None,
            pid: None,
            is_running: false,
            is_abandoned: false,
            output: None,
            last_lines: String::new(),
            is_void: false,
            started_at: None,
            failures: 0,
            last: None,
            is_healthy: None,
            failure: None,
        }
    }

    fn has_passed(&self) -> bool {
        self.last.as_ref().is_some_and(|it| is_success(&self.plan.probe, it))
    }

    fn with_output(&self, failure: &str) -> String {
        let separator = if self.last_lines.is_empty() { "" } else { ": " };
        format!("{failure}{separator}{}", self.last_lines)
    }

    /// Gives up the running probe at its timeout, whether or not it can be ended.
    fn abandon(&mut self, secrets: &SecretValues) -> Finding {
        (self.is_abandoned, self.due) = (true, None);
        self.pid.inspect(|pid| signal_group(*pid, Signal::KILL));
        if let Some(output) = self.output.take() {
            self.last_lines = output.text(secrets, false);
        }
        let kind = if matches!(self.plan.probe, Probe::Command(..)) { "Command" } else { "Probe" };
        let text = format!("{kind} timed out after {:?}", self.plan.timeout);
        Finding { result: no_answer(&self.plan.probe), text }
    }
}

const fn no_answer(probe: &Probe) -> ProbeResult {
    match probe {
        Probe::Command(..) => ProbeResult::Command(None),
        Probe::Tcp(_) => ProbeResult::Tcp(false),
        Probe::Http { .. } => ProbeResult::Http(None),
    }
}

/// Starts a command inside the task, without waiting: the task may be frozen. Its output is
/// discarded unless a file is given.
pub(super) fn start_command(
    program: &Program,
    environment: &BTreeMap<String, String>,
    entry: &Entry,
    [stdout, stderr]: [Option<File>; 2],
    inputs: &Sender<Input>,
) -> io::Result<u32> {
    let mut entry = entry.clone();
    if entry.confinement == Confinement::Supervisor {
        entry.confinement = Confinement::None;
    }
    let (program, environment) = (program.clone(), environment.clone());
    let exec = Exec { program, environment, user: None, has_terminal: false };
    let null = File::options().read(true).write(true).open("/dev/null")?;
    let or_null = |file: Option<File>| file.map_or_else(|| null.try_clone(), Ok);
    let streams = [or_null(None)?.into(), or_null(stdout)?.into(), or_null(stderr)?.into()];
    let starting = entry.spawn(&SupervisorCommand::of_this_process(), exec, streams)?;
    watch(starting.id(), move || starting.wait_until_started()?.wait(), inputs)
}

fn send_result(inputs: &Sender<Input>, task: usize, check: usize, result: Finding) {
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

#[cfg(test)]
mod tests;
