//! Marks the volumes that a restore, recovery or clone has yet to fill, with a file in the work
//! directory. The masters lock such a volume too, but restored masters may not know the job.
//!
//! No task starts on a marked volume. A restore of the masters ends all jobs, so from then on the
//! volume is also unavailable, which keeps it from being backed up, exported or moved.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use resources::resource::Resource;
use ring::digest::{SHA256, digest};

use super::{Volumes, name_of};

const MARKERS: &str = "unfilled";
/// The contents of a marker whose job has ended. Others are empty.
const ABANDONED: &str = "abandoned\n";

impl Volumes {
    fn unfilled_marker(&self, volume: &Resource) -> PathBuf {
        self.work_dir.join(MARKERS).join(hex::encode(digest(&SHA256, name_of(volume).as_bytes())))
    }

    pub(crate) fn mark_unfilled(&self, volume: &Resource) -> io::Result<()> {
        let directory = self.work_dir.join(MARKERS);
        fs::create_dir_all(&directory)?;
        File::options().create(true).append(true).open(self.unfilled_marker(volume))?;
        [&directory, &self.work_dir].into_iter().try_for_each(|it| File::open(it)?.sync_all())
    }

    /// Removes a volume's marker, if it has one. Its data must be durable.
    pub(crate) fn clear_unfilled(&self, volume: &Resource) -> io::Result<()> {
        match fs::remove_file(self.unfilled_marker(volume)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| File::open(self.work_dir.join(MARKERS))?.sync_all()),
        }
    }

    /// Makes a volume unavailable if it is marked.
    pub(crate) fn abandon_unfilled(&self, volume: &Resource) -> io::Result<()> {
        // A job may complete at this moment, so the file must not be created again.
        match File::options().write(true).open(self.unfilled_marker(volume)) {
            Ok(mut file) => {
                io::Write::write_all(&mut file, ABANDONED.as_bytes())?;
                file.sync_all()
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Fails for a marked volume.
    pub(crate) fn check_filled(&self, volume: &Resource) -> Result<(), String> {
        if self.unfilled_marker(volume).try_exists().unwrap_or(true) {
            return Err(format!(
                "volume {} is incomplete, because the job that filled it did not finish; recover \
                 or restore its instance again",
                name_of(volume)
            ));
        }
        Ok(())
    }

    /// Fails for a marked volume that no job will fill any more.
    pub(super) fn check_not_abandoned(&self, volume: &Resource) -> Result<(), String> {
        let is_abandoned = fs::metadata(self.unfilled_marker(volume)).is_ok_and(|it| it.len() > 0);
        if is_abandoned { self.check_filled(volume) } else { Ok(()) }
    }
}
