//! The ways to start an instance without its volumes, and the way back from a replacement.

use std::sync::Arc;
use std::time::Duration;

use master_leader::state::command::backup::{
    DataSource, JobAction, JobError, RestoreRequest, Unusable,
};
use master_leader::state::command::restore::RestoreCommand;
use master_leader::state::command::service::{
    MemberStep, ServiceAction, ServiceCommand, ServiceRefusal,
};
use master_leader::state::command::{CommandKind, Rejection};
use master_leader::state::jobs::backups::{Backup, JobKind};
use master_leader::state::reservations::safeguards::VolumeName;
use master_leader::state::reservations::volumes::CopyState;
use master_leader::state::services::cycle::DataState;
use master_leader::state::services::holdings::Site;
use master_leader::state::{Agent, State};
use master_services::instance::Context;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;
use schema::{Action, Loss, Step};

use super::losses::losing_writes;
use super::prevented;
use super::service::{ServiceScope, explained};
use crate::manual::{await_agent, bring_back, follow_restore};

/// While a backup only cannot be used yet, nothing that may lose more is advised.
fn is_delayed(backup: Option<&Step>) -> bool {
    backup.is_some_and(|step| step.command.is_none())
}

fn captured_at(backup: &Backup) -> Timestamp {
    Timestamp::default() + Duration::from_millis(backup.snapshot.captured_at_ms)
}

/// Moves the command of a step into its text. Without `--lost`, the leader then accepts it.
pub(super) fn by_hand(step: Step) -> Step {
    let Some(command) = step.unguarded().command else { return step };
    let mut manual = Action::Manual.step(format!("{}, with `{command}`", step.text));
    (manual.needs_machine_off, manual.loses_since) = (step.needs_machine_off, step.loses_since);
    manual.giving_up_data(step.gives_up_data).losing(step.loses)
}

const fn job_error(tried: &Result<State, Rejection>) -> Option<&JobError> {
    let Err(Rejection::Service { refusal: ServiceRefusal::Job(error), .. }) = tried else {
        return None;
    };
    Some(error)
}

