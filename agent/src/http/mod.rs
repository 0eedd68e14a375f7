//! The agent's HTTP server. This file routes each request after authenticating and authorizing it.
//! Endpoints read a snapshot of the agent (`View`), and those that need one return 503 until
//! recovery has finished.
//!
//! - `listener.rs`: connections, TLS and timeouts
//! - `access.rs`: authentication and ACL filtering
//! - `api.rs`, `render.rs`, `process.rs`: the v1 agent API
//! - `nested/`: its calls for nested containers
//! - `probe.rs`: connects back to a master that tests its paths
//! - `executor.rs`: the executor API
//! - `v0/`: the adapter for libmesos' executor driver
//! - `state.rs`, `frameworks.rs`: `/state`
//! - `scrape.rs`: the metrics
//! - `volumes/`: export and import of volumes
//! - `containers.rs`: `/containers` and `/monitor/statistics`
//! - `files.rs`, `task_log.rs`: `/files/*`
//!
//! Request bodies are limited to 8 MiB. Unsupported v1 calls return 501.

mod access;
mod api;
mod containers;
mod executor;
mod files;
mod frameworks;
mod listener;
mod nested;
mod probe;
mod process;
mod render;
mod scrape;
mod state;
mod task_log;
mod v0;
mod volumes;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use edge::auth::{Revocation, Viewer};
use edge::capacity::Call;
use edge::encoding::InvalidEncoding;
use edge::files::Endpoint;
use edge::timeouts::{BODY_TIME_MAX, BODY_TIMEOUT_MESSAGE};
use edge::verbosity::Verbosity;
use proto::convert::agent::{LEADER_HINT_PATH, PROBE_PATH};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Duration, timeout};

use axum::http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};

pub(crate) use self::listener::serve;
use crate::config::Access;
use crate::config::images::ImageConfig;
use crate::core::volume_locks::Activity;
use crate::driver::{Handle, State, View};
use crate::exec::nested::Containers;
use crate::startup::progress::Progress;

/// Maximum size of a request body.
const BODY_BYTES_MAX: usize = 8 << 20;
/// The libprocess name of a Mesos agent, plain and percent-encoded.
const PREFIXES: [&str; 2] = ["/slave(1)", "/slave%281%29"];

/// Media type of `/metrics`.
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The state shared by all requests.
#[derive(Debug)]
pub(crate) struct Server {
    /// The driver; `None` until the checkpoint has been read.
    pub(crate) driver: watch::Receiver<Option<Handle>>,
    /// Flags with their values.
    pub(crate) flags: std::collections::BTreeMap<String, String>,
    /// Authentication and authorization.
    pub(crate) access: Access,
    /// Reaches the leader, which checks the tickets for volumes.
    pub(crate) masters: crate::session::MasterClient,
    pub(crate) probes: probe::Probes,
    /// The progress of recovery.
    pub(crate) progress: Arc<Progress>,
    /// The start time of the process.
    pub(crate) started_at: SystemTime,
    /// The work directory, which holds sandboxes and volumes.
    pub(crate) work_dir: PathBuf,
    /// The log file served as `/slave/log`.
    pub(crate) log_file: Option<PathBuf>,
    /// The log level, adjustable at run time.
    pub(crate) verbosity: Verbosity,
    /// The nested containers.
    pub(crate) nested: Containers,
    /// The image store, if there is one.
    pub(crate) images: Option<ImageConfig>,
}

impl Server {
    fn uptime(&self) -> Duration {
        self.started_at.elapsed().unwrap_or_default()
    }
}

/// Handles a request, and abandons it if its credential is revoked.
async fn dispatch(server: &Server, request: Request) -> Response {
    let revocation = server.access.authenticator.principals().revocation(request.headers());
    let response = Box::pin(respond(server, request));
    let Some(revocation) = revocation.filter(Revocation::is_pending) else { return response.await };
    tokio::select! {
        biased;
        () = revocation.clone().wait() => plain(StatusCode::FORBIDDEN, edge::auth::REVOKED),
        response = response => Revocation::limit(Some(revocation), response),
    }
}

