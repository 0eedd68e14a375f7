//! Resolves a task's user in its image or through NSS, and runs code with its credentials.
//!
//! A name comes from the image's `/etc/passwd`, or else from the host, and an unknown or empty name
//! fails the task. A uid without an entry gets the group 0 in an image, as in Docker, and
//! `NO_GROUP` on the host. In an image any group may be named. On the host it must be one of the
//! user's groups, or an unassigned gid equal to the uid. The masters treat the uid 0 as `root`, so
//! the agent refuses other names for that uid.

use std::io;
use std::path::Path;
use std::thread;

use edge::auth::user::{Id, UserSpec};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use serde::{Deserialize, Serialize};

use super::owner::Owner;
use super::paths::read_in_root;

/// The group of a uid that the host does not know.
const NO_GROUP: u32 = 65_534;

/// The credentials that a process runs with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum User {
    /// Those of the agent: the task asks for root, or the agent is not root and cannot switch.
    Agent,
    /// Those of an unprivileged user, or of root with the groups of an image.
    Other { uid: u32, gid: u32, groups: Vec<u32> },
}

impl User {
    /// Resolves `user[:group]`, in the root file system of an image if there is one. The error is
    /// for the framework.
    pub(crate) fn resolve(name: Option<&str>, image: Option<&Path>) -> Result<Self, String> {
        if !geteuid().is_root() {
            return Ok(Self::Agent);
        }
        let name = name.ok_or("the user is empty; set 'FrameworkInfo.user' or 'command.user'")?;
        let resolve = || {
            let spec = UserSpec::parse(name)?;
            let (uid, gid, groups) =
                image.map_or_else(|| on_host(spec), |it| in_image(spec, it))?;
            // The masters see only the name, so they have not applied their rules on root.
            if uid == 0 && !spec.is_root() {
                return Err("has the uid 0; name the user 'root' instead".to_owned());
            }
            Ok((uid, gid, groups))
        };
        let (uid, gid, groups) = resolve().map_err(|reason| format!("user {name:?} {reason}"))?;
        Self::with_ids(uid, gid, groups)
    }

    /// Returns the user with these ids. The error is for the framework.
    pub(crate) fn with_ids(uid: u32, gid: u32, groups: Vec<u32>) -> Result<Self, String> {
        // To the kernel this id means "unchanged", which would be root.
        if [uid, gid].iter().chain(&groups).any(|id| *id == u32::MAX) {
            return Err(format!("the user has the invalid id {}", u32::MAX));
        }
        let is_root = [uid, gid].iter().chain(&groups).all(|id| *id == 0);
        Ok(if is_root { Self::Agent } else { Self::Other { uid, gid, groups } })
    }

    /// Refuses the uid of another team's user. The masters compare only names, but a host or an
    /// image can give one uid several.
    pub(crate) fn check_not_among(&self, foreign: &[String]) -> Result<(), String> {
        let Self::Other { uid, .. } = self else { return Ok(()) };
        let uid_of = |name: &str| uzers::get_user_by_name(name).map(|it| it.uid());
        // Root belongs to no team, even if a record names an alias of it.
        match foreign.iter().find(|name| *uid != 0 && uid_of(name) == Some(*uid)) {
            Some(name) => Err(format!("the uid {uid} is that of {name:?}, a user of another team")),
            None => Ok(()),
        }
    }

    /// Adds supplementary groups.
    pub(crate) fn add_groups(&mut self, more: impl Iterator<Item = u32>) {
        if let Self::Other { groups, .. } = self {
            groups.extend(more);
        }
    }

    /// The owner of this user's files.
    pub(crate) fn owner(&self) -> Owner {
        match self {
            Self::Agent => Owner::agent(),
            Self::Other { uid, gid, .. } => Owner { uid: *uid, gid: *gid },
        }
    }

    /// Runs `work` as this user; processes that it spawns are this user's too.
    ///
    /// Linux keeps credentials per thread, so a short-lived thread drops its privileges for good.
    /// `Command::uid` would lose the supplementary groups, and `pre_exec` needs `unsafe`.
    pub(crate) fn run_as<T: Send>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        if *self == Self::Agent {
            return work();
        }
        thread::scope(|scope| {
            let worker = thread::Builder::new().spawn_scoped(scope, || {
                self.switch()?;
                work()
            })?;
            worker.join().unwrap_or_else(|_| Err(io::Error::other("a thread panicked")))
        })
    }

    /// Gives the calling thread this user's credentials, for good.
    pub(crate) fn switch(&self) -> io::Result<()> {
        let Self::Other { uid, gid, groups } = self else { return Ok(()) };
        let (uid, gid) = (Uid::from_raw(*uid), Gid::from_raw(*gid));
        let groups: Vec<Gid> = groups.iter().copied().map(Gid::from_raw).collect();
        set_thread_groups(&groups)?;
        set_thread_res_gid(gid, gid, gid)?;
        Ok(set_thread_res_uid(uid, uid, uid)?)
    }
}

/// A uid, its group and its supplementary groups.
type Ids = (u32, u32, Vec<u32>);

