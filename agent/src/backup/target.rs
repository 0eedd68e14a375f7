//! Checks the location of a repository, and lists the repositories below one.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use agent_protocol::backup::{Repository, WorkKind};
use agent_protocol::team::Teams;
use resources::types::role::Role;
use tokio::sync::oneshot;

use super::bucket::Bucket;
use super::job::Job;
use super::{fail, spawn, within};
use crate::secrets::SecretValues;

/// Repositories of one service. S3 returns this many names in one response.
const NAMES_MAX: usize = 1_000;
/// A probe waits no longer for an answer, so that a dead target is reported soon.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The start of the name of the empty file that a probe writes.
const PROBE_FILE: &str = ".holdfast-probe";

/// A location that this agent may use.
pub(super) struct Target {
    pub(super) place: Place,
    timeout: Duration,
}

pub(super) enum Place {
    /// A path without links, and its file system.
    Directory {
        path: PathBuf,
        device: u64,
    },
    S3(Bucket),
}

impl Target {
    pub(super) async fn open(
        job: &Job,
        repository: &Repository,
        secrets: &SecretValues,
    ) -> io::Result<Self> {
        let (config, location) = (&job.host().config, repository.to_string());
        let is_probe = matches!(job.work.kind, WorkKind::Probe(_));
        let timeout = if is_probe { config.timeout.min(PROBE_TIMEOUT) } else { config.timeout };
        let Some(location) = location.strip_prefix("s3:") else {
            let (allowed, path) = (config.dirs.clone(), PathBuf::from(&location));
            let (accounts, role) =
                (job.host().context.principals.accounts(), job.work.role.clone());
            // Earlier backups stay readable wherever they are.
            let writes = is_probe || matches!(job.work.kind, WorkKind::Backup(_));
            let find = move || {
                let place = resolve(&path, &allowed)?;
                if let (Place::Directory { path, .. }, true) = (&place, writes) {
                    check_ownership(path, &role, &accounts.teams)?;
                }
                Ok(place)
            };
            let place = unless_stalled(timeout, find).await;
            let place = place.or_else(|error| fail(format!("cannot use {location}: {error}")))?;
            return Ok(Self { place, timeout });
        };
        // With a missing or empty key, restic would look for the machine's own cloud credentials.
        let key = |name: &Option<String>| match name.as_ref().map(|name| secrets.text(name)) {
            None | Some(Ok("")) => {
                fail("an S3 target needs access_key and secret_key, and neither may be empty")
            }
            Some(value) => value.map(str::to_owned).or_else(fail),
        };
        let place = Place::S3(Bucket {
            location: location.to_owned(),
            access_key: key(&repository.access_key)?,
            secret_key: key(&repository.secret_key)?,
            region: repository.region.clone(),
            timeout,
        });
        Ok(Self { place, timeout })
    }

    /// Returns the variables that lead restic here.
    pub(super) fn variables(&self) -> Vec<(&'static str, String)> {
        match &self.place {
            Place::Directory { path, .. } => {
                vec![("RESTIC_REPOSITORY", format!("local:{}", path.display()))]
            }
            Place::S3(Bucket { location, access_key, secret_key, region, .. }) => vec![
                ("RESTIC_REPOSITORY", format!("s3:{location}")),
                ("AWS_ACCESS_KEY_ID", access_key.clone()),
                ("AWS_SECRET_ACCESS_KEY", secret_key.clone()),
                ("AWS_DEFAULT_REGION", region.clone().unwrap_or_default()),
            ],
        }
    }

    /// Returns the sorted names of the directories directly below.
    pub(super) async fn list(&self) -> io::Result<Vec<String>> {
        let mut names = match &self.place {
            Place::Directory { path, .. } => {
                let path = path.clone();
                unless_stalled(self.timeout, move || subdirectories(&path)).await?
            }
            Place::S3(bucket) => bucket.list().await?,
        };
        if names.len() >= NAMES_MAX {
            return fail(format!("it has {NAMES_MAX} entries or more"));
        }
        names.sort();
        Ok(names)
    }

    /// Returns whether the repository here is empty. This needs no password.
    pub(super) async fn lacks_snapshots(&self) -> io::Result<bool> {
        match &self.place {
            Place::Directory { path, .. } => {
                let path = path.join("snapshots");
                unless_stalled(self.timeout, move || Ok(entries(&path)?.is_empty())).await
            }
            Place::S3(bucket) => bucket.is_empty("snapshots").await,
        }
    }

