//! Tests an instance's target on its agent, long before a backup needs it. A probe is no job: its
//! work follows from the state, and only its result is stored.

use std::collections::BTreeMap;
use std::time::Duration;

use agent_protocol::backup::{BackupWork, Probe, WorkKind};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Catalog, Job, JobKind};
use crate::addons::services::Service;
use crate::command::backup::JobError;
use crate::command::level;
use crate::values::digest;
use crate::{Agent, Moment, State};

/// The time after which a probe that has passed is repeated.
const INTERVAL: Duration = Duration::from_secs(3_600);
/// The delay after a failure. It doubles this many times.
const RETRY_DELAY: Duration = Duration::from_secs(10);
const DOUBLINGS_MAX: u32 = 4;
/// Sets the ids of probes apart from those of jobs.
const PROBE_BIT: u64 = 1 << 63;
/// The part of a snapshot's id that a probe looks for.
const ID_CHARS: usize = 12;

/// The result of a probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeResult {
    /// A digest of the service's version, its target and secrets, and the agent's process.
    id: u64,
    /// The cluster time from which it is due again.
    due_at: Timestamp,
    failures: u32,
    error: Option<JobError>,
}

fn number(value: &impl Serialize) -> u64 {
    digest(value).iter().take(8).fold(0, |all, byte| all << 8 | u64::from(*byte))
}

impl Catalog {
    /// Returns the error of the last probe.
    #[must_use]
    pub fn target_error(&self) -> Option<&JobError> {
        self.probe.as_ref()?.error.as_ref()
    }
}

impl State {
    /// Returns an instance's agent, and the id of a probe there.
    fn probe_id(&self, service: &Service, index: u32) -> Option<(&Agent, u64)> {
        let (definition, has_probes) = (&service.definition, self.level >= level::BACKUP_PROOFS);
        let policy =
            definition.backup.as_ref().filter(|_| has_probes && index < service.desired())?;
        // The leader asks for every instance each second, and few have sites on several agents.
        let located = || self.agent(&self.locate_instance(&definition.instance_name(index))?.1);
        let mut agents = self.agents_of_instance(service.name(), index);
        let agent = agents.next().filter(|_| agents.next().is_none()).or_else(located)?;
        let secrets = policy.secrets().map(|it| (it, self.secrets().version(&definition.role, it)));
        let version = service.history.last().map(|it| it.number);
        let target = (version, &policy.to, &policy.region, Vec::from_iter(secrets));
        let place = (&service.framework_id, index, &agent.checkpoint_id, agent.boot_counter);
        Some((agent, number(&(target, place)) | PROBE_BIT))
    }

    fn last_probe(&self, service: &Service, index: u32, id: u64) -> Option<&ProbeResult> {
        let catalog = self.catalog(&service.definition.role, service.name(), index)?;
        catalog.probe.as_ref().filter(|it| it.id == id)
    }

    /// Returns the agent of an instance whose current target it has yet to probe.
    #[must_use]
    pub fn unprobed_agent(&self, service: &Service, index: u32) -> Option<&Agent> {
        let (agent, id) = self.probe_id(service, index)?;
        self.last_probe(service, index, id).is_none().then_some(agent)
    }

    /// Returns the probe that is due at this cluster time, or at any. None runs beside a job, which
    /// may be removing snapshots.
    #[must_use]
    pub fn due_probe(
        &self,
        service: &Service,
        index: u32,
        now: Option<Timestamp>,
    ) -> Option<(&Agent, BackupWork)> {
        let (agent, job) = self.probe_id(service, index)?;
        let due_at = self.last_probe(service, index, job).map(|it| it.due_at);
        if due_at.zip(now).is_some_and(|(at, now)| now < at) || self.has_work_for(service, index) {
            return None;
        }
        let (definition, role) = (&service.definition, service.definition.role.clone());
        let catalog = self.catalog(&role, service.name(), index);
        let path = definition.repository_path(index, catalog.and_then(|it| it.generation));
        let repository = definition.backup.as_ref()?.repository(path);
        let (mut snapshots, mut known) = (Vec::new(), BTreeMap::new());
        for backup in catalog.into_iter().flat_map(Catalog::backups) {
            if backup.is_in(&repository) && !backup.is_unreadable() && backup.verify_error.is_none()
            {
                snapshots.push(backup.snapshot.id.chars().take(ID_CHARS).collect());
            }
            if let Some(origin) = backup.origin() {
                let last = known.entry(origin.cluster.clone()).or_default();
                *last = origin.generation.max(*last);
            }
        }
        known.insert(self.cluster_name(), u64::MAX);
        let probe = Probe { snapshots, known, writes: !self.is_backup_paused(service, index) };
        // An agent repeats work only if it has changed.
        let pass = u32::try_from(number(&(&probe, &repository, due_at)) >> 32).unwrap_or_default();
        Some((agent, BackupWork { job, pass, role, repository, kind: WorkKind::Probe(probe) }))
    }

    /// Finds the probe with this id among those of an agent's instances.
    pub(crate) fn find_probe(&self, agent: &Agent, id: u64) -> Option<BackupWork> {
        let owners =
            agent.total.volumes().filter(|_| id & PROBE_BIT != 0).filter_map(|it| self.user_of(it));
        let mut probes =
            owners.filter_map(|it| self.due_probe(self.service(it.service)?, it.index, None));
        probes.find(|(own, work)| own.id == agent.id && work.job == id).map(|it| it.1)
    }

    /// Makes the probes of a job's instances due. It may have removed or revealed a fault.
    pub(super) fn repeat_probes(&mut self, job: &Job, has_succeeded: bool) {
        let count = self.service(&job.service).map_or(0, Service::desired);
        for index in if job.kind.has_instance() { job.index..job.index + 1 } else { 0..count } {
            let catalogs = &mut self.addons.jobs.backups.catalogs;
            let key = (job.role.clone(), job.service.clone(), index);
            let is_news = |it: &Catalog| {
                !has_succeeded || it.target_error().is_some() || job.kind == JobKind::Scan
            };
            if catalogs.get(&key).is_some_and(is_news)
                && let Some(probe) = catalogs.get_mut(&key).and_then(|it| it.probe.as_mut())
            {
                probe.due_at = Timestamp::default();
            }
        }
    }

    /// Applies `BackupCommand::Probed`, unless the probe is outdated.
    pub(super) fn record_probe(
        &mut self,
        now: Moment,
        instance: &str,
        (id, pass): (u64, u32),
        error: Option<&JobError>,
    ) {
        let before = self.snapshot();
        let Some((service, index)) = before.service_of_instance(instance) else { return };
        if before
            .due_probe(service, index, None)
            .is_none_or(|it| (it.1.job, it.1.pass) != (id, pass))
        {
            return;
        }
        let earlier = before.last_probe(service, index, id).map_or(0, |it| it.failures);
        let (failures, delay) = match error {
            None => (0, INTERVAL),
            Some(_) => ((earlier + 1).min(DOUBLINGS_MAX), RETRY_DELAY * (1 << earlier)),
        };
        let probe = ProbeResult { id, due_at: now.clock + delay, failures, error: error.cloned() };
        self.open_catalog(&service.definition, index).probe = Some(probe);
        if before.catalog(&service.definition.role, service.name(), index).is_none() {
            self.trim_catalogs();
        }
    }
}
