//! Prepares a process: pulls its image, resolves its user and fetches its files. A download can
//! take any time, so it runs on a thread while the supervisor goes on taking orders.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread::{self, JoinHandle};

use super::Input;
use crate::exec::fetch::{Cancel, fetch};
use crate::exec::image::{self, Image};
use crate::exec::isolation::mounts::MountPlan;
use crate::exec::logs;
use crate::exec::protocol::{Companion, ProcessPlan};
use crate::exec::system::master_files;
use crate::exec::system::owner::{Owner, PRIVATE, set_access};
use crate::exec::system::user::User;
use crate::exec::volumes::access::group_of;

/// The index of a task, or `None` for the custom executor.
pub(super) type Slot = Option<usize>;

/// The user and image of a process that is ready to start.
#[derive(Clone)]
pub(super) struct Prepared {
    pub(super) user: User,
    /// The owner of the sandbox. For an init step or a sidecar it is the task's user.
    pub(super) owner: User,
    pub(super) image: Option<Arc<Image>>,
    /// The same for each of the task's init steps and sidecars.
    pub(super) companions: Vec<Self>,
}

/// The preparations whose threads have not reported yet.
#[derive(Default)]
pub(super) struct Preparations(BTreeMap<Slot, (Cancel, JoinHandle<()>)>);

impl Preparations {
    /// Returns the result, or `None` if it will arrive as an input.
    pub(super) fn start(
        &mut self,
        slot: Slot,
        plan: ProcessPlan,
        companions: Vec<Companion>,
        inputs: &Sender<Input>,
    ) -> Option<Result<Prepared, String>> {
        let cancel = Cancel::default();
        if plan.files.is_empty() && plan.container.is_none() && companions.is_empty() {
            return Some(prepare(&plan, &[], &cancel));
        }
        let (inputs, own) = (inputs.clone(), cancel.clone());
        let spawned = thread::Builder::new().spawn(move || {
            // An error means that the supervisor is exiting.
            let _ended =
                inputs.send(Input::Prepared(slot, Box::new(prepare(&plan, &companions, &own))));
        });
        match spawned {
            Ok(thread) => {
                self.0.insert(slot, (cancel, thread));
                None
            }
            Err(error) => Some(Err(format!("cannot start a thread: {error}"))),
        }
    }

    pub(super) fn forget(&mut self, slot: Slot) {
        self.0.remove(&slot);
    }

    pub(super) fn cancel(&self, slot: Slot) {
        if let Some((cancel, _)) = self.0.get(&slot) {
            cancel.cancel();
        }
    }

    /// Cancels all preparations and waits until they have removed their temporary files.
    pub(super) fn finish(&mut self) {
        self.0.values().for_each(|(cancel, _)| cancel.cancel());
        for (_, thread) in std::mem::take(&mut self.0).into_values() {
            let _joined = thread.join();
        }
    }

    /// Calls `work` with `pids` and the child processes of the preparations, which meanwhile
    /// neither start nor reap any.
    pub(super) fn with_helpers(&self, mut pids: Vec<u32>, work: impl FnOnce(&[u32])) {
        let guards: Vec<_> = self.0.values().map(|(cancel, _)| cancel.helper()).collect();
        pids.extend(guards.iter().filter_map(|guard| **guard));
        work(&pids);
    }
}

/// Pulls the image of a process and resolves its user.
fn resolve(plan: &ProcessPlan, cancel: &Cancel) -> Result<Prepared, String> {
    let image = plan.container.as_ref().map(|it| image::acquire(&it.image, cancel)).transpose()?;
    let mut user = User::resolve(plan.user.as_deref(), image.as_ref().map(|it| &*it.rootfs))?;
    // An image can lower the privileges of a task, but never raise them.
    if let Some(own) = image.as_ref().and_then(|image| image.defaults.user.as_ref())
        && user.owner().uid == 0
        && plan.container.as_ref().is_some_and(|container| container.takes_image_user)
    {
        user = User::with_ids(own.uid, own.gid, own.groups.clone())?;
    }
    user.check_not_among(&plan.foreign_users)?;
    // Files are fetched on the host, with the rights of the user.
    let sees_host = image.is_none()
        || !plan.files.is_empty()
        || plan.volumes.iter().any(|it| it.is_host_path)
        || plan.mounts.iter().any(MountPlan::is_host);
    master_files::check(&user, &plan.master_dirs, sees_host)?;
    user.add_groups(plan.volumes.iter().filter_map(|volume| volume.group));
    Ok(Prepared { owner: user.clone(), user, image: image.map(Arc::new), companions: Vec::new() })
}

/// Fills the new directory of a process. The error is for the framework.
fn prepare(
    plan: &ProcessPlan,
    companions: &[Companion],
    cancel: &Cancel,
) -> Result<Prepared, String> {
    let mut prepared = resolve(plan, cancel)?;
    let (directory, user) = (&plan.directory, prepared.user.clone());
    let (mut owner, mut mode) = (user.owner(), PRIVATE);
    for Companion { name, process } in companions {
        let mut own = resolve(process, cancel).map_err(|reason| format!("'{name}': {reason}"))?;
        // Another user reaches the sandbox through a group that only this instance has.
        if ![0, owner.uid].contains(&own.user.owner().uid) {
            (owner, mode) = (Owner { gid: group_of(directory), ..owner }, 0o770);
            own.user.add_groups([owner.gid].into_iter());
        }
        prepared.companions.push(Prepared { owner: user.clone(), ..own });
    }
    let restrict = || {
        set_access(directory, owner, mode).map_err(|error: io::Error| {
            format!("cannot change the owner of {}: {error}", directory.display())
        })
    };
    restrict()?;
    for name in ["stdout", "stderr"] {
        logs::open(directory, name, &user).map_err(|error| error.to_string())?;
    }
    let fetched = plan.files.iter().try_for_each(|file| fetch(file, directory, &user, cancel));
    // An archive's entry for "." changes the mode of the directory.
    restrict()?;
    fetched?;
    Ok(prepared)
}
