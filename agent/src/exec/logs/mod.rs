//! Writes and rotates the `stdout` and `stderr` files of a process.
//!
//! The process writes to two pipes, and a thread of its supervisor copies them to the files. No
//! output is lost in a rotation, and the agent need not be running. `rotation.rs` has the files.

mod rotation;

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::fchown;
use std::path::Path;
use std::thread::{self, JoinHandle};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use self::rotation::RotatingFile;
use super::system::user::User;
use crate::config::logs::LogConfig;

/// The default capacity of a pipe.
const CHUNK_BYTES: usize = 64 << 10;

/// The standard output and standard error for a process.
#[derive(Debug)]
pub(crate) struct Streams {
    pub(crate) stdout: OwnedFd,
    pub(crate) stderr: OwnedFd,
}

/// The thread that writes the files. Dropping this value writes out what the pipes still hold.
#[derive(Debug)]
pub(crate) struct Logs(Option<(PipeWriter, JoinHandle<()>)>);

impl Drop for Logs {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            // Closing would not be enough while a forked child holds a copy of the descriptor.
            let _written = rustix::io::write(&stop, &[0]);
            drop(stop);
            let _joined = thread.join();
        }
    }
}

/// Opens the logs in `directory`. Without rotation, the streams are the files themselves.
pub(crate) fn start(
    directory: &Path,
    prefix: &str,
    user: &User,
    config: LogConfig,
) -> io::Result<(Logs, Streams)> {
    let [out_name, err_name] = ["stdout", "stderr"].map(|name| format!("{prefix}{name}"));
    if config.max_size == 0 {
        let stdout = open(directory, &out_name, user)?.into();
        let stderr = open(directory, &err_name, user)?.into();
        return Ok((Logs(None), Streams { stdout, stderr }));
    }
    let connect = |name: &str| -> io::Result<(Stream, OwnedFd)> {
        let (pipe, writer) = io::pipe()?;
        // A process may reopen its output as /dev/stdout, which only the pipe's owner can do.
        fchown(&writer, Some(user.owner().uid), None)?;
        rustix::io::ioctl_fionbio(&pipe, true)?;
        let file = RotatingFile::open(directory, name, user, config)?;
        Ok((Stream { pipe, file }, writer.into()))
    };
    let ((out, stdout), (err, stderr)) = (connect(&out_name)?, connect(&err_name)?);
    let (stopped, stop) = io::pipe()?;
    let thread = thread::Builder::new().name("logs".to_owned());
    let thread = thread.spawn(move || copy_until_stopped(vec![out, err], &stopped))?;
    Ok((Logs(Some((stop, thread))), Streams { stdout, stderr }))
}

/// Returns the numbers of the rotated files of a log, in ascending order.
pub(crate) fn rotated(directory: &Path, log: &str) -> io::Result<Vec<u64>> {
    let number = |entry: std::fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        name.strip_prefix(log)?.strip_prefix('.')?.parse::<u32>().ok().map(u64::from)
    };
    let mut numbers: Vec<u64> =
        std::fs::read_dir(directory)?.flatten().filter_map(number).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Opens `stdout` or `stderr` for appending, as the user. A fetched archive may have put anything
/// there, so a link is not followed and a pipe is not waited for.
pub(crate) fn open(directory: &Path, name: &str, user: &User) -> io::Result<File> {
    let path = directory.join(name);
    user.run_as(|| open_regular(&path)).map_err(|error| {
        let advice = if error.kind() == io::ErrorKind::PermissionDenied {
            "; the task's user needs search permission (x) on every directory of this path"
        } else {
            ""
        };
        io::Error::other(format!("cannot open {}: {error}{advice}", path.display()))
    })
}

fn open_regular(path: &Path) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::CLOEXEC;
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = match rustix::fs::open(path, flags, Mode::from_raw_mode(0o644)) {
        Err(Errno::LOOP) => return Err(io::Error::other("it is a symbolic link")),
        opened => File::from(opened?),
    };
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    rustix::fs::fcntl_setfl(&file, OFlags::APPEND)?;
    Ok(file)
}

struct Stream {
    pipe: PipeReader,
    file: RotatingFile,
}

impl Stream {
    /// Copies one chunk and returns its length, or `None` when all writers have closed the pipe.
    fn copy_chunk(&mut self, buffer: &mut [u8]) -> Option<usize> {
        match self.pipe.read(buffer) {
            Ok(0) => None,
            Ok(count) => {
                self.file.append(&buffer[..count]);
                Some(count)
            }
            // The pipe is empty.
            Err(_) => Some(0),
        }
    }

    /// Copies what the pipe holds now. A surviving writer cannot prolong this.
    fn drain(&mut self, buffer: &mut [u8]) {
        let mut left = rustix::io::ioctl_fionread(&self.pipe).unwrap_or_default();
        while left > 0
            && let Some(count @ 1..) = self.copy_chunk(buffer)
        {
            left = left.saturating_sub(count as u64);
        }
    }
}

fn copy_until_stopped(mut streams: Vec<Stream>, stopped: &PipeReader) {
    let mut buffer = vec![0; CHUNK_BYTES];
    while !streams.is_empty() {
        let mut waits = vec![PollFd::new(stopped, PollFlags::IN)];
        waits.extend(streams.iter().map(|stream| PollFd::new(&stream.pipe, PollFlags::IN)));
        if poll(&mut waits, None).is_ok() && !waits[0].revents().is_empty() {
            break;
        }
        streams.retain_mut(|stream| stream.copy_chunk(&mut buffer).is_some());
    }
    for stream in &mut streams {
        stream.drain(&mut buffer);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;

    use super::*;

    #[test]
    fn drop_writes_pending_output_although_a_writer_survives() {
        let directory = tempfile::tempdir().unwrap();
        let config = LogConfig { max_size: 1 << 20, max_files: 2 };
        let (logs, streams) = start(directory.path(), "", &User::Agent, config).unwrap();
        let (mut stdout, mut stderr) = (File::from(streams.stdout), File::from(streams.stderr));
        stdout.write_all(&vec![b'x'; 300_000]).unwrap();
        stderr.write_all(b"last").unwrap();
        drop(logs);
        assert_eq!(fs::read(directory.path().join("stdout")).unwrap().len(), 300_000);
        assert_eq!(fs::read(directory.path().join("stderr")).unwrap(), b"last");
    }
}
