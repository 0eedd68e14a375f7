//! The replicated record of a service, and the rule that picks an instance's home among its sites.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_protocol::transfer::JobId;
use resources::resource::Resource;
use resources::types::id::{CheckpointId, FrameworkId, Principal, TaskId, VolumeId};
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

use super::borrowed::{Loan, Slot};
use super::budget::Freeze;
use super::cycle::Cycle;
use super::definition::Definition;
use super::history::ServiceVersion;
use super::holdings::{Holdings, Site};
use super::instance::InstanceId;
use super::members::MemberChanges;
use super::readiness::Unready;
use crate::State;

/// A service. The record says what should run, and never where it runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// The current definition.
    pub definition: Arc<Definition>,
    /// Increases with every change that restarts the instances.
    pub revision: u64,
    /// The principal that the scheduler acts as: the last one to apply or delete the service.
    pub principal: Option<Principal>,
    /// The service's own framework, which is removed when the service is deleted.
    pub framework_id: FrameworkId,
    /// Whether the service is wanted.
    pub lifecycle: Lifecycle,
    /// The update in progress.
    pub rollout: Option<Rollout>,
    /// Every role that the service has had. Labels in other roles do not refer to it.
    pub roles: BTreeSet<Role>,
    /// Volumes of the definition whose shrinking was confirmed. Other volumes never shrink.
    pub shrinkable: BTreeSet<String>,
    /// Sites that instances have left, until they are released.
    pub abandoned: Vec<Abandoned>,
    /// Volumes that go to the trash as soon as they are unused.
    pub discarded: BTreeSet<Discarded>,
    /// The reasons for starts, and the stopped instances.
    #[serde(default, skip_serializing_if = "Cycle::is_empty")]
    pub cycle: Cycle,
    /// Whether containers get their instance's name as hostname. Those of an older service keep
    /// their agent's, under which they may have stored data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_hostnames: bool,
    /// The last definitions, ending with the current one. See [`Self::versions`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<ServiceVersion>,
    /// The instances of a clone that lack their data, and must not get empty volumes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unfilled: BTreeSet<u32>,
    /// Tasks whose restart waits for the disruption budget.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub restarts: BTreeSet<TaskId>,
    /// The exports that have frozen tasks, by token.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub freezes: BTreeMap<String, Freeze>,
    /// Instances whose update was undone before their turn: the revision in the id of their task,
    /// and the equal revision that it counts as.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub aliases: BTreeMap<u32, (u64, u64)>,
    /// The instances whose task has lost its readiness.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unready: BTreeMap<u32, Unready>,
    /// The `members` commands that have yet to succeed.
    #[serde(default, skip_serializing_if = "MemberChanges::is_empty")]
    pub member_changes: MemberChanges,
    /// The instance that last reported itself as the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_primary: Option<u32>,
    /// The copies that `--keep returned` can go back to, oldest first. Each replacement or switch
    /// drops those that no longer exist.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<Replaced>,
    /// The earlier copies on which their instance was never ready: its index, and the id of the
    /// recovery or replacement.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub never_ready: BTreeSet<(u32, JobId)>,
    /// The volumes that instances use or have used, although the service did not make them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub borrowed: BTreeMap<Slot, Loan>,
}

/// The volumes that a replacement has sent to the trash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replaced {
    /// The instance's index.
    pub index: u32,
    /// Orders the replacement among the instance's jobs and backups.
    pub id: JobId,
    /// The volumes, which are all on one agent.
    pub volumes: Vec<Discarded>,
}

/// Whether a service is wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifecycle {
    /// The instances should run.
    Active,
    /// The instances are being stopped and released.
    Deleting {
        /// Whether the volumes go to the trash.
        deletes_volumes: bool,
    },
    /// Only volumes are left. The record stays as long as they do, so that a new definition is
    /// checked against them and their disk is unreserved once they are destroyed.
    Deleted,
}

/// The progress of an update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    /// The instances whose turn has not come, with the revision that they restart on.
    pub behind: BTreeMap<u32, u64>,
    /// The definitions of those revisions.
    pub definitions: BTreeMap<u64, Arc<Definition>>,
    /// For each of those revisions, the versions of its secrets that have changed since, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<u64, BTreeMap<String, u64>>,
    /// Whether any instance has been switched to the current revision.
    pub has_started: bool,
    /// Whether instances stop regardless of the disruption budget.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overrides_budget: bool,
    /// The earlier revisions that have a check. Their tasks outlast `definitions`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub checked: BTreeSet<u64>,
    /// The instances whose sidecar kept failing before the update, which leaves sidecars alone.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failing_sidecars: BTreeSet<u32>,
}

/// The sites of an instance on one agent, which `replace` has given up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Abandoned {
    /// The instance's index.
    pub index: u32,
    /// The agent's work directory.
    pub checkpoint_id: CheckpointId,
    /// Whether an operator vouched that the instance does not run there.
    pub is_forced: bool,
}

/// A volume that goes to the trash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Discarded {
    /// The agent's work directory.
    pub checkpoint_id: CheckpointId,
    /// The volume's role.
    pub role: Role,
    pub volume_id: VolumeId,
}

impl Discarded {
    pub(crate) fn of(site: &Site, volume: &Resource) -> Option<Self> {
        let (checkpoint_id, role) = (site.checkpoint_id.clone(), site.role.clone());
        Some(Self { checkpoint_id, role, volume_id: volume.volume_id()?.clone() })
    }
}

