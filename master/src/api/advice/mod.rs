//! Gives the adviser of `master_services::advice` the leader's view, and adds the steps for agents
//! and copies.
//!
//! - `instances.rs`: instances that cannot start, and their agents' disks
//! - `absences.rs`: agents that do not serve
//! - `copies.rs`: lost, superseded, duplicate and doubtful copies of volumes
//! - `trash.rs`: old copies that the trash keeps because the current one cannot be used
//! - `guard.rs`: refuses an advised command that is run late or twice

pub(crate) mod absences;
pub(super) mod copies;
pub(super) mod guard;
pub(super) mod instances;
pub(super) mod trash;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use resources::types::id::AgentId;
use schema::{InstanceCause, ServiceStatus, Step};

use crate::api::app::App;
use crate::api::request::error::RejectionError;
use crate::auth::Viewer;
use crate::diagnostics::{age, is_visible};
use crate::leader::View;
use crate::services::advice::{self, prevented, trial};
use crate::services::instance::Context;
use crate::services::memory::Memory;
use crate::services::reason::{AgentFault, Reason};
use crate::services::status::reasons;
use crate::state::command::backup::{BackupCommand, JobAction, JobRequest, Unusable};
use crate::state::command::{CommandKind, Rejection};
use crate::state::services::holdings::Holdings;
use crate::state::services::{Lifecycle, Service};
use crate::state::{Agent, Moment};

/// Maximum number of remedies of one topic. The trial of a recovery visits every agent.
pub(super) const REMEDIES_MAX: usize = 20;

/// The time after an election in which an agent that has not registered is not reported.
const RECONNECT_TIME: Duration = Duration::from_secs(30);

fn is_new_leader(view: &View) -> bool {
    let election = view.leader().filter(|it| it.term == view.term);
    election.is_none_or(|it| age(it.elected_at) < RECONNECT_TIME)
}

/// An instance that is unhealthy or at risk.
pub(crate) struct Affected<'a> {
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

pub(crate) struct Adviser<'a> {
    pub(super) view: &'a View,
    pub(super) viewer: Viewer<'a>,
    /// Includes the instances that the caller may not view.
    pub(super) affected: Vec<Affected<'a>>,
    app: &'a App,
    unusable: BTreeMap<AgentId, Unusable>,
}

impl<'a> Adviser<'a> {
    /// Finds the affected instances of some services.
    pub(crate) fn new(
        app: &'a App,
        view: &'a View,
        viewer: Viewer<'a>,
        services: impl IntoIterator<Item = &'a Service>,
    ) -> Self {
        let mut affected = Vec::new();
        for service in services.into_iter().filter(|it| it.lifecycle == Lifecycle::Active) {
            for (index, reason) in with_context(app, view, service, reasons) {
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
        Self { view, viewer, affected, app, unusable: view.unusable_agents() }
    }

    /// Asks the adviser of a service.
    pub(crate) fn on<T>(&self, service: &Service, ask: impl FnOnce(advice::Adviser<'_>) -> T) -> T {
        let (unusable, applied) = (&self.unusable, self.view.applied);
        let awaits = &|agent: &Agent| self.view.awaits(agent);
        with_context(self.app, self.view, service, |context, _| {
            ask(advice::Adviser { context, unusable, awaits, applied })
        })
    }

    /// Appends their steps to the reasons in the report of its only service.
    pub(crate) fn annotate(&self, service: &Service, report: &mut ServiceStatus) {
        let reasons = Vec::from_iter(self.affected.iter().map(|it| (it.index, it.reason.clone())));
        self.on(service, |it| it.annotate(report, &reasons));
    }

    pub(super) fn visible(&self) -> impl Iterator<Item = &Affected<'a>> {
        self.affected.iter().filter(|it| is_visible(&self.viewer, it.service))
    }

    /// Returns the rejection that a command would get now.
    pub(super) fn rejection(&self, kind: CommandKind) -> Option<Rejection> {
        let view = self.view;
        let now = Moment { index: view.applied, clock: view.now, wall: view.now };
        trial(&view.state, now, kind).err()
    }

    /// Returns the step if its command would be accepted.
    pub(super) fn checked(&self, kind: CommandKind, step: Step) -> Option<Step> {
        self.rejection(kind).is_none().then_some(step)
    }

    /// Returns the step, or else one that says what prevents it.
    pub(super) fn explained(&self, rejection: Option<Rejection>, step: Step) -> Step {
        let Some(rejection) = rejection else { return step };
        let error = RejectionError::new(rejection, &self.viewer);
        let reason: String =
            if error.is_redacted { "it is refused".into() } else { error.rejection.to_string() };
        prevented(&step, &reason)
    }

    pub(super) fn job(&self, service: &Service, action: JobAction) -> CommandKind {
        let (role, unusable) = (service.definition.role.clone(), self.unusable.clone());
        let request = JobRequest { service: service.name().to_owned(), role, action, unusable };
        CommandKind::Backup(BackupCommand::Start(Box::new(request)))
    }
}

pub(super) const fn is_leader(view: &View) -> bool {
    matches!(view.leadership, crate::leader::Leadership::Leading { .. })
}

/// Reads a service with what this master knows of its agents.
pub(super) fn with_context<T>(
    app: &App,
    view: &View,
    service: &Service,
    read: impl FnOnce(&Context<'_>, &Memory) -> T,
) -> T {
    // Only the leader has sessions. A stale read on a follower shows what the log says.
    let is_leader = is_leader(view);
    let memory = if is_leader {
        app.services.memories.lock().get(service.name()).cloned().unwrap_or_default()
    } else {
        Arc::new(Memory::of_follower(service))
    };
    let is_connected = |id: &AgentId| {
        let is_present = || view.state.agent(id).is_some_and(|it| it.presence.is_present());
        if is_leader { view.is_connected(id) } else { is_present() }
    };
    let is_outdated = |id: &AgentId| view.is_outdated(id);
    let features = |id: &AgentId| view.features(id);
    let has_registered = |id: &AgentId| view.has_registered(id);
    let (state, now) = (&*view.state, view.now);
    let context = Context {
        state,
        holdings: &Holdings::of(state, service.name()),
        service,
        is_connected: &is_connected,
        has_registered: &has_registered,
        lapse: &|task| view.lapse(task),
        is_outdated: &is_outdated,
        features: &features,
        now,
    };
    read(&context, &memory)
}
