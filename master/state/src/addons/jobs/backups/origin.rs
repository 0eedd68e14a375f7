//! The descent of backups. Each records its cluster, its generation and the backups that its data
//! comes from, so that they can be ordered without an agent's clock. If two clusters have continued
//! the same data, as production and a rehearsal do, only an operator can choose.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent_protocol::backup::{Health, Origin};
use resources::task::restart_policy::UNCHECKED_READY_AFTER;
use resources::types::role::Role;

use super::{Backup, Catalog, Job, JobKind, Purpose};
use crate::addons::services::Service;
use crate::addons::services::definition::{BackupPolicy, Definition};
use crate::values::digest;
use crate::{Moment, State};

/// Clusters that a backup names as its parents. The earliest are dropped.
const PARENTS_MAX: usize = 8;

impl Definition {
    /// Identifies the keys that decide which data an instance can read. It is stored in snapshots,
    /// so a new key may change it only for definitions that use the key.
    #[must_use]
    pub fn data_digest(&self) -> String {
        let Self { command, args, env, files, uris, image, init, sidecars, .. } = self;
        let volumes = Vec::from_iter(self.volumes.iter().map(|it| (&it.name, &it.path)));
        let restore = self.backup.as_ref().and_then(|it| it.restore_command.as_ref());
        let all = (command, args, env, files, uris, image, init, sidecars, volumes, restore);
        digest(&all).iter().take(8).map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
    }
}

impl Backup {
    /// Returns its origin, unless 0.3.0 stored it.
    #[must_use]
    pub fn origin(&self) -> Option<&Origin> {
        self.snapshot.origin.as_ref().filter(|it| !it.cluster.is_empty())
    }

    /// Returns the state of its instance at the capture.
    #[must_use]
    pub fn health(&self) -> Health {
        self.origin().map_or(Health::Unknown, |it| it.health)
    }

    /// Returns whether its data is known to belong to another definition.
    #[must_use]
    pub fn differs_from(&self, definition: &Definition) -> bool {
        self.origin().is_some_and(|it| it.definition != definition.data_digest())
    }

    /// Returns whether the backup of another instance is on the same line of descent.
    pub(super) fn shares_line(&self, other: &Self) -> bool {
        self.origin().zip(other.origin()).is_none_or(|(own, other)| {
            own.cluster == other.cluster || own.parents.contains_key(&other.cluster)
        })
    }
}

impl Catalog {
    pub(super) fn descends_from(&self, origin: &Origin) -> bool {
        self.descent.get(&origin.cluster) >= Some(&origin.generation)
    }

    /// Records that the instance's data now continues a backup.
    pub(super) fn descend_from(&mut self, origin: &Origin) {
        self.descent.clone_from(&origin.parents);
        self.descent.insert(origin.cluster.clone(), origin.generation);
        while self.descent.len() > PARENTS_MAX {
            let earliest = self.descent.iter().min_by_key(|it| it.1).map(|it| it.0.clone());
            self.descent.retain(|cluster, _| Some(cluster) != earliest.as_ref());
        }
    }

    /// Marks the backups of the data that a job's switch gives up.
    pub(super) fn follow_switch(&mut self, job: &Job) {
        let source = job.backup.as_ref().filter(|it| it.key() == self.key());
        let origin = source.and_then(|it| it.origin());
        for backup in self.entries.clone().values() {
            let (is_resumed, is_given_up) = if let JobKind::KeepReturned(recovery) = job.kind {
                // A scan gives new ids to old backups.
                let is_later = backup.id > recovery && backup.framework_id.is_some();
                (!is_later && backup.abandoned_by >= Some(recovery), is_later)
            } else {
                let is_later = source.is_none_or(|it| it.recency() < backup.recency());
                let is_apart =
                    origin.zip(backup.origin()).is_some_and(|(own, it)| !own.follows(it));
                (source.is_some_and(|it| it.id == backup.id), is_later || is_apart)
            };
            let by = backup.abandoned_by.or(is_given_up.then_some(job.id)).filter(|_| !is_resumed);
            if by != backup.abandoned_by {
                let changed = Backup { abandoned_by: by, ..Backup::clone(backup) };
                self.entries.insert_mut(backup.id, Arc::new(changed));
            }
        }
        origin.into_iter().for_each(|origin| self.descend_from(origin));
    }
}

impl State {
    pub(super) fn cluster_name(&self) -> String {
        self.cluster_id.as_ref().map(ToString::to_string).unwrap_or_default()
    }

    /// Returns whether this cluster is known to have stored a backup.
    #[must_use]
    pub fn has_stored(&self, backup: &Backup) -> bool {
        backup.framework_id.is_some()
            || backup.origin().is_some_and(|it| it.cluster == self.cluster_name())
    }

