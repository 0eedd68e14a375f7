//! The messages that the agent exchanges with a supervisor. The two may be different builds,
//! so fields may only be added, each with a default.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use agent_protocol::message::{MemberCommand, StopNotice};
use resources::task::membership::Membership;
use resources::task::restarts::Restarts;
use resources::task::sidecars::SidecarFault;
use resources::task::{StatusReason, TaskState};

use super::extras::ProcessExtras;
use super::fetch::FilePlan;
use super::image::ImagePlan;
use super::isolation::host::Isolation;
use super::isolation::limits::{Allocation, Limitation};
use super::isolation::mounts::{MountPlan, VolumePlan};
use super::isolation::rlimits::Rlimit;
use super::program::Program;
use crate::config::logs::LogConfig;
use crate::core::tasks::row::{Crash, CrashOutcome};
use crate::secrets::SecretValues;

/// Directory in the sandbox of a DEFAULT executor that holds those of its tasks.
pub(crate) const TASKS: &str = "tasks";
/// The version in the supervisor's claim file. Version 1 knows only the users in `/etc/passwd`,
/// runs the tasks of others as root, and fetches as root. Version 2 has no isolation, and fetches
/// only local files. Version 3 never sends [`ALIVE`].
pub(crate) const SUPERVISOR_VERSION: u32 = 4;
/// The byte with which a supervisor tells the agent that its log has new events.
pub(crate) const NEW_EVENTS: u8 = 0;
/// The byte that the supervisor of an instance sends periodically, to show that its checks run.
pub(crate) const ALIVE: u8 = 1;

/// A message from the agent to the supervisor.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum JobOrder {
    /// The first message.
    Begin(Box<Job>),
    /// Start another task group.
    Add(Vec<TaskPlan>),
    /// Kill a task.
    Kill {
        /// The task to kill.
        task_id: String,
        /// Time between SIGTERM and SIGKILL; `None` uses the task's plan.
        grace: Option<Duration>,
        /// The input of its stop command.
        #[serde(default)]
        stop: Option<StopNotice>,
    },
    /// Kill all tasks, each with its grace period, then exit.
    ShutDown,
    /// Like `ShutDown`, without reporting task statuses. A custom executor has had its grace
    /// period, and is killed at once.
    Destroy,
    /// The first message from a supervisor to a keeper. The agent never sends it.
    Keep,
    /// The first message to a helper that starts a command in isolation.
    Enter,
    /// The first message to a helper of `exec/helper.rs`.
    Help,
    /// End or restart the instance that waits after the crash with this number. Only a supervisor
    /// that has reported a crash gets this.
    ResolveCrash(u32, CrashOutcome),
    /// Run a command in an instance. Only one whose definition has `members` gets this, and no
    /// earlier release has started such an instance.
    RunMemberCommand(Box<MemberCommand>),
}

/// The description of the executor that a supervisor runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Job {
    /// The run directory.
    pub(crate) run: PathBuf,
    /// The `latest` link, which must point to the sandbox.
    pub(crate) latest: PathBuf,
    /// The executor's sandbox.
    pub(crate) sandbox: PathBuf,
    /// The host's boot id.
    pub(crate) boot_id: String,
    /// The custom executor; `None` if the supervisor runs the tasks itself.
    pub(crate) executor: Option<ProcessPlan>,
    /// The initial tasks.
    pub(crate) tasks: Vec<TaskPlan>,
    /// Set for a DEFAULT executor.
    #[serde(default)]
    pub(crate) group: Option<GroupPlan>,
    /// The isolation of all processes of this executor, including later ones.
    #[serde(default)]
    pub(crate) isolation: Isolation,
    /// The executor's own resources.
    #[serde(default)]
    pub(crate) allocation: Allocation,
    /// The rotation of `stdout` and `stderr`.
    #[serde(default)]
    pub(crate) logs: LogConfig,
    /// The grace period of the custom executor.
    #[serde(default)]
    pub(crate) executor_grace: Duration,
    /// The values of the secrets that the plans name.
    #[serde(default)]
    pub(crate) secrets: SecretValues,
    /// Set for an instance that may restart in place: its plan once it has been ready.
    #[serde(default)]
    pub(crate) restart: Option<TaskPlan>,
}

