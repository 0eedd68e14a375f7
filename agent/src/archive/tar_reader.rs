//! Reads tar archives in the POSIX, ustar, GNU and V7 formats, for imports and for the fetcher. The
//! `tar` crate only decodes the fixed headers: its reader has no size limits, fills holes with
//! zeros, and does not tell whether an archive is cut off between two entries.

use std::ffi::{OsStr, OsString};
use std::io::{self, BufRead as _, BufReader, Cursor, Read};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use tar::{GnuExtSparseHeader, GnuSparseHeader, Header};

use super::compression::decompress;
use super::entry::{Attributes, Kind};
use super::pax::{EXTENTS_MAX, Pax, SPARSE_MAP, TAR_BLOCK_BYTES, padding, parse_number};
use super::{BLOCK_BYTES, BUFFER_BYTES, PATH_BYTES_MAX, acl, at, invalid, unsupported};

/// The maximum size of an extended header or a long name.
const EXTENSION_BYTES_MAX: u64 = 1 << 20;
/// The maximum number of such headers and labels before an entry.
const EXTENSIONS_MAX: usize = 32;
/// The maximum amount that is read after the end marker.
const TRAILER_BYTES_MAX: u64 = 16 << 20;
/// The position of the checksum in a header.
const CHECKSUM: Range<usize> = 148..156;
/// The first bytes of other archive formats.
const OTHER_FORMATS: [(&[u8], &str); 3] =
    [(b"PK\x03\x04", "zip"), (b"07070", "cpio"), (b"7z\xbc\xaf", "7-Zip")];
/// The namespaces of Linux's extended attributes.
const XATTR_NAMESPACES: [&[u8]; 5] = [b"user.", b"trusted.", b"security.", b"system.", b"btrfs."];

/// An entry of an archive.
pub(crate) struct Member {
    /// It may be absolute or contain `..`.
    pub(crate) path: PathBuf,
    pub(crate) kind: Kind,
    /// The ranges of a file that the data fills, in order. The rest are holes.
    pub(super) extents: Vec<Range<u64>>,
    headers: Headers,
}

/// A header with the extensions that preceded it.
struct Headers {
    header: Header,
    pax: Pax,
}

pub(crate) struct TarReader<'a> {
    input: BufReader<Box<dyn Read + 'a>>,
    /// The number of bytes consumed, after decompression.
    position: u64,
    buffer: Vec<u8>,
    /// The defaults from global headers.
    global: Pax,
}

