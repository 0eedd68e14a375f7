//! The life cycle of instances: why each starts and stops, which starts wait for their turn, and
//! which instances an operator has stopped.
//!
//! A request records the reason for a start. The command that reports the instance as ready removes
//! it, so neither a crash nor a failover can repeat a `bootstrap` that has succeeded.
//!
//! A stopped instance stays stopped through updates, scaling, moves, replacements and drains. A
//! stopped service that is deleted and applied again runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_protocol::message::{Instruction, StopNotice, StopReason};
use resources::resource::Resource;
use resources::task::TaskState;
use resources::task::restart_policy::UNCHECKED_READY_AFTER;
use resources::types::id::{LogIndex, TaskId};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::definition::Definition;
use super::holdings::{Holdings, owner};
use super::scope::changed_keys;
use super::{Lifecycle, Scope, Service};
use crate::command::service::{Disruption, ServiceAction, ServiceRefusal};
use crate::command::{Code, Message, level};
use crate::{Moment, State, Task};

/// The reason for which an instance starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartReason {
    /// The service is new.
    Bootstrap,
    /// The instance is added to existing ones.
    Join,
    /// The instance takes the place of one whose data was given up.
    Replace,
    /// Any other start.
    Restart,
}

impl StartReason {
    /// Returns the value of `HOLDFAST_START`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Bootstrap => "bootstrap",
            Self::Join => "join",
            Self::Replace => "replace",
            Self::Restart => "restart",
        }
    }
}

/// The data that an instance finds in its volumes, until it has been ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataState {
    /// The volumes were new.
    Empty,
    /// They are as the instance left them.
    Kept,
    /// They were filled from a backup of the service, or from an export.
    Restored,
    /// They were filled from a backup of another service.
    Cloned,
    /// They are as the instance left them, but it has run on another copy since.
    Returned,
}

impl DataState {
    /// Returns the value of `HOLDFAST_DATA`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Kept | Self::Returned => "kept",
            Self::Restored => "restored",
            Self::Cloned => "cloned",
        }
    }
}

/// The reason that a clone was created stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CloneHazard {
    #[error("its data or its file may name the members of its original")]
    Members,
    #[error("its tasks use the backup target of its original, and may write to its archive")]
    Archive,
}

/// The life cycle's part of a service's record. No collection exceeds `INSTANCES_MAX` entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cycle {
    /// The instances that have not been ready yet, with the log entry that gave them their reason.
    first_starts: BTreeMap<u32, (StartReason, LogIndex)>,
    /// The instances whose next start waits for `order` and `after`.
    gated: BTreeSet<u32>,
    /// The number of instances before a deletion or a scaling to 0.
    last_size: Option<u32>,
    /// Whether the whole service is stopped, including instances that are added later.
    is_stopped: bool,
    /// The instances that are stopped individually.
    stopped: BTreeSet<u32>,
    /// Whether the service is new unless a restore of the masters finds its data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    may_be_new: bool,
    /// The data of those `first_starts` whose volumes were not new.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    data: BTreeMap<u32, DataState>,
    /// Set until an operator starts a clone that was created stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    clone_hazard: Option<CloneHazard>,
}

/// Returns the end of a task's id, which is the log index of the state that it was planned on.
#[must_use]
pub fn task_number(task: &Task) -> Option<u64> {
    task.task_id.as_str().rsplit('.').next()?.parse().ok()
}

impl Cycle {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn changed_since(&self, old: &Self) -> Scope {
        let Self {
            first_starts,
            gated,
            is_stopped,
            stopped,
            data,
            last_size: _,
            may_be_new: _,
            clone_hazard: _,
        } = old;
        if *is_stopped != self.is_stopped {
            return Scope::All;
        }
        let mut scope = changed_keys(first_starts, &self.first_starts);
        scope.include(changed_keys(data, &self.data));
        scope.include(gated.symmetric_difference(&self.gated).copied().collect());
        scope.include(stopped.symmetric_difference(&self.stopped).copied().collect());
        scope
    }

