//! Translates an executor driver's messages to the parts of v1 calls, and v1 events to its
//! messages.

use bytes::Bytes;

use super::{InvalidMessage, Message, PACKAGE};
use crate::mesos::v1::executor::{Event, call, event};
use crate::mesos::{internal, v1};

/// A message from an executor driver.
#[derive(Debug, Clone, PartialEq)]
pub enum Request {
    /// Registers the executor.
    Register(Registration),
    /// Reports the status of a task.
    Update(Box<v1::TaskStatus>),
    /// Sends data to the scheduler.
    Message(Bytes),
}

/// A first or repeated registration.
#[derive(Debug, Clone, PartialEq)]
pub struct Registration {
    /// The executor's framework.
    pub framework_id: v1::FrameworkId,
    /// The executor.
    pub executor_id: v1::ExecutorId,
    /// The unacknowledged tasks and updates, or `None` in a first registration.
    pub unacknowledged: Option<call::Subscribe>,
}

/// Decodes a message to the agent.
///
/// # Errors
/// Fails if the name is unknown or the body is invalid.
pub fn decode(message: &Message) -> Result<Request, InvalidMessage> {
    Ok(match message.name.strip_prefix(PACKAGE).unwrap_or_default() {
        "RegisterExecutorMessage" => {
            let internal::RegisterExecutorMessage { framework_id, executor_id } =
                message.decode()?;
            Request::Register(Registration { framework_id, executor_id, unacknowledged: None })
        }
        "ReregisterExecutorMessage" => {
            let internal::ReregisterExecutorMessage { executor_id, framework_id, tasks, updates } =
                message.decode()?;
            let updates = updates.into_iter().map(|update| call::Update { status: status(update) });
            let unacknowledged = Some(call::Subscribe {
                unacknowledged_tasks: tasks,
                unacknowledged_updates: updates.collect(),
            });
            Request::Register(Registration { framework_id, executor_id, unacknowledged })
        }
        "StatusUpdateMessage" => {
            let internal::StatusUpdateMessage { update, pid: _ } = message.decode()?;
            Request::Update(Box::new(status(update)))
        }
        "ExecutorToFrameworkMessage" => {
            Request::Message(message.decode::<internal::ExecutorToFrameworkMessage>()?.data)
        }
        _ => return Err(InvalidMessage::Unsupported(message.name.clone())),
    })
}

/// Completes a status with the fields that a v1 executor would have set.
fn status(update: internal::StatusUpdate) -> v1::TaskStatus {
    v1::TaskStatus {
        source: Some(v1::task_status::Source::Executor.into()),
        agent_id: update.agent_id,
        executor_id: update.executor_id,
        timestamp: Some(update.timestamp),
        uuid: update.uuid,
        ..update.status
    }
}

/// Encodes the events of one subscription.
#[derive(Debug)]
pub struct Encoder {
    is_reregistration: bool,
    /// The first event, whose ids the later messages repeat.
    subscribed: Box<event::Subscribed>,
}

impl Encoder {
    /// Creates the encoder for the response to a first or repeated registration.
    #[must_use]
    pub fn new(is_reregistration: bool) -> Self {
        Self { is_reregistration, subscribed: Box::default() }
    }

    /// Encodes an event, or returns `None` for one that v0 lacks.
    pub fn encode(&mut self, event: Event) -> Option<Message> {
        let kind = event.r#type();
        if let Some(subscribed) = event.subscribed {
            *self.subscribed = subscribed;
        }
        let event::Subscribed { executor_info, framework_info, agent_info, .. } = &*self.subscribed;
        let framework_id = framework_info.id.clone().unwrap_or_default();
        let agent_id = agent_info.id.clone().unwrap_or_default();
        Some(match kind {
            event::Type::Subscribed if self.is_reregistration => {
                let agent_info = agent_info.clone();
                Message::new(&internal::ExecutorReregisteredMessage { agent_id, agent_info })
            }
            event::Type::Subscribed => Message::new(&internal::ExecutorRegisteredMessage {
                executor_info: executor_info.clone(),
                framework_id,
                framework_info: framework_info.clone(),
                agent_id,
                agent_info: agent_info.clone(),
            }),
            event::Type::Launch => Message::new(&internal::RunTaskMessage {
                framework: framework_info.clone(),
                // Older drivers require the field, but do not use it.
                pid: Some(String::new()),
                task: event.launch?.task,
            }),
            event::Type::Kill => {
                let event::Kill { task_id, kill_policy } = event.kill?;
                Message::new(&internal::KillTaskMessage { framework_id, task_id, kill_policy })
            }
            event::Type::Acknowledged => {
                let event::Acknowledged { task_id, uuid } = event.acknowledged?;
                Message::new(&internal::StatusUpdateAcknowledgementMessage {
                    agent_id,
                    framework_id,
                    task_id,
                    uuid,
                })
            }
            event::Type::Message => Message::new(&internal::FrameworkToExecutorMessage {
                agent_id,
                framework_id,
                executor_id: executor_info.executor_id.clone(),
                data: event.message?.data,
            }),
            event::Type::Shutdown => Message::new(&internal::ShutdownExecutorMessage {}),
            event::Type::Unknown
            | event::Type::LaunchGroup
            | event::Type::Error
            | event::Type::Heartbeat => return None,
        })
    }
}
