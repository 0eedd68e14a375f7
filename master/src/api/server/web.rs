//! Requests from browsers: the mount point of the web UI, and the refusal of cross-site requests.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use futures::future::BoxFuture;

use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::{ApiError, ErrorFormat};
use crate::api::{finish, handle_request};
use crate::state::command::SourceAddr;

/// This master's public HTTP API, called in process on behalf of one client. It does not
/// support SUBSCRIBE, whose body needs the chunk writer.
pub type LocalApi = Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>;

/// The handler of `/` and `/ui/`. Its only access to the master is the public API.
pub type WebUi = Arc<dyn Fn(Request, LocalApi) -> BoxFuture<'static, Response> + Send + Sync>;

pub(super) fn is_ui_path(path: &str) -> bool {
    matches!(path, "/" | "/ui") || path.starts_with("/ui/")
}

pub(super) fn local_api(app: Arc<App>, source: SourceAddr) -> LocalApi {
    Arc::new(move |request| {
        let (app, request) = (Arc::clone(&app), ApiRequest::new(request, source.clone()));
        Box::pin(async move { handle_request(&app, request).await })
    })
}

/// Audits a cross-site request and responds with 403.
pub(super) async fn refuse(app: &App, request: ApiRequest) -> Response {
    let error = ApiError::Forbidden(edge::auth::cross_site::REFUSAL.to_owned());
    let format = ErrorFormat::of(request.headers());
    app.audit_buffer.record(&request, Some(&error));
    request.discard().await;
    finish(app, format, Err(error))
}
