//! Tasks, executors and task statuses. Only the fields that the master or agent acts on are
//! decoded; the rest stays encoded in `wire`.
//!
//! - `framework`, `framework_rules`: `FrameworkInfo` and its validation
//! - `rules`: validation of task and executor resources
//! - `status_view`: a borrowed `TaskStatus`
//! - `restart_policy`: the backoff and the growing grace period of a failed instance
//! - `labels`: the labels of a status
//! - `restarts`, `sidecars`: an instance's restarts in place and failed sidecars, in those labels
//! - `membership`: its part in a replicated database, in those labels
//! - `volume_paths`: the variables with the paths of its volumes
//! - `header`: encodes the name and ids of a `TaskInfo`
//! - `kill_policy`: reads the grace period and the executor type from encoded messages
//! - `protobuf`: reads and appends single protobuf fields

pub mod framework;
pub mod framework_rules;
pub mod header;
pub mod kill_policy;
pub mod labels;
pub mod membership;
mod protobuf;
pub mod restart_policy;
pub mod restarts;
pub mod rules;
pub mod sidecars;
pub mod status_view;
pub mod volume_paths;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::resource::Resource;
use crate::set::Resources;
use crate::types::id::{AgentId, ExecutorId, FrameworkId, TaskId, UpdateId};
use crate::types::raw_message::RawMessage;
use crate::types::role::Role;
use crate::types::time::Timestamp;

macro_rules! names {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$variant_doc:meta])* $variant:ident = $text:literal $number:literal,)*
    }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)*
        }

        impl $name {
            /// All variants.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// Returns the protobuf name.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }
            /// Returns the protobuf number.
            #[must_use]
            pub const fn number(self) -> i32 {
                match self { $(Self::$variant => $number,)* }
            }
            /// Returns the variant with this protobuf number.
            #[must_use]
            pub fn of_number(number: i32) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| known.number() == number)
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

names! {
    /// The state of a task.
    TaskState {
        /// Accepted by the master but not yet started.
        Staging = "TASK_STAGING" 6,
        /// The executor is starting the task.
        Starting = "TASK_STARTING" 0,
        /// The task is running.
        Running = "TASK_RUNNING" 1,
        /// The task is being killed.
        Killing = "TASK_KILLING" 8,
        /// The task finished successfully.
        Finished = "TASK_FINISHED" 2,
        /// The task failed.
        Failed = "TASK_FAILED" 3,
        /// The task was killed.
        Killed = "TASK_KILLED" 4,
        /// The task was invalid or unauthorized and never ran.
        Error = "TASK_ERROR" 7,
        /// For frameworks that are not partition-aware: any of the five below.
        Lost = "TASK_LOST" 5,
        /// The task could not be launched and never ran.
        Dropped = "TASK_DROPPED" 9,
        /// The agent is unreachable; the task may still be running.
        Unreachable = "TASK_UNREACHABLE" 10,
        /// The task is no longer running: its agent does not know it.
        Gone = "TASK_GONE" 11,
        /// An operator marked the agent as gone.
        GoneByOperator = "TASK_GONE_BY_OPERATOR" 12,
        /// The master does not know the task.
        Unknown = "TASK_UNKNOWN" 13,
    }
}

impl TaskState {
    /// Returns whether the state is final.
    #[must_use]
    pub const fn is_terminal(self) -> bool {
        match self {
            Self::Finished
            | Self::Failed
            | Self::Killed
            | Self::Error
            | Self::Lost
            | Self::Dropped
            | Self::Gone
            | Self::GoneByOperator => true,
            Self::Staging
            | Self::Starting
            | Self::Running
            | Self::Killing
            | Self::Unreachable
            | Self::Unknown => false,
        }
    }
}

names! {
    /// The origin of a status update.
    StatusSource {
        /// The leader.
        Master = "SOURCE_MASTER" 0,
        /// The agent.
        Agent = "SOURCE_AGENT" 1,
        /// The executor.
        Executor = "SOURCE_EXECUTOR" 2,
    }
}