    /// Writes and removes a file. No directory is created, because the storage may not be mounted.
    pub(super) async fn test_write(&self) -> io::Result<()> {
        let path = match &self.place {
            Place::Directory { path, .. } => path.clone(),
            Place::S3(bucket) => return bucket.test_write(PROBE_FILE).await,
        };
        let write = move || {
            let directory = path.ancestors().find(|it| it.exists()).unwrap_or(&path);
            let file = directory.join(format!("{PROBE_FILE}-{:016x}", rand::random::<u64>()));
            let written = fs::File::create_new(&file)?.sync_all();
            let _refused = fs::remove_file(&file);
            written
        };
        unless_stalled(self.timeout, write).await
    }
}

/// Runs `work` on another thread, because calls on a dead network file system never return.
async fn unless_stalled<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    spawn(move || drop(sender.send(work())))?;
    match tokio::time::timeout(timeout, result).await {
        Ok(Ok(Err(error))) if error.kind() == ErrorKind::PermissionDenied => {
            fail(format!("{error}{}", squash_advice()))
        }
        Ok(Ok(result)) => result,
        _ => fail(format!("its file system did not answer within {timeout:?}")),
    }
}

/// Returns the end of a message about a directory that denies access. Only a server denies it to
/// root.
pub(super) fn squash_advice() -> &'static str {
    if !rustix::process::geteuid().is_root() {
        return "";
    }
    "; if NFS exports it with root_squash, run `chown -R nobody:` on that directory on the server"
}

/// Resolves the links in a path, whose end need not exist, and checks it against `--backup-dirs`.
pub(super) fn resolve(path: &Path, allowed: &[PathBuf]) -> io::Result<Place> {
    if path.is_relative() || path.components().any(|part| part == Component::ParentDir) {
        return fail("a directory must be absolute, without '..'");
    }
    let existing = path.ancestors().find(|it| it.symlink_metadata().is_ok()).unwrap_or(path);
    let mut real = existing.canonicalize().map_err(within(existing.display()))?;
    if !allowed.iter().any(|dir| dir.canonicalize().is_ok_and(|dir| real.starts_with(dir))) {
        // It is not created, because it may be on a disk that is not mounted.
        if let Some(dir) = allowed.iter().find(|dir| path.starts_with(dir) && !dir.exists()) {
            return fail(format!(
                "{} does not exist on the agent; create or mount it",
                dir.display()
            ));
        }
        let dirs: Vec<_> = allowed.iter().map(|dir| dir.display().to_string()).collect();
        let dirs = if dirs.is_empty() { "not set".to_owned() } else { dirs.join(",") };
        return fail(format!(
            "it is not under the agent's --backup-dirs ({dirs}); add it with `holdfast settings \
             set --agent-flag backup-dirs=OLD,NEW`, or in agent.toml, and restart the agent"
        ));
    }
    let device = real.metadata()?.dev();
    real.extend(path.components().skip(existing.components().count()));
    Ok(Place::Directory { path: real, device })
}

/// Checks that a role may write a repository at a path without links. The masters see no links, and
/// do not know the repositories of other clusters.
pub(super) fn check_ownership(path: &Path, role: &Role, teams: &Teams) -> io::Result<()> {
    let is_in = |directory: &str| {
        let directory = Path::new(directory);
        path.starts_with(directory) || canonical(directory).is_ok_and(|it| path.starts_with(it))
    };
    teams.check_place(role, is_in).or_else(|cause| fail(cause.to_string()))?;
    let is_repository = |it: &&Path| it.join("config").is_file() && it.join("keys").is_dir();
    match path.ancestors().skip(1).find(is_repository) {
        Some(outer) => fail(format!("it is inside the repository {}", outer.display())),
        None => Ok(()),
    }
}

/// Resolves the links in a path whose end need not exist.
fn canonical(path: &Path) -> io::Result<PathBuf> {
    let existing = path.ancestors().find(|it| it.symlink_metadata().is_ok()).unwrap_or(path);
    let mut real = existing.canonicalize()?;
    real.extend(path.components().skip(existing.components().count()));
    Ok(real)
}

/// A missing directory has none.
fn entries(path: &Path) -> io::Result<Vec<fs::DirEntry>> {
    match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.collect(),
    }
}

fn subdirectories(path: &Path) -> io::Result<Vec<String>> {
    let entries = entries(path)?;
    let directories = entries.iter().filter(|entry| entry.path().is_dir());
    Ok(directories.filter_map(|entry| entry.file_name().into_string().ok()).collect())
}
