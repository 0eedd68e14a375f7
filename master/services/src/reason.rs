//! Why an instance waits or is not healthy, as data. Only this file turns a reason into a sentence.
//! The steps against it come from `advice/`.

use std::fmt;
use std::time::Duration;

use agent_protocol::transfer::JobId;
use master_leader::leader::types::confirmation::Lapse;
use master_leader::state::command::service::{Blocked, Disruption, MemberStep};
use master_leader::state::reservations::volumes::CopyState;
use master_leader::state::restore::StartHold;
use master_leader::state::services::InstanceId;
use resources::types::id::{AgentId, CheckpointId, VolumeId};

use super::instance::{Context, Facts};
pub use super::members::StepProgress;

/// Why an instance waits or is not healthy. Numbers are the indexes of its peers.
#[derive(Debug, Clone)]
pub enum Reason {
    /// Its agent cannot start it, or has yet to confirm that it runs.
    Agent(AgentId, AgentFault),
    /// Its agent is disconnected, and has not reported the end of its task.
    MayStillRun(AgentId),
    /// Its agent is connected, but does not confirm its last status.
    Unconfirmed(AgentId, Lapse),
    /// The host of its agent has registered as the second one, with an empty work directory.
    Displaced(AgentId, AgentId),
    /// Its agent was marked gone.
    AgentGone(AgentId),
    /// Its agent's release cannot run it.
    Outdated(AgentId, Lack),
    /// A volume at its home is not the current copy.
    Copy(AgentId, VolumeId, CopyState),
    /// Two agents have volumes of it.
    SeveralHomes(AgentId, AgentId),
    /// Its data may be somewhere else.
    Held(StartHold),
    /// A job replaces its volumes.
    Job(RunningJob),
    /// A process may still use its resources on this agent.
    InUse(AgentId),
    /// Another instance has taken the failure domain of its volumes.
    Spread(AgentId),
    /// An operator has stopped it.
    Stopped,
    /// A service in `after` is not ready.
    After(String, Dependency),
    /// It starts when a peer is ready.
    StartsAfter(u32),
    /// It starts when a peer has stopped.
    StartsAfterStop(u32),
    /// It stops when a peer has.
    StopsAfter(u32),
    /// A peer has no address yet.
    Peer(u32),
    /// A `members` command for it has yet to succeed.
    Member(MemberStep, StepProgress),
    /// It is updated, and must stay healthy for this much longer.
    MinReady(Duration),
    /// An export has frozen it.
    Frozen,
    /// The disruption budget does not allow its stop.
    Budget(Disruption, Blocked),
    /// The leader cannot decrypt the secrets of its next start.
    Secrets(Disruption, String),
    /// It is not stopped, because its agent would not start it again.
    WouldStayDown(Disruption, AgentId, AgentFault),
    /// It runs on a deactivated agent, and would stay down after a crash.
    CannotRestart(AgentId),
    /// Its update does not fit its agent, of which the text is a predicate.
    NoRoom(AgentId, String),
    /// A volume could not be resized, with the cause if that is known.
    OldSize(String, Option<String>),
    /// It needs an offer.
    Offer,
    /// The master or the agent refused its last reservation or launch.
    Refused(String),
    /// Its next start is delayed after failures.
    Backoff,
    /// The end of its task or its turn in an update is about to be logged.
    Transition,
    /// It stops or starts in a requested restart or update, and has not failed.
    Restarting,
    /// Its health check does not pass, with the last result.
    Unhealthy(Option<String>),
    /// Its readiness check does not pass, with the last result.
    Unready(Option<String>),
    /// A sidecar keeps failing, with its agent's warning.
    SidecarFailing(String),
    /// Its agent reports an init step or a warning.
    Reported(String),
}

/// Why nothing can start on an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentFault {
    /// It has yet to find a new leader, and is not overdue.
    Reconnecting,
    /// It has no session.
    Disconnected,
    /// Its disk disagrees with the log.
    Unreconciled,
    /// It is draining or drained.
    Drained,
    /// An operator has deactivated it.
    Deactivated,
}

/// A feature that an agent's release lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lack {
    /// Images and mounts.
    Containers,
    /// The parts of a task for which Mesos has no field.
    TaskExtras,
    /// The keys for the members of a database.
    Members,
}