async fn respond(server: &Server, request: Request) -> Response {
    if edge::auth::cross_site::is_refused(&request) {
        return plain(StatusCode::FORBIDDEN, edge::auth::cross_site::REFUSAL);
    }
    // A transfer is authenticated by the secret of its move.
    if request.uri().path().starts_with(crate::transfer::PATH) {
        return serve_transfer(server, request).await;
    }
    let (parts, body) = request.into_parts();
    if let path @ (volumes::EXPORT | volumes::IMPORT) = parts.uri.path() {
        return Box::pin(volumes::serve(server, path, &parts, body)).await;
    }
    let path = route(parts.uri.path());
    if path == "/api/v1" {
        let response = api::serve(server, &parts, body).await;
        return jsonp(parts.uri.query(), response.unwrap_or_else(|rejection| *rejection)).await;
    }
    let principal = match access::authenticate(server, path, &parts.headers).await {
        Ok(principal) => principal,
        Err(rejection) => return *rejection,
    };
    let viewer = Viewer::new(&server.access.authorizer, principal.as_ref());
    if !access::may_read(path, &viewer) {
        return access::forbidden("access this endpoint");
    }
    let body = match read_body(&parts, body).await {
        Ok(body) => body,
        Err(rejection) => return *rejection,
    };
    if path == "/api/v1/executor" {
        return v1_executor(server, &parts, &body).await;
    }
    if let ("/files/download" | "/files/log", Some(call)) = (path, Call::of(&parts.extensions))
        && let Err(error) = call.hold_file().await
    {
        return (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "1")], error.to_string())
            .into_response();
    }
    within_budget(&parts, || endpoint(server, path, &parts, viewer)).await
}

/// Returns whether the request bodies of a path go to the disk as they arrive.
fn is_piped(path: &str) -> bool {
    path == volumes::IMPORT || path.starts_with(crate::transfer::PATH)
}

/// Renders a response, and again if it had to wait for memory. Only reads have such large ones.
async fn within_budget<F: Future<Output = Response>>(
    parts: &Parts,
    render: impl Fn() -> F,
) -> Response {
    loop {
        let response = render().await;
        let Some(call) = Call::of(&parts.extensions) else { return response };
        if let Some(outcome) = call.admit(response).await.transpose() {
            return outcome.into_response();
        }
    }
}

