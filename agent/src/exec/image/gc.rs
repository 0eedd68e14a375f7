//! Removes images that no container uses. Supervisors hold the locks that mark an image as used, so
//! the agent keeps no record that a restart could lose.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, SystemTime};

use proto::mesos::v1;
use tracing::{info, warn};

use super::reference::Reference;
use super::request::{docker_image, resolve};
use super::store::{Store, read_digest, remove_tree};
use crate::config::images::ImageConfig;
use crate::exec::fetch::lock;

/// Minimum time between collections.
const INTERVAL_MIN: Duration = Duration::from_millis(200);

/// A handle to the collection thread, which exits when this is dropped.
#[derive(Debug)]
pub(crate) struct ImageGc {
    _stop: mpsc::Sender<()>,
}

/// Starts the periodic collection.
pub(crate) fn start_gc(config: ImageConfig) -> io::Result<ImageGc> {
    let excluded = resolve_all(config.gc.excluded.iter(), &config)
        .map_err(|reason| io::Error::other(format!("--image-gc-config: {reason}")))?;
    let (stop, stopped) = mpsc::channel();
    let run = move || {
        // The first wait lets recovery end the containers whose supervisor has died.
        let interval = config.gc.interval.max(INTERVAL_MIN);
        while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
            let is_low = free_fraction(&config.store_dir) < config.gc.headroom;
            let delay = if is_low { Duration::ZERO } else { config.gc.delay };
            if let Err(error) = collect(&config.store_dir, delay, &excluded) {
                warn!(path = %config.store_dir.display(), %error, "cannot remove unused images");
            }
        }
    };
    thread::Builder::new().name("agent-images".to_owned()).spawn(run)?;
    Ok(ImageGc { _stop: stop })
}

/// Removes all unused images except those named here or in `--image-gc-config`. Returns how many.
pub(crate) fn prune(config: &ImageConfig, excluded: &[v1::Image]) -> Result<usize, String> {
    let images = excluded.iter().map(docker_image).collect::<Result<Vec<_>, _>>()?;
    let names = images.into_iter().map(|image| &image.name).chain(&config.gc.excluded);
    collect(&config.store_dir, Duration::ZERO, &resolve_all(names, config)?)
        .map_err(|error| format!("cannot prune {}: {error}", config.store_dir.display()))
}

fn resolve_all<'a>(
    names: impl Iterator<Item = &'a String>,
    config: &ImageConfig,
) -> Result<Vec<Reference>, String> {
    names.map(|name| resolve(name, config)).collect()
}

fn free_fraction(path: &Path) -> f64 {
    let space = rustix::fs::statvfs(path).ok().filter(|space| space.f_blocks > 0);
    space.map_or(1.0, |space| space.f_bavail as f64 / space.f_blocks as f64)
}

/// Removes the images that have been unused for `delay`, and what crashes have left behind.
fn collect(root: &Path, delay: Duration, excluded: &[Reference]) -> io::Result<usize> {
    if !root.exists() {
        return Ok(0);
    }
    let store = Store::open(root)?;
    let kept = excluded.iter().filter_map(|reference| store.digest_of(reference));
    let kept: BTreeSet<PathBuf> = kept.map(|digest| store.images.join(digest)).collect();
    let mut removed = 0;
    for path in entries(&store.images)?.iter().filter(|path| !kept.contains(*path)) {
        let Some(directory) = lock::if_unused(path)? else {
            // A supervisor that is killed cannot record the end of its use.
            let _recorded = File::open(path).and_then(|it| it.set_modified(SystemTime::now()));
            continue;
        };
        if directory.metadata()?.modified()?.elapsed().unwrap_or_default() >= delay {
            let doomed = store.new_staging_path();
            // The rename must be durable before the first file is deleted.
            durable::rename(path, &doomed)?;
            remove_tree(&doomed)?;
            info!(path = %path.display(), "unused image removed");
            removed += 1;
        }
    }
    for path in entries(&store.staging)? {
        if let Some(_lock) = lock::if_unused(&path)? {
            remove_tree(&path)?;
        }
    }
    for path in entries(&store.names)? {
        let is_stale = || !read_digest(&path).is_some_and(|it| store.images.join(it).exists());
        if let Some(_lock) = lock::if_unused(&path)?
            && is_stale()
        {
            fs::remove_file(&path)?;
        }
    }
    Ok(removed)
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::image::Defaults;
    use crate::exec::image::store::DEFAULTS;

    #[test]
    fn only_unused_old_and_abandoned_entries_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("images");
        let store = Store::open(&root).unwrap();
        let [used, excluded, _] = ["a", "b", "c"].map(|name| {
            let (reference, digest) = (Reference::parse(name, "h:1").unwrap(), name.repeat(64));
            let path = store.images.join(&digest);
            fs::create_dir(&path).unwrap();
            fs::write(path.join(DEFAULTS), serde_json::to_vec(&Defaults::default()).unwrap())
                .unwrap();
            fs::write(store.name_file(&reference), &digest).unwrap();
            reference
        });
        fs::create_dir_all(store.new_staging_path().join("rootfs/bin")).unwrap();
        let image = store.use_image(&store.digest_of(&used).unwrap(), || Ok(())).unwrap().unwrap();
        let counts =
            || [&store.images, &store.names, &store.staging].map(|it| entries(it).unwrap().len());

        assert_eq!(collect(&root, Duration::from_secs(3_600), &[]).unwrap(), 0);
        assert_eq!(counts(), [3, 3, 0]);
        assert_eq!(collect(&root, Duration::ZERO, &[excluded]).unwrap(), 1);
        assert_eq!(counts(), [2, 2, 0]);
        assert_eq!(collect(&root, Duration::ZERO, &[]).unwrap(), 1);
        assert!(image.rootfs.with_file_name(DEFAULTS).exists());
    }
}
