//! Periodically checks that each volume's directory is still in place: a disk may be unmounted or a
//! directory moved while the agent runs.

use std::collections::BTreeMap;
use std::sync::mpsc::{self as thread_channel, RecvTimeoutError};
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tracing::{debug, error, info};

use resources::resource::Resource;

use super::handle::Input;
use crate::core::event::{Event, RecordedVolumes, VolumeCheck, VolumeKey, VolumeRecord};
use crate::storage::usage::schedule::cooldown;
use crate::storage::volumes::Volumes;

/// Minimum time between checks.
const INTERVAL: Duration = Duration::from_secs(10);

/// A handle to the monitor thread.
#[derive(Debug)]
pub(crate) struct VolumeMonitor(thread_channel::Sender<RecordedVolumes>);

impl VolumeMonitor {
    /// Replaces the list of volumes to check.
    pub(crate) fn set(&self, recorded: RecordedVolumes) {
        if self.0.send(recorded).is_err() {
            debug!("the volume monitor has stopped");
        }
    }
}

/// Starts the monitor thread, which exits when the handle is dropped.
pub(super) fn start(
    volumes: Volumes,
    inputs: mpsc::Sender<Input>,
) -> std::io::Result<VolumeMonitor> {
    let (updates_tx, updates) = thread_channel::channel();
    super::spawn("agent-lookout", move || {
        let mut recorded = RecordedVolumes::default();
        let mut check_at = Instant::now();
        let mut next_at = Instant::now() + INTERVAL;
        loop {
            match updates.recv_timeout(next_at.saturating_duration_since(Instant::now())) {
                Ok(next) => recorded = next,
                Err(RecvTimeoutError::Timeout) => {
                    volumes.count_leftovers();
                    let (now, mut checks) = (Instant::now(), Vec::new());
                    if check_at <= now {
                        checks
                            .extend(recorded.values().filter_map(|it| check_volume(&volumes, it)));
                        check_at = Instant::now() + cooldown(now.elapsed(), checks.len());
                    }
                    // Even without checks, the event renews stamps and repeats removals.
                    if inputs.blocking_send(Input::Event(Event::VolumesChecked(checks))).is_err() {
                        return;
                    }
                    next_at = Instant::now() + INTERVAL;
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    })?;
    Ok(VolumeMonitor(updates_tx))
}

/// Checks one volume.
pub(crate) fn check_volume(
    volumes: &Volumes,
    recorded: &(Resource, VolumeRecord),
) -> Option<VolumeCheck> {
    let (volume, record) = recorded;
    let problem = volumes.verify(volume, record).err();
    let flaw = volumes.find_flaw(volume, record);
    Some(VolumeCheck { key: VolumeKey::of(volume)?, record: *record, problem, flaw })
}

/// Unavailable volumes with the reason.
pub(super) type UnavailableVolumes = BTreeMap<VolumeKey, String>;

/// Logs changes in availability. It takes the core's state, not the raw check, so that a volume
/// which was just being destroyed raises no error.
pub(super) fn log_changes(before: &UnavailableVolumes, after: &UnavailableVolumes) {
    for (volume, reason) in after.iter().filter(|(volume, _)| !before.contains_key(*volume)) {
        error!(%volume, reason, "the volume is unavailable");
    }
    for volume in before.keys().filter(|volume| !after.contains_key(*volume)) {
        info!(%volume, "the volume is back");
    }
}
