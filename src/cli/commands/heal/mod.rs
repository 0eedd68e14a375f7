//! `holdfast heal`: asks the leader for each step, probes the host, and cycles its power.
//!
//! - `probe.rs`: finds out whether a host answers
//! - `program.rs`: checks and runs the program of `--cycle`
//! - `unit.rs`: runs a test in a copy of the timer's service

mod probe;
mod program;
mod unit;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use client::Request;
use master::state::command::level;
use schema::{HealPause, HealRequest, HealResult, HealStatus, HealStep, build, routes};
use serde_json::json;
use tokio::time::sleep;

use self::program::GRACE_SECONDS;
use super::timers;
use super::volume::backup::interrupted;
use crate::cli::client::{Client, decode};
use crate::cli::mutation::duration;
use crate::cli::output::{Output, print_data, print_line, print_result, print_warnings};
use crate::cli::resolve::agent;
use crate::exit::{Failure, with_code};

const TEST_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Flags of `heal`.
#[derive(Debug, Args)]
pub(crate) struct Heal {
    /// Time to wait for a lost agent, before the power cycle and again after it
    #[arg(long, value_name = "DURATION", default_value = "10mins", value_parser = seconds)]
    #[arg(requires = "cycle")]
    after: u32,
    /// Program that cycles the host in its argument, and exits with 0 only if it saw it off
    #[arg(long, value_name = "PROGRAM")]
    #[arg(required_unless_present_any = ["pause", "resume", "test"])]
    cycle: Option<PathBuf>,
    /// Time after which that program is stopped, and has failed
    #[arg(long, value_name = "DURATION", default_value = "2mins", value_parser = seconds)]
    #[arg(requires = "cycle")]
    cycle_timeout: u32,
    /// Leave a machine alone after this many power cycles within a week [default: no limit]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=100))]
    #[arg(requires = "cycle")]
    max_cycles: Option<u32>,
    /// Let `doctor` and an alert report this healer once no run has succeeded for this long
    #[arg(long, value_name = "DURATION", value_parser = seconds, requires = "cycle")]
    overdue_after: Option<u32>,
    /// Recover this service if its proven backup was at most this old; may be repeated
    #[arg(long, value_name = "SERVICE=AGE", value_parser = recovery, requires = "cycle")]
    recover: Vec<(String, u32)>,
    /// Cycle this drained agent (id, id suffix or hostname), and check that only it restarts;
    /// without --cycle, with the flags, user and sandbox of this host's timer
    #[arg(long, value_name = "AGENT", env = unit::TEST_VARIABLE, hide_env = true)]
    test: Option<String>,
    /// Let no timer act for this long
    #[arg(long, value_name = "DURATION", value_parser = seconds, conflicts_with_all = OF_A_RUN)]
    pause: Option<u32>,
    /// End a pause, dismiss the findings, and allow another cycle after a failed one
    #[arg(long, conflicts_with = "pause", conflicts_with_all = OF_A_RUN)]
    resume: bool,
    /// Show the next step without taking it
    #[arg(long, requires = "cycle")]
    dry_run: bool,
}

const OF_A_RUN: [&str; 8] = [
    "after",
    "cycle",
    "cycle_timeout",
    "max_cycles",
    "overdue_after",
    "recover",
    "test",
    "dry_run",
];

pub(super) fn seconds(text: &str) -> Result<u32, String> {
    let seconds = u32::try_from(duration(text)?.as_secs()).ok().filter(|it| *it > 0);
    seconds.ok_or_else(|| "expected from 1 second to 136 years".to_owned())
}

fn recovery(text: &str) -> Result<(String, u32), String> {
    let (service, age) = text.split_once('=').ok_or("expected SERVICE=AGE, such as postgres=2h")?;
    Ok((service.to_owned(), seconds(age)?))
}

impl Heal {
    pub(crate) async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        if let (Some(agent), None) = (&self.test, &self.cycle) {
            return unit::test(agent, output).await;
        }
        let server = client.get(routes::get_server()).await?;
        if server.level_known < level::HEALING {
            return Err(Failure::Refused("the masters' release cannot heal; upgrade them".into()));
        }
        let Some(program) = &self.cycle else { return self.set_pause(client, output).await };
        let doubt = program::doubt(program).filter(|_| program::executable(program).is_ok());
        print_warnings(doubt.as_slice());
        let last = self.take_steps(client, output, program, server.level).await;
        // A refusal or a failed step has its own finding, and shows that this healer works.
        if let Some(limit) = self.overdue_after
            && self.test.is_none()
            && !self.dry_run
            && server.level >= level::CLIENT_RECORDS
            && let Err(it) =
                timers::report_run(client, limit, last.is_ok() && doubt.is_none()).await
        {
            print_warnings(&[format!("the masters have not recorded this run: {}", it.text())]);
        }
        let last = last?;
        let is_skipped_test = last == HealStep::Skipped && self.test.is_some();
        with_code((is_skipped_test || matches!(last, HealStep::Refused | HealStep::Failed)).into())
    }

    /// Takes and prints the steps of one run, and returns the last.
    async fn take_steps(
        &self,
        client: &mut Client,
        output: Output,
        program: &Path,
        level: u32,
    ) -> Result<HealStep, Failure> {
        let invalid = |cause| Failure::Usage(format!("--cycle {}: {cause}", program.display()));
        let program = &program::executable(program).map_err(invalid)?;
        let (mut request, mut steps) = (self.request(client).await?, Vec::new());
        // Earlier masters refuse the key, and healing must go on during an upgrade.
        if level < level::CYCLE_COUNTS && request.max_cycles.take().is_some() {
            print_warnings(&["--max-cycles applies only after `holdfast upgrade finish`".into()]);
        }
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
            let (host, address) =
                (status.hostname.unwrap_or_default(), status.address.unwrap_or_default());
            let cycle = program::cycle(program, &host, self.cycle_timeout);
            let outcome = match step {
                HealStep::Probe => Some(probe::require_silence(&address).await),
                _ if self.dry_run => break step,
                HealStep::Cycle if self.test.is_some() => Some(probe::watch(&address, cycle).await),
                HealStep::Cycle => Some(cycle.await),
                HealStep::Acted => None,
                HealStep::Wait if self.test.is_some() => tokio::select! {
                    () = sleep(TEST_POLL_INTERVAL) => None,
                    _ = interrupted() => return Err(Failure::Exit(crate::exit::INTERRUPTED)),
                },
                _ => break step,
            };
            request.result =
                outcome.map(|it| build!(HealResult { step, agent_id, error: it.err() }));
        };
        if output.is_data() {
            print_data(output, &json!({"steps": steps, "dry_run": self.dry_run}))?;
        }
        Ok(last)
    }

    async fn request(&self, client: &mut Client) -> Result<HealRequest, Failure> {
        let mut request = build!(HealRequest {
            run: rand::random(),
            after_seconds: self.after,
            max_cycles: self.max_cycles,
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
