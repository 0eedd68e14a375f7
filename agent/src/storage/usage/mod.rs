//! Measures the usage of each volume periodically on a background thread. The kernel knows the
//! usage of a volume with a hard limit; any other is walked.
//!
//! - `tree.rs`: adds up a directory tree

mod tree;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tracing::{debug, warn};

use agent_protocol::usage::{
    self as reported, Enforcement, HostCondition, UsageReport, size_bytes,
};
use resources::resource::Resource;
use resources::task::ExecutorName;

pub(crate) use self::tree::walk;
use crate::core::event::VolumeKey;
use crate::storage::volumes::Volumes;

/// Time between measurements.
const INTERVAL: Duration = Duration::from_secs(15);
/// Maximum delay before measuring after the list of volumes or executors changes.
const DELAY_AFTER_CHANGE: Duration = Duration::from_secs(1);

/// The disk usage of all volumes that could be measured.
pub(crate) type Usage = BTreeMap<VolumeKey, VolumeUsage>;

/// The disk usage of one volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VolumeUsage {
    /// The allocated bytes.
    pub(crate) bytes: u64,
    pub(crate) inodes: u64,
    /// The declared size of the volume.
    pub(crate) limit_bytes: u64,
    /// The bytes and inodes that are left under a hard limit.
    pub(crate) available: Option<(u64, u64)>,
    pub(crate) enforcement: Enforcement,
    /// Whether the volume has more files than a walk visits.
    pub(crate) is_partial: bool,
}

impl VolumeUsage {
    /// Returns whether the volume exceeds its declared size.
    pub(crate) fn is_over_limit(self) -> bool {
        self.bytes > self.limit_bytes
    }
}

/// Builds the report for the leader.
pub(crate) fn report(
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

/// A handle to the measuring thread.
#[derive(Debug)]
pub(crate) struct UsageMonitor(mpsc::Sender<Vec<Resource>>);

impl UsageMonitor {
    /// Replaces the list of volumes to measure.
    pub(crate) fn set(&self, volumes: Vec<Resource>) {
        if self.0.send(volumes).is_err() {
            debug!("volumes are not measured any more");
        }
    }
}

/// Starts the measuring thread, which exits when the handle is dropped. It calls `on_change` after
/// it has published a measurement that differs from the previous one.
pub(crate) fn start(
    volumes: Volumes,
    on_change: impl Fn() + Send + 'static,
) -> std::io::Result<(UsageMonitor, watch::Receiver<Usage>)> {
    let (sender, updates) = mpsc::channel();
    let (usage_tx, usage) = watch::channel(Usage::new());
    let run = move || {
        let mut list: Vec<Resource> = Vec::new();
        let mut last = Usage::new();
        let mut next_at = Instant::now() + INTERVAL;
        loop {
            match updates.recv_timeout(next_at.saturating_duration_since(Instant::now())) {
                Ok(next) => {
                    list = next;
                    next_at = next_at.min(Instant::now() + DELAY_AFTER_CHANGE);
                }
                Err(RecvTimeoutError::Timeout) => {
                    let found = measure_all(&volumes, &list, &last);
                    if found != last {
                        usage_tx.send_replace(found.clone());
                        last = found;
                        on_change();
                    }
                    next_at = Instant::now() + INTERVAL;
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    };
    thread::Builder::new().name("agent-disk".to_owned()).spawn(run)?;
    Ok((UsageMonitor(sender), usage))
}

fn measure_all(volumes: &Volumes, list: &[Resource], before: &Usage) -> Usage {
    let mut usage = Usage::new();
    for volume in list {
        let Some((key, used)) = VolumeKey::of(volume).zip(measure(volumes, volume)) else {
            continue;
        };
        let was_over = before.get(&key).is_some_and(|used| used.is_over_limit());
        if used.is_over_limit() && !was_over {
            let VolumeUsage { bytes, limit_bytes, .. } = used;
            warn!(volume = %key, bytes, limit_bytes, "a volume is over its size");
        }
        usage.insert(key, used);
    }
    usage
}

/// Measures one volume, unless its directory is missing.
fn measure(volumes: &Volumes, volume: &Resource) -> Option<VolumeUsage> {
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
    let path = volumes.path_of(volume).ok().filter(|path| path.is_dir())?;
    let tree = walk(&path);
    Some(VolumeUsage {
        bytes: tree.bytes,
        inodes: tree.inodes,
        limit_bytes: size_bytes(volume),
        available: None,
        enforcement: Enforcement::None,
        is_partial: tree.is_partial,
    })
}
