//! The measured usage of volumes and instances, and the condition of hosts. Agents report them to
//! the leader, which never replicates them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use resources::resource::Resource;
use resources::resource::value::Scalar;
use resources::task::ExecutorName;
use resources::types::id::VolumeId;
use resources::types::role::Role;

/// Bytes in one MB of a `disk` resource.
pub const MEGABYTE: u64 = 1 << 20;
/// Maximum number of volumes in the report of one agent.
pub const REPORTED_VOLUMES_MAX: usize = 16_384;
/// Maximum number of instances in the report of one agent.
pub const REPORTED_TASKS_MAX: usize = 4_096;
/// Maximum number of disks in the report of one agent.
pub const REPORTED_DISKS_MAX: usize = 256;

/// The latest measurements of one agent.
pub type UsageReport = Arc<Measurements>;

/// The content of a report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Measurements {
    /// The usage of its volumes.
    pub volumes: BTreeMap<(Role, VolumeId), VolumeUsage>,
    /// Its disks and certificate. Agents of earlier releases do not report them.
    pub host: Option<HostCondition>,
    /// The usage of its instances of services. Agents of earlier releases do not report it.
    pub tasks: BTreeMap<ExecutorName, TaskUsage>,
}

/// The usage of all processes of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskUsage {
    /// Thousandths of a CPU, on average since the previous measurement.
    pub milli_cpus: u64,
    /// Anonymous and shared memory.
    pub memory_bytes: u64,
}

/// The disks and the certificate of an agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostCondition {
    /// The work directory, and then each disk root.
    pub disks: Vec<DiskCondition>,
    /// The Unix time at which its certificate expires, if it has one.
    pub certificate_expires_at: Option<u64>,
    /// The host of its address, if the certificate does not name it.
    pub uncertified_host: Option<String>,
}

impl HostCondition {
    /// Returns the condition of the PATH or MOUNT disk with this root, or of the work directory.
    #[must_use]
    pub fn disk(&self, root: Option<&str>) -> Option<&DiskCondition> {
        let work_dir = self.disks.first()?;
        let Some(root) = root else { return Some(work_dir) };
        // `join` keeps an absolute root as it is.
        let path = Path::new(&work_dir.path).join(root);
        self.disks.iter().find(|it| Path::new(&it.path) == path)
    }
}

/// The file system that has a work directory or a disk root.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskCondition {
    /// The directory.
    pub path: String,
    /// The share in use, by bytes or by inodes. `None` if it cannot be measured.
    pub used_percent: Option<u64>,
    /// The space that any user may fill, rounded down. Older agents send none.
    pub free_bytes: Option<u64>,
    /// Whether it is read-only.
    pub is_read_only: bool,
}

/// The mechanism that keeps a volume within its size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Enforcement {
    /// The volume is a plain directory.
    #[default]
    None,
    /// The volume is a file system image.
    Image,
    /// The volume has a project quota.
    Quota,
}

impl Enforcement {
    /// Returns the name used in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Image => "image",
            Self::Quota => "quota",
        }
    }
}

/// The usage of one volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VolumeUsage {
    /// Allocated bytes.
    pub bytes: u64,
    /// Files, directories and links.
    pub inodes: u64,
    /// The bytes that can still be allocated, if they are limited.
    pub available_bytes: Option<u64>,
    /// The inodes that can still be allocated, if they are limited.
    pub available_inodes: Option<u64>,
    /// What limits the volume.
    pub enforcement: Enforcement,
    /// Whether counting stopped early, so that `bytes` and `inodes` are lower bounds.
    pub is_partial: bool,
}

impl VolumeUsage {
    /// Returns how full a volume of this size is, in percent and rounded down: by bytes or by
    /// inodes, whichever is fuller. Only a volume without a limit can exceed 100.
    #[must_use]
    pub fn percent(&self, size_bytes: u64) -> u64 {
        let percent = |used: u64, capacity: u64| used.saturating_mul(100) / capacity.max(1);
        let of_limit = |used: u64, available: u64| percent(used, used.saturating_add(available));
        let bytes = match self.available_bytes {
            Some(available) => of_limit(self.bytes, available),
            None => percent(self.bytes, size_bytes),
        };
        bytes.max(self.available_inodes.map_or(0, |available| of_limit(self.inodes, available)))
    }
}

/// Returns the size of a `disk` resource in bytes.
#[must_use]
pub fn size_bytes(disk: &Resource) -> u64 {
    bytes_of(disk.value.quantity())
}

/// Converts an amount of `mem` or `disk` to bytes.
#[must_use]
pub fn bytes_of(megabytes: Scalar) -> u64 {
    let thousandths = u128::try_from(megabytes.milli()).unwrap_or_default();
    u64::try_from(thousandths * u128::from(MEGABYTE) / 1_000).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_is_relative_to_the_limit_that_is_reached_first() {
        let plain = VolumeUsage { bytes: 300, inodes: 9, ..VolumeUsage::default() };
        assert_eq!(plain.percent(100), 300);
        assert_eq!(plain.percent(0), 30_000);
        let limited = VolumeUsage { available_bytes: Some(300), ..plain };
        assert_eq!(limited.percent(1_000), 50);
        assert_eq!(VolumeUsage { available_inodes: Some(1), ..limited }.percent(1_000), 90);
    }
}
