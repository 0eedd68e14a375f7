//! Measures the usage of volumes. The kernel knows that of a volume with a hard limit. Any other is
//! walked, by the supervisor that enforces its size or else by the agent.
//!
//! - `schedule.rs`: decides when each volume is measured
//! - `tree.rs`: adds up a directory tree

pub mod schedule;
mod tree;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use agent_core::event::VolumeKey;
use agent_protocol::usage::{
    self as reported, Enforcement, HostCondition, UsageReport, size_bytes,
};
use resources::resource::Resource;
use resources::task::ExecutorName;

use self::schedule::{Measurement, cooldown};
pub use self::tree::{TreeUsage, walk};
use crate::volumes::Volumes;

/// Minimum time between periodic measurements.
pub const INTERVAL: Duration = Duration::from_secs(15);

/// The disk usage of all volumes that could be measured.
pub type Usage = Arc<BTreeMap<VolumeKey, VolumeUsage>>;
/// The starts and results of walks, by directory.
pub type Walks = BTreeMap<PathBuf, (SystemTime, TreeUsage)>;

/// The disk usage of one volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumeUsage {
    /// The allocated bytes.
    pub bytes: u64,
    pub inodes: u64,
    /// The declared size of the volume.
    pub limit_bytes: u64,
    /// The bytes and inodes that are left under a hard limit.
    pub available: Option<(u64, u64)>,
    pub enforcement: Enforcement,
    /// Whether the volume has more files than a walk visits.
    pub is_partial: bool,
}

impl VolumeUsage {
    /// Returns whether the volume exceeds its declared size.
    pub fn is_over_limit(self) -> bool {
        self.bytes > self.limit_bytes
    }
}

/// Builds the report for the leader.
pub fn report(
    usage: &Usage,
    host: Option<HostCondition>,
    tasks: BTreeMap<ExecutorName, reported::TaskUsage>,
) -> UsageReport {
    let volumes = usage.iter().map(|(key, used)| {
        let usage = reported::VolumeUsage {
            bytes: used.bytes,
            inodes: used.inodes,
            available_bytes: used.available.map(|(bytes, _)| bytes),
            available_inodes: used.available.map(|(_, inodes)| inodes),
            enforcement: used.enforcement,
            is_partial: used.is_partial,
        };
        ((key.role.clone(), key.id.clone()), usage)
    });
    Arc::new(reported::Measurements { volumes: volumes.collect(), host, tasks })
}

/// Measures one volume. It is not walked again if `walks` has a walk since its last change.
pub fn measure(
    volumes: &Volumes,
    volume: &Resource,
    changed_at: SystemTime,
    walks: &Walks,
) -> Measurement {
    let (started_at, mut entries) = (Instant::now(), 1);
    let usage = usage_of(volumes, volume, |path| {
        if let Some((_, tree)) = walks.get(&path).filter(|(at, _)| *at > changed_at) {
            return *tree;
        }
        let tree = walk(&path);
        entries += tree.entries;
        tree
    });
    let ended_at = Instant::now();
    Measurement { usage, ended_at, cooldown: cooldown(ended_at - started_at, entries) }
}

fn usage_of(
    volumes: &Volumes,
    volume: &Resource,
    add_up: impl FnOnce(PathBuf) -> TreeUsage,
) -> Option<VolumeUsage> {
    if let Some((enforcement, space)) = volumes.space_of(volume) {
        return Some(VolumeUsage {
            bytes: space.bytes,
            inodes: space.inodes,
            limit_bytes: size_bytes(volume),
            available: Some((space.available_bytes, space.available_inodes)),
            enforcement,
            is_partial: false,
        });
    }
    let tree = add_up(volumes.path_of(volume).ok().filter(|path| path.is_dir())?);
    Some(VolumeUsage {
        bytes: tree.bytes,
        inodes: tree.inodes,
        limit_bytes: size_bytes(volume),
        available: None,
        enforcement: Enforcement::None,
        is_partial: tree.is_partial,
    })
}
