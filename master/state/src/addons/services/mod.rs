//! Services: replicated definitions, and the requests that change them (see
//! docs/services/services.md). The scheduler in `master_services` makes the cluster follow them,
//! with one framework per service.
//!
//! - `record.rs`: the record of a service
//! - `holdings.rs`: finds the reservations and volumes of instances by their labels
//! - `instance.rs`: the id and the record of one instance
//! - `index.rs`: the index of sites
//! - `affected.rs`, `scope.rs`: the services and instances that differ between two states
//! - `apply.rs`, `changes.rs`: applies and compares definitions
//! - `history.rs`: the last definitions of a service
//! - `roster.rs`: the members of a service, each with its status
//! - `budget.rs`: the disruption budget, which every voluntary stop passes
//! - `readiness.rs`: the tasks that have been ready and no longer are
//! - `cycle.rs`: the reasons for starts and stops, and stopped instances
//! - `members.rs`: the commands that add and remove the members of a database
//! - `placement.rs`: the failure domains of instances
//! - `ports.rs`: matches reserved ports with those of a definition
//! - `secrets.rs`: encrypted secrets, and the updates that their changes start
//! - `teams.rs`: the records of teams, and the limits that they put on services
//! - `borrowed.rs`: existing volumes that instances use
//! - `unlabeled.rs`: volumes that an instance would pass over
//! - `volumes.rs`: the disks and ids of new volumes
//! - `cleanup.rs`: trashes volumes and ends deletions

mod affected;
mod apply;
pub mod borrowed;
pub mod budget;
mod changes;
mod cleanup;
pub mod cycle;
mod history;
pub mod holdings;
pub(crate) mod index;
mod instance;
pub mod members;
mod placement;
pub mod ports;
mod readiness;
mod record;
pub mod roster;
mod scope;
pub mod secrets;
pub mod teams;
mod unlabeled;
mod volumes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use resources::types::id::{FrameworkId, Principal};

pub use self::affected::Changes;
pub(crate) use self::cleanup::TRASH_GRACE;
pub use self::history::ServiceVersion;
use self::holdings::Holdings;
pub use self::instance::{InstanceId, InstanceRecord, Intent};
pub use self::record::{Abandoned, Discarded, Home, Lifecycle, Replaced, Rollout, Service};
pub use self::scope::Scope;
use crate::command::rejection::Rejection;
pub use crate::command::service::definition;
use crate::command::service::{
    Disruption, ServiceAction, ServiceChange, ServiceCommand, ServiceOutcome, ServiceRefusal,
};
use crate::command::{Change, Code, Effect, Message, Response};
use crate::reservations::safeguards::Safeguard;
use crate::{Moment, State};

/// The failover timeout of a service's framework: 100 years, since only a deletion removes it.
pub const FAILOVER_TIMEOUT: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);
/// The start of the name of a service's framework.
const FRAMEWORK_PREFIX: &str = "service:";
/// Maximum encoded size of a record that a request leaves. Cleanup adds at most the volumes of
/// ACCEPTs in flight, so the record always fits a snapshot chunk.
const RECORD_BYTES_MAX: usize = 768 << 10;

/// Returns the name of a service's framework.
#[must_use]
pub fn framework_name(service: &str) -> String {
    format!("{FRAMEWORK_PREFIX}{service}")
}

/// A service as a request would leave it.
struct Revised {
    service: Service,
    change: ServiceChange,
    differences: Vec<Message>,
}

impl Service {
    fn desired_index(&self, instance: &str) -> Result<u32, ServiceRefusal> {
        let index = self.index_of(instance).filter(|index| *index < self.desired());
        index.ok_or_else(|| ServiceRefusal::UnknownInstance(instance.to_owned()))
    }
}

