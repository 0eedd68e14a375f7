//! The requirements that every sequence of steps must meet.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Invariant {
    /// No task sees an empty volume that once had data, unless somebody has allowed the loss.
    NoEmptyStart,
    /// If `doctor` finds nothing, the unchanged file is accepted.
    FileApplies,
    /// After the commands of `doctor` and a run of the file, all is well, without a restart.
    DoctorRepairs,
    /// No step but a fault removes the last copy of a write from the disks and the backups, unless
    /// it says so.
    LastCopyStays,
    /// A cache that is built from the events equals the state.
    EventsSuffice,
}

impl Invariant {
    const NAMES: [(Self, &str); 5] = [
        (Self::NoEmptyStart, "no-empty-start"),
        (Self::FileApplies, "file-applies"),
        (Self::DoctorRepairs, "doctor-repairs"),
        (Self::LastCopyStays, "last-copy-stays"),
        (Self::EventsSuffice, "events-suffice"),
    ];

    pub(crate) fn parse(name: &str) -> Self {
        Self::NAMES.iter().find(|it| it.1 == name).expect("the invariant is unknown").0
    }

    pub(crate) fn violated(self, detail: String) -> Violation {
        Violation { invariant: self, detail }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Violation {
    pub(crate) invariant: Invariant,
    pub(crate) detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, name) = Invariant::NAMES.iter().find(|it| it.0 == self.invariant).unwrap();
        write!(f, "violates {name}: {}", self.detail)
    }
}
