//! Periodically measures the agent's disks and checks its certificate, for the leader. It has a
//! thread of its own because a failing disk can block the measurement.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent_protocol::message::AgentInfo;
use agent_protocol::usage::{DiskCondition, HostCondition};
use rustix::fs::StatVfsMountFlags;
use tls::Tls;
use tokio::sync::mpsc;

use super::handle::Input;
use crate::storage::volumes::root_of;

/// Time between measurements.
const INTERVAL: Duration = Duration::from_secs(2);
/// The precision of the free space. Each change sends a report with all volumes, so small ones must
/// not show.
const FREE_BYTES_BITS: u32 = 6;

/// Starts the thread, which reports each change and exits after the event loop.
pub(super) fn start(
    work_dir: &Path,
    info: &AgentInfo,
    tls: Option<Tls>,
    inputs: mpsc::Sender<Input>,
) -> std::io::Result<()> {
    let roots = info.resources.iter().filter_map(|it| Some(root_of(work_dir, it)?.1));
    let roots: BTreeSet<PathBuf> = roots.filter(|root| root != work_dir).collect();
    let paths: Vec<PathBuf> = [work_dir.to_owned()].into_iter().chain(roots).collect();
    let host = match info.host.trim_matches(['[', ']']) {
        "" | "0.0.0.0" | "::" => info.hostname.clone(),
        host => host.to_owned(),
    };
    let tls = tls.filter(|tls| tls.expires_at().is_some());
    let measure = move || HostCondition {
        disks: paths.iter().map(|it| condition(it)).collect(),
        certificate_expires_at: tls.as_ref().and_then(Tls::expires_at),
        uncertified_host: tls.as_ref().filter(|it| !it.names_host(&host)).map(|_| host.clone()),
    };
    let run = move || {
        let mut last = HostCondition::default();
        while !inputs.is_closed() {
            let found = measure();
            if found != last && inputs.blocking_send(Input::HostChanged(found.clone())).is_ok() {
                last = found;
            }
            std::thread::sleep(INTERVAL);
        }
    };
    super::spawn("agent-host", run).map(drop)
}

fn condition(directory: &Path) -> DiskCondition {
    let path = directory.display().to_string();
    let Ok(disk) = rustix::fs::statvfs(directory) else {
        return DiskCondition { path, ..DiskCondition::default() };
    };
    let blocks = percent(disk.f_blocks, disk.f_bfree, disk.f_bavail);
    let free_bytes = rounded_down(disk.f_bavail.saturating_mul(disk.f_frsize));
    DiskCondition {
        path,
        used_percent: Some(blocks.max(percent(disk.f_files, disk.f_ffree, disk.f_favail))),
        free_bytes: (disk.f_blocks > 0).then_some(free_bytes),
        is_read_only: disk.f_flag.contains(StatVfsMountFlags::RDONLY),
    }
}

const fn rounded_down(bytes: u64) -> u64 {
    let dropped = (u64::BITS - bytes.leading_zeros()).saturating_sub(FREE_BYTES_BITS);
    bytes >> dropped << dropped
}

/// As in `df`, the space that only root may use does not count. A total of zero means no limit.
fn percent(total: u64, free: u64, available: u64) -> u64 {
    let used = total.saturating_sub(free);
    used.saturating_mul(100).checked_div(used.saturating_add(available)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_when_only_root_can_write() {
        assert_eq!([percent(100, 5, 0), percent(200, 150, 150), percent(0, 0, 0)], [100, 25, 0]);
    }

    #[test]
    fn small_changes_of_the_free_space_are_not_reported() {
        let bytes = [0, 63, 1 << 30, (1 << 30) + (31 << 20), u64::MAX];
        assert_eq!(bytes.map(rounded_down), [0, 63, 1 << 30, 1 << 30, 63 << 58]);
    }
}
