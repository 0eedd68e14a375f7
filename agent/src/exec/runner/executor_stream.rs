//! Encodes the core's commands as executor API events and sends them to custom executors.

use prost::Message as _;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tracing::warn;

use proto::convert::resource::list_to_wire;
use proto::mesos::v1;
use proto::mesos::v1::executor::{Event, event};
use resources::format::wire::Format;
use resources::resource::Resource;
use resources::task::TaskInfo;
use resources::types::raw_message::RawMessage;

use super::context::{LaunchContext, decode};
use crate::core::tasks::event::ExecutorCommand;
use crate::core::tasks::row::ExecutorRow;

/// Maximum number of unread events per executor.
const EVENTS_MAX: usize = 1_024;

/// The outcome of sending an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sent {
    /// It is queued, or the executor must resubscribe anyway.
    Done,
    /// It did not fit. The stream must be closed, so that the executor resubscribes.
    Overflowed,
}

/// The event stream to one executor.
#[derive(Debug)]
pub(crate) struct Stream {
    events: mpsc::Sender<Event>,
    agent: v1::AgentInfo,
    executor: String,
    framework: String,
    /// Whether an event was lost. No later one is sent, which would hide the gap.
    has_overflowed: bool,
}

impl Stream {
    /// Creates a stream and the receiver of its events.
    pub(crate) fn new(
        executor: &resources::task::ExecutorName,
        agent: v1::AgentInfo,
    ) -> (Self, mpsc::Receiver<Event>) {
        let (events, out) = mpsc::channel(EVENTS_MAX);
        let (framework, executor) =
            (executor.framework_id.to_string(), executor.executor_id.to_string());
        (Self { events, agent, executor, framework, has_overflowed: false }, out)
    }

    /// Returns whether the executor is still connected.
    pub(crate) fn is_open(&self) -> bool {
        !self.events.is_closed()
    }

    /// Queues an event.
    pub(super) fn send(&mut self, command: ExecutorCommand, context: &LaunchContext) -> Sent {
        if self.has_overflowed {
            return Sent::Done;
        }
        let executor = &self.executor;
        let event = match self.event(command, context) {
            Ok(event) => event,
            Err(reason) => {
                warn!(executor, reason, "cannot encode an executor event");
                return Sent::Done;
            }
        };
        match self.events.try_send(event) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => {
                warn!(executor, "the executor has {EVENTS_MAX} unread events and is disconnected");
                self.has_overflowed = true;
                return Sent::Overflowed;
            }
            Err(TrySendError::Closed(_)) => {
                warn!(executor, "the executor is not connected; event dropped");
            }
        }
        Sent::Done
    }

    fn event(&self, command: ExecutorCommand, context: &LaunchContext) -> Result<Event, String> {
        let of_type = |kind: event::Type| Event { r#type: Some(kind.into()), ..Event::default() };
        let task_id = |id: resources::types::id::TaskId| v1::TaskId { value: id.to_string() };
        Ok(match command {
            ExecutorCommand::Subscribed(row, framework) => Event {
                subscribed: Some(event::Subscribed {
                    executor_info: self.executor_info(&row)?,
                    framework_info: self.framework_info(&framework)?,
                    agent_info: self.agent.clone(),
                    container_id: Some(v1::ContainerId {
                        value: row.container.clone(),
                        parent: None,
                    }),
                }),
                ..of_type(event::Type::Subscribed)
            },
            ExecutorCommand::Launch(task) => Event {
                launch: Some(event::Launch { task: task_info(&task, context)? }),
                ..of_type(event::Type::Launch)
            },
            ExecutorCommand::LaunchGroup(tasks) => {
                let tasks = tasks.iter().map(|task| task_info(task, context));
                let tasks = tasks.collect::<Result<_, _>>()?;
                let task_group = v1::TaskGroupInfo { tasks };
                Event {
                    launch_group: Some(event::LaunchGroup { task_group }),
                    ..of_type(event::Type::LaunchGroup)
                }
            }
            ExecutorCommand::Kill(id, grace) => {
                let nanoseconds = |grace: std::time::Duration| {
                    i64::try_from(grace.as_nanos()).unwrap_or(i64::MAX)
                };
                let kill_policy = grace.map(|grace| v1::KillPolicy {
                    grace_period: Some(v1::DurationInfo { nanoseconds: nanoseconds(grace) }),
                });
                Event {
                    kill: Some(event::Kill { task_id: task_id(id), kill_policy }),
                    ..of_type(event::Type::Kill)
                }
            }
            ExecutorCommand::Acknowledged(id, uuid) => Event {
                acknowledged: Some(event::Acknowledged {
                    task_id: task_id(id),
                    uuid: uuid.0.to_vec().into(),
                }),
                ..of_type(event::Type::Acknowledged)
            },
            ExecutorCommand::Message(data) => Event {
                message: Some(event::Message { data: data.as_bytes().to_vec().into() }),
                ..of_type(event::Type::Message)
            },
            ExecutorCommand::ShutDown => of_type(event::Type::Shutdown),
            ExecutorCommand::Disconnect => return Err("a disconnect is not an event".to_owned()),
        })
    }

    fn executor_info(&self, row: &ExecutorRow) -> Result<v1::ExecutorInfo, String> {
        let info = row.info.as_ref().ok_or("a command has no stream")?;
        Ok(v1::ExecutorInfo {
            executor_id: v1::ExecutorId { value: self.executor.clone() },
            framework_id: Some(v1::FrameworkId { value: self.framework.clone() }),
            resources: resources_to_wire(&info.resources),
            ..decode(&info.wire)?
        })
    }

    fn framework_info(&self, framework: &RawMessage) -> Result<v1::FrameworkInfo, String> {
        let id = Some(v1::FrameworkId { value: self.framework.clone() });
        Ok(v1::FrameworkInfo { id, ..decode(framework)? })
    }
}

fn resources_to_wire(resources: &[Resource]) -> Vec<v1::Resource> {
    list_to_wire(resources, Format::Post)
}

/// Builds the `TaskInfo` that an executor receives.
pub(crate) fn task_info(task: &TaskInfo, context: &LaunchContext) -> Result<v1::TaskInfo, String> {
    let wire = v1::TaskInfo::decode(task.wire.as_bytes());
    let wire = wire.map_err(|error| format!("task {}: {error}", task.task_id))?;
    Ok(v1::TaskInfo {
        name: task.name.clone(),
        task_id: v1::TaskId { value: task.task_id.to_string() },
        agent_id: v1::AgentId { value: context.agent_id.clone() },
        resources: resources_to_wire(&task.resources),
        ..wire
    })
}
