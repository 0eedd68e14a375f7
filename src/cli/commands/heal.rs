//! `holdfast heal`: asks the leader for each step, probes the host, and cycles its power.

use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use client::Request;
use master::state::command::level;
use rustix::process::{Pid, Signal, kill_process_group};
use schema::{HealPause, HealRequest, HealResult, HealStatus, HealStep, build, routes};
use serde_json::json;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

use super::volume::backup::interrupted;
use crate::cli::client::{Client, decode};
use crate::cli::mutation::duration;
use crate::cli::output::{Output, print_data, print_line, print_result};
use crate::cli::resolve::agent;
use crate::exit::{Failure, with_code};

/// Long enough for three SYN packets.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// The time for an interrupted program to switch its machine on again.
const GRACE_SECONDS: u32 = 10;
const TEST_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Flags of `heal`.
#[derive(Debug, Args)]
pub(crate) struct Heal {
    /// Time to wait for a lost agent, before the power cycle and again after it
    #[arg(long, value_name = "DURATION", default_value = "10mins", value_parser = seconds)]
    after: u32,
    /// Program that cycles the host in its argument, and exits with 0 only if it saw it off
    #[arg(long, value_name = "PROGRAM")]
    #[arg(required_unless_present_any = ["pause", "resume"])]
    cycle: Option<PathBuf>,
    /// Time after which that program is stopped, and has failed
    #[arg(long, value_name = "DURATION", default_value = "2mins", value_parser = seconds)]
    cycle_timeout: u32,
    /// Recover this service if its proven backup was at most this old; may be repeated
    #[arg(long, value_name = "SERVICE=AGE", value_parser = recovery)]
    recover: Vec<(String, u32)>,
    /// Cycle this drained agent (id, id suffix or hostname), and check that only it restarts
    #[arg(long, value_name = "AGENT")]
    test: Option<String>,
    /// Let no timer act for this long
    #[arg(long, value_name = "DURATION", value_parser = seconds, conflicts_with_all = OF_A_RUN)]
    pause: Option<u32>,
    /// End a pause, dismiss the findings, and allow another cycle after a failed one
    #[arg(long, conflicts_with = "pause", conflicts_with_all = OF_A_RUN)]
    resume: bool,
    /// Show the next step without taking it
    #[arg(long)]
    dry_run: bool,
}

const OF_A_RUN: [&str; 6] = ["after", "cycle", "cycle_timeout", "recover", "test", "dry_run"];

fn seconds(text: &str) -> Result<u32, String> {
    let seconds = u32::try_from(duration(text)?.as_secs()).ok().filter(|it| *it > 0);
    seconds.ok_or_else(|| "expected from 1 second to 136 years".to_owned())
}

fn recovery(text: &str) -> Result<(String, u32), String> {
    let (service, age) = text.split_once('=').ok_or("expected SERVICE=AGE, such as postgres=2h")?;
    Ok((service.to_owned(), seconds(age)?))
}

/// Checks the program in every run, long before it is needed.
fn executable(path: &Path) -> Result<PathBuf, String> {
    let file = std::fs::metadata(path).map_err(|error| error.to_string())?;
    if !file.is_file() || file.permissions().mode() & 0o111 == 0 {
        return Err("it is not an executable file".to_owned());
    }
    std::path::absolute(path).map_err(|error| error.to_string())
}

