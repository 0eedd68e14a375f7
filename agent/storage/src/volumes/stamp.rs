//! A stamp records which order of which agent created the volume in a directory. It identifies the
//! directory when device and inode numbers cannot: device numbers change at a reboot, a restore
//! changes inodes, and a mount keeps its root from one volume to the next.
//!
//! A stamp is stored twice, as JSON and never among the volume's files:
//!
//! - as an extended attribute of the directory, which `cp -a` and `rsync -X` preserve;
//! - on ROOT and PATH disks also in `<root>/volumes/stamps/<role>/<id>`, for file systems and
//!   backup tools without extended attributes. That file records its own inode, which shows whether
//!   the whole disk was restored or only the volume's directory was replaced.
//!
//! The owner and the order tie the directory to the volume's history, which is in the checkpoint
//! (`agent/core/src/copies.rs`). A directory whose stamp has another uid than the checkpoint holds
//! another volume's data, and is neither used nor removed.
//!
//! Older agents wrote only the attribute, as `<device>:<inode>/<checkpoint id>/<order>`.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use agent_core::event::{Marker, VolumeRecord};
use rustix::fs::{AtFlags, Mode, OFlags, XattrFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use tracing::warn;

use agent_protocol::copy::Flaw;
use resources::types::id::{CheckpointId, Seq, VolumeUid};

use super::VolumeLocation;
use super::directory::{IfMissing, marker_of, open_parent};
use crate::limits::Limit;
use crate::{checkpoint, health};

/// Upper bound on the size of a stamp.
const BYTES_MAX: usize = 4_096;

/// The creator of the volume in a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    /// The id of the agent's work directory.
    pub(super) owner: CheckpointId,
    /// The path of that work directory; older agents did not record it.
    pub(super) work_dir: Option<String>,
    /// Its CREATE order.
    pub(super) seq: Seq,
    /// `<role>:<id>`; earlier agents did not record it.
    pub(super) volume: Option<String>,
    /// The directory that was stamped. On any other, the stamp is a copy.
    pub(super) directory: Marker,
    /// Whether a DESTROY has emptied this mount since.
    pub(super) is_destroyed: bool,
    /// The volume's hard limit, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) limit: Option<Limit>,
    /// The volume's identity, if the agent knew it when it wrote the stamp.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "uid_as_text")]
    pub(super) uid: Option<VolumeUid>,
}

/// Stores a uid as lists show it, so that an operator can compare the two.
mod uid_as_text {
    use resources::types::id::VolumeUid;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer, de};

    pub(super) fn serialize<S: Serializer>(
        uid: &Option<VolumeUid>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        uid.map(|it| it.to_string()).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<VolumeUid>, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?;
        text.map(|it| it.parse().map_err(de::Error::custom)).transpose()
    }
}

/// Contents of a stamp file.
#[derive(Serialize, Deserialize)]
struct StampFile {
    stamp: Stamp,
    /// The identity of this file when it was written.
    file: Marker,
}

/// The result of comparing a volume's directory with its checkpoint record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The volume, in its original directory or restored.
    Same,
    /// A later order of this agent has created a volume there: the checkpoint is an old copy.
    Later,
    /// Another agent has created a volume there.
    Foreign,
    /// It would count as the volume, but its stamp has this other uid.
    OtherUid(VolumeUid),
    /// Another directory or file system.
    Different,
}

/// A directory at a volume's path, with its stamps.
#[derive(Debug)]
pub(super) struct StampedDirectory {
    pub(super) marker: Marker,
    attribute: Option<Stamp>,
    /// The stamp in the stamp file, and whether that file is a copy of the original.
    file: Option<(Stamp, bool)>,
    /// Whether there is a stamp at all, readable or not.
    pub(super) is_stamped: bool,
    /// Whether either stamp exists and cannot be parsed.
    is_unreadable: bool,
}

impl StampedDirectory {
    pub(super) fn read(location: &VolumeLocation, directory: &OwnedFd) -> rustix::io::Result<Self> {
        let mut value = [0; BYTES_MAX];
        let length = rustix::fs::fgetxattr(directory, attribute_name(), &mut value[..]);
        let attribute = length.ok().map(|length| parse(&value[..length]));
        let file = open_file(location, OFlags::RDONLY, IfMissing::Fail).ok().map(read_file);
        // Stamps that a failing disk withholds are not missing. New ones would lack the limit.
        if let (Err(errno), None | Some(None)) = (length, &file)
            && health::is_failure(&errno.into())
        {
            return Err(errno);
        }
        Ok(Self {
            marker: marker_of(directory)?,
            is_stamped: attribute.is_some() || file.is_some(),
            is_unreadable: attribute == Some(None) || file == Some(None),
            attribute: attribute.flatten(),
            file: file.flatten(),
        })
    }

