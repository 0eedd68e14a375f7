//! Reads files that a file server closes to root. With `root_squash`, NFS treats root as `nobody`,
//! but trusts every other user id, also one that this host does not have.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::thread;

use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

/// Runs `access` on a path. If root is denied, runs it again as the owner of the path, or of the
/// directory that hides it. A file that it opens stays readable afterwards.
///
/// # Errors
/// The error of `access`.
pub fn as_owner<T: Send>(
    path: &Path,
    access: impl Fn(&Path) -> io::Result<T> + Sync,
) -> io::Result<T> {
    let denied = match access(path) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied && geteuid().is_root() => error,
        result => return result,
    };
    let owner = std::path::absolute(path)?.ancestors().find_map(|it| it.metadata().ok());
    let Some(owner) = owner.filter(|it| ![it.uid(), it.gid()].contains(&u32::MAX)) else {
        return Err(denied);
    };
    let (uid, gid) = (Uid::from_raw(owner.uid()), Gid::from_raw(owner.gid()));
    // Linux keeps credentials per thread, so the rest of the process stays root.
    let switch = || {
        set_thread_groups(&[])?;
        set_thread_res_gid(gid, gid, gid)?;
        set_thread_res_uid(uid, uid, uid)
    };
    thread::scope(|scope| {
        let work = || switch().map_or(Err(denied), |()| access(path));
        let worker = thread::Builder::new().spawn_scoped(scope, work)?;
        worker.join().unwrap_or_else(|_| Err(io::Error::other("a thread panicked")))
    })
}
