//! Writes a tree as a POSIX tar archive. Files with holes use GNU tar's sparse format 1.0. Sockets
//! are left out, because the format has no type for them.

use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;

use tar::{EntryType, Header};

use super::entry::{Entry, Kind};
use super::pax::{EXTENTS_MAX, Pax, TAR_BLOCK_BYTES, padding};
use super::walk::{Contents, Node, walk};
use super::{BLOCK_BYTES, BUFFER_BYTES, Summary, acl};

/// The size of the name and link fields of a header.
const NAME_BYTES: usize = 100;
const ZEROS: [u8; TAR_BLOCK_BYTES] = [0; TAR_BLOCK_BYTES];
const CHANGED: &str = "changed during the export; something is still writing to the volume";

/// Returns the approximate size of a tree's archive. Fails for a tree that cannot be archived.
pub(crate) fn estimate_tar_bytes(root: &OwnedFd) -> io::Result<u64> {
    let block = TAR_BLOCK_BYTES as u64;
    let mut blocks = 2;
    walk(root, &mut |node| {
        let data = node.stat.stx_size.div_ceil(block).min(node.stat.stx_blocks);
        blocks += 3 + if node.linked_to.is_none() { data } else { 0 };
        Ok(true)
    })?;
    Ok(blocks * block)
}

/// Writes the archive of a tree that does not change. `check` runs before the end marker is
/// written, so that after any failure the archive is recognizably truncated.
pub(crate) fn write_tar(
    root: &OwnedFd,
    out: impl Write,
    check: impl FnOnce() -> io::Result<()>,
) -> io::Result<Summary> {
    let mut writer = TarWriter {
        out: BufWriter::with_capacity(BUFFER_BYTES, out),
        buffer: vec![0; BLOCK_BYTES],
        summary: Summary::default(),
    };
    let written = match walk(root, &mut |node| writer.append(node)) {
        Ok(0) => check(),
        Ok(_) => Err(io::Error::other(format!("a directory {CHANGED}"))),
        Err(error) => Err(error),
    };
    if let Err(error) = written {
        // Dropping the buffer would write it, and wait for a stalled client once more.
        drop(writer.out.into_parts());
        return Err(error);
    }
    writer.out.write_all(&[ZEROS; 2].concat())?;
    writer.out.flush()?;
    Ok(Summary { copied_bytes: writer.summary.bytes, ..writer.summary })
}

struct TarWriter<W: Write> {
    out: BufWriter<W>,
    buffer: Vec<u8>,
    summary: Summary,
}

impl<W: Write> TarWriter<W> {
    fn append(&mut self, node: &Node<'_>) -> io::Result<bool> {
        let (entry, contents) = node.read()?.ok_or_else(|| io::Error::other(CHANGED))?;
        let (mut header, mut pax) = (Header::new_ustar(), Pax::default());
        header.set_entry_type(match &entry.kind {
            Kind::Directory => EntryType::Directory,
            Kind::File(_) => EntryType::Regular,
            Kind::Symlink(_) => EntryType::Symlink,
            Kind::HardLink(_) => EntryType::Link,
            Kind::Fifo => EntryType::Fifo,
            Kind::CharDevice(..) => EntryType::Char,
            Kind::BlockDevice(..) => EntryType::Block,
            Kind::Socket => return Ok(false),
        });
        describe(&entry, &mut header, &mut pax)?;
        self.summary.entries += u64::from(!entry.path.is_empty());
        if let Some(contents) = contents {
            self.append_file(&entry, &contents, header, pax)?;
        } else {
            set_name(&archived_name(&entry), &mut header, &mut pax);
            self.write_headers(header, &pax, 0)?;
        }
        Ok(true)
    }

    fn append_file(
        &mut self,
        entry: &Entry,
        contents: &Contents,
        mut header: Header,
        mut pax: Pax,
    ) -> io::Result<()> {
        let Kind::File(size) = entry.kind else { unreachable!("only files have contents") };
        let extents = extents(contents, size)?;
        let bytes: u64 = extents.iter().map(|extent| extent.end - extent.start).sum();
        let mut map = Vec::new();
        if bytes == size {
            set_name(&archived_name(entry), &mut header, &mut pax);
        } else {
            pax.set("GNU.sparse.major", "1");
            pax.set("GNU.sparse.minor", "0");
            pax.set_path("GNU.sparse.name", &archived_name(entry));
            pax.set("GNU.sparse.realsize", size.to_string());
            // A reader that does not know the format extracts the raw data under this name.
            let name = format!("./GNUSparseFile.0/{}", self.summary.entries);
            set_name(name.as_bytes(), &mut header, &mut pax);
            map = sparse_map(&extents, size);
        }
        self.write_headers(header, &pax, map.len() as u64 + bytes)?;
        self.out.write_all(&map)?;
        for extent in extents {
            contents.read(extent, &mut self.buffer, |_, data| self.out.write_all(data))?;
        }
        if contents.has_changed()? {
            return Err(io::Error::other(CHANGED));
        }
        self.summary.bytes += bytes;
        self.out.write_all(&ZEROS[..padding(bytes)])
    }