    /// Makes an instance's next start a `restart`.
    pub fn forget_start(&mut self, index: u32) {
        self.first_starts.remove(&index);
        self.data.remove(&index);
    }

    pub(super) fn start_as(&mut self, index: u32, reason: StartReason, now: Moment) {
        self.first_starts.insert(index, (reason, now.index));
        self.data.remove(&index);
    }

    /// Records the next start of an instance whose volumes have data.
    pub(crate) fn start_on(
        &mut self,
        index: u32,
        (reason, data): (StartReason, DataState),
        now: Moment,
        is_gated: bool,
    ) {
        self.start_as(index, reason, now);
        self.data.insert(index, data);
        self.gated.extend(is_gated.then_some(index));
    }

    pub(crate) const fn stop_clone(&mut self, hazard: CloneHazard) {
        (self.is_stopped, self.clone_hazard) = (true, Some(hazard));
    }

    pub(super) const fn last_size(&self) -> Option<u32> {
        self.last_size
    }

    /// Makes every start a `restart` that waits for nothing.
    pub(crate) fn forget_starts(&mut self) {
        self.first_starts.clear();
        self.data.clear();
        self.gated.clear();
        self.last_size = None;
        self.may_be_new = false;
    }
}

impl Service {
    /// Returns the reason for an instance's next start.
    #[must_use]
    pub fn start_reason(&self, index: u32) -> StartReason {
        self.cycle.first_starts.get(&index).map_or(StartReason::Restart, |(reason, _)| *reason)
    }

    /// Returns the data of an instance's next start.
    #[must_use]
    pub fn data_state(&self, index: u32) -> DataState {
        let is_new = self.cycle.first_starts.contains_key(&index);
        let otherwise = if is_new { DataState::Empty } else { DataState::Kept };
        self.cycle.data.get(&index).copied().unwrap_or(otherwise)
    }

    /// Returns whether an instance has changed to other volumes, and has not been ready on them.
    /// Its earlier copy may then be the only good one.
    #[must_use]
    pub fn has_untried_copy(&self, index: u32) -> bool {
        index < self.desired()
            && match self.data_state(index) {
                DataState::Empty => self.start_reason(index) == StartReason::Replace,
                DataState::Restored | DataState::Cloned | DataState::Returned => true,
                DataState::Kept => false,
            }
    }

    /// Says why a clone was created stopped, until an operator starts it.
    #[must_use]
    pub fn clone_warning(&self) -> Option<String> {
        let (hazard, name) =
            (self.cycle.clone_hazard.filter(|_| self.cycle.is_stopped)?, self.name());
        Some(format!(
            "the clone is stopped, because {hazard}; if its file handles HOLDFAST_DATA=cloned, run \
             `holdfast service start {name}`"
        ))
    }

    /// Returns whether an instance's next start waits for `order` and `after`.
    #[must_use]
    pub fn is_gated(&self, index: u32) -> bool {
        self.cycle.gated.contains(&index)
    }

    /// Returns whether an operator has stopped a desired instance. Its task may not have ended yet.
    #[must_use]
    pub fn is_stopped(&self, index: u32) -> bool {
        index < self.desired() && (self.cycle.is_stopped || self.cycle.stopped.contains(&index))
    }

    /// Returns whether an operator has stopped the service, or each of its instances.
    #[must_use]
    pub fn is_all_stopped(&self) -> bool {
        let all = 0..self.desired();
        self.cycle.is_stopped || !all.is_empty() && all.into_iter().all(|it| self.is_stopped(it))
    }

    /// Returns whether a task was planned before its instance got its reason to start.
    fn precedes_first_start(&self, index: u32, task: &Task) -> bool {
        let since = self.cycle.first_starts.get(&index).map(|(_, since)| *since);
        since.is_some_and(|since| task_number(task).is_some_and(|it| LogIndex(it) < since))
    }

