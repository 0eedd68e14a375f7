//! Checks that the disks in `--resources` are mounted and do not overlap, and creates the roots of
//! PATH disks.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};

use thiserror::Error;
use tracing::warn;

use resources::resource::{DiskSourceKind, Resource};

use crate::RunError;
use crate::storage::health;
use crate::storage::mounts::{MOUNTINFO, mount_points};
use crate::storage::volumes::{LEFTOVERS, TRASH, root_of};

/// The directories below a disk root that the agent manages.
const MANAGED_DIRECTORIES: [&str; 3] = ["volumes", TRASH, LEFTOVERS];

/// An overlap that prevents two disks from being used together.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Conflict {
    /// A MOUNT disk contains another root, which a DESTROY of its volume would delete.
    #[error(
        "MOUNT disk {} holds {what} {}, which a DESTROY of its volume would remove",
        mount.display(), other.display()
    )]
    InsideMount {
        /// Root of the MOUNT disk.
        mount: PathBuf,
        /// The kind of the contained path, for the message.
        what: &'static str,
        /// The contained path.
        other: PathBuf,
    },
    /// A disk root is inside another disk's volume directories.
    #[error(
        "disk {} lies inside the volumes of {}: it would come and go with them",
        root.display(), owner.display()
    )]
    InsideVolumes {
        /// Root of the disk.
        root: PathBuf,
        /// Root of the disk that owns those directories.
        owner: PathBuf,
    },
}

/// Checks the disks without changing anything. Returns the MOUNT roots from `known` that are not
/// mounted now; their volumes become unavailable. A new unmounted root is an error.
pub(crate) fn check(
    work_dir: &Path,
    declared: &[Resource],
    known: &[Resource],
) -> Result<BTreeSet<PathBuf>, RunError> {
    let roots = |kind: DiskSourceKind, resources: &[Resource]| -> Vec<PathBuf> {
        let all = resources.iter().filter_map(|resource| root_of(work_dir, resource));
        all.filter(|(found, _)| *found == kind).map(|(_, root)| root).collect()
    };
    let mounts = roots(DiskSourceKind::Mount, declared);
    find_conflict(work_dir, &roots(DiskSourceKind::Path, declared), &mounts)
        .map_or(Ok(()), |conflict| Err(RunError::Disks(conflict)))?;
    if mounts.is_empty() {
        return Ok(BTreeSet::new());
    }
    let known = roots(DiskSourceKind::Mount, known);
    let mounted = mount_points().map_err(|source| RunError::io(Path::new(MOUNTINFO), source))?;
    let mut unmounted = BTreeSet::new();
    for root in mounts {
        let is_mounted = fs::canonicalize(&root).is_ok_and(|real| mounted.contains(&real));
        if is_mounted {
            continue;
        }
        if !known.contains(&root) {
            return Err(RunError::NotMounted { root });
        }
        warn!(root = %root.display(), "MOUNT disk is not mounted: its volumes are unavailable");
        unmounted.insert(root);
    }
    Ok(unmounted)
}

/// Creates the roots of PATH disks, except on a failed disk: the agent still serves the others.
pub(crate) fn make_roots(work_dir: &Path, declared: &[Resource]) -> Result<(), RunError> {
    for resource in declared {
        if let Some((DiskSourceKind::Path, root)) = root_of(work_dir, resource)
            && let Err(source) = durable::create_dir_all(&root, 0o777)
            && health::failure(&root).is_none()
        {
            return Err(RunError::io(&root, source));
        }
    }
    Ok(())
}

