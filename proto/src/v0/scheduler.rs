//! Translates a scheduler driver's messages to v1 calls, and v1 events to its messages.

use bytes::Bytes;

use super::{InvalidMessage, Message, PACKAGE, Pid};
use crate::fields::Fields;
use crate::json::{self, BinaryError};
use crate::mesos::v1::scheduler::call::{self, Type};
use crate::mesos::v1::scheduler::{Call, Event, event};
use crate::mesos::{internal, v1};

/// The message name of a call.
pub const CALL: &str = "mesos.scheduler.Call";
/// The field number of `Call.subscribe`.
const SUBSCRIBE_FIELD: u32 = 3;

/// A message from a scheduler driver.
#[derive(Debug, Clone, PartialEq)]
pub enum Request {
    /// A SUBSCRIBE call.
    Subscribe {
        /// The call in its v1 form.
        call: Box<Call>,
        /// Whether this driver replaces the framework's current one.
        force: bool,
    },
    /// Any other call.
    Call(Box<Call>),
    /// The driver was aborted and takes no more offers.
    Deactivate,
    /// Begins the authentication of this scheduler. The sender is another actor of its process.
    Authenticate(Pid),
    /// Selects a SASL mechanism.
    AuthenticationStart(String),
    /// Answers the challenge.
    AuthenticationStep(Bytes),
}

/// Decodes a message to the master.
///
/// # Errors
/// Fails if the name is unknown or the body is invalid.
pub fn decode(message: &Message) -> Result<Request, InvalidMessage> {
    if message.name == CALL {
        return decode_call(message);
    }
    Ok(match message.name.strip_prefix(PACKAGE).unwrap_or_default() {
        "DeactivateFrameworkMessage" => {
            message.decode::<internal::DeactivateFrameworkMessage>()?;
            Request::Deactivate
        }
        "AuthenticateMessage" => {
            Request::Authenticate(message.decode::<internal::AuthenticateMessage>()?.pid.parse()?)
        }
        "AuthenticationStartMessage" => {
            let internal::AuthenticationStartMessage { mechanism } = message.decode()?;
            Request::AuthenticationStart(mechanism)
        }
        "AuthenticationStepMessage" => {
            let internal::AuthenticationStepMessage { data } = message.decode()?;
            Request::AuthenticationStep(data)
        }
        "RegisterFrameworkMessage" => {
            let internal::RegisterFrameworkMessage { framework } = message.decode()?;
            subscribe(internal::Subscribe { framework_info: framework, ..Default::default() })
        }
        "ReregisterFrameworkMessage" => {
            let internal::ReregisterFrameworkMessage { framework, failover } = message.decode()?;
            let (framework_info, force) = (framework, Some(failover));
            subscribe(internal::Subscribe { framework_info, force, ..Default::default() })
        }
        name => Request::Call(Box::new(decode_legacy_call(name, message)?)),
    })
}

/// Decodes `subscribe` with its v0 type, and all other fields as a v1 call.
fn decode_call(message: &Message) -> Result<Request, InvalidMessage> {
    let (mut common, mut unread) = (Vec::new(), &message.body[..]);
    let mut fields = Fields(unread);
    while let Some(field) = fields.next() {
        if field.map_err(BinaryError::from)?.0 != SUBSCRIBE_FIELD {
            common.extend_from_slice(&unread[..unread.len() - fields.0.len()]);
        }
        unread = fields.0;
    }
    let call: Call = json::decode_binary(&common)?;
    if call.r#type() != Type::Subscribe {
        return Ok(Request::Call(Box::new(call)));
    }
    let wire = message.decode::<internal::SubscribeCall>()?.subscribe;
    Ok(subscribe(wire.ok_or_else(|| BinaryError::Missing(vec!["subscribe".to_owned()]))?))
}

fn subscribe(wire: internal::Subscribe) -> Request {
    let internal::Subscribe { framework_info, force, suppressed_roles, offer_constraints } = wire;
    let call = Call {
        framework_id: framework_info.id.clone().filter(|id| !id.value.is_empty()),
        r#type: Some(Type::Subscribe.into()),
        subscribe: Some(call::Subscribe { framework_info, suppressed_roles, offer_constraints }),
        ..Call::default()
    };
    Request::Subscribe { call: Box::new(call), force: force.unwrap_or_default() }
}

