//! Encodes scheduler events as RecordIO records, in the resource format that the framework's
//! capabilities require.

use axum::body::Bytes;
use edge::media::Media;
use proto::convert;
use proto::convert::offer::{OfferFormat, OfferParts};
use proto::mesos::v1;
use proto::mesos::v1::scheduler::Event;
use proto::mesos::v1::scheduler::event::{
    Error, Failure, InverseOffers, Message, Offers, Rescind, RescindInverseOffer, Subscribed, Type,
    Update, UpdateOperationStatus,
};
use resources::types::id::{AgentId, ExecutorId};

use crate::api::render::records;
use crate::leader::types::scheduler::{InverseOffer, Offer, SchedulerEvent};
use crate::state::command::{FeedbackState, Notice, OperationStatus};
use crate::state::operations::OperationState;

/// The heartbeat interval announced to clients.
const HEARTBEAT_SECONDS: f64 = 15.0;

/// Encodes the events of one stream.
pub(super) struct Encoder {
    media: Media,
    master: Option<v1::MasterInfo>,
    /// The framework's wire format. Set by the first event; a rejected stream never needs it.
    format: Option<OfferFormat>,
}

impl Encoder {
    pub(super) const fn new(media: Media, master: Option<v1::MasterInfo>) -> Self {
        Self { media, master, format: None }
    }

    pub(super) const fn media(&self) -> Media {
        self.media
    }

    /// Encodes an event, or returns `None` for one that only changes the format.
    pub(super) fn record(&mut self, event: SchedulerEvent) -> Option<Bytes> {
        if let SchedulerEvent::Offers(offers) = &event {
            let offers: Vec<_> = offers.iter().map(offer_parts).collect();
            return Some(proto::recordio::frame(&match self.media {
                Media::Json => self.format?.json_event(&offers),
                Media::Protobuf => self.format?.protobuf_event(&offers),
            }));
        }
        let event = self.event(event)?;
        Some(records::frame(self.media, &event))
    }

    /// Like `record`, without the serialization.
    pub(super) fn event(&mut self, event: SchedulerEvent) -> Option<Event> {
        Some(match event {
            SchedulerEvent::Subscribed(framework_id, info) => {
                self.format = Some(OfferFormat::of(&info));
                let subscribed = Subscribed {
                    framework_id: v1::FrameworkId { value: framework_id.to_string() },
                    heartbeat_interval_seconds: Some(HEARTBEAT_SECONDS),
                    master_info: self.master.take(),
                };
                Event { subscribed: Some(subscribed), ..event_of(Type::Subscribed) }
            }
            SchedulerEvent::Updated(info) => {
                self.format = Some(OfferFormat::of(&info));
                return None;
            }
            SchedulerEvent::Heartbeat => event_of(Type::Heartbeat),
            SchedulerEvent::Offers(offers) => {
                let format = self.format?;
                let offers = offers.iter().map(|item| format.offer(&offer_parts(item))).collect();
                Event { offers: Some(Offers { offers }), ..event_of(Type::Offers) }
            }
            SchedulerEvent::Rescind(offer_id) => {
                let offer_id = v1::OfferId { value: offer_id.to_string() };
                Event { rescind: Some(Rescind { offer_id }), ..event_of(Type::Rescind) }
            }
            SchedulerEvent::InverseOffers(offers) => {
                let inverse_offers = offers.iter().map(inverse_offer).collect();
                let inverse_offers = Some(InverseOffers { inverse_offers });
                Event { inverse_offers, ..event_of(Type::InverseOffers) }
            }
            SchedulerEvent::RescindInverse(offer_id) => {
                let inverse_offer_id = v1::OfferId { value: offer_id.to_string() };
                let rescind_inverse_offer = Some(RescindInverseOffer { inverse_offer_id });
                Event { rescind_inverse_offer, ..event_of(Type::RescindInverseOffer) }
            }
            SchedulerEvent::Notice(notice) => self.notice(*notice),
            SchedulerEvent::Message { agent_id, executor, data } => {
                let message = Message {
                    agent_id: agent(&agent_id),
                    executor_id: executor_id(&executor.executor_id),
                    data: Bytes::copy_from_slice(data.as_bytes()),
                };
                Event { message: Some(message), ..event_of(Type::Message) }
            }
        })
    }

