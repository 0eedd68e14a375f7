//! Applies a definition: creates a service, or starts the update of an existing one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use resources::task::framework::FrameworkInfo;
use resources::task::sidecars::SidecarFault;
use resources::types::id::{FrameworkId, Principal};
use resources::types::raw_message::RawMessage;

use super::borrowed::is_borrowed;
use super::cycle::Cycle;
use super::definition::{DEFAULT_USER, DEFINITION_BYTES_MAX, Definition, INSTANCES_MAX, PEERS_MAX};
use super::holdings::{Holdings, Site};
use super::record::{Lifecycle, Rollout, Service};
use super::{FAILOVER_TIMEOUT, Revised, framework_name};
use crate::command::service::{ServiceChange, ServiceRefusal};
use crate::command::{Code, level};
use crate::command::{Effect, Response, Subscription};
use crate::values::CopyState;
use crate::{Moment, State};

/// Maximum number of services, including deleted ones that still have volumes.
pub(super) const SERVICES_MAX: usize = 10_000;
/// Maximum number of earlier revisions that instances of one service may be on.
const REVISIONS_MAX: usize = 4;
/// Maximum number of roles that one service may have had.
const ROLES_MAX: usize = 16;

impl Service {
    /// Sets the number of instances. Those beyond it return on the current revision.
    pub(super) fn scale(&mut self, instances: u32) {
        Arc::make_mut(&mut self.definition).instances = instances;
        if let Some(rollout) = &mut self.rollout {
            rollout.remove(|index| index >= instances);
        }
    }

    /// Starts a new revision. Every instance stays on its own until its turn.
    pub(super) fn start_rollout(&mut self, state: &State) -> Result<(), ServiceRefusal> {
        let mut rollout = self.rollout.take().unwrap_or_else(|| {
            let mut tasks = state.live_tasks(self);
            tasks.retain(|_, task| {
                let fault = task.status().and_then(|it| SidecarFault::of(it.wire));
                fault == Some(SidecarFault::Failing) && state.has_one_view()
            });
            Rollout { failing_sidecars: tasks.into_keys().collect(), ..Rollout::default() }
        });
        for index in 0..self.desired() {
            rollout.behind.entry(index).or_insert(self.revision);
        }
        rollout.definitions.insert(self.revision, Arc::clone(&self.definition));
        rollout.remove(|_| false);
        if state.has_budget() {
            rollout.checked.extend(self.definition.has_check().then_some(self.revision));
            rollout.overrides_budget = false;
        }
        if rollout.definitions.len() > REVISIONS_MAX {
            return Err(ServiceRefusal::Busy(Code::TooManyRevisions(REVISIONS_MAX).into()));
        }
        self.revision += 1;
        rollout.has_started = false;
        self.rollout = Some(rollout).filter(|rollout| !rollout.behind.is_empty());
        Ok(())
    }

    /// Takes the selected instances out of the update if they already run the current definition.
    /// This is how an update or a restart is cancelled.
    pub(super) fn keep_unchanged(&mut self, state: &State, is_selected: impl Fn(u32) -> bool) {
        let mut kept = BTreeSet::new();
        for (index, task) in state.live_tasks(self) {
            let (revision, definition) = self.target(index);
            let is_unchanged = revision != self.revision
                && self.parse_task_id(&task.task_id) == Some((index, revision))
                && self.pinned_secrets(revision).is_none_or(|pins| {
                    !definition.task_secrets(Some(index)).iter().any(|it| pins.contains_key(it))
                })
                && !definition.needs_restart(&self.definition);
            let written = self.split_task_id(&task.task_id);
            if let Some((_, written)) = written.filter(|_| is_unchanged && is_selected(index)) {
                self.aliases.insert(index, (written, self.revision));
                kept.insert(index);
            }
        }
        if let Some(rollout) = &mut self.rollout {
            rollout.remove(|index| kept.contains(&index));
        }
    }

    /// Marks for the trash the volumes that an instance loses by leaving the `old` definition.
    pub(super) fn discard_lost(&mut self, state: &State, sites: &[&Site], old: &Definition) {
        let new = Arc::clone(&self.definition);
        let sites: Vec<&Site> = sites.iter().copied().filter(|it| it.role == old.role).collect();
        self.discard(state, &sites, |name| {
            old.volume(name).is_some() && (old.role != new.role || new.volume(name).is_none())
        });
    }
}

impl Rollout {
    /// Puts the selected instances on the current revision, and drops unused definitions.
    pub(super) fn remove(&mut self, is_selected: impl Fn(u32) -> bool) {
        self.behind.retain(|index, _| !is_selected(*index));
        let is_used = |revision: &u64| self.behind.values().any(|it| it == revision);
        self.definitions.retain(|revision, _| is_used(revision));
        self.secrets.retain(|revision, _| is_used(revision));
    }
}

