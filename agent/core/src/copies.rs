//! Keeps the stamp of each volume: whether a job has yet to fill it, which copies it has replaced,
//! when it was last used, and whether it has moved away. Restored masters may know none of this.
//!
//! A stamp is stored in the transaction of the order that changes it, before work that writes to
//! the volume starts, and before the end of that work is reported. So no crash leaves a volume
//! more used or less complete than its stamp says.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent_protocol::backup::{BackupReport, BackupWork, FILL_PREFIX, WorkKind, WorkStatus};
use agent_protocol::copy::{Contents, CopyReport, CopyStamp, Fill, Flaw, Stamping};
use agent_protocol::message::Order;
use agent_protocol::transfer::{Transfer, TransferReport, TransferStatus};
use resources::operation::Operation;
use resources::task::Launch;
use resources::types::id::Seq;
use resources::types::time::Timestamp;

use super::Core;
use super::event::{Action, UnavailableVolume, VolumeKey, VolumeRecord, Write};

/// Time between the checkpoints that record that volumes are still in use.
const USE_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of stamps in a registration, whose size is limited. Others count as missing.
const REPORTS_MAX: usize = 10_000;

/// The stamps of an agent's volumes.
#[derive(Debug, Default)]
pub(super) struct Copies {
    stamps: BTreeMap<VolumeKey, CopyStamp>,
    /// The volumes whose stamp the active batch has changed.
    staged: BTreeSet<VolumeKey>,
    /// The last pass that this process was told to copy into each volume.
    passes: BTreeMap<VolumeKey, Pass>,
}

/// One step of a job that writes to a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Pass {
    fill: Fill,
    job: u64,
    number: u32,
    /// Whether its end completes the volume.
    is_final: bool,
}

impl Copies {
    pub(super) fn new(stamps: BTreeMap<VolumeKey, CopyStamp>) -> Self {
        Self { stamps, ..Self::default() }
    }