/// Why a service in `after` is not ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dependency {
    /// It does not exist.
    Missing,
    /// It has no instances.
    Empty,
    /// An operator has stopped it.
    Stopped,
    /// Some instances are not ready.
    Unready {
        /// The first of them.
        index: u32,
        /// Whether the service's budget can spare them.
        is_tolerable: bool,
    },
    /// It has no check, and has only just started.
    Settling,
}

impl Dependency {
    pub(super) const fn is_tolerable(self) -> bool {
        matches!(self, Self::Unready { is_tolerable: true, .. })
    }
}

/// A job that replaces an instance's volumes.
#[derive(Debug, Clone)]
pub struct RunningJob {
    /// The job's id.
    pub id: JobId,
    pub(super) kind: JobKind,
    /// The work directory of the new volumes.
    pub(super) target: CheckpointId,
    pub(super) stops_instance: bool,
}

#[derive(Debug, Clone)]
pub(super) enum JobKind {
    Move(AgentId),
    /// A backup job, with the name of its kind.
    Restore(&'static str),
}

impl fmt::Display for AgentFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reconnecting => schema::InstanceStatus::RECONNECTING,
            Self::Disconnected => "is disconnected",
            Self::Unreconciled => "disagrees with the log (see `holdfast agent reconcile`)",
            Self::Drained => "is drained",
            Self::Deactivated => "is deactivated",
        })
    }
}

impl fmt::Display for Lack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Containers => "must be upgraded to run an image or mount a volume",
            Self::TaskExtras => {
                "must be upgraded for secrets, `files`, `init`, `sidecars`, `ready`, `stop`, \
                 `args`, `limits` and `capabilities`"
            }
            Self::Members => {
                "must be upgraded for `primary`, `members`, `scratch` and `ready.failures`"
            }
        })
    }
}

