//! Which order made a volume, written on its directory as an extended attribute. The checkpoint
//! cannot know that it is an old copy, and device and inode do not tell one volume from the next:
//! a mount keeps its root, and inodes are used again. Next: `../checkpoint.rs`.
//!
//! The value is `<device>:<inode>/<checkpoint id>/<number of the order>`. One that was copied from
//! another directory, together with its files, counts as none.

use std::os::fd::OwnedFd;

use rustix::fs::XattrFlags;
use rustix::io::Errno;
use tracing::warn;

use resources::id::{CheckpointId, Seq};

use super::directory::marker_of;
use crate::core::event::{Attempt, Marker};

/// More than any value that is written here.
const BYTES_MAX: usize = 512;

/// Who stamped a directory last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Maker {
    /// This order of the agent.
    Order(Seq),
    /// An agent with another work directory.
    Stranger,
}

impl Maker {
    /// Whether it is an order of the agent after this one.
    pub(super) fn is_after(self, order: Seq) -> bool {
        matches!(self, Self::Order(made) if made > order)
    }
}

/// An order of one agent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stamp<'a> {
    pub(super) owner: &'a CheckpointId,
    pub(super) seq: Seq,
    pub(super) attempt: Attempt,
}

impl Stamp<'_> {
    /// Stamps a directory; durable with its next sync. A volume is of use without it.
    pub(super) fn put_on(self, directory: &OwnedFd) {
        let Self { owner, seq, attempt } = self;
        let is_late = || maker(directory, owner).is_some_and(|maker| maker.is_after(seq));
        if attempt == Attempt::Replayed && is_late() {
            return;
        }
        let written = prefix(directory).and_then(|prefix| {
            let value = format!("{prefix}{owner}/{seq}");
            rustix::fs::fsetxattr(directory, name(), value.as_bytes(), XattrFlags::empty())
        });
        match written {
            Ok(()) | Err(Errno::NOTSUP | Errno::PERM) => {}
            Err(errno) => warn!(%seq, %errno, "a new volume cannot be stamped"),
        }
    }
}

/// Who stamped the directory last, as the agent `owner` sees it.
pub(super) fn maker(directory: &OwnedFd, owner: &CheckpointId) -> Option<Maker> {
    let mut value = [0; BYTES_MAX];
    let length = rustix::fs::fgetxattr(directory, name(), &mut value[..]).ok()?;
    let value = str::from_utf8(&value[..length]).ok()?.strip_prefix(&prefix(directory).ok()?)?;
    let (whose, seq) = value.rsplit_once('/')?;
    let seq = Seq(seq.parse().ok()?);
    Some(if whose == owner.as_str() { Maker::Order(seq) } else { Maker::Stranger })
}

/// Root gives a volume to its task's user, who must not be able to write the stamp.
pub(crate) fn name() -> &'static str {
    if rustix::process::geteuid().is_root() {
        "trusted.holdfast.made"
    } else {
        "user.holdfast.made"
    }
}

fn prefix(directory: &OwnedFd) -> rustix::io::Result<String> {
    marker_of(directory).map(|Marker { device, inode }| format!("{device}:{inode}/"))
}
