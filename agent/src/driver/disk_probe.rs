//! Writes to each disk of the agent from time to time, so that the watchdog notices one that hangs.
//! Each disk has its own thread, which such a disk blocks.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agent_protocol::heartbeat::Disk;
use agent_protocol::message::AgentInfo;
use rustix::fs::{Mode, OFlags};
use tokio::sync::mpsc;

use super::handle::Input;
use crate::watchdog::{Subject, Watchdog};

/// Time between writes.
const INTERVAL: Duration = Duration::from_secs(3);

/// Starts the threads, which exit after the event loop.
pub(super) fn start(
    work_dir: &Path,
    info: &AgentInfo,
    watchdog: &Arc<Watchdog>,
    inputs: &mpsc::Sender<Input>,
) -> io::Result<()> {
    let roots = info.resources.iter().filter_map(|it| it.disk_source()?.root.clone());
    for root in roots.map(Some).chain([None]).collect::<BTreeSet<_>>() {
        let path = root.as_ref().map_or_else(|| work_dir.to_owned(), |root| work_dir.join(root));
        let disk = Disk { root, path: path.display().to_string() };
        let (watchdog, inputs) = (Arc::clone(watchdog), inputs.clone());
        super::spawn("agent-disk", move || {
            while !inputs.is_closed() {
                let watch = watchdog.watch(Subject::Disk(disk.clone()));
                // An error is an answer too. Full and missing disks have checks of their own.
                let _answer = write(&path);
                drop(watch);
                std::thread::sleep(INTERVAL);
            }
        })?;
    }
    Ok(())
}

/// Writes and syncs a file without a name, because the root of a MOUNT disk is also its volume.
fn write(directory: &Path) -> io::Result<()> {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(directory, flags, Mode::WUSR)?);
    file.write_all(&[0])?;
    file.sync_data()
}
