//! Gives a task access to a persistent volume, and keeps other users out.
//!
//! `ownership.rs` handles a volume with one user. A shared volume belongs to a group of its own
//! with mode 2770, and each task that uses it gets that group as a supplementary group, like Mesos'
//! `--volume_gid_range`. The users of a task group share their directories in the same way.
//!
//! The tasks of a group mount their executor's volume through a PARENT sandbox path. The first
//! writer that is not root owns the volume. Further users get access through a group, which
//! replaces the directory's former group, and the files inside keep their permissions. A custom
//! executor's task fails if another user's task is using the same shared volume, or if its mount is
//! read-only without `filesystem/linux`.

use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::Path;

use ring::digest::{SHA256, digest};

use super::ownership::{self, Recipient};
use crate::exec::isolation::entry::Entry;
use crate::exec::isolation::mounts::VolumePlan;
use crate::exec::system::owner::{Owner, PRIVATE, set_access};

/// Group ids of shared volumes lie above those that SSSD and systemd allocate, and below 2^31.
const GROUPS: Range<u32> = 0x7800_0000..0x7c00_0000;
/// For user namespaces, which usually map 65,536 ids: a gap between the ranges of systemd.
const LOW_GROUPS: Range<u32> = 60_706..61_184;
/// Set-group-id, and all rights for the group.
const GROUP_ACCESS: u32 = 0o2070;

/// The group of a shared volume. It is derived from the path so that supervisors agree on it
/// without coordination.
pub(crate) fn group_of(volume: &Path) -> u32 {
    group_for_gid_map(&fs::read_to_string("/proc/self/gid_map").unwrap_or_default(), volume)
}

/// `gid_map` has one line for each range of usable ids: first id, its id outside, count.
fn group_for_gid_map(gid_map: &str, volume: &Path) -> u32 {
    let hash = digest(&SHA256, volume.as_os_str().as_bytes());
    let number = hash.as_ref().iter().take(4).fold(0, |sum, byte| sum << 8 | u32::from(*byte));
    let pick = |range: Range<u32>| range.start + number % (range.end - range.start);
    let high = pick(GROUPS);
    let is_mapped = |line: &str| {
        let numbers: Vec<u32> = line.split_whitespace().filter_map(|it| it.parse().ok()).collect();
        matches!(numbers[..], [first, _, count] if high >= first && high - first < count)
    };
    // A kernel without user namespaces has no map.
    if gid_map.is_empty() || gid_map.lines().any(is_mapped) { high } else { pick(LOW_GROUPS) }
}

/// Gives a process access to a volume. The error is for the framework.
pub(crate) fn grant_access(plan: &VolumePlan, recipient: Recipient<'_>) -> Result<(), String> {
    let (source, user) = (&plan.source, recipient.user);
    let found = fs::metadata(source).map_err(|error| failure(plan, "find it", &error))?;
    if recipient.mounting_run.is_none() && !plan.is_host_path {
        ownership::open_path(source).map_err(|error| failure(plan, "open its parent", &error))?;
    }
    let changed = match (plan.changes_owner, plan.group) {
        (false, None) => Ok(()),
        (true, None) => ownership::take(plan, recipient),
        (true, Some(gid)) => set_access(source, Owner { gid, ..user }, PRIVATE | GROUP_ACCESS),
        // Other tasks use it, and keep the access that they have.
        (false, Some(gid)) => {
            let mode = found.mode() & 0o7777 | GROUP_ACCESS;
            set_access(source, Owner { uid: found.uid(), gid }, mode)
        }
    };
    match changed {
        // On a read-only disk, the present owner and mode decide what the task may read.
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => Ok(()),
        // A task of the agent's own user has the agent's access already. An agent without root,
        // or on NFS, may be unable to change more.
        Err(error) if user.uid != Owner::agent().uid => {
            Err(failure(plan, "change its owner or mode", &error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Opens a directory to the group `gid`, unless `user` owns it or all users have that access.
pub(crate) fn share(directory: &Path, user: Owner, gid: u32, is_read_only: bool) -> io::Result<()> {
    let found = fs::metadata(directory)?;
    let (owner, mode) = ownership::access_of(&found);
    // PostgreSQL accepts a data directory that a group can read, but not one that it can write.
    let (needed, added) = if is_read_only { (0o5, 0o050) } else { (0o7, GROUP_ACCESS) };
    if !found.is_dir() || owner.uid == user.uid || mode & needed == needed {
        return Ok(());
    }
    set_access(directory, Owner { gid, ..owner }, mode | added)
}

/// Links a volume at its container path, unless something else is there.
pub(crate) fn link(plan: &VolumePlan) -> Result<(), String> {
    match symlink(&plan.source, &plan.target) {
        Ok(()) => Ok(()),
        Err(_) if fs::read_link(&plan.target).is_ok_and(|found| found == plan.source) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(format!(
            "volume {}: its container path '{}' exists in the sandbox already, as a fetched file \
             or another volume; rename one of them",
            plan.source.display(),
            plan.target.file_name().unwrap_or_default().display()
        )),
        Err(error) => Err(failure(plan, "link it", &error)),
    }
}

/// Places a volume for a task of a running custom executor, whose user owns the sandbox. With
/// an `entry` it is mounted, and otherwise linked.
pub(crate) fn attach_to_sandbox(
    run_dir: &Path,
    sandbox: &Path,
    plan: &VolumePlan,
    entry: Option<&Entry>,
) -> Result<(), String> {
    let owner = |path: &Path| {
        let found = fs::metadata(path).map_err(|error| failure(plan, "find its owner", &error))?;
        Ok::<_, String>(Owner { uid: found.uid(), gid: found.gid() })
    };
    let user = owner(sandbox)?;
    // A running process cannot be given the volume's group.
    let problem = if plan.is_read_only && entry.is_none() {
        "it cannot be made read-only"
    } else if !plan.changes_owner
        && ![Owner::agent().uid, owner(&plan.source)?.uid].contains(&user.uid)
    {
        "it cannot be shared with the task of another user that is using it"
    } else {
        grant_access(
            plan,
            Recipient { user, mounting_run: entry.map(|_| run_dir), template: None },
        )?;
        let Some(entry) = entry else { return link(plan) };
        return entry.attach(plan).map_err(|error| failure(plan, "mount it", &error));
    };
    let volume = plan.source.display();
    Err(format!("volume {volume}: for a custom executor's task {problem}; use a command task"))
}

fn failure(plan: &VolumePlan, action: &str, error: &io::Error) -> String {
    format!("volume {}: cannot {action}: {error}", plan.source.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_group_of_a_volume_is_mapped_in_the_user_namespace() {
        for (gid_map, range) in
            [("", GROUPS), ("  0  0 4294967295\n", GROUPS), ("  0 100000 65536\n", LOW_GROUPS)]
        {
            let [one, other] =
                ["/v/1", "/v/2"].map(|path| group_for_gid_map(gid_map, Path::new(path)));
            assert!(range.contains(&one) && range.contains(&other) && one != other, "{gid_map}");
        }
    }
}
