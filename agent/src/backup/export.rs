//! Captures a volume for an export, so that its tasks continue while the archive is sent.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::capture::{self, Caller, Captured};
use super::job::Volume;
use super::space::Space;
use super::{Host, Shared, fail};
use crate::archive::{self, Summary};
use crate::core::event::VolumeKey;
use crate::storage::volumes::directory::open_root;

/// Far above a service's default, because the alternative is a pause for the whole export.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Freezes that a starting or ending process may spoil.
const RETRIES_MAX: u32 = 8;
/// The copy's name in its scratch directory.
const NAME: &str = "volume";

/// Captures one locked volume. The inventory is kept up to date while it exists.
pub(crate) struct Exporter {
    shared: Arc<Shared>,
    key: VolumeKey,
}

/// A volume as it was at one point in time. It is removed when this is dropped.
pub(crate) struct ExportCopy<'a> {
    pub(crate) root: OwnedFd,
    captured: Captured,
    space: Space<'a>,
}

struct Request<'a> {
    exporter: &'a Exporter,
    check: &'a dyn Fn() -> io::Result<()>,
    retries: Cell<u32>,
}

/// Fails once the copy takes space that the volumes need.
struct CheckedWriter<'a, W>(W, &'a Space<'a>);

impl Exporter {
    pub(super) fn new(shared: Arc<Shared>, key: VolumeKey) -> Self {
        shared.exports.fetch_add(1, Ordering::SeqCst);
        Self { shared, key }
    }

    /// Blocks until the copy is complete, or `check` fails.
    pub(crate) fn capture(&self, check: &dyn Fn() -> io::Result<()>) -> io::Result<ExportCopy<'_>> {
        self.shared.cleaned.wait();
        let request = Request { exporter: self, check, retries: Cell::new(0) };
        let volumes = vec![Volume::open(&self.shared, NAME.to_owned(), &self.key)?];
        let space = Space::new(&self.shared);
        let captured =
            self.shared.runtime.block_on(capture::run(&request, volumes, &space, PAUSE_MAX))?;
        // This is the last moment at which the export can still do without the copy.
        check().and_then(|()| space.check())?;
        Ok(ExportCopy { root: open_root(&captured.tree.0.join(NAME))?, captured, space })
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.shared.exports.fetch_sub(1, Ordering::SeqCst);
    }
}

impl fmt::Debug for Exporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exporter").field("key", &self.key).finish_non_exhaustive()
    }
}

impl ExportCopy<'_> {
    pub(crate) fn pause_ms(&self) -> u64 {
        u64::try_from(self.captured.pause.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX)
    }

    pub(crate) fn write_tar(self, out: impl Write) -> io::Result<Summary> {
        archive::write_tar(&self.root, CheckedWriter(out, &self.space), || Ok(()))
    }
}

impl Caller for Request<'_> {
    fn host(&self) -> &Host {
        &self.exporter.shared.host
    }

    fn users(&self) -> BTreeSet<String> {
        self.exporter.shared.inventory().users_of(|key| *key == self.exporter.key)
    }

    /// The volume's lock refuses launches.
    fn launches(&self) -> usize {
        0
    }

    fn check(&self) -> io::Result<()> {
        (self.check)()
    }

    fn on_retry(&self, reason: String, was_slow: bool) -> io::Result<()> {
        if was_slow {
            return fail(format!("the capture needs a longer pause than {PAUSE_MAX:?}"));
        }
        self.retries.set(self.retries.get() + 1);
        if self.retries.get() > RETRIES_MAX { fail(reason) } else { Ok(()) }
    }
}

impl<W: Write> Write for CheckedWriter<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.check()?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
