//! Finds the volumes of which the restored masters' records cannot tell the current copy, and
//! compares the stamps of their copies.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use agent_protocol::copy::{Contents, CopyReport, Fill, Generation, Verdict, compare, supersedes};
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, CheckpointId};
use resources::types::role::Role;

use crate::addons::jobs::Phase;
use crate::addons::services::holdings::{Owner, Part, owner};
use crate::command::level;
use crate::reservations::ownership::holds::Ruling;
use crate::reservations::safeguards::{VolumeName, volume_name};
use crate::reservations::volumes::{CopyState, Doubt};
use crate::{Agent, State};

/// The key that the copies of one volume share. Those of an instance may differ in their ids.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    Instance(Role, String, u32, String),
    Plain(VolumeName),
}

impl Identity {
    fn of(volume: &Resource) -> Option<Self> {
        Self::with_user(volume, owner(volume))
    }

    fn with_user(volume: &Resource, user: Option<Owner<'_>>) -> Option<Self> {
        let name = volume_name(volume)?;
        Some(match user {
            Some(Owner { service, index, part: Part::Volume(part) }) => {
                Self::Instance(name.0, service.to_owned(), index, part)
            }
            Some(_) | None => Self::Plain(name),
        })
    }
}

/// What an agent has said about the directory of a copy, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// A job has not filled it completely.
    Partial,
    /// It is missing, replaced or damaged.
    Unavailable,
    /// The agent has not connected since the restore.
    Unreported,
    /// A task could start on it.
    Usable,
}

/// A copy that may be the current one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportedCopy {
    /// The agent that has it.
    pub agent_id: AgentId,
    /// Its role and id.
    pub name: VolumeName,
    /// Its state by the masters' records, which may be outdated.
    pub recorded: CopyState,
    /// Its state by its agent's word.
    pub condition: Condition,
    /// Its stamp, if the agent has sent one.
    pub report: Option<CopyReport>,
    /// Whether its agent has the CPUs and memory of its instance.
    pub has_instance: bool,
    /// Whether a task that the masters know runs on it.
    pub is_used: bool,
    /// Whether only its stamp tells of a move, whose target may have a newer copy.
    pub is_moved_away: bool,
    pub(super) checkpoint_id: CheckpointId,
    pub(super) volume: Resource,
    pub(super) is_changed: bool,
    /// Whether the stamps have decided for or against it.
    pub(super) is_settled: bool,
    /// Whether a move gave it up, which assumed that another copy exists.
    is_left_by_move: bool,
}

impl ReportedCopy {
    pub(super) const fn is_given_up(&self) -> bool {
        self.recorded.is_given_up()
    }

    /// Returns whether it was given up after the restore, as by `replace`.
    const fn is_dismissed(&self) -> bool {
        self.is_given_up() && !self.is_changed
    }

    fn generation(&self) -> Option<Generation> {
        self.report.as_ref()?.stamp.generation
    }

    /// Returns whether a move has left it incomplete. Its agent refuses every start on it, but does
    /// not report it as unavailable, because the move might go on.
    pub(super) fn is_half_moved(&self) -> bool {
        let contents = self.report.as_ref().map(|it| it.stamp.contents);
        contents == Some(Contents::Filling(Fill::Transfer))
    }

    /// Returns whether a job has not finished filling it from a backup.
    #[must_use]
    pub fn is_half_restored(&self) -> bool {
        self.condition == Condition::Partial && !self.is_half_moved()
    }
}

/// The copies of one volume that an operator must choose from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// Why the masters do not choose.
    pub doubt: Doubt,
    /// The candidates, the likely current one first.
    pub copies: Vec<ReportedCopy>,
}

/// Returns whether there are several copies, unless all were given up, as by a deleted service.
pub(super) fn has_rivals(copies: &[ReportedCopy]) -> bool {
    copies.len() > 1 && copies.iter().any(|it| !it.is_given_up())
}

/// Returns the instance that has made one of these copies. It may have borrowed the others.
pub(super) fn instance_of(copies: &[ReportedCopy]) -> Option<Owner<'_>> {
    copies.iter().find_map(|it| owner(&it.volume))
}