impl Heal {
    pub(crate) async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        if client.get(routes::get_server()).await?.level_known < level::HEALING {
            return Err(Failure::Refused("the masters' release cannot heal; upgrade them".into()));
        }
        let Some(program) = &self.cycle else { return self.set_pause(client, output).await };
        let invalid = |cause| Failure::Usage(format!("--cycle {}: {cause}", program.display()));
        let program = &executable(program).map_err(invalid)?;
        let (mut request, mut steps) = (self.request(client).await?, Vec::new());
        let last = loop {
            // A key lets the client repeat the call after a leader change.
            let call = Request::from(routes::heal(&request).flag("dry_run", self.dry_run));
            let status: HealStatus = decode(client.execute(call.random_key()).await?)?.value;
            let (step, agent_id) = (status.step, status.agent_id.clone().unwrap_or_default());
            if step != HealStep::Probe && steps.last() != Some(&status) {
                if !output.is_data() {
                    let mode = if self.dry_run { "dry run: " } else { "" };
                    print_line(&format!("{mode}{step}: {}", status.text))?;
                }
                steps.push(status.clone());
            }
            let outcome = match step {
                HealStep::Probe => Some(probe(&status.address.unwrap_or_default()).await),
                _ if self.dry_run => break step,
                HealStep::Cycle => Some(
                    cycle(program, &status.hostname.unwrap_or_default(), self.cycle_timeout).await,
                ),
                HealStep::Acted => None,
                HealStep::Wait if self.test.is_some() => tokio::select! {
                    () = sleep(TEST_POLL_INTERVAL) => None,
                    _ = interrupted() => return with_code(crate::exit::INTERRUPTED),
                },
                _ => break step,
            };
            request.result =
                outcome.map(|it| build!(HealResult { step, agent_id, error: it.err() }));
        };
        if output.is_data() {
            print_data(output, &json!({"steps": steps, "dry_run": self.dry_run}))?;
        }
        let is_skipped_test = last == HealStep::Skipped && self.test.is_some();
        with_code((is_skipped_test || matches!(last, HealStep::Refused | HealStep::Failed)).into())
    }

    async fn request(&self, client: &mut Client) -> Result<HealRequest, Failure> {
        let mut request = build!(HealRequest {
            run: rand::random(),
            after_seconds: self.after,
            // The result needs time to reach a leader.
            cycle_timeout_seconds: self.cycle_timeout.saturating_add(2 * GRACE_SECONDS),
        });
        for (service, age) in &self.recover {
            if request.recover.insert(service.clone(), *age).is_some() {
                return Err(Failure::Usage(format!("--recover names '{service}' twice")));
            }
        }
        if let Some(name) = &self.test {
            request.test = Some(agent::entry(client, name).await?.id);
        }
        Ok(request)
    }

    async fn set_pause(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let seconds = self.pause.unwrap_or_default();
        let call = Request::from(routes::pause_healing(&build!(HealPause { seconds })));
        client.execute(call.random_key()).await?;
        let paused = format!("healing is paused for {}", schema::rounded_duration(seconds.into()));
        let line = if self.resume { "healing has resumed" } else { &paused };
        print_result(output, &json!({"seconds": seconds}), line)
    }
}

/// Succeeds if the host is silent. A reset comes from a running kernel, and an error on this host
/// says nothing about the other.
async fn probe(address: &str) -> Result<(), String> {
    let unknown = |error: io::Error| format!("cannot tell whether {address} answers: {error}");
    for target in lookup_host(address).await.map_err(unknown)? {
        match timeout(PROBE_TIMEOUT, TcpStream::connect(target)).await {
            Err(_) => {}
            Ok(Err(error)) if error.kind() == ErrorKind::HostUnreachable => {}
            Ok(Err(error)) if error.kind() != ErrorKind::ConnectionRefused => {
                return Err(unknown(error));
            }
            Ok(_) => return Err(format!("the host still answers at {address}")),
        }
    }
    Ok(())
}

/// Runs the program. Its output goes to standard error, and never into the cluster, because it may
/// contain a password.
async fn cycle(program: &Path, host: &str, limit: u32) -> Result<(), String> {
    // An agent chooses its own name.
    if host.is_empty() || host.starts_with('-') {
        return Err(format!("the host name '{host}' is empty or would be taken for an option"));
    }
    let failed = |what: String| format!("{} {what}", program.display());
    let mut command = tokio::process::Command::new(program);
    command.arg(host).stdin(Stdio::null()).stdout(io::stderr()).process_group(0);
    let mut child = command.spawn().map_err(|error| failed(format!("did not start: {error}")))?;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let cause = tokio::select! {
        status = child.wait() => {
            let status = status.map_err(|error| failed(error.to_string()))?;
            let failure = || failed(format!("ended with {status}"));
            return status.success().then_some(()).ok_or_else(failure);
        }
        () = sleep(Duration::from_secs(limit.into())) => format!("did not end within {limit} s"),
        _ = interrupted() => "was interrupted".to_owned(),
    };
    // A child of the program must not switch the machine off much later.
    for signal in [Signal::TERM, Signal::KILL] {
        if group.is_some_and(|it| kill_process_group(it, signal).is_ok()) {
            drop(timeout(Duration::from_secs(GRACE_SECONDS.into()), child.wait()).await);
        }
    }
    Err(failed(cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_host_answers_with_or_without_its_agent() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert!(probe(&address).await.unwrap_err().contains("still answers"));
        drop(listener);
        assert!(probe(&address).await.unwrap_err().contains("still answers"));
    }

    #[tokio::test]
    async fn the_program_gets_one_argument_and_must_succeed_in_time() {
        let dir = tempfile::tempdir().unwrap();
        let name = dir.path().join("a b; $(c)");
        cycle(Path::new("touch"), name.to_str().unwrap(), 600).await.unwrap();
        assert!(name.exists());
        for (program, host, limit, expected) in [
            ("false", "a", 600, "exit status: 1"),
            ("sleep", "600", 0, "did not end"),
            ("true", "--all", 600, "option"),
        ] {
            assert!(cycle(Path::new(program), host, limit).await.unwrap_err().contains(expected));
        }
    }
}
