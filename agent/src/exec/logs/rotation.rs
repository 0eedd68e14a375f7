//! A log file of bounded size. A full `stdout` becomes `stdout.1`, the next one `stdout.2`, and so
//! on. A rotated file keeps its name until it is deleted, so a follower can resume at an exact
//! position.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use super::{open, open_regular};
use crate::config::logs::LogConfig;
use crate::exec::system::user::User;

pub(super) struct RotatingFile {
    path: PathBuf,
    file: File,
    user: User,
    config: LogConfig,
    /// The number of the newest rotated file.
    newest: u64,
    /// Whether the last byte written was a line end.
    is_at_line_start: bool,
    /// The bytes that could not be written since the last successful write.
    dropped: usize,
}

impl RotatingFile {
    pub(super) fn open(
        directory: &Path,
        name: &str,
        user: &User,
        config: LogConfig,
    ) -> io::Result<Self> {
        Ok(Self {
            path: directory.join(name),
            file: open(directory, name, user)?,
            user: user.clone(),
            config,
            // An init step or a sidecar's earlier run may have rotated this log.
            newest: super::rotated(directory, name)?.pop().unwrap_or_default(),
            is_at_line_start: true,
            dropped: 0,
        })
    }

    /// Appends output. On a full disk it is dropped and reported later, because waiting would
    /// block the task.
    pub(super) fn append(&mut self, mut bytes: &[u8]) {
        if self.dropped > 0 {
            let count = self.dropped;
            let note = format!("\nholdfast: {count} bytes of output could not be written\n");
            if self.write(&mut note.as_bytes()).is_err() {
                self.dropped = count.saturating_add(bytes.len());
                return;
            }
        }
        let _failed = self.write(&mut bytes);
        self.dropped = bytes.len();
    }

    /// Writes `bytes` and advances it past what was written.
    fn write(&mut self, bytes: &mut &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            // The task may also append to the file, or truncate it.
            let size = self.file.metadata()?.len();
            let room = usize::try_from(self.config.max_size.saturating_sub(size));
            let may_rotate_first = size > 0 && self.is_at_line_start;
            let count = fitting_length(bytes, room.unwrap_or(usize::MAX), may_rotate_first);
            if count == 0 {
                self.rotate()?;
                continue;
            }
            let written = self.file.write(&bytes[..count])?;
            let (done, rest) = bytes.split_at(written);
            self.is_at_line_start = *done.last().ok_or(io::ErrorKind::WriteZero)? == b'\n';
            *bytes = rest;
        }
        Ok(())
    }

    /// Starts a new file. The directory is under the task's control, so this runs as its user.
    fn rotate(&mut self) -> io::Result<()> {
        let number = self.newest + 1;
        let numbered = |number: u64| self.path.with_extension(number.to_string());
        let rotated = self.user.run_as(|| {
            if number >= self.config.max_files {
                let _missing = fs::remove_file(numbered(number + 1 - self.config.max_files));
            }
            match fs::rename(&self.path, numbered(number)) {
                // The task may have deleted the file.
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                Ok(()) | Err(_) => open_regular(&self.path),
            }
        });
        self.file = rotated?;
        self.newest = number;
        Ok(())
    }
}

/// Returns how many bytes go into a file with this much room. A line is split only if its start is
/// already written or it is longer than a whole file.
fn fitting_length(bytes: &[u8], room: usize, may_rotate_first: bool) -> usize {
    if bytes.len() <= room {
        return bytes.len();
    }
    match bytes[..room].iter().rposition(|byte| *byte == b'\n') {
        Some(line_end) => line_end + 1,
        None if may_rotate_first => 0,
        None => room,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn files_after(config: LogConfig, chunks: &[impl AsRef<[u8]>]) -> BTreeMap<u64, String> {
        let directory = tempfile::tempdir().unwrap();
        let mut file = RotatingFile::open(directory.path(), "out", &User::Agent, config).unwrap();
        chunks.iter().for_each(|chunk| file.append(chunk.as_ref()));
        let files = fs::read_dir(directory.path()).unwrap().map(|entry| {
            let path = entry.unwrap().path();
            let number = path.extension().map(|it| it.to_str().unwrap().parse().unwrap());
            (number.unwrap_or(u64::MAX), fs::read_to_string(path).unwrap())
        });
        files.collect()
    }

    #[test]
    fn files_end_with_whole_lines_and_the_oldest_is_deleted() {
        let config = LogConfig { max_size: 8, max_files: 3 };
        let files = files_after(config, &["one\ntwo\nthree\n", "four\nfive\n"]);
        let files: Vec<_> = files.iter().map(|(number, text)| (*number, text.as_str())).collect();
        assert_eq!(files, [(2, "three\n"), (3, "four\n"), (u64::MAX, "five\n")]);
    }

    #[test]
    fn output_dropped_on_a_full_disk_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let config = LogConfig { max_size: 1024, max_files: 2 };
        let mut log = RotatingFile::open(directory.path(), "out", &User::Agent, config).unwrap();
        let full = File::options().write(true).open("/dev/full").unwrap();
        let file = std::mem::replace(&mut log.file, full);
        log.append(b"12345");
        log.append(b"678");
        log.file = file;
        log.append(b"next");
        let expected = "\nholdfast: 8 bytes of output could not be written\nnext";
        assert_eq!(fs::read_to_string(&log.path).unwrap(), expected);
    }

    proptest! {
        #[test]
        fn files_are_bounded_and_hold_all_output_in_order(
            chunks in prop::collection::vec("[ab\n]{0,40}", 0..10),
            max_size in 1..30_u64,
        ) {
            let files = files_after(LogConfig { max_size, max_files: 1000 }, &chunks);
            prop_assert!(files.values().all(|text| text.len() as u64 <= max_size));
            prop_assert_eq!(files.into_values().collect::<String>(), chunks.concat());
        }
    }
}
