//! The writes to the two volumes, each with the directories and backups that hold it. Writes with
//! the same holders cannot be told apart, so they count as one.

use std::collections::BTreeSet;

/// One of the two volumes, whatever the ids of its copies are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Volume {
    A,
    B,
}

impl Volume {
    pub(crate) const BOTH: [Self; 2] = [Self::A, Self::B];

    /// Returns the id of its first copy. A service adds a number to those of later ones.
    pub(crate) const fn id(self) -> &'static str {
        match self {
            Self::A => "db-0-a",
            Self::B => "db-0-b",
        }
    }

    pub(crate) fn of(id: &str) -> Self {
        Self::BOTH.into_iter().find(|it| id.contains(it.id())).expect("there are two volumes")
    }
}

/// A volume's directory: the number of its agent, and its id.
pub(crate) type Directory = (u32, String);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Place {
    Disk(Directory),
    /// The newest archive of `holdfast-volume-backup`.
    Archive,
    /// A backup of the service, by the id of its snapshot.
    Snapshot(String),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Write {
    pub(crate) volume: Volume,
    pub(crate) holders: BTreeSet<Place>,
    /// Whether an operator has chosen other data, after being told that this loses writes.
    pub(crate) is_given_up: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Data {
    pub(crate) writes: BTreeSet<Write>,
    /// The directories that a step has named while it said that it loses data.
    pub(crate) given_up: BTreeSet<Directory>,
    /// The volumes whose next task may find older data.
    pub(crate) may_go_back: BTreeSet<Volume>,
    /// The volumes whose next task may find nothing.
    pub(crate) may_be_empty: BTreeSet<Volume>,
}

impl Data {
    fn update(&mut self, volume: Volume, change: impl Fn(&mut Write)) {
        let mut all = Vec::from_iter(std::mem::take(&mut self.writes));
        all.iter_mut().filter(|it| it.volume == volume).for_each(change);
        self.writes = all.into_iter().filter(|it| !it.holders.is_empty()).collect();
    }

    pub(crate) fn has(&self, volume: Volume, place: &Place) -> bool {
        self.writes.iter().any(|it| it.volume == volume && it.holders.contains(place))
    }

    /// Makes `to` equal to `from`.
    pub(crate) fn copy(&mut self, volume: Volume, from: &Place, to: &Place) {
        self.update(volume, |it| {
            it.holders.remove(to);
            it.holders.extend(it.holders.contains(from).then(|| to.clone()));
        });
    }

    pub(crate) fn remove(&mut self, volume: Volume, place: &Place) {
        self.update(volume, |it| _ = it.holders.remove(place));
    }

    pub(crate) fn give_up_writes(&mut self, directory: &Directory) {
        let place = Place::Disk(directory.clone());
        self.update(Volume::of(&directory.1), |it| it.is_given_up |= it.holders.contains(&place));
    }

    /// Lets a task read a directory and write to it. Returns whether it was allowed to be as it is.
    pub(crate) fn run_task(&mut self, directory: &Directory) -> bool {
        let (volume, place) = (Volume::of(&directory.1), Place::Disk(directory.clone()));
        let is_allowed = self.may_be_empty.remove(&volume) || self.has(volume, &place);
        let goes_back = self.may_go_back.remove(&volume);
        self.given_up.remove(directory);
        self.update(volume, |it| {
            it.is_given_up = !it.holders.contains(&place) && (it.is_given_up || goes_back);
        });
        self.writes.insert(Write { volume, holders: [place].into(), is_given_up: false });
        is_allowed
    }

    /// Returns whether a directory has a wanted write that none of the other places has. Only the
    /// directories that `counts` selects are considered.
    pub(crate) fn is_last(
        &self,
        directory: &Directory,
        counts: impl Fn(&Directory) -> bool,
    ) -> bool {
        let counts = |place: &&Place| match place {
            Place::Disk(it) => counts(it) && !self.given_up.contains(it),
            Place::Archive | Place::Snapshot(_) => true,
        };
        let place = Place::Disk(directory.clone());
        let mut wanted = self.writes.iter().filter(|it| !it.is_given_up);
        wanted.any(|it| it.holders.iter().filter(counts).eq([&place]))
    }
}
