//! Every call from the other folders of the state to the add-ons. `tests/tidy/calls.rs` refuses any
//! other way.
//!
//! An `on_` hook reports a change and cannot fail. A `check_` hook may reject a command before it
//! changes anything. The others are queries. No type of an add-on appears in a signature. The order
//! of calls within a hook shows in responses and snapshots, so changing it needs a feature level.

use std::collections::BTreeSet;
use std::fmt::Display;

use agent_protocol::message::{Instruction, Registration};
use agent_protocol::transfer::JobId;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId, Principal, VolumeId};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use crate::addons::services::holdings::{owner, service_label, split_serial};
use crate::agents::gone::GoneAgent;
use crate::command::accept::{Accept, Step};
use crate::command::moves::MoveRequest;
use crate::reservations::safeguards::{VolumeName, volume_name};
use crate::values::{Choice, TeamUpdate};
use crate::{
    Agent, Code, CommandKind, Effect, Moment, OperationRecord, Rejection, State, Task, TaskName,
};

/// Registration and reconciliation. A restore holds each agent until it has been heard.
impl State {
    /// A new or garbage-collected agent has been given a record.
    pub(crate) fn on_agent_recorded(&mut self, registration: &Registration) {
        self.await_unknown(registration);
    }

    /// `agent` is the record that a registration would leave. It is not stored yet.
    pub(crate) fn on_registration_compared(&self, agent: &mut Agent, registration: &Registration) {
        self.store_reports(agent, registration);
        agent.note_imports(&registration.copies);
    }

    /// `is_ahead` says that the agent has executed orders that the log lacks.
    pub(crate) fn on_agent_registered(
        &mut self,
        now: Moment,
        id: &AgentId,
        is_ahead: bool,
    ) -> Vec<Effect> {
        self.note_return(now, id, is_ahead)
    }

    pub(crate) fn on_agent_reconciled(&mut self, id: &AgentId, choices: &[Choice]) -> Vec<Effect> {
        self.note_choices(id, choices)
    }

    /// Restored masters may not know the successors of a gone agent's volumes. A move to it must
    /// fail first, or it would continue with a discarded copy.
    pub(crate) fn check_adoption_allowed(&self, gone: &GoneAgent) -> Result<(), Code> {
        if self.is_restore_unfinished() {
            return Err(Code::RestoreUnfinished);
        }
        let is_target = self.running_moves().any(|it| it.target == gone.checkpoint_id)
            || self.running_jobs().any(|it| it.agent == gone.checkpoint_id);
        if is_target { Err(Code::TargetGone) } else { Ok(()) }
    }

    /// Returns an agent's volumes of which restored masters cannot tell the current copy.
    pub(crate) fn names_in_doubt(&self, id: &AgentId) -> BTreeSet<VolumeName> {
        self.plain_copies_in_doubt(id)
    }

    /// `agent` is not stored yet. Other agents have since created the `outdated` volumes.
    pub(crate) fn on_agent_adopted(
        &mut self,
        now: Moment,
        gone: &GoneAgent,
        agent: &mut Agent,
        outdated: &BTreeSet<VolumeName>,
    ) {
        self.set_aside_returned(now, gone, agent, outdated);
    }

    /// The drains and jobs of a restored state may have gone on since the backup, so they fail.
    pub(crate) fn on_incarnation_started(
        &mut self,
        now: Moment,
        was_restored: bool,
    ) -> Vec<Effect> {
        if was_restored {
            self.log_restore(now);
        }
        let mut effects = self.end_restored_drains();
        effects.extend(self.end_restored_jobs(now));
        effects
    }

    /// Returns whether agents and tasks may exist that the state lacks, because a restore is open.
    pub(crate) const fn may_be_outdated(&self) -> bool {
        self.is_restore_open()
    }
}

/// Drains. They stop the instances of a service in turn, within its disruption budget.
impl State {
    pub(crate) fn is_spared_by_drain(&self, task: &Task) -> bool {
        self.is_spared(task)
    }

    pub(crate) fn has_spared_instances(&self, agent: &Agent) -> bool {
        self.spared_instances(agent).next().is_some()
    }