    /// Returns all stamps, including copied ones.
    pub(super) fn stamps(&self) -> impl Iterator<Item = &Stamp> {
        self.attribute.iter().chain(self.file.iter().map(|(stamp, _)| stamp))
    }

    /// Returns the hard limit of the volume in this directory.
    pub(super) fn limit(&self) -> Option<Limit> {
        self.original().or_else(|| self.stamps().next())?.limit
    }

    /// Returns the uids in the stamps that were written for this directory, or for the volume that
    /// this order created.
    pub(super) fn uids(
        &self,
        owner: &CheckpointId,
        volume: &str,
        seq: Seq,
    ) -> impl Iterator<Item = VolumeUid> {
        let applies = move |stamp: &&Stamp| {
            stamp.directory.is_same(self.marker)
                || (&stamp.owner, stamp.volume.as_deref(), stamp.seq) == (owner, Some(volume), seq)
        };
        self.stamps().filter(applies).filter_map(|stamp| stamp.uid)
    }

    /// Returns the stamp that was written for this directory. A stamp copied here with another
    /// volume's files proves nothing.
    pub(super) fn original(&self) -> Option<&Stamp> {
        self.stamps().find(|stamp| stamp.directory.is_same(self.marker))
    }

    pub(super) fn verdict(
        &self,
        owner: &CheckpointId,
        volume: &str,
        record: &VolumeRecord,
    ) -> Verdict {
        let matches_record = |stamp: &Stamp| {
            let is_volume = match &stamp.volume {
                Some(name) => name == volume,
                None => stamp.directory.is_same(record.marker),
            };
            stamp.owner == *owner && stamp.seq == record.create_seq && is_volume
        };
        let restored = self.file.iter().filter(|(_, is_copy)| *is_copy).map(|(stamp, _)| stamp);
        // The original counts too: a start renews the stamp before it updates the record.
        let mut stamps = self.attribute.iter().chain(restored).chain(self.original());
        let has_matching_stamp = stamps.any(matches_record);
        match self.original() {
            Some(stamp) if stamp.owner != *owner => Verdict::Foreign,
            Some(stamp) if stamp.seq > record.create_seq => Verdict::Later,
            _ if record.marker == Marker::UNKNOWN => Verdict::Different,
            _ if has_matching_stamp || self.marker.is_same(record.marker) => {
                let mut uids = self.uids(owner, volume, record.create_seq);
                let other = record.uid.and_then(|own| uids.find(|it| *it != own));
                other.map_or(Verdict::Same, Verdict::OtherUid)
            }
            _ => Verdict::Different,
        }
    }

    /// Compares both stamps with the one that the directory should have.
    pub(super) fn flaw(&self, location: &VolumeLocation, expected: &Stamp) -> Option<Flaw> {
        let is_changed = |stamp: &Stamp| {
            (&stamp.owner, stamp.seq) != (&expected.owner, expected.seq)
                || (stamp.volume.is_some() && stamp.volume != expected.volume)
        };
        let is_missing = match location {
            VolumeLocation::Mount(_) => self.attribute.is_none(),
            VolumeLocation::Directory { .. } => self.file.is_none(),
        };
        if self.stamps().any(|stamp| !stamp.directory.is_same(self.marker)) {
            Some(Flaw::Duplicated)
        } else if self.is_unreadable || self.stamps().any(is_changed) {
            Some(Flaw::Damaged)
        } else {
            is_missing.then_some(Flaw::Missing)
        }
    }

    /// Returns whether writing `stamp` would change nothing.
    pub(super) fn is_current(&self, location: &VolumeLocation, stamp: &Stamp) -> bool {
        let matches_stamp =
            |found: &Stamp| Stamp { is_destroyed: false, ..found.clone() } == *stamp;
        let is_file_current =
            self.file.as_ref().is_some_and(|(found, is_copy)| matches_stamp(found) && !is_copy);
        match location {
            VolumeLocation::Mount(_) => self.attribute.as_ref().is_some_and(matches_stamp),
            VolumeLocation::Directory { .. } => {
                is_file_current
                    && !self.is_unreadable
                    && self.attribute.as_ref().is_none_or(matches_stamp)
            }
        }
    }
}

impl Stamp {
    /// Returns whether the work directory that wrote the stamp is known to have been wiped.
    pub(super) fn is_orphaned(&self) -> bool {
        let Some(work_dir) = &self.work_dir else { return false };
        let id = checkpoint::read_id_file(Path::new(work_dir));
        id.is_ok_and(|id| id.as_deref() != Some(self.owner.as_str()))
    }

