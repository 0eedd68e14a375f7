//! Converts the task-related messages of `holdfast/agent.proto`: launches, statuses and
//! instructions.

use std::time::Duration;

use agent_protocol::message::{ExecutorExit, Instruction, MemberCommand, StopNotice, StopReason};
use resources::format::wire::Format;
use resources::operation::Operation;
use resources::task::status_view::CheckResults;
use resources::task::{ExecutorInfo, ExecutorName, Launch, StatusUpdate, TaskInfo, TaskReport};
use resources::types::id::{ExecutorId, FrameworkId, TaskId};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;

use super::{FromMaster, id, wire};
use crate::convert::resource::{list_from_wire, list_to_wire};
use crate::convert::{InvalidWire, status};
use crate::holdfast::agent::stop_notice::Reason;
use crate::mesos::v1::offer;
use crate::mesos::v1::offer::operation::Type;

impl From<&Launch> for wire::Launch {
    fn from(launch: &Launch) -> Self {
        Self {
            framework_id: launch.framework_id.to_string(),
            framework: bytes(&launch.framework),
            role: launch.role.to_string(),
            executor: launch.executor.as_ref().map(|executor| wire::LaunchedExecutor {
                executor_id: executor.executor_id.to_string(),
                resources: list_to_wire(&executor.resources, Format::Post),
                info: bytes(&executor.wire),
            }),
            is_executor_new: launch.is_executor_new,
            tasks: launch.tasks.iter().map(Into::into).collect(),
        }
    }
}

impl From<&TaskInfo> for wire::LaunchedTask {
    fn from(task: &TaskInfo) -> Self {
        Self {
            task_id: task.task_id.to_string(),
            name: task.name.clone(),
            resources: list_to_wire(&task.resources, Format::Post),
            info: bytes(&task.wire),
        }
    }
}

/// Converts the launch of an order. The type of `operation` says whether it is a task group.
pub(super) fn launch_from_wire(
    launch: wire::Launch,
    operation: &offer::Operation,
) -> Result<Operation, InvalidWire> {
    let executor = launch.executor.map(|executor| {
        Ok(ExecutorInfo {
            executor_id: id("executor_id", ExecutorId::parse(executor.executor_id))?,
            resources: list_from_wire("executor.resources", executor.resources)?,
            wire: raw_message(&executor.info),
        })
    });
    let tasks = launch.tasks.into_iter().map(|task| {
        Ok(TaskInfo {
            task_id: id("task_id", TaskId::parse(task.task_id))?,
            name: task.name,
            resources: list_from_wire("tasks.resources", task.resources)?,
            wire: raw_message(&task.info),
        })
    });
    let tasks: Vec<TaskInfo> = tasks.collect::<Result<_, InvalidWire>>()?;
    if tasks.is_empty() {
        return Err(InvalidWire::Absent("tasks"));
    }
    let role =
        Role::parse(launch.role).map_err(|source| InvalidWire::Role { field: "role", source })?;
    Ok(Operation::Launch(Box::new(Launch {
        framework_id: id("framework_id", FrameworkId::parse(launch.framework_id))?,
        framework: raw_message(&launch.framework),
        role,
        executor: executor.transpose()?,
        is_executor_new: launch.is_executor_new,
        tasks,
        is_group: operation.r#type == Some(Type::LaunchGroup.into()),
    })))
}

impl From<&StatusUpdate> for wire::StatusUpdate {
    fn from(update: &StatusUpdate) -> Self {
        Self {
            framework_id: update.framework_id.to_string(),
            status: Some(status::to_wire(&update.status)),
            latest: update.latest.number(),
        }
    }
}

impl TryFrom<wire::StatusUpdate> for StatusUpdate {
    type Error = InvalidWire;

    fn try_from(update: wire::StatusUpdate) -> Result<Self, InvalidWire> {
        Ok(Self {
            framework_id: id("framework_id", FrameworkId::parse(update.framework_id))?,
            status: status::from_wire(update.status.ok_or(InvalidWire::Absent("status"))?)?,
            latest: status::state_from_wire("latest", update.latest)?,
        })
    }
}

