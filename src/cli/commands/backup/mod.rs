//! `holdfast backup create|list|verify|jobs|cancel|scan`.
//!
//! - `job.rs`: starts jobs, shows them and waits for them
//! - `restore.rs`: `service restore`, `service recover` and `service clone`
//! - `repository.rs`: `service restore --from`
//! - `upload.rs`: `--from-file`

mod job;
mod repository;
pub(super) mod restore;
mod upload;

use clap::Subcommand;
use schema::routes::{self, Endpoint};
use schema::{Backup, BackupJobState, StartBackupJob};

use self::job::JobFlags;
use super::service::{name, service_of};
use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::Mutation;
use crate::cli::output::{Output, human, row, time};
use crate::exit::Failure;

const COLUMNS: &str = "ID, INSTANCE, CAPTURED, AGE, SIZE, METHOD, PAUSE, VERIFIED \
                       | ROLE, ADDED, REPOSITORY, SNAPSHOT";

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Back up an instance now, to the target in its service file
    #[command(after_help = "Example: holdfast backup create db-0 --wait")]
    Create {
        /// Name of the instance, or of a service for all its instances
        #[arg(value_parser = name)]
        instance: String,
        #[command(flatten)]
        flags: JobFlags,
    },
    /// List the complete backups, oldest first
    #[command(after_help = "Example: holdfast backup list db")]
    List {
        /// Only those of this service or instance
        #[arg(value_parser = name)]
        service: Option<String>,
        #[command(flatten)]
        view: ListFlags,
    },
    /// Read back all data of a backup, and wait for the result
    #[command(after_help = "Example: holdfast backup verify 7")]
    Verify {
        /// Id of the backup
        id: u64,
        /// Return as soon as the job has started
        #[arg(long, conflicts_with = "wait")]
        detach: bool,
        #[command(flatten)]
        flags: JobFlags,
    },
    /// List running and recently ended backups, restores and recoveries, with their errors
    #[command(after_help = "Example: holdfast backup jobs --watch")]
    Jobs {
        /// Only those of this service or instance
        #[arg(value_parser = name)]
        service: Option<String>,
        #[command(flatten)]
        view: ListFlags,
    },
    /// Cancel a job; the instance keeps its volumes
    #[command(after_help = "Example: holdfast backup cancel 7")]
    Cancel {
        /// Id of the job
        job: u64,
        #[command(flatten)]
        mutation: Mutation,
    },
    /// Find backups in a service's target that the masters do not know, and wait for the result
    #[command(after_help = "Example: holdfast backup scan db")]
    Scan {
        /// Name of the service
        #[arg(value_parser = name)]
        service: String,
        /// Agent that reads the target (id, id suffix or hostname) [default: any]
        #[arg(long)]
        agent: Option<String>,
        #[command(flatten)]
        flags: JobFlags,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::Create { instance, flags } => create(client, output, instance, &flags).await,
        Command::List { service, view } => {
            let list = only(client, routes::list_backups(), service).await?;
            view.show_list(client, output, list, COLUMNS, cells).await
        }
        Command::Jobs { service, view } => {
            let list = only(client, routes::list_backup_jobs(), service).await?;
            view.show_list(client, output, list, job::COLUMNS, job::cells).await
        }
        Command::Verify { id, detach, flags } => {
            let body = StartBackupJob::Verify { backup_id: id };
            JobFlags { wait: !detach, ..flags }.run(client, output, &body).await
        }
        Command::Cancel { job: id, mutation } => {
            let job = mutation.execute(client, routes::cancel_backup_job(id)).await?;
            Listing::new(job::COLUMNS, [job::cells(&job)], job.json()).print(output)?;
            if job.state == BackupJobState::Finished {
                return Err(Failure::Conflict(format!("job {id} has finished already")));
            }
            job::note_dry_run(output, mutation.is_dry_run())
        }
        Command::Scan { service, agent, flags } => {
            let definition = client.get(routes::get_service(&service)).await?.value.definition;
            let text = format!("service {service} has no `backup` key; add one and apply it");
            let backup = Box::new(definition.backup.ok_or(Failure::Refused(text))?);
            let (role, agent_id) =
                (definition.role, job::agent_id(client, agent.as_deref()).await?);
            let body = StartBackupJob::Scan { service, role, backup, agent_id };
            JobFlags { wait: true, ..flags }.run(client, output, &body).await
        }
    }
}

async fn create(
    client: &mut Client,
    output: Output,
    name: String,
    flags: &JobFlags,
) -> Result<(), Failure> {
    let Some(service) = client.find(routes::get_service(&name)).await? else {
        return flags.run(client, output, &StartBackupJob::Backup { instance: name }).await;
    };
    // One instance that cannot be backed up must not keep the others from it.
    let (mut jobs, mut refusal) = (Vec::new(), None);
    for index in 0..service.desired {
        let body = StartBackupJob::Backup { instance: format!("{name}-{index}") };
        let key = flags.key.as_ref().map(|key| format!("{key}-{index}"));
        match (JobFlags { key, ..*flags }).start(client, &body, false).await {
            Ok(started) => jobs.extend(started),
            Err(failure @ Failure::Conflict(_)) => refusal = refusal.or(Some(failure)),
            Err(failure) => return Err(failure),
        }
    }
    if jobs.is_empty() {
        return Err(refusal.unwrap_or(Failure::Refused(format!("service {name} has no instances"))));
    }
    flags.finish(client, output, jobs, true).await?;
    refusal.map_or(Ok(()), Err)
}

/// Filters a list by the name of a service, which may have been deleted, or of an instance.
async fn only<T>(
    client: &mut Client,
    list: Endpoint<T>,
    name: Option<String>,
) -> Result<Endpoint<T>, Failure> {
    let Some(name) = name.as_deref() else { return Ok(list) };
    let of_service = routes::list_backups().query([("service", name), ("limit", "1")]);
    let is_instance = service_of(name).is_some()
        && client.find(routes::get_service(name)).await?.is_none()
        && client.get(of_service).await?.is_empty();
    Ok(list.query([(if is_instance { "instance" } else { "service" }, name)]))
}

fn cells(backup: &Backup) -> Vec<String> {
    let Backup { backup_id: id, instance, method, role, repository, snapshot, .. } = backup;
    let (date, age) = (time::date(backup.captured_at), time::age(backup.captured_at));
    let [size, added] = [backup.bytes, backup.added_bytes].map(human::size);
    let pause = format!("{} ms", backup.pause_ms);
    let verified = match &backup.verify_error {
        Some(_) => "failed".to_owned(),
        None => time::date(backup.verified_at),
    };
    let age = if backup.abandoned { format!("{age} (abandoned)") } else { age };
    row![id, instance, date, age, size, method, pause, verified, role, added, repository, snapshot]
}