impl State {
    /// Returns all records by name, including those of deleted services.
    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.addons.services.values().map(Arc::as_ref)
    }

    /// Looks up the record of a service, which may be deleted.
    #[must_use]
    pub fn service(&self, name: &str) -> Option<&Service> {
        self.addons.services.get(name).map(Arc::as_ref)
    }

    /// Returns the service that a framework belongs to, if any.
    #[must_use]
    pub fn service_of(&self, framework_id: &FrameworkId) -> Option<&Service> {
        let name = self.framework(framework_id)?.info.name.strip_prefix(FRAMEWORK_PREFIX)?;
        self.service(name).filter(|service| service.framework_id == *framework_id)
    }

    /// Rejects the removal of a service's framework.
    pub(crate) fn check_no_service(&self, framework_id: &FrameworkId) -> Result<(), Rejection> {
        let Some(service) = self.service_of(framework_id) else { return Ok(()) };
        let (name, refusal) = (service.name().to_owned(), ServiceRefusal::OwnsFramework);
        Err(Rejection::Service { name, refusal })
    }

    pub(crate) fn change_service(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        command: &ServiceCommand,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let name = &command.name;
        if let ServiceAction::Advance { revision, indexes } = &command.action {
            self.advance(name, *revision, indexes);
            return Ok((Response::Done, Vec::new()));
        }
        if command.action == ServiceAction::CleanUp {
            return Ok((Response::Done, self.clean_up_service(now, name)));
        }
        if let ServiceAction::ConfirmStart(task_id) = &command.action {
            self.confirm_start(name, task_id);
            return Ok((Response::Done, Vec::new()));
        }
        if let ServiceAction::LogRefusal(index, reason) = &command.action {
            self.log_refusal(now, name, *index, reason);
            return Ok((Response::Done, Vec::new()));
        }
        let refuse = |refusal| Rejection::Service { name: name.clone(), refusal };
        if let ServiceAction::Stop { index, task_id, cause } = &command.action {
            let effects = self.stop_instance(now, name, (*index, task_id.as_ref()), *cause);
            return Ok((Response::Done, effects));
        }
        if let ServiceAction::Freeze { token, step } = &command.action {
            self.record_freeze(name, (token, step), command.overrides_budget).map_err(refuse)?;
            return Ok((Response::Done, Vec::new()));
        }
        if let ServiceAction::RunMemberCommand { index, step, task_id, environment } =
            &command.action
        {
            let effect =
                self.begin_member_attempt(now, name, (*index, *step), (task_id, environment));
            return Ok((Response::Done, Vec::from_iter(effect)));
        }
        let Revised { mut service, mut change, mut differences } =
            self.revise(principal, command).map_err(refuse)?;
        self.check_team_service(principal, &service)?;
        self.revise_cycle(now, &mut service, &command.action);
        let skipped = self.revise_members(now, &mut service, command);
        if change == ServiceChange::Unchanged && !skipped.is_empty() {
            change = ServiceChange::Updated;
        }
        differences.extend(skipped);
        let mut effects = self.sync_framework(now, &mut service).map_err(refuse)?;
        effects.extend(self.withdraw_member_attempt(now, &mut service));
        if let ServiceAction::Replace { instance, .. } = &command.action {
            self.note_replacement(&mut service, instance);
        }
        if let ServiceAction::Restart { instance: Some(instance) } = &command.action {
            effects.extend(self.restart(&mut service, instance, command.overrides_budget));
        } else if let Some(rollout) = &mut service.rollout {
            let is_scaling = matches!(command.action, ServiceAction::Scale { .. });
            rollout.overrides_budget |= command.overrides_budget && !is_scaling;
        }
        if matches!(command.action, ServiceAction::Apply { .. }) {
            self.record_version(now, &mut service);
        }
        effects.extend(self.confirm_service_losses(name, &command.action));
        let outcome = ServiceOutcome { change, revision: service.revision, differences };
        self.addons.services.insert_mut(name.clone(), Arc::new(service));
        self.log_request(now, principal, command, &outcome);
        effects.extend(self.review_moves_of_service(now, name));
        effects.extend(self.review_jobs_of_service(now, name, &command.action));
        if change == ServiceChange::Deleted {
            effects.extend(self.clean_up_service(now, name));
        }
        Ok((Response::Service(Box::new(outcome)), effects))
    }

    /// Kills an instance's task, or leaves that to the scheduler if it needs the budget.
    fn restart(&mut self, service: &mut Service, instance: &str, is_forced: bool) -> Vec<Effect> {
        let framework_id = service.framework_id.clone();
        let tasks = self.framework(&framework_id).into_iter().flat_map(|it| it.tasks.values());
        let tasks = tasks.filter(|task| task.name.as_str() == instance);
        let task_ids: Vec<_> = tasks.map(|task| task.task_id.clone()).collect();
        if is_forced || !self.has_budget() {
            return task_ids.iter().flat_map(|id| self.kill(&framework_id, id, None).1).collect();
        }
        service.restarts.retain(|task_id| self.task(&framework_id, task_id).is_some());
        service.restarts.extend(task_ids);
        Vec::new()
    }

    /// Withdraws the restarts that have not begun, and describes them.
    fn cancel_restarts(
        &self,
        service: &mut Service,
        instance: Option<&String>,
    ) -> Result<Vec<Message>, ServiceRefusal> {
        let only = instance.map(|name| service.desired_index(name)).transpose()?;
        let is_selected = |index| only.is_none_or(|only| only == index);
        let behind = |it: &Service| it.rollout.as_ref().map_or(0, |it| it.behind.len());
        let mut count = behind(service);
        service.keep_unchanged(self, is_selected);
        count -= behind(service);
        for (index, task) in self.live_tasks(service) {
            let is_waiting = is_selected(index) && task.kill.is_none();
            count += usize::from(is_waiting && service.restarts.remove(&task.task_id));
        }
        Ok((count > 0).then(|| Code::RestartsCancelled(count).into()).into_iter().collect())
    }

    /// Returns the volumes that a request would move to the trash or shrink.
    ///
    /// # Errors
    /// Returns the refusal that `apply` would give now.
    pub fn volumes_at_risk(
        &self,
        principal: Option<&Principal>,
        command: &ServiceCommand,
    ) -> Result<Vec<Discarded>, ServiceRefusal> {
        let mut new = self.revise(principal, command)?.service;
        let Some(old) = self.service(&command.name) else { return Ok(Vec::new()) };
        let holdings = Holdings::of(self, old.name());
        let sites = old.all_sites(&holdings);
        new.discard_lost(self, &sites, &old.definition);
        let shrinks = new.shrinkable.difference(&old.shrinkable).cloned().collect::<Vec<_>>();
        new.discard(self, &sites, |name| shrinks.iter().any(|it| it == name));
        Ok(new.discarded.difference(&old.discarded).cloned().collect())
    }

    /// Checks a request and returns the resulting record, without changing the state.
    fn revise(
        &self,
        principal: Option<&Principal>,
        command: &ServiceCommand,
    ) -> Result<Revised, ServiceRefusal> {
        let old = self.service(&command.name);
        if old.is_some_and(|old| command.authorized_role.as_ref() != Some(&old.definition.role)) {
            return Err(ServiceRefusal::Busy(Code::ConcurrentChange.into()));
        }
        let mut revised = match (&command.action, old) {
            (ServiceAction::Apply { definition, allows_data_loss, based_on }, _) => {
                if let Some(digest) = based_on {
                    old.ok_or(ServiceRefusal::Unknown)?.check_edit(digest)?;
                }
                apply::check(definition)?;
                self.check_after(definition)?;
                match old {
                    Some(old) => {
                        self.updated_service(old, principal, (definition, *allows_data_loss))?
                    }
                    None => self.new_service(principal, definition)?,
                }
            }
            (ServiceAction::Delete { deletes_volumes }, Some(old)) => {
                self.deleted_service(old, principal, *deletes_volumes)?
            }
            (action, Some(old)) if old.lifecycle != Lifecycle::Deleted => {
                self.adjusted_service(old, action)?
            }
            (_, Some(_) | None) => return Err(ServiceRefusal::Unknown),
        };
        self.borrow_volumes(&mut revised, &command.action);
        revised.differences.extend(self.unlabeled_warning(&revised.service, &command.action));
        let bytes = msgpack::encode(&revised.service).len();
        if bytes > RECORD_BYTES_MAX {
            return Err(ServiceRefusal::Busy(Code::RecordTooLarge(bytes, RECORD_BYTES_MAX).into()));
        }
        Ok(revised)
    }

    fn deleted_service(
        &self,
        old: &Service,
        principal: Option<&Principal>,
        deletes_volumes: bool,
    ) -> Result<Revised, ServiceRefusal> {
        let mut service = Service { principal: principal.cloned(), rollout: None, ..old.clone() };
        if deletes_volumes {
            let holdings = Holdings::of(self, old.name());
            let sites = old.all_sites(&holdings);
            service.unfilled.clear();
            // With its own volumes gone, a later service of this name may borrow again.
            service.borrowed.retain(|_, loan| *loan == borrowed::Loan::Current);
            service.discard(self, &sites, |_| true);
            self.check_unprotected(&service)?;
            for site in sites.iter().filter(|site| self.agent(&site.agent_id).is_none()) {
                service.abandon(site, false);
            }
        }
        service.lifecycle = match old.lifecycle {
            Lifecycle::Active => Lifecycle::Deleting { deletes_volumes },
            Lifecycle::Deleting { deletes_volumes: earlier } => {
                Lifecycle::Deleting { deletes_volumes: deletes_volumes || earlier }
            }
            Lifecycle::Deleted if service.discarded != old.discarded => Lifecycle::Deleted,
            Lifecycle::Deleted => return Err(ServiceRefusal::Unknown),
        };
        let mut differences = trash_lines(old, &service);
        differences.extend(old.kept_lines(|_| deletes_volumes));
        Ok(Revised { service, change: ServiceChange::Deleted, differences })
    }

    /// Handles the requests that keep the definition, apart from the number of instances.
    fn adjusted_service(
        &self,
        old: &Service,
        action: &ServiceAction,
    ) -> Result<Revised, ServiceRefusal> {
        let mut service = old.clone();
        let differences = match action {
            // A forced replacement also lets a deletion end while an agent is away.
            ServiceAction::Replace { instance, is_forced } => {
                self.replace(&mut service, instance, *is_forced)?
            }
            _ if old.lifecycle != Lifecycle::Active => {
                return Err(ServiceRefusal::Busy(Code::Deleting.into()));
            }
            ServiceAction::Scale { instances } => {
                let holdings = Holdings::of(self, old.name());
                for index in *instances..old.desired() {
                    service.discard_lost(self, &old.sites(&holdings, index), old.target(index).1);
                }
                service.scale(*instances);
                apply::check(&service.definition)?;
                if service.definition.has_indexed_secrets() {
                    self.check_secrets(&service.definition)?;
                }
                let before = old.definition.instances;
                Vec::from_iter(
                    (before != *instances).then(|| Code::Scaled(before, *instances).into()),
                )
            }
            ServiceAction::Suspend { instance, is_forced } => {
                service.suspend(self, instance.as_ref(), *is_forced)?
            }
            ServiceAction::Resume { instance, is_forced } => {
                service.resume(self, instance.as_ref(), *is_forced)?
            }
            ServiceAction::Restart { instance: None } if old.is_all_stopped() => {
                return Err(ServiceRefusal::Busy(Code::Stopped(old.name().to_owned()).into()));
            }
            ServiceAction::Restart { instance: None } => {
                service.start_rollout(self)?;
                vec![Code::AllRestart.into()]
            }
            ServiceAction::Restart { instance: Some(instance) } => {
                if old.is_stopped(old.desired_index(instance)?) {
                    return Err(ServiceRefusal::Busy(Code::Stopped(instance.clone()).into()));
                }
                vec![Code::Restarts(instance.clone()).into()]
            }
            ServiceAction::CancelRestart { instance } => {
                self.cancel_restarts(&mut service, instance.as_ref())?
            }
            ServiceAction::Apply { .. }
            | ServiceAction::Delete { .. }
            | ServiceAction::Stop { .. }
            | ServiceAction::Freeze { .. }
            | ServiceAction::RunMemberCommand { .. }
            | ServiceAction::ConfirmStart(_)
            | ServiceAction::LogRefusal(..)
            | ServiceAction::Advance { .. }
            | ServiceAction::CleanUp => Vec::new(),
        };
        let change =
            if differences.is_empty() { ServiceChange::Unchanged } else { ServiceChange::Updated };
        Ok(Revised { service, change, differences })
    }

    fn replace(
        &self,
        service: &mut Service,
        instance: &str,
        is_forced: bool,
    ) -> Result<Vec<Message>, ServiceRefusal> {
        let unknown = || ServiceRefusal::UnknownInstance(instance.to_owned());
        let index = service.index_of(instance).ok_or_else(unknown)?;
        let (old, holdings) = (service.clone(), Holdings::of(self, service.name()));
        let mut sites = old.sites(&holdings, index);
        if index >= old.desired() && sites.is_empty() {
            return Err(unknown());
        }
        if self.has_budget() && !is_forced && !sites.is_empty() {
            self.budget(&old).check(index, Disruption::Replace).map_err(ServiceRefusal::Budget)?;
        }
        let is_awaited = |site: &&holdings::Site| {
            site.is_used(self) && old.abandonment(site).is_some_and(|it| !it.is_forced)
        };
        if sites.iter().any(is_awaited) {
            // The last replacement is not complete, so this request only confirms it.
            sites.retain(is_awaited);
        }
        let mut lines = Vec::new();
        for site in &sites {
            let is_left = site.plain().next().is_none() && site.volumes(self).next().is_none();
            let earlier = old.abandonment(site);
            if !is_left && earlier.is_none_or(|it| is_forced && !it.is_forced) {
                service.abandon(site, is_forced);
                lines.push(Code::LeavesAgent(instance.to_owned(), site.agent_id.clone()).into());
            }
        }
        service.unfilled.remove(&index);
        // A deletion that keeps the volumes also keeps those of a replaced instance.
        if old.lifecycle == Lifecycle::Active {
            service.discard(self, &sites, |_| true);
            service.end_loans(index, |_| true);
            lines.extend(old.kept_lines(|other| other == index));
        }
        self.check_unprotected(service)?;
        if let Some(rollout) = &mut service.rollout {
            rollout.remove(|other| other == index);
        }
        lines.extend(trash_lines(&old, service));
        Ok(lines)
    }

    fn check_unprotected(&self, service: &Service) -> Result<(), ServiceRefusal> {
        let protected = service.discarded.iter().find(|it| {
            let Some(agent) = self.agent_by_checkpoint(&it.checkpoint_id) else { return false };
            let volume = agent.total.find_volume(&it.role, &it.volume_id);
            volume.and_then(|volume| agent.safeguard(volume)) == Some(&Safeguard::Protected)
        });
        protected.map_or(Ok(()), |it| Err(ServiceRefusal::Protected(it.volume_id.clone())))
    }

    /// Returns the services that run as a principal.
    pub fn services_of<'a>(&'a self, owner: &'a Principal) -> impl Iterator<Item = &'a Service> {
        let current = self.services().filter(|it| it.lifecycle != Lifecycle::Deleted);
        current.filter(move |it| it.principal.as_ref() == Some(owner))
    }

    /// Gives the services of a principal to another, without a restart.
    pub(crate) fn transfer_services(
        &mut self,
        now: Moment,
        from: &Principal,
        to: Option<&Principal>,
    ) -> Vec<Effect> {
        let (before, mut effects) = (self.snapshot(), Vec::new());
        for old in before.services().filter(|it| it.principal.as_ref() == Some(from)) {
            let mut service = Service { principal: to.cloned(), ..old.clone() };
            // Only a new service can be refused a framework.
            effects.extend(self.sync_framework(now, &mut service).unwrap_or_default());
            self.addons.services.insert_mut(old.name().to_owned(), Arc::new(service));
        }
        effects
    }

    /// Gives a service that is not deleted a framework of its principal.
    fn sync_framework(
        &mut self,
        now: Moment,
        service: &mut Service,
    ) -> Result<Vec<Effect>, ServiceRefusal> {
        if service.lifecycle == Lifecycle::Deleted {
            return Ok(Vec::new());
        }
        if self.service(service.name()).is_none_or(|old| old.lifecycle == Lifecycle::Deleted) {
            return self.add_service_framework(now, service);
        }
        let framework = self.frameworks.by_id.get_mut(&service.framework_id);
        let Some(framework) = framework.filter(|it| it.info.principal != service.principal) else {
            return Ok(Vec::new());
        };
        Arc::make_mut(&mut Arc::make_mut(framework).info).principal.clone_from(&service.principal);
        Ok(vec![Effect::Change(Change::FrameworkUpdated(service.framework_id.clone()))])
    }

    /// Puts instances on the current revision, or ends an update in which none is behind.
    fn advance(&mut self, name: &str, revision: u64, indexes: &[u32]) {
        let Some(old) = self.service(name).filter(|it| it.revision == revision) else { return };
        let mut service = old.clone();
        let mut earlier = old.rollout.iter().flat_map(|rollout| rollout.definitions.values());
        if earlier.any(|definition| !definition.losses(&old.definition).is_empty()) {
            let holdings = Holdings::of(self, name);
            for index in indexes {
                service.discard_lost(self, &old.sites(&holdings, *index), old.target(*index).1);
            }
        }
        drop(earlier);
        if let Some(rollout) = &mut service.rollout {
            let indexes: BTreeSet<u32> = indexes.iter().copied().collect();
            rollout.remove(|index| indexes.contains(&index));
            rollout.has_started = true;
            if indexes.is_empty() && rollout.behind.is_empty() {
                service.rollout = None;
            }
        }
        self.addons.services.insert_mut(name.to_owned(), Arc::new(service));
    }
}

/// Describes the volumes that a request sends to the trash.
fn trash_lines(old: &Service, new: &Service) -> Vec<Message> {
    const LINES_MAX: usize = 16;
    let mut volumes = new.discarded.difference(&old.discarded);
    let line = |it: &Discarded| Code::Trashed(it.volume_id.clone()).into();
    let mut lines: Vec<Message> = volumes.by_ref().take(LINES_MAX).map(line).collect();
    let more = volumes.count();
    lines.extend((more > 0).then(|| Code::MoreTrashed(more).into()));
    lines
}
