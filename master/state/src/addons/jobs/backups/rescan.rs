//! Restored masters lack the backups since their snapshot. Until the leader has scanned a service's
//! target, no job may take the newest listed backup for the newest one.

use super::{Catalog, Job, JobKind, JobPhase, Rescan};
use crate::addons::services::Service;
use crate::command::backup::{DataSource, JobAction, JobError, JobRequest};
use crate::command::level;
use crate::{Moment, State};

impl State {
    /// Marks the catalogs of all instances with a backup policy as outdated.
    pub(crate) fn request_scans(&mut self) {
        let before = self.snapshot();
        for service in before.services_with_backups().filter(|_| before.level >= level::COPY_STATES)
        {
            for index in 0..service.desired() {
                self.open_catalog(&service.definition, index).rescan = Some(Rescan::Due);
            }
        }
    }

    /// Returns the state of the scan that a service needs, if it needs one.
    #[must_use]
    pub fn rescan_of(&self, service: &Service) -> Option<&Rescan> {
        (0..service.desired()).find_map(|index| self.rescan_at(service, index))
    }

    fn rescan_at(&self, service: &Service, index: u32) -> Option<&Rescan> {
        // Without a policy, there is no target to scan.
        service.definition.backup.as_ref().filter(|_| index < service.desired())?;
        self.catalog(&service.definition.role, service.name(), index)?.rescan.as_ref()
    }

    /// Returns the scan without which a request could choose an outdated backup.
    #[must_use]
    pub fn awaited_scan(&self, request: &JobRequest) -> Option<&Rescan> {
        let service =
            self.service(&request.service).filter(|it| it.definition.role == request.role)?;
        match &request.action {
            JobAction::Restore(restore) | JobAction::Recover { restore, .. } => self
                .rescan_at(service, restore.index)
                .filter(|_| restore.source == DataSource::Newest),
            JobAction::Clone { backup, .. } | JobAction::RestoreService { backup, .. } => {
                self.rescan_of(service).filter(|_| backup.is_none())
            }
            JobAction::Backup(_)
            | JobAction::Verify(_)
            | JobAction::Delete { .. }
            | JobAction::Rekey(_)
            | JobAction::ChangePassword(..)
            | JobAction::Scan { .. }
            | JobAction::KeepRecovered(_)
            | JobAction::KeepReturned { .. } => None,
        }
    }

    /// Records the end of a job, if it has scanned the target of its service.
    pub(super) fn note_scan(&mut self, now: Moment, job: &Job, phase: &JobPhase) {
        let policy = self.service(&job.service).and_then(|it| it.definition.backup.as_ref());
        let is_own = policy
            .zip(job.work.as_ref())
            .is_some_and(|(policy, work)| policy.to == work.repository.target);
        if job.kind != JobKind::Scan || !is_own {
            return;
        }
        let error = if let JobPhase::Failed(error) = phase { Some(error) } else { None };
        let outdated = self.catalogs().filter(|it| it.rescan.is_some()).map(Catalog::key);
        for key in Vec::from_iter(outdated.filter(|it| it.0 == job.role && it.1 == job.service)) {
            let catalog = self.addons.jobs.backups.catalogs.get_mut(&key).expect("listed above");
            // A target that lacks even the listed backups may not be mounted.
            let is_empty = matches!(error, Some(JobError::NothingFound(_)))
                && catalog.backups().next().is_none();
            let has_failed = *phase != JobPhase::Finished && !is_empty;
            catalog.rescan = has_failed.then(|| Rescan::Failed(now.clock, error.cloned()));
        }
    }
}
