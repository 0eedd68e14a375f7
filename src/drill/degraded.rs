//! `holdfast drill degraded`: selects the cases and writes the report.

use std::fmt::Display;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use chaos::catalog::Drill;
use chaos::drills::fixture::Options;
use chaos::drills::storm::degraded::{self, Case, Fault, Misses, Target};
use chaos::report::Summary;
use chaos::report::html::DrillRun;
use chaos::report::record::{Record, Span};
use clap::builder::{PossibleValuesParser, TypedValueParser};

use super::campaign::{begin_run, handle_interrupts};
use super::duration;
use crate::exit::Failure;
use crate::signals::Interrupts;

/// Flags of `holdfast drill degraded`.
#[derive(Debug, clap::Args)]
pub(super) struct Degraded {
    /// Directory of a running `holdfast dev` cluster
    #[arg(long, value_name = "DIR", default_value = "./holdfast-dev")]
    dir: PathBuf,
    /// Faults to inject, separated by commas [default: each]
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    #[arg(value_parser = one_of(&Fault::ALL, Fault::name))]
    faults: Vec<Fault>,
    /// Masters that get the faults, separated by commas [default: each]
    #[arg(long, value_name = "TARGET", value_delimiter = ',')]
    #[arg(value_parser = one_of(&Target::ALL, Target::name))]
    on: Vec<Target>,
    /// Fail if a case misses its expected result or its limit. A duration, such as 2s, replaces
    /// the time that each case has to recover
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    max_gap: Option<Option<Duration>>,
    /// Random seed [default: random]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Write the calls and their results as JSON lines, for another linearizability checker
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Write an HTML report, or JSON if the name ends in .json
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

fn one_of<T: Copy + Send + Sync + 'static>(
    all: &'static [T],
    name: fn(T) -> &'static str,
) -> impl TypedValueParser<Value = T> {
    let find = move |text: String| all.iter().copied().find(|it| name(*it) == text).ok_or(text);
    PossibleValuesParser::new(all.iter().copied().map(name)).try_map(find)
}

impl Degraded {
    /// Runs the drill. `argv` has the flags, for the report.
    pub(super) async fn run(self, argv: &[String]) -> Result<Summary, Failure> {
        let interrupts = Interrupts::new().map_err(refused)?;
        let (seed, record) = (self.seed.unwrap_or_else(rand::random), Record::default());
        let chosen = if self.seed.is_none() { format!(" --seed {seed}") } else { String::new() };
        let command = format!("holdfast drill degraded {}{chosen}", argv.join(" "));
        let (mut run, _monitor) = begin_run(command, &self.dir, &record).map_err(refused)?;
        if let Some(path) = &self.report {
            File::options().append(true).create(true).open(path).map_err(unwritable(path))?;
        }
        let cases = Case::select(&self.faults, &self.on);
        let options = Options { dir: self.dir, rounds: cases.len(), seed, record: record.clone() };
        let from = record.now();
        let misses = self.max_gap.map_or(Misses::Shown, Misses::Fail);
        let drill = Box::pin(degraded::run(options, cases, misses, self.history.as_deref()));
        let mut report = tokio::select! {
            report = drill => report.map_err(refused)?,
            error = handle_interrupts(interrupts, &record) => return Err(refused(error)),
        };
        (run.duration, run.recording) = (record.now(), record.snapshot());
        run.drills.push(DrillRun {
            name: Drill::Degraded.name(),
            description: Drill::Degraded.description(),
            span: Span { from, until: run.duration },
            summary: report.clone().into(),
            rerun_command: run.command.clone(),
        });
        // The run lists the monitor's violations after the drill's.
        report.violations.extend(run.violations().split_off(report.violations.len()));
        if let Some(path) = &self.report {
            let text = if path.extension().is_some_and(|it| it == "json") {
                serde_json::to_string_pretty(&report).map_err(refused)? + "\n"
            } else {
                run.to_html()
            };
            fs::write(path, text).map_err(unwritable(path))?;
        }
        if !record.is_running() && report.violations.is_empty() {
            return Err(refused("interrupted"));
        }
        Ok(report.into())
    }
}

fn unwritable(path: &Path) -> impl Fn(std::io::Error) -> Failure {
    move |error| refused(format!("{} cannot be written: {error}", path.display()))
}

fn refused(error: impl Display) -> Failure {
    Failure::Refused(format!("drill degraded: {error:#}"))
}