impl From<&TaskReport> for wire::TaskReport {
    fn from(report: &TaskReport) -> Self {
        Self {
            framework_id: report.framework_id.to_string(),
            task_id: report.task_id.to_string(),
            state: report.state.number(),
            acknowledged: report.acknowledged.map(|CheckResults { healthy, passes_check }| {
                wire::CheckResults { healthy, passes_check }
            }),
        }
    }
}

impl TryFrom<wire::TaskReport> for TaskReport {
    type Error = InvalidWire;

    fn try_from(report: wire::TaskReport) -> Result<Self, InvalidWire> {
        Ok(Self {
            framework_id: id("framework_id", FrameworkId::parse(report.framework_id))?,
            task_id: id("task_id", TaskId::parse(report.task_id))?,
            state: status::state_from_wire("state", report.state)?,
            acknowledged: report.acknowledged.map(
                |wire::CheckResults { healthy, passes_check }| CheckResults {
                    healthy,
                    passes_check,
                },
            ),
        })
    }
}

impl From<&ExecutorName> for wire::ExecutorName {
    fn from(name: &ExecutorName) -> Self {
        Self {
            framework_id: name.framework_id.to_string(),
            executor_id: name.executor_id.to_string(),
        }
    }
}

impl TryFrom<wire::ExecutorName> for ExecutorName {
    type Error = InvalidWire;

    fn try_from(name: wire::ExecutorName) -> Result<Self, InvalidWire> {
        Ok(Self {
            framework_id: id("framework_id", FrameworkId::parse(name.framework_id))?,
            executor_id: id("executor_id", ExecutorId::parse(name.executor_id))?,
        })
    }
}

impl From<&ExecutorExit> for wire::ExecutorExit {
    fn from(exit: &ExecutorExit) -> Self {
        Self { executor: Some((&exit.executor).into()), status: exit.status }
    }
}

impl TryFrom<wire::ExecutorExit> for ExecutorExit {
    type Error = InvalidWire;

    fn try_from(exit: wire::ExecutorExit) -> Result<Self, InvalidWire> {
        let executor = exit.executor.ok_or(InvalidWire::Absent("executor"))?.try_into()?;
        Ok(Self { executor, status: exit.status })
    }
}

impl From<StopNotice> for wire::StopNotice {
    fn from(notice: StopNotice) -> Self {
        let reason = match notice.reason {
            StopReason::Restart => Reason::Restart,
            StopReason::Move => Reason::Move,
            StopReason::Remove => Reason::Remove,
        };
        Self { reason: reason.into(), instances: notice.instances }
    }
}

impl From<wire::StopNotice> for StopNotice {
    fn from(notice: wire::StopNotice) -> Self {
        let reason = match notice.reason() {
            Reason::Restart => StopReason::Restart,
            Reason::Move => StopReason::Move,
            Reason::Remove => StopReason::Remove,
        };
        Self { reason, instances: notice.instances }
    }
}

pub(super) fn message_to_wire(executor: &ExecutorName, data: &RawMessage) -> wire::ExecutorMessage {
    wire::ExecutorMessage { executor: Some(executor.into()), data: bytes(data) }
}

pub(super) fn message_from_wire(
    message: wire::ExecutorMessage,
) -> Result<(ExecutorName, RawMessage), InvalidWire> {
    let executor = message.executor.ok_or(InvalidWire::Absent("executor"))?.try_into()?;
    Ok((executor, raw_message(&message.data)))
}