/// The site that an instance belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Home<'a> {
    /// The instance has not been placed.
    None,
    /// The instance belongs to this site.
    At(&'a Site),
    /// Two sites have volumes of the instance, and an operator must remove one.
    Ambiguous(&'a Site, &'a Site),
}

impl<'a> Home<'a> {
    /// Returns the site, if there is exactly one.
    #[must_use]
    pub const fn site(self) -> Option<&'a Site> {
        match self {
            Self::At(site) => Some(site),
            Self::None | Self::Ambiguous(..) => None,
        }
    }
}

impl Service {
    /// Returns the service's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.definition.name
    }

    /// Returns the number of instances that should run.
    #[must_use]
    pub fn desired(&self) -> u32 {
        if self.lifecycle == Lifecycle::Active { self.definition.instances } else { 0 }
    }

    /// Returns the index in an instance's name, whether or not that instance is desired.
    #[must_use]
    pub fn index_of(&self, instance: &str) -> Option<u32> {
        InstanceId::parse(instance).filter(|id| id.service == self.name()).map(|id| id.index)
    }

    /// Returns the index and revision as they are written in a task id.
    pub(super) fn split_task_id(&self, task_id: &TaskId) -> Option<(u32, u64)> {
        let mut parts = task_id.as_str().split('.');
        Some((self.index_of(parts.next()?)?, parts.next()?.parse().ok()?))
    }

    /// Returns the index and revision of a task.
    #[must_use]
    pub fn parse_task_id(&self, task_id: &TaskId) -> Option<(u32, u64)> {
        let (index, revision) = self.split_task_id(task_id)?;
        let alias = self.aliases.get(&index).filter(|(written, _)| *written == revision);
        Some((index, alias.map_or(revision, |(_, current)| *current)))
    }

    /// Returns whether a task was launched with a health or readiness check.
    #[must_use]
    pub fn has_check(&self, task_id: &TaskId) -> bool {
        let Some((index, revision)) = self.parse_task_id(task_id) else { return false };
        match self.target(index) {
            (target, definition) if target == revision => definition.has_check(),
            _ => self.rollout.as_ref().is_some_and(|it| it.checked.contains(&revision)),
        }
    }

    /// Returns the revision and definition that an instance should run.
    #[must_use]
    pub fn target(&self, index: u32) -> (u64, &Arc<Definition>) {
        let earlier = self.rollout.as_ref().and_then(|rollout| {
            let revision = rollout.behind.get(&index)?;
            Some((*revision, rollout.definitions.get(revision)?))
        });
        earlier.unwrap_or((self.revision, &self.definition))
    }

    /// Returns the roles in which instances may have to start.
    #[must_use]
    pub fn active_roles(&self) -> BTreeSet<Role> {
        let earlier = self.rollout.iter().flat_map(|rollout| rollout.definitions.values());
        earlier.chain([&self.definition]).map(|definition| definition.role.clone()).collect()
    }

    /// Returns the sites of all instances, by index.
    pub fn all_sites<'a>(&self, holdings: &'a Holdings) -> Vec<&'a Site> {
        holdings.all_sites().filter(|site| self.roles.contains(&site.role)).collect()
    }

    /// Returns the sites of one instance.
    pub fn sites<'a>(&self, holdings: &'a Holdings, index: u32) -> Vec<&'a Site> {
        let sites = holdings.sites(index).iter();
        sites.filter(|site| self.roles.contains(&site.role)).collect()
    }

    /// Returns the record that a site was given up, if it was.
    #[must_use]
    pub fn abandonment(&self, site: &Site) -> Option<&Abandoned> {
        self.instance(site.index).abandonment(&site.checkpoint_id)
    }

    /// Returns a site's volumes that are neither in the trash nor on their way there.
    pub fn volumes<'a>(&self, state: &'a State, site: &'a Site) -> Vec<(&'a str, &'a Resource)> {
        let is_kept = |(_, volume): &(&str, &Resource)| {
            Discarded::of(site, volume).is_none_or(|it| !self.discarded.contains(&it))
        };
        site.volumes(state)
            .filter(|it| is_kept(it) && !self.is_trashed_copy_of_loan(state, site, *it))
            .collect()
    }

    /// Returns where an instance belongs: with its volumes, or else with its other reservations.
    #[must_use]
    pub fn home<'a>(&self, state: &State, holdings: &'a Holdings, index: u32) -> Home<'a> {
        let (_, definition) = self.target(index);
        let mut ranked = Vec::new();
        for site in self.sites(holdings, index) {
            let names = self.volumes(state, site).into_iter().map(|(name, _)| name);
            let is_defined = |name: &&str| definition.volumes.iter().any(|it| it.name == *name);
            let names: BTreeSet<&str> = names.filter(is_defined).collect();
            let exists = state.agent(&site.agent_id).is_some();
            let has_amounts = site.is_occupied();
            let is_candidate = !names.is_empty() || exists && has_amounts;
            if is_candidate && site.role == definition.role && self.abandonment(site).is_none() {
                let rank = (!names.is_empty(), exists, site.is_used(state), has_amounts);
                ranked.push((rank, names, site));
            }
        }
        ranked.sort_by_key(|(rank, ..)| *rank);
        let Some((rank, names, best)) = ranked.pop() else { return Home::None };
        // Starting on the wrong copy, or with a volume missing, would look like a loss of data.
        let rival = ranked.iter().find(|(other_rank, other_names, _)| {
            let (has_volumes, exists, ..) = *other_rank;
            has_volumes && exists && (*other_rank == rank || !other_names.is_subset(&names))
        });
        rival.map_or(Home::At(best), |(_, _, other)| Home::Ambiguous(best, other))
    }
}
