//! Keeps the processes of teams away from a master's keys and log. The masters refuse the name of
//! their user, but only the host knows the ids that own their files.
//!
//! Every process of a team is refused the owner of the standard places and of `master` beside the
//! agent's work directory, and also their group if that has rights to the directory. The uid and
//! gid of `holdfast` are refused for processes without an image, or with host paths or URIs. On a
//! master's host, an image whose user has that uid by chance therefore needs another `user`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use edge::auth::Principals;
use edge::auth::user::MASTER_USER;
use resources::types::role::Role;
use rustix::process::geteuid;

use super::user::User;

/// The places of a master's keys and log in the packages and in the output of `holdfast init`.
const STANDARD: [&str; 2] = ["/etc/holdfast/master", "/var/lib/holdfast/master"];

/// Returns the directories that a role's processes must have no rights to. Only a team has any.
pub(crate) fn directories(principals: &Principals, role: &Role, work_dir: &Path) -> Vec<PathBuf> {
    if !principals.is_team_role(role) {
        return Vec::new();
    }
    // This is the layout of `init --in-place`. Without root, it runs everything as one user.
    let beside = geteuid().is_root().then(|| work_dir.with_file_name("master"));
    STANDARD.into_iter().map(PathBuf::from).chain(beside).collect()
}

/// Refuses a user who owns one of the `directories`, or has a group with rights to it.
///
/// A process that `sees_host` must not have the ids of the masters' user either, even if this host
/// has no master, because it may mount their backups. An image's user often has the same uid by
/// chance, so that is no reason to refuse it on every host.
pub(crate) fn check(user: &User, directories: &[PathBuf], sees_host: bool) -> Result<(), String> {
    let owner = user.owner();
    // No team can ask for root, so this is an administrator's process.
    if directories.is_empty() || owner.uid == 0 {
        return Ok(());
    }
    let more = if let User::Other { groups, .. } = user { groups.as_slice() } else { &[] };
    let refuse = |uid: Option<u32>, gid: Option<u32>, holder: &str| {
        let gid = gid.filter(|it| *it != 0 && (*it == owner.gid || more.contains(it)));
        let id = match gid {
            _ if uid == Some(owner.uid) => format!("uid {}", owner.uid),
            Some(gid) => format!("gid {gid}"),
            None => return Ok(()),
        };
        Err(format!(
            "the {id} is that of {holder}, so a team could read a master's keys; name another user"
        ))
    };
    for directory in directories {
        let Ok(found) = fs::metadata(directory) else { continue };
        let group = (found.mode() & 0o070 != 0).then_some(found.gid());
        refuse(Some(found.uid()), group, &directory.display().to_string())?;
    }
    if !sees_host {
        return Ok(());
    }
    let uid = uzers::get_user_by_name(MASTER_USER).map(|it| it.uid());
    let gid = uzers::get_group_by_name(MASTER_USER).map(|it| it.gid());
    refuse(uid, gid, &format!("{MASTER_USER:?}"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, chown};

    use super::*;

    #[test]
    #[ignore = "system: needs root"]
    fn no_id_with_rights_to_the_directory_passes() {
        test_support::require::root();
        let folder = tempfile::tempdir().unwrap();
        chown(&folder, Some(41_000), Some(41_001)).unwrap();
        let directories = [folder.path().join("missing"), folder.path().to_owned()];
        for (mode, uid, gid, groups, expected) in [
            (0o700, 41_000, 7, vec![], "the uid 41000"),
            (0o750, 7, 41_001, vec![], "the gid 41001"),
            (0o710, 7, 7, vec![8, 41_001], "the gid 41001"),
            (0o700, 7, 41_001, vec![], ""),
            (0o750, 7, 7, vec![8], ""),
            (0o750, 0, 41_001, vec![], ""),
        ] {
            fs::set_permissions(&folder, fs::Permissions::from_mode(mode)).unwrap();
            let user = User::Other { uid, gid, groups };
            let refusal = check(&user, &directories, false).err().unwrap_or_default();
            assert_eq!(refusal.split(" is ").next(), Some(expected), "{user:?} at {mode:o}");
            assert_eq!(check(&user, &[], true), Ok(()), "the role has no team");
        }
    }
}
