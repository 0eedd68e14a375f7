//! Makes restored files sparse again. `restic restore --sparse` keeps only the holes that fill one
//! of its chunks, so a table with a hole in each page would grow several times.

use std::fs::{self, File, FileTimes};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::fs::{FallocateFlags, XattrFlags, fallocate, fgetxattr, fsetxattr};
use rustix::io::Errno;

use super::job::Job;

const BLOCK_BYTES: usize = 4 << 10;
const BUFFER_BYTES: usize = 1 << 20;
/// The extended attribute that holds a file's capabilities, in at most 24 bytes.
const CAPABILITIES: &str = "security.capability";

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
    keeping_attributes(&file, || {
        let mut offset = 0;
        while let length @ 1.. = file.read_at(buffer, offset)? {
            job.control.cancellation.check()?;
            punch_range(&file, offset, &buffer[..length])?;
            offset += length as u64;
        }
        Ok(())
    })
}

/// Changes a file, and then puts back its times and its capabilities, which every write removes.
fn keeping_attributes(file: &File, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let (before, capabilities) = (file.metadata()?, read_capabilities(file)?);
    // Even a failed change may have written, and the caller tolerates some failures.
    let changed = change();
    if let Some(value) = capabilities {
        fsetxattr(file, CAPABILITIES, &value, XattrFlags::empty())?;
    }
    let times = FileTimes::new().set_accessed(before.accessed()?).set_modified(before.modified()?);
    changed.and(file.set_times(times))
}

fn read_capabilities(file: &File) -> io::Result<Option<Vec<u8>>> {
    let mut value = [0_u8; 64];
    match fgetxattr(file, CAPABILITIES, &mut value[..]) {
        Ok(length) => Ok(Some(value[..length].to_vec())),
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// Punches one hole from the first block of zeros to the last, and writes the data between them
/// again. Each punch waits for the disk, so one for each page would take many times longer. The
/// copy counts as incomplete until the restore has synced it.
fn punch_range(file: &File, offset: u64, contents: &[u8]) -> io::Result<()> {
    let zeros = Vec::from_iter(contents.chunks(BLOCK_BYTES).map(|it| it == [0; BLOCK_BYTES]));
    let ends = zeros.iter().position(|it| *it).zip(zeros.iter().rposition(|it| *it));
    let Some((first, last)) = ends else { return Ok(()) };
    let (span, mut start) = (&zeros[first..=last], first * BLOCK_BYTES);
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    // Even a failed punch may have removed some of the data.
    let punched = fallocate(file, flags, offset + start as u64, (span.len() * BLOCK_BYTES) as u64);
    for run in span.chunk_by(|a, b| a == b) {
        let end = start + run.len() * BLOCK_BYTES;
        if !run[0] {
            // The caller tolerates some kinds of error, but this one must fail the restore.
            file.write_all_at(&contents[start..end], offset + start as u64)
                .map_err(io::Error::other)?;
        }
        start = end;
    }
    Ok(punched?)
}

#[cfg(test)]
mod tests {
    use rustix::fs::{SeekFrom, seek};

    use super::*;

    #[test]
    #[ignore = "system: needs root"]
    fn a_punched_file_keeps_its_capabilities() {
        let (temporary, contents) = (tempfile::NamedTempFile::new().unwrap(), [0; BLOCK_BYTES]);
        fs::write(&temporary, contents).unwrap();
        let file = temporary.as_file();
        assert_eq!(read_capabilities(file).unwrap(), None);
        // Revision 2 of the format, with cap_net_bind_service=ep.
        let value = [0x0200_0001_u32, 1 << 10, 0, 0, 0].map(u32::to_le_bytes).concat();
        fsetxattr(file, CAPABILITIES, &value, XattrFlags::empty()).unwrap();
        keeping_attributes(file, || punch_range(file, 0, &contents)).unwrap();
        assert_eq!(read_capabilities(file).unwrap(), Some(value));
    }

    #[test]
    fn each_pattern_of_zeros_keeps_its_data_and_frees_the_rest() {
        for pattern in 0..32_u8 {
            // One block lies before the range, and a partial block ends it.
            let values = (0..5).map(|bit| pattern & (1 << bit));
            let mut contents = vec![7; BLOCK_BYTES];
            contents.extend(values.flat_map(|value| [value; BLOCK_BYTES]));
            contents.push(9);
            let file = tempfile::NamedTempFile::new().unwrap();
            fs::write(&file, &contents).unwrap();
            punch_range(file.as_file(), BLOCK_BYTES as u64, &contents[BLOCK_BYTES..]).unwrap();
            assert!(fs::read(&file).unwrap() == contents, "pattern {pattern:05b}");
            for bit in (0..5_u64).filter(|bit| pattern & (1 << bit) == 0) {
                let start = (bit + 1) * BLOCK_BYTES as u64;
                assert_eq!(seek(&file, SeekFrom::Hole(start)), Ok(start), "pattern {pattern:05b}");
            }
        }
    }
}