/// Returns the resources that an agent has by its own word, and those of them that the log lacks.
/// Going by its report makes the order of the reconciliations irrelevant.
fn reported(agent: &Agent) -> (Resources, Resources) {
    let Some(difference) = agent.status.difference() else {
        return (agent.total.clone(), Resources::new());
    };
    let (mut total, foreign) = (agent.confirmed(), difference.foreign.iter().collect());
    difference.missing.iter().for_each(|resource| total.subtract(resource));
    total.add_all(&foreign);
    (total, foreign)
}

/// Returns whether an agent has brought a copy of an instance's volume that may be older than one
/// which was dismissed without a successor. It must not become current for lack of a rival.
fn has_late_copy(copies: &[ReportedCopy]) -> bool {
    let dismissed = copies.iter().filter(|it| it.is_dismissed() && owner(&it.volume).is_some());
    let latest = dismissed.filter_map(ReportedCopy::generation).max();
    let kept = || copies.iter().filter(|it| !it.is_given_up());
    kept().any(|it| it.condition != Condition::Partial)
        && kept().all(|it| it.is_changed && it.generation() < latest)
}

/// Reduces the copies of one volume to those that the records cannot decide between, if any.
fn candidates(mut copies: Vec<ReportedCopy>) -> Option<Vec<ReportedCopy>> {
    if has_late_copy(&copies) {
        return Some(copies);
    }
    // Dropping a dismissed copy does not make an older one in the trash current again.
    let dismissed = copies.extract_if(.., |it| it.is_dismissed());
    if let Some(latest) = dismissed.filter_map(|it| it.generation()).max() {
        copies.retain(|it| !it.is_given_up() || it.generation().is_none_or(|own| own >= latest));
    }
    // An instance that had returned to an old copy would have its CPUs and memory there, or at
    // least would have started there later.
    let homes = copies.iter().filter(|it| it.has_instance && !it.is_given_up());
    if let Some(started) = homes.map(ReportedCopy::generation).max() {
        let is_later = |it: &ReportedCopy| started.is_some() && it.generation() > started;
        copies.retain(|it| it.has_instance || !it.is_given_up() || is_later(it));
    }
    // A move that finished after the backup may have made its leftover the only copy.
    let is_needed = |it: &ReportedCopy| it.is_given_up() && (it.has_instance || it.is_left_by_move);
    let is_in_doubt =
        has_rivals(&copies) || copies.iter().any(|it| is_needed(it) || it.is_moved_away);
    // Serial numbers decide nothing, because a later volume may be that of an unfinished job.
    copies.sort_by_key(|it| (!it.has_instance, it.is_given_up()));
    (is_in_doubt && copies.iter().any(|it| it.is_changed)).then_some(copies)
}

/// Puts the likely current copy first. The order is only advice.
fn rank(copies: &mut [ReportedCopy], state: &State) {
    let (all, level) = (copies.to_vec(), state.level);
    // Masters that went back in time await no agent, so their record of an absent one can list a
    // task that has since been recovered on the agent that is ahead.
    let is_ahead = |it: &ReportedCopy| {
        it.is_changed && state.agent(&it.agent_id).is_some_and(Agent::claims_to_be_ahead)
    };
    let went_back = level >= level::OUTDATED_USES && all.iter().any(is_ahead);
    let is_outdated = |it: &ReportedCopy| {
        let is_absent = state.agent(&it.agent_id).is_some_and(|it| !it.presence.is_present());
        went_back && is_absent && it.report.is_none()
    };
    let is_superseded = |old: &ReportedCopy| {
        let old = (&old.checkpoint_id, old.report.as_ref());
        level >= level::SUPERSEDED_RANK
            && all.iter().any(|it| supersedes((&it.checkpoint_id, it.report.as_ref()), old))
    };
    // A copy without a generation may have been started last, by an older release.
    let mut usable = copies.iter().filter(|it| it.condition == Condition::Usable);
    let are_comparable = usable.all(|it| it.generation().is_some());
    copies.sort_by_key(|it| {
        let started = it.generation().filter(|_| are_comparable);
        let is_used =
            it.is_used && !is_outdated(it) || it.report.as_ref().is_some_and(|it| it.is_in_use);
        let by_records = (it.has_instance, !it.is_given_up());
        let is_whole = (it.condition, !it.is_half_moved());
        Reverse((is_whole, !is_superseded(it), started, is_used, by_records, it.generation()))
    });
}