names! {
    /// The reason for a status update.
    StatusReason {
        /// The command executor exited without a terminal status.
        CommandExecutorFailed = "REASON_COMMAND_EXECUTOR_FAILED" 0,
        /// The container could not be started.
        ContainerLaunchFailed = "REASON_CONTAINER_LAUNCH_FAILED" 21,
        /// The container exceeded a resource limit.
        ContainerLimitation = "REASON_CONTAINER_LIMITATION" 19,
        /// The container exceeded its disk limit.
        ContainerLimitationDisk = "REASON_CONTAINER_LIMITATION_DISK" 20,
        /// The container exceeded its memory limit.
        ContainerLimitationMemory = "REASON_CONTAINER_LIMITATION_MEMORY" 8,
        /// The container was preempted.
        ContainerPreempted = "REASON_CONTAINER_PREEMPTED" 17,
        /// The container's limits could not be updated.
        ContainerUpdateFailed = "REASON_CONTAINER_UPDATE_FAILED" 22,
        /// The task reached its maximum completion time.
        MaxCompletionTimeReached = "REASON_MAX_COMPLETION_TIME_REACHED" 33,
        /// The executor did not register in time.
        ExecutorRegistrationTimeout = "REASON_EXECUTOR_REGISTRATION_TIMEOUT" 23,
        /// The executor did not reregister after an agent restart.
        ExecutorReregistrationTimeout = "REASON_EXECUTOR_REREGISTRATION_TIMEOUT" 24,
        /// The executor terminated.
        ExecutorTerminated = "REASON_EXECUTOR_TERMINATED" 1,
        /// The executor unregistered.
        ExecutorUnregistered = "REASON_EXECUTOR_UNREGISTERED" 2,
        /// Its framework was removed.
        FrameworkRemoved = "REASON_FRAMEWORK_REMOVED" 3,
        /// The sandbox could not be kept from garbage collection.
        GcError = "REASON_GC_ERROR" 4,
        /// The framework id is invalid.
        InvalidFrameworkId = "REASON_INVALID_FRAMEWORKID" 5,
        /// The offers are no longer valid.
        InvalidOffers = "REASON_INVALID_OFFERS" 6,
        /// The container's I/O switchboard exited.
        IoSwitchboardExited = "REASON_IO_SWITCHBOARD_EXITED" 27,
        /// The scheduler is disconnected from the master.
        MasterDisconnected = "REASON_MASTER_DISCONNECTED" 7,
        /// A response to a reconciliation request.
        Reconciliation = "REASON_RECONCILIATION" 9,
        /// The task needs resources that the agent does not have.
        ResourcesUnknown = "REASON_RESOURCES_UNKNOWN" 18,
        /// Its agent lost its connection.
        AgentDisconnected = "REASON_AGENT_DISCONNECTED" 10,
        /// The agent is draining.
        AgentDraining = "REASON_AGENT_DRAINING" 34,
        /// The agent was removed or became unreachable.
        AgentRemoved = "REASON_AGENT_REMOVED" 11,
        /// An operator marked the agent as gone.
        AgentRemovedByOperator = "REASON_AGENT_REMOVED_BY_OPERATOR" 31,
        /// The agent reregistered.
        AgentReregistered = "REASON_AGENT_REREGISTERED" 32,
        /// Its agent was restarted.
        AgentRestarted = "REASON_AGENT_RESTARTED" 12,
        /// Its agent is unknown.
        AgentUnknown = "REASON_AGENT_UNKNOWN" 13,
        /// It was killed before it ran.
        TaskKilledDuringLaunch = "REASON_TASK_KILLED_DURING_LAUNCH" 30,
        /// The result of its check.
        TaskCheckStatusUpdated = "REASON_TASK_CHECK_STATUS_UPDATED" 28,
        /// The result of its health check.
        TaskHealthCheckStatusUpdated = "REASON_TASK_HEALTH_CHECK_STATUS_UPDATED" 29,
        /// The task group is invalid.
        TaskGroupInvalid = "REASON_TASK_GROUP_INVALID" 25,
        /// The task group is not authorized.
        TaskGroupUnauthorized = "REASON_TASK_GROUP_UNAUTHORIZED" 26,
        /// The task is invalid.
        TaskInvalid = "REASON_TASK_INVALID" 14,
        /// The task is not authorized.
        TaskUnauthorized = "REASON_TASK_UNAUTHORIZED" 15,
        /// The task is unknown.
        TaskUnknown = "REASON_TASK_UNKNOWN" 16,
    }
}

/// The status of a task at one point in time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStatus {
    /// The task's id.
    pub task_id: TaskId,
    /// The task's state.
    pub state: TaskState,
    /// Its agent, where known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_id: Option<AgentId>,
    /// Its executor, where known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub executor_id: Option<ExecutorId>,
    /// The origin of the status.
    pub source: StatusSource,
    /// The machine-readable reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<StatusReason>,
    /// The human-readable reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The update's id. An update with an id is retried until it is acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uuid: Option<UpdateId>,
    /// Wall time, for display.
    pub at: Timestamp,
    /// The wall time at which the agent became unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable_at: Option<Timestamp>,
    /// Whether its health check passes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy: Option<bool>,
    /// Executor-defined data, at most 64 KiB.
    #[serde(default, skip_serializing_if = "RawMessage::is_empty")]
    pub data: RawMessage,
    /// The remaining fields, as an encoded `mesos.v1.TaskStatus`. The fields above override it.
    #[serde(default, skip_serializing_if = "RawMessage::is_empty")]
    pub wire: RawMessage,
}