    /// Returns whether an ACCEPT only restarts instances whose turn in a drain has not come.
    pub(crate) fn is_restart_during_drain(&self, agent: &Agent, accept: &Accept) -> bool {
        let is_restart = |name: &str| self.restarts_in_place(agent, &accept.framework_id, name);
        let allows = |step: &Step| match step {
            Step::Launch { tasks } => tasks.iter().all(|it| is_restart(&it.task.name)),
            Step::Operate { .. } | Step::LaunchGroup { .. } => false,
        };
        self.drain_of(agent).is_some() && accept.steps.iter().all(allows)
    }

    pub(crate) fn on_drain_completed(&mut self, agent_id: &AgentId) {
        self.clear_spared(agent_id);
    }
}

/// Frameworks and tasks. Each service is a framework, whose tasks are its instances.
impl State {
    pub(crate) fn is_service_framework(&self, id: &FrameworkId) -> bool {
        self.service_of(id).is_some()
    }

    /// Returns why no task may start on this copy of a volume.
    pub(crate) fn launch_obstacle(&self, agent: &Agent, volume: &Resource) -> Option<impl Display> {
        let import = agent.awaits_import(volume).then_some("is waiting for an import");
        self.copy_state(agent, volume).start_obstacle().or(import)
    }

    pub(crate) fn on_launch_issued(&self, agent: &mut Agent, record: &OperationRecord) {
        self.note_launch(agent, record);
    }

    /// Returns a copy of the task if `on_task_changed` needs one.
    pub(crate) fn before_task_change(&self, name: &TaskName) -> Option<Task> {
        self.instance_task(name)
    }

    /// `running_since` is the time of the previous status, if that said `TASK_RUNNING`.
    pub(crate) fn on_task_changed(
        &mut self,
        old: Option<&Task>,
        task: &Task,
        running_since: Option<Timestamp>,
    ) {
        if let Some(old) = old {
            self.log_task_change(old, task);
            self.note_readiness(old, task);
            self.note_primary(task);
            if let Some(result) = self.note_member_result(task) {
                self.log_member_result(task, result);
            }
        }
        self.note_instance_progress(task, running_since);
    }

    /// Adds the reason to each kill of an instance, and appends the due `members` commands.
    pub(crate) fn with_service_instructions(
        &self,
        agent_id: &AgentId,
        pending: Vec<Instruction>,
    ) -> impl Iterator<Item = Instruction> {
        let pending = pending.into_iter().map(|it| self.with_stop_notice(it));
        pending.chain(self.member_instructions(agent_id))
    }
}

/// Principals and teams, which own services.
impl State {
    /// Returns the name and the role of each service that runs as `owner`.
    pub(crate) fn owned_services<'a>(
        &'a self,
        owner: &'a Principal,
    ) -> impl Iterator<Item = (&'a str, &'a Role)> {
        self.services_of(owner).map(|it| (it.name(), &it.definition.role))
    }

    pub(crate) fn on_principal_deleted(
        &mut self,
        now: Moment,
        name: &Principal,
        new_owner: Option<&Principal>,
    ) -> Vec<Effect> {
        self.transfer_services(now, name, new_owner)
    }

    pub(crate) fn check_team_rule(&self, update: &TeamUpdate) -> Result<(), Rejection> {
        self.check_team(update)
    }

    pub(crate) fn on_team_rule(&mut self, now: Moment, update: &TeamUpdate) -> Vec<Effect> {
        self.set_team(now, update)
    }
}

/// The records of volumes. Jobs make copies, and services give up their instances' volumes.
impl State {
    /// Returns whether a service will put a volume in the trash as soon as it is unused.
    pub(crate) fn is_discarded_by_service(&self, agent: &Agent, volume: &Resource) -> bool {
        self.is_discarded(agent, volume)
    }

    /// Returns all such volumes of the services whose list a command may change.
    pub(crate) fn discarded_in_reach(&self, kind: &CommandKind) -> BTreeSet<(AgentId, VolumeName)> {
        self.discarded_volumes(kind)
    }

