//! What an agent records about each copy of a volume, and the comparison that finds the current
//! copy from those records alone.
//!
//! A launch names the other copies that the masters know, its *parents*. For each that they have
//! given up and know to be idle, it adds the last order that its agent has confirmed. A parent is
//! superseded if no later order has used it. Both numbers count the orders of one agent, so neither
//! a clock nor a number that restored masters issue again decides anything.

use std::fmt;

use resources::types::id::{CheckpointId, Incarnation, LogIndex, Seq, VolumeId, VolumeUid};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

/// Maximum number of parents of a copy. One that is left out is not superseded.
pub const PARENTS_MAX: usize = 16;

/// The position of a launch in the masters' history. It shows which copy they started last, but
/// not that they knew of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation {
    /// The masters' incarnation.
    pub incarnation: Incarnation,
    /// The log entry that accepted the launch.
    pub index: LogIndex,
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.incarnation, self.index)
    }
}

/// A copy in whose place the masters started another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parent {
    /// The work directory that has it.
    pub checkpoint_id: CheckpointId,
    /// Its id. All copies have the same role.
    pub volume_id: VolumeId,
    /// An order of its agent after which it was idle and given up. `None` if a task may have run
    /// on, or if the operator had yet to choose.
    pub given_up_at: Option<Seq>,
}

/// The source of the data with which a job fills a new volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fill {
    /// Another agent.
    Transfer,
    /// A backup or an uploaded archive.
    Restore,
}

/// Whether a copy has all its data. Tasks start only on a complete one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Contents {
    /// It was filled, or was meant to start empty.
    #[default]
    Complete,
    /// A job has yet to fill it.
    Filling(Fill),
    /// A restore of the masters has ended the job that filled it. It is unavailable.
    Abandoned,
}

/// A reason to doubt that a directory holds the data that its agent's record describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Flaw {
    /// It has no stamp.
    Missing,
    /// Its stamp is unreadable or was changed.
    Damaged,
    /// Its stamp was written for another directory, so the data may be of any age.
    Duplicated,
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "its stamp is missing",
            Self::Damaged => "its stamp is damaged",
            Self::Duplicated => "its stamp is a duplicate of another directory's",
        })
    }
}

/// The history of one copy, as its agent stores it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyStamp {
    /// Whether it has all its data.
    pub contents: Contents,
    /// That of its last launch. `None` if there was none, or an older release took part in it.
    pub generation: Option<Generation>,
    /// The copies that it has replaced, the latest first.
    pub parents: Vec<Parent>,
    /// No later order of its agent has created or used it.
    pub used_seq: Seq,
    /// When the agent last saw a task on it, to within a minute. Only for display.
    pub used_at: Option<Timestamp>,
    /// What the agent has found wrong since the last launch.
    pub flaw: Option<Flaw>,
    /// The volume that it is a copy of. `None` until the masters have sent that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<VolumeUid>,
    /// Whether a move has made its final pass since the last use, so that another agent may have a
    /// newer copy. The source gets no order for the switch, and so cannot know more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_moved_away: bool,
}

impl CopyStamp {
    /// Puts these parents first. Earlier ones stay, because restored masters may still list a copy
    /// that the present ones no longer have.
    pub fn add_parents(&mut self, parents: &[Parent]) {
        for parent in parents.iter().rev() {
            let is_same = |it: &mut Parent| {
                it.checkpoint_id == parent.checkpoint_id && it.volume_id == parent.volume_id
            };
            let earlier = self.parents.extract_if(.., is_same).next();
            let given_up_at = parent.given_up_at.or(earlier.and_then(|it| it.given_up_at));
            self.parents.insert(0, Parent { given_up_at, ..parent.clone() });
        }
        self.parents.truncate(PARENTS_MAX);
    }
}

/// What an order adds to the stamps of its volumes. The leader derives it when it sends the order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stamping {
    /// For a CREATE: whether a job fills the volumes.
    Create(Option<Fill>),
    /// For a launch on volumes.
    Launch {
        /// Their new generation.
        generation: Generation,
        /// The other copies of each volume that has any.
        parents: Vec<(Role, VolumeId, Vec<Parent>)>,
    },
}

/// The masters' facts about one volume of an order. The leader derives them with the [`Stamping`].
/// It is no variant of that, because release 0.6.0 skips an unknown field but fails on an unknown
/// variant, both on the wire and in the intents of a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeFacts {
    /// The volume's role.
    pub role: Role,
    /// The volume's id.
    pub volume_id: VolumeId,
    /// For a CREATE or a launch: its identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<VolumeUid>,
    /// For a DESTROY: the files of a complete copy stay, whatever the agent finds at its path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_files: bool,
}

/// A copy, as its agent reports it when it registers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyReport {
    /// The volume's role.
    pub role: Role,
    /// The volume's id.
    pub volume_id: VolumeId,
    /// Its history.
    pub stamp: CopyStamp,
    /// Whether a task or executor holds it.
    pub is_in_use: bool,
}

/// One copy to compare: the work directory that has it, and its agent's report, if there is one.
pub type Candidate<'a> = (&'a CheckpointId, Option<&'a CopyReport>);

/// The result of [`compare`]. The numbers are positions among the candidates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Every other copy is incomplete, or superseded by this one.
    Current(usize),
    /// Several copies may each hold data that the others lack.
    Diverged,
    /// This copy's stamp proves nothing, so all are in doubt.
    Flawed(usize, Flaw),
    /// No copy has all its data.
    Incomplete,
}