    /// Stages the stamps of an order that has succeeded.
    pub(super) fn apply(&mut self, order: &Order, now: Timestamp) {
        match &order.operation {
            Operation::Create { volumes } => {
                let contents = fill_of(order).map_or(Contents::Complete, Contents::Filling);
                for key in volumes.iter().filter_map(VolumeKey::of) {
                    let stamp = CopyStamp { contents, used_seq: order.seq, ..CopyStamp::default() };
                    self.stamps.insert(key.clone(), stamp);
                    self.staged.insert(key);
                }
            }
            Operation::Destroy { volumes } => {
                for key in volumes.iter().filter_map(VolumeKey::of) {
                    self.stamps.remove(&key);
                    self.passes.remove(&key);
                }
            }
            Operation::Launch(launch) => {
                for key in launch.volumes().filter_map(VolumeKey::of) {
                    self.launch(key, order, now);
                }
            }
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. } => {}
        }
    }

    fn launch(&mut self, key: VolumeKey, order: &Order, now: Timestamp) {
        let Some(stamp) = self.stamps.get_mut(&key) else { return };
        (stamp.used_seq, stamp.used_at) = (order.seq, Some(now));
        // Whatever the directory held, it is the instance's data from now on.
        (stamp.flaw, stamp.generation, stamp.is_moved_away) = (None, None, false);
        if let Some(Stamping::Launch { generation, parents }) = order.stamping.as_deref() {
            stamp.generation = Some(*generation);
            let own = parents.iter().filter(|(role, id, _)| *role == key.role && *id == key.id);
            own.for_each(|(.., parents)| stamp.add_parents(parents));
        }
        self.staged.insert(key);
    }

    /// Returns the staged rows, for the batch's final checkpoint.
    pub(super) fn release(&mut self) -> impl Iterator<Item = Write> {
        let staged = std::mem::take(&mut self.staged).into_iter();
        staged.filter_map(|key| Some(Write::Stamp(key.clone(), self.stamps.get(&key)?.clone())))
    }

    /// Returns the reason to fail a launch on an incomplete volume.
    pub(super) fn rejection_reason(&self, launch: &Launch) -> Option<String> {
        let mut keys = launch.volumes().filter_map(VolumeKey::of);
        keys.find(|key| self.contents(key) != Contents::Complete).map(|key| incomplete(&key))
    }

    pub(super) fn contents(&self, key: &VolumeKey) -> Contents {
        self.stamps.get(key).map_or(Contents::Complete, |stamp| stamp.contents)
    }

    pub(super) fn assign_transfers(&mut self, transfers: &[Transfer]) -> Vec<Action> {
        let marks = transfers.iter().filter_map(|transfer| {
            let Transfer { move_id, pass: number, is_final, stamps_source, .. } = *transfer;
            let keys = transfer.volumes.iter().filter_map(VolumeKey::of).collect();
            if transfer.source.is_none() {
                return self.change(keys, |stamp| stamp.is_moved_away |= stamps_source);
            }
            self.begin_pass(Pass { fill: Fill::Transfer, job: move_id.0, number, is_final }, keys)
        });
        marks.collect()
    }

    /// A restore refuses a volume that is in use, and leaves it intact.
    pub(super) fn assign_work(
        &mut self,
        all: &[BackupWork],
        used: &BTreeSet<VolumeKey>,
    ) -> Vec<Action> {
        let marks = all.iter().filter_map(|work| {
            let WorkKind::Restore { volumes, .. } = &work.kind else { return None };
            let keys =
                volumes.values().map(|id| VolumeKey { role: work.role.clone(), id: id.clone() });
            let pass =
                Pass { fill: Fill::Restore, job: work.job, number: work.pass, is_final: true };
            self.begin_pass(pass, keys.filter(|key| !used.contains(key)).collect())
        });
        marks.collect()
    }

    /// Marks the volumes again, because a restarted agent repeats a pass that it may have
    /// completed. Within one process it must not: the leader may withdraw a pass and assign it
    /// again while the switch to its volumes is on the way to the log.
    fn begin_pass(&mut self, pass: Pass, mut keys: Vec<VolumeKey>) -> Option<Action> {
        keys.retain(|key| self.passes.insert(key.clone(), pass) != Some(pass));
        self.change_contents(keys, Contents::Complete, Contents::Filling(pass.fill))
    }

    pub(super) fn on_transfer(&mut self, report: &TransferReport) -> Option<Action> {
        let TransferStatus::Done = report.status else { return None };
        self.end_pass(Fill::Transfer, report.move_id.0, report.pass)
    }

    pub(super) fn on_work(&mut self, report: &BackupReport) -> Option<Action> {
        let WorkStatus::Done = report.status else { return None };
        self.end_pass(Fill::Restore, report.job, report.pass)
    }

    fn end_pass(&mut self, fill: Fill, job: u64, number: u32) -> Option<Action> {
        let ended = Pass { fill, job, number, is_final: true };
        let keys = self.passes.iter().filter(|(_, pass)| **pass == ended);
        let keys = keys.map(|(key, _)| key.clone()).collect();
        self.change_contents(keys, Contents::Filling(fill), Contents::Complete)
    }

    /// Records an import, which no order announces, as a use by the next order.
    pub(super) fn on_import(&mut self, key: VolumeKey, next: Seq) -> Option<Action> {
        self.change(vec![key], |stamp| {
            (stamp.used_seq, stamp.is_moved_away) = (stamp.used_seq.max(next), false);
            if matches!(stamp.contents, Contents::Filling(_)) {
                stamp.contents = Contents::Complete;
            }
        })
    }

    /// Records that the agent skips orders. Its checkpoint may be an old copy, and then any of them
    /// may have used any volume.
    pub(super) fn skip_to(&mut self, seq: Seq) -> Option<Action> {
        self.change(self.stamps.keys().cloned().collect(), |stamp| stamp.used_seq = seq)
    }

    pub(super) fn on_flaw(&mut self, key: &VolumeKey, flaw: Flaw) -> Option<Action> {
        self.change(vec![key.clone()], |stamp| stamp.flaw = stamp.flaw.or(Some(flaw)))
    }

    /// Renews the time of the volumes in use. The end of a task would not do: after a power
    /// failure, the agent notices it only when the machine returns.
    pub(super) fn on_use(&mut self, used: BTreeSet<VolumeKey>, now: Timestamp) -> Option<Action> {
        let is_recent = |at: Timestamp| at <= now && now < at + USE_INTERVAL;
        let mut stamps = used.iter().filter_map(|key| self.stamps.get(key));
        if stamps.all(|stamp| stamp.used_at.is_some_and(is_recent)) {
            return None;
        }
        self.change(used.into_iter().collect(), |stamp| stamp.used_at = Some(now))
    }

    /// Gives up the volumes of restores, which all end with a restore of the masters. Moves may
    /// continue.
    pub(super) fn abandon_restores(&mut self) -> Option<Action> {
        // Restored masters use the ids of jobs again. A move that continues repeats its pass.
        self.passes.retain(|_, pass| pass.fill == Fill::Transfer);
        let keys = self.stamps.keys().cloned().collect();
        self.change_contents(keys, Contents::Filling(Fill::Restore), Contents::Abandoned)
    }

    /// Lists the stamps. The uid is stored only in the volume's record, and is added here.
    pub(super) fn report(
        &self,
        records: &BTreeMap<VolumeKey, VolumeRecord>,
        used: &BTreeSet<VolumeKey>,
    ) -> Vec<CopyReport> {
        let reports = self.stamps.iter().map(|(key, stamp)| CopyReport {
            role: key.role.clone(),
            volume_id: key.id.clone(),
            stamp: CopyStamp { uid: records.get(key).and_then(|it| it.uid), ..stamp.clone() },
            is_in_use: used.contains(key),
        });
        reports.take(REPORTS_MAX).collect()
    }

    fn change_contents(
        &mut self,
        mut keys: Vec<VolumeKey>,
        from: Contents,
        to: Contents,
    ) -> Option<Action> {
        keys.retain(|key| self.contents(key) == from);
        self.change(keys, |stamp| stamp.contents = to)
    }

    /// Edits stamps, and returns the checkpoint of those that have changed.
    fn change(&mut self, keys: Vec<VolumeKey>, edit: impl Fn(&mut CopyStamp)) -> Option<Action> {
        let changed = keys.into_iter().filter_map(|key| {
            let stamp = self.stamps.get_mut(&key)?;
            let before = stamp.clone();
            edit(stamp);
            (*stamp != before).then(|| Write::Stamp(key, stamp.clone()))
        });
        let writes: Vec<Write> = changed.collect();
        (!writes.is_empty()).then_some(Action::Checkpoint(writes))
    }
}

impl Core {
    /// Lists the abandoned volumes as unavailable, so that they are not backed up, exported or
    /// moved.
    pub(super) fn withhold_abandoned(&mut self) {
        for (key, stamp) in &self.copies.stamps {
            if stamp.contents == Contents::Abandoned
                && let Some(volume) = self.total.find_volume(&key.role, &key.id).cloned()
            {
                let entry = UnavailableVolume { volume, reason: incomplete(key) };
                self.unavailable.insert(key.clone(), entry);
                self.recorded.remove_mut(key);
            }
        }
    }
}

fn fill_of(order: &Order) -> Option<Fill> {
    match order.stamping.as_deref() {
        Some(Stamping::Create(fill)) => *fill,
        Some(Stamping::Launch { .. }) => None,
        // Older masters say it only by the id.
        None => order.operation_id.as_str().starts_with(FILL_PREFIX).then_some(Fill::Restore),
    }
}

fn incomplete(key: &VolumeKey) -> String {
    format!(
        "volume {key} is incomplete, because the job that filled it did not finish; use another \
         copy, or recover or restore its instance again"
    )
}