impl<'a> TarReader<'a> {
    /// Starts to read an archive, which may be compressed.
    pub(crate) fn new(mut input: impl Read + 'a) -> io::Result<Self> {
        let start = read_block(&mut input)?;
        let input = Cursor::new(start.clone()).chain(input);
        // The first name in a plain archive may look like the start of a compressed one.
        let input: Box<dyn Read + 'a> = match parse_header(&start) {
            Some(_) => Box::new(input),
            None => decompress(&start, BufReader::with_capacity(BUFFER_BYTES, input))?,
        };
        Ok(Self {
            input: BufReader::with_capacity(BUFFER_BYTES, input),
            position: 0,
            buffer: vec![0; BLOCK_BYTES],
            global: Pax::default(),
        })
    }

    /// Returns the next entry, or `None` at the end marker or the end of the input. The caller must
    /// have read the data of the previous entry, whatever its kind.
    pub(crate) fn next_member(&mut self) -> io::Result<Option<Member>> {
        let Some(headers) = self.read_headers()? else { return Ok(None) };
        let path = normalize(&headers.name());
        let kind = headers.kind().map_err(at(&path))?;
        let extents = self.read_extents(&headers, &kind).map_err(at(&path))?;
        Ok(Some(Member { path, kind, extents, headers }))
    }

    /// Passes the data of the latest entry to `each`, in pieces with their offsets.
    pub(crate) fn read_data(
        &mut self,
        member: &Member,
        mut each: impl FnMut(u64, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        for extent in &member.extents {
            for offset in extent.clone().step_by(BLOCK_BYTES) {
                let left = usize::try_from(extent.end - offset).unwrap_or(BLOCK_BYTES);
                let data = &mut self.buffer[..left.min(BLOCK_BYTES)];
                self.input.read_exact(data).map_err(explain_truncation)?;
                each(offset, data)?;
            }
        }
        self.position += member.data_bytes();
        self.skip_padding()
    }

    fn read_headers(&mut self) -> io::Result<Option<Headers>> {
        let (mut records, mut long_name, mut long_link) = (None, None, None);
        for _ in 0..=EXTENSIONS_MAX {
            let Some(header) = self.read_header()? else {
                return match records.or(long_name).or(long_link) {
                    None => Ok(None),
                    Some(_) if self.input.fill_buf()?.is_empty() => Err(truncated()),
                    Some(_) => Err(invalid("the archive is damaged: its last header has no entry")),
                };
            };
            match header.as_old().linkflag[0] {
                b'x' | b'X' => records = Some(self.read_extension(&header)?),
                b'g' => {
                    self.read_extension(&header).and_then(|it| self.global.extend_global(&it))?
                }
                b'L' => long_name = Some(self.read_extension(&header)?),
                b'K' => long_link = Some(self.read_extension(&header)?),
                // The archive's label.
                b'V' => drop(self.read_extension(&header)?),
                _ => {
                    let mut pax = self.global.clone();
                    for (keyword, text) in [("path", long_name), ("linkpath", long_link)] {
                        if let Some(text) = text {
                            pax.set(keyword, text.split(|it| *it == 0).next().unwrap_or_default());
                        }
                    }
                    pax.extend(&records.unwrap_or_default())?;
                    return Ok(Some(Headers { header, pax }));
                }
            }
        }
        Err(invalid(format!("an entry has more than {EXTENSIONS_MAX} extended headers")))
    }

    fn read_header(&mut self) -> io::Result<Option<Header>> {
        let (start, block) = (self.position, read_block(&mut self.input)?);
        self.position += block.len() as u64;
        if self.position >= TAR_BLOCK_BYTES as u64 && block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        if let Some(header) = parse_header(&block) {
            return Ok(Some(header.clone()));
        }
        let other = OTHER_FORMATS.iter().find(|(magic, _)| block.starts_with(magic));
        Err(match (start, block.len(), other) {
            (0, 0, _) => invalid("the archive is empty"),
            (0, _, Some((_, name))) => {
                invalid(format!("the archive is a {name} file; repack it with tar"))
            }
            (0, _, None) => invalid("this is not a tar archive, or its first header is damaged"),
            (_, TAR_BLOCK_BYTES, _) => {
                invalid(format!("the archive is damaged: wrong header checksum at byte {start}"))
            }
            _ => truncated(),
        })
    }

    fn read_extension(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        let size = number(&header.as_old().size, header.entry_size())?;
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

    /// Returns the ranges of a file that the following data fills.
    fn read_extents(&mut self, headers: &Headers, kind: &Kind) -> io::Result<Vec<Range<u64>>> {
        let size = match kind {
            Kind::File(size) => *size,
            // In an incremental archive, the data of a directory lists its names.
            _ if headers.header.as_old().linkflag == *b"D" => headers.stored_bytes()?,
            _ => return Ok(Vec::new()),
        };
        let mut map = SparseMap { extents: Vec::new(), size };
        let mut map_bytes = 0;
        if let Some(gnu) = headers.header.as_gnu().filter(|it| it.typeflag == *b"S") {
            map.add_gnu(&gnu.sparse)?;
            let mut is_extended = gnu.is_extended();
            while is_extended {
                let mut more = GnuExtSparseHeader::new();
                self.read_exact(more.as_mut_bytes())?;
                map.add_gnu(more.sparse())?;
                is_extended = more.is_extended();
            }
        } else if let Some(text) = headers.pax.get(SPARSE_MAP) {
            map.add_text(text)?;
        } else if headers.pax.get("GNU.sparse.major").is_some() {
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
        if headers.stored_bytes()?.checked_sub(map_bytes) != Some(bytes) {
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
            None => Err(malformed_map()),
        }
    }

    /// Returns what follows the last entry. Reading it verifies a compressed stream's checksum.
    pub(crate) fn read_trailer(&mut self) -> io::Result<Vec<u8>> {
        let mut rest = Vec::new();
        (&mut self.input).take(TRAILER_BYTES_MAX + 1).read_to_end(&mut rest)?;
        Ok(rest)
    }

    /// Requires a complete end marker. Data after it would be lost silently.
    pub(super) fn check_trailer(&mut self) -> io::Result<()> {
        let rest = self.read_trailer()?;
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
    /// Returns the size of the data, without holes.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.extents.iter().map(|extent| extent.end - extent.start).sum()
    }

    pub(crate) fn mode(&self) -> io::Result<u32> {
        Ok(self.headers.header.mode().map_err(invalid)? & 0o7777)
    }

    /// Returns seconds since 1970, and nanoseconds.
    pub(crate) fn mtime(&self) -> io::Result<(i64, u32)> {
        let Headers { header, pax } = &self.headers;
        let fixed = || Ok((number(&header.as_old().mtime, header.mtime())?.cast_signed(), 0));
        pax.mtime()?.map_or_else(fixed, Ok)
    }

    /// Returns the attributes that Linux can store, and the number of others.
    pub(super) fn attributes(&self) -> io::Result<(Attributes, u64)> {
        let Headers { header, pax } = &self.headers;
        let id = |keyword: &str, field: io::Result<u64>| {
            let id = pax.number(keyword)?.map_or(field, Ok)?;
            u32::try_from(id).map_err(|_| invalid(format!("the {keyword} {id} is too large")))
        };
        let mut xattrs = pax.xattrs()?;
        // The keyword holds an NFSv4 ACL of macOS or FreeBSD.
        let total = xattrs.len() + usize::from(pax.get("SCHILY.acl.ace").is_some());
        xattrs.retain(|name, _| XATTR_NAMESPACES.iter().any(|prefix| name.starts_with(prefix)));
        let skipped = (total - xattrs.len()) as u64;
        let mut attributes = Attributes {
            uid: id("uid", number(&header.as_old().uid, header.uid()))?,
            gid: id("gid", number(&header.as_old().gid, header.gid()))?,
            mode: self.mode()?,
            mtime: self.mtime()?,
            xattrs,
        };
        acl::read(pax, &mut attributes)?;
        Ok((attributes, skipped))
    }
}

impl Headers {
    fn name(&self) -> Vec<u8> {
        // For a sparse file, GNU tar puts a placeholder in `path`. bsdtar puts the name there, and
        // cuts the one in its own keyword if it is not valid in the locale.
        let path = self.pax.get("path");
        let real = path.filter(|path| !String::from_utf8_lossy(path).contains("GNUSparseFile."));
        let long = real.or_else(|| self.pax.get("GNU.sparse.name")).or(path);
        long.map_or_else(|| self.header.path_bytes().into_owned(), Vec::from)
    }

    fn stored_bytes(&self) -> io::Result<u64> {
        let fixed = || number(&self.header.as_old().size, self.header.entry_size());
        self.pax.number("size")?.map_or_else(fixed, Ok)
    }

    /// Returns the length of a regular file, including holes.
    fn file_bytes(&self) -> io::Result<u64> {
        let size =
            self.pax.number("GNU.sparse.realsize")?.or(self.pax.number("GNU.sparse.size")?);
        match (self.pax.number("GNU.sparse.major")?, size) {
            (None, None) => self.stored_bytes(),
            (None | Some(0 | 1), Some(size)) => Ok(size),
            _ => Err(unsupported("unknown sparse format; use --sparse-version=1.0")),
        }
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
        Ok(match header.as_old().linkflag[0] {
            // Old archives mark a directory only by its name.
            b'0' | 0 if self.name().ends_with(b"/") => Kind::Directory,
            b'0' | b'7' | 0 => Kind::File(self.file_bytes()?),
            b'S' => {
                let gnu = header.as_gnu().ok_or_else(|| invalid("malformed sparse header"))?;
                Kind::File(gnu.real_size().map_err(invalid)?)
            }
            b'1' => Kind::HardLink(normalize(target).into()),
            b'2' => Kind::Symlink(OsString::from(OsStr::from_bytes(target))),
            b'3' => device().map(|(major, minor)| Kind::CharDevice(major, minor))?,
            b'4' => device().map(|(major, minor)| Kind::BlockDevice(major, minor))?,
            b'5' | b'D' => Kind::Directory,
            b'6' => Kind::Fifo,
            b'M' => {
                return Err(unsupported("multi-volume archives are not supported"));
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

    fn add_text(&mut self, text: &[u8]) -> io::Result<()> {
        let numbers = text.strip_suffix(b",").unwrap_or(text).split(|byte| *byte == b',');
        let mut numbers = numbers.map(parse_number);
        while let Some(offset) = numbers.next() {
            let (offset, length) =
                offset.zip(numbers.next().flatten()).ok_or_else(malformed_map)?;
            self.add(offset, length)?;
        }
        Ok(())
    }

    fn add_gnu(&mut self, ranges: &[GnuSparseHeader]) -> io::Result<()> {
        let mut used = ranges.iter().take_while(|range| !range.is_empty());
        used.try_for_each(|it| {
            self.add(it.offset().map_err(invalid)?, it.length().map_err(invalid)?)
        })
    }
}

/// Drops `.` and repeated slashes.
fn normalize(path: &[u8]) -> PathBuf {
    Path::new(OsStr::from_bytes(path)).components().filter(|it| *it != Component::CurDir).collect()
}

/// Reads one block, or less at the end of the input.
fn read_block(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut block = Vec::with_capacity(TAR_BLOCK_BYTES);
    input.take(TAR_BLOCK_BYTES as u64).read_to_end(&mut block)?;
    Ok(block)
}

/// Returns the header in a block if its checksum is right. Some old programs add signed bytes.
fn parse_header(block: &[u8]) -> Option<&Header> {
    let header = (block.len() == TAR_BLOCK_BYTES).then(|| Header::from_byte_slice(block))?;
    let stored = i64::from(header.cksum().ok()?);
    let bytes = block[..CHECKSUM.start].iter().chain(&[b' '; 8]).chain(&block[CHECKSUM.end..]);
    let sum = |value: fn(u8) -> i64| bytes.clone().copied().map(value).sum::<i64>();
    (sum(i64::from) == stored || sum(|byte| byte.cast_signed().into()) == stored).then_some(header)
}

/// Returns the parsed value of a numeric field. A blank one is zero, as in GNU tar.
fn number(field: &[u8], parsed: io::Result<u64>) -> io::Result<u64> {
    if field.iter().all(|byte| matches!(byte, 0 | b' ')) { Ok(0) } else { parsed.map_err(invalid) }
}

fn malformed_map() -> io::Error {
    invalid("the map of the sparse file is malformed")
}

fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the archive is truncated")
}

fn explain_truncation(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::UnexpectedEof { truncated() } else { error }
}