    fn notice(&self, notice: Notice) -> Event {
        match notice {
            Notice::Task(status) => {
                let update = Update { status: convert::status::to_wire(&status) };
                Event { update: Some(update), ..event_of(Type::Update) }
            }
            Notice::Operation(status) => {
                let update = UpdateOperationStatus { status: self.operation(&status) };
                Event {
                    update_operation_status: Some(update),
                    ..event_of(Type::UpdateOperationStatus)
                }
            }
            Notice::ExecutorExited { agent_id, exit } => failure(Failure {
                agent_id: Some(agent(&agent_id)),
                executor_id: Some(executor_id(&exit.executor.executor_id)),
                status: Some(exit.status),
            }),
            Notice::AgentLost(agent_id) => {
                failure(Failure { agent_id: Some(agent(&agent_id)), ..Failure::default() })
            }
            Notice::Error(message) => {
                Event { error: Some(Error { message }), ..event_of(Type::Error) }
            }
        }
    }

    fn operation(&self, status: &OperationStatus) -> v1::OperationStatus {
        let converted = self.format.map(|format| format.resources(&status.converted));
        v1::OperationStatus {
            operation_id: Some(v1::OperationId {
                value: status.framework_operation_id.to_string(),
            }),
            state: operation_state(status.state).into(),
            message: status.message.clone(),
            converted_resources: converted.unwrap_or_default(),
            uuid: status.uuid.map(|uuid| v1::Uuid { value: uuid.0.to_vec().into() }),
            // As in Mesos, an operation that the master rejects has no agent.
            agent_id: status
                .agent_id
                .as_ref()
                .filter(|_| status.state != FeedbackState::Error)
                .map(agent),
            resource_provider_id: None,
        }
    }
}

fn event_of(kind: Type) -> Event {
    Event { r#type: Some(kind.into()), ..Event::default() }
}

fn failure(failure: Failure) -> Event {
    Event { failure: Some(failure), ..event_of(Type::Failure) }
}

fn agent(id: &AgentId) -> v1::AgentId {
    v1::AgentId { value: id.to_string() }
}

fn executor_id(id: &ExecutorId) -> v1::ExecutorId {
    v1::ExecutorId { value: id.to_string() }
}

fn offer_parts(offer: &Offer) -> OfferParts<'_> {
    let unavailability = offer.unavailability.as_ref();
    OfferParts {
        offer_id: &offer.offer_id,
        framework_id: &offer.framework_id,
        role: &offer.role,
        agent_id: &offer.agent_id,
        agent: &offer.agent,
        resources: offer.resources.iter().collect(),
        executor_ids: &offer.executor_ids,
        unavailability: unavailability.map(convert::maintenance::unavailability_to_wire),
    }
}

fn inverse_offer(offer: &InverseOffer) -> v1::InverseOffer {
    v1::InverseOffer {
        id: v1::OfferId { value: offer.offer_id.to_string() },
        url: Some(convert::offer::url(&offer.agent)),
        framework_id: v1::FrameworkId { value: offer.framework_id.to_string() },
        agent_id: Some(agent(&offer.agent_id)),
        unavailability: convert::maintenance::unavailability_to_wire(&offer.unavailability),
        resources: Vec::new(),
    }
}

const fn operation_state(state: FeedbackState) -> v1::OperationState {
    match state {
        FeedbackState::Recorded(OperationState::Pending) => v1::OperationState::OperationPending,
        FeedbackState::Recorded(OperationState::Finished) => v1::OperationState::OperationFinished,
        FeedbackState::Recorded(OperationState::Failed) => v1::OperationState::OperationFailed,
        FeedbackState::Error => v1::OperationState::OperationError,
        FeedbackState::Dropped => v1::OperationState::OperationDropped,
        FeedbackState::Unreachable => v1::OperationState::OperationUnreachable,
        FeedbackState::GoneByOperator | FeedbackState::Recorded(OperationState::GoneByOperator) => {
            v1::OperationState::OperationGoneByOperator
        }
        FeedbackState::Unknown => v1::OperationState::OperationUnknown,
    }
}

#[cfg(test)]
mod tests;
