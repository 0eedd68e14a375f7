//! `--from-file`: imports exports into the new volumes of a job.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use schema::{BackupJobState, VolumeName, routes};

use super::job::Job;
use crate::cli::client::{Client, decode};
use crate::cli::commands::jobs;
use crate::cli::commands::service::service_of;
use crate::cli::commands::volume::backup::{Archive, interrupted};
use crate::cli::output::cell;
use crate::exit::Failure;

/// Open files, by the names of their volumes.
type Archives = BTreeMap<String, Archive>;

/// The flags that name exports.
#[derive(Debug, Args)]
pub(super) struct Exports {
    /// Use a file from `volume export` instead of a backup; with several volumes, repeat it as
    /// VOLUME=FILE
    #[arg(long, value_name = "FILE")]
    from_file: Vec<String>,
    /// Accept symbolic links in such a file that point outside its volume
    #[arg(long, requires = "from_file")]
    allow_external_links: bool,
}

impl Exports {
    pub(super) const fn is_given(&self) -> bool {
        !self.from_file.is_empty()
    }

    pub(super) async fn open(
        &self,
        client: &mut Client,
        instance: &str,
    ) -> Result<Archives, Failure> {
        if self.from_file.is_empty() {
            return Ok(Archives::new());
        }
        let service =
            client.get(routes::get_service(service_of(instance).unwrap_or(instance))).await?;
        let volumes: Vec<&str> = service.definition.volumes.iter().map(|it| &*it.name).collect();
        let files = assign(&self.from_file, &volumes).map_err(Failure::Usage)?.into_iter();
        files.map(|(name, file)| Ok((name.to_owned(), Archive::open(Path::new(file))?))).collect()
    }

    /// Fills the job's volumes and lets it switch. After any failure, the job is cancelled.
    pub(super) async fn upload(
        &self,
        client: &mut Client,
        job: &mut Job,
        archives: Archives,
        timeout: Duration,
    ) -> Result<(), Failure> {
        // A repeated command finds the job past its upload.
        if matches!(job.state, BackupJobState::Stopping | BackupJobState::Finished) {
            return Ok(());
        }
        let id = job.job_id;
        let result = tokio::select! {
            result = self.fill(client, job, archives, Instant::now() + timeout) => result,
            Ok(()) = interrupted() => Err(Failure::Refused("interrupted".to_owned())),
        };
        if let Err(failure) = result {
            match client.execute(routes::cancel_backup_job(id).into()).await {
                Ok(_) => {
                    anstream::eprintln!("job {id} is cancelled, and the instance keeps its volumes")
                }
                Err(_) => {
                    anstream::eprintln!("job {id} still waits; end it: holdfast backup cancel {id}")
                }
            }
            return Err(failure);
        }
        *job = decode(client.execute(routes::complete_upload(id).into()).await?)?.value;
        Ok(())
    }

    async fn fill(
        &self,
        client: &mut Client,
        job: &mut Job,
        archives: Archives,
        deadline: Instant,
    ) -> Result<(), Failure> {
        jobs::follow(client, job, BackupJobState::Uploading, deadline).await?;
        jobs::check(job, BackupJobState::Uploading)?;
        for (name, archive) in archives {
            let (agent_id, id) = (cell(&job.agent_id), cell(&job.volumes.get(&name)));
            let volume = VolumeName { agent_id, role: job.role.clone(), id };
            archive.import(client, &volume, self.allow_external_links).await?;
        }
        Ok(())
    }
}

/// Returns the file of each volume that the arguments name.
fn assign<'a>(
    arguments: &'a [String],
    volumes: &[&'a str],
) -> Result<BTreeMap<&'a str, &'a str>, String> {
    let mut files = BTreeMap::new();
    for argument in arguments {
        let (name, file) = match (argument.split_once('='), volumes) {
            (Some((name, file)), _) if volumes.contains(&name) => (name, file),
            (_, [only]) => (*only, argument.as_str()),
            (_, []) => return Err("the service has no volumes".to_owned()),
            _ => {
                let names = volumes.join(", ");
                return Err(format!(
                    "--from-file {argument}: expected VOLUME=FILE with one of {names}"
                ));
            }
        };
        if files.insert(name, file).is_some() {
            return Err(format!("--from-file has two files for volume {name}"));
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_needs_the_name_of_its_volume_unless_there_is_only_one() {
        let arguments = ["wal=a=b.tar", "c.tar"].map(str::to_owned);
        assert_eq!(assign(&arguments[..1], &["data", "wal"]), Ok([("wal", "a=b.tar")].into()));
        assert_eq!(assign(&arguments[..1], &["data"]), Ok([("data", "wal=a=b.tar")].into()));
        assert!(assign(&arguments, &["data", "wal"]).unwrap_err().ends_with("one of data, wal"));
        assert!(assign(&arguments, &["wal"]).unwrap_err().contains("two files"));
    }
}