/// Serves an endpoint that needs no request body.
async fn endpoint(server: &Server, path: &str, parts: &Parts, viewer: Viewer<'_>) -> Response {
    let response = match path {
        "/health" if is_ready(server) => StatusCode::OK.into_response(),
        // Still 200, because the process is alive. The body shows where a slow recovery is.
        "/health" => plain(StatusCode::OK, server.progress.to_string()),
        "/version" => json_response(&json!(edge::version::version())),
        "/flags" => json_response(&json!({ "flags": server.flags })),
        "/metrics" => scrape::prometheus(server).await,
        "/metrics/snapshot" => metrics_snapshot(server, parts.uri.query()).await,
        "/state" => match current_view(server).await {
            Some(view) => json_response(&state::state(view, server, &viewer)),
            None => recovering(),
        },
        "/containers" => match current_view(server).await {
            Some(view) => {
                render_containers(access::filter_view(view, &viewer), containers::containers).await
            }
            None => recovering(),
        },
        "/monitor/statistics" => match current_view(server).await {
            Some(view) => render_containers(view, containers::statistics).await,
            None => recovering(),
        },
        LEADER_HINT_PATH => leader_hint(server, parts),
        PROBE_PATH => Box::pin(probe::serve(server, &parts.method, parts.uri.query())).await,
        "/logging/toggle" => process::toggle(server, parts.uri.query(), &viewer),
        "/files/browse" => files::serve_files(server, Endpoint::Browse, &parts.uri, &viewer).await,
        "/files/debug" => files::serve_files(server, Endpoint::Debug, &parts.uri, &viewer).await,
        "/files/log" => task_log::serve(server, &parts.uri, &viewer).await,
        "/files/read" => files::serve_files(server, Endpoint::Read, &parts.uri, &viewer).await,
        "/files/download" => {
            files::serve_files(server, Endpoint::Download, &parts.uri, &viewer).await
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    };
    jsonp(parts.uri.query(), response).await
}

/// Accepts every hint alike, so that the response does not reveal the masters.
fn leader_hint(server: &Server, parts: &Parts) -> Response {
    if parts.method != Method::POST {
        return method_not_allowed(&parts.method);
    }
    let query = edge::form::parse(parts.uri.query().unwrap_or_default()).unwrap_or_default();
    let Some(leader) = query.get("leader") else {
        return plain(StatusCode::BAD_REQUEST, "Expecting 'leader=host:port' in the query");
    };
    let Some(driver) = ready_driver(server) else { return recovering() };
    driver.hint(leader, parts.extensions.get() == Some(&listener::Client::Master));
    StatusCode::ACCEPTED.into_response()
}

async fn serve_transfer(server: &Server, request: Request) -> Response {
    let Some(driver) = &ready_driver(server) else { return recovering() };
    let Some(transfers) = &driver.transfers else { return recovering() };
    // The masters refuse exports and imports during a move, but one may have started before it.
    let check_idle = |key| async move { driver.lock_volume(key, Activity::Move).await.map(drop) };
    transfers.serve(request, check_idle).await
}

/// Serves `/metrics/snapshot`. All metrics are instant, so `timeout` is only validated.
async fn metrics_snapshot(server: &Server, query: Option<&str>) -> Response {
    let query = edge::form::parse(query.unwrap_or_default()).unwrap_or_default();
    if let Some(timeout) = query.get("timeout")
        && let Err(error) = resources::format::parse::duration(timeout)
    {
        return plain(StatusCode::BAD_REQUEST, format!("Invalid timeout '{timeout}': {error}"));
    }
    scrape::snapshot(server).await
}

/// Renders container statistics on a blocking thread, because it scans `/proc`.
async fn render_containers(view: View, render: fn(&View) -> Value) -> Response {
    match tokio::task::spawn_blocking(move || render(&view)).await {
        Ok(value) => json_response(&value),
        Err(error) => plain(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

async fn v1_executor(server: &Server, parts: &Parts, body: &Bytes) -> Response {
    match ready_driver(server) {
        None => recovering(),
        Some(_) if parts.method != Method::POST => method_not_allowed(&parts.method),
        Some(driver) => {
            let tokens = server.access.executor_tokens.as_deref();
            executor::call(&parts.headers, body, &driver, tokens).await
        }
    }
}

fn method_not_allowed(method: &Method) -> Response {
    let text = format!("Expecting one of {{ 'POST' }}, but received '{method}'.");
    let text = format!("405 Method Not Allowed. {text}");
    (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "POST")], text).into_response()
}

async fn read_body(parts: &Parts, body: Body) -> Result<Bytes, Box<Response>> {
    let body = timeout(BODY_TIME_MAX, axum::body::to_bytes(body, BODY_BYTES_MAX))
        .await
        .map_err(|_| api::bad_request(BODY_TIMEOUT_MESSAGE))?
        .map_err(|_| plain(StatusCode::PAYLOAD_TOO_LARGE, "body is larger than 8 MiB"))?;
    let body = Call::decompress(Call::of(&parts.extensions), &parts.headers, body, BODY_BYTES_MAX);
    body.await.map_err(IntoResponse::into_response)?.map_err(|error| {
        let status = match error {
            InvalidEncoding::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            _ => StatusCode::BAD_REQUEST,
        };
        plain(status, error.to_string()).into()
    })
}

/// Returns the longest known path that is a prefix of `path` in whole segments, as libprocess
/// routes. The process name is optional.
fn route(path: &str) -> &'static str {
    const KNOWN: &[&str] = &[
        "/api/v1/executor",
        "/api/v1",
        "/containers",
        "/files/browse",
        "/files/debug",
        "/files/download",
        "/files/log",
        "/files/read",
        "/flags",
        "/health",
        LEADER_HINT_PATH,
        PROBE_PATH,
        "/logging/toggle",
        "/metrics",
        "/metrics/snapshot",
        "/monitor/statistics",
        "/state",
        "/version",
    ];
    let stripped = PREFIXES.iter().find_map(|prefix| path.strip_prefix(prefix));
    let path = stripped.filter(|rest| rest.starts_with('/')).unwrap_or(path);
    let is_prefix = |known: &&str| {
        path.strip_prefix(*known).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    KNOWN.iter().copied().filter(is_prefix).max_by_key(|known| known.len()).unwrap_or_default()
}

async fn current_view(server: &Server) -> Option<View> {
    let driver = ready_driver(server)?;
    driver.view().await
}

fn is_ready(server: &Server) -> bool {
    ready_driver(server).is_some()
}

/// Returns the driver once recovery has finished.
fn ready_driver(server: &Server) -> Option<Handle> {
    let driver = server.driver.borrow().clone()?;
    let is_recovering = *driver.state().borrow() == State::Recovering;
    (!is_recovering).then_some(driver)
}

fn recovering() -> Response {
    let text = "Agent has not finished recovery";
    (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "1")], text).into_response()
}