/// Decodes a message that older drivers send instead of a call.
fn decode_legacy_call(name: &str, message: &Message) -> Result<Call, InvalidMessage> {
    Ok(match name {
        "UnregisterFrameworkMessage" => {
            let internal::UnregisterFrameworkMessage { framework_id } = message.decode()?;
            call_of(Type::Teardown, framework_id)
        }
        "LaunchTasksMessage" => launch(message.decode()?),
        "ReviveOffersMessage" => {
            let internal::ReviveOffersMessage { framework_id, roles } = message.decode()?;
            Call { revive: Some(call::Revive { roles }), ..call_of(Type::Revive, framework_id) }
        }
        "ReconcileTasksMessage" => {
            let internal::ReconcileTasksMessage { framework_id, statuses } = message.decode()?;
            let tasks = statuses.into_iter().map(|v1::TaskStatus { task_id, agent_id, .. }| {
                call::reconcile::Task { task_id, agent_id }
            });
            let reconcile = Some(call::Reconcile { tasks: tasks.collect() });
            Call { reconcile, ..call_of(Type::Reconcile, framework_id) }
        }
        "ResourceRequestMessage" => {
            let internal::ResourceRequestMessage { framework_id, requests } = message.decode()?;
            let request = Some(call::Request { requests });
            Call { request, ..call_of(Type::Request, framework_id) }
        }
        "KillTaskMessage" => {
            let internal::KillTaskMessage { framework_id, task_id, kill_policy } =
                message.decode()?;
            let kill = Some(call::Kill { task_id, agent_id: None, kill_policy });
            Call { kill, ..call_of(Type::Kill, framework_id) }
        }
        "StatusUpdateAcknowledgementMessage" => {
            let internal::StatusUpdateAcknowledgementMessage {
                agent_id,
                framework_id,
                task_id,
                uuid,
            } = message.decode()?;
            let acknowledge = Some(call::Acknowledge { agent_id, task_id, uuid });
            Call { acknowledge, ..call_of(Type::Acknowledge, framework_id) }
        }
        "FrameworkToExecutorMessage" => {
            let internal::FrameworkToExecutorMessage { agent_id, framework_id, executor_id, data } =
                message.decode()?;
            let message = Some(call::Message { agent_id, executor_id, data });
            Call { message, ..call_of(Type::Message, framework_id) }
        }
        _ => return Err(InvalidMessage::Unsupported(message.name.clone())),
    })
}

fn launch(wire: internal::LaunchTasksMessage) -> Call {
    let internal::LaunchTasksMessage { framework_id, tasks, filters, offer_ids } = wire;
    let filters = Some(filters);
    if tasks.is_empty() {
        let decline = Some(call::Decline { offer_ids, filters });
        return Call { decline, ..call_of(Type::Decline, framework_id) };
    }
    let operations = vec![v1::offer::Operation {
        r#type: Some(v1::offer::operation::Type::Launch.into()),
        launch: Some(v1::offer::operation::Launch { task_infos: tasks }),
        ..Default::default()
    }];
    let accept = Some(call::Accept { offer_ids, operations, filters });
    Call { accept, ..call_of(Type::Accept, framework_id) }
}

/// Returns a call that has only a type and a framework id.
#[must_use]
pub fn call_of(kind: Type, framework_id: v1::FrameworkId) -> Call {
    Call { framework_id: Some(framework_id), r#type: Some(kind.into()), ..Call::default() }
}

/// Encodes an event from the master with the pid `master`. Returns `None` for an event that v0
/// lacks, and for SUBSCRIBED, whose form depends on the request.
#[must_use]
pub fn encode(event: Event, framework_id: v1::FrameworkId, master: &str) -> Option<Message> {
    Some(match event.r#type() {
        event::Type::Offers => {
            let offers = event.offers?.offers;
            // The driver sends its messages for executors to these pids. The master forwards them.
            let pids = vec![master.to_owned(); offers.len()];
            Message::new(&internal::ResourceOffersMessage { offers, pids })
        }
        event::Type::Rescind => rescind(event.rescind?.offer_id),
        event::Type::Update => update(event.update?.status, framework_id, master),
        event::Type::Message => {
            let event::Message { agent_id, executor_id, data } = event.message?;
            Message::new(&internal::ExecutorToFrameworkMessage {
                agent_id,
                framework_id,
                executor_id,
                data,
            })
        }
        event::Type::Failure => {
            let failure = event.failure?;
            let agent_id = failure.agent_id?;
            match failure.executor_id.zip(failure.status) {
                Some((executor_id, status)) => Message::new(&internal::ExitedExecutorMessage {
                    agent_id,
                    framework_id,
                    executor_id,
                    status,
                }),
                None => Message::new(&internal::LostSlaveMessage { agent_id }),
            }
        }
        event::Type::Error => error(event.error?.message),
        event::Type::Unknown
        | event::Type::Subscribed
        | event::Type::Heartbeat
        | event::Type::InverseOffers
        | event::Type::RescindInverseOffer
        | event::Type::UpdateOperationStatus => return None,
    })
}

/// Encodes a status update from the master with the pid `master`.
#[must_use]
pub fn update(status: v1::TaskStatus, framework_id: v1::FrameworkId, master: &str) -> Message {
    // The driver lets a framework acknowledge only updates that have a pid. Any valid one will do.
    let pid = status.uuid.is_some().then(|| master.to_owned());
    let update = internal::StatusUpdate {
        framework_id,
        executor_id: status.executor_id.clone(),
        agent_id: status.agent_id.clone(),
        timestamp: status.timestamp(),
        uuid: status.uuid.clone(),
        status,
    };
    Message::new(&internal::StatusUpdateMessage { update, pid })
}

/// Encodes that an offer is no longer valid.
#[must_use]
pub fn rescind(offer_id: v1::OfferId) -> Message {
    Message::new(&internal::RescindResourceOfferMessage { offer_id })
}

/// Encodes an error, which aborts the driver.
#[must_use]
pub fn error(message: String) -> Message {
    Message::new(&internal::FrameworkErrorMessage { message })
}
