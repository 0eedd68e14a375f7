//! Takes over existing volume directories, without changing their files, owner or mode.

use std::io;
use std::os::fd::OwnedFd;

use agent_core::event::Marker;
use rustix::io::Errno;

use resources::resource::Resource;
use resources::types::id::Seq;

use super::directory::marker_of;
use super::stamp::StampedDirectory;
use super::{VolumeLocation, Volumes, name_of};
use crate::failpoint;

impl Volumes {
    /// Checks all directories, and then stamps them as created by order `seq`.
    pub fn adopt(&self, seq: Seq, volumes: &[&Resource]) -> Result<Vec<Marker>, String> {
        volumes.iter().try_for_each(|volume| self.open_unclaimed(volume).map(drop))?;
        let stamp = |volume: &&Resource| {
            let (location, directory) = self.open_unclaimed(volume)?;
            let failure = |errno| format!("{}: {errno}", location.path().display());
            let marker = marker_of(&directory).map_err(failure)?;
            self.stamp(&name_of(volume), seq, marker).write_to(&location, &directory);
            rustix::fs::fsync(&directory).map_err(failure)?;
            failpoint::pass("an imported volume is stamped");
            Ok(marker)
        };
        volumes.iter().map(stamp).collect()
    }

    fn open_unclaimed(&self, volume: &Resource) -> Result<(VolumeLocation, OwnedFd), String> {
        let location = self.locate(volume)?;
        let found = location
            .open()
            .and_then(|directory| Ok((StampedDirectory::read(&location, &directory)?, directory)));
        let problem = match found {
            // The stamps of an interrupted import are orphaned.
            Ok((found, directory)) if found.original().is_none_or(|it| it.is_orphaned()) => {
                return Ok((location, directory));
            }
            Ok(_) => "belongs to another Holdfast agent".to_owned(),
            Err(Errno::NOENT) => {
                "is missing; mount or restore it, or create it to import an empty volume".to_owned()
            }
            Err(Errno::LOOP | Errno::NOTDIR | Errno::XDEV) => {
                "is not a plain directory on its disk; replace any symbolic link or mount point \
                 below the disk's root with a directory"
                    .to_owned()
            }
            Err(errno) => format!("cannot be opened: {}", io::Error::from(errno)),
        };
        Err(format!("volume {}: {} {problem}", name_of(volume), location.path().display()))
    }
}