/// The settings of a DEFAULT executor, apart from its tasks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct GroupPlan {
    /// The framework's user, who has the volumes until a task takes them.
    pub(crate) user: Option<String>,
    /// Volumes in the executor's own sandbox.
    pub(crate) volumes: Vec<VolumePlan>,
    /// Upper bound of the tasks' grace periods when the executor is shut down.
    pub(crate) shutdown_grace: Option<Duration>,
}

/// A process to be run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ProcessPlan {
    /// The command.
    pub(crate) program: Program,
    /// The complete environment; nothing is inherited.
    pub(crate) environment: BTreeMap<String, String>,
    /// The working directory, which also holds `stdout` and `stderr`.
    pub(crate) directory: PathBuf,
    /// The user to run as; none if the name is empty, which fails the launch.
    pub(crate) user: Option<String>,
    /// The users of other teams, whose uids it must not get.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) foreign_users: Vec<String>,
    /// For a team, the directories of a master, to which it must have no rights.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) master_dirs: Vec<PathBuf>,
    /// The volumes that appear in the directory under a single name.
    pub(crate) volumes: Vec<VolumePlan>,
    /// The files to fetch into the directory.
    pub(crate) files: Vec<FilePlan>,
    /// All other volumes.
    #[serde(default)]
    pub(crate) mounts: Vec<MountPlan>,
    /// The POSIX resource limits.
    #[serde(default)]
    pub(crate) rlimits: Vec<Rlimit>,
    /// Set if the process has an image.
    #[serde(default)]
    pub(crate) container: Option<ContainerPlan>,
    #[serde(default)]
    pub(crate) extras: ProcessExtras,
}

impl ProcessPlan {
    /// Returns the path outside the sandbox at which a whole volume is also mounted.
    pub(crate) fn absolute_path_of(&self, volume: &VolumePlan) -> Option<&Path> {
        let mount = self.mounts.iter().find(|it| it.target.is_absolute() && it.shows(volume));
        mount.map(|mount| &*mount.target)
    }
}

/// The settings of a process that has an image.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ContainerPlan {
    /// The image.
    pub(crate) image: ImagePlan,
    /// The agent's variables for all tasks, which those of the image override.
    pub(crate) environment: BTreeMap<String, String>,
    /// Whether the image's user replaces root, because the command names no user.
    pub(crate) takes_image_user: bool,
    /// The size of `/dev/shm`.
    pub(crate) shm_megabytes: u32,
}

/// A task that the supervisor runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TaskPlan {
    /// The task id.
    pub(crate) task_id: String,
    /// The task's process.
    pub(crate) process: ProcessPlan,
    /// Time between SIGTERM and SIGKILL.
    pub(crate) kill_grace: Duration,
    /// The task's `max_completion_time`.
    pub(crate) time_max: Option<Duration>,
    /// Whether the framework has the `TASK_KILLING_STATE` capability.
    #[serde(rename = "says_killing")]
    pub(crate) reports_killing: bool,
    /// Whether the task is an instance of a service.
    #[serde(default)]
    pub(crate) is_service: bool,
    /// The task's check and health check.
    #[serde(default)]
    pub(crate) checks: Vec<CheckPlan>,
    #[serde(default)]
    pub(crate) extras: TaskExtras,
    /// The task's resources.
    #[serde(default)]
    pub(crate) allocation: Allocation,
}

/// The additional processes of a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TaskExtras {
    pub(crate) init: Vec<Companion>,
    pub(crate) sidecars: Vec<Companion>,
    pub(crate) stop_command: Option<Program>,
}

impl TaskExtras {
    /// Returns the init steps, and then the sidecars.
    pub(crate) fn companions(&self) -> impl Iterator<Item = &Companion> {
        self.init.iter().chain(&self.sidecars)
    }
}

