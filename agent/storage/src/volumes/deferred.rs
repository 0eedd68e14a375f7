//! Repeats the removals that have failed; `agent/core/src/disks.rs` keeps them.

use agent_core::event::{Removal, VolumeRecord};
use rustix::io::Errno;
use tracing::{debug, info, warn};

use resources::resource::Resource;
use resources::types::id::Seq;

use super::directory::{IfMissing, open_parent};
use super::stamp::{self, Stamp, Verdict};
use super::{VolumeLocation, Volumes};

impl Volumes {
    /// Removes the directories of a DESTROY, and returns the removals to repeat.
    pub fn destroy_or_defer(
        &self,
        seq: Seq,
        volumes: &[(Resource, Option<VolumeRecord>)],
    ) -> Vec<Removal> {
        let failed = volumes.iter().enumerate().filter_map(|(n, (volume, record))| {
            let failure = self.destroy_one(seq, n, volume, record.as_ref()).err()?;
            let record = (*record)?;
            warn!(%failure, "the files of a destroyed volume stay until they can be removed");
            Some(Removal { seq, volume: volume.clone(), record })
        });
        failed.collect()
    }

    /// Repeats a removal, and returns whether it has ended.
    pub fn retry(&self, Removal { seq, volume, record }: &Removal) -> bool {
        let Ok(location) = self.locate(volume) else { return true };
        let found = location.open().and_then(|it| self.identify(volume, record, &location, &it));
        match (found, &location) {
            // Other orders have run since, and only a stamp proves that none has reused the path.
            (Ok((found, Verdict::Same)), _)
                if found.original().is_some_and(|it| !it.is_destroyed) =>
            {
                let removed = self.destroy_one(*seq, 0, volume, Some(record));
                match &removed {
                    Ok(()) => {
                        info!(volume = %volume.human().mib(), "removed a destroyed volume's files")
                    }
                    Err(failure) => debug!(%failure, "a destroyed volume still cannot be removed"),
                }
                removed.is_ok()
            }
            (Ok((_, Verdict::Later | Verdict::Foreign | Verdict::OtherUid(_))), _) => true,
            // The disk may be unmounted, or its stamp unreadable.
            (Ok((found, Verdict::Same | Verdict::Different)), _) => found.stamps().next().is_some(),
            (Err(Errno::NOENT), VolumeLocation::Directory { root, relative }) => {
                let is_gone = open_parent(root, relative, IfMissing::Fail).is_ok();
                // A power cut may have ended the first try before it removed the stamp file.
                let is_own = |it: Stamp| it.owner == self.owner && it.seq == record.create_seq;
                if is_gone && stamp::from_file(&location).is_some_and(is_own) {
                    stamp::remove_file(root, relative);
                }
                is_gone
            }
            (Err(_), _) => false,
        }
    }
}
