//! Ranks disks by their real condition, for files, services, moves and restores alike.
//!
//! The reserved amounts alone decide whether something fits. Reports can be late or wrong, so they
//! only order the candidates: a disk with a [`Risk`] comes last, and its use causes a warning.
//!
//! From best to worst, a disk has the space (or its agent has not reported), has it only until its
//! other volumes are full, lacks it, has failed its last CREATE within ten minutes, is full, or is
//! read-only. It also counts as full if the agent's work directory is. Disks that share a file
//! system are judged separately. Offers to frameworks are not affected.

use std::fmt;

use agent_protocol::usage::{
    DiskCondition, Enforcement, MEGABYTE, Measurements, bytes_of, size_bytes,
};
use resources::resource::Resource;
use resources::resource::value::Scalar;

use crate::Agent;
use crate::reservations::safeguards::volume_name;
pub use crate::values::{DiskFault, DiskSpace, Disks};

/// The usage from which a disk counts as full if its agent does not report the free space.
const FULL_PERCENT_WITHOUT_BYTES: u64 = 95;
/// A file system may need one part in this many of a MOUNT disk for itself. The disk is taken
/// whole, and must not look too small for a volume of its declared size.
const MOUNT_OVERHEAD_DIVISOR: u64 = 5;

/// What speaks against a disk. Less is better, and the default is a disk without a known risk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Risk {
    pub fault: Option<DiskFault>,
    /// The part of the new volumes that exceeds the free space.
    missing_bytes: u64,
    /// The same, once the other volumes on the disk are full.
    overcommitted_bytes: u64,
}

impl Risk {
    /// Returns whether anything speaks against the disk.
    #[must_use]
    pub fn exists(self) -> bool {
        self != Self::default()
    }

    /// Returns the clause for a warning that has just named the agent.
    #[must_use]
    pub fn warning(self) -> Option<String> {
        self.exists().then(|| format!("whose disk {self}"))
    }
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [missing, overcommitted] =
            [self.missing_bytes, self.overcommitted_bytes].map(|it| it.div_ceil(MEGABYTE));
        match self.fault {
            Some(DiskFault::ReadOnly) => f.write_str("is read-only"),
            Some(DiskFault::Full) => f.write_str("is full"),
            Some(DiskFault::FailedCreate) => f.write_str("has failed its last CREATE"),
            None if missing > 0 => write!(f, "is too full: it lacks {missing}MiB"),
            None if overcommitted > 0 => {
                write!(f, "will lack {overcommitted}MiB once its volumes are full")
            }
            None => f.write_str("has enough space"),
        }
    }
}

/// The rank of the disks that one item or instance would get on an agent. Less is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fit {
    pub risk: Risk,
    /// The part of whole MOUNT disks that nobody has asked for.
    pub excess_bytes: u64,
}

/// Returns the key of a resource's disk.
#[must_use]
pub fn root_of(disk: &Resource) -> Option<&str> {
    disk.disk_source()?.root.as_deref()
}

impl DiskSpace {
    fn new(root: Option<&str>, condition: Option<&DiskCondition>) -> Self {
        let fault = condition.and_then(|it| {
            let full = if it.free_bytes.is_some() { 100 } else { FULL_PERCENT_WITHOUT_BYTES };
            let is_full = it.used_percent >= Some(full);
            it.is_read_only.then_some(DiskFault::ReadOnly).or(is_full.then_some(DiskFault::Full))
        });
        let free_bytes = condition.and_then(|it| it.free_bytes);
        Self { root: root.map(str::to_owned), free_bytes, promised_bytes: 0, fault }
    }

    fn risk(&self, bytes: u64) -> Risk {
        let beyond_free = |needed: u64| self.free_bytes.map_or(0, |it| needed.saturating_sub(it));
        Risk {
            fault: self.fault,
            missing_bytes: beyond_free(bytes),
            overcommitted_bytes: beyond_free(bytes.saturating_add(self.promised_bytes)),
        }
    }
}

impl Disks {
    /// Lists the work directory and all disks of an agent. Visits each of its volumes.
    #[must_use]
    pub fn of(agent: &Agent, report: Option<&Measurements>) -> Self {
        let host = report.and_then(|it| it.host.as_ref());
        let space = |root: Option<&str>| DiskSpace::new(root, host.and_then(|it| it.disk(root)));
        let mut disks = Self(vec![space(None)]);
        for disk in agent.info.resources.iter().filter(|it| it.name == "disk") {
            if disks.find(root_of(disk)).is_none() {
                let mut own = space(root_of(disk));
                if let Some(free) = own.free_bytes.as_mut().filter(|_| disk.is_indivisible()) {
                    *free = free.saturating_add(size_bytes(disk) / MOUNT_OVERHEAD_DIVISOR);
                }
                disks.0.push(own);
            }
        }
        let Some(report) = report.filter(|_| host.is_some()) else { return disks };
        for volume in agent.total.volumes().filter(|it| !agent.is_trashed(it)) {
            let usage = volume_name(volume).and_then(|name| report.volumes.get(&name));
            // An image takes all its space when it is created.
            if usage.is_none_or(|it| it.enforcement != Enforcement::Image) {
                let written = usage.map_or(0, |it| it.bytes);
                disks.promise(volume, size_bytes(volume).saturating_sub(written));
            }
        }
        disks
    }

