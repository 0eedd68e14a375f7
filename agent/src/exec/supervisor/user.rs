//! Resolves a task's user through NSS and runs code with that user's credentials.

use std::io;
use std::thread;

use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use serde::{Deserialize, Serialize};

use crate::exec::runner::volume::Owner;

/// The credentials that a process runs with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum User {
    /// Those of the agent: the task asks for root, or the agent is not root and cannot switch.
    Agent,
    /// Those of an unprivileged user.
    Other { uid: u32, gid: u32, groups: Vec<u32> },
}

impl User {
    /// Resolves a user name. The error is for the framework.
    pub(crate) fn resolve(name: Option<&str>) -> Result<Self, String> {
        if !geteuid().is_root() {
            return Ok(Self::Agent);
        }
        let name = name.ok_or("the user is empty; set 'FrameworkInfo.user' or 'command.user'")?;
        let found = uzers::get_user_by_name(name).ok_or_else(|| {
            format!("user {name:?} is unknown on this agent; create it there or name another")
        })?;
        let (uid, gid) = (found.uid(), found.primary_group_id());
        if uid == 0 {
            return Ok(Self::Agent);
        }
        // To the kernel this id means "unchanged", which would be root.
        if uid == u32::MAX || gid == u32::MAX {
            return Err(format!("user {name:?} has the invalid id {}", u32::MAX));
        }
        let groups = uzers::get_user_groups(name, gid)
            .ok_or_else(|| format!("cannot list the groups of user {name:?}: more than 1024"))?;
        Ok(Self::Other { uid, gid, groups: groups.iter().map(uzers::Group::gid).collect() })
    }

    /// Returns the user of an image. The error is for the framework.
    pub(super) fn with_ids(uid: u32, gid: u32, groups: Vec<u32>) -> Result<Self, String> {
        if [uid, gid].iter().chain(&groups).any(|id| *id == u32::MAX) {
            return Err(format!("the image's user has the invalid id {}", u32::MAX));
        }
        Ok(if uid == 0 { Self::Agent } else { Self::Other { uid, gid, groups } })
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