/// Finds the current one among the copies of a volume. A single copy needs no stamp.
#[must_use]
pub fn compare(copies: &[Candidate<'_>]) -> Verdict {
    let flawed = copies.iter().enumerate().find_map(|(n, (_, report))| {
        Some(Verdict::Flawed(n, report.map_or(Some(Flaw::Missing), |it| it.stamp.flaw)?))
    });
    if let Some(verdict) = flawed.filter(|_| copies.len() > 1) {
        return verdict;
    }
    let complete: Vec<usize> = (0..copies.len()).filter(|n| is_complete(copies[*n])).collect();
    let supersedes_all = |first: &usize| {
        let (mut reached, mut rest) = (vec![*first], complete.clone());
        rest.retain(|n| n != first);
        while let Some(child) = reached.pop() {
            reached.extend(rest.extract_if(.., |n| supersedes(copies[child], copies[*n])));
        }
        rest.is_empty()
    };
    match complete.iter().copied().filter(supersedes_all).collect::<Vec<_>>()[..] {
        [current] => Verdict::Current(current),
        _ if complete.is_empty() => Verdict::Incomplete,
        _ => Verdict::Diverged,
    }
}

/// Returns whether `child` was started in place of `parent`, and nothing has used that since.
#[must_use]
pub fn supersedes((_, child): Candidate<'_>, (checkpoint_id, parent): Candidate<'_>) -> bool {
    let Some((child, parent)) = child.zip(parent) else { return false };
    let covers = |it: &Parent| {
        it.checkpoint_id == *checkpoint_id
            && it.volume_id == parent.volume_id
            && it.given_up_at.is_some_and(|seq| parent.stamp.used_seq <= seq)
    };
    !parent.is_in_use && child.stamp.parents.iter().any(covers)
}

fn is_complete((_, report): Candidate<'_>) -> bool {
    report.is_none_or(|it| it.stamp.contents == Contents::Complete)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory(number: usize) -> CheckpointId {
        CheckpointId::parse(format!("w{number}")).unwrap()
    }

    fn parent(&(number, seq): &(usize, Option<u64>)) -> Parent {
        let volume_id = VolumeId::parse("v").unwrap();
        Parent { checkpoint_id: directory(number), volume_id, given_up_at: seq.map(Seq) }
    }

    fn used(seq: u64, parents: &[(usize, Option<u64>)]) -> CopyReport {
        let parents = parents.iter().map(parent).collect();
        CopyReport {
            role: Role::parse("db").unwrap(),
            volume_id: VolumeId::parse("v").unwrap(),
            stamp: CopyStamp { used_seq: Seq(seq), parents, ..CopyStamp::default() },
            is_in_use: false,
        }
    }

    fn with(change: impl Fn(&mut CopyReport)) -> CopyReport {
        let mut report = used(5, &[]);
        change(&mut report);
        report
    }

    #[test]
    fn only_an_unbroken_line_of_parents_decides() {
        use Verdict::{Current, Diverged, Flawed, Incomplete};
        let (old, new) = (|| used(5, &[]), || used(3, &[(0, Some(5))]));
        let partial = || with(|it| it.stamp.contents = Contents::Filling(Fill::Transfer));
        let damaged = || with(|it| it.stamp.flaw = Some(Flaw::Damaged));
        let late = with(|it| {
            it.stamp.used_at = Some(Timestamp::default() + std::time::Duration::from_secs(99));
            it.stamp.generation =
                Some(Generation { incarnation: Incarnation(9), index: LogIndex(9) });
        });
        let renamed = with(|it| it.volume_id = VolumeId::parse("v2").unwrap());
        let cases = [
            ("moved", vec![old(), new()], Current(1)),
            ("moved twice", vec![old(), new(), used(1, &[(1, Some(3))])], Current(2)),
            ("moved back, or kept", vec![used(9, &[(1, Some(3))]), new()], Current(0)),
            ("times and generations do not count", vec![late, new()], Current(1)),
            ("half copied", vec![old(), partial()], Current(0)),
            ("filled, never started", vec![old(), used(2, &[])], Diverged),
            ("parent started again", vec![used(6, &[]), new()], Diverged),
            ("parent still runs", vec![with(|it| it.is_in_use = true), new()], Diverged),
            ("parent was cut off", vec![old(), used(3, &[(0, None)])], Diverged),
            ("replaced twice by restored masters", vec![old(), new(), new()], Diverged),
            ("each replaced the other", vec![used(5, &[(1, Some(3))]), new()], Diverged),
            ("another volume on the parent's agent", vec![renamed, new()], Diverged),
            ("damaged", vec![damaged(), new()], Flawed(0, Flaw::Damaged)),
            ("damaged, alone", vec![damaged()], Current(0)),
            ("half copied, alone", vec![partial()], Incomplete),
        ];
        let directories = [0, 1, 2].map(directory);
        for (name, reports, expected) in cases {
            let copies: Vec<_> = directories.iter().zip(reports.iter().map(Some)).collect();
            assert_eq!(compare(&copies), expected, "{name}");
        }
        let unreported = compare(&[(&directories[0], None), (&directories[1], Some(&new()))]);
        assert_eq!(unreported, Flawed(0, Flaw::Missing));
    }

    #[test]
    fn parents_are_merged_and_bounded() {
        let mut stamp = used(1, &[(0, Some(5)), (1, None), (2, Some(1))]).stamp;
        stamp.add_parents(&[(1, Some(7)), (0, None)].each_ref().map(parent));
        assert_eq!(stamp, used(1, &[(1, Some(7)), (0, Some(5)), (2, Some(1))]).stamp);
        let many: Vec<_> = (10..40).map(|number| parent(&(number, None))).collect();
        stamp.add_parents(&many);
        assert_eq!(stamp.parents, many[..PARENTS_MAX]);
    }
}
