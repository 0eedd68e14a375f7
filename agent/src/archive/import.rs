//! Makes an import all or nothing. A marker file in the work directory exists from before the first
//! write until the tree is durable. If the import fails, or the agent finds the marker at its next
//! start, the volume is emptied again.

use std::fs;
use std::io::{self, Read};
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use resources::types::id::Seq;
use ring::digest::{SHA256, digest};

use super::builder::{Builder, Limits, remove};
use super::entry::{Attributes, Entry, Inode, Kind};
use super::walk::{LOST_AND_FOUND, is_mount_root, open_directory, root_names, sorted_names};
use super::{Member, Summary, TarReader, at, unsupported};
use crate::core::event::VolumeKey;
use crate::storage::failpoint;

/// The directory of the markers, in the work directory.
const MARKERS: &str = "imports";

/// The marker of one volume. It holds the attributes that the volume's root had before.
#[derive(Debug, Clone)]
pub(crate) struct ImportMarker(PathBuf);

impl ImportMarker {
    /// `create_seq` keeps the marker from applying to a later volume with the same name.
    pub(crate) fn of(work_dir: &Path, key: &VolumeKey, create_seq: Seq) -> Self {
        let name = digest(&SHA256, format!("{create_seq} {key}").as_bytes());
        Self(work_dir.join(MARKERS).join(hex::encode(name)))
    }

    /// Returns whether an import has begun and was neither completed nor rolled back.
    pub(crate) fn exists(&self) -> bool {
        self.0.try_exists().unwrap_or(true)
    }

    /// Extracts a tar archive into an empty volume. A volume with contents gives
    /// `DirectoryNotEmpty`.
    pub(crate) fn import(
        &self,
        root: &OwnedFd,
        archive: impl Read,
        limits: Limits,
    ) -> io::Result<Summary> {
        if let Some(name) = root_names(root.as_fd())?.first() {
            let message = format!("the volume is not empty: it contains {name:?}; use a new one");
            return Err(io::Error::new(io::ErrorKind::DirectoryNotEmpty, message));
        }
        self.create(root)?;
        failpoint::pass("an import is marked");
        let imported = extract(root, archive, limits).and_then(|summary| {
            failpoint::pass("an archive is extracted");
            self.remove().map(|()| summary)
        });
        imported.map_err(|error| match self.roll_back(root) {
            Ok(()) => error,
            Err(second) => io::Error::other(format!("{error}; cannot empty it again: {second}")),
        })
    }

    /// Returns the volume to its state before the import.
    pub(crate) fn roll_back(&self, root: &OwnedFd) -> io::Result<()> {
        let attributes: Attributes =
            msgpack::decode(&fs::read(&self.0)?).map_err(io::Error::other)?;
        let inode = Inode::Open(root.as_fd());
        empty(root)?;
        inode.set_attributes(&attributes, &Kind::Directory)?;
        rustix::fs::syncfs(root)?;
        self.remove()
    }

    fn create(&self, root: &OwnedFd) -> io::Result<()> {
        let inode = Inode::Open(root.as_fd());
        let attributes = inode.attributes(&inode.stat()?)?;
        if let Some(directory) = self.0.parent() {
            durable::create_dir_all(directory, 0o777)?;
        }
        let mut bytes = Vec::new();
        msgpack::try_append_compact(&mut bytes, &attributes).map_err(io::Error::other)?;
        durable::write(&self.0, bytes, 0o600).map_err(at(&self.0))
    }

    fn remove(&self) -> io::Result<()> {
        durable::remove_file(&self.0)
    }
}

/// Removes the contents of a volume. The `lost+found` of a whole disk stays.
pub(crate) fn empty(root: &OwnedFd) -> io::Result<()> {
    let is_disk = is_mount_root(&Inode::Open(root.as_fd()).stat()?);
    for name in root_names(root.as_fd())? {
        match open_directory(root, &name) {
            Ok(kept) if is_disk && name == LOST_AND_FOUND => {
                let names = sorted_names(kept.as_fd())?;
                names.iter().try_for_each(|name| remove(kept.as_fd(), name))?;
            }
            _ => remove(root.as_fd(), &name)?,
        }
    }
    Ok(())
}

/// Extracts an archive into a directory and makes it durable. After an error, a part remains.
fn extract(root: &OwnedFd, archive: impl Read, limits: Limits) -> io::Result<Summary> {
    let mut reader = TarReader::new(archive)?;
    let mut builder = Builder::new(root, limits)?.limiting_allocation()?;
    while let Some(member) = reader.next_member()? {
        extract_member(&mut reader, &member, &mut builder).map_err(at(&member.path))?;
    }
    reader.check_trailer()?;
    builder.finish()
}

fn extract_member(
    reader: &mut TarReader<'_>,
    member: &Member,
    builder: &mut Builder,
) -> io::Result<()> {
    let (attributes, skipped) = member.attributes()?;
    let mut entry =
        Entry { path: member.path.clone().into(), kind: member.kind.clone(), attributes };
    if entry.path.is_empty() {
        // A volume is closed to other users, whichever directory the archive was made from.
        entry.attributes.mode &= !0o007;
    }
    builder.summary.skipped_attributes += skipped;
    builder.count_entry(&entry)?;
    let Some(mut writer) = builder.create(&entry)? else {
        builder.reserve(member.data_bytes())?;
        return check_listing(reader, member);
    };
    builder.count_data(0, member.data_bytes())?;
    builder.allocate_extents(&member.extents)?;
    builder.summary.copied_bytes += member.data_bytes();
    reader.read_data(member, |offset, data| writer.write(offset, data))?;
    builder.finish_file(writer, &entry)
}

/// Refuses an incremental archive that needs an earlier one. In the listing of a directory, each
/// name ends with a zero, and starts with `N` if the file was left out.
fn check_listing(reader: &mut TarReader<'_>, member: &Member) -> io::Result<()> {
    let mut previous = 0;
    reader.read_data(member, |_, data| {
        if data.iter().any(|byte| std::mem::replace(&mut previous, *byte) == 0 && *byte == b'N') {
            return Err(unsupported("the incremental archive omits files; import a full one"));
        }
        Ok(())
    })
}

/// Removes all markers except these. The others belong to volumes that were destroyed.
pub(crate) fn retain_markers(work_dir: &Path, kept: &[ImportMarker]) -> io::Result<()> {
    let entries = match fs::read_dir(work_dir.join(MARKERS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if !kept.iter().any(|marker| marker.0 == path) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
