//! Starts jobs, shows them and waits for them.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::time::{Duration, Instant};

use clap::Args;
use client::Request;
use schema::mesos::Raw;
use schema::{BackupJob, BackupJobState, StartBackupJob, routes};
use serde::Deserialize;
use serde_json::json;

use crate::cli::client::{Client, decode};
use crate::cli::commands::jobs::{Status, check, follow, wait_until_healthy};
use crate::cli::commands::volume::backup::bar;
use crate::cli::listing::Listing;
use crate::cli::mutation;
use crate::cli::output::{Output, cell, human, print, print_line, print_warnings, row, time};
use crate::cli::resolve::agent;
use crate::exit::Failure;

pub(super) const COLUMNS: &str =
    "JOB, KIND, OF, AGENT, STATE, BACKUP, DONE, NOTE | ROLE, PRINCIPAL, STARTED, ENDED";

pub(super) type Job = Raw<BackupJob>;

/// Flags of every command that starts jobs.
#[derive(Debug, Args)]
#[command(arg = mutation::key_flag())]
pub(crate) struct JobFlags {
    /// Show the job without starting it
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Wait until the job has ended, and a restored instance is healthy
    #[arg(long)]
    pub(super) wait: bool,
    /// Maximum time to wait; the job continues afterwards
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = mutation::duration)]
    pub(super) timeout: Duration,
}

impl JobFlags {
    pub(super) async fn run(
        &self,
        client: &mut Client,
        output: Output,
        body: &StartBackupJob,
    ) -> Result<(), Failure> {
        let jobs = self.start(client, body, None).await?;
        self.finish(client, output, jobs, matches!(body, StartBackupJob::Clone { .. })).await
    }

    /// Sends the request, and returns at least one job.
    pub(super) async fn start(
        &self,
        client: &mut Client,
        body: &StartBackupJob,
        query: Option<(&str, &str)>,
    ) -> Result<Vec<Job>, Failure> {
        #[derive(Deserialize)]
        struct Started {
            jobs: Vec<Job>,
        }
        let call = routes::start_backup_job(body).query(query).flag("dry_run", self.dry_run);
        let request = client.keyed(Request::from(call), self.dry_run);
        let response = client.execute(request.may_take(Duration::ZERO)).await?;
        let jobs = Some(decode::<Started>(response)?.value.jobs).filter(|it| !it.is_empty());
        jobs.ok_or_else(|| Failure::Unknown("the response has no job".to_owned()))
    }

    /// Waits if `--wait` was given, and prints the jobs. Their JSON is a list only with `is_list`.
    pub(super) async fn finish(
        &self,
        client: &mut Client,
        output: Output,
        mut jobs: Vec<Job>,
        is_list: bool,
    ) -> Result<(), Failure> {
        if jobs[0].kind == "clone" && !output.is_data() {
            jobs.iter()
                .filter_map(|job| super::restore::source(job))
                .try_for_each(|it| print_line(&it))?;
            print_warnings(&warnings(&jobs));
        }
        // Those of a restore were shown at its start.
        let shown = if is_switch(&jobs[0]) { warnings(&jobs) } else { Vec::new() };
        let (deadline, waits) = (Instant::now() + self.timeout, self.wait && !self.dry_run);
        for job in jobs.iter_mut().filter(|_| waits) {
            follow(client, job, BackupJobState::Finished, deadline).await?;
        }
        let mut data = json!(jobs.iter().map(|job| &job.json).collect::<Vec<_>>());
        let data = if is_list { data } else { data[0].take() };
        Listing::new(COLUMNS, jobs.iter().map(|job| cells(job)), data).print(output)?;
        if !output.is_data() {
            print_warnings(&Vec::from_iter(
                warnings(&jobs).into_iter().filter(|it| !shown.contains(it)),
            ));
        }
        if !waits {
            return note_dry_run(output, self.dry_run);
        }
        jobs.iter().try_for_each(|job| check(job, BackupJobState::Finished))?;
        let switched = jobs.iter().filter(|job| is_switch(job));
        for instance in switched.filter_map(|job| job.instance.as_ref()) {
            wait_until_healthy(client, instance, "restored", deadline).await?;
        }
        Ok(())
    }
}

fn is_switch(job: &BackupJob) -> bool {
    matches!(job.kind.as_str(), "restore" | "recover" | "clone" | "keep")
}

/// Returns the warnings of some jobs, each once.
pub(super) fn warnings(jobs: &[impl Deref<Target = BackupJob>]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    jobs.iter().flat_map(|job| &job.warnings).filter(|it| seen.insert(*it)).cloned().collect()
}

pub(super) fn note_dry_run(output: Output, is_dry_run: bool) -> Result<(), Failure> {
    if is_dry_run && !output.is_data() { print("dry run: nothing was changed\n") } else { Ok(()) }
}

pub(super) async fn agent_id(
    client: &mut Client,
    name: Option<&str>,
) -> Result<Option<String>, Failure> {
    let Some(name) = name else { return Ok(None) };
    agent::resolve(client, name).await.map(Some)
}

impl Status for BackupJob {
    type State = BackupJobState;
    const FINISHED: BackupJobState = BackupJobState::Finished;
    const CANCELLED: BackupJobState = BackupJobState::Cancelled;
    const FAILED: BackupJobState = BackupJobState::Failed;

    fn state(&self) -> BackupJobState {
        self.state
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    fn names(&self) -> (String, String) {
        (format!("job {} ({} {})", self.job_id, self.kind, subject(self)), "backup jobs".to_owned())
    }

    fn endpoint(&self) -> routes::Endpoint<Self> {
        routes::get_backup_job(self.job_id)
    }

    fn progress(&self, elapsed: Duration) -> String {
        let (label, state) =
            (format!("{} {}", self.kind, subject(self)), self.state.as_str().to_lowercase());
        let is_copying = matches!(self.state, BackupJobState::Capturing | BackupJobState::Running);
        match &self.reason {
            Some(reason) => format!("{label}: {reason}"),
            None if is_copying && (self.bytes > 0 || self.total_bytes.is_some()) => {
                format!("{label}: {state} {}", bar(self.bytes, self.total_bytes, elapsed))
            }
            None => format!("{label}: {state}"),
        }
    }
}

fn subject(job: &BackupJob) -> &str {
    job.instance.as_ref().unwrap_or(&job.service)
}

pub(super) fn cells(job: &BackupJob) -> Vec<String> {
    let BackupJob { job_id, kind, state, role, .. } = job;
    let [agent, principal] = [&job.agent_id, &job.principal].map(cell);
    let note = human::list(&job.reason);
    let (backup, done) =
        (cell(&job.backup_id), cell(&(job.bytes > 0).then(|| human::size(job.bytes))));
    let (started, ended) = (time::date(job.started_at), time::date(job.ended_at));
    row![
        job_id,
        kind,
        subject(job),
        agent,
        state,
        backup,
        done,
        note,
        role,
        principal,
        started,
        ended
    ]
}
