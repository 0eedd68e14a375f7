//! The Mesos v1 scheduler API, `POST /api/v1/scheduler`. It runs the checks that need no session,
//! in Mesos' order, and passes the call to the leader, which runs the rest. See
//! docs/reference/scheduler-api.md.
//!
//! - `decode.rs`: decodes and validates a call
//! - `framework.rs`, `patterns.rs`: validate `FrameworkInfo` and offer constraints
//! - `subscribe.rs`, `encode/`: the event stream
//! - `calls.rs`, `accept.rs`: all other calls

mod accept;
mod calls;
mod decode;
mod encode;
mod framework;
mod patterns;
mod subscribe;

use axum::body::Body;
use axum::response::Response;
use http::{HeaderName, Method, StatusCode};
use proto::mesos::v1::scheduler::call::Type;

use super::App;
use super::request::error::Failure;
use super::request::redirect::Standing;
use super::request::{Incoming, negotiate};
use super::write::execute;
use crate::leader::types::scheduler::SchedulerRefusal;

/// The header that identifies a call's subscription.
const STREAM_ID: HeaderName = HeaderName::from_static("mesos-stream-id");

/// Handles `POST /api/v1/scheduler`.
pub(super) async fn call(app: &App, incoming: &mut Incoming) -> Result<Response, Failure> {
    admit(app, incoming).await?;
    if incoming.head.method != Method::POST {
        let received = incoming.head.method.clone();
        return Err(Failure::MethodNotAllowed { allowed: &[Method::POST], received });
    }
    let (kind, call) = decode::decode(incoming).await?;
    decode::check(kind, &call, incoming.principal.as_ref())?;
    match kind {
        Type::Subscribe => {
            let media = negotiate::of_response(incoming.headers())?;
            subscribe::open(app, incoming, call, media).await
        }
        Type::UpdateFramework => calls::update(app, incoming, call).await,
        Type::ReconcileOperations => {
            negotiate::of_response(incoming.headers())?;
            calls::queue(app, incoming, kind, call).await
        }
        Type::Unknown => {
            calls::ask(app, incoming, &call, crate::leader::types::scheduler::Ask::Nothing).await?;
            Err(Failure::NotImplemented("Calls of type UNKNOWN are not served".to_owned()))
        }
        Type::Teardown
        | Type::Accept
        | Type::Decline
        | Type::AcceptInverseOffers
        | Type::DeclineInverseOffers
        | Type::Revive
        | Type::Kill
        | Type::Shutdown
        | Type::Acknowledge
        | Type::AcknowledgeOperationStatus
        | Type::Reconcile
        | Type::Message
        | Type::Request
        | Type::Suppress => calls::queue(app, incoming, kind, call).await,
    }
}

/// Checks leadership before method and body. Without a leader, the body is decoded first to decide
/// whether to wait briefly: SUBSCRIBE and malformed calls do not wait.
async fn admit(app: &App, incoming: &mut Incoming) -> Result<(), Failure> {
    match app.gate.standing() {
        Standing::Here(_) => Ok(()),
        Standing::Elsewhere(_) => Err(app.not_here(incoming)),
        Standing::Nowhere => match decode::decode(incoming).await {
            Ok((kind, _)) if kind != Type::Subscribe => execute::admit(app, incoming).await,
            Ok(_) | Err(_) => Err(app.not_here(incoming)),
        },
    }
}

/// Maps an error from the leader to an API error.
fn refused(app: &App, incoming: &Incoming, refusal: SchedulerRefusal) -> Failure {
    match refusal {
        SchedulerRefusal::NotSubscribed => Failure::Forbidden(refusal.to_string()),
        SchedulerRefusal::UnknownFramework
        | SchedulerRefusal::OtherPrincipal(_)
        | SchedulerRefusal::OtherStream(_)
        | SchedulerRefusal::Invalid(_) => Failure::bad_request(refusal.to_string()),
        SchedulerRefusal::Propose(failure) => match Failure::from(failure) {
            Failure::NoLeader => app.not_here(incoming),
            other => other,
        },
    }
}

/// Returns a response without a body or content type.
fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}
