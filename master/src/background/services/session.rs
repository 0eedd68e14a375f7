//! The subscription of one service's framework, and the execution of a plan through it. All calls
//! are validated and authorized as the service's principal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use proto::mesos::v1;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::task::TaskStatus;
use resources::types::id::{AgentId, StreamId};
use tokio::sync::Notify;
use tokio::sync::mpsc::Receiver;

use super::{extras, wire};
use crate::allocator::types::REFUSE_DEFAULT;
use crate::api::App;
use crate::api::scheduler::accept::validate_accept;
use crate::api::scheduler::framework::{self, Defaults, FrameworkDescription};
use crate::api::scheduler::subscribe::fresh_stream_id;
use crate::leader::types::scheduler::{
    Offer, SchedulerCall, SchedulerError, SchedulerEvent, SchedulerRequest, SubscribeRequest,
};
use crate::leader::{Caller, Mutation, Request, RequestError};
use crate::services::offers::Acceptance;
use crate::services::plan::{Flow, Plan};
use crate::state::StateSnapshot;
use crate::state::command::accept::{Accept, Step};
use crate::state::command::service::{ServiceAction, ServiceCommand};
use crate::state::command::{CommandKind, Notice, SourceAddr, Subscription};
use crate::state::services::{Service, framework_name};

/// Maximum number of calls of one service in flight.
const CALLS_IN_FLIGHT_MAX: usize = 128;

/// The services whose sessions have events, so that no other session needs to be polled.
#[derive(Default)]
pub(super) struct Wakeups {
    names: Mutex<BTreeSet<String>>,
    added: Notify,
}

struct SessionWaker(Arc<Wakeups>, String);

impl Wake for SessionWaker {
    fn wake(self: Arc<Self>) {
        let Self(wakeups, name) = &*self;
        wakeups.names.lock().insert(name.clone());
        wakeups.added.notify_one();
    }
}

impl Wakeups {
    pub(super) fn waker(self: &Arc<Self>, service: &str) -> Waker {
        Arc::new(SessionWaker(Arc::clone(self), service.to_owned())).into()
    }

    pub(super) async fn wait(&self) {
        self.added.notified().await;
    }

    pub(super) fn take(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.names.lock())
    }
}

/// An open subscription, with the events that the next pass handles. The leader bounds both lists:
/// it offers each resource once, and an agent sends a task's next status only after an
/// acknowledgement.
pub(super) struct Session {
    /// The info that the framework subscribed with.
    pub(super) info: v1::FrameworkInfo,
    pub(super) stream_id: StreamId,
    events: Receiver<SchedulerEvent>,
    waker: Waker,
    pub(super) offers: Vec<Offer>,
    pub(super) statuses: Vec<TaskStatus>,
    pub(super) is_closed: bool,
}

/// Validates and authorizes the subscription of a framework, with all roles suppressed.
pub(super) fn subscription(app: &App, info: v1::FrameworkInfo) -> Result<Subscription, String> {
    let suppressed_roles = info.roles.clone();
    let description = FrameworkDescription { info, suppressed_roles, offer_constraints: None };
    let subscription = framework::subscription(app, description, &Defaults::Nothing)?;
    framework::authorize(app, &subscription).map_err(|forbidden| forbidden.to_string())?;
    Ok(subscription)
}

fn source(service: &Service) -> SourceAddr {
    SourceAddr(framework_name(service.name()).as_str().into())
}

impl Session {
    /// Subscribes. Once this returns, the state has the outcome of all earlier calls.
    pub(super) async fn open(app: &App, service: &Service, waker: Waker) -> Result<Self, String> {
        let (info, stream_id) = (wire::framework_info(service), fresh_stream_id());
        let request = SubscribeRequest {
            framework_id: Some(service.framework_id.clone()),
            subscription: subscription(app, info.clone())?,
            principal: service.principal.clone(),
            source: source(service),
            stream_id: stream_id.clone(),
        };
        let mut events = app.handle.subscribe(request).await.map_err(|it| it.to_string())?;
        match events.recv().await {
            Some(SchedulerEvent::Subscribed(..)) => {
                let (offers, statuses) = (Vec::new(), Vec::new());
                // The first poll registers the waker.
                waker.wake_by_ref();
                Ok(Self { info, stream_id, events, waker, offers, statuses, is_closed: false })
            }
            Some(SchedulerEvent::Notice(refusal)) => Err(refusal.to_string()),
            Some(_) | None => Err("the leader closed the stream".to_owned()),
        }
    }