/// Returns the position of the copy that the stamps prove to be current.
fn prove(copies: &[ReportedCopy]) -> Result<usize, Doubt> {
    if !has_rivals(copies) {
        let is_moved_away = copies.iter().any(|it| it.is_moved_away);
        return Err(if is_moved_away { Doubt::Unreported } else { Doubt::Leftover });
    }
    if copies.iter().any(|it| it.condition == Condition::Unreported) {
        return Err(Doubt::Unreported);
    }
    let stamps: Vec<_> = copies.iter().map(|it| (&it.checkpoint_id, it.report.as_ref())).collect();
    let is_complete = |it: &ReportedCopy| it.condition != Condition::Partial;
    match compare(&stamps) {
        Verdict::Current(at) if copies[at].condition != Condition::Usable => Err(Doubt::Unusable),
        // A copy that was given up does not become current because its rivals are incomplete.
        Verdict::Current(_) if !copies.iter().any(|it| is_complete(it) && !it.is_given_up()) => {
            Err(Doubt::Unusable)
        }
        // The target of its move is missing, unless that is a copy which the move did not complete.
        Verdict::Current(at)
            if copies[at].is_moved_away && !copies.iter().any(ReportedCopy::is_half_moved) =>
        {
            Err(Doubt::Unreported)
        }
        Verdict::Current(at) => Ok(at),
        Verdict::Diverged => Err(Doubt::Diverged),
        Verdict::Flawed(_, flaw) => Err(Doubt::Flawed(flaw)),
        Verdict::Incomplete => Err(Doubt::Unusable),
    }
}

impl State {
    /// Returns the volumes whose current copy is in doubt. Visits every volume.
    #[must_use]
    pub fn restore_conflicts(&self) -> Vec<Conflict> {
        self.copies().filter_map(|copies| self.conflict(copies)).collect()
    }

    /// Returns an agent's copies that are in doubt, except those that instances have made. An
    /// instance starts on neither of two such copies, also after the restore.
    pub(crate) fn plain_copies_in_doubt(&self, id: &AgentId) -> BTreeSet<VolumeName> {
        if self.level < level::GONE_IN_DOUBT {
            return BTreeSet::new();
        }
        let copies = self.restore_conflicts().into_iter().flat_map(|it| it.copies);
        let own = copies.filter(|it| it.agent_id == *id && owner(&it.volume).is_none());
        own.map(|it| it.name).collect()
    }

    /// Returns the copies of each volume that the stamps have decided, the current one first.
    #[must_use]
    pub fn settled_copies(&self) -> Vec<Vec<ReportedCopy>> {
        let settled = self.copies().map(|mut copies| {
            copies.retain(|it| it.is_settled);
            copies.sort_by_key(ReportedCopy::is_given_up);
            copies
        });
        settled.filter(|copies| has_rivals(copies)).collect()
    }

    pub(super) fn conflict(&self, copies: Vec<ReportedCopy>) -> Option<Conflict> {
        let mut copies = candidates(copies)?;
        // Rejections name the first copy, so the order is part of `apply`.
        if self.level >= level::COPY_STATES {
            rank(&mut copies, self);
        }
        let doubt = match prove(&copies) {
            Ok(current) => {
                copies[..=current].rotate_right(1);
                // An instance that has left even this copy may have moved on to a missing agent.
                let is_left = !copies[0].has_instance && instance_of(&copies).is_some();
                // Only an operator undoes a `replace`.
                if is_left || copies[0].is_dismissed() { Doubt::Diverged } else { Doubt::Deferred }
            }
            Err(doubt) => doubt,
        };
        Some(Conflict { doubt, copies })
    }

