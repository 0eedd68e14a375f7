//! The fast path for small mutating `/api/v1` calls, the most frequent requests in a busy cluster.
//! They take microseconds and then only wait, so they run on the leader's runtime. Reads,
//! streams, large bodies and malformed calls use the general runtime. A misclassified request is
//! slower but gets the same response.
//!
//! Without it the masters use a fifth more CPU time per RESERVE
//! (`holdfast bench reserve --clients 512`).

use axum::response::Response;
use http::Request;
use proto::mesos::v1::master::Call;
use proto::mesos::v1::master::call::Type;
use schema::routes::Route;

use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::call_kind;
use crate::api::request::error::ApiError;
use crate::api::request::small_call;
use crate::api::{operator, repeat};
use crate::auth::Realm;

/// Returns whether the request head qualifies for the fast path.
pub(crate) fn is_eligible<B>(request: &Request<B>) -> bool {
    small_call::matches_head(request.method(), request.uri(), request.headers())
        && !edge::auth::cross_site::is_refused(request)
}

/// Decodes the call into the request, and returns whether it is mutating.
pub(crate) async fn decode_mutating(request: &mut ApiRequest) -> bool {
    request.call = operator::decode(request).await.ok();
    request.call_type.is_some_and(call_kind::is_mutating)
}

/// Authenticates and executes a mutating call, as `dispatch` and `operator::call` would.
pub(crate) async fn execute(
    app: &App,
    request: &mut ApiRequest,
    kind: Type,
    call: Box<Call>,
) -> Result<Response, ApiError> {
    request.principal = app.authenticate(request, Realm::Readwrite).await?;
    repeat::prepare(app, request, Route::OperatorCall).await?;
    operator::mutate(app, request, kind, call).await
}