/// Checks the limits that a parsed definition can still exceed, by scaling or by its encoding.
pub(super) fn check(definition: &Definition) -> Result<(), ServiceRefusal> {
    let mut encoded = Vec::new();
    let bytes = msgpack::try_append_compact(&mut encoded, definition)
        .map_or(usize::MAX, |()| encoded.len());
    let code = match definition.instances {
        count if count > INSTANCES_MAX => Code::TooManyInstances(count, INSTANCES_MAX),
        count if count > PEERS_MAX && definition.wait_for_peers => {
            Code::TooManyPeers(count, PEERS_MAX)
        }
        count
            if count > PEERS_MAX
                && (definition.members.is_some() || definition.has_indexed_secrets()) =>
        {
            Code::TooManyMembers(count, PEERS_MAX)
        }
        _ if bytes > DEFINITION_BYTES_MAX => Code::DefinitionTooLarge(bytes, DEFINITION_BYTES_MAX),
        _ => return Ok(()),
    };
    Err(ServiceRefusal::Invalid(code.into()))
}

impl State {
    /// Returns the record of a new service, whose framework the caller must still add.
    pub(super) fn new_service(
        &self,
        principal: Option<&Principal>,
        definition: &Definition,
    ) -> Result<Revised, ServiceRefusal> {
        self.check_secrets(definition)?;
        if self.addons.services.size() >= SERVICES_MAX {
            return Err(ServiceRefusal::Busy(Code::TooManyServices(SERVICES_MAX).into()));
        }
        let mut service = Service {
            definition: Arc::new(definition.clone()),
            revision: 1,
            principal: principal.cloned(),
            framework_id: FrameworkId::parse("none").expect("a constant of the form of an id"),
            lifecycle: Lifecycle::Active,
            rollout: None,
            roles: [definition.role.clone()].into(),
            shrinkable: BTreeSet::new(),
            abandoned: Vec::new(),
            discarded: BTreeSet::new(),
            cycle: Cycle::default(),
            has_hostnames: self.has_stable_addresses(),
            history: Vec::new(),
            unfilled: BTreeSet::new(),
            restarts: BTreeSet::new(),
            freezes: BTreeMap::new(),
            aliases: BTreeMap::new(),
            unready: BTreeMap::new(),
            member_changes: Default::default(),
            last_primary: None,
            replaced: Vec::new(),
            never_ready: BTreeSet::new(),
            borrowed: BTreeMap::new(),
        };
        // Volumes on gone agents belong to an earlier service of this name.
        let holdings = Holdings::of(self, &definition.name);
        for site in service.all_sites(&holdings) {
            if self.agent(&site.agent_id).is_none() {
                service.abandon(site, false);
            }
        }
        Ok(Revised { service, change: ServiceChange::Created, differences: Vec::new() })
    }

    /// Returns the record of an existing or deleted service with a new definition.
    pub(super) fn updated_service(
        &self,
        old: &Service,
        principal: Option<&Principal>,
        (new, allows_data_loss): (&Definition, bool),
    ) -> Result<Revised, ServiceRefusal> {
        let holdings = Holdings::of(self, old.name());
        let sites = old.all_sites(&holdings);
        let is_active = old.lifecycle == Lifecycle::Active;
        let has_data = is_active || sites.iter().any(|site| !old.volumes(self, site).is_empty());
        let actual = self.with_actual_sizes(old, &sites);
        let losses = if has_data { actual.losses(new) } else { Vec::new() };
        if !losses.is_empty() && !allows_data_loss {
            return Err(ServiceRefusal::DataLoss(losses));
        }
        self.check_secrets(new)?;
        self.check_growth(old, &sites, principal, new)?;
        let mut service = old.clone();
        if old.definition.needs_restart(new) || !is_active {
            service.start_rollout(self)?;
        }
        if old.definition.sidecars != new.sidecars {
            service.rollout.iter_mut().for_each(|it| it.failing_sidecars.clear());
        }
        service.roles.insert(new.role.clone());
        if service.roles.len() > ROLES_MAX {
            return Err(ServiceRefusal::Invalid(Code::TooManyRoles(ROLES_MAX).into()));
        }
        service.shrinkable = shrinkable(old, &actual, new);
        service.definition = Arc::new(new.clone());
        service.scale(new.instances);
        if self.has_budget() && service.revision != old.revision {
            service.keep_unchanged(self, |_| true);
        }
        (service.lifecycle, service.principal) = (Lifecycle::Active, principal.cloned());
        // A replacement during a deletion has kept the volumes, so the instance goes back to them
        // instead of starting empty beside them.
        for site in sites.iter().filter(|_| !is_active && self.has_volume_records()) {
            let Some(agent) = self.agent(&site.agent_id) else { continue };
            let mut states =
                old.volumes(self, site).into_iter().map(|it| self.copy_state(agent, it.1));
            if states.any(|it| matches!(it, CopyState::Current | CopyState::Lost)) {
                let place = (site.index, &site.checkpoint_id);
                service.abandoned.retain(|it| (it.index, &it.checkpoint_id) != place);
            }
        }
        let mut all_lost = service.clone();
        all_lost.discard_lost(self, &sites, &old.definition);
        self.check_unprotected(&all_lost)?;
        // Instances that are behind need their volumes until their turn.
        for site in sites.iter().filter(|_| has_data) {
            if service.target(site.index).0 == service.revision {
                service.discard_lost(self, &[site], old.target(site.index).1);
            }
        }
        let mut differences = Vec::new();
        if *old.definition != *new {
            let code =
                Code::Redefined(Arc::clone(&old.definition), Arc::clone(&service.definition));
            differences.push(code.into());
        }
        if has_data && self.level >= level::COPY_STATES {
            differences.extend(old.definition.path_changes(new));
        }
        if old.principal != service.principal {
            differences
                .push(Code::PrincipalChanged(old.principal.clone(), principal.cloned()).into());
        }
        let change = match (is_active, differences.is_empty()) {
            (false, _) => ServiceChange::Created,
            (true, false) => ServiceChange::Updated,
            (true, true) => ServiceChange::Unchanged,
        };
        Ok(Revised { service, change, differences })
    }

