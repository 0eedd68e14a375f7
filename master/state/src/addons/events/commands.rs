//! Records the requests on a service, the starts and ends of its jobs, and changes of its agents.

use resources::types::id::{AgentId, Principal};

use super::record::{Event, EventKind, Failure, Progress, RequestKind, StopCause, fits, shortened};
use crate::addons::jobs::backups::{Job, JobKind, JobPhase};
use crate::addons::jobs::drains::DrainPhase;
use crate::addons::jobs::{Move, Phase};
use crate::command::backup::JobError;
use crate::command::service::secret::SecretCommand;
use crate::command::service::{ServiceAction, ServiceChange, ServiceCommand, ServiceOutcome};
use crate::command::{Change, Code, Command, CommandKind, Effect, Message, Response};
use crate::{Moment, State};

impl State {
    /// Records the events that follow from the result of any command.
    pub(crate) fn log_result(
        &mut self,
        now: Moment,
        command: &Command,
        response: &Response,
        effects: &[Effect],
    ) {
        if self.addons.services.is_empty() {
            return;
        }
        for effect in effects {
            if let Effect::Change(Change::TaskAdded(task)) = effect {
                self.log_launch(task);
            } else if let Effect::Change(Change::AgentAway(id)) = effect {
                self.log_on_agent(now, None, id, &EventKind::AgentLost(id.clone()));
            } else if let Effect::Change(Change::AgentReturned(id, _)) = effect {
                self.log_on_agent(now, None, id, &EventKind::AgentReturned(id.clone()));
            }
        }
        if let CommandKind::Secret(change) = &command.kind
            && let SecretCommand::Set { id, .. } = &**change
            && let Response::Service(outcome) = response
        {
            for code in outcome.differences.iter().filter_map(Message::code) {
                let Code::SecretRollsOut(name, revision) = code else { continue };
                let kind = EventKind::SecretChanged(id.name.clone(), *revision);
                let principal = command.principal.clone();
                self.add_event(name, Event { principal, ..Event::new(now.wall, None, kind) });
            }
        }
    }

    /// Records a request whose service is already stored.
    pub(crate) fn log_request(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        command: &ServiceCommand,
        outcome: &ServiceOutcome,
    ) {
        let has_changed = outcome.change != ServiceChange::Unchanged;
        let Some(service) = self.service(&command.name).filter(|_| has_changed) else { return };
        let (request, instance) = match &command.action {
            ServiceAction::Apply { .. } => {
                let added = service.history.last().filter(|it| it.applied_at == Some(now.wall));
                (RequestKind::Apply(added.map(|it| it.number)), None)
            }
            ServiceAction::Scale { .. } => (RequestKind::Scale, None),
            ServiceAction::Restart { instance } | ServiceAction::CancelRestart { instance } => {
                (RequestKind::Restart, instance.as_ref())
            }
            ServiceAction::Replace { instance, .. } => (RequestKind::Replace, Some(instance)),
            ServiceAction::Delete { .. } => (RequestKind::Delete, None),
            ServiceAction::Suspend { instance, .. } => (RequestKind::Suspend, instance.as_ref()),
            ServiceAction::Resume { instance, .. } => (RequestKind::Resume, instance.as_ref()),
            ServiceAction::Advance { .. }
            | ServiceAction::CleanUp
            | ServiceAction::RunMemberCommand { .. }
            | ServiceAction::ConfirmStart(_)
            | ServiceAction::LogRefusal(..)
            | ServiceAction::Stop { .. }
            | ServiceAction::Freeze { .. } => return,
        };
        // The history has the definitions, which are too large for an event.
        let lines = outcome.differences.iter().filter_map(|it| {
            let Some(Code::Redefined(old, new)) = it.code() else { return Some(it.clone()) };
            let undoes_scaling = request == RequestKind::Apply(None);
            undoes_scaling.then(|| Code::Scaled(old.instances, new.instances).into())
        });
        let mut lines: Vec<Message> = lines.collect();
        while !fits(&lines) {
            lines.pop();
        }
        let index = instance.and_then(|name| service.index_of(name));
        let event = Event::new(now.wall, index, EventKind::Requested(request, lines));
        self.add_event(&command.name, Event { principal: principal.cloned(), ..event });
    }

    /// Applies `ServiceAction::LogRefusal`. A refused ACCEPT may never reach the log.
    pub(crate) fn log_refusal(&mut self, now: Moment, name: &str, index: u32, reason: &str) {
        let message = shortened(&Message::Verbatim(reason.to_owned()));
        let kind = EventKind::Failed(Failure::Other, message);
        self.add_event(name, Event::new(now.wall, Some(index), kind));
    }