fn find_conflict(work_dir: &Path, paths: &[PathBuf], mounts: &[PathBuf]) -> Option<Conflict> {
    let work_dir = resolve(work_dir);
    let paths: Vec<PathBuf> = paths.iter().map(|root| resolve(root)).collect();
    let mounts: Vec<PathBuf> = mounts.iter().map(|root| resolve(root)).collect();
    for (n, mount) in mounts.iter().enumerate() {
        if mounts[..n].contains(mount) {
            // Mesos allows this, although both disks' volumes then share one directory.
            warn!(root = %mount.display(), "a MOUNT disk is declared twice");
            continue;
        }
        let inside_mount = |what, other: &PathBuf| {
            let conflict =
                Conflict::InsideMount { mount: mount.clone(), what, other: other.clone() };
            other.starts_with(mount).then_some(conflict)
        };
        let others = mounts.iter().filter(|other| *other != mount);
        let conflict = inside_mount("the work directory", &work_dir)
            .or_else(|| paths.iter().find_map(|other| inside_mount("PATH disk", other)))
            .or_else(|| others.into_iter().find_map(|other| inside_mount("MOUNT disk", other)));
        if conflict.is_some() {
            return conflict;
        }
    }
    for root in paths.iter().chain(&mounts) {
        let mut owners = paths.iter().chain([&work_dir]);
        let owner = owners.find(|owner| is_inside_volumes(root, owner)).cloned();
        if let Some(owner) = owner.or_else(|| owner_by_name(root)) {
            return Some(Conflict::InsideVolumes { root: root.clone(), owner });
        }
    }
    None
}

fn is_inside_volumes(root: &Path, owner: &Path) -> bool {
    MANAGED_DIRECTORIES.iter().any(|managed| root.starts_with(owner.join(managed)))
}

/// Detects a root inside another agent's volumes by the `volumes/roles` path components.
fn owner_by_name(root: &Path) -> Option<PathBuf> {
    let components: Vec<Component<'_>> = root.components().collect();
    let is_volume = |window: &[Component<'_>]| {
        window[0].as_os_str() == "volumes" && window[1].as_os_str() == "roles"
    };
    let index = components.windows(4).position(is_volume)?;
    Some(components[..index].iter().collect())
}

/// Resolves symbolic links in the part of the path that exists.
fn resolve(path: &Path) -> PathBuf {
    let mut missing = Vec::new();
    let mut ancestor = path;
    loop {
        if let Ok(found) = fs::canonicalize(ancestor) {
            return missing.iter().rev().fold(found, |path, name| path.join(name));
        }
        match (ancestor.parent(), ancestor.file_name()) {
            (Some(parent), Some(name)) => {
                missing.push(name);
                ancestor = parent;
            }
            _ => return path.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_disks_are_detected() {
        let paths = |roots: &[&str]| -> Vec<PathBuf> { roots.iter().map(PathBuf::from).collect() };
        for (path_roots, mount_roots, expected) in [
            (&["/d1", "/d1", "/d1/sub"][..], &["/m1", "/m2"][..], None),
            (&["/w"], &[], None),
            (&[], &["/"], Some("MOUNT disk / holds the work directory /w, ")),
            (&["/m1/d"], &["/m1"], Some("MOUNT disk /m1 holds PATH disk /m1/d, ")),
            (&["/m1"], &["/m1"], Some("MOUNT disk /m1 holds PATH disk /m1, ")),
            (&[], &["/m1", "/m1/m2"], Some("MOUNT disk /m1 holds MOUNT disk /m1/m2, ")),
            (&[], &["/m1", "/m1"], None),
            (&["/w/volumes"], &[], Some("disk /w/volumes lies inside the volumes of /w")),
            (&["/w/volumes/roles/ads/v1/d"], &[], Some("inside the volumes of /w")),
            (&["/d1", "/d1/.trash/x"], &[], Some("inside the volumes of /d1")),
            (&["/other/volumes/roles/ads/v1"], &[], Some("inside the volumes of /other")),
            (&[], &["/other/volumes/roles/ads/v1"], Some("inside the volumes of /other")),
        ] {
            let found = find_conflict(Path::new("/w"), &paths(path_roots), &paths(mount_roots));
            let found = found.map(|conflict| conflict.to_string());
            let is_expected = match (&found, expected) {
                (None, None) => true,
                (Some(found), Some(expected)) => found.contains(expected),
                _ => false,
            };
            assert!(is_expected, "{path_roots:?} {mount_roots:?}: {found:?}");
        }
    }
}