    /// Returns all copies of each volume, during a restore.
    pub(super) fn copies(&self) -> impl Iterator<Item = Vec<ReportedCopy>> + use<> {
        let mut copies: BTreeMap<Identity, Vec<ReportedCopy>> = BTreeMap::new();
        let agents = self.agents().take_while(|_| self.is_restore_unfinished());
        let reports: Vec<_> = agents.map(|it| (it, reported(it))).collect();
        // An instance that has a volume of its own beside a borrowed one has ended the loan since
        // the backup. The two are then copies of each other.
        let volumes = reports.iter().flat_map(|(_, (total, _))| total.volumes());
        let own = volumes.filter(|it| self.level >= level::BORROWED_COPIES && owner(it).is_some());
        let own: BTreeSet<Identity> = own.filter_map(Identity::of).collect();
        for (agent, report) in &reports {
            for (identity, copy) in self.copies_on(agent, report, &own) {
                copies.entry(identity).or_default().push(copy);
            }
        }
        copies.into_values()
    }

    fn copies_on(
        &self,
        agent: &Agent,
        (total, foreign): &(Resources, Resources),
        own: &BTreeSet<Identity>,
    ) -> Vec<(Identity, ReportedCopy)> {
        let amounts = total.iter().filter_map(owner).filter(|it| it.part == Part::Amounts);
        let instances: BTreeSet<(&str, u32)> = amounts.map(|it| (it.service, it.index)).collect();
        let holds = &agent.ownership.holds;
        let copies = total.volumes().filter_map(|volume| {
            let (name, labelled) = (volume_name(volume)?, Identity::of(volume)?);
            let used = Identity::with_user(volume, self.user_of(volume))?;
            let identity = if own.contains(&used) { used } else { labelled.clone() };
            let is_changed = holds.changed.contains_key(&name) || foreign.contains_one(volume);
            let recorded = self.recorded_state(agent, volume);
            let is_partial = |it: &CopyReport| it.stamp.contents != Contents::Complete;
            // A job that these masters know may have completed the copy since the report.
            let is_filled = !is_changed && recorded == CopyState::Current;
            let report = agent.ownership.reports.get(&name);
            let report = report.filter(|it| !(is_filled && is_partial(it)));
            // An instance has holds of its own, because a move takes its CPUs and memory along.
            let is_moved_away = report.is_some_and(|it| it.stamp.is_moved_away)
                && recorded == CopyState::Current
                && agent.job_of(volume).is_none()
                && owner(volume).is_none();
            let condition = match report {
                Some(report) if is_partial(report) => Condition::Partial,
                _ if agent.is_awaited() => Condition::Unreported,
                _ if agent.is_available(&name) => Condition::Usable,
                _ => Condition::Unavailable,
            };
            let copy = ReportedCopy {
                agent_id: agent.id.clone(),
                recorded,
                condition,
                report: report.cloned(),
                has_instance: matches!(&identity, Identity::Instance(_, service, index, _)
                    if instances.contains(&(service.as_str(), *index))),
                is_used: agent.used.contains_one(volume) && !agent.is_awaited(),
                is_moved_away,
                checkpoint_id: agent.checkpoint_id.clone(),
                volume: volume.clone(),
                is_changed: is_changed || is_moved_away,
                is_settled: holds.rulings.get(&name) == Some(&Ruling::Settled),
                is_left_by_move: is_changed
                    && recorded.is_given_up()
                    && self.is_left_by_move(agent, &labelled),
                name,
            };
            Some((identity, copy))
        });
        copies.collect()
    }

    /// Returns whether the last move of a volume from or to an agent ended with it elsewhere.
    fn is_left_by_move(&self, agent: &Agent, identity: &Identity) -> bool {
        let here = &agent.checkpoint_id;
        let moves = self.moves().filter(|job| {
            (job.source == *here || job.target == *here)
                && job.volumes.iter().filter_map(Identity::of).any(|it| it == *identity)
        });
        let last = moves.max_by_key(|job| job.id);
        last.is_some_and(|job| (job.phase == Phase::Finished) == (job.source == *here))
    }
}