impl fmt::Display for TaskStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.task_id, self.state)?;
        if let Some(reason) = self.reason {
            write!(f, " {reason}")?;
        }
        if let Some(message) = &self.message {
            write!(f, " ({message})")?;
        }
        if let Some(uuid) = self.uuid { write!(f, " #{uuid}") } else { Ok(()) }
    }
}

/// A status update from an agent to a framework.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusUpdate {
    /// The task's framework.
    pub framework_id: FrameworkId,
    /// The status to deliver.
    pub status: TaskStatus,
    /// The task's current state. It can be ahead of `status`, as updates wait for acknowledgements.
    pub latest: TaskState,
}

/// A task to be launched.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskInfo {
    /// The id chosen by the framework.
    pub task_id: TaskId,
    /// Shown to users.
    pub name: String,
    /// The task's resources, unallocated. The volume mounts given here apply to the task.
    pub resources: Vec<Resource>,
    /// The original `mesos.v1.TaskInfo`. Its resources are ignored.
    pub wire: RawMessage,
}

/// A process that runs tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutorInfo {
    /// The id chosen by the framework.
    pub executor_id: ExecutorId,
    /// The executor's own resources, unallocated and never shared.
    pub resources: Vec<Resource>,
    /// The original `mesos.v1.ExecutorInfo`. Its resources are ignored.
    pub wire: RawMessage,
}

/// Tasks that are launched by one order: a task, or a whole group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    /// The owning framework.
    pub framework_id: FrameworkId,
    /// The encoded `mesos.v1.FrameworkInfo` with its id, for the executor.
    pub framework: RawMessage,
    /// The role that their resources are allocated to.
    pub role: Role,
    /// The executor. `None` means a command task, whose executor has the task's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub executor: Option<ExecutorInfo>,
    /// Whether the launch starts the executor, and so includes its resources.
    #[serde(default)]
    pub is_executor_new: bool,
    /// The tasks: one, or all of the group.
    pub tasks: Vec<TaskInfo>,
    /// Whether the tasks form a task group.
    #[serde(default)]
    pub is_group: bool,
}

impl Launch {
    /// Returns the resources that the agent needs for the launch. A shared volume counts once.
    #[must_use]
    pub fn needed(&self) -> Resources {
        let mut needed = Resources::new();
        let own = self.executor.iter().flat_map(|executor| &executor.resources);
        let tasks = self.tasks.iter().flat_map(|task| &task.resources);
        for resource in own.filter(|_| self.is_executor_new).chain(tasks) {
            if !(resource.shared && needed.contains_one(resource)) {
                needed.add(resource);
            }
        }
        needed
    }
    /// Returns the volumes of the tasks and their executor. A shared one may appear repeatedly.
    pub fn volumes(&self) -> impl Iterator<Item = &Resource> {
        let own = self.executor.iter().flat_map(|executor| &executor.resources);
        let tasks = self.tasks.iter().flat_map(|task| &task.resources);
        own.chain(tasks).filter(|resource| resource.is_persistent_volume())
    }

    /// Returns the executor id, which is the task id for a command task.
    #[must_use]
    pub fn executor_id(&self) -> ExecutorId {
        match (&self.executor, self.tasks.first()) {
            (Some(executor), _) => executor.executor_id.clone(),
            (None, Some(task)) => ExecutorId::of_command(&task.task_id),
            (None, None) => unreachable!("a launch has a task"),
        }
    }
}

/// A running or unacknowledged terminal task, as reported by its agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskReport {
    /// The task's framework.
    pub framework_id: FrameworkId,
    /// The task's id.
    pub task_id: TaskId,
    /// The task's latest state.
    pub state: TaskState,
    /// The results in its last status, if that is acknowledged. Only the leader needs them, so they
    /// stay out of the log.
    #[serde(skip)]
    pub acknowledged: Option<status_view::CheckResults>,
}

/// Identifies an executor on an agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ExecutorName {
    /// The executor's framework.
    pub framework_id: FrameworkId,
    /// The executor's id within the framework.
    pub executor_id: ExecutorId,
}

impl fmt::Display for ExecutorName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.framework_id, self.executor_id)
    }
}
