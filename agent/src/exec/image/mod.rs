//! Pulls images with skopeo, unpacks them with umoci, and keeps them by digest in a store that all
//! supervisors of an agent share without a daemon.
//!
//! - `reference.rs`: image names
//! - `request.rs`: translates a `ContainerInfo` into a plan
//! - `store.rs`: the directory layout and its locks
//! - `pull.rs`: fills the store
//! - `tool.rs`: runs skopeo and umoci
//! - `defaults.rs`: the image's user, environment and command
//! - `gc.rs`: removes unused images

mod defaults;
mod gc;
mod pull;
mod reference;
mod request;
mod store;
mod tool;

use std::fs::File;
use std::path::PathBuf;
use std::time::SystemTime;

pub(crate) use self::defaults::Defaults;
pub(crate) use self::defaults::parse_signal;
pub(crate) use self::gc::{prune, start_gc};
pub(crate) use self::pull::acquire;
pub(crate) use self::request::{ImagePlan, plan};
pub(crate) use self::tool::missing_tool;

/// An unpacked image. It cannot be collected while this value exists.
#[derive(Debug)]
pub(crate) struct Image {
    /// The root file system. All containers of the image share it, so it must not be written.
    pub(crate) rootfs: PathBuf,
    /// The digest of the manifest, as `sha256:…`.
    pub(crate) digest: String,
    pub(crate) defaults: Defaults,
    /// The image's directory, with a shared lock.
    directory: File,
}

impl Drop for Image {
    fn drop(&mut self) {
        // After a failure the image is merely collected earlier.
        let _recorded = self.directory.set_modified(SystemTime::now());
    }
}
