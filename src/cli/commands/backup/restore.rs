//! `holdfast service restore`, `service recover` and `service clone`.

use clap::Args;
use schema::{BackupJob, KeptCopy, StartBackupJob, routes};

use super::job::{self, JobFlags};
use super::repository::Repository;
use super::upload::Exports;
use crate::cli::client::Client;
use crate::cli::commands::service::{name, service_of};
use crate::cli::mutation::confirm;
use crate::cli::output::abbreviate::shorten;
use crate::cli::output::{Output, cell, print_line, print_warnings, time};
use crate::exit::Failure;

/// Flags of `service restore`.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    switch: Switch,
    #[command(flatten)]
    repository: Repository,
}

/// Flags of `service recover`.
#[derive(Debug, Args)]
pub(crate) struct Recover {
    #[command(flatten)]
    switch: Switch,
    /// Once the lost machine is back, choose the volumes to keep; the others go to the trash
    #[arg(long, value_name = "COPY", value_parser = ["recovered", "returned"])]
    #[arg(conflicts_with_all = ["backup", "from_file", "to"])]
    keep: Option<String>,
}

/// Flags of `service clone`.
#[derive(Debug, Args)]
pub(crate) struct CloneService {
    /// Name of the service that was backed up; it may have been deleted
    #[arg(value_parser = name)]
    service: String,
    /// Name of the new service
    #[arg(value_parser = name)]
    new: String,
    /// Use this backup, and for other instances those of its round [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<u64>,
    /// Role of the backups, if several roles have had a service of this name
    #[arg(long)]
    role: Option<String>,
    #[command(flatten)]
    flags: JobFlags,
}

/// Flags of the commands that switch an instance to other volumes.
#[derive(Debug, Args)]
struct Switch {
    /// Name of the instance, such as db-0, or of a service for all its instances together
    #[arg(value_parser = name)]
    instance: String,
    /// Backup to use, of any instance in the same role; for a service, the other instances get
    /// those of its round [default: the newest usable]
    #[arg(long, value_name = "ID", conflicts_with = "from_file")]
    backup: Option<u64>,
    #[command(flatten)]
    exports: Exports,
    /// Agent for the new volumes (id, id suffix or hostname) [default: the instance's own in a
    /// restore; else, of those with a writable disk that has the space, the one with the most free
    /// disk]
    #[arg(long, value_name = "AGENT")]
    to: Option<String>,
    /// Stop the instance although the disruption budget is used up, also in a running job, and take
    /// back one member of a replicated service
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    lost: Lost,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    flags: JobFlags,
}

/// The flag of the commands that `doctor` advises after a loss.
#[derive(Debug, Args)]
pub(crate) struct Lost {
    /// Proceed only while `holdfast doctor` advises this, for the loss of this agent (id, id
    /// suffix or hostname); confirms that a disconnected machine is off
    #[arg(long, value_name = "AGENT", num_args = 0..=1, default_missing_value = "")]
    #[arg(conflicts_with = "force")]
    lost: Option<String>,
}

impl Lost {
    pub(crate) fn query(&self) -> Option<(&str, &str)> {
        Some(("lost", self.lost.as_deref()?))
    }
}

impl Restore {
    pub(crate) async fn run(self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let Self { switch, repository } = self;
        if repository.is_given() {
            if switch.lost.query().is_some() {
                return Err(Failure::Usage("--lost cannot be used with --from".to_owned()));
            }
            return repository
                .restore(client, output, (&switch.instance, switch.backup), &switch.flags)
                .await;
        }
        if switch.names_service(client).await? {
            return switch.run_on_all(client, output, false).await;
        }
        let instance = &switch.instance;
        let question =
            format!("{instance} restarts on this data, and its volumes go to the trash. Continue?");
        let body = |backup_id, upload, to| StartBackupJob::Restore {
            instance: instance.clone(),
            backup_id,
            upload,
            to,
        };
        switch.run(client, output, &question, &body).await
    }
}

impl Recover {
    pub(crate) async fn run(self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let (switch, instance) = (&self.switch, &self.switch.instance);
        let (copy, loss) = match self.keep.as_deref() {
            Some("returned") => {
                (KeptCopy::Returned, "restarts, and loses its writes since the recovery")
            }
            Some(_) => (KeptCopy::Recovered, "gives up all its earlier copies, and their writes"),
            None if switch.names_service(client).await? => {
                return switch.run_on_all(client, output, true).await;
            }
            None => {
                let question = format!(
                    "If {instance} still runs on its old machine, two copies will take writes. Is \
                     that machine off, or its disk lost?"
                );
                let body = |backup_id, upload, to| {
                    let instance = instance.clone();
                    StartBackupJob::Recover {
                        instance,
                        backup_id,
                        upload,
                        to,
                        machine_is_off: true,
                    }
                };
                return switch.run(client, output, &question, &body).await;
            }
        };
        let body = |_, _, _| StartBackupJob::Keep { instance: instance.clone(), copy };
        switch.run(client, output, &format!("{instance} {loss}. Continue?"), &body).await
    }
}

