//! `holdfast backup delete` and `holdfast backup rekey`.
//!
//! A rekey passes the new password in a temporary secret, `backup-password-…`. An interrupted
//! command leaves that secret behind, and an operator can delete it once the job has ended.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use schema::{BackupJobState, SetSecret, StartBackupJob, routes};

use super::job::JobFlags;
use super::only;
use crate::cli::client::Client;
use crate::cli::commands::service::name;
use crate::cli::commands::{jobs, secret};
use crate::cli::mutation::confirm;
use crate::cli::output::Output;
use crate::cli::output::human::count;
use crate::exit::Failure;

/// Flags of `backup delete`.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Ids of the backups
    #[arg(required_unless_present = "all_of", conflicts_with = "all_of")]
    ids: Vec<u64>,
    /// Delete all backups of this service or instance
    #[arg(long, value_name = "NAME", value_parser = name)]
    all_of: Option<String>,
    /// Only take them off the list, for a target that is gone; a scan finds them again
    #[arg(long)]
    keep_data: bool,
    /// Also remove backups that another cluster has stored
    #[arg(long)]
    force: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    flags: JobFlags,
}

/// Flags of `backup rekey`.
#[derive(Debug, Args)]
pub(crate) struct Rekey {
    /// Name of the service
    #[arg(value_parser = name)]
    service: String,
    /// File with the new password; - reads standard input
    #[arg(long, value_name = "FILE")]
    from_file: PathBuf,
    #[command(flatten)]
    flags: JobFlags,
}

impl Delete {
    /// Returns the ids of the backups to delete, by repository.
    async fn select(&self, client: &mut Client) -> Result<Vec<Vec<u64>>, Failure> {
        let list = only(client, routes::list_backups(), self.all_of.clone()).await?;
        let mut all = client.get(list).await?.value;
        all.retain(|it| self.all_of.is_some() || self.ids.contains(&it.backup_id));
        let unknown = self.ids.iter().find(|id| all.iter().all(|it| it.backup_id != **id));
        if unknown.is_some() || all.is_empty() {
            let id = unknown.map(|id| format!(" {id}")).unwrap_or_default();
            return Err(Failure::Refused(format!(
                "there is no backup{id}; see: holdfast backup list"
            )));
        }
        let mut repositories = BTreeMap::<_, Vec<u64>>::new();
        for it in &all {
            repositories.entry((&it.role, &it.repository)).or_default().push(it.backup_id);
        }
        Ok(repositories.into_values().collect())
    }

    pub(super) async fn run(self, client: &mut Client, output: Output) -> Result<(), Failure> {
        client.scope_key();
        let found = self.select(client).await;
        let repositories = client.recall("backups", found).await?;
        if !self.yes && !self.flags.dry_run {
            let fate = if self.keep_data { "from the list" } else { "for good" };
            confirm(&format!("Remove {} {fate}?", count(repositories.concat().len(), "backup")))?;
        }
        let (flags, mut jobs) = (JobFlags { wait: true, ..self.flags }, Vec::new());
        for backup_ids in repositories {
            let body = StartBackupJob::Delete { backup_ids, keep_data: self.keep_data };
            jobs.extend(flags.start(client, &body, self.force.then_some(("force", "true"))).await?);
        }
        flags.finish(client, output, jobs, true).await
    }
}

impl Rekey {
    /// The job skips the repositories that have the new password, so a repetition completes an
    /// interrupted change.
    pub(super) async fn run(self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let (service, flags) = (self.service, self.flags);
        if flags.dry_run {
            return Err(Failure::Usage("backup rekey does not support --dry-run".to_owned()));
        }
        let definition = client.get(routes::get_service(&service)).await?.value.definition;
        let text = format!("service {service} has no `backup` key");
        let current = definition.backup.ok_or(Failure::Refused(text))?.password.secret;
        let new_password = format!("backup-password-{:08x}", rand::random::<u32>());
        let new_password = client.recall("secret", Ok(new_password)).await?;
        let new = secret::from_file(&new_password, &definition.role, &self.from_file)?;
        let is_repeat = client.is_repeat().await?;
        let store = client.keyed(routes::set_secret(&new).into(), false);
        client.execute(store).await?;
        if is_repeat {
            // The first run may have deleted the secret without having started the job.
            client.execute(routes::set_secret(&new).into()).await?;
        }
        let change = async {
            let body = StartBackupJob::Rekey { service, new_password: new_password.clone() };
            let mut job = flags.start(client, &body, None).await?.remove(0);
            let deadline = Instant::now() + flags.timeout;
            jobs::follow(client, &mut job, BackupJobState::Finished, deadline).await?;
            jobs::check(&job, BackupJobState::Finished)?;
            // Below feature level 16, the job has not done this. Only later masters recognize a
            // repeat, which must not undo a newer password.
            if !is_repeat {
                let set = routes::set_secret(&SetSecret { name: current, ..new });
                client.execute(set.into()).await?;
            }
            Ok::<_, Failure>(job)
        };
        let changed = Box::pin(change).await;
        super::repository::delete_secrets(client, &definition.role, [new_password]).await;
        let job = changed.inspect_err(|_| {
            anstream::eprintln!(
                "some repositories may have the new password; repeat this command, without --key \
                 if its job has failed"
            );
        })?;
        flags.finish(client, output, vec![job], false).await
    }
}
