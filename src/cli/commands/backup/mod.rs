//! `holdfast backup create|list|verify|jobs|cancel|scan|delete|rekey`.
//!
//! - `job.rs`: starts jobs, shows them and waits for them
//! - `restore.rs`: `service restore`, `service recover` and `service clone`
//! - `repository.rs`: `service restore --from`
//! - `upload.rs`: `--from-file`
//! - `upkeep.rs`: `backup delete` and `backup rekey`

mod job;
mod repository;
pub(super) mod restore;
mod upkeep;
mod upload;

use std::time::{Duration, Instant};

use clap::Subcommand;
use schema::routes::{self, Endpoint};
use schema::{Backup, BackupHealth, BackupJobState, StartBackupJob};

use self::job::JobFlags;
use super::service::{name, service_of};
use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::Mutation;
use crate::cli::output::{Output, cell, human, print_warnings, row, time};
use crate::exit::Failure;

const COLUMNS: &str = "ID, INSTANCE, CAPTURED, AGE, SIZE, METHOD, PAUSE, VERIFIED, PROVEN \
                       | ROLE, ADDED, REPOSITORY, SNAPSHOT, ROUND";
/// A probe gives up a silent target after ten seconds.
const PROBE_WAIT: Duration = Duration::from_secs(15);
const PROBE_POLL: Duration = Duration::from_millis(200);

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
    /// Remove backups from their target and from the list
    #[command(after_help = "Example: holdfast backup delete 7 8")]
    Delete(upkeep::Delete),
    /// Change the password of a service's backups, and of all others that share its secret
    #[command(after_help = "Example: holdfast backup rekey db --from-file new-key.txt")]
    Rekey(upkeep::Rekey),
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
                print_warnings(&job.warnings);
                return Err(Failure::Conflict(format!("job {id} has finished already")));
            }
            job::note_dry_run(output, mutation.is_dry_run())
        }
        Command::Delete(command) => command.run(client, output).await,
        Command::Rekey(command) => command.run(client, output).await,
        Command::Scan { service, agent, flags } => {
            let definition = client.get(routes::get_service(&service)).await?.value.definition;
            let text = format!("service {service} has no `backup` key; add one and apply it");
            let backup = Box::new(definition.backup.ok_or(Failure::Refused(text))?);
            let (role, agent_id) =
                (definition.role, job::agent_id(client, agent.as_deref()).await?);
            let body = StartBackupJob::Scan { service, role, backup, agent_id };
            let body = client.recall("scan", Ok(body)).await?;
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
    client.scope_key();
    let desired = client.recall("instances", Ok(service.desired)).await?;
    // One instance that cannot be backed up must not keep the others from it.
    let (mut jobs, mut refusal) = (Vec::new(), None);
    for index in 0..desired {
        let body = StartBackupJob::Backup { instance: format!("{name}-{index}") };
        match flags.start(client, &body, None).await {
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

/// Returns the state of the backups of a service's instances. A leader may be too old to have it.
pub(super) async fn statuses(
    client: &mut Client,
    service: &str,
) -> Result<Vec<BackupHealth>, Failure> {
    let list = routes::list_backup_health().query([("service", service)]);
    Ok(client.find(list).await?.map(|it| it.value).unwrap_or_default())
}

/// Waits for the probes of a service's target, and warns of their errors.
pub(super) async fn warn_of_target(client: &mut Client, service: &str) -> Result<(), Failure> {
    let deadline = Instant::now() + PROBE_WAIT;
    let mut all = statuses(client, service).await?;
    while all.iter().any(|it| it.probing) && Instant::now() < deadline {
        tokio::time::sleep(PROBE_POLL).await;
        all = statuses(client, service).await?;
    }
    let mut errors = all.iter().filter_map(|it| Some((&it.instance, it.target_error.as_ref()?)));
    let first =
        errors.next().map(|(name, error)| format!("{name} cannot use its backup target: {error}"));
    print_warnings(first.as_slice());
    Ok(())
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
    let proven = if backup.proven_at.is_some() { "yes" } else { "no" };
    let marks = [
        backup.abandoned.then(|| "abandoned".to_owned()),
        backup.health.clone().filter(|it| it == "unhealthy"),
        backup.cluster_id.as_ref().filter(|_| backup.foreign).map(|id| format!("cluster {id:.8}")),
    ];
    let marks = Vec::from_iter(marks.into_iter().flatten()).join(", ");
    let age = if marks.is_empty() { age } else { format!("{age} ({marks})") };
    let round = cell(&backup.round);
    row![
        id, instance, date, age, size, method, pause, verified, proven, role, added, repository,
        snapshot, round
    ]
}