    fn write_headers(&mut self, mut header: Header, pax: &Pax, size: u64) -> io::Result<()> {
        let records = pax.encode();
        let mut extended = Header::new_ustar();
        extended.set_entry_type(EntryType::XHeader);
        extended.set_path("PaxHeader")?;
        extended.set_mode(0o600);
        extended.set_uid(0);
        extended.set_gid(0);
        extended.set_size(records.len() as u64);
        extended.set_cksum();
        header.set_size(size);
        header.set_cksum();
        let fill = &ZEROS[..padding(records.len() as u64)];
        self.out.write_all(&[&extended.as_bytes()[..], &records, fill, header.as_bytes()].concat())
    }
}

/// Sets everything but the name and size. Owners are numeric, since tasks may have their own users.
fn describe(entry: &Entry, header: &mut Header, pax: &mut Pax) -> io::Result<()> {
    let attributes = &entry.attributes;
    header.set_mode(attributes.mode);
    header.set_uid(attributes.uid.into());
    header.set_gid(attributes.gid.into());
    header.set_mtime(attributes.mtime.0.try_into().unwrap_or_default());
    pax.set_mtime(attributes.mtime);
    attributes.xattrs.iter().for_each(|(name, value)| pax.set_xattr(name, value));
    acl::write(attributes, pax);
    let target = match &entry.kind {
        Kind::Symlink(target) => target.as_bytes().to_vec(),
        Kind::HardLink(first) => [b"./", first.as_bytes()].concat(),
        Kind::CharDevice(major, minor) | Kind::BlockDevice(major, minor) => {
            return header.set_device_major(*major).and(header.set_device_minor(*minor));
        }
        Kind::Directory | Kind::File(_) | Kind::Fifo | Kind::Socket => return Ok(()),
    };
    set_text(&target, &mut header.as_old_mut().linkname, "linkpath", pax);
    Ok(())
}

fn archived_name(entry: &Entry) -> Vec<u8> {
    let has_slash = entry.kind == Kind::Directory && !entry.path.is_empty();
    let suffix = if has_slash { "/" } else { "" };
    ["./".as_bytes(), entry.path.as_bytes(), suffix.as_bytes()].concat()
}

fn set_name(name: &[u8], header: &mut Header, pax: &mut Pax) {
    set_text(name, &mut header.as_old_mut().name, "path", pax);
}

/// Fills a header field, and adds a pax record if the text does not fit.
fn set_text(text: &[u8], field: &mut [u8; NAME_BYTES], keyword: &str, pax: &mut Pax) {
    let length = text.len().min(NAME_BYTES);
    field[..length].copy_from_slice(&text[..length]);
    if length < text.len() {
        pax.set_path(keyword, text);
    }
}

/// Returns a file's data ranges. At the limit, the last one covers the rest of the file.
fn extents(contents: &Contents, size: u64) -> io::Result<Vec<Range<u64>>> {
    let mut extents: Vec<Range<u64>> = Vec::new();
    while let Some(extent) = contents.extent_from(extents.last().map_or(0, |last| last.end))? {
        let is_last = extents.len() + 1 == EXTENTS_MAX;
        extents.push(if is_last { extent.start..size } else { extent });
    }
    Ok(extents)
}

/// Encodes the number of ranges and then their offsets and lengths, one number per line.
fn sparse_map(extents: &[Range<u64>], size: u64) -> Vec<u8> {
    // GNU tar extends a file that ends in a hole only if an empty range marks its end.
    let end = extents.last().is_none_or(|last| last.end < size).then_some(size..size);
    let mut map = format!("{}\n", extents.len() + usize::from(end.is_some())).into_bytes();
    for extent in extents.iter().chain(&end) {
        map.extend(format!("{}\n{}\n", extent.start, extent.end - extent.start).bytes());
    }
    map.resize(map.len().next_multiple_of(TAR_BLOCK_BYTES), 0);
    map
}
