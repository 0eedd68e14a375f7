//! Extracts the formats that Mesos extracts: tar (plain, gzip, bzip2 or xz), zip and gzip.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek, SeekFrom};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use bzip2::bufread::BzDecoder;
use flate2::bufread::GzDecoder;
use lzma_rust2::XzReader;
use resources::types::truncate;
use tar::EntryType;
use zip::ZipArchive;
use zip::result::ZipError;

use super::budget::Budget;
use super::destination::Destination;
use super::{EXECUTABLE_MODE, FILE_MODE};

const TAR_EXTENSIONS: [&str; 7] =
    [".tar", ".tar.gz", ".tgz", ".tar.bz2", ".tbz2", ".tar.xz", ".txz"];
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
/// Limit for the headers of one tar entry, which the `tar` crate reads into memory.
const HEADER_BYTES_MAX: u64 = 1 << 20;
/// Limit for the central directory of a zip file, which the `zip` crate reads into memory.
const DIRECTORY_BYTES_MAX: u64 = 128 << 20;
/// The amount of padding after a tar archive that is read to reach the checksum.
const PADDING_BYTES_MAX: u64 = 16 << 20;
/// Memory limit of the xz decoder. `xz -9` needs 65 MB.
const XZ_KILOBYTES_MAX: u32 = 256 << 10;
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
        Format::Tar => extractor.tar(decompress(input)?)?,
        Format::Zip => extractor.zip(input)?,
        Format::Gzip(name) => {
            let mut file = extractor.destination.file(Path::new(name), FILE_MODE)?;
            extractor.budget.copy(&mut gunzip(input), &mut file)?;
        }
    }
    extractor.destination.commit()
}

/// Detects the compression from the content, as tar does: extensions are often wrong.
fn decompress(mut input: Input) -> io::Result<Box<dyn Read>> {
    let start = input.fill_buf()?;
    Ok(if start.starts_with(GZIP_MAGIC) {
        Box::new(gunzip(input))
    } else if start.starts_with(b"BZh") && start.get(4..10) == Some(b"1AY&SY".as_slice()) {
        Box::new(Members::new(input, BzDecoder::new, BzDecoder::into_inner))
    } else if start.starts_with(b"\xfd7zXZ\0") {
        Box::new(XzReader::new_mem_limit(input, true, XZ_KILOBYTES_MAX))
    } else if start.starts_with(b"\x28\xb5\x2f\xfd") {
        return Err(io::Error::other("zstd is not supported; use gzip, bzip2 or xz"));
    } else {
        Box::new(input)
    })
}

fn gunzip(input: Input) -> impl Read {
    Members::new(input, GzDecoder::new, GzDecoder::into_inner)
}

struct Extractor<'a> {
    destination: Destination,
    budget: Budget<'a>,
}

impl Extractor<'_> {
    fn tar(&mut self, input: Box<dyn Read>) -> io::Result<()> {
        let allowance = Cell::new(HEADER_BYTES_MAX);
        let mut archive = tar::Archive::new(Limited {
            input,
            allowance: &allowance,
            error: "a header exceeds 1MB",
        });
        for entry in archive.entries()? {
            let mut entry = entry.map_err(|error| {
                // The message may quote a whole header.
                let text = error.to_string().replace(char::is_control, "");
                let cause = text.split(": ").next().unwrap_or_default();
                io::Error::other(format!("it is damaged or not a tar archive: {cause}"))
            })?;
            let name = entry.path()?.into_owned();
            allowance.set(u64::MAX);
            self.tar_entry(&name, &mut entry).map_err(in_entry(&name))?;
            allowance.set(HEADER_BYTES_MAX);
        }
        // The checksum of the compressed stream comes after the end of the archive.
        let mut padding = archive.into_inner().input.take(PADDING_BYTES_MAX);
        io::copy(&mut padding, &mut io::sink()).map(drop)
    }

    fn tar_entry(&mut self, name: &Path, entry: &mut tar::Entry<'_, impl Read>) -> io::Result<()> {
        let size = entry.size();
        self.budget.check(size)?;
        let kind = entry.header().entry_type();
        let mode = entry.header().mode().unwrap_or(FILE_MODE);
        // Old archives mark a directory only by its name.
        if kind.is_dir() || (kind.is_file() && entry.path_bytes().ends_with(b"/")) {
            return self.destination.directory(name, mode);
        }
        let target = entry.link_name()?.unwrap_or_default().into_owned();
        match kind {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                refuse_pax_sparse(entry)?;
                let mut file = self.destination.file(name, mode)?;
                if self.budget.copy(entry, &mut file)? != size {
                    return Err(io::Error::other("the archive is truncated"));
                }
                let seconds = entry.header().mtime().ok().map(Duration::from_secs);
                let modified = seconds.and_then(|seconds| UNIX_EPOCH.checked_add(seconds));
                modified.map_or(Ok(()), |time| file.set_modified(time))
            }
            EntryType::Symlink => self.destination.symlink(name, &target),
            EntryType::Link => self.destination.hard_link(name, &target),
            EntryType::Fifo => self.destination.fifo(name, mode),
            EntryType::XGlobalHeader => Ok(()),
            other => Err(io::Error::other(format!("the type {other:?} is not supported"))),
        }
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

/// The `tar` crate would return the map of such a file as part of its content.
fn refuse_pax_sparse(entry: &mut tar::Entry<'_, impl Read>) -> io::Result<()> {
    let mut extensions = entry.pax_extensions()?.into_iter().flatten().flatten();
    if extensions.any(|extension| extension.key_bytes().starts_with(b"GNU.sparse.")) {
        let text = "sparse files in the pax format are not supported; use tar --format=gnu";
        return Err(io::Error::other(text));
    }
    Ok(())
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

/// Decodes concatenated gzip or bzip2 streams. Unlike the libraries' own decoders for those, it
/// accepts the zeros with which BSD tar pads its output.
struct Members<D> {
    decoder: Option<D>,
    start: fn(Input) -> D,
    finish: fn(D) -> Input,
}

impl<D> Members<D> {
    fn new(input: Input, start: fn(Input) -> D, finish: fn(D) -> Input) -> Self {
        Self { decoder: Some(start(input)), start, finish }
    }
}

impl<D: Read> Read for Members<D> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(decoder) = &mut self.decoder {
            let count = decoder.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            if let Some(mut input) = self.decoder.take().map(self.finish)
                && input.fill_buf()?.first().is_some_and(|byte| *byte != 0)
            {
                self.decoder = Some((self.start)(input));
            }
        }
        Ok(0)
    }
}