    /// Returns whether the instance that owns a volume has left it, or has a second usable copy.
    pub(crate) fn has_instance_left(&self, agent: &Agent, volume: &Resource) -> bool {
        self.has_other_home(agent, volume)
    }

    /// Returns whether a volume is of an instance that has not been ready on its newest copy.
    pub(crate) fn is_awaiting_trial(&self, volume: &Resource) -> bool {
        self.is_fallback_copy(volume)
    }

    /// Returns all volumes with the labels of this one, if it is of an instance.
    pub(crate) fn copies_of_instance(&self, volume: &Resource) -> Option<Vec<(&Agent, &Resource)>> {
        self.volumes_labelled_like(volume)
    }

    /// Returns whether a volume has the labels of an instance.
    pub(crate) fn is_instance_volume(volume: &Resource) -> bool {
        owner(volume).is_some()
    }

    /// Returns the name of a volume, without the serial number that those of instances may have.
    pub(crate) fn stable_name(volume: &Resource) -> Option<VolumeName> {
        let (role, id) = volume_name(volume)?;
        let stem = split_serial(volume).filter(|_| Self::is_instance_volume(volume));
        Some((role, stem.and_then(|it| VolumeId::parse(it.0).ok()).unwrap_or(id)))
    }

    /// Returns the name of the instance that has made or borrowed a volume.
    pub(crate) fn instance_using(&self, volume: &Resource) -> Option<String> {
        let user = self.user_of(volume)?;
        Some(self.service(user.service)?.definition.instance_name(user.index))
    }

    /// Returns what a move would take from its source.
    pub(crate) fn resources_of_move(source: &Agent, request: &MoveRequest) -> Vec<Resource> {
        source.resources_to_move(&request.subject)
    }

    /// Returns the wall time at which a job ended, if it is still listed.
    pub(crate) fn end_of_job(&self, id: JobId) -> Option<Timestamp> {
        self.find_move(id).map_or_else(|| self.find_job(id)?.ended_at, |it| it.ended_at)
    }

    pub(crate) fn on_volumes_untrashed(&mut self, agent_id: &AgentId, volumes: &[Resource]) {
        self.unlock_restored(agent_id, volumes);
    }
}

/// Returns the name of the service that a resource is reserved for, if any.
pub(crate) fn reserving_service(resource: &Resource) -> Option<&str> {
    service_label(resource)
}

/// Desired states. A file must leave the resources of services and jobs alone.
impl State {
    /// Returns the service that gives this id to a volume of its own.
    pub(crate) fn service_naming_volume<'a>(&self, role: &Role, id: &'a str) -> Option<&'a str> {
        self.creator_of_id(role, id)
    }

    /// Returns whether a job is a move, and has not ended.
    pub(crate) fn is_moving(&self, id: JobId) -> bool {
        self.find_move(id).is_some_and(|it| it.is_running())
    }
}

/// An agent's resources. Jobs lock them, and a restore holds them.
impl Agent {
    pub(crate) fn locked_by_jobs(&self) -> Resources {
        self.withheld_by_jobs()
    }

    pub(crate) fn check_unlocked(&self, volumes: &[Resource]) -> Result<(), Rejection> {
        self.check_not_locked(volumes)
    }

    /// Neither a lock nor a stamp may pass to a later volume with the same id.
    pub(crate) fn on_order_issued(&mut self, order: &Operation) {
        self.update_locks(order);
        self.drop_reports(order);
    }

    /// Returns whether a copy is in the trash, is being filled, or was left by a job.
    pub(crate) fn is_copy_out_of_use(&self, volume: &Resource) -> bool {
        self.is_trashed(volume) || self.is_inactive_copy(volume)
    }

    /// Returns whether the job that was filling this copy has ended without completing it.
    pub(crate) fn is_copy_abandoned(&self, name: &VolumeName) -> bool {
        self.is_left_unfilled(name)
    }

    /// Returns why an operator must reconcile the agent even if its resources match the log.
    pub(crate) fn divergence_after_restore(&self, registration: &Registration) -> Option<Code> {
        self.review_reason(registration)
    }
}
