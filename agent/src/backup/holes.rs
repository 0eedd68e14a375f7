//! Makes restored files sparse again. `restic restore --sparse` keeps only the holes that fill one
//! of its chunks, so a table with a hole in each page would grow several times.

use std::fs::{self, File, FileTimes};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};

use super::job::Job;

const BLOCK_BYTES: usize = 4 << 10;
const BUFFER_BYTES: usize = 1 << 20;

/// Turns each block of zeros in the files below `root` into a hole. No task may use the files.
pub(super) fn punch(job: &Job, root: &Path) -> io::Result<()> {
    let (mut directories, mut buffer) = (vec![root.to_owned()], vec![0; BUFFER_BYTES]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            if kind.is_dir() {
                directories.push(entry.path());
            } else if kind.is_file() {
                match punch_file(job, &entry.path(), &mut buffer) {
                    // A file system may lack holes, and only root can change a read-only file.
                    // The volume is measured afterwards.
                    Err(it)
                        if matches!(
                            it.kind(),
                            ErrorKind::Unsupported | ErrorKind::PermissionDenied
                        ) => {}
                    result => result?,
                }
            }
        }
    }
    Ok(())
}

fn punch_file(job: &Job, path: &Path, buffer: &mut [u8]) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let (before, mut offset) = (file.metadata()?, 0);
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    while let length @ 1.. = file.read_at(buffer, offset)? {
        job.control.cancellation.check()?;
        let blocks = buffer[..length].chunks(BLOCK_BYTES).map(|it| it == [0; BLOCK_BYTES]);
        let mut start = offset;
        for run in Vec::from_iter(blocks).chunk_by(|a, b| a == b) {
            let bytes = (run.len() * BLOCK_BYTES) as u64;
            if run[0] {
                fallocate(&file, flags, start, bytes)?;
            }
            start += bytes;
        }
        offset += length as u64;
    }
    file.set_times(
        FileTimes::new().set_accessed(before.accessed()?).set_modified(before.modified()?),
    )
}
