//! A volume as an XFS project: all files below its directory inherit a project id, whose blocks and
//! inodes the kernel limits.
//!
//! `xfs_quota` exits with 0 after many errors, so each change is read back through `statvfs`, which
//! shows a project's limit as the size of its directory's file system.
//!
//! Renames and hard links into a project from outside fail with EXDEV.

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use super::tools::run_in;
use super::{Space, failure};
use crate::mounts::{MOUNTINFO, mount_points};

/// XFS does not charge inodes to the block limit, so a volume gets one per this many bytes.
const BYTES_PER_INODE: u64 = 4_096;
const INODES_MIN: u64 = 1_024;
/// The kernel rounds a limit up to whole blocks, which have at most this size.
const BLOCK_BYTES_MAX: u64 = 65_536;

/// Checks that the disk at `root` enforces project quotas. `root` need not exist yet.
pub(crate) fn probe(root: &Path) -> Result<(), String> {
    if !rustix::process::geteuid().is_root() {
        return Err("setting quotas needs root; run the agent as root".to_owned());
    }
    let existing = root.ancestors().find(|path| path.exists()).unwrap_or(root);
    let mount_point = mount_point_of(existing)?;
    let arguments: [&dyn AsRef<std::ffi::OsStr>; 3] = [&"-xc", &"state -p", &mount_point];
    let state = run_in(existing, Stdio::null(), &[0, 1], "xfs_quota", &arguments)
        .map_err(|reason| format!("{reason}; it is part of xfsprogs"))?;
    if state.contains("Enforcement: ON") {
        return Ok(());
    }
    Err(format!(
        "{} is not on an XFS file system that enforces project quotas; mount one with the option \
         prjquota, or use --volume-enforcement=image",
        root.display()
    ))
}

/// Returns the usage of the project at `directory`, if it is limited to `size` bytes.
pub(crate) fn space(directory: &Path, size: u64) -> Option<Space> {
    let space = Space::at(directory, 1).ok()?;
    (space.capacity.abs_diff(size) < BLOCK_BYTES_MAX).then_some(space)
}

/// Returns the first id of `range` that has neither files nor a limit on this directory's disk.
pub(crate) fn unused_project(directory: &Path, range: RangeInclusive<u32>) -> Result<u32, String> {
    let used = listed_projects(&command(directory, "report -p -n -N -i")?);
    let (first, last) = (*range.start(), *range.end());
    range.into_iter().find(|project| !used.contains(project)).ok_or_else(|| {
        format!("all project ids from {first} to {last} are in use; extend --xfs-project-range")
    })
}

/// Extracts the ids from a report, whose lines start with `#ID`.
fn listed_projects(report: &str) -> BTreeSet<u32> {
    let id = |line: &str| line.split_whitespace().next()?.strip_prefix('#')?.parse().ok();
    report.lines().filter_map(id).collect()
}

/// Puts the directory with everything in it into `project`, and limits that to `size` bytes.
pub(crate) fn assign(directory: &Path, project: u32, size: u64) -> Result<(), String> {
    // The path is relative because the command cannot quote spaces.
    command(directory, &format!("project -s -p . {project}"))?;
    limit(directory, project, size)
}

/// Changes the limit of an assigned project, unless its data would not fit.
pub(crate) fn resize(directory: &Path, project: u32, from: u64, to: u64) -> Result<(), String> {
    match space(directory, from) {
        Some(space) => {
            if to < from {
                space.check_fits(to)?;
            }
            limit(directory, project, to)
        }
        // An interrupted attempt has set the limit, or the directory has lost its project.
        None => assign(directory, project, to),
    }
}

/// Removes a project's limits. Its id is free again once its files are deleted.
pub(crate) fn release(directory: &Path, project: u32) -> Result<(), String> {
    command(directory, &format!("limit -p bhard=0 ihard=0 {project}")).map(drop)
}

fn limit(directory: &Path, project: u32, size: u64) -> Result<(), String> {
    // A limit of zero would mean none.
    let (kibibytes, inodes) = ((size / 1_024).max(1), (size / BYTES_PER_INODE).max(INODES_MIN));
    command(directory, &format!("limit -p bhard={kibibytes}k ihard={inodes} {project}"))?;
    // Limits are journaled, but only a sync of the file system forces the journal to disk.
    let opened = File::open(directory).map_err(failure("open", directory))?;
    rustix::fs::syncfs(opened).map_err(failure("sync", directory))?;
    let capacity = Space::at(directory, 0)?.capacity;
    // A limit above the size of the disk does not show.
    let disk = Space::at(&mount_point_of(directory)?, 0)?.capacity;
    if capacity.abs_diff(size.min(disk)) < BLOCK_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "the quota of project {project} has no effect on {}; mount its disk with the option \
         prjquota",
        directory.display()
    ))
}

fn command(directory: &Path, command: &str) -> Result<String, String> {
    let mount_point = mount_point_of(directory)?;
    run_in(directory, Stdio::null(), &[0], "xfs_quota", &[&"-xc", &command, &mount_point])
}

fn mount_point_of(path: &Path) -> Result<PathBuf, String> {
    let path = path.canonicalize().map_err(failure("resolve", path))?;
    let points = mount_points().map_err(failure("read", Path::new(MOUNTINFO)))?;
    let found = path.ancestors().find(|ancestor| points.contains(*ancestor));
    Ok(found.unwrap_or(Path::new("/")).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_lists_project_ids() {
        let report = "#0   3  0  0  00 [--------]\n#5001   1  0  4096  00 [--------]\n\n";
        assert_eq!(listed_projects(report), BTreeSet::from([0, 5001]));
    }
}