    /// Takes the events that have arrived. Returns whether any calls for a pass.
    pub(super) fn take_events(&mut self) -> bool {
        while !self.is_closed
            && let Poll::Ready(event) = self.events.poll_recv(&mut Context::from_waker(&self.waker))
        {
            match event {
                None => self.is_closed = true,
                Some(SchedulerEvent::Offers(offers)) => self.offers.extend(offers),
                Some(SchedulerEvent::Rescind(id)) => self.offers.retain(|it| it.offer_id != id),
                Some(SchedulerEvent::Notice(notice)) => {
                    if let Notice::Task(status) = *notice {
                        self.statuses.push(status);
                    }
                }
                // An instance stays with its volumes, so inverse offers get no answer.
                Some(_) => {}
            }
        }
        self.is_closed || !self.offers.is_empty() || !self.statuses.is_empty()
    }
}

/// A call that did not succeed.
pub(super) enum Failure {
    /// The session is over, or the outcome of a call is unknown.
    Session,
    /// Validation or the ACLs refused the ACCEPT for these instances.
    Refused(Vec<u32>, String),
    /// The leader or the state rejected it.
    Rejected(Vec<u32>, String),
    /// Resources could not be unreserved.
    Release(String),
}

/// Makes the calls of one service.
#[derive(Clone, Copy)]
pub(super) struct Executor<'a> {
    pub(super) app: &'a App,
    pub(super) state: &'a Arc<StateSnapshot>,
    pub(super) service: &'a Service,
    /// Without a subscription, only commands and releases are made.
    pub(super) stream_id: Option<&'a StreamId>,
}

type Call<'a> = BoxFuture<'a, Result<(), Failure>>;

impl<'a> Executor<'a> {
    /// Acknowledges the statuses, executes the plan, and returns once every call is answered.
    pub(super) async fn execute(self, plan: Plan, statuses: Vec<TaskStatus>) -> Vec<Failure> {
        let Plan { actions, kills, releases, accepts, declines, flow } = plan;
        let mut calls: Vec<Call<'a>> = Vec::new();
        for TaskStatus { agent_id, task_id, uuid, .. } in statuses {
            if let Some((agent_id, uuid)) = agent_id.zip(uuid) {
                calls.push(self.call(SchedulerRequest::Acknowledge { agent_id, task_id, uuid }));
            }
        }
        if !declines.is_empty() {
            let (offer_ids, refuse) = (declines, REFUSE_DEFAULT);
            calls.push(self.call(SchedulerRequest::Decline { offer_ids, refuse }));
        }
        for task_id in kills {
            calls.push(self.call(SchedulerRequest::Kill { task_id, agent_id: None, grace: None }));
        }
        calls.extend(accepts.into_iter().map(|call| self.accept(call).boxed()));
        calls.extend(actions.into_iter().map(|action| self.command(action).boxed()));
        calls.extend(releases.into_iter().map(|(id, list)| self.release(id, list).boxed()));
        let results = stream::iter(calls).buffer_unordered(CALLS_IN_FLIGHT_MAX);
        let mut results: Vec<Result<(), Failure>> = results.collect().await;
        if let Some(flow) = flow {
            let request = match flow {
                Flow::Revive => SchedulerRequest::Revive(Default::default()),
                Flow::Demand(demands) => SchedulerRequest::Demand(demands),
                Flow::Suppress => SchedulerRequest::Suppress(Default::default()),
            };
            results.push(self.call(request).await);
        }
        results.into_iter().filter_map(Result::err).collect()
    }