    /// Returns the origin of a backup that starts now.
    pub(super) fn next_origin(&self, now: Moment, service: &Service, index: u32) -> Origin {
        let catalog = self.catalog(&service.definition.role, service.name(), index);
        let jobs = self.running_jobs().filter(|job| job.is_of(service.name(), index));
        let planned = jobs.filter_map(|job| Some(job.origin()?.generation));
        let latest = catalog.and_then(|it| it.choose(Purpose::Latest));
        let last = planned.chain(latest.map(|it| it.recency().0)).max();
        let health = match self.live_task(service, index) {
            _ if service.is_stopped(index) => Health::Unknown,
            Some(task) if service.is_passing(task) => {
                // Without a check, a crash loop also runs for moments.
                let is_proven = service.has_check(&task.task_id)
                    || now.wall.since(task.launched_at) >= UNCHECKED_READY_AFTER;
                if is_proven { Health::Healthy } else { Health::Unknown }
            }
            Some(_) | None => Health::Unhealthy,
        };
        Origin {
            cluster: self.cluster_name(),
            generation: (now.wall.as_nanos() / 1_000_000).max(last.unwrap_or(0).saturating_add(1)),
            parents: catalog.map(|it| it.descent.clone()).unwrap_or_default(),
            health,
            definition: service.definition_of_data(index).data_digest(),
            round: None,
        }
    }

    /// Returns the newest backup of each line of descent, if there are several.
    #[must_use]
    pub fn rival_backups<'a>(&self, catalog: &'a Catalog) -> Vec<&'a Arc<Backup>> {
        let mut current = Vec::from_iter(catalog.backups().filter(|it| it.abandoned_by.is_none()));
        current.sort_by_key(|it| it.recency());
        let described = current.iter().filter_map(|it| Some((it.origin()?, *it)));
        let newest: BTreeMap<_, _> = described.map(|it| (&it.0.cluster, it)).collect();
        let is_last = |own: &Origin| !newest.values().any(|it| it.0 != own && it.0.follows(own));
        let mut lines: Vec<_> = newest.values().filter(|it| is_last(it.0)).map(|it| it.1).collect();
        // Another cluster may have continued this one's newest backup, but so has the instance.
        if let [only] = lines[..]
            && !self.has_stored(only)
            && !only.origin().is_some_and(|it| catalog.descends_from(it))
        {
            lines.extend(current.iter().rfind(|it| self.has_stored(it)));
        }
        lines.sort_by_key(|it| it.id);
        if lines.len() > 1 { lines } else { Vec::new() }
    }

    /// Returns the definition that a service had at a backup, if its history still has that, and
    /// else the one at its newest backup. The target, the placement and the size are the newest.
    #[must_use]
    pub fn backed_up_definition(
        &self,
        role: &Role,
        service: &str,
        backup: Option<&Backup>,
    ) -> Option<Definition> {
        let is_own = |it: &&Catalog| it.definition.name == service && it.definition.role == *role;
        let dated =
            self.catalogs().filter(is_own).filter_map(|it| Some((it.choose(Purpose::Latest)?, it)));
        let newest =
            Definition::clone(&dated.max_by_key(|(newest, _)| newest.date())?.1.definition);
        let versions = self.service(service).into_iter().flat_map(|it| &it.history);
        let earlier = backup.filter(|it| it.differs_from(&newest)).and_then(|backup| {
            let mut all = versions.map(|it| &it.definition);
            all.rfind(|it| it.role == *role && !backup.differs_from(it))
        });
        let Some(earlier) = earlier.map(|it| Definition::clone(it)) else { return Some(newest) };
        let commands = earlier.backup.clone().map(|it| (it.command, it.restore_command));
        let (command, restore_command) = commands.unwrap_or_default();
        let backup = newest.backup.map(|it| BackupPolicy { command, restore_command, ..it });
        Some(Definition {
            backup,
            instances: newest.instances,
            placement: newest.placement,
            ..earlier
        })
    }

    /// Returns whether an instance's schedule waits for an operator's first backup.
    #[must_use]
    pub fn is_backup_paused(&self, service: &Service, index: u32) -> bool {
        let catalog = self.catalog(&service.definition.role, service.name(), index);
        let paused = catalog.and_then(|it| it.paused_target.as_ref());
        paused.is_some() && paused == service.definition.backup.as_ref().map(|it| &it.to)
    }

    /// Returns whether a job brings a service from another cluster, which may still be running.
    #[must_use]
    pub fn pauses_backups(&self, job: &Job) -> bool {
        let is_foreign = |it: &Arc<Backup>| it.service == job.service && !self.has_stored(it);
        job.kind == JobKind::Clone && job.backup.as_ref().is_some_and(is_foreign)
    }
}