    /// Stamps a directory, as far as its file system allows. The attribute is durable with the
    /// directory's next sync. The file is synced only if it records a limit: each start
    /// rewrites any other that was lost.
    pub(super) fn write_to(&self, location: &VolumeLocation, directory: &OwnedFd) {
        let value = serde_json::to_vec(self).expect("a stamp is plain data");
        let attribute =
            match rustix::fs::fsetxattr(directory, attribute_name(), &value, XattrFlags::empty()) {
                Ok(()) | Err(Errno::NOTSUP | Errno::PERM) => Ok(()),
                Err(errno) => Err(errno.into()),
            };
        if let Err(error) = attribute.and(self.write_file(location)) {
            let path = location.path();
            warn!(path = %path.display(), %error, "cannot stamp the volume's directory");
        }
    }

    fn write_file(&self, location: &VolumeLocation) -> io::Result<()> {
        if matches!(location, VolumeLocation::Mount(_)) {
            return Ok(());
        }
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC;
        let file = open_file(location, flags, IfMissing::MakePrivate)?;
        let contents = StampFile { stamp: self.clone(), file: marker_of(&file)? };
        let mut file = File::from(file);
        file.write_all(&serde_json::to_vec(&contents)?)?;
        if let (Some(_), VolumeLocation::Directory { root, relative }) = (self.limit, location) {
            file.sync_all()?;
            rustix::fs::fsync(open_parent(root, &file_path(relative), IfMissing::Fail)?)?;
        }
        Ok(())
    }
}

/// Returns the stamp in a volume's stamp file, whether or not its directory exists.
pub(super) fn from_file(location: &VolumeLocation) -> Option<Stamp> {
    let file = open_file(location, OFlags::RDONLY, IfMissing::Fail).ok()?;
    read_file(file).map(|(stamp, _)| stamp)
}

/// Removes the stamp file of a volume whose directory is gone. It does so durably, because no later
/// step looks for it.
pub(super) fn remove_file(root: &Path, relative: &Path) {
    let path = file_path(relative);
    let name = path.file_name().unwrap_or_default();
    let removed = open_parent(root, &path, IfMissing::Fail).and_then(|parent| {
        rustix::fs::unlinkat(&parent, name, AtFlags::empty())?;
        rustix::fs::fsync(parent)
    });
    match removed {
        Ok(()) | Err(Errno::NOENT) => {}
        Err(errno) => warn!(path = %root.join(&path).display(), %errno, "cannot remove the stamp"),
    }
}

/// Returns whether an unstamped directory supports the extended attribute.
pub(super) fn is_supported(directory: &OwnedFd) -> bool {
    rustix::fs::fsetxattr(directory, attribute_name(), b"", XattrFlags::REPLACE)
        == Err(Errno::NODATA)
}

/// Returns the attribute name. Root uses the `trusted` namespace, so that the task's user, who owns
/// the volume, cannot forge the stamp.
pub fn attribute_name() -> &'static str {
    if rustix::process::geteuid().is_root() {
        "trusted.holdfast.made"
    } else {
        "user.holdfast.made"
    }
}

/// `volumes/stamps/<role>/<id>` for `volumes/roles/<role>/<id>`.
fn file_path(relative: &Path) -> PathBuf {
    Path::new("volumes/stamps").join(relative.iter().skip(2).collect::<PathBuf>())
}

fn open_file(
    location: &VolumeLocation,
    flags: OFlags,
    missing: IfMissing,
) -> rustix::io::Result<OwnedFd> {
    let VolumeLocation::Directory { root, relative } = location else { return Err(Errno::NOENT) };
    let path = file_path(relative);
    let parent = open_parent(root, &path, missing)?;
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    rustix::fs::openat(
        parent,
        path.file_name().ok_or(Errno::INVAL)?,
        flags,
        Mode::RUSR | Mode::WUSR,
    )
}

fn read_file(file: OwnedFd) -> Option<(Stamp, bool)> {
    let marker = marker_of(&file).ok()?;
    let mut bytes = Vec::new();
    File::from(file).take(BYTES_MAX as u64).read_to_end(&mut bytes).ok()?;
    let StampFile { stamp, file } = serde_json::from_slice(&bytes).ok()?;
    Some((stamp, !file.is_same(marker)))
}

fn parse(value: &[u8]) -> Option<Stamp> {
    serde_json::from_slice(value).ok().or_else(|| {
        let (numbers, rest) = str::from_utf8(value).ok()?.split_once('/')?;
        let ((device, inode), (owner, seq)) = (numbers.split_once(':')?, rest.rsplit_once('/')?);
        Some(Stamp {
            owner: CheckpointId::parse(owner).ok()?,
            seq: Seq(seq.parse().ok()?),
            work_dir: None,
            volume: None,
            directory: Marker::new(device.parse().ok()?, inode.parse().ok()?),
            is_destroyed: false,
            limit: None,
            uid: None,
        })
    })
}