fn on_host(spec: UserSpec<'_>) -> Result<Ids, String> {
    let ids = |user: uzers::User| {
        let (uid, gid) = (user.uid(), user.primary_group_id());
        if uid == 0 {
            return Ok((0, 0, Vec::new()));
        }
        let groups = uzers::get_user_groups(user.name(), gid).ok_or("has more than 1024 groups")?;
        Ok::<Ids, &str>((uid, gid, groups.iter().map(uzers::Group::gid).collect()))
    };
    let unknown = "is unknown on this agent; create it there or name another";
    let (uid, own, groups) = match spec.user {
        Id::Name(name) => ids(uzers::get_user_by_name(name).ok_or(unknown)?)?,
        Id::Number(uid) => {
            uzers::get_user_by_uid(uid).map_or(Ok((uid, NO_GROUP, Vec::new())), ids)?
        }
    };
    let gid = match spec.group {
        None => own,
        Some(Id::Number(gid)) => gid,
        Some(Id::Name(name)) => uzers::get_group_by_name(name).ok_or("has an unknown group")?.gid(),
    };
    // No ACL covers groups, and one such as `disk` is as good as root.
    let is_private = gid == uid && uzers::get_group_by_gid(gid).is_none();
    if uid != 0 && gid != own && !groups.contains(&gid) && !is_private {
        return Err("is not a member of that group on this agent".to_owned());
    }
    Ok((uid, gid, groups))
}

/// Resolves a user as Docker does. A name that the image lacks is looked up on the host.
fn in_image(spec: UserSpec<'_>, root: &Path) -> Result<Ids, String> {
    let read = |path: &str| match read_in_root(root, Path::new(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        text => text.map_err(|error| format!("cannot be looked up in the image's {path}: {error}")),
    };
    let (users, groups) = (read("/etc/passwd")?, read("/etc/group")?);
    let find =
        |table, id| rows(table).find(|row| [Id::Name(row.0), Id::Number(row.1)].contains(&id));
    let (uid, gid, more) = match (find(&users, spec.user), spec.user) {
        (Some((name, uid, gid)), _) => {
            let own = rows(&groups).filter(|(.., members)| members.split(',').any(|it| it == name));
            let gid = gid.parse().map_err(|_| "has an invalid group in the image")?;
            (uid, gid, own.map(|(_, gid, _)| gid).collect())
        }
        (None, Id::Number(uid)) => (uid, 0, Vec::new()),
        (None, Id::Name(_)) => on_host(UserSpec { group: None, ..spec })
            .map_err(|reason| format!("is not in the image, and {reason}"))?,
    };
    let gid = match spec.group {
        None => return Ok((uid, gid, more)),
        Some(Id::Number(gid)) => gid,
        Some(name) => find(&groups, name).ok_or("has a group that is not in the image")?.1,
    };
    Ok((uid, gid, Vec::new()))
}

/// Returns the name, the id and the next field of each line of `/etc/passwd` or `/etc/group`.
fn rows(table: &str) -> impl Iterator<Item = (&str, u32, &str)> {
    table.lines().filter_map(|line| {
        let mut fields = line.trim().split(':');
        Some((fields.next()?, fields.nth(1)?.parse().ok()?, fields.next().unwrap_or_default()))
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    #[ignore = "system: needs root"]
    fn users_are_resolved_in_the_image_and_never_become_root() {
        test_support::require::root();
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        fs::create_dir(root.join("etc")).unwrap();
        fs::write(root.join("etc/passwd"), "admin:x:0:0\ndaemon:x:70:71\n").unwrap();
        fs::write(root.join("etc/group"), "extra:x:72:ann,daemon\n").unwrap();
        for (name, image, uid, gid, groups) in [
            ("daemon", Some(root), 70, 71, vec![72]),
            ("70:extra", Some(root), 70, 72, vec![]),
            ("0:9", Some(root), 0, 9, vec![]),
            ("41234", Some(root), 41_234, 0, vec![]),
            ("41234", None, 41_234, NO_GROUP, vec![]),
        ] {
            assert_eq!(User::resolve(Some(name), image), Ok(User::Other { uid, gid, groups }));
        }
        for (name, image, text) in [
            ("admin", Some(root), "uid 0"),
            ("70:none", Some(root), "not in the image"),
            ("nobody:0", None, "not a member"),
        ] {
            assert!(User::resolve(Some(name), image).unwrap_err().contains(text), "{name}");
        }
    }

    #[test]
    fn no_name_gives_the_uid_of_another_team() {
        let nobody = uzers::get_user_by_name("nobody").unwrap().uid();
        let foreign = ["no-such-user", "nobody", "root"].map(String::from);
        for (uid, owner) in [(nobody, Some("nobody")), (71, None), (0, None)] {
            let refusal =
                User::Other { uid, gid: 1, groups: vec![] }.check_not_among(&foreign).err();
            assert_eq!(refusal.as_ref().and_then(|it| it.split('"').nth(1)), owner, "{uid}");
        }
    }
}