fn plain(status: StatusCode, text: impl Into<String>) -> Response {
    (status, text.into()).into_response()
}

fn json_response(value: &Value) -> Response {
    ([(CONTENT_TYPE, "application/json")], value.to_string()).into_response()
}

/// Wraps a JSON response for `?jsonp=fn`, as Mesos does.
async fn jsonp(query: Option<&str>, response: Response) -> Response {
    let name = query.and_then(|q| q.split('&').find_map(|pair| pair.strip_prefix("jsonp=")));
    let is_json = response.headers().get(CONTENT_TYPE).is_some_and(|t| t == "application/json");
    let is_name = |name: &&str| {
        !name.is_empty()
            && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '$'))
    };
    // Wrapping would buffer a stream without limit.
    let is_finite = axum::body::HttpBody::size_hint(response.body()).exact().is_some();
    let (Some(name), true) = (name.filter(is_name), is_json && is_finite) else { return response };
    let body = match axum::body::to_bytes(response.into_body(), usize::MAX).await {
        Ok(body) => String::from_utf8_lossy(&body).into_owned(),
        Err(error) => return plain(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    ([(CONTENT_TYPE, "text/javascript")], format!("{name}({body});")).into_response()
}

/// Calls the server without sockets, for whole-agent tests.
#[cfg(test)]
pub(crate) mod testing {
    use super::*;

    fn server(driver: &Handle) -> Server {
        let (_sender, driver) = watch::channel(Some(driver.clone()));
        let flags = std::collections::BTreeMap::new();
        Server {
            driver,
            flags,
            access: Access::default(),
            masters: crate::session::MasterClient::default(),
            probes: Default::default(),
            progress: Arc::default(),
            started_at: SystemTime::now(),
            work_dir: PathBuf::new(),
            log_file: None,
            verbosity: Verbosity::default(),
            nested: Containers::default(),
            images: None,
        }
    }

    pub(crate) async fn handle_request(driver: &Handle, request: Request) -> Response {
        super::dispatch(&server(driver), request).await
    }

    pub(crate) async fn get(driver: &Handle, path: &str) -> Value {
        let request = Request::get(path).body(Body::empty()).unwrap();
        let response = handle_request(driver, request).await;
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        serde_json::from_slice(&body).unwrap()
    }
}

#[cfg(test)]
mod tests;
