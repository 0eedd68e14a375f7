//! Records that the local state differs from the majority's. A quarantined node serves no reads and
//! neither votes nor leads until its state is rebuilt, even across restarts.
//!
//! The marker file exists for the duration of the quarantine. It holds the line `holdfast
//! quarantine 1`, then a line with the index and the two digests in hexadecimal.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use resources::types::id::LogIndex;
use tokio::sync::watch;

use crate::adapter::env::{Disk, Environment, OpenError};
use crate::hash::Checksum;

/// Name of the marker file.
const FILE: &str = "quarantine";
const MAGIC: &str = "holdfast quarantine 1";

/// A difference between the local state and the majority's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Divergence {
    /// The index at which it was detected.
    pub index: LogIndex,
    /// The local digest: that of the chain of commands and responses or, if the chains are equal,
    /// that of the whole state.
    pub local: [u8; 32],
    /// The majority's corresponding digest.
    pub majority: [u8; 32],
}

pub(crate) struct Quarantine {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    divergence: watch::Sender<Option<Divergence>>,
}

impl Quarantine {
    /// Loads the quarantine status from the work directory.
    pub(crate) fn open(environment: &Environment, dir: &Path) -> io::Result<Self> {
        let (path, disk) = (dir.join(FILE), environment.disk.clone());
        let divergence =
            if disk.has_content(&path)? { Some(read(disk.as_ref(), &path)?) } else { None };
        Ok(Self { path, disk, divergence: watch::Sender::new(divergence) })
    }

    pub(crate) fn is_active(&self) -> bool {
        self.divergence.borrow().is_some()
    }

    pub(crate) fn divergence(&self) -> Option<Divergence> {
        *self.divergence.borrow()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Divergence>> {
        self.divergence.subscribe()
    }

    /// Starts the quarantine in memory at once, then persists it.
    pub(crate) fn begin(&self, divergence: Divergence) {
        self.divergence.send_replace(Some(divergence));
        let (ours, theirs) = (hex::encode(divergence.local), hex::encode(divergence.majority));
        tracing::error!(
            index = divergence.index.0,
            ours,
            theirs,
            "the state of this master differs from that of the majority: it is quarantined and \
             will be rebuilt from the leader's snapshot"
        );
        let text = format!("{MAGIC}\n{} {ours} {theirs}\n", divergence.index);
        if let Err(error) = write(self.disk.as_ref(), &self.path, text.as_bytes()) {
            tracing::warn!(%error, "cannot write the quarantine file");
        }
    }

    /// Ends the quarantine after the state was replaced.
    pub(crate) fn end(&self) {
        if self.divergence.send_replace(None).is_none() {
            return;
        }
        // If a power failure undoes the removal, the state is merely rebuilt again.
        if let Err(error) = self.disk.remove(&self.path) {
            tracing::warn!(%error, "cannot remove the quarantine file");
        }
        tracing::info!("the state of this master was rebuilt: the quarantine has ended");
    }
}

fn write(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = open(disk, path)?;
    file.set_len(0)?;
    file.write(0, bytes)?;
    file.sync_data()
}

fn open(disk: &dyn Disk, path: &Path) -> io::Result<Box<dyn crate::adapter::env::File>> {
    disk.open(path).map_err(|error| match error {
        OpenError::InUse => io::ErrorKind::ResourceBusy.into(),
        OpenError::Io(error) => error,
    })
}

/// Reads the marker file. A torn file still means quarantine, with zeroed details.
fn read(disk: &dyn Disk, path: &Path) -> io::Result<Divergence> {
    let file = open(disk, path)?;
    let length = usize::try_from(file.len()?.min(1024)).unwrap_or_default();
    let mut bytes = vec![0; length];
    file.read(0, &mut bytes)?;
    Ok(parse(&String::from_utf8_lossy(&bytes)).unwrap_or_default())
}

fn parse(text: &str) -> Option<Divergence> {
    let (_, line) = text.split_once('\n').filter(|(magic, _)| *magic == MAGIC)?;
    let mut words = line.split_whitespace();
    let index = LogIndex(words.next()?.parse().ok()?);
    Some(Divergence { index, local: unhex(words.next()?)?, majority: unhex(words.next()?)? })
}

fn unhex(text: &str) -> Option<Checksum> {
    hex::decode(text).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quarantine_outlives_a_restart() {
        let (environment, dir) = (Environment::os(), tempfile::tempdir().unwrap());
        let open = || Quarantine::open(&environment, dir.path()).unwrap();
        let divergence = Divergence { index: LogIndex(7), local: [1; 32], majority: [0xfe; 32] };
        let quarantine = open();
        assert!(!quarantine.is_active());
        quarantine.begin(divergence);
        drop(quarantine);
        let quarantine = open();
        assert_eq!(quarantine.divergence(), Some(divergence));
        quarantine.end();
        assert!(!quarantine.is_active() && !open().is_active());
        // A marker torn by a power failure still counts.
        std::fs::write(dir.path().join(FILE), "holdfast quar").unwrap();
        assert_eq!(open().divergence(), Some(Divergence::default()));
    }
}
