//! The inputs of all remedies, and the trial of a command on a copy of the state.

use std::time::Duration;

use schema::{Action, InstanceCause, Step};

use crate::api::app::App;
use crate::api::render::read_context::ReadContext;
use crate::api::request::ApiRequest;
use crate::api::request::error::RejectionError;
use crate::api::services::read::reasons;
use crate::auth::Viewer;
use crate::diagnostics::{age, is_visible};
use crate::leader::View;
use crate::services::reason::{AgentFault, Reason};
use crate::state::command::backup::{BackupCommand, JobAction, JobRequest};
use crate::state::command::{CommandKind, Rejection};
use crate::state::services::{Lifecycle, Service};
use crate::state::{Moment, Response, State};

/// Maximum number of remedies of one topic. The trial of a recovery visits every agent.
pub(super) const REMEDIES_MAX: usize = 20;

/// The time after an election in which an agent that has not registered is not taken for lost.
const RECONNECT_TIME: Duration = Duration::from_secs(30);

pub(super) fn is_new_leader(view: &View) -> bool {
    let election = view.leader().filter(|it| it.term == view.term);
    election.is_none_or(|it| age(it.elected_at) < RECONNECT_TIME)
}

/// An instance that is unhealthy or at risk.
pub(super) struct Affected<'a> {
    pub(super) service: &'a Service,
    pub(super) index: u32,
    pub(super) reason: Reason,
}

impl Affected<'_> {
    pub(super) const fn cause(&self) -> Option<InstanceCause> {
        match self.reason {
            Reason::Agent(_, AgentFault::Reconnecting) => Some(InstanceCause::AgentReconnecting),
            Reason::Restarting => Some(InstanceCause::Restarting),
            Reason::CannotRestart(_) => Some(InstanceCause::CannotRestart),
            Reason::SidecarFailing(_) => Some(InstanceCause::SidecarFailing),
            _ => None,
        }
    }

    pub(super) fn name(&self) -> String {
        self.service.definition.instance_name(self.index)
    }
}

pub(super) struct Adviser<'a> {
    pub(super) view: &'a View,
    pub(super) viewer: Viewer<'a>,
    /// Includes the instances that the caller may not view.
    pub(super) affected: Vec<Affected<'a>>,
    request: &'a ApiRequest,
}

impl<'a> Adviser<'a> {
    pub(super) fn new(app: &App, context: &ReadContext<'a>, request: &'a ApiRequest) -> Self {
        let (view, mut affected) = (context.view, Vec::new());
        for service in view.state.services().filter(|it| it.lifecycle == Lifecycle::Active) {
            for (index, reason) in reasons(app, view, service) {
                // The scheduler waits for `--agent-reregister-timeout`. An operator need not.
                let reason = match reason {
                    Reason::Agent(id, AgentFault::Reconnecting) if !is_new_leader(view) => {
                        Reason::Agent(id, AgentFault::Disconnected)
                    }
                    reason => reason,
                };
                affected.push(Affected { service, index, reason });
            }
        }
        Self { view, viewer: context.viewer, affected, request }
    }

    pub(super) fn visible(&self) -> impl Iterator<Item = &Affected<'a>> {
        self.affected.iter().filter(|it| is_visible(&self.viewer, it.service))
    }

    /// Returns the rejection that a command would get now.
    pub(super) fn rejection(&self, kind: CommandKind) -> Option<Rejection> {
        let view = self.view;
        let now = Moment { index: view.applied, clock: view.now, wall: view.now };
        let command = self.request.caller(None).command(Default::default(), kind);
        match State::clone(&view.state).apply(now, &command).0 {
            Response::Rejected(rejection) => Some(rejection),
            _ => None,
        }
    }

    /// Returns the step if its command would be accepted.
    pub(super) fn checked(&self, kind: CommandKind, step: Step) -> Option<Step> {
        self.rejection(kind).is_none().then_some(step)
    }

    /// Returns the step, or else one that says what prevents it.
    pub(super) fn explained(&self, rejection: Option<Rejection>, step: Step) -> Step {
        let Some(rejection) = rejection else { return step };
        let error = RejectionError::new(rejection, &self.viewer);
        let reason =
            if error.is_redacted { "it is refused".into() } else { error.rejection.to_string() };
        Action::Manual.step(format!("you cannot yet {}: {reason}", step.text))
    }

    pub(super) fn job(&self, service: &Service, action: JobAction) -> CommandKind {
        let (role, unusable) = (service.definition.role.clone(), self.view.unusable_agents());
        let request = JobRequest { service: service.name().to_owned(), role, action, unusable };
        CommandKind::Backup(BackupCommand::Start(Box::new(request)))
    }
}

pub(super) fn start_agent(id: &impl ToString) -> Step {
    let agent = id.to_string();
    let text = format!("bring back agent {agent}");
    Action::StartAgent { agent }.step(text)
}
