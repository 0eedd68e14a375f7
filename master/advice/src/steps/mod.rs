//! The adviser, which chooses the steps against faults of instances, agents and copies. `doctor`,
//! the web UI, the reasons in `service inspect` and the warnings of `service replace` all come from
//! here.
//!
//! A step that gives up a copy also needs a source for the data and room for it. It names its agent
//! and backup, and the leader runs it only while it is advised.
//!
//! Some steps wait. An empty start is not advised while the host has reported a disk with another
//! agent's volumes, and beside an old copy it is a manual step. `recover` and `replace` wait for
//! the end of a restore of the masters. An old copy's removal waits until its instance has been
//! ready on the new volumes.
//!
//! - `instances.rs`: instances that cannot start, and their agents' disks
//! - `service.rs`: the steps against each reason of an instance
//! - `rescue.rs`: the ways to start an instance without its volumes
//! - `absences.rs`: agents that do not serve
//! - `copies.rs`: lost, superseded, duplicate and doubtful copies of volumes
//! - `trash.rs`: old copies that the trash keeps because the current one cannot be used
//! - `second_copies.rs`: two copies that may both have been written to
//! - `losses.rs`: the ways back for a volume that is lost
//! - `old_copies.rs`: the way back of an instance to the copy from before its move
//! - `declared.rs`: what a file has declared once, but two agents have
//! - `moves.rs`: the moves that join volumes, and the old copies that prevent them
//! - `jobs.rs`: late backups, and jobs that wait
//! - `guard.rs`: recognizes an advised command that is run late or twice

pub(crate) mod absences;
pub(crate) mod copies;
pub(crate) mod declared;
mod guard;
pub(crate) mod instances;
pub(crate) mod jobs;
pub(crate) mod losses;
mod moves;
mod old_copies;
mod rescue;
mod second_copies;
mod service;
pub(crate) mod trash;

use std::collections::BTreeMap;
use std::time::Duration;

use edge::auth::Viewer;
use master_leader::leader::types::view::View;
use master_leader::state::command::backup::{BackupCommand, JobAction, JobRequest, Unusable};
use master_leader::state::command::{Command, CommandKind, Rejection, SourceAddr};
use master_leader::state::services::{Lifecycle, Service};
use master_leader::state::{Moment, Response, State};
use master_services::reason::{AgentFault, Reason};
use master_services::status::reasons;
use resources::types::id::AgentId;
use schema::{Action, InstanceCause, ServiceStatus, Step};

pub use self::copies::{KeepRisk, keep_risk};
use self::service::ServiceScope;
use crate::facts::Facts;
use crate::faults::REMEDIES_MAX;
use crate::visibility::{is_redacted, is_visible};

/// The time after an election in which an agent that has not registered is not reported.
const RECONNECT_TIME: Duration = Duration::from_secs(30);

fn is_new_leader(view: &View) -> bool {
    let election = view.leader().filter(|it| it.term == view.term);
    election.is_none_or(|it| view.wall.since(it.elected_at) < RECONNECT_TIME)
}

/// An instance that is unhealthy or at risk.
pub(crate) struct Affected<'a> {
    pub(crate) service: &'a Service,
    pub(crate) index: u32,
    pub(crate) reason: Reason,
}

impl Affected<'_> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "clients tell only these causes apart")]
    pub(crate) const fn cause(&self) -> Option<InstanceCause> {
        match self.reason {
            Reason::Agent(_, AgentFault::Reconnecting) => Some(InstanceCause::AgentReconnecting),
            Reason::Restarting => Some(InstanceCause::Restarting),
            Reason::CannotRestart(_) => Some(InstanceCause::CannotRestart),
            Reason::SidecarFailing(_) => Some(InstanceCause::SidecarFailing),
            _ => None,
        }
    }

    pub(crate) fn name(&self) -> String {
        self.service.definition.instance_name(self.index)
    }
}

/// Advises one caller at one moment.
pub struct Adviser<'a> {
    pub(crate) view: &'a View,
    pub(crate) viewer: Viewer<'a>,
    /// Includes the instances that the caller may not view.
    pub(crate) affected: Vec<Affected<'a>>,
    facts: &'a Facts<'a>,
    unusable: BTreeMap<AgentId, Unusable>,
}

