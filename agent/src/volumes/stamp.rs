//! Which order made a volume, written on its directory as an extended attribute. The checkpoint
//! cannot know that it is an old copy, and device and inode do not tell one volume from the next:
//! a mount keeps its root, and inodes are used again. Next: `../checkpoint.rs`.

use std::os::fd::OwnedFd;

use rustix::fs::XattrFlags;
use rustix::io::Errno;
use tracing::warn;

use resources::id::{CheckpointId, Seq};

use crate::core::event::Attempt;

/// Its value is `<checkpoint id>/<number of the order>`.
const NAME: &str = "user.holdfast.made";
/// More than any value that is written here.
const BYTES_MAX: usize = 512;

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
        if self.attempt == Attempt::Replayed && read(directory, self.owner) > Some(self.seq) {
            return;
        }
        let value = format!("{}/{}", self.owner, self.seq);
        match rustix::fs::fsetxattr(directory, NAME, value.as_bytes(), XattrFlags::empty()) {
            Ok(()) | Err(Errno::NOTSUP) => {}
            Err(errno) => warn!(seq = %self.seq, %errno, "a new volume cannot be stamped"),
        }
    }
}

/// The order of `owner` that stamped the directory last, if one did.
pub(super) fn read(directory: &OwnedFd, owner: &CheckpointId) -> Option<Seq> {
    let mut value = [0; BYTES_MAX];
    let length = rustix::fs::fgetxattr(directory, NAME, &mut value[..]).ok()?;
    let (whose, seq) = str::from_utf8(&value[..length]).ok()?.rsplit_once('/')?;
    seq.parse().ok().filter(|_| whose == owner.as_str()).map(Seq)
}
