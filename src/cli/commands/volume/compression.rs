//! Runs the compression program that an archive's name calls for, as `tar --auto-compress` does.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A running program that compresses into a file, or decompresses from one. It is killed on drop.
pub(super) struct Filter {
    program: &'static str,
    child: Child,
}

impl Filter {
    /// Starts compressing into `file`, if `name` has the extension of a compression.
    pub(super) fn compress(name: &Path, file: &File) -> io::Result<Option<Self>> {
        let program = match extension(name).as_str() {
            "gz" | "tgz" => "gzip",
            "bz2" | "tbz" | "tbz2" | "tz2" => "bzip2",
            "xz" | "txz" => "xz",
            "zst" | "zstd" | "tzst" => "zstd",
            "lzma" | "tlz" => "lzma",
            "lz" => "lzip",
            "lz4" => "lz4",
            "lzo" => "lzop",
            "z" => "compress",
            other @ ("zip" | "7z" | "rar") => {
                return Err(io::Error::other(format!(
                    "an export is a tar archive, not {other}; to compress it, name it .tar.gz"
                )));
            }
            _ => return Ok(None),
        };
        Self::start(program, "-c", Stdio::piped(), file.try_clone()?.into()).map(Some)
    }

    /// Starts decompressing `file`, if it has a compression that agents do not decode themselves.
    pub(super) fn decompress(file: &File) -> io::Result<Option<Self>> {
        let mut start = [0; 4];
        // A pipe cannot be read without consuming it. The agent then names the program to use.
        let program = match file.read_exact_at(&mut start, 0).map(|()| start) {
            Ok([0x04, 0x22, 0x4d, 0x18] | [0x02, 0x21, 0x4c, 0x18]) => "lz4",
            Ok([0x89, b'L', b'Z', b'O']) => "lzop",
            Ok([0x1f, 0x9d, ..]) => "gzip",
            Ok(_) | Err(_) => return Ok(None),
        };
        Self::start(program, "-dc", file.try_clone()?.into(), Stdio::piped()).map(Some)
    }

    fn start(program: &'static str, flags: &str, input: Stdio, output: Stdio) -> io::Result<Self> {
        let child = Command::new(program).arg(flags).stdin(input).stdout(output).spawn();
        let child = child.map_err(|error| {
            io::Error::other(format!("its compression needs the program {program}: {error}"))
        })?;
        Ok(Self { program, child })
    }

    /// Ends the program's input, and waits for it to succeed.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        let status = self.child.wait()?;
        if status.success() {
            return Ok(());
        }
        Err(io::Error::other(format!("{} failed ({status})", self.program)))
    }
}

impl Read for Filter {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.child.stdout.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.read(buffer)? {
            0 if !buffer.is_empty() => self.finish().map(|()| 0),
            count => Ok(count),
        }
    }
}

impl Write for Filter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.child.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Filter {
    fn drop(&mut self) {
        // Neither call has an effect after `finish`.
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

fn extension(name: &Path) -> String {
    name.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase()
}
