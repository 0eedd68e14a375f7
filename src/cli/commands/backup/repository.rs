//! `service restore --from`: stores the keys of a target as secrets, scans the target, and clones
//! the service under its own name.

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use schema::{BackupJobState, SecretReference, ServiceBackup, StartBackupJob, build, routes};

use super::job::{self, JobFlags};
use super::restore::source;
use crate::cli::client::Client;
use crate::cli::commands::jobs;
use crate::cli::commands::secret;
use crate::cli::output::{Output, cell, print_line, print_warnings};
use crate::exit::Failure;

/// The flags that open a target which the cluster does not know.
#[derive(Debug, Args)]
pub(super) struct Repository {
    /// Restore a whole service with its definition from this directory or s3:URL, which was `to` in
    /// its file; give the service's name instead of an instance's
    #[arg(long, value_name = "TARGET", requires = "password_file")]
    #[arg(conflicts_with_all = ["from_file", "to", "force", "key"])]
    from: Option<String>,
    /// File with the password of the backups; - reads standard input
    #[arg(long, value_name = "FILE", requires = "from")]
    password_file: Option<PathBuf>,
    /// File with the S3 access key
    #[arg(long, value_name = "FILE", requires_all = ["from", "secret_key_file"])]
    access_key_file: Option<PathBuf>,
    /// File with the S3 secret key
    #[arg(long, value_name = "FILE", requires = "access_key_file")]
    secret_key_file: Option<PathBuf>,
    /// S3 region
    #[arg(long, requires = "access_key_file")]
    region: Option<String>,
    /// Role of the service; an error names the right one [default: the service's name]
    #[arg(long, requires = "from")]
    role: Option<String>,
    /// Agent that lists the target (id, id suffix or hostname) [default: any]
    #[arg(long, requires = "from")]
    agent: Option<String>,
}

/// Deletes secrets that a command has stored for its own use.
pub(super) async fn delete_secrets(
    client: &mut Client,
    role: &str,
    names: impl IntoIterator<Item = String>,
) {
    for name in names {
        let delete = routes::delete_secret(&name).query([("role", role)]);
        if client.execute(delete.into()).await.is_err() {
            anstream::eprintln!("warning: secret {name} is left in role {role}");
        }
    }
}

impl Repository {
    pub(super) const fn is_given(&self) -> bool {
        self.from.is_some()
    }

    pub(super) async fn restore(
        &self,
        client: &mut Client,
        output: Output,
        (name, backup_id): (&str, Option<u64>),
        flags: &JobFlags,
    ) -> Result<(), Failure> {
        if cell(&self.from).starts_with("s3:") != self.access_key_file.is_some() {
            let text = "--access-key-file and --secret-key-file are needed exactly for s3:URL";
            return Err(Failure::Usage(text.to_owned()));
        }
        if client.find(routes::get_service(name)).await?.is_some() {
            return Err(Failure::Conflict(format!(
                "service {name} exists; use `holdfast backup scan {name}` and restore its instances"
            )));
        }
        // `--from` excludes `--key`, so no error may advise it.
        client.key = None;
        let (role, mut stored) = (self.role.as_deref().unwrap_or(name), Vec::new());
        // The scan adds to the list of backups in a dry run too, which shows their ids.
        let real = JobFlags { dry_run: false, ..*flags };
        if let Err(failure) = self.scan(client, (name, role), &real, &mut stored).await {
            delete_secrets(client, role, stored).await;
            return Err(failure);
        }
        let (service, role) = (name.to_owned(), Some(role.to_owned()));
        let body = StartBackupJob::Clone { name: service.clone(), service, role, backup_id };
        let jobs = flags.start(client, &body, None).await.inspect_err(|_| {
            let next = format!("holdfast service clone {name} {name}");
            anstream::eprintln!("found the backups; after this error, go on with: {next}");
        })?;
        if flags.dry_run && !output.is_data() {
            jobs.iter().filter_map(|it| source(it)).try_for_each(|line| print_line(&line))?;
            print_warnings(&job::warnings(&jobs));
            let kept = "only the list of backups and their secrets were stored";
            return print_line(&format!("dry run: {kept}; see: holdfast backup list {name}"));
        }
        flags.finish(client, output, jobs, true).await
    }

    /// Scans the target. `stored` gets the names of the new secrets, also after a failure.
    async fn scan(
        &self,
        client: &mut Client,
        (service, role): (&str, &str),
        flags: &JobFlags,
        stored: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let agent_id = job::agent_id(client, self.agent.as_deref()).await?;
        // Random names, so that a wrong password cannot replace a secret that is in use.
        let suffix: u32 = rand::random();
        let files = [&self.password_file, &self.access_key_file, &self.secret_key_file];
        for (key, file) in
            ["password", "access-key", "secret-key"].iter().zip(files.into_iter().flatten())
        {
            let name = format!("backup-{key}-{suffix:08x}");
            client
                .execute(routes::set_secret(&secret::from_file(&name, role, file)?).into())
                .await?;
            stored.push(name);
        }
        let mut secrets = stored.iter().cloned().map(|secret| build!(SecretReference { secret }));
        let backup = Box::new(build!(ServiceBackup {
            to: cell(&self.from),
            password: secrets.next().expect("--from requires --password-file"),
            access_key: secrets.next(),
            secret_key: secrets.next(),
            region: self.region.clone(),
        }));
        let body =
            StartBackupJob::Scan { service: service.into(), role: role.into(), backup, agent_id };
        let mut scan = flags.start(client, &body, None).await?.remove(0);
        jobs::follow(client, &mut scan, BackupJobState::Finished, Instant::now() + flags.timeout)
            .await?;
        // The secrets are deleted after a failure, so advice must name the flag instead.
        let secret = format!("the secret '{}'", stored[0]);
        scan.value.reason =
            scan.value.reason.take().map(|it| it.replace(&secret, "--password-file"));
        jobs::check(&scan, BackupJobState::Finished)
    }
}
