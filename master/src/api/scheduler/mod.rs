//! The Mesos v1 scheduler API, `POST /api/v1/scheduler`. It runs the checks that need no session,
//! in Mesos' order, and passes the call to the leader, which runs the rest. See
//! docs/mesos/scheduler-api.md.
//!
//! The checks are those of `operator/mod.rs`, in the realm `mesos-master-scheduler`. Every call but
//! SUBSCRIBE needs `framework_id`, the framework's principal and the current `Mesos-Stream-Id`, or
//! gets 400. A framework that is not subscribed gets 403.
//!
//! - `decode.rs`: decodes and validates a call
//! - `framework.rs`, `patterns.rs`: validate `FrameworkInfo` and offer constraints
//! - `subscribe.rs`, `encode/`: the event stream
//! - `calls.rs`, `accept.rs`: all other calls
//! - `outdated.rs`: task fields that need an upgraded agent
//! - `v0/`: the adapter for libmesos' scheduler driver

pub(crate) mod accept;
mod calls;
mod decode;
mod encode;
pub(crate) mod framework;
mod outdated;
mod patterns;
pub(crate) mod subscribe;
pub(super) mod v0;

use axum::body::Body;
use axum::response::Response;
use http::{HeaderName, Method, StatusCode};
use proto::mesos::v1::scheduler::call::Type;

use super::app::App;
use super::request::error::ApiError;
use super::request::redirect::LeaderLocation;
use super::request::{ApiRequest, negotiate};
use super::write::execute;
use crate::auth::Revocation;
use crate::leader::types::scheduler::SchedulerError;

/// The header that identifies a call's subscription.
const STREAM_ID: HeaderName = HeaderName::from_static("mesos-stream-id");

/// Handles `POST /api/v1/scheduler`.
pub(super) async fn call(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    require_leader(app, request).await?;
    if request.head.method != Method::POST {
        let received = request.head.method.clone();
        return Err(ApiError::MethodNotAllowed { allowed: &[Method::POST], received });
    }
    let (kind, call) = decode::decode(request).await?;
    decode::check(kind, &call, request.principal.as_ref())?;
    match kind {
        Type::Subscribe => {
            let media = negotiate::response_media(request.headers())?;
            // Unlike other streams, this one also ends with a secret from the credentials file.
            let principals = app.config.authenticator.principals();
            let revocation = request.principal.as_ref().map(|it| principals.revocation_of(it));
            Ok(Revocation::limit(revocation, subscribe::open(app, request, call, media).await?))
        }
        Type::UpdateFramework => calls::update(app, request, call).await,
        Type::ReconcileOperations => {
            negotiate::response_media(request.headers())?;
            calls::queue(app, request, kind, call).await
        }
        Type::Unknown => {
            calls::send(
                app,
                request,
                &call,
                crate::leader::types::scheduler::SchedulerRequest::Request,
            )
            .await?;
            Err(ApiError::NotImplemented("Calls of type UNKNOWN are not served".to_owned()))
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
        | Type::Suppress => calls::queue(app, request, kind, call).await,
    }
}

/// Checks leadership before method and body. Without a leader, the body is decoded first to decide
/// whether to wait briefly: SUBSCRIBE and malformed calls do not wait.
async fn require_leader(app: &App, request: &mut ApiRequest) -> Result<(), ApiError> {
    match app.leader_watch.leader_location() {
        LeaderLocation::Local(_) => Ok(()),
        LeaderLocation::Remote(_) => Err(app.not_leader_error(request)),
        LeaderLocation::Unknown => match decode::decode(request).await {
            Ok((kind, _)) if kind != Type::Subscribe => execute::require_leader(app, request).await,
            Ok(_) | Err(_) => Err(app.not_leader_error(request)),
        },
    }
}

/// Maps an error from the leader to an API error.
fn to_api_error(app: &App, request: &ApiRequest, error: SchedulerError) -> ApiError {
    match error {
        SchedulerError::NotSubscribed => ApiError::Forbidden(error.to_string()),
        SchedulerError::UnknownFramework
        | SchedulerError::WrongPrincipal(_)
        | SchedulerError::WrongStream(_)
        | SchedulerError::Invalid(_) => ApiError::bad_request(error.to_string()),
        SchedulerError::Propose(failure) => match ApiError::from(failure) {
            ApiError::NoLeader => app.not_leader_error(request),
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