    /// Records that a move has begun or ended with this phase.
    pub(crate) fn log_move(&mut self, now: Moment, job: &Move, phase: &Phase) {
        let Some((service, index)) = self.service_of_subject(&job.request.subject) else { return };
        let progress = match phase {
            Phase::Preparing | Phase::Copying | Phase::Stopping | Phase::Syncing => {
                Progress::Started
            }
            Phase::Finished => Progress::Finished,
            Phase::Cancelled => Progress::Cancelled,
            Phase::Failed(reason) => Progress::Failed(shortened(reason)),
        };
        let principal = job.principal.clone().filter(|_| progress == Progress::Started);
        let (source, target) = (job.request.source.clone(), job.request.target.clone());
        let kind = EventKind::Move(job.id, source, target, progress);
        let name = service.name().to_owned();
        self.add_event(&name, Event { principal, ..Event::new(now.wall, Some(index), kind) });
    }

    /// Records the end of a job, and the start of one that changes its instance's data.
    pub(crate) fn log_job(&mut self, now: Moment, job: &Job, phase: &JobPhase) {
        // A job may be on the backups of an earlier service of that name, in another role.
        let is_own = self.service(&job.service).is_some_and(|it| it.definition.role == job.role);
        let progress = match phase {
            JobPhase::Preparing
            | JobPhase::Running
            | JobPhase::Uploading
            | JobPhase::Checking
            | JobPhase::Filled
            | JobPhase::Pruning
            | JobPhase::Stopping => Progress::Started,
            JobPhase::Finished => Progress::Finished,
            JobPhase::Cancelled => Progress::Cancelled,
            JobPhase::Failed(error) => Progress::Failed(Some(Box::new(error.clone())).filter(fits)),
        };
        let is_start = progress == Progress::Started;
        if !is_own || !job.kind.has_instance() || is_start && !job.kind.switches() {
            return;
        }
        // A recovery kills the old task before its job is stored.
        if is_start
            && job.kind == JobKind::Recover
            && let Some(instance) = self.instance_log(&job.service, job.index)
        {
            instance.stop = Some(StopCause::Recover);
        }
        let principal = job.principal.clone().filter(|_| progress != Progress::Cancelled);
        let kind = EventKind::Job(job.kind, job.backup.as_ref().map(|it| it.id), progress);
        let event = Event::new(now.wall, Some(job.index), kind);
        self.add_event(&job.service, Event { principal, ..event });
    }

    /// Records a scheduled backup that could not begin.
    pub(crate) fn log_missed_backup(&mut self, now: Moment, instance: &str, error: JobError) {
        let Some((service, index)) = self.service_of_instance(instance) else { return };
        let name = service.name().to_owned();
        let progress = Progress::Failed(Some(Box::new(error)).filter(fits));
        let kind = EventKind::Job(JobKind::Backup, None, progress);
        self.add_event(&name, Event::new(now.wall, Some(index), kind));
    }

    /// Records that a drain has begun, or has ended early with this phase.
    pub(crate) fn log_drain(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        agent_id: &AgentId,
        phase: &DrainPhase,
    ) {
        let progress = match phase {
            DrainPhase::Moving | DrainPhase::Stopping => Progress::Started,
            DrainPhase::Cancelled => Progress::Cancelled,
            // The reason may name an instance of another role.
            DrainPhase::Failed(_) => Progress::Failed(None),
        };
        self.log_on_agent(now, principal, agent_id, &EventKind::Drain(agent_id.clone(), progress));
    }

    /// Marks the point in every log at which events may be missing.
    pub(crate) fn log_restore(&mut self, now: Moment) {
        for name in self.addons.services.clone().keys() {
            self.add_event(name, Event::new(now.wall, None, EventKind::MastersRestored));
        }
    }

    /// Records an event for each instance that has a task on an agent.
    fn log_on_agent(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        agent_id: &AgentId,
        kind: &EventKind,
    ) {
        let names = self.agent(agent_id).into_iter().flat_map(|it| it.tasks.keys());
        let tasks = names.filter_map(|it| self.task(&it.framework_id, &it.task_id));
        let instances = tasks.filter_map(|task| self.instance_of(task));
        let instances: Vec<_> = instances.map(|(it, at)| (it.name().to_owned(), at)).collect();
        for (name, index) in instances {
            let event = Event::new(now.wall, Some(index), kind.clone());
            self.add_event(&name, Event { principal: principal.cloned(), ..event });
        }
    }
}