    /// Returns whether a task is left from a service that was deleted with its data and applied
    /// again before the task had ended.
    #[must_use]
    pub fn is_left_over(&self, index: u32, task: &Task) -> bool {
        self.start_reason(index) == StartReason::Bootstrap && self.precedes_first_start(index, task)
    }

    /// Applies `ServiceAction::Resume`.
    pub(super) fn resume(
        &mut self,
        state: &State,
        instance: Option<&String>,
        is_forced: bool,
    ) -> Result<Vec<Message>, ServiceRefusal> {
        let only = instance.map(|name| self.desired_index(name)).transpose()?;
        let (before, staying) = (self.cycle.clone(), state.staying_instances(self));
        self.cycle.clone_hazard = None;
        if std::mem::take(&mut self.cycle.is_stopped) {
            self.cycle.stopped = (0..self.desired()).collect();
        }
        for index in only.map_or(0..self.desired(), |index| index..index + 1) {
            let was_stopped = self.cycle.stopped.remove(&index);
            if is_forced {
                self.cycle.gated.remove(&index);
            } else if was_stopped && !staying.contains(&index) {
                self.cycle.gated.insert(index);
            }
        }
        Ok(Vec::from_iter((self.cycle != before).then(|| Code::Starts(instance.cloned()).into())))
    }

    /// Applies `ServiceAction::Suspend`.
    pub(super) fn suspend(
        &mut self,
        state: &State,
        instance: Option<&String>,
        is_forced: bool,
    ) -> Result<Vec<Message>, ServiceRefusal> {
        let has_changed = match instance.map(|name| self.desired_index(name)).transpose()? {
            Some(index) if self.is_stopped(index) => false,
            Some(index) => {
                if !is_forced {
                    // Unlike a restart, the stop lasts.
                    let checked = state.budget(self).check(index, Disruption::Replace);
                    checked.map_err(ServiceRefusal::Budget)?;
                }
                self.cycle.stopped.insert(index)
            }
            None => !std::mem::replace(&mut self.cycle.is_stopped, true),
        };
        Ok(Vec::from_iter(has_changed.then(|| Code::Stops(instance.cloned()).into())))
    }
}

impl State {
    /// Returns the instances that have a task which was not told to stop.
    fn staying_instances(&self, service: &Service) -> BTreeSet<u32> {
        let tasks = self.live_tasks(service).into_iter();
        tasks.filter(|(_, task)| task.kill.is_none()).map(|(index, _)| index).collect()
    }

    /// Updates the life cycle in the record that a request is about to store.
    pub(super) fn revise_cycle(&self, now: Moment, service: &mut Service, action: &ServiceAction) {
        if self.level < level::LIFE_CYCLE {
            return;
        }
        let old = self.service(service.name());
        if let Some(old) = old {
            // No report says that an instance without a check has become ready.
            for (index, task) in self.live_tasks(old) {
                if old.is_passing(task)
                    && now.wall.since(task.launched_at) >= UNCHECKED_READY_AFTER
                    && !old.precedes_first_start(index, task)
                {
                    service.cycle.forget_start(index);
                }
            }
        }
        let (before, after) = (old.map_or(0, Service::desired), service.desired());
        if after > before {
            self.add_instances(now, service, before);
        } else if after == 0 && before > 0 {
            service.cycle.last_size = Some(before);
        }
        service.cycle.gated.split_off(&after);
        service.cycle.stopped.split_off(&after);
        service.cycle.is_stopped &= service.lifecycle == Lifecycle::Active;
        service.cycle.clone_hazard.take_if(|_| !service.cycle.is_stopped);
        if let ServiceAction::Replace { instance, .. } = action
            && old.is_some_and(|old| old.abandoned != service.abandoned)
            && let Some(index) = service.index_of(instance)
        {
            service.cycle.start_as(index, StartReason::Replace, now);
            service.cycle.may_be_new = false;
        }
    }