impl CloneService {
    pub(crate) async fn run(self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let Self { service, new: name, backup: backup_id, role, flags } = self;
        flags.run(client, output, &StartBackupJob::Clone { service, role, name, backup_id }).await
    }
}

/// Builds a request from the backup, the volumes to upload and the target agent.
type Body<'a> = &'a (dyn Fn(Option<u64>, Vec<String>, Option<String>) -> StartBackupJob + Sync);

impl Switch {
    /// Returns whether the name is that of a service, and of no instance.
    async fn names_service(&self, client: &mut Client) -> Result<bool, Failure> {
        if let Some(owner) = service_of(&self.instance) {
            let owner = client.find(routes::get_service(owner)).await?;
            if owner.is_some_and(|it| it.instances.iter().any(|it| it.name == self.instance)) {
                return Ok(false);
            }
        }
        let exists = client.find(routes::get_service(&self.instance)).await?.is_some();
        client.recall("service", Ok(exists)).await
    }

    /// Returns whether to ask first. The job of a repeated command would fail the preview.
    async fn asks(&self, client: &mut Client) -> Result<bool, Failure> {
        Ok(!self.yes && !self.flags.dry_run && !client.is_repeat().await?)
    }

    async fn run_on_all(
        &self,
        client: &mut Client,
        output: Output,
        machine_is_off: bool,
    ) -> Result<(), Failure> {
        let service = &self.instance;
        if self.to.is_some() || self.exports.is_given() {
            return Err(Failure::Usage(
                "--to and --from-file need the name of one instance".to_owned(),
            ));
        }
        let body = StartBackupJob::RestoreService {
            service: service.clone(),
            backup_id: self.backup,
            machine_is_off,
        };
        let asks = self.asks(client).await?;
        if asks {
            let preview = JobFlags { dry_run: true, ..self.flags };
            let jobs = preview.start(client, &body, self.lost.query()).await?;
            jobs.iter().filter_map(|it| source(it)).for_each(|line| anstream::eprintln!("{line}"));
            print_warnings(&job::warnings(&jobs));
            let condition = if machine_is_off { " Lost machines must be off." } else { "" };
            confirm(&format!(
                "All instances of {service} stop, and restart on this data.{condition} Continue?"
            ))?;
        }
        let jobs = self.flags.start(client, &body, self.lost.query()).await?;
        if !asks && !output.is_data() {
            jobs.iter().filter_map(|it| source(it)).try_for_each(|line| print_line(&line))?;
            print_warnings(&job::warnings(&jobs));
        }
        self.flags.finish(client, output, jobs, true).await
    }

    async fn run(
        &self,
        client: &mut Client,
        output: Output,
        question: &str,
        body: Body<'_>,
    ) -> Result<(), Failure> {
        let archives = self.exports.open(client, &self.instance).await?;
        let names: Vec<String> = archives.keys().cloned().collect();
        let to = job::agent_id(client, self.to.as_deref()).await?;
        let query = self.lost.query().or(self.force.then_some(("force", "true")));
        let (asks, mut backup_id) = (self.asks(client).await?, self.backup);
        if asks {
            let call = routes::start_backup_job(&body(backup_id, names.clone(), to.clone()));
            for job in &client.preview(call.query(query)).await?.jobs {
                // A backup that ends during the prompt is not the one that was confirmed.
                backup_id = job.backup_id;
                source(job).inspect(|line| anstream::eprintln!("{line}"));
                print_warnings(&job.warnings);
            }
            confirm(question)?;
        }
        let backup_id = client.recall("backup", Ok(backup_id)).await?;
        let mut jobs = self.flags.start(client, &body(backup_id, names, to), query).await?;
        if !asks && !output.is_data() {
            source(&jobs[0]).map_or(Ok(()), |line| print_line(&line))?;
            print_warnings(&jobs[0].warnings);
        }
        if !archives.is_empty() && !self.flags.dry_run {
            Box::pin(self.exports.upload(client, &mut jobs[0], archives, self.flags.timeout))
                .await?;
        }
        self.flags.finish(client, output, jobs, false).await
    }
}

/// Describes the backup that a job reads.
pub(super) fn source(job: &BackupJob) -> Option<String> {
    let (id, at) = job.backup_id.zip(job.captured_at)?;
    Some(format!(
        "backup {id} goes to agent {}; it is {} old, and lacks all writes after {}",
        shorten(&cell(&job.agent_id)),
        time::age(at),
        time::date(at)
    ))
}
