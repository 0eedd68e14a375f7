//! The layout of the image store:
//!
//! - `sha256/<digest>/`: a complete image, as `rootfs` and `defaults.json`. Each supervisor that
//!   uses it holds a shared lock on the directory, whose modification time is that of the last use.
//! - `names/<hash of the name>`: the digest that a name last resolved to. The supervisor that pulls
//!   the name holds an exclusive lock on the file.
//! - `staging/<random>/`: an image that is being pulled or deleted. It is abandoned unless locked.
//!
//! An image enters and leaves `sha256/` by a rename, so a crash never leaves part of one there.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::Image;
use super::reference::Reference;
use crate::exec::fetch::lock::{self, Sharing};
use crate::exec::fetch::{is_sha256, sha256};
use crate::storage::volumes::directory::{open_root, remove};

pub(super) const ROOTFS: &str = "rootfs";
pub(super) const DEFAULTS: &str = "defaults.json";

pub(super) struct Store {
    pub(super) images: PathBuf,
    pub(super) names: PathBuf,
    pub(super) staging: PathBuf,
}

impl Store {
    /// Opens the store, creating it if necessary. It is closed to other users, because images
    /// contain setuid programs.
    pub(super) fn open(root: &Path) -> io::Result<Self> {
        lock::make_private_directory(root)?;
        let [images, names, staging] = ["sha256", "names", "staging"].map(|name| root.join(name));
        [&images, &names, &staging].into_iter().try_for_each(fs::create_dir_all)?;
        Ok(Self { images, names, staging })
    }

    pub(super) fn name_file(&self, reference: &Reference) -> PathBuf {
        self.names.join(sha256(reference.to_string().as_bytes()))
    }

    /// Returns the digest of a reference, if it is known without asking the registry.
    pub(super) fn digest_of(&self, reference: &Reference) -> Option<String> {
        reference.digest.clone().or_else(|| read_digest(&self.name_file(reference)))
    }

    pub(super) fn new_staging_path(&self) -> PathBuf {
        self.staging.join(format!("{:016x}", rand::random::<u64>()))
    }

    /// Locks and returns the image with this digest, if it is in the store.
    pub(super) fn use_image(
        &self,
        digest: &str,
        check: impl Fn() -> io::Result<()>,
    ) -> io::Result<Option<Image>> {
        let path = self.images.join(digest);
        let directory = match lock::wait(&path, Sharing::Shared, |path| File::open(path), check) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            directory => directory?,
        };
        let read = || Ok(serde_json::from_slice(&fs::read(path.join(DEFAULTS))?)?);
        let defaults = read().map_err(|error: io::Error| {
            let path = path.display();
            io::Error::other(format!("{path} is damaged: {error}; remove it with PRUNE_IMAGES"))
        })?;
        directory.set_modified(SystemTime::now())?;
        let (rootfs, digest) = (path.join(ROOTFS), format!("sha256:{digest}"));
        Ok(Some(Image { rootfs, digest, defaults, directory }))
    }
}

/// Reads a file of `names/`. One that a crash left incomplete counts as missing.
pub(super) fn read_digest(path: &Path) -> Option<String> {
    fs::read_to_string(path).ok().filter(|text| is_sha256(text))
}

/// Removes a directory without following links or entering mounts.
pub(super) fn remove_tree(path: &Path) -> io::Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    remove(&open_root(parent)?, &CString::new(name.as_bytes())?)
}