impl<'a> Adviser<'a> {
    /// Finds the affected instances of some services.
    pub fn new(facts: &'a Facts<'a>, services: impl IntoIterator<Item = &'a Service>) -> Self {
        let (view, viewer, mut affected) = (facts.view, facts.viewer, Vec::new());
        for service in services.into_iter().filter(|it| it.lifecycle == Lifecycle::Active) {
            for (index, mut reason) in facts.with_context(service, reasons) {
                // The scheduler waits for `--agent-reregister-timeout`. An operator need not.
                if let Reason::Agent(_, fault @ AgentFault::Reconnecting) = &mut reason
                    && !is_new_leader(view)
                {
                    *fault = AgentFault::Disconnected;
                }
                affected.push(Affected { service, index, reason });
            }
        }
        Self { view, viewer, affected, facts, unusable: view.unusable_agents() }
    }

    /// Asks about the instances of one service.
    fn on<T>(&self, service: &Service, ask: impl FnOnce(ServiceScope<'_>) -> T) -> T {
        self.facts.with_context(service, |context, _| ask(ServiceScope { adviser: self, context }))
    }

    /// Returns the reasons for which the replacement of an instance would not work.
    #[must_use]
    pub fn replacement_risks(&self, service: &Service, index: u32) -> Vec<String> {
        self.on(service, |it| it.replacement_risks(index))
    }

    /// Appends their steps to the reasons in the report of its only service.
    pub fn annotate(&self, service: &Service, report: &mut ServiceStatus) {
        let reasons = Vec::from_iter(self.affected.iter().map(|it| (it.index, it.reason.clone())));
        self.on(service, |it| it.annotate(report, &reasons));
    }

    pub(crate) fn visible(&self) -> impl Iterator<Item = &Affected<'a>> {
        self.affected.iter().filter(|it| is_visible(&self.viewer, it.service))
    }

    /// Applies a command to a copy of the state, and returns that copy.
    fn trial(&self, kind: CommandKind) -> Result<State, Rejection> {
        let view = self.view;
        let now = Moment { index: view.applied, clock: view.now, wall: view.now };
        let (source, if_versions) = (SourceAddr("adviser".into()), BTreeMap::new());
        let command =
            Command { principal: None, source, key: None, if_versions, kind, details: None };
        let mut state = State::clone(&view.state);
        if let Response::Rejected(rejection) = state.apply(now, &command).0 {
            return Err(rejection);
        }
        Ok(state)
    }

    /// Returns the rejection that a command would get now.
    fn rejection(&self, kind: CommandKind) -> Option<Rejection> {
        self.trial(kind).err()
    }

    /// Returns the step if its command would be accepted.
    pub(crate) fn checked(&self, kind: CommandKind, step: Step) -> Option<Step> {
        self.rejection(kind).is_none().then_some(step)
    }

    /// Returns the step, or else one that says what prevents it.
    pub(crate) fn explained(&self, rejection: Option<Rejection>, step: Step) -> Step {
        let Some(rejection) = rejection else { return step };
        if is_redacted(&rejection, &self.viewer, &|_| self.viewer.can_view_all_tasks()) {
            return prevented(&step, "it is refused");
        }
        prevented(&step, &rejection.to_string())
    }

    /// Returns a job for a trial. It needs no reports of disks, which never cause a refusal.
    pub(crate) fn job(&self, service: &Service, action: JobAction) -> CommandKind {
        let (role, unusable) = (service.definition.role.clone(), self.unusable.clone());
        let request = JobRequest {
            service: service.name().to_owned(),
            role,
            action,
            unusable,
            disks: BTreeMap::new(),
        };
        CommandKind::Backup(BackupCommand::Start(Box::new(request)))
    }
}

/// Returns a step without a command, which says what prevents another.
fn prevented(step: &Step, reason: &str) -> Step {
    Action::Manual.step(format!("you cannot yet {}: {reason}", step.text))
}
