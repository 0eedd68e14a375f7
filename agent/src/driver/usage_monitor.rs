//! Measures the usage of volumes on a thread: periodically, and soon after a volume has changed.

use std::path::PathBuf;
use std::sync::mpsc::{self as thread_channel, RecvTimeoutError};
use std::time::{Instant, SystemTime};

use resources::resource::Resource;
use tokio::sync::{mpsc, watch};
use tracing::warn;

use super::handle::Input;
use crate::core::Core;
use crate::core::event::{VolumeKey, Write};
use crate::core::tasks::event::TaskWrite;
use crate::exec::isolation::disk;
use crate::storage::usage::schedule::{Schedule, Trigger};
use crate::storage::usage::{self, INTERVAL, Usage, VolumeUsage, Walks};
use crate::storage::volumes::Volumes;

/// A handle to the thread, which exits when the handle is dropped.
pub(super) struct UsageMonitor {
    updates: thread_channel::Sender<Update>,
    pub(super) usage: watch::Receiver<Usage>,
}

enum Update {
    Volume(VolumeKey, Option<Resource>),
    Runs(Vec<PathBuf>),
}

impl UsageMonitor {
    /// Replaces the run directories whose supervisors may have walked a volume.
    pub(super) fn set_runs(&self, runs: Vec<PathBuf>) {
        drop(self.updates.send(Update::Runs(runs)));
    }

    /// Schedules the volumes that a write creates, resizes or destroys, or whose user it starts or
    /// ends.
    pub(super) fn observe(&self, write: &Write, core: &Core) {
        let changed = |key: VolumeKey| {
            let volume = core.total().find_volume(&key.role, &key.id).cloned();
            drop(self.updates.send(Update::Volume(key, volume)));
        };
        let used = |all: &[Resource]| all.iter().filter_map(VolumeKey::of).for_each(changed);
        match write {
            Write::Volume(key, _) => changed(key.clone()),
            Write::RemoveVolume(key) => drop(self.updates.send(Update::Volume(key.clone(), None))),
            Write::Entries { put, .. } => {
                put.iter().filter_map(|(entry, _)| VolumeKey::of(entry)).for_each(changed);
            }
            Write::Tasks(TaskWrite::Task(_, Some(row))) => used(&row.info.resources),
            Write::Tasks(TaskWrite::Status(name, status)) if status.state.is_terminal() => {
                if let Some(row) = core.task_row(name) {
                    used(&row.info.resources);
                }
            }
            Write::Tasks(TaskWrite::Executor(name, _)) => {
                if let Some(info) = core.executor_row(name).and_then(|row| row.info.as_ref()) {
                    used(&info.resources);
                }
            }
            _ => {}
        }
    }
}

pub(super) fn start(
    core: &Core,
    volumes: Volumes,
    inputs: mpsc::Sender<Input>,
) -> std::io::Result<UsageMonitor> {
    let (sender, updates) = thread_channel::channel();
    let (published, usage) = watch::channel(Usage::default());
    let mut schedule = Schedule::default();
    for (key, volume) in core.total().volumes().filter_map(|it| Some((VolumeKey::of(it)?, it))) {
        schedule.change(key, Some(volume.clone()), SystemTime::now());
    }
    super::spawn("agent-usage", move || {
        let mut runs = Vec::new();
        let mut interval_at = Instant::now() + INTERVAL;
        let mut next_at = interval_at.min(Instant::now() + schedule.delay());
        loop {
            match updates.recv_timeout(next_at.saturating_duration_since(Instant::now())) {
                Ok(Update::Runs(next)) => runs = next,
                Ok(Update::Volume(key, volume)) => {
                    schedule.change(key, volume, SystemTime::now());
                    next_at = next_at.min(Instant::now() + schedule.delay());
                }
                Err(RecvTimeoutError::Timeout) => {
                    let round =
                        if next_at < interval_at { Trigger::Change } else { Trigger::Interval };
                    let found = measure(&mut schedule, round, &volumes, &runs);
                    let before = published.send_replace(Usage::clone(&found));
                    if found != before {
                        log_excess(&before, &found);
                        drop(inputs.blocking_send(Input::UsageChanged));
                    }
                    if round == Trigger::Interval {
                        interval_at = Instant::now() + INTERVAL;
                    }
                    next_at = interval_at;
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    })?;
    Ok(UsageMonitor { updates: sender, usage })
}

fn measure(schedule: &mut Schedule, round: Trigger, volumes: &Volumes, runs: &[PathBuf]) -> Usage {
    let runs = runs.iter().filter(|_| round == Trigger::Interval);
    let walks: Walks = runs.filter_map(|run| disk::recent_walks(run)).flatten().collect();
    schedule.round(round, Instant::now(), |volume, changed_at| {
        usage::measure(volumes, volume, changed_at, &walks)
    })
}

fn log_excess(before: &Usage, after: &Usage) {
    for (key, used) in after.iter().filter(|(_, used)| used.is_over_limit()) {
        if !before.get(key).is_some_and(|used| used.is_over_limit()) {
            let VolumeUsage { bytes, limit_bytes, .. } = *used;
            warn!(volume = %key, bytes, limit_bytes, "a volume is over its size");
        }
    }
}