    /// Rejects the growth of a volume that the scheduler could not reserve more disk for.
    fn check_growth(
        &self,
        service: &Service,
        sites: &[&Site],
        principal: Option<&Principal>,
        new: &Definition,
    ) -> Result<(), ServiceRefusal> {
        let Some(principal) = principal else { return Ok(()) };
        // In a guarded role, the volume is not offered to another principal at all.
        if self.level() >= level::GROWTH_BY_ANY_MANAGER
            && !self.reservations.guarded_roles.contains(&new.role)
        {
            return Ok(());
        }
        let sites = sites.iter().filter(|site| site.role == new.role);
        for (name, volume) in sites.flat_map(|site| service.volumes(self, site)) {
            let grows = !is_borrowed(volume)
                && new.volume(name).is_some_and(|it| it.size > volume.value.quantity());
            let reserver = volume.reservations.last().and_then(|top| top.principal.as_ref());
            if let Some(id) = volume.volume_id().filter(|_| grows && reserver != Some(principal)) {
                let (volume_id, principal) = (id.clone(), principal.clone());
                return Err(ServiceRefusal::OtherReserver { volume_id, principal });
            }
        }
        Ok(())
    }

    /// Returns the definition without the growth that no volume has had, which can be undone
    /// without a loss.
    fn with_actual_sizes(&self, service: &Service, sites: &[&Site]) -> Definition {
        let mut definition = Definition::clone(&service.definition);
        for volume in definition.volumes.iter_mut().filter(|_| self.has_budget()) {
            let existing = sites.iter().flat_map(|site| service.volumes(self, site));
            let existing = existing.filter(|(name, it)| *name == volume.name && !is_borrowed(it));
            let largest = existing.map(|(_, it)| it.value.quantity()).max();
            volume.size = volume.size.min(largest.unwrap_or_default());
        }
        definition
    }

    /// Adds a service's framework. The scheduler completes its info when it subscribes.
    pub(super) fn add_service_framework(
        &mut self,
        now: Moment,
        service: &mut Service,
    ) -> Result<Vec<Effect>, ServiceRefusal> {
        let info = FrameworkInfo {
            name: framework_name(service.name()),
            user: DEFAULT_USER.to_owned(),
            principal: service.principal.clone(),
            roles: service.active_roles(),
            capabilities: BTreeSet::new(),
            failover_timeout: FAILOVER_TIMEOUT,
            checkpoint: true,
            hostname: String::new(),
            min_allocatable: BTreeMap::new(),
            wire: RawMessage::default(),
        };
        let (suppressed, constraints) = (info.roles.clone(), RawMessage::default());
        let subscribed = self.subscribe(now, None, &Subscription { info, suppressed, constraints });
        let Ok((Response::Subscribed { framework_id, .. }, effects)) = subscribed else {
            return Err(ServiceRefusal::Busy(Code::NoCluster.into()));
        };
        service.framework_id = framework_id;
        Ok(effects)
    }
}

/// Returns the volumes that may shrink under the new definition.
fn shrinkable(old: &Service, actual: &Definition, new: &Definition) -> BTreeSet<String> {
    let volumes = new.volumes.iter().filter(|volume| {
        actual.volume(&volume.name).is_some_and(|before| {
            let was_shrinkable = old.shrinkable.contains(&volume.name);
            volume.size < before.size || volume.size == before.size && was_shrinkable
        })
    });
    volumes.map(|volume| volume.name.clone()).collect()
}
