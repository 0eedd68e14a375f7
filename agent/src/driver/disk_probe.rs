//! Writes to each disk of the agent from time to time. The watchdog notices a write that hangs, and
//! the core learns of writes that keep failing. Each disk has its own thread, which it may block.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc as thread_channel};
use std::time::Duration;

use agent_protocol::heartbeat::Disk;
use agent_protocol::message::AgentInfo;
use tokio::sync::mpsc;
use tracing::{error, info};

use super::handle::Input;
use crate::core::event::Event;
use crate::storage::health;
use crate::storage::volumes::Volumes;
use crate::storage::volumes::directory::{is_unmounted, open_root};
use crate::storage::volumes::presence::is_released;
use crate::watchdog::{Subject, Watchdog};

/// Time between writes.
const INTERVAL: Duration = Duration::from_secs(3);
/// A disk changes its state only if this many further writes have the same result.
const CONFIRMATIONS: usize = 2;
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(1);
/// How long the start waits for the first writes, one of which may hang.
const START_TIMEOUT: Duration = Duration::from_millis(500);

/// Starts the threads, which exit after the event loop. Their first results precede the first
/// registration, so that a restart of the agent does not put a failed disk back in service.
pub(super) fn start(
    work_dir: &Path,
    info: &AgentInfo,
    volumes: &Volumes,
    watchdog: &Arc<Watchdog>,
    inputs: &mpsc::Sender<Input>,
) -> io::Result<()> {
    let (pending, all_done) = thread_channel::channel::<()>();
    let roots = info.resources.iter().filter_map(|it| it.disk_source()?.root.clone());
    for root in roots.map(Some).chain([None]).collect::<BTreeSet<_>>() {
        let path = root.as_ref().map_or_else(|| work_dir.to_owned(), |root| work_dir.join(root));
        let disk = Disk { root, path: path.display().to_string() };
        let (watchdog, inputs, pending) = (Arc::clone(watchdog), inputs.clone(), pending.clone());
        let mut probe =
            Probe { disk, path, volumes: volumes.clone(), watchdog, inputs, failure: None };
        super::spawn("agent-disk", move || {
            probe.update(0);
            drop(pending);
            while !probe.inputs.is_closed() {
                std::thread::sleep(INTERVAL);
                probe.update(CONFIRMATIONS);
            }
        })?;
    }
    drop(pending);
    let _disconnected = all_done.recv_timeout(START_TIMEOUT);
    Ok(())
}

struct Probe {
    disk: Disk,
    path: PathBuf,
    volumes: Volumes,
    watchdog: Arc<Watchdog>,
    inputs: mpsc::Sender<Input>,
    failure: Option<Failure>,
}

#[derive(Clone)]
struct Failure {
    error: String,
    is_mount_point: bool,
}

impl Probe {
    fn update(&mut self, confirmations: usize) {
        let found = self.test();
        let is_unchanged = found.is_some() == self.failure.is_some();
        let is_confirmed = |_| {
            std::thread::sleep(CONFIRMATION_INTERVAL);
            self.test().is_some() == found.is_some()
        };
        if is_unchanged || !(0..confirmations).all(is_confirmed) {
            return;
        }
        let (path, error) = (&self.disk.path, found.as_ref().map(|it| it.error.clone()));
        match &error {
            Some(error) => error!(path, error, "a disk has failed; its volumes are unavailable"),
            None => info!(path, "a failed disk works again"),
        }
        self.failure = found;
        let event = Event::DiskChanged(self.disk.clone(), error);
        // An error means that the loop has ended.
        drop(self.inputs.blocking_send(Input::Event(event)));
    }

    fn test(&mut self) -> Option<Failure> {
        let _watch = self.watchdog.watch(Subject::Disk(self.disk.clone()));
        let failure = match self.disk.root {
            Some(_) => health::volume_disk_failure(&self.path),
            None => health::failure(&self.path),
        };
        if let Some(error) = failure {
            // A failed file system may not answer at all, but the one around it does.
            let is_mount_point = open_root(&self.path).map_or_else(
                |_| self.path.parent().is_some_and(|it| open_root(it).is_ok()),
                |it| !is_unmounted(&it),
            );
            return Some(Failure { error: error.to_string(), is_mount_point });
        }
        let is_released = is_released(&self.path);
        if let Err(error) = self.volumes.check_disk(&self.path) {
            return Some(Failure { error, is_mount_point: false });
        }
        self.failure.iter_mut().for_each(|it| it.is_mount_point &= !is_released);
        // While a disk is unmounted for its repair, the write goes to another one or nowhere.
        self.failure.clone().filter(|failure| {
            !open_root(&self.path).is_ok_and(|it| !(failure.is_mount_point && is_unmounted(&it)))
        })
    }
}
