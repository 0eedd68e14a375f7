//! Extracts a tar archive in the POSIX, ustar or GNU format. The `tar` crate only decodes the
//! fixed headers: its reader has no size limits, fills holes with zeros, and accepts an archive
//! that is cut off between two entries.

use std::ffi::{OsStr, OsString};
use std::io::{self, BufRead as _, BufReader, Read};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use tar::{GnuExtSparseHeader, GnuSparseHeader, Header};

use super::builder::{Builder, Limits};
use super::entry::{Attributes, Entry, Kind};
use super::pax::{EXTENTS_MAX, Pax, TAR_BLOCK_BYTES, padding, parse_number};
use super::{BLOCK_BYTES, BUFFER_BYTES, PATH_BYTES_MAX, Summary, at, invalid, unsupported};

/// The maximum size of an extended header or a long name.
const EXTENSION_BYTES_MAX: u64 = 1 << 20;
/// The maximum amount of zeros after the end marker.
const TRAILER_BYTES_MAX: u64 = 16 << 20;
/// The first bytes of other formats, and what to do with them.
const OTHER_FORMATS: [(&[u8], &str); 5] = [
    (b"\x1f\x8b", "compressed with gzip; pipe it through `gzip -dc` into `-f -`"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd; pipe it through `zstd -dc` into `-f -`"),
    (b"\xfd7zXZ", "compressed with xz; pipe it through `xz -dc` into `-f -`"),
    (b"BZh", "compressed with bzip2; pipe it through `bzip2 -dc` into `-f -`"),
    (b"PK\x03\x04", "a zip file; repack it with tar"),
];

/// Extracts an archive into a directory and makes it durable. After an error, a part remains.
pub(super) fn extract(root: &OwnedFd, input: impl Read, limits: Limits) -> io::Result<Summary> {
    let mut reader = TarReader {
        input: BufReader::with_capacity(BUFFER_BYTES, input),
        position: 0,
        buffer: vec![0; BLOCK_BYTES],
        builder: Builder::new(root, limits)?,
    };
    while let Some(member) = reader.next_member()? {
        let path = member.path();
        reader.extract(&member, &path).map_err(at(&path))?;
    }
    reader.check_trailer()?;
    reader.builder.finish()
}

/// A header with the extensions that preceded it.
struct Member {
    header: Header,
    pax: Pax,
}

struct TarReader<R> {
    input: BufReader<R>,
    /// The number of bytes consumed.
    position: u64,
    buffer: Vec<u8>,
    builder: Builder,
}

impl<R: Read> TarReader<R> {
    /// Returns the next entry's headers, or `None` at the end marker.
    fn next_member(&mut self) -> io::Result<Option<Member>> {
        let (mut pax, mut long_name, mut long_link) = (Pax::default(), None, None);
        while let Some(header) = self.read_header()? {
            match header.as_old().linkflag[0] {
                b'x' => pax = Pax::parse(&self.read_extension(&header)?)?,
                b'g' => check_global(&Pax::parse(&self.read_extension(&header)?)?)?,
                b'L' => long_name = Some(self.read_extension(&header)?),
                b'K' => long_link = Some(self.read_extension(&header)?),
                // The archive's label.
                b'V' => {}
                _ => {
                    for (keyword, text) in [("path", long_name), ("linkpath", long_link)] {
                        if let Some(text) = text {
                            pax.set(keyword, text.strip_suffix(b"\0").unwrap_or(&text));
                        }
                    }
                    return Ok(Some(Member { header, pax }));
                }
            }
        }
        if pax.keywords().next().is_some() || long_name.or(long_link).is_some() {
            return Err(invalid("the archive is damaged: its last header has no entry"));
        }
        Ok(None)
    }

    fn read_header(&mut self) -> io::Result<Option<Header>> {
        let (start, mut block) = (self.position, Vec::with_capacity(TAR_BLOCK_BYTES));
        self.position += (&mut self.input).take(512).read_to_end(&mut block)? as u64;
        if block.len() == TAR_BLOCK_BYTES {
            if block.iter().all(|byte| *byte == 0) {
                return Ok(None);
            }
            let header = Header::from_byte_slice(&block).clone();
            let mut expected = header.clone();
            expected.set_cksum();
            if header.cksum().is_ok_and(|sum| expected.cksum().ok() == Some(sum)) {
                return Ok(Some(header));
            }
        }
        let other = OTHER_FORMATS.iter().find(|(magic, _)| block.starts_with(magic));
        Err(match (start, block.len(), other) {
            (0, 0, _) => invalid("the archive is empty"),
            (0, _, Some((_, advice))) => invalid(format!("the archive is {advice}")),
            (0, _, None) => invalid("this is not a tar archive, or its first header is damaged"),
            (_, TAR_BLOCK_BYTES, _) => {
                invalid(format!("the archive is damaged: wrong header checksum at byte {start}"))
            }
            _ => truncated(),
        })
    }

    fn read_extension(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        let size = header.entry_size().map_err(invalid)?;
        if size > EXTENSION_BYTES_MAX {
            return Err(invalid(format!(
                "an extended header has {size} bytes; the limit is 1 MiB"
            )));
        }
        let mut bytes = vec![0; usize::try_from(size).map_err(invalid)?];
        self.read_exact(&mut bytes)?;
        self.skip_padding()?;
        Ok(bytes)
    }

    fn extract(&mut self, member: &Member, path: &Path) -> io::Result<()> {
        let mut entry = member.entry(path)?;
        if entry.path.is_empty() {
            // A volume is closed to other users, whichever directory the archive was made from.
            entry.attributes.mode &= !0o007;
        }
        self.builder.count_entry(&entry)?;
        let Kind::File(size) = entry.kind else { return self.builder.create(&entry).map(drop) };
        let extents = self.read_extents(member, size)?;
        let bytes = extents.iter().map(|extent| extent.end - extent.start).sum();
        self.builder.count_data(0, bytes)?;
        self.builder.summary.copied_bytes += bytes;
        let mut writer = self.builder.create(&entry)?.expect("a file has a writer");
        for extent in extents {
            for offset in extent.clone().step_by(BLOCK_BYTES) {
                let left = usize::try_from(extent.end - offset).unwrap_or(BLOCK_BYTES);
                let data = &mut self.buffer[..left.min(BLOCK_BYTES)];
                self.input.read_exact(data).map_err(explain_truncation)?;
                writer.write(offset, data)?;
            }
        }
        self.position += bytes;
        self.skip_padding()?;
        self.builder.finish_file(writer, &entry)
    }

    /// Returns the ranges of a file that the following data fills.
    fn read_extents(&mut self, member: &Member, size: u64) -> io::Result<Vec<Range<u64>>> {
        let mut map = SparseMap { extents: Vec::new(), size };
        let mut map_bytes = 0;
        if let Some(gnu) = member.header.as_gnu().filter(|it| it.typeflag == *b"S") {
            map.add_gnu(&gnu.sparse)?;
            let mut is_extended = gnu.is_extended();
            while is_extended {
                let mut more = GnuExtSparseHeader::new();
                self.read_exact(more.as_mut_bytes())?;
                map.add_gnu(more.sparse())?;
                is_extended = more.is_extended();
            }
        } else if member.pax.get("GNU.sparse.major").is_some() {
            let start = self.position;
            for _ in 0..self.read_line()? {
                map.add(self.read_line()?, self.read_line()?)?;
            }
            self.skip_padding()?;
            map_bytes = self.position - start;
        } else {
            map.add(0, size)?;
        }
        let bytes: u64 = map.extents.iter().map(|extent| extent.end - extent.start).sum();
        if member.stored_bytes()?.checked_sub(map_bytes) != Some(bytes) {
            return Err(invalid("the map of the sparse file does not match the size of its data"));
        }
        Ok(map.extents)
    }

    /// Reads a number of a sparse map.
    fn read_line(&mut self) -> io::Result<u64> {
        let mut line = Vec::new();
        self.position += (&mut self.input).take(21).read_until(b'\n', &mut line)? as u64;
        match line.strip_suffix(b"\n").and_then(parse_number) {
            Some(number) => Ok(number),
            None if self.input.fill_buf()?.is_empty() => Err(truncated()),
            None => Err(invalid("the map of the sparse file is malformed")),
        }
    }

    /// Reads to the end of the input. Data after the end marker would be lost silently.
    fn check_trailer(&mut self) -> io::Result<()> {
        let mut rest = Vec::new();
        (&mut self.input).take(TRAILER_BYTES_MAX + 1).read_to_end(&mut rest)?;
        if rest.len() as u64 > TRAILER_BYTES_MAX || rest.iter().any(|byte| *byte != 0) {
            let position = self.position;
            return Err(invalid(format!(
                "data follows the end of the archive at byte {position}; it is damaged, or \
                 several archives were concatenated"
            )));
        }
        if rest.len() < TAR_BLOCK_BYTES { Err(truncated()) } else { Ok(()) }
    }

    fn skip_padding(&mut self) -> io::Result<()> {
        let length = padding(self.position);
        self.read_exact(&mut [0; TAR_BLOCK_BYTES][..length])
    }

    fn read_exact(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.position += bytes.len() as u64;
        self.input.read_exact(bytes).map_err(explain_truncation)
    }
}

impl Member {
    fn path(&self) -> PathBuf {
        let long = self.pax.get("GNU.sparse.name").or_else(|| self.pax.get("path"));
        normalize(long.unwrap_or(&self.header.path_bytes()))
    }

    fn stored_bytes(&self) -> io::Result<u64> {
        self.pax.number("size")?.map_or_else(|| self.header.entry_size().map_err(invalid), Ok)
    }

    fn entry(&self, path: &Path) -> io::Result<Entry> {
        let (header, pax) = (&self.header, &self.pax);
        let id = |keyword: &str, field: io::Result<u64>| {
            let id = pax.number(keyword)?.map_or_else(|| field.map_err(invalid), Ok)?;
            u32::try_from(id).map_err(|_| invalid(format!("the {keyword} {id} is too large")))
        };
        let mtime = match pax.mtime()? {
            Some(mtime) => mtime,
            None => (header.mtime().map_err(invalid)?.cast_signed(), 0),
        };
        let attributes = Attributes {
            uid: id("uid", header.uid())?,
            gid: id("gid", header.gid())?,
            mode: header.mode().map_err(invalid)? & 0o7777,
            mtime,
            xattrs: pax.xattrs(),
        };
        let has_acl = attributes.xattrs.keys().any(|name| name.starts_with(b"system.posix_acl"));
        if !has_acl && pax.keywords().any(|keyword| keyword.starts_with("SCHILY.acl.")) {
            return Err(unsupported("ACLs in text form are not supported; use `tar --xattrs`"));
        }
        Ok(Entry { path: path.into(), kind: self.kind()?, attributes })
    }

    fn kind(&self) -> io::Result<Kind> {
        let (header, pax) = (&self.header, &self.pax);
        let field = header.link_name_bytes().unwrap_or_default();
        let target = pax.get("linkpath").unwrap_or(&field);
        if target.len() > PATH_BYTES_MAX + "./".len() {
            return Err(invalid(format!("the link's target exceeds {PATH_BYTES_MAX} bytes")));
        }
        let device = || {
            let numbers = header.device_major()?.zip(header.device_minor()?);
            numbers.ok_or_else(|| invalid("the device has no number"))
        };
        let is_sparse = pax.keywords().any(|keyword| keyword.starts_with("GNU.sparse."));
        Ok(match header.as_old().linkflag[0] {
            b'0' | 0 if is_sparse => match pax.number("GNU.sparse.realsize")? {
                Some(size) if pax.number("GNU.sparse.major")? == Some(1) => Kind::File(size),
                _ => return Err(unsupported("unknown sparse format; use --sparse-version=1.0")),
            },
            // Old archives mark a directory only by its name.
            0 if pax.get("path").is_none() && header.path_bytes().ends_with(b"/") => {
                Kind::Directory
            }
            b'0' | b'7' | 0 => Kind::File(self.stored_bytes()?),
            b'S' => {
                let gnu = header.as_gnu().ok_or_else(|| invalid("malformed sparse header"))?;
                Kind::File(gnu.real_size().map_err(invalid)?)
            }
            b'1' => Kind::HardLink(normalize(target).into()),
            b'2' => Kind::Symlink(OsString::from(OsStr::from_bytes(target))),
            b'3' => device().map(|(major, minor)| Kind::CharDevice(major, minor))?,
            b'4' => device().map(|(major, minor)| Kind::BlockDevice(major, minor))?,
            b'5' => Kind::Directory,
            b'6' => Kind::Fifo,
            b'D' | b'M' => {
                return Err(unsupported("incremental and multi-volume archives are not supported"));
            }
            other => {
                return Err(unsupported(format!("unknown entry type {:?}", char::from(other))));
            }
        })
    }
}

/// The data ranges of a file of this size.
struct SparseMap {
    extents: Vec<Range<u64>>,
    size: u64,
}

impl SparseMap {
    fn add(&mut self, offset: u64, length: u64) -> io::Result<()> {
        let start_min = self.extents.last().map_or(0, |last| last.end);
        let end = offset.checked_add(length).filter(|end| offset >= start_min && *end <= self.size);
        let end = end.ok_or_else(|| invalid("a range of the sparse file is out of place"))?;
        // One more is allowed for the empty range that marks the end.
        if self.extents.len() > EXTENTS_MAX {
            return Err(invalid(format!("the sparse file has more than {EXTENTS_MAX} ranges")));
        }
        self.extents.push(offset..end);
        Ok(())
    }

    fn add_gnu(&mut self, ranges: &[GnuSparseHeader]) -> io::Result<()> {
        let mut used = ranges.iter().take_while(|range| !range.is_empty());
        used.try_for_each(|it| {
            self.add(it.offset().map_err(invalid)?, it.length().map_err(invalid)?)
        })
    }
}

/// Drops `.` and repeated slashes. The builder rejects what remains of `..` and absolute paths.
fn normalize(path: &[u8]) -> PathBuf {
    Path::new(OsStr::from_bytes(path)).components().filter(|it| *it != Component::CurDir).collect()
}

/// Accepts a global header that only describes the archive, as `git archive` writes it.
fn check_global(pax: &Pax) -> io::Result<()> {
    match pax.keywords().find(|keyword| !matches!(&**keyword, "comment" | "GNU.volume.label")) {
        Some(keyword) => Err(unsupported(format!("the global keyword {keyword:?} is unsupported"))),
        None => Ok(()),
    }
}

fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the archive is truncated")
}

fn explain_truncation(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::UnexpectedEof { truncated() } else { error }
}