impl ServiceScope<'_> {
    pub(super) fn home(&self, index: u32) -> Option<&Site> {
        self.context.service.home(self.context.state, self.context.holdings, index).site()
    }

    /// Returns the agent of an instance, if it or a disk that it lacks is still expected back.
    pub(super) fn awaited(&self, index: u32) -> Option<&Agent> {
        self.context
            .state
            .agent(&self.home(index)?.agent_id)
            .filter(|it| self.adviser.view.awaits(it))
    }

    /// Returns whether an instance gets its data from the others.
    fn is_member(&self, index: u32) -> bool {
        let service = self.context.service;
        service.definition.replicated && service.desired() > 1 && !service.unfilled.contains(&index)
    }

    /// Returns the ways to start an instance without its volumes, the smallest loss first.
    pub(super) fn rescue(&self, index: u32) -> Vec<Step> {
        let Context { state, service, .. } = *self.context;
        // Restored masters may not know the instance's current copy yet.
        if state.is_restore_open() || state.agent_ahead_with(service, index).is_some() {
            return vec![follow_restore()];
        }
        if let Some(agent) = self.awaited(index) {
            return vec![await_agent(state, agent)];
        }
        if self.is_member(index) {
            return self.rescue_member(index);
        }
        let (backup, saved) = self.start_on_backup(index).unzip();
        if let Some(copy) = self.copy_before_move(index) {
            let saved_at = saved.flatten().map(|it| captured_at(&it));
            if is_delayed(backup.as_ref()) || saved_at > copy.replaced_at {
                return backup.into_iter().chain([self.return_to(index, &copy, false)]).collect();
            }
            // A script may run any command, so only the newest data gets one.
            let last = backup.unwrap_or_else(|| self.replace(index));
            return vec![self.return_to(index, &copy, true), by_hand(last)];
        }
        if let Some(step) = self.returned_copy(index).filter(|_| backup.is_none()) {
            return vec![step, by_hand(self.replace(index))];
        }
        let empty = backup.is_none().then(|| self.replace(index));
        let earlier = self.replaced_copy(index).or_else(|| self.trashed_copy(index));
        [earlier, backup, empty].into_iter().flatten().collect()
    }

    /// Returns the steps for a lost member. The others have newer data than any backup.
    fn rescue_member(&self, index: u32) -> Vec<Step> {
        let Some(risk) = self.missing_source(index) else { return vec![self.replace(index)] };
        let (service, name) = (self.context.service, self.context.service.name().to_owned());
        let may_have_data = |other: u32| self.has_data(other) || self.awaited(other).is_some();
        if self.context.roster().members.keys().any(|it| *it != index && may_have_data(*it)) {
            return vec![Action::Manual.step(format!(
                "wait for the missing members, and switch none off: {risk}; if they are lost for \
                 good, see \"Most members are lost\" in docs/services/members.md"
            ))];
        }
        let text = format!("take all of {name} back to its backups, without the writes since");
        let tried = self.try_job(JobAction::RestoreService { backup: None, recovers: true });
        // All lost members get the same step.
        let first = (0..service.desired()).find(|it| self.home(*it).is_some()).unwrap_or(index);
        vec![self.with_backup(first, tried, Action::Recover { instance: name }.step(text)).0]
    }

    /// Returns whether an instance has data on an agent that is not lost.
    fn has_data(&self, index: u32) -> bool {
        let Context { state, service, .. } = *self.context;
        let is_here = |agent: &Agent| !self.context.is_absent(&agent.id);
        if service.data_state(index) == DataState::Empty && service.definition.has_check() {
            return state.copy_to_return_to(service, index).is_some_and(|(_, it)| is_here(it));
        }
        let found = self.home(index).and_then(|site| Some((site, state.agent(&site.agent_id)?)));
        found.is_some_and(|(site, agent)| {
            let mut volumes = site.volumes(state);
            is_here(agent) && volumes.all(|it| state.copy_state(agent, it.1) != CopyState::Lost)
        })
    }

    /// Says what is at risk if the others cannot give an empty member their data.
    fn missing_source(&self, index: u32) -> Option<String> {
        let roster = self.context.roster();
        // A working member hands over before it stops.
        let hands_over = roster.serves(index) && roster.has_healthy_peer(index);
        if !self.is_member(index) || roster.has_source(index) || hands_over {
            return None;
        }
        let (serving, all) = roster.votes();
        let has_primary = self.context.service.definition.primary.is_none()
            || roster.primaries().iter().any(|it| roster.serves(*it));
        Some(format!(
            "{serving} of {all} members are known to be healthy{}, so {} may have the only copy \
             of some writes, or a vote that the others need",
            if has_primary { "" } else { " and none of them is the primary" },
            self.name(index)
        ))
    }

    /// Names a copy besides its home that a replacement would give up too.
    fn second_copy(&self, index: u32) -> Option<String> {
        let (Context { state, service, holdings, .. }, home) = (*self.context, self.home(index)?);
        let other = service.sites(holdings, index).into_iter().find(|it| {
            it.agent_id != home.agent_id
                && state.agent(&it.agent_id).is_some()
                && !service.volumes(state, it).is_empty()
        })?;
        Some(format!(
            "its volumes on agent {} go to the trash too; it starts on them if {} is marked gone",
            other.agent_id, home.agent_id
        ))
    }

    /// Says why a replacement would find no agent.
    fn missing_room(&self, index: u32) -> Option<String> {
        let is_usable =
            |id: &AgentId| self.adviser.unusable.get(id).is_none_or(|it| *it == Unusable::Outdated);
        let name = self.name(index);
        (!self.context.has_room_to_replace(index, is_usable))
            .then(|| format!("no agent has room for {name}; add an agent, or make room on one"))
    }

    /// Returns the reasons for which the replacement of an instance would not work.
    pub(super) fn replacement_risks(&self, index: u32) -> Vec<String> {
        let is_placed = index < self.context.service.desired() && self.home(index).is_some();
        let all = is_placed.then(|| {
            [self.missing_source(index), self.second_copy(index), self.missing_room(index)]
        });
        all.into_iter().flatten().flatten().collect()
    }

    fn try_replace(&self, index: u32) -> Option<Rejection> {
        let definition = &self.context.service.definition;
        let command = ServiceCommand {
            name: definition.name.clone(),
            authorized_role: Some(definition.role.clone()),
            action: ServiceAction::Replace { instance: self.name(index), is_forced: true },
            overrides_budget: false,
        };
        self.adviser.trial(CommandKind::Service(Box::new(command))).err()
    }

    fn replace(&self, index: u32) -> Step {
        let Context { state, service, is_connected, .. } = *self.context;
        let (instance, home) = (self.name(index), self.home(index));
        let force = home.is_some_and(|it| it.is_used(state) && !is_connected(&it.agent_id));
        let has_volumes = !service.target(index).1.volumes.is_empty();
        let place = if has_volumes { "on empty volumes" } else { "elsewhere" };
        let mut step =
            Action::Replace { instance, force }.step(format!("start {} {place}", self.name(index)));
        if let Some(reason) = self.second_copy(index).or_else(|| self.missing_room(index)) {
            return prevented(&step, &reason);
        }
        // The tasks of a gone agent only count as ended.
        step.needs_machine_off |= home.is_some_and(|it| state.agent(&it.agent_id).is_none());
        step.text += if force { ", once you are sure that it no longer runs" } else { "" };
        step.text += if self.is_member(index) { "; it copies the other members' data" } else { "" };
        let step =
            step.giving_up_data(has_volumes).guarded(home.map(|it| it.agent_id.as_str()), None);
        let step = if self.is_member(index) { step.losing(Loss::Nothing) } else { step };
        explained(self.try_replace(index), step)
    }

    /// Returns the step that ends the wait for a task on a site that the instance has left. Only
    /// then does a forced replacement spare its new volumes.
    pub(super) fn confirm_stop(&self, index: u32, id: &AgentId) -> Option<Step> {
        let Context { state, service, holdings, .. } = *self.context;
        let site = service.sites(holdings, index).into_iter().find(|site| site.agent_id == *id)?;
        service.abandonment(site).filter(|left| !left.is_forced && !state.is_restore_open())?;
        if let Some(agent) = state.agent(id).filter(|it| self.adviser.view.awaits(it)) {
            return Some(await_agent(state, agent));
        }
        let instance = self.name(index);
        let text = format!("confirm that {instance} no longer runs on {id}");
        let step = Action::Replace { instance, force: true }.step(text);
        let step = step.giving_up_data(!service.target(index).1.volumes.is_empty());
        let step = if self.is_member(index) { step.losing(Loss::Nothing) } else { step };
        self.try_replace(index).is_none().then(|| step.guarded(Some(id.as_str()), None))
    }

    /// Returns the step back to the data of a member whose replacement has nothing to copy from.
    pub(super) fn undo_replacement(&self, index: u32) -> Option<Step> {
        let Context { state, service, .. } = *self.context;
        let (agent, _) = state.replaced_copy(service, index)?;
        let awaits_leave =
            service.member_step(index).is_some_and(|it| it.step == MemberStep::Leave);
        // A database does not take back a member that has left.
        let has_left = service.definition.members.as_ref().is_some_and(|it| it.leave.is_some())
            && !awaits_leave;
        // A primary hands over while it stops, so the lack of another says nothing yet.
        let is_stopping = !awaits_leave
            && service.instance(index).abandonment(&agent.checkpoint_id).is_some()
            && state.tasks_of(service, index).any(|task| task.agent_id == agent.id);
        if has_left
            || is_stopping
            || !service.has_untried_copy(index)
            || state.restore_of(service, index).is_some()
        {
            return None;
        }
        self.missing_source(index)?;
        self.try_job(JobAction::KeepReturned { index, overrides_budget: false }).ok()?;
        let instance = self.name(index);
        let text = format!("start {instance} on its volumes in the trash of agent {}", agent.id);
        Some(Action::KeepReturned { instance }.step(text).guarded(Some(agent.id.as_str()), None))
    }

    /// Names in a step the backup that its trial has chosen.
    fn with_backup(
        &self,
        index: u32,
        tried: Result<State, Rejection>,
        mut step: Step,
    ) -> (Step, Option<Arc<Backup>>) {
        // The newest of a group selects the others. A member that was lost earlier has an old one.
        let jobs = tried.iter().flat_map(State::running_jobs);
        let started = jobs.filter(|job| self.context.state.find_job(job.id).is_none());
        let backups = Vec::from_iter(started.filter_map(|job| job.backup.clone()));
        step.loses_since = backups.iter().map(|it| it.snapshot.captured_at_ms / 1_000).min();
        let backup = backups.into_iter().max_by_key(|it| (it.snapshot.captured_at_ms, it.id));
        let agent = self.home(index).map(|site| site.agent_id.as_str());
        (explained(tried.err(), step.guarded(agent, backup.as_ref().map(|it| it.id.0))), backup)
    }

    /// Returns the step that starts an instance on its newest usable backup, unless it has none.
    fn start_on_backup(&self, index: u32) -> Option<(Step, Option<Arc<Backup>>)> {
        let instance = self.name(index);
        let mut text =
            format!("start {instance} on its newest usable backup, without the writes since");
        if self.context.roster().has_healthy_peer(index) {
            text += ", unless the other instances replicate its data: then replace it";
        }
        let source = DataSource::Newest;
        let restore = RestoreRequest { index, source, target: None, overrides_budget: false };
        let tried =
            self.try_job(JobAction::Recover { restore: restore.clone(), is_confirmed: true });
        let (tried, action) = match job_error(&tried) {
            Some(JobError::NoBackup(_) | JobError::OnlyAbandoned(_) | JobError::OnlyDamaged(_)) => {
                return None;
            }
            Some(JobError::NotLost(_)) => {
                (self.try_job(JobAction::Restore(restore)), Action::Restore { instance })
            }
            Some(_) | None => (tried, Action::Recover { instance }),
        };
        let mut step = action.step(text);
        // A connected agent stops the instance itself.
        step.needs_machine_off &=
            self.home(index).is_some_and(|it| !(self.context.is_connected)(&it.agent_id));
        Some(self.with_backup(index, tried, step))
    }

    /// Returns the choices of an instance whose only known copy is one that it had moved away from.
    pub(super) fn left_copy(&self, index: u32, id: &AgentId, name: &VolumeName) -> Vec<Step> {
        let (restore, backup) = self.start_on_backup(index).unzip();
        let (agent, role, volume) = (id.to_string(), name.0.to_string(), name.1.to_string());
        let text = format!(
            "start {} on the copy that it had left, without the writes since",
            self.name(index)
        );
        let command = RestoreCommand::Keep { agent_id: id.clone(), volume: name.clone() };
        let is_possible = self.adviser.trial(CommandKind::Restore(command)).is_ok()
            && !is_delayed(restore.as_ref());
        let mut steps =
            [is_possible.then(|| Action::KeepCopy { agent, role, volume }.step(text)), restore];
        let last_use = self.context.state.agent(id).and_then(|it| it.last_use(name));
        let is_newer = |backup: Arc<Backup>| match last_use {
            Some(at) => captured_at(&backup) > at,
            // Only a backup that the restored masters have found by a scan can be newer.
            None => backup.framework_id.is_none(),
        };
        if backup.flatten().is_some_and(is_newer) {
            steps.reverse();
        }
        steps.into_iter().flatten().collect()
    }

    /// Returns the step back to the volumes of a machine that has returned after the instance had
    /// gone on without it.
    fn returned_copy(&self, index: u32) -> Option<Step> {
        let Context { state, service, .. } = *self.context;
        let (id, agent) = state.copy_to_return_to(service, index)?;
        let old = state.superseded_volumes(&service.definition.role, service.name(), index);
        old.iter().find(|it| it.0 == id)?;
        self.try_job(JobAction::KeepReturned { index, overrides_budget: false }).ok()?;
        let text = format!("go back to its earlier volumes on agent {}", agent.id);
        let step = Action::KeepReturned { instance: self.name(index) }.step(text);
        Some(step.guarded(Some(agent.id.as_str()), None))
    }

    /// Names the copy from before a replacement. Only an operator knows why it was given up.
    pub(super) fn replaced_copy(&self, index: u32) -> Option<Step> {
        let (agent, _) = self.context.state.replaced_copy(self.context.service, index)?;
        let text = format!(
            "if its earlier volumes on agent {} are good, go back to them with `holdfast service \
             recover {} --keep returned`",
            agent.id,
            self.name(index)
        );
        ((self.context.is_connected)(&agent.id) && !self.is_member(index))
            .then(|| losing_writes(Action::Manual.step(text), None))
    }

    /// Returns the steps for a job that cannot stop its instance, whose agent is lost.
    pub(super) fn unblock_switch(&self, index: u32) -> Option<[Step; 2]> {
        let job = self.context.state.restore_of(self.context.service, index)?;
        let id = &self.home(index).filter(|_| job.kind != JobKind::Recover)?.agent_id;
        let first = bring_back(self.context.state, id);
        let text = format!(
            "the job waits for that agent: cancel it with `holdfast backup cancel {}`, or if the \
             machine is lost for good, run `holdfast agent gone {id}`",
            job.id
        );
        let wait = self.awaited(index).map(|it| await_agent(self.context.state, it));
        self.context.is_absent(id).then(|| {
            [first, wait.unwrap_or_else(|| Action::Manual.step(text).giving_up_data(true))]
        })
    }

    /// Names a copy that a move or restore has left. Only an operator can tell what it is worth.
    fn trashed_copy(&self, index: u32) -> Option<Step> {
        let (state, name) = (self.context.state, self.context.service.name());
        let (agent, _) =
            state.volumes_of_instance(name, index).into_iter().find(|(agent, it)| {
                (self.context.is_connected)(&agent.id)
                    && state.copy_state(agent, it) == CopyState::Trashed
            })?;
        Some(Action::Manual.step(format!(
            "save the earlier copy in the trash of agent {}, if it is newer than the last backup",
            agent.id
        )))
    }
}