    fn instances_with_data(&self, service: &Service) -> BTreeSet<u32> {
        let holdings = Holdings::of_record(self, service);
        let sites = service.all_sites(&holdings).into_iter();
        let kept = sites.filter(|it| {
            service.abandonment(it).is_none() && !service.volumes(self, it).is_empty()
        });
        kept.map(|site| site.index).collect()
    }

    /// At the end of a restore, lets the services bootstrap for which no agent had data. With an
    /// agent still missing, a bootstrap could found a second cluster.
    pub(crate) fn confirm_new_services(&mut self, now: Moment, has_all_agents: bool) {
        let before = self.snapshot();
        for old in before.services().filter(|it| it.cycle.may_be_new) {
            let mut service = old.clone();
            service.cycle.may_be_new = false;
            if has_all_agents
                && before.instances_with_data(old).is_empty()
                && before.live_tasks(old).is_empty()
            {
                let all =
                    (0..old.desired()).map(|index| (index, (StartReason::Bootstrap, now.index)));
                service.cycle.first_starts.extend(all);
            }
            self.addons.services.insert_mut(old.name().to_owned(), Arc::new(service));
        }
    }

    /// Gives the instances from the index `before` on their reasons to start.
    fn add_instances(&self, now: Moment, service: &mut Service, before: u32) {
        let with_data = self.instances_with_data(service);
        let (staying, last_size) =
            (self.staying_instances(service), service.cycle.last_size.take());
        // Restored masters may not know the agents that have the service's data.
        let is_in_doubt = self.is_restore_open();
        let is_new = before == 0 && with_data.is_empty() && !is_in_doubt;
        service.cycle.may_be_new |= before == 0 && with_data.is_empty() && is_in_doubt;
        // Once a founding member has started with its list of peers, further ones must join.
        let founders = if before == 0 { last_size.unwrap_or(0) } else { before };
        let is_unfounded = founders > 0
            && staying.is_empty()
            && (0..founders).all(|index| service.start_reason(index) == StartReason::Bootstrap);
        for index in before..service.desired() {
            if staying.contains(&index) && !is_new {
                continue;
            }
            service.cycle.gated.insert(index);
            let was_member = before == 0
                && last_size.is_none_or(|size| index < size)
                && (with_data.contains(&index)
                    || service.cycle.first_starts.contains_key(&index)
                    || is_in_doubt);
            if is_new || !was_member {
                let founds = is_new || is_unfounded;
                let reason = if founds { StartReason::Bootstrap } else { StartReason::Join };
                if with_data.contains(&index) && self.level >= level::BACKUP_PROOFS {
                    let data = service.cycle.data.get(&index).copied().unwrap_or(DataState::Kept);
                    service.cycle.start_on(index, (reason, data), now, false);
                } else {
                    service.cycle.start_as(index, reason, now);
                }
            }
        }
    }

    /// Notes that a changed task has started or been ready. `running_since` is the time of its
    /// previous status, if that said `TASK_RUNNING`.
    pub(crate) fn note_instance_progress(&mut self, task: &Task, running_since: Option<Timestamp>) {
        let Some(service) = self.service_of(&task.framework_id) else { return };
        let found = service.parse_task_id(&task.task_id).zip(task.status());
        let Some(((index, _), status)) = found else { return };
        if service.precedes_first_start(index, task) {
            return;
        }
        let has_started = service.is_gated(index) && task.kill.is_none();
        // This reads the status and not the task's state, which may be ahead of it.
        let was_ready = service.cycle.first_starts.contains_key(&index)
            && if service.has_check(&task.task_id) {
                status.state == TaskState::Running && service.passes_checks(task)
            } else {
                running_since.is_some_and(|it| status.at.since(it) >= UNCHECKED_READY_AFTER)
            };
        if !has_started && !was_ready {
            return;
        }
        let name = service.name().to_owned();
        let Some(service) = self.addons.services.get_mut(&name).map(Arc::make_mut) else { return };
        if has_started {
            service.cycle.may_be_new = false;
            service.cycle.gated.remove(&index);
        }
        if was_ready {
            service.cycle.forget_start(index);
        }
    }

