//! Stateless validation of tasks, executors and task groups, in Mesos' order. The master checks for
//! ids in use and for sufficient resources.

use std::collections::BTreeSet;

use resources::resource::Resource;
use resources::resource::value::Scalar;
use resources::task::rules;
use resources::task::rules::InvalidTaskResources;
use resources::types::id::{AgentId, ExecutorId, FrameworkId, InvalidId, TaskId};
use resources::types::truncate;
use thiserror::Error;

use super::unsupported::{self, RunBy};
use super::{LaunchContext, RequestedExecutor, RequestedTask, checks};
use crate::mesos::v1;
use crate::mesos::v1::{container_info, executor_info};

/// Maximum size of the `data` of a task or executor.
const DATA_BYTES_MAX: usize = 64 << 10;

/// An invalid task, executor or task group.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum InvalidTask {
    #[error("Task is for agent '{}', and the offer is of agent '{offered}'", truncate::text(given))]
    OtherAgent { given: String, offered: AgentId },
    #[error("Executor belongs to framework '{}', not to '{own}'", truncate::text(given))]
    OtherFramework { given: String, own: FrameworkId },
    #[error("Executor has an invalid ID: {0}")]
    ExecutorId(#[source] InvalidId),
    #[error("Task '{0}' stands twice in its group")]
    DuplicateInGroup(TaskId),
    #[error("Expecting '{0}' to be present")]
    Missing(&'static str),
    #[error("'{field}' must not be set {why}")]
    Forbidden { field: &'static str, why: &'static str },
    #[error("'{field}' is not supported: {why}. Remove or change the field")]
    Unsupported { field: &'static str, why: &'static str },
    #[error("'{0}' must not be negative")]
    Negative(&'static str),
    #[error("'{}' is no valid '{field}'", truncate::text(value))]
    Value { field: &'static str, value: String },
    #[error("Task should have either CommandInfo or ExecutorInfo, and not both")]
    CommandXorExecutor,
    #[error("Limits on '{}' are not supported", truncate::text(.0))]
    LimitName(String),
    #[error(
        "The limit of {} on '{name}' is less than the {asked} that are asked for",
        truncate::number(*limit)
    )]
    LimitTooSmall { name: String, limit: f64, asked: Scalar },
    #[error("'{field}' has {bytes} bytes, more than {DATA_BYTES_MAX}")]
    DataTooLong { field: &'static str, bytes: usize },
    #[error(transparent)]
    Use(#[from] InvalidTaskResources),
}

impl RequestedTask {
    /// Validates a task of a LAUNCH and its executor.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn check(&self, context: &LaunchContext<'_>) -> Result<(), InvalidTask> {
        self.check_common(context)?;
        if self.executor.is_some() == self.message.command.is_some() {
            return Err(InvalidTask::CommandXorExecutor);
        }
        let Some(executor) = &self.executor else {
            rules::check_combined(&self.resources)?;
            return unsupported::task(&self.message, RunBy::Agent);
        };
        match executor.kind() {
            Some(executor_info::Type::Default) => {
                let why = "to DEFAULT for a LAUNCH";
                return Err(InvalidTask::Forbidden { field: "executor.type", why });
            }
            Some(executor_info::Type::Custom | executor_info::Type::Unknown) | None => {}
        }
        if executor.message.command.is_none() {
            return Err(InvalidTask::Missing("executor.command"));
        }
        executor.check_common(context)?;
        rules::check_combined(self.resources.iter().chain(&executor.resources))?;
        unsupported::executor(&executor.message)?;
        unsupported::task(&self.message, RunBy::Executor)
    }

    /// Checks the rules common to all tasks.
    fn check_common(&self, context: &LaunchContext<'_>) -> Result<(), InvalidTask> {
        let task = &self.message;
        if task.agent_id.value != context.agent_id.as_str() {
            let (given, offered) = (task.agent_id.value.clone(), context.agent_id.clone());
            return Err(InvalidTask::OtherAgent { given, offered });
        }
        let grace = task.kill_policy.as_ref().and_then(|policy| policy.grace_period.as_ref());
        check_non_negative("kill_policy.grace_period", grace)?;
        check_non_negative("max_completion_time", task.max_completion_time.as_ref())?;
        task.check.as_ref().map_or(Ok(()), checks::check)?;
        task.health_check.as_ref().map_or(Ok(()), checks::health_check)?;
        rules::task(&self.resources, context.role)?;
        task.command.as_ref().map_or(Ok(()), checks::command)?;
        task.container.as_ref().map_or(Ok(()), checks::container)?;
        check_limits(task, &self.resources)?;
        check_data_size("data", task.data.as_deref())
    }
}

impl RequestedExecutor {
    fn kind(&self) -> Option<executor_info::Type> {
        executor_info::Type::try_from(self.message.r#type?).ok()
    }

    /// Checks the rules common to all executors.
    fn check_common(&self, context: &LaunchContext<'_>) -> Result<(), InvalidTask> {
        let executor = &self.message;
        ExecutorId::parse(executor.executor_id.value.as_str()).map_err(InvalidTask::ExecutorId)?;
        let given = executor.framework_id.as_ref().map_or("", |id| id.value.as_str());
        if given != context.framework_id.as_str() {
            let (given, own) = (given.to_owned(), context.framework_id.clone());
            return Err(InvalidTask::OtherFramework { given, own });
        }
        check_non_negative("shutdown_grace_period", executor.shutdown_grace_period.as_ref())?;
        rules::executor(&self.resources, context.role)?;
        executor.command.as_ref().map_or(Ok(()), checks::command)?;
        executor.container.as_ref().map_or(Ok(()), checks::container)?;
        check_data_size("executor.data", executor.data.as_deref())
    }

    /// Validates a task group and its executor.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn check_group(
        &self,
        tasks: &[RequestedTask],
        context: &LaunchContext<'_>,
    ) -> Result<(), InvalidTask> {
        match self.kind() {
            None => return Err(InvalidTask::Missing("executor.type")),
            Some(executor_info::Type::Unknown) => {
                let value = "UNKNOWN".to_owned();
                return Err(InvalidTask::Value { field: "executor.type", value });
            }
            Some(executor_info::Type::Default) if self.message.command.is_some() => {
                let why = "for a DEFAULT executor";
                return Err(InvalidTask::Forbidden { field: "executor.command", why });
            }
            Some(executor_info::Type::Custom) if self.message.command.is_none() => {
                return Err(InvalidTask::Missing("executor.command"));
            }
            Some(executor_info::Type::Default | executor_info::Type::Custom) => {}
        }
        self.check_common(context)?;
        rules::group_executor(&self.resources)?;
        let mut names = BTreeSet::new();
        for task in tasks {
            if !names.insert(&task.task_id) {
                return Err(InvalidTask::DuplicateInGroup(task.task_id.clone()));
            }
            task.check_common(context)?;
            check_group_task(task)?;
        }
        let all = self.resources.iter().chain(tasks.iter().flat_map(|task| &task.resources));
        rules::check_combined(all)?;
        unsupported::executor(&self.message)?;
        let run_by = if self.message.command.is_some() { RunBy::Executor } else { RunBy::Agent };
        tasks.iter().try_for_each(|task| unsupported::task(&task.message, run_by))
    }
}

/// Checks the rules specific to tasks in a group.
fn check_group_task(task: &RequestedTask) -> Result<(), InvalidTask> {
    let why = "on a task of a group";
    if task.executor.is_some() {
        return Err(InvalidTask::Forbidden { field: "executor", why });
    }
    let Some(container) = &task.message.container else { return Ok(()) };
    if !container.network_infos.is_empty() {
        return Err(InvalidTask::Forbidden { field: "container.network_infos", why });
    }
    if container.r#type == i32::from(container_info::Type::Docker) {
        return Err(InvalidTask::Forbidden {
            field: "container.type",
            why: "to DOCKER in a group",
        });
    }
    Ok(())
}

fn check_non_negative(
    field: &'static str,
    duration: Option<&v1::DurationInfo>,
) -> Result<(), InvalidTask> {
    match duration {
        Some(duration) if duration.nanoseconds < 0 => Err(InvalidTask::Negative(field)),
        Some(_) | None => Ok(()),
    }
}

fn check_data_size(field: &'static str, data: Option<&[u8]>) -> Result<(), InvalidTask> {
    match data.map_or(0, <[u8]>::len) {
        bytes if bytes > DATA_BYTES_MAX => Err(InvalidTask::DataTooLong { field, bytes }),
        _ => Ok(()),
    }
}

/// Checks that each limit is at least the requested amount. Infinity means unlimited.
fn check_limits(task: &v1::TaskInfo, resources: &[Resource]) -> Result<(), InvalidTask> {
    for (name, limit) in &task.limits {
        if !matches!(name.as_str(), "cpus" | "mem") {
            return Err(InvalidTask::LimitName(name.clone()));
        }
        let amounts = resources.iter().filter(|resource| resource.name == *name);
        let asked = amounts.filter_map(|resource| resource.value.as_scalar());
        let asked = asked.reduce(Scalar::saturating_add).unwrap_or_default();
        let limit = limit.value;
        let is_enough = match Scalar::from_f64(limit) {
            Some(amount) => amount.is_positive() && amount >= asked,
            None => limit == f64::INFINITY,
        };
        if !is_enough {
            return Err(InvalidTask::LimitTooSmall { name: name.clone(), limit, asked });
        }
    }
    Ok(())
}