pub(super) fn instruction_to_wire(instruction: &Instruction) -> FromMaster {
    match instruction {
        Instruction::Kill { framework_id, task_id, grace, stop } => FromMaster::Kill(wire::Kill {
            framework_id: framework_id.to_string(),
            task_id: task_id.to_string(),
            grace_ns: grace.map(|grace| u64::try_from(grace.as_nanos()).unwrap_or(u64::MAX)),
            stop: stop.map(Into::into),
        }),
        Instruction::RunMemberCommand { framework_id, task_id, command } => {
            FromMaster::MemberCommand(wire::MemberCommand {
                framework_id: framework_id.to_string(),
                task_id: task_id.to_string(),
                number: command.number,
                script: command.script.clone(),
                environment: command.environment.clone(),
                timeout_ns: u64::try_from(command.timeout.as_nanos()).unwrap_or(u64::MAX),
            })
        }
        Instruction::ShutDownExecutor(name) => FromMaster::ShutDownExecutor(name.into()),
        Instruction::ShutDownFramework(id) => {
            FromMaster::ShutDownFramework(wire::ShutDownFramework { framework_id: id.to_string() })
        }
        Instruction::UpdateFramework { framework_id, info } => {
            FromMaster::UpdateFramework(wire::UpdateFramework {
                framework_id: framework_id.to_string(),
                info: bytes(info),
            })
        }
        Instruction::AcknowledgeStatus { framework_id, task_id, uuid } => {
            FromMaster::AcknowledgeStatus(wire::AcknowledgeStatus {
                framework_id: framework_id.to_string(),
                task_id: task_id.to_string(),
                uuid: uuid.0.to_vec().into(),
            })
        }
        Instruction::RepeatStatus { framework_id, task_id } => {
            let (framework_id, task_id) = (framework_id.to_string(), task_id.to_string());
            FromMaster::RepeatStatus(wire::RepeatStatus { framework_id, task_id })
        }
        Instruction::ExecutorMessage { executor, data } => {
            FromMaster::ExecutorMessage(message_to_wire(executor, data))
        }
    }
}

/// Converts an instruction. The caller handles all other messages.
pub(super) fn instruction_from_wire(message: FromMaster) -> Result<Instruction, InvalidWire> {
    let framework = |text: String| id("framework_id", FrameworkId::parse(text));
    let task = |text: String| id("task_id", TaskId::parse(text));
    Ok(match message {
        FromMaster::Kill(kill) => Instruction::Kill {
            framework_id: framework(kill.framework_id)?,
            task_id: task(kill.task_id)?,
            grace: kill.grace_ns.map(Duration::from_nanos),
            stop: kill.stop.map(Into::into),
        },
        FromMaster::MemberCommand(it) => Instruction::RunMemberCommand {
            framework_id: framework(it.framework_id)?,
            task_id: task(it.task_id)?,
            command: Box::new(MemberCommand {
                number: it.number,
                script: it.script,
                environment: it.environment,
                timeout: Duration::from_nanos(it.timeout_ns),
            }),
        },
        FromMaster::ShutDownExecutor(name) => Instruction::ShutDownExecutor(name.try_into()?),
        FromMaster::ShutDownFramework(wire::ShutDownFramework { framework_id }) => {
            Instruction::ShutDownFramework(framework(framework_id)?)
        }
        FromMaster::UpdateFramework(update) => Instruction::UpdateFramework {
            framework_id: framework(update.framework_id)?,
            info: raw_message(&update.info),
        },
        FromMaster::AcknowledgeStatus(ack) => Instruction::AcknowledgeStatus {
            framework_id: framework(ack.framework_id)?,
            task_id: task(ack.task_id)?,
            uuid: status::uuid_from_wire(&ack.uuid)?,
        },
        FromMaster::RepeatStatus(it) => Instruction::RepeatStatus {
            framework_id: framework(it.framework_id)?,
            task_id: task(it.task_id)?,
        },
        FromMaster::ExecutorMessage(message) => {
            let (executor, data) = message_from_wire(message)?;
            Instruction::ExecutorMessage { executor, data }
        }
        FromMaster::Welcome(_)
        | FromMaster::Refused(_)
        | FromMaster::Orders(_)
        | FromMaster::Acknowledge(_)
        | FromMaster::SendTotal(_)
        | FromMaster::Ping(_)
        | FromMaster::Unregistered(_)
        | FromMaster::Backups(_)
        | FromMaster::Transfers(_)
        | FromMaster::Position(_)
        | FromMaster::Adopt(_) => return Err(InvalidWire::Absent("message")),
    })
}

fn bytes(message: &RawMessage) -> prost::bytes::Bytes {
    message.as_bytes().to_vec().into()
}

fn raw_message(bytes: &[u8]) -> RawMessage {
    bytes.to_vec().into()
}
