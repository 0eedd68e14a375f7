//! Converts the `TaskInfo` and `ExecutorInfo` of a launch. The resources are extracted, and the
//! rest of each message is passed on unchanged.
//!
//! - `rules.rs`: stateless validation of tasks, executors and groups
//! - `checks.rs`: validation of checks, commands and containers
//! - `extras.rs`: the parts of a service's task for which Mesos has no field
//! - `secrets.rs`: removal of secrets from responses
//! - `unsupported.rs`: rejection of Mesos features that agents lack

mod checks;
mod extras;
mod rules;
mod secrets;
pub mod unsupported;

use prost::Message as _;
use resources::resource::Resource;
use resources::task::{ExecutorInfo, TaskInfo};
use resources::types::id::{AgentId, ExecutorId, FrameworkId, TaskId};
use resources::types::role::Role;

use crate::convert::InvalidWire;
use crate::convert::resource::list_from_wire;
use crate::mesos::v1;

pub use rules::InvalidTask;

/// The framework, agent and role of the accepted offers.
#[derive(Debug, Clone, Copy)]
pub struct LaunchContext<'a> {
    /// The accepting framework.
    pub framework_id: &'a FrameworkId,
    /// The agent of the offers.
    pub agent_id: &'a AgentId,
    /// The allocation role of the offers.
    pub role: &'a Role,
}

/// A requested task, not yet validated.
#[derive(Debug, Clone, PartialEq)]
pub struct RequestedTask {
    /// The task's id.
    pub task_id: TaskId,
    /// The message without resources and executor.
    pub message: v1::TaskInfo,
    /// The task's resources, with allocation roles.
    pub resources: Vec<Resource>,
    /// The custom executor, if any.
    pub executor: Option<RequestedExecutor>,
}

/// A requested executor, not yet validated.
#[derive(Debug, Clone, PartialEq)]
pub struct RequestedExecutor {
    /// The message without resources.
    pub message: v1::ExecutorInfo,
    /// The executor's own resources, with allocation roles.
    pub resources: Vec<Resource>,
}

/// Parses the task's id.
///
/// # Errors
/// Fails if it is malformed, in which case no status can be sent for the task.
pub fn id_from_wire(wire: &v1::TaskInfo) -> Result<TaskId, InvalidWire> {
    let id = TaskId::parse(wire.task_id.value.as_str());
    id.map_err(|source| InvalidWire::Id { field: "task_id", source })
}

impl RequestedTask {
    /// Converts a task. The allocation role defaults to that of the offers, and the executor's
    /// framework to the accepting one.
    ///
    /// # Errors
    /// Fails if the id or a resource is invalid.
    pub fn from_wire(
        mut wire: v1::TaskInfo,
        context: &LaunchContext<'_>,
    ) -> Result<Self, InvalidWire> {
        let resources = std::mem::take(&mut wire.resources);
        let executor = wire.executor.take();
        Ok(Self {
            task_id: id_from_wire(&wire)?,
            resources: allocated("resources", resources, context.role)?,
            executor: executor.map(|e| RequestedExecutor::from_wire(e, context)).transpose()?,
            message: wire,
        })
    }

    /// Returns the user set in the task's command or executor.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        let executor = self.executor.as_ref();
        let own = self.message.command.as_ref().and_then(|command| command.user.as_deref());
        own.or_else(|| executor?.user())
    }

    /// Converts to the domain types. The executor is dropped if its id is malformed.
    #[must_use]
    pub fn into_domain(self) -> (TaskInfo, Option<ExecutorInfo>) {
        let Self { task_id, mut message, resources, executor } = self;
        message.executor = executor.as_ref().map(|executor| executor.message.clone());
        let task = TaskInfo {
            task_id,
            name: message.name.clone(),
            resources: unallocated(resources),
            wire: message.encode_to_vec().into(),
        };
        (task, executor.and_then(RequestedExecutor::into_domain))
    }
}

impl RequestedExecutor {
    /// Converts an executor.
    ///
    /// # Errors
    /// Fails if a resource is invalid.
    pub fn from_wire(
        mut wire: v1::ExecutorInfo,
        context: &LaunchContext<'_>,
    ) -> Result<Self, InvalidWire> {
        let resources = std::mem::take(&mut wire.resources);
        let own = v1::FrameworkId { value: context.framework_id.to_string() };
        wire.framework_id.get_or_insert(own);
        let resources = allocated("executor.resources", resources, context.role)?;
        Ok(Self { resources, message: wire })
    }

    /// Returns the user set in the executor's command.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.message.command.as_ref()?.user.as_deref()
    }

    /// Converts to the domain type. Returns `None` if the id is malformed.
    #[must_use]
    pub fn into_domain(self) -> Option<ExecutorInfo> {
        Some(ExecutorInfo {
            executor_id: ExecutorId::parse(self.message.executor_id.value.as_str()).ok()?,
            resources: unallocated(self.resources),
            wire: self.message.encode_to_vec().into(),
        })
    }
}

/// Converts a task whose resources are invalid, so that an error status can be sent for it.
///
/// # Errors
/// Fails if its id is malformed too.
pub fn without_resources(mut wire: v1::TaskInfo) -> Result<TaskInfo, InvalidWire> {
    wire.resources.clear();
    if let Some(executor) = &mut wire.executor {
        executor.resources.clear();
    }
    Ok(TaskInfo {
        task_id: id_from_wire(&wire)?,
        name: wire.name.clone(),
        resources: Vec::new(),
        wire: wire.encode_to_vec().into(),
    })
}

/// Decodes a stored task message, which has no resources.
#[must_use]
pub fn message(stored: &[u8]) -> v1::TaskInfo {
    v1::TaskInfo::decode(stored).unwrap_or_default()
}

/// Decodes a stored executor message, which has no resources.
#[must_use]
pub fn executor_message(stored: &[u8]) -> v1::ExecutorInfo {
    v1::ExecutorInfo::decode(stored).unwrap_or_default()
}

fn allocated(
    field: &'static str,
    wire: Vec<v1::Resource>,
    role: &Role,
) -> Result<Vec<Resource>, InvalidWire> {
    let mut resources = list_from_wire(field, wire)?;
    for resource in &mut resources {
        resource.allocation_role.get_or_insert_with(|| Box::new(role.clone()));
    }
    Ok(resources)
}

fn unallocated(mut resources: Vec<Resource>) -> Vec<Resource> {
    for resource in &mut resources {
        resource.allocation_role = None;
    }
    resources
}

#[cfg(test)]
mod tests;
