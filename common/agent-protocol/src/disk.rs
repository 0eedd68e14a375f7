//! A disk that returns errors, as its agent reports it when it registers.

use resources::resource::Resource;
use serde::{Deserialize, Serialize};

/// A disk on which writes keep failing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedDisk {
    /// The root of a PATH or MOUNT disk, as its resources give it. `None` is the work directory.
    pub root: Option<String>,
    /// The path on the host.
    pub path: String,
    /// The error of the operating system.
    pub error: String,
}

impl FailedDisk {
    /// Returns whether a resource is a volume or other space on this disk.
    #[must_use]
    pub fn holds(&self, resource: &Resource) -> bool {
        resource.name == "disk"
            && resource.disk_source().and_then(|it| it.root.as_ref()) == self.root.as_ref()
    }
}
