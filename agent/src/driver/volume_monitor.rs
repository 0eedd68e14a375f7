//! Periodically checks that each volume's directory is still in place: a disk may be unmounted or a
//! directory moved while the agent runs.

use std::collections::BTreeMap;
use std::sync::mpsc::{self as thread_channel, RecvTimeoutError};
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tracing::{debug, error, info};

use resources::resource::Resource;

use super::handle::Input;
use crate::core::event::{Event, Look, VolumeKey, VolumeRecord};
use crate::storage::volumes::Volumes;

/// Time between checks.
const INTERVAL: Duration = Duration::from_secs(10);

/// A volume with its checkpoint record.
pub(crate) type Made = (Resource, VolumeRecord);

/// A handle to the monitor thread.
#[derive(Debug)]
pub(crate) struct Lookout(thread_channel::Sender<Vec<Made>>);

impl Lookout {
    /// Replaces the list of volumes to check.
    pub(crate) fn set(&self, made: Vec<Made>) {
        if self.0.send(made).is_err() {
            debug!("the volume monitor has stopped");
        }
    }
}

/// Starts the monitor thread, which exits when the handle is dropped.
pub(super) fn start(volumes: Volumes, inputs: mpsc::Sender<Input>) -> std::io::Result<Lookout> {
    let (wanted_tx, wanted) = thread_channel::channel();
    super::spawn("agent-lookout", move || {
        let mut made: Vec<Made> = Vec::new();
        let mut next_at = Instant::now() + INTERVAL;
        loop {
            match wanted.recv_timeout(next_at.saturating_duration_since(Instant::now())) {
                Ok(next) => made = next,
                Err(RecvTimeoutError::Timeout) => {
                    volumes.count_leftovers();
                    let looks: Vec<Look> = made.iter().filter_map(|m| look(&volumes, m)).collect();
                    if inputs.blocking_send(Input::Event(Event::Looked(looks))).is_err() {
                        return;
                    }
                    next_at = Instant::now() + INTERVAL;
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    })?;
    Ok(Lookout(wanted_tx))
}

/// Checks one volume.
pub(crate) fn look(volumes: &Volumes, (volume, record): &Made) -> Option<Look> {
    let wrong = volumes.look(volume, record).err();
    Some(Look { key: VolumeKey::of(volume)?, record: *record, wrong })
}

/// Unavailable volumes with the reason.
pub(super) type Missing = BTreeMap<VolumeKey, String>;

/// Logs changes in availability. It takes the core's state, not the raw check, so that a volume
/// which was just being destroyed raises no error.
pub(super) fn tell(before: &Missing, now: &Missing) {
    for (volume, reason) in now.iter().filter(|(volume, _)| !before.contains_key(*volume)) {
        error!(%volume, reason, "the volume is unavailable");
    }
    for volume in before.keys().filter(|volume| !now.contains_key(*volume)) {
        info!(%volume, "the volume is back");
    }
}