    fn find(&self, root: Option<&str>) -> Option<&DiskSpace> {
        self.0.iter().find(|it| it.root.as_deref() == root)
    }

    fn find_mut(&mut self, root: Option<&str>) -> Option<&mut DiskSpace> {
        self.0.iter_mut().find(|it| it.root.as_deref() == root)
    }

    /// Counts space that a new volume on this disk may fill.
    pub fn promise(&mut self, disk: &Resource, bytes: u64) {
        if let Some(space) = self.find_mut(root_of(disk)) {
            space.promised_bytes = space.promised_bytes.saturating_add(bytes);
        }
    }

    /// Records that the last CREATE on a disk has failed.
    pub fn note_failed_create(&mut self, root: Option<&str>) {
        if let Some(space) = self.find_mut(root) {
            space.fault = space.fault.max(Some(DiskFault::FailedCreate));
        }
    }

    /// An agent whose work directory is full refuses new volumes and tasks on all its disks.
    fn risk_of_agent(&self) -> Risk {
        let fault = self.find(None).and_then(|it| it.fault).filter(|it| *it == DiskFault::Full);
        Risk { fault, ..Risk::default() }
    }

    /// Returns the risk of a further volume of this size on a disk.
    #[must_use]
    pub fn risk(&self, disk: &Resource, bytes: u64) -> Risk {
        let own = self.find(root_of(disk)).map(|it| it.risk(bytes)).unwrap_or_default();
        Risk { fault: own.fault.max(self.risk_of_agent().fault), ..own }
    }

    /// Returns a lower bound of the risk of a further volume, given a list from [`Self::of`].
    /// Without a size, no disk is needed.
    #[must_use]
    pub fn least_risk(&self, bytes: Option<u64>) -> Risk {
        let least = bytes.and_then(|bytes| self.0.iter().map(|it| it.risk(bytes)).min());
        least.unwrap_or_default().max(self.risk_of_agent())
    }

    /// Keeps the disks that matter to a command which places at most this many bytes.
    #[must_use]
    pub fn at_risk(mut self, bytes: u64) -> Self {
        self.0.retain(|it| it.risk(bytes).exists());
        self
    }

    /// Runs `place`, which takes all resources of one item from a fresh room.
    ///
    /// # Errors
    /// Returns the error that `place` gives without reports.
    pub fn pick<T, E>(
        &self,
        mut place: impl FnMut(&mut DiskPicker) -> Result<T, E>,
    ) -> Result<(T, Fit), E> {
        let mut attempt = |avoids_risks| {
            let mut picker = DiskPicker::new(self.clone(), avoids_risks);
            place(&mut picker).map(|placed| (placed, picker.fit))
        };
        // A volume that avoids a risk may take the only disk that fits a later one.
        attempt(true).or_else(|error| if self.is_empty() { Err(error) } else { attempt(false) })
    }
}

/// Ranks an agent's disks for the volumes of one item, and adds up the fit of those that are taken.
#[derive(Debug, Default)]
pub struct DiskPicker {
    disks: Disks,
    avoids_risks: bool,
    fit: Fit,
}

impl DiskPicker {
    /// Without `avoids_risks`, the disks are taken as if there were no reports.
    pub(crate) fn new(disks: Disks, avoids_risks: bool) -> Self {
        let fit = Fit { risk: disks.risk_of_agent(), excess_bytes: 0 };
        Self { disks, avoids_risks, fit }
    }

    pub(crate) const fn fit(&self) -> Fit {
        self.fit
    }

    /// Returns a key that sorts better disks first.
    pub(super) fn rank(&self, disk: &Resource, wanted: Scalar) -> Option<Risk> {
        (self.avoids_risks && disk.name == "disk").then(|| self.disks.risk(disk, bytes_of(wanted)))
    }

    /// Records that a resource was taken for the wanted amount.
    pub(crate) fn note_taken(&mut self, taken: &Resource, wanted: Scalar) {
        if taken.name != "disk" {
            return;
        }
        let (bytes, Fit { risk: sum, excess_bytes }) = (bytes_of(wanted), &mut self.fit);
        let risk = self.disks.risk(taken, bytes);
        sum.fault = sum.fault.max(risk.fault);
        sum.missing_bytes = sum.missing_bytes.max(risk.missing_bytes);
        sum.overcommitted_bytes = sum.overcommitted_bytes.max(risk.overcommitted_bytes);
        *excess_bytes = excess_bytes.saturating_add(size_bytes(taken).saturating_sub(bytes));
        self.disks.promise(taken, bytes);
    }
}
