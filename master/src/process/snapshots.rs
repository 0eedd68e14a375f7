//! Saves backups of the state on a schedule. Every master saves its own, so that they outlast the
//! loss of the others. The schedule continues from the files, also after a restart.

use std::fs::{self, File};
use std::io::{self, BufReader, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use durable::Draft;
use parking_lot::Mutex;
use raft::{Archive, Environment};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::config::Config;
use crate::leader::Handle;
use crate::metrics::SnapshotReport;

/// The longest delay after a failure, and between checks of the newest file.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// The time after which an unfinished backup is reported as failing.
const STALLED_AFTER: Duration = Duration::from_secs(300);
/// The time between checks for a leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The least space that a backup leaves on the disk of the work directory.
const SPARE_BYTES_MIN: u64 = 16 << 20;

/// Runs the schedule of `--snapshot-dir`, if there is one.
pub(crate) async fn run(handle: Handle, config: Arc<Config>, report: Arc<Mutex<SnapshotReport>>) {
    let Some(directory) = &config.snapshots.snapshot_dir else { return };
    let interval = config.snapshots.snapshot_interval;
    let fail = |cause: String| {
        let error = format!("cannot save a backup in {}: {cause}", directory.display());
        if report.lock().error.replace(error.clone()).as_ref() != Some(&error) {
            tracing::error!("{error}");
        }
    };
    let verified = Arc::default();
    loop {
        let mut attempt = Box::pin(save_if_due(&handle, &config, directory, &verified));
        // A write to a hung mount cannot be cancelled, so no second one starts beside it.
        let result = loop {
            match timeout(STALLED_AFTER, &mut attempt).await {
                Ok(result) => break result,
                Err(_) => fail("no leader confirms its state, or the directory hangs".to_owned()),
            }
        };
        let delay = match result {
            Ok(saved_at) => {
                let mut report = report.lock();
                (report.saved_at, report.error) = (saved_at, None);
                interval.saturating_sub(age(saved_at).unwrap_or_default()).min(RETRY_DELAY)
            }
            Err(error) => {
                let uid = rustix::process::geteuid().as_raw();
                fail(match error.kind() {
                    io::ErrorKind::PermissionDenied => format!(
                        "{error}; run `chown -R {uid}` on that directory, with NFS on the server"
                    ),
                    _ => error.to_string(),
                });
                RETRY_DELAY.min(interval)
            }
        };
        sleep(delay).await;
    }
}

/// Returns the time since a Unix time, or `None` if that is in the future.
fn age(seconds: u64) -> Option<Duration> {
    SystemTime::now().duration_since(UNIX_EPOCH).ok()?.checked_sub(Duration::from_secs(seconds))
}

/// Returns the Unix time of the newest backup, after saving one if that is due.
async fn save_if_due(
    handle: &Handle,
    config: &Config,
    directory: &Path,
    verified: &Arc<Mutex<Option<FileVersion>>>,
) -> io::Result<u64> {
    // An outdated state would pass for the newest backup, and replace the earlier ones.
    let prefix = loop {
        if handle.node().catch_up().await.is_ok()
            && let (Some(cluster), incarnation) = handle.node().read(|replica| {
                let state = replica.state();
                (state.cluster_id().filter(|_| !state.is_restored()).cloned(), state.incarnation())
            })
        {
            break format!("{cluster}-{}-master{}-", incarnation.0, config.id.0);
        }
        sleep(LEADER_POLL_INTERVAL).await;
    };
    let (series, verified) = (Series { directory: directory.to_owned(), prefix }, verified.clone());
    let (newest, series) =
        spawn_blocking(move || (series.newest(&mut verified.lock()), series)).await?;
    let is_recent = |it: &u64| age(*it).is_some_and(|it| it < config.snapshots.snapshot_interval);
    if let Some(newest) = newest?.filter(is_recent) {
        return Ok(newest);
    }
    let export = handle.export().await.map_err(io::Error::other)?;
    let (now, keep) = (age(0).unwrap_or_default().as_secs(), config.snapshots.snapshot_keep.get());
    let work_dir = config.work_dir.clone();
    spawn_blocking(move || {
        let parts = export.collect::<io::Result<Vec<Bytes>>>()?;
        if work_dir.metadata()?.dev() == series.directory.metadata()?.dev()
            && let Some(free) = Environment::os().disk.free_bytes(&work_dir)?
        {
            check_space(parts.iter().map(|part| part.len() as u64).sum(), free)?;
        }
        series.save(parts, now, keep).map(|()| now)
    })
    .await?
}

/// Refuses a backup on the master's own disk unless it leaves room for the next Raft snapshot,
/// which is as large as the backup.
fn check_space(bytes: u64, free: u64) -> io::Result<()> {
    let spare = bytes.max(SPARE_BYTES_MIN);
    if free >= bytes + spare {
        return Ok(());
    }
    let [bytes, spare, free] = [bytes, spare, free].map(|it| it.div_ceil(1 << 20));
    Err(io::Error::other(format!(
        "it needs {bytes} MiB and must leave {spare} MiB for the master's own files, but their \
         disk has {free} MiB free; use another disk for --snapshot-dir, or enlarge this one"
    )))
}

/// The path, length and modification time of a file.
type FileVersion = (PathBuf, u64, SystemTime);

/// The backups of one master in one incarnation of a cluster. Other files are never deleted, so a
/// new or restored cluster keeps the backups of its predecessor.
struct Series {
    directory: PathBuf,
    prefix: String,
}

impl Series {
    fn path(&self, time: u64) -> PathBuf {
        self.directory.join(format!("{}{time}.snap", self.prefix))
    }

    /// Returns the Unix times of the backups, oldest first. Creates a missing directory.
    fn times(&self) -> io::Result<Vec<u64>> {
        durable::create_dir_all(&self.directory, 0o700)?;
        let mut times = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name();
            let time = name.to_str().and_then(|it| it.strip_prefix(&self.prefix));
            times.extend(time.and_then(|it| it.strip_suffix(".snap")?.parse::<u64>().ok()));
        }
        times.sort_unstable();
        Ok(times)
    }

    /// Returns the time of the newest backup, if it verifies. An unchanged file is read only once.
    fn newest(&self, verified: &mut Option<FileVersion>) -> io::Result<Option<u64>> {
        let Some(time) = self.times()?.pop() else { return Ok(None) };
        let path = self.path(time);
        let mut verify = || {
            let metadata = path.metadata()?;
            let version = Some((path.clone(), metadata.len(), metadata.modified()?));
            if *verified != version {
                Archive::read(BufReader::new(File::open(&path)?)).map_err(io::Error::other)?;
                *verified = version;
            }
            io::Result::Ok(time)
        };
        let warn = |error: &io::Error| tracing::warn!(%error, ?path, "a backup does not verify");
        Ok(verify().inspect_err(warn).ok())
    }

    /// Adds a backup, and only then deletes the oldest ones.
    fn save(&self, parts: Vec<Bytes>, now: u64, keep: usize) -> io::Result<()> {
        let earlier = self.times()?;
        let partial = self.directory.join(format!(".{}partial", self.prefix));
        // The newest must sort last, even if the clock was set back.
        let path = self.path(earlier.last().map_or(now, |last| now.max(last.saturating_add(1))));
        let draft = Draft::create_at(&partial, &path, 0o600)?;
        parts.into_iter().try_for_each(|part| draft.file().write_all(&part))?;
        Archive::read(BufReader::new(File::open(&partial)?)).map_err(io::Error::other)?;
        draft.commit()?;
        tracing::info!(path = %path.display(), "saved a backup");
        earlier.iter().rev().skip(keep - 1).try_for_each(|time| fs::remove_file(self.path(*time)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_leaves_room_for_the_masters_files() {
        for (bytes, free, fits) in [(1, 16, false), (1, 17, true), (20, 39, false), (20, 40, true)]
        {
            assert_eq!(check_space(bytes << 20, free << 20).is_ok(), fits, "{bytes} of {free}");
        }
        let error = check_space(20 << 20, 38 << 20).unwrap_err().to_string();
        assert!(error.contains("needs 20 MiB") && error.contains("has 38 MiB free"), "{error}");
    }

    #[test]
    fn a_damaged_backup_leaves_no_file_and_deletes_none() {
        let directory = tempfile::tempdir().unwrap();
        let series = Series { directory: directory.path().into(), prefix: "c-0-master1-".into() };
        for name in ["c-0-master1-9.snap", "c-0-master1-10.snap", "c-0-master12-7.snap"] {
            fs::write(directory.path().join(name), "").unwrap();
        }
        series.save(vec![Bytes::from("damaged")], 11, 1).unwrap_err();
        assert_eq!(series.times().unwrap(), [9, 10]);
        assert_eq!(series.newest(&mut None).unwrap(), None);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 3);
    }
}