    /// Applies `ServiceAction::ConfirmStart`. The proposal may be stale.
    pub(super) fn confirm_start(&mut self, name: &str, task_id: &TaskId) -> Option<()> {
        let service = self.service(name)?;
        let (index, _) = service.parse_task_id(task_id)?;
        self.live_task(service, index).filter(|it| it.task_id == *task_id && it.kill.is_none())?;
        Arc::make_mut(self.addons.services.get_mut(name)?).cycle.forget_start(index);
        Some(())
    }

    /// Returns whether a volume is of an instance that has not been ready on its newest copy.
    #[must_use]
    pub fn is_fallback_copy(&self, volume: &Resource) -> bool {
        owner(volume).zip(volume.reservation_role()).is_some_and(|(own, role)| {
            let service = self.service(own.service).filter(|it| it.definition.role == *role);
            service.is_some_and(|it| it.has_untried_copy(own.index))
        })
    }

    /// Adds the reason to an instruction that kills an instance. It is derived from the state, so
    /// every leader can resend it.
    #[must_use]
    pub fn with_stop_notice(&self, mut instruction: Instruction) -> Instruction {
        if let Instruction::Kill { framework_id, task_id, stop, .. } = &mut instruction {
            *stop = self.task(framework_id, task_id).and_then(|task| self.stop_notice(task));
        }
        instruction
    }

    fn stop_notice(&self, task: &Task) -> Option<StopNotice> {
        let service = self.service_of(&task.framework_id)?;
        let (index, _) = service.parse_task_id(&task.task_id)?;
        if service.is_left_over(index, task) {
            return Some(StopNotice { reason: StopReason::Remove, instances: 0 });
        }
        let place = &self.agent(&task.agent_id)?.checkpoint_id;
        let is_replaced = service.instance(index).abandonment(place).is_some();
        let job = self.move_of_instance(task.name.as_str());
        let reason = if index >= service.desired() {
            StopReason::Remove
        } else if is_replaced {
            // After a forced replacement, the old task may return when its name belongs to its
            // successor. It must not remove that member from the database's cluster.
            let has_successor = service.start_reason(index) != StartReason::Replace
                || self.live_task(service, index).is_some();
            if has_successor { StopReason::Restart } else { StopReason::Remove }
        } else if job.is_some_and(|job| job.stops_instance() || self.awaits_stop(job)) {
            StopReason::Move
        } else {
            StopReason::Restart
        };
        Some(StopNotice { reason, instances: service.desired() })
    }

    /// Refuses a definition whose `after` leads back to its own service.
    pub(super) fn check_after(&self, new: &Definition) -> Result<(), ServiceRefusal> {
        // Each service that was reached, with one that starts after it.
        let mut reached: BTreeMap<&String, &String> = BTreeMap::new();
        let mut open = vec![new];
        while let Some(definition) = open.pop() {
            for name in &definition.after {
                if *name == new.name {
                    let back = std::iter::successors(Some(&definition.name), |it| {
                        reached.get(it).copied()
                    });
                    let mut cycle: Vec<String> = [name].into_iter().chain(back).cloned().collect();
                    cycle.reverse();
                    return Err(ServiceRefusal::Invalid(Code::AfterCycle(cycle).into()));
                }
                let next = self.service(name).filter(|it| it.lifecycle == Lifecycle::Active);
                if let Some(next) = next.filter(|_| !reached.contains_key(name)) {
                    reached.insert(name, &definition.name);
                    open.push(&next.definition);
                }
            }
        }
        Ok(())
    }
}
