//! A v1 subscription that is held on behalf of a driver, with the calls on it.

use std::collections::BTreeSet;

use edge::media::Media;
use http::HeaderValue;
use proto::mesos::v1::scheduler::call::{self, Type};
use proto::mesos::v1::scheduler::{Call, Event};
use proto::mesos::{internal, v1};
use proto::v0::Message;
use proto::v0::scheduler::call_of;
use resources::types::id::FrameworkId;
use tokio::sync::mpsc;

use super::api_request;
use super::table::Key;
use crate::api::app::App;
use crate::api::render::v1_messages;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::scheduler::encode::Encoder;
use crate::api::scheduler::{STREAM_ID, calls, decode, subscribe, to_api_error};
use crate::leader::Consistency;
use crate::leader::types::scheduler::{SchedulerEvent, SubscribeRequest};
use crate::state::command::{self, Notice};
use crate::state::frameworks::Framework;

pub(super) struct Subscription {
    pub(super) framework_id: FrameworkId,
    /// The framework's epoch, which the next subscription at any master raises.
    pub(super) epoch: u64,
    /// The ids of the offers that the driver holds.
    offers: BTreeSet<String>,
    /// Whether the driver was aborted.
    pub(super) is_deactivated: bool,
    /// Has the principal and the stream id.
    request: ApiRequest,
    /// `None` after the leader has closed the stream.
    events: Option<mpsc::Receiver<SchedulerEvent>>,
    encoder: Encoder,
    master_info: v1::MasterInfo,
}

impl Subscription {
    /// Subscribes. A client error is final; after any other, the attempt can be repeated.
    pub(super) async fn open(
        app: &App,
        key: &Key,
        subscribe: SubscribeRequest,
    ) -> Result<Box<Self>, ApiError> {
        let mut request = api_request(key);
        request.principal.clone_from(&subscribe.principal);
        let stream_id = HeaderValue::from_str(subscribe.stream_id.as_str());
        request.head.headers.insert(STREAM_ID, stream_id.expect("a UUID is a valid header"));
        let events = app.handle.subscribe(subscribe).await;
        let mut events = events.map_err(|error| to_api_error(app, &request, error))?;
        let (framework_id, info) = match events.recv().await {
            Some(SchedulerEvent::Subscribed(framework_id, info)) => (framework_id, info),
            Some(SchedulerEvent::Notice(notice)) => match *notice {
                Notice::Error(reason) => return Err(ApiError::bad_request(reason)),
                _ => return Err(ApiError::NoLeader),
            },
            _ => return Err(ApiError::NoLeader),
        };
        let mut encoder = Encoder::new(Media::Protobuf, None);
        encoder.event(SchedulerEvent::Updated(info));
        let view = app.view(&request, Consistency::Stale).await?;
        let master = v1_messages::master(&view, &app.config).get_master;
        Ok(Box::new(Self {
            epoch: view.state.framework(&framework_id).map_or(0, |framework| framework.epoch),
            framework_id,
            offers: BTreeSet::new(),
            is_deactivated: false,
            request,
            events: Some(events),
            encoder,
            master_info: master.and_then(|master| master.master_info).unwrap_or_default(),
        }))
    }

    /// Returns the request that subscribes the framework again without changing it.
    pub(super) fn renewal(&self, framework: &Framework) -> SubscribeRequest {
        SubscribeRequest {
            framework_id: Some(framework.id.clone()),
            subscription: command::Subscription {
                info: (*framework.info).clone(),
                suppressed: framework.suppressed.clone(),
                constraints: framework.constraints.clone(),
            },
            principal: self.request.principal.clone(),
            source: self.request.source.clone(),
            stream_id: subscribe::fresh_stream_id(),
        }
    }

    pub(super) const fn has_stream(&self) -> bool {
        self.events.is_some()
    }

    pub(super) fn wire_id(&self) -> v1::FrameworkId {
        v1::FrameworkId { value: self.framework_id.to_string() }
    }

    /// Returns the reply to a SUBSCRIBE, which differs for a driver that was subscribed before.
    pub(super) fn confirmation(&self, is_new_driver: bool) -> Message {
        let (framework_id, master_info) = (self.wire_id(), self.master_info.clone());
        if is_new_driver {
            Message::new(&internal::FrameworkRegisteredMessage { framework_id, master_info })
        } else {
            Message::new(&internal::FrameworkReregisteredMessage { framework_id, master_info })
        }
    }

    /// Returns the next event, or `None` when the stream has ended. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Box<Event>> {
        while let Some(event) = self.events.as_mut()?.recv().await {
            let Some(event) = self.encoder.event(event) else { continue };
            let offers = event.offers.iter().flat_map(|offers| &offers.offers);
            self.offers.extend(offers.map(|offer| offer.id.value.clone()));
            if let Some(rescind) = &event.rescind {
                self.offers.remove(&rescind.offer_id.value);
            }
            return Some(Box::new(event));
        }
        self.events = None;
        None
    }

    /// Executes a call other than SUBSCRIBE.
    pub(super) async fn call(&mut self, app: &App, call: Box<Call>) -> Result<(), ApiError> {
        let accepted = call.accept.iter().flat_map(|accept| &accept.offer_ids);
        for id in accepted.chain(call.decline.iter().flat_map(|decline| &decline.offer_ids)) {
            self.offers.remove(&id.value);
        }
        let (kind, request) = (call.r#type(), &self.request);
        decode::check(kind, &call, request.principal.as_ref())?;
        let outcome = match kind {
            Type::UpdateFramework => Box::pin(calls::update(app, request, *call)).await,
            Type::Unknown | Type::ReconcileOperations => {
                Err(ApiError::bad_request("v0 has no call of this type"))
            }
            _ => Box::pin(calls::queue(app, request, kind, *call)).await,
        };
        if let Err(failure) = &outcome {
            app.audit_buffer.record_call(request, kind.as_str_name(), failure);
        }
        outcome.map(drop)
    }

    /// Returns offers to the allocator.
    pub(super) async fn decline(&mut self, app: &App, offer_ids: Vec<v1::OfferId>) {
        let filters = Some(v1::Filters { refuse_seconds: Some(0.0) });
        let decline = Some(call::Decline { offer_ids, filters });
        let call = Box::new(Call { decline, ..call_of(Type::Decline, self.wire_id()) });
        // It fails if the stream has ended, which also withdraws the offers.
        let _ = self.call(app, call).await;
    }

    /// Forgets the offers that the driver holds, and returns their ids.
    pub(super) fn take_offers(&mut self) -> Vec<v1::OfferId> {
        std::mem::take(&mut self.offers).into_iter().map(|value| v1::OfferId { value }).collect()
    }
}

/// Returns a status without a state for each task of an ACCEPT, in case the whole call fails.
pub(super) fn launch_statuses(accept: &call::Accept) -> Vec<v1::TaskStatus> {
    let tasks = accept.operations.iter().flat_map(|operation| {
        let grouped = operation.launch_group.iter().flat_map(|launch| &launch.task_group.tasks);
        operation.launch.iter().flat_map(|launch| &launch.task_infos).chain(grouped)
    });
    let status = |task: &v1::TaskInfo| v1::TaskStatus {
        task_id: task.task_id.clone(),
        agent_id: Some(task.agent_id.clone()),
        source: Some(v1::task_status::Source::Master.into()),
        timestamp: std::time::UNIX_EPOCH.elapsed().ok().map(|time| time.as_secs_f64()),
        ..Default::default()
    };
    tasks.map(status).collect()
}