    fn call(self, request: SchedulerRequest) -> Call<'a> {
        self.call_for(Vec::new(), request)
    }

    /// Makes a call that reserves for these instances, or launches them.
    fn call_for(self, indexes: Vec<u32>, request: SchedulerRequest) -> Call<'a> {
        Box::pin(async move {
            let Some(stream_id) = self.stream_id else { return Ok(()) };
            let call = SchedulerCall {
                framework_id: self.service.framework_id.clone(),
                stream_id: Some(stream_id.clone()),
                principal: self.service.principal.clone(),
                source: source(self.service),
                request,
            };
            self.app.handle.scheduler_call(call).await.map_err(|error: SchedulerError| {
                tracing::debug!(service = self.service.name(), %error, "a scheduler call failed");
                match error {
                    SchedulerError::Invalid(text) if !indexes.is_empty() => {
                        Failure::Rejected(indexes, text)
                    }
                    _ => Failure::Session,
                }
            })
        })
    }

    /// Sends an ACCEPT if all of it is permitted, so that a refused launch reserves nothing.
    async fn accept(self, call: Acceptance) -> Result<(), Failure> {
        let (state, framework_id) = (Arc::clone(self.state), &self.service.framework_id);
        let is_disk_full = self.app.handle.is_disk_full() && !call.operations.is_empty();
        let place = call.offer_ids.is_empty().then(|| (call.agent_id.clone(), call.role.clone()));
        let validated = validate_accept(self.app, state, framework_id, wire::accept(&call), place);
        let validated = validated.await.map_err(|invalid| invalid.to_string());
        let attach =
            |request| extras::attach(self.app, self.service, self.state.level(), &call, request);
        let error = match validated.and_then(attach) {
            Err(error) => error,
            Ok(_) if is_disk_full => "the disks of the masters are full".to_owned(),
            Ok(request) => match (first_refusal(&request), request) {
                (Some(error), _) => error,
                (None, SchedulerRequest::Accept { steps, .. }) if call.offer_ids.is_empty() => {
                    let Acceptance { agent_id, role, reserved: offered, indexes, .. } = call;
                    let framework_id = framework_id.clone();
                    let accept = Accept { framework_id, agent_id, role, offered, steps };
                    let request = SchedulerRequest::UseReserved(Box::new(accept));
                    return self.call_for(indexes, request).await;
                }
                (None, request) => return self.call_for(call.indexes, request).await,
            },
        };
        let (offer_ids, refuse) = (call.offer_ids, REFUSE_DEFAULT);
        self.call(SchedulerRequest::Decline { offer_ids, refuse }).await?;
        Err(Failure::Refused(call.indexes, error))
    }

    async fn request(self, kind: Mutation) -> Result<(), RequestError> {
        let (principal, source) = (self.service.principal.clone(), source(self.service));
        let request = Request::new(Caller { principal, source, key: None, details: None }, kind);
        self.app.handle.execute(request).await.map(drop)
    }

    async fn command(self, action: ServiceAction) -> Result<(), Failure> {
        let name = self.service.name().to_owned();
        let command = Box::new(ServiceCommand {
            name,
            authorized_role: None,
            action,
            overrides_budget: false,
        });
        tracing::info!("{command}");
        let result = self.request(Mutation::Admin(CommandKind::Service(command))).await;
        result.map_err(|_| Failure::Session)
    }

    async fn release(self, agent_id: AgentId, resources: Vec<Resource>) -> Result<(), Failure> {
        let operation = Operation::Unreserve { resources };
        let failure = |error: String| Failure::Release(format!("cannot unreserve: {error}"));
        let principal = self.service.principal.as_ref();
        let permitted = self.app.config.authorizer.operation(principal, &operation, |_| None);
        permitted.map_err(|forbidden| failure(forbidden.to_string()))?;
        match self.request(Mutation::Operate(agent_id, operation)).await {
            Ok(()) => Ok(()),
            Err(RequestError::Rejected(rejection)) => Err(failure(rejection.to_string())),
            Err(RequestError::Propose(_)) => Err(Failure::Session),
        }
    }
}

/// Returns the first error that validation attached to a step.
fn first_refusal(request: &SchedulerRequest) -> Option<String> {
    let SchedulerRequest::Accept { steps, .. } = request else { return None };
    steps.iter().find_map(|step| match step {
        Step::Operate { operation, .. } => operation.clone().err(),
        Step::Launch { tasks } => tasks.iter().find_map(|it| Some(it.refused.clone()?.message)),
        Step::LaunchGroup { refused, .. } => refused.clone().map(|refusal| refusal.message),
    })
}
