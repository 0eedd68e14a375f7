//! Extracts tar, zip and gzip files into a sandbox.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek, SeekFrom};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use resources::types::truncate;
use zip::ZipArchive;
use zip::result::ZipError;

use super::budget::Budget;
use super::destination::Destination;
use super::{EXECUTABLE_MODE, FILE_MODE};
use crate::archive::compression::gunzip;
use crate::archive::{Kind, Member, TarReader};

const TAR_EXTENSIONS: [&str; 9] =
    [".tar", ".tar.gz", ".tgz", ".tar.bz2", ".tbz2", ".tar.xz", ".txz", ".tar.zst", ".tzst"];
/// Limit for the central directory of a zip file, which the `zip` crate reads into memory.
const DIRECTORY_BYTES_MAX: u64 = 128 << 20;
/// Linux's `PATH_MAX`.
const LINK_BYTES_MAX: u64 = 4096;

type Input = BufReader<File>;

#[derive(Debug, Clone, Copy)]
pub(super) enum Format<'a> {
    Tar,
    Zip,
    /// One compressed file, with the name that it is extracted to.
    Gzip(&'a str),
}

impl<'a> Format<'a> {
    /// Returns the format that a path's extension stands for.
    pub(super) fn of(path: &'a str) -> Option<Self> {
        let name = path.rsplit('/').next().unwrap_or(path);
        if TAR_EXTENSIONS.iter().any(|extension| name.ends_with(extension)) {
            Some(Self::Tar)
        } else if name.ends_with(".zip") {
            Some(Self::Zip)
        } else {
            name.strip_suffix(".gz").map(Self::Gzip)
        }
    }
}

/// Extracts an archive into `directory`. After an error, the extracted files are removed.
pub(super) fn extract(
    file: File,
    format: Format<'_>,
    directory: &Path,
    budget: Budget<'_>,
) -> io::Result<()> {
    let mut input = BufReader::new(file);
    if input.fill_buf()?.is_empty() {
        return Err(io::Error::other("the file is empty"));
    }
    let mut extractor = Extractor { destination: Destination::new(directory)?, budget };
    match format {
        Format::Tar => extractor.tar(input)?,
        Format::Zip => extractor.zip(input)?,
        Format::Gzip(name) => {
            let mut file = extractor.destination.file(Path::new(name), FILE_MODE)?;
            extractor.budget.copy(&mut gunzip(input), &mut file)?;
        }
    }
    extractor.destination.commit()
}

struct Extractor<'a> {
    destination: Destination,
    budget: Budget<'a>,
}

impl Extractor<'_> {
    fn tar(&mut self, input: Input) -> io::Result<()> {
        let mut reader = TarReader::new(input)?;
        while let Some(member) = reader.next_member()? {
            self.tar_entry(&mut reader, &member).map_err(in_entry(&member.path))?;
        }
        // As in GNU tar, the end marker may be missing, or be followed by other data.
        reader.read_trailer().map(drop)
    }

    fn tar_entry(&mut self, reader: &mut TarReader<'_>, member: &Member) -> io::Result<()> {
        self.budget.check(member.data_bytes())?;
        let (name, mode) = (&member.path, member.mode().unwrap_or(FILE_MODE));
        match &member.kind {
            Kind::File(size) => {
                let mut file = self.destination.file(name, mode)?;
                let mut end = 0;
                reader.read_data(member, |offset, data| {
                    self.budget.skip(&mut file, end..offset)?;
                    end = offset + data.len() as u64;
                    self.budget.write(&mut file, data)
                })?;
                file.set_len(*size)?;
                let modified = member.mtime().ok().and_then(system_time);
                return modified.map_or(Ok(()), |time| file.set_modified(time));
            }
            Kind::Directory => self.destination.directory(name, mode)?,
            Kind::Symlink(target) => self.destination.symlink(name, target.as_ref())?,
            Kind::HardLink(target) => self.destination.hard_link(name, target.as_ref())?,
            Kind::Fifo => self.destination.fifo(name, mode)?,
            Kind::CharDevice(..) | Kind::BlockDevice(..) | Kind::Socket => {
                return Err(io::Error::other("a device is not allowed in a sandbox"));
            }
        }
        reader.read_data(member, |_, _| self.budget.check(0))
    }

    fn zip(&mut self, input: Input) -> io::Result<()> {
        let allowance = Cell::new(DIRECTORY_BYTES_MAX);
        let error = "its list of entries is missing or exceeds 128MB";
        let archive = ZipArchive::new(Limited { input, allowance: &allowance, error });
        let mut archive = archive.map_err(describe_zip_error)?;
        allowance.set(u64::MAX);
        for index in 0..archive.len() {
            let mut entry = archive.by_index(index).map_err(describe_zip_error)?;
            let mut name = entry.name().map_err(describe_zip_error)?.into_owned();
            // Some Windows programs separate directories with backslashes.
            if !name.contains('/') {
                name = name.replace('\\', "/");
            }
            let path = Path::new(&name);
            let mode = entry.unix_mode().filter(|mode| mode & 0o777 != 0);
            let created = self.budget.check(entry.size()).and_then(|()| {
                if name.ends_with('/') {
                    // Archives from Windows may give a directory the mode of a file.
                    self.destination.directory(path, mode.unwrap_or(EXECUTABLE_MODE) | 0o700)
                } else if entry.is_symlink() {
                    let target = io::read_to_string(entry.by_ref().take(LINK_BYTES_MAX))?;
                    self.destination.symlink(path, Path::new(&target))
                } else {
                    let mut file = self.destination.file(path, mode.unwrap_or(FILE_MODE))?;
                    self.budget.copy(&mut entry, &mut file).map(drop)
                }
            });
            created.map_err(in_entry(path))?;
        }
        Ok(())
    }
}

fn system_time((seconds, nanos): (i64, u32)) -> Option<SystemTime> {
    let shift = if seconds < 0 { SystemTime::checked_sub } else { SystemTime::checked_add };
    shift(&UNIX_EPOCH, Duration::from_secs(seconds.unsigned_abs()))?
        .checked_add(Duration::from_nanos(nanos.into()))
}

fn describe_zip_error(error: ZipError) -> io::Error {
    match error {
        // The variant's own message omits the cause.
        ZipError::Io(cause) => cause,
        other => io::Error::other(other),
    }
}

fn in_entry(name: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| {
        let name = name.to_string_lossy();
        io::Error::other(format!("entry '{}': {error}", truncate::text(&name)))
    }
}

/// A reader whose limit can be changed while an archive library owns it.
struct Limited<'a, R> {
    input: R,
    allowance: &'a Cell<u64>,
    error: &'static str,
}

impl<R: Seek> Seek for Limited<'_, R> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.input.seek(position)
    }
}

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        let left = self.allowance.get().checked_sub(count as u64);
        self.allowance.set(left.ok_or_else(|| io::Error::other(self.error))?);
        Ok(count)
    }
}