impl Reason {
    /// Returns the sentence, unless the instance's phase says as much.
    #[expect(clippy::too_many_lines, reason = "an arm for each reason")]
    pub(super) fn describe(&self, context: &Context<'_>, it: &Facts<'_>) -> Option<String> {
        let name = it.record.id;
        let peer = |index: &u32| InstanceId { index: *index, ..name };
        let detail =
            |it: &Option<String>| it.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
        let in_maintenance = |id: &AgentId| {
            context.state.agent(id).is_some_and(|it| context.state.machine_down(&it.info).is_some())
        };
        Some(match self {
            Self::Agent(id, _) | Self::MayStillRun(id) | Self::InUse(id) if in_maintenance(id) => {
                format!("its agent {id} is in maintenance")
            }
            Self::Agent(id, fault) => format!("its agent {id} {fault}"),
            Self::MayStillRun(id) => {
                format!("its agent {id} is disconnected, and it may still run there")
            }
            Self::Unconfirmed(id, Lapse::HungDisk(path)) => {
                format!("the disk of {path} on its agent {id} does not complete writes")
            }
            Self::Unconfirmed(id, Lapse::FailedDisk(path)) => {
                format!("the disk of {path} on its agent {id} has failed")
            }
            Self::Unconfirmed(id, Lapse::Stalled) => {
                format!(
                    "its health is unknown, because its supervisor or its agent {id} is blocked"
                )
            }
            Self::Unconfirmed(id, Lapse::Silent | Lapse::Awaited) => {
                format!("its health is unknown, because its agent {id} sends no heartbeats")
            }
            Self::Displaced(own, new) => format!(
                "its agent {own} is disconnected, and that host started with an empty work \
                 directory as agent {new}; check that its data disk is mounted"
            ),
            Self::AgentGone(id) => format!("its agent {id} is gone, with its volumes"),
            Self::Outdated(id, lack) => format!("its agent {id} {lack}"),
            Self::Copy(id, volume, CopyState::Lost | CopyState::Filling) => format!(
                "the directory of its volume {volume} on {id} is missing or was replaced or \
                 damaged, or a job left it incomplete"
            ),
            Self::Copy(id, volume, _) => {
                format!("its volume {volume} on {id} may be outdated; see `holdfast doctor`")
            }
            Self::SeveralHomes(one, other) => format!(
                "it has volumes on both {one} and {other}; destroy or move those of one agent"
            ),
            Self::Held(hold) => hold.to_string(),
            Self::Job(RunningJob { id, kind, .. }) => match kind {
                JobKind::Move(target) => format!("move {id} takes it to {target}"),
                JobKind::Restore(kind) => format!("{kind} job {id} replaces its volumes"),
            },
            Self::InUse(id) => format!("a task may still use its resources on {id}"),
            Self::Spread(id) => {
                format!("its volumes are on agent {id}, where `spread` allows no further instance")
            }
            Self::Stopped => context
                .service
                .clone_warning()
                .unwrap_or_else(|| "an operator has stopped it".to_owned()),
            Self::After(service, cause) => {
                let clause = match cause {
                    Dependency::Missing => "which does not exist",
                    Dependency::Empty => "which has no instances",
                    Dependency::Stopped => "which is stopped",
                    Dependency::Unready { index, .. } => {
                        &format!("whose instance {service}-{index} is not ready")
                    }
                    Dependency::Settling => "which has only just started",
                };
                format!("it starts after the service {service}, {clause}")
            }
            Self::Member(step, progress) => member(name, *step, progress),
            Self::MinReady(left) => {
                format!("it must stay healthy for another {} s (min_ready)", left.as_secs() + 1)
            }
            Self::StartsAfter(other) => format!("it starts when {} is ready", peer(other)),
            Self::StartsAfterStop(other) => format!("it starts when {} has stopped", peer(other)),
            Self::StopsAfter(other) => format!("it stops after {}", peer(other)),
            Self::Peer(other) => format!("its peer {} has no address yet", peer(other)),
            Self::Frozen => "it is frozen for an export".to_owned(),
            Self::Budget(cause, blocked) => format!("its {cause} waits for {blocked}"),
            Self::Secrets(cause, error) => format!("its {cause} waits for its secrets: {error}"),
            Self::WouldStayDown(cause, id, fault) => {
                format!("its {cause} waits: agent {id} {fault}, so it would not start again")
            }
            Self::CannotRestart(id) => {
                format!("its agent {id} is deactivated, so it would stay down after a crash")
            }
            Self::NoRoom(id, lack) => format!("its update waits: agent {id} {lack}"),
            Self::OldSize(volume, cause) => format!(
                "its volume {volume} could not be resized and keeps its old size{}; restart the \
                 instance to try again, or apply the old size",
                cause.as_ref().map(|it| format!(" ({it})")).unwrap_or_default()
            ),
            // The first instances get the allocator's explanation instead.
            Self::Offer => "it waits for an offer, like the instances before it".to_owned(),
            Self::Refused(text) | Self::Reported(text) | Self::SidecarFailing(text) => text.clone(),
            Self::Backoff => backoff(context, it),
            Self::Unhealthy(result) => format!("its health check does not pass{}", detail(result)),
            Self::Unready(result) => format!("its readiness check does not pass{}", detail(result)),
            Self::Transition | Self::Restarting => return None,
        })
    }
}

fn member(id: InstanceId<'_>, step: MemberStep, progress: &StepProgress) -> String {
    let detail = match progress {
        StepProgress::Underway => return format!("it waits for {step}"),
        StepProgress::Behind(index) => {
            let other = InstanceId { index: *index, ..id };
            return format!("its {step} waits until {other} has joined and is ready");
        }
        StepProgress::NoMajority(index) => {
            let other = InstanceId { index: *index, ..id };
            format!("the rest would have no majority while {other} is not healthy")
        }
        StepProgress::NoMember => "no healthy member that has joined can run it".to_owned(),
        StepProgress::Failing(count, error) => {
            let error = if error.is_empty() { "the member that ran it has ended" } else { error };
            format!("attempt {count} failed: {error}")
        }
    };
    format!("it waits for {step}; {detail}")
}

fn backoff(context: &Context<'_>, Facts { history, .. }: &Facts<'_>) -> String {
    let seconds = history.not_before.since(context.now).as_secs() + 1;
    let message = history.last_exit.as_ref().and_then(|task| task.status()?.message);
    match (&history.dropped, message.filter(|_| history.failures > 0)) {
        (Some(error), _) => format!("its last start was refused: {error}; retry in {seconds} s"),
        (None, Some(message)) => {
            format!("{message} ({} times in a row); restart in {seconds} s", history.failures)
        }
        (None, None) => format!("its last start did not succeed; retry in {seconds} s"),
    }
}
