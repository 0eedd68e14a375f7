//! Applies `keep` after each successful backup. The masters name the snapshots to remove, so one
//! that they do not know, or that another service has stored, is never removed.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use agent_protocol::backup::{BackupWork, WorkKind};
use agent_protocol::transfer::JobId;
use jiff::tz::Offset;

use super::{Backup, Job, JobPhase, Needs, Purpose};
use crate::addons::services::Service;
use crate::addons::services::definition::Keep;
use crate::command::level;
use crate::{Moment, State};

const HOUR_MS: i64 = 3_600_000;
/// The purposes whose choice outlasts `keep` and a replacement.
const PRESERVED: [Purpose<'static>; 5] = [
    Purpose::Current,
    Purpose::Restore,
    Purpose::Preserve(Needs { proof: false, health: true }),
    Purpose::Preserve(Needs { proof: true, health: false }),
    Purpose::Preserve(Needs { proof: true, health: true }),
];

/// Returns the numbers of the hour, day, week, month and year of a Unix time, in UTC.
fn periods(unix_ms: u64) -> [i64; 5] {
    let unix_ms = i64::try_from(unix_ms).unwrap_or(i64::MAX);
    let time = jiff::Timestamp::from_millisecond(unix_ms).unwrap_or(jiff::Timestamp::MAX);
    let (date, day) = (Offset::UTC.to_datetime(time), unix_ms / HOUR_MS / 24);
    let year = i64::from(date.year());
    // Day 0 was a Thursday, and weeks begin on Monday.
    [unix_ms / HOUR_MS, day, (day + 3) / 7, year * 12 + i64::from(date.month()), year]
}

/// Selects from capture times with their ids, newest first. The newest is always selected.
pub fn select(keep: Keep, backups: &[(u64, JobId)]) -> BTreeSet<JobId> {
    let Keep { last, hourly, daily, weekly, monthly, yearly } = keep;
    let mut kept: BTreeSet<_> = backups.iter().take(last.max(1) as usize).map(|it| it.1).collect();
    for (rule, count) in [hourly, daily, weekly, monthly, yearly].into_iter().enumerate() {
        // After a wrong clock, the backups of one period may not be adjacent.
        let mut seen = BTreeSet::new();
        let newest = backups.iter().filter(|it| seen.insert(periods(it.0)[rule]));
        kept.extend(newest.take(count as usize).map(|it| it.1));
    }
    kept
}

impl State {
    /// Returns the backups of a job's instance that its service may remove, newest first.
    fn prunable(&self, job: &Job) -> Vec<Arc<Backup>> {
        // Restored masters may have an outdated `keep`.
        let service = self.service_of_job(job).ok().filter(|_| !self.is_restore_unfinished());
        let Some(service) = service else { return Vec::new() };
        let target = service.definition.backup.as_ref().map(|policy| &policy.to);
        let catalog = self.catalog(&job.role, &job.service, job.index).into_iter();
        let own = catalog.flat_map(|catalog| catalog.entries.values()).filter(|it| {
            it.framework_id.as_ref() == Some(&service.framework_id)
                && Some(&it.repository.target) == target
                && !it.is_spared
        });
        let mut own: Vec<_> = own.cloned().collect();
        own.sort_by_key(|backup| Reverse(backup.recency()));
        own
    }

    /// Marks the backups that `keep` does not select and no job uses.
    pub(super) fn expire_backups(&mut self, service: &Service, job: &Job) {
        let Some(keep) = service.definition.backup.as_ref().and_then(|it| it.keep) else { return };
        let Some(catalog) = self.catalog(&job.role, &job.service, job.index) else { return };
        // Later backups may share the damaged data, so any earlier one may be the last good one.
        if catalog.damaged().next().is_some() {
            return;
        }
        let mut all = self.prunable(job);
        all.retain(|backup| !backup.is_expired);
        // All backups of a round fall into the same period.
        let date = |it: &Backup| it.round().map_or(it.date(), |round| (round.started_at_ms, it.id));
        let dates = |purpose| {
            Vec::from_iter(all.iter().filter(|it| catalog.admits(purpose, it)).map(|it| date(it)))
        };
        // Each quality is counted separately, so a worse backup takes no better one's place. It is
        // not removed early either, because the cause may have been a target that was down.
        let mut kept = select(keep, &dates(Purpose::Latest));
        for proof in [false, true] {
            let [any, healthy] =
                [false, true].map(|health| dates(Purpose::Retain(Needs { proof, health })));
            kept.extend(select(keep, &any).into_iter().chain(healthy.first().map(|it| it.1)));
        }
        for purpose in PRESERVED.into_iter().filter(|_| self.level >= level::ONE_VIEW) {
            kept.extend(catalog.choose(purpose).map(|it| it.id));
            kept.extend(self.last_whole_round(catalog, purpose).map(|it| it.id));
        }
        kept.extend(self.running_jobs().filter_map(|job| Some(job.backup.as_ref()?.id)));
        let Some(catalog) = self.catalog_of_job(job) else { return };
        for backup in all.into_iter().filter(|backup| !kept.contains(&backup.id)) {
            let expired = Backup { is_expired: true, ..Arc::unwrap_or_clone(backup) };
            catalog.entries.insert_mut(expired.id, Arc::new(expired));
        }
    }

    /// Exempts an instance's last good backups from `keep`, so that backups of its next, empty
    /// volumes do not remove the last copy of its data.
    pub(super) fn spare_backups(&mut self, instance: &str) {
        let (before, is_spared) = (self.snapshot(), self.level >= level::ONE_VIEW);
        let Some((service, index)) = before.service_of_instance(instance) else { return };
        let catalog = before.catalog(&service.definition.role, service.name(), index);
        let purposes = if is_spared { &PRESERVED[..] } else { &[Purpose::Current] };
        for backup in purposes.iter().filter_map(|it| catalog?.choose(*it)) {
            // Earlier levels record this by removing the owner.
            let framework_id = backup.framework_id.clone().filter(|_| is_spared);
            let repository = before.repository_of(backup);
            let spared = Backup { framework_id, repository, is_spared, ..Backup::clone(backup) };
            let catalog = self.open_catalog(&service.definition, index);
            catalog.entries.insert_mut(spared.id, Arc::new(spared));
        }
    }

    /// Assigns the removal of the expired backups of one repository, or else finishes the job. The
    /// newest repository comes first, because a lost machine may have left an older one locked.
    pub(super) fn prune_next(&mut self, now: Moment, mut job: Job) {
        let mut expired = self.prunable(&job);
        expired.retain(|backup| backup.is_expired);
        let Some(repository) = expired.first().map(|it| self.repository_of(it)) else {
            return self.end_job(now, job, JobPhase::Finished);
        };
        expired.retain(|backup| backup.repository.path == repository.path);
        let snapshots = expired.iter().map(|backup| backup.snapshot.id.clone()).collect();
        job.assign(repository, WorkKind::Forget { snapshots });
        self.addons.jobs.backups.insert(Job { phase: JobPhase::Pruning, ..job });
    }

    /// Drops the backups that a job has removed.
    pub(super) fn record_removal(&mut self, job: &Job, work: &BackupWork) {
        if let (WorkKind::Forget { snapshots }, Some(catalog)) =
            (&work.kind, self.catalog_of_job(job))
        {
            let before = catalog.entries.clone();
            for backup in before.values().filter(|it| snapshots.contains(&it.snapshot.id)) {
                catalog.entries.remove_mut(&backup.id);
            }
            catalog.leave_if_emptied(job, &work.repository);
        }
    }
}
