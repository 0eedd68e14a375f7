//! The body of an ACCEPT command: the offered resources and the operations to run on them.
//! `frameworks/apply_accept/` decides the outcome of each. See docs/reference/operations.md.

use std::fmt;

use resources::operation::Operation;
use resources::resource::Resource;
use resources::task::{ExecutorInfo, StatusReason, TaskInfo};
use resources::types::id::{AgentId, FrameworkId, OperationId};
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

use crate::values::{describe, name};

/// An ACCEPT whose offers the leader has validated and consumed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accept {
    /// The accepting framework.
    pub framework_id: FrameworkId,
    /// The agent of all the offers.
    pub agent_id: AgentId,
    /// The role that the offers were allocated to.
    pub role: Role,
    /// The offered resources that the steps need, without allocation info. Releases up to 0.4.0
    /// logged the whole offers.
    pub offered: Vec<Resource>,
    /// The operations, in order. The resulting orders get the ids `<name>.<n>`, from 1.
    pub steps: Vec<Step>,
}

/// One operation of an ACCEPT.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// An operation on reservations or volumes.
    Operate {
        /// The framework-assigned operation id. Setting it requests status updates.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[serde(rename = "own_id")]
        framework_operation_id: Option<OperationId>,
        /// The operation, or the error with which the API layer rejected it.
        operation: Result<Operation, String>,
        /// The request that the error is about. Absent below `level::REFUSALS`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rejected: Option<Box<RejectedOperation>>,
    },
    /// LAUNCH: each task succeeds or fails independently.
    Launch {
        /// The tasks, each with its own executor as in Mesos.
        tasks: Vec<LaunchedTask>,
    },
    /// LAUNCH_GROUP: all tasks launch or none does.
    LaunchGroup {
        /// The executor that runs the group.
        executor: ExecutorInfo,
        /// The tasks of the group.
        tasks: Vec<TaskInfo>,
        /// Set if the API layer rejected the group.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        refused: Option<TaskRefusal>,
    },
}

/// An operation that the API layer rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RejectedOperation {
    /// It is invalid, so only the name of its type is kept.
    Invalid(String),
    /// The ACLs deny it.
    Denied(Operation),
}

/// One task of a LAUNCH.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchedTask {
    /// The task's definition.
    pub task: TaskInfo,
    /// The task's executor. `None` for a command task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub executor: Option<ExecutorInfo>,
    /// Set if the API layer rejected the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<TaskRefusal>,
}

/// The reason that a task is rejected with TASK_ERROR.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRefusal {
    /// REASON_TASK_INVALID, REASON_TASK_UNAUTHORIZED, or their task group equivalents.
    pub reason: StatusReason,
    /// The message of the status update.
    pub message: String,
}

impl Step {
    /// Returns the resources that the step takes from the offers or from earlier steps. Those of an
    /// executor count even if it runs already.
    #[must_use]
    pub fn inputs(&self) -> Vec<Resource> {
        match self {
            Self::Operate { operation, .. } => {
                operation.iter().flat_map(|it| it.clone().unallocated().consumed()).collect()
            }
            Self::Launch { tasks } => {
                let executors =
                    tasks.iter().flat_map(|it| &it.executor).flat_map(|it| &it.resources);
                tasks.iter().flat_map(|it| &it.task.resources).chain(executors).cloned().collect()
            }
            Self::LaunchGroup { executor, tasks, .. } => tasks
                .iter()
                .flat_map(|it| &it.resources)
                .chain(&executor.resources)
                .cloned()
                .collect(),
        }
    }
}

/// A part of an ACCEPT that has an outcome of its own: an operation, a task or a task group.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Part<'a> {
    /// The Mesos name of the operation's type.
    pub kind: &'a str,
    /// The framework-assigned operation id.
    pub id: Option<&'a OperationId>,
    /// The operation, unless it is invalid or a launch.
    pub operation: Option<&'a Operation>,
    /// The tasks of a launch.
    pub tasks: &'a [TaskInfo],
    /// Whether the framework's principal lacks the permission.
    pub is_denied: bool,
}

impl<'a> Part<'a> {
    fn launch(kind: &'a str, tasks: &'a [TaskInfo], refused: Option<&TaskRefusal>) -> Self {
        let is_denied = refused.is_some_and(|it| {
            matches!(
                it.reason,
                StatusReason::TaskUnauthorized | StatusReason::TaskGroupUnauthorized
            )
        });
        Self { kind, tasks, is_denied, ..Self::default() }
    }
}

/// Splits steps into their parts, in the order in which they run.
#[must_use]
pub fn parts(steps: &[Step]) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    for step in steps {
        match step {
            Step::Operate { framework_operation_id: id, operation, rejected } => {
                let (kind, operation, is_denied) = match (operation, rejected.as_deref()) {
                    (Ok(it), _) => (name(it), Some(it), false),
                    (_, Some(RejectedOperation::Denied(it))) => (name(it), Some(it), true),
                    (_, Some(RejectedOperation::Invalid(kind))) => (kind.as_str(), None, false),
                    (_, None) => ("UNKNOWN", None, false),
                };
                parts.push(Part { kind, id: id.as_ref(), operation, tasks: &[], is_denied });
            }
            Step::Launch { tasks } => parts.extend(tasks.iter().map(|it| {
                Part::launch("LAUNCH", std::slice::from_ref(&it.task), it.refused.as_ref())
            })),
            Step::LaunchGroup { tasks, refused, .. } => {
                parts.push(Part::launch("LAUNCH_GROUP", tasks, refused.as_ref()));
            }
        }
    }
    parts
}

impl fmt::Display for Part<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.iter().try_for_each(|id| write!(f, "{id} "))?;
        f.write_str(&self.operation.map_or_else(|| self.kind.to_owned(), describe))?;
        self.tasks.iter().try_for_each(|task| write!(f, " {}", task.task_id))
    }
}

impl fmt::Display for Accept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "accept {} {} as {}", self.framework_id, self.agent_id, self.role)?;
        for step in &self.steps {
            match step {
                Step::Operate { framework_operation_id, operation, .. } => {
                    let own = framework_operation_id.as_ref().map_or("", |id| id.as_str());
                    match operation {
                        Ok(operation) => write!(f, " [{own} {}]", describe(operation))?,
                        Err(reason) => write!(f, " [{own} refused: {reason}]")?,
                    }
                }
                Step::Launch { tasks } => {
                    write!(f, " [LAUNCH")?;
                    tasks
                        .iter()
                        .try_for_each(|launched| write!(f, " {}", launched.task.task_id))?;
                    write!(f, "]")?;
                }
                Step::LaunchGroup { tasks, .. } => {
                    write!(f, " [LAUNCH_GROUP")?;
                    tasks.iter().try_for_each(|task| write!(f, " {}", task.task_id))?;
                    write!(f, "]")?;
                }
            }
        }
        Ok(())
    }
}