/// An init step or a sidecar.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Companion {
    pub(crate) name: String,
    pub(crate) process: ProcessPlan,
}

/// A periodic check or health check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CheckPlan {
    /// The probe to run.
    pub(crate) probe: Probe,
    /// The delay before the first probe.
    pub(crate) delay: Duration,
    /// The time between probes.
    pub(crate) interval: Duration,
    /// The time after which a probe counts as failed.
    pub(crate) timeout: Duration,
    /// The health policy; `None` for a check whose result is only reported.
    pub(crate) health: Option<HealthPlan>,
    #[serde(default)]
    pub(crate) purpose: Purpose,
    /// Without a health policy, the consecutive failures that do not yet undo a success.
    #[serde(default)]
    pub(crate) tolerated_failures: u32,
}

/// The part of a status that the result of a probe goes to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// The health or the check, as in Mesos.
    #[default]
    Condition,
    /// Whether the instance is the primary.
    Primary,
    /// The result of the `members` command with this number, which runs once.
    Member(u64),
}

/// The failure policy of a health check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct HealthPlan {
    /// The number of consecutive failures that kills the task; 0 never does.
    pub(crate) failures_max: u32,
    /// Time from the start during which failures do not count.
    pub(crate) grace: Duration,
}

/// The method of a check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Probe {
    /// A command that must exit with 0.
    Command(Program, BTreeMap<String, String>),
    /// A port that must accept connections.
    Tcp(u16),
    /// An HTTP GET on this host.
    Http {
        /// The port.
        port: u16,
        /// The request path.
        path: String,
        /// The healthy status codes; 200 to 399 if empty.
        statuses: Vec<u32>,
        /// Whether to use HTTPS.
        #[serde(default)]
        is_tls: bool,
    },
}

/// The result of a probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProbeResult {
    /// Exit status of a command.
    Command(Option<i32>),
    /// Whether the port accepted a connection.
    Tcp(bool),
    /// The HTTP status code, if there was a response.
    Http(Option<u32>),
}

/// The content of a supervisor event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum EventKind {
    /// The supervisor took over these tasks.
    Accepted(Vec<String>),
    /// A task's status changed.
    Status {
        /// The task.
        task_id: String,
        /// The new state.
        state: TaskState,
        /// The reason code.
        reason: Option<StatusReason>,
        /// The human-readable reason.
        message: Option<String>,
        /// The task's pid, while it runs.
        pid: Option<u32>,
        /// Whether its health check passes.
        healthy: Option<bool>,
        /// The result of its check.
        finding: Option<ProbeResult>,
        /// Whether the check has no result yet, so that `finding` gives only its type.
        #[serde(default)]
        is_unchecked: bool,
        /// For a task of a group, its container id within the executor's.
        #[serde(default)]
        nested: Option<String>,
        /// The breach that ended it.
        #[serde(default)]
        limitation: Option<Limitation>,
        /// Set if the task now waits for [`JobOrder::ResolveCrash`].
        #[serde(default)]
        crash: Option<Crash>,
        /// The crash before the task's last restart in place.
        #[serde(default)]
        restarted: Option<Box<Restarts>>,
        #[serde(default)]
        sidecar_fault: Option<SidecarFault>,
        #[serde(default)]
        membership: Box<Membership>,
    },
    /// Nothing could be started, for this reason. Always the last event.
    Failed(String),
    /// The executor exited with this `wait(2)` status. Always the last event.
    Ended(i32),
    /// The custom executor was killed for this breach. `Ended` follows.
    Exceeded(Limitation),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::frame::{encode_frame, read_frame};
    use crate::exec::program::HelperRole;

    #[test]
    fn a_helper_reads_its_role_as_an_order() {
        let roles = [HelperRole::Keep, HelperRole::Enter, HelperRole::Help];
        let read = roles.map(|it| read_frame(&mut &encode_frame(&it).unwrap()[..]).unwrap());
        assert_eq!(read, [JobOrder::Keep, JobOrder::Enter, JobOrder::Help].map(Some));
    }
}
