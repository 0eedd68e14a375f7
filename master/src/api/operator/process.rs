//! Endpoints local to this process: its log level (`/logging/toggle`), its log file (`/files/*`)
//! and the equivalent v1 calls.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use edge::files::{Attachment, Endpoint, FileChunk, FileError, FileResponse, Files, serve_query};
use edge::verbosity::LevelChange;
use proto::mesos::v1::master::call::SetLoggingLevel;
use proto::mesos::v1::master::response::{ListFiles, ReadFile, Type};
use proto::mesos::v1::master::{self, Call};

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::options::{Options, RunMode};

/// The virtual path at which Mesos clients expect the log.
const LOG: &str = "/master/log";

/// Handles `/logging/toggle`: returns the log level, or raises it temporarily.
pub(crate) fn toggle(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    authorize_endpoint(app, request, "/logging/toggle")?;
    match LevelChange::from_query(request.query()?).map_err(ApiError::bad_request)? {
        Some(args) => raise_level(app, request, args),
        None => Ok(Response::new(Body::from(format!("{}\n", app.config.verbosity.level())))),
    }
}

/// SET_LOGGING_LEVEL.
pub(super) fn set_level(
    app: &App,
    request: &ApiRequest,
    args: &SetLoggingLevel,
) -> Result<Response, ApiError> {
    let nanoseconds = u64::try_from(args.duration.nanoseconds);
    let nanoseconds = nanoseconds
        .map_err(|_| ApiError::bad_request("Expecting 'duration' not to be negative"))?;
    let duration = Duration::from_nanos(nanoseconds);
    raise_level(app, request, LevelChange { level: args.level, duration })
}

fn raise_level(app: &App, request: &ApiRequest, args: LevelChange) -> Result<Response, ApiError> {
    if !app.viewer(request).can_set_log_level() {
        let text = "not authorized to set the log level";
        return Err(ApiError::Forbidden(text.to_owned()));
    }
    if Options::of(request)?.run_mode == RunMode::Real {
        app.config.verbosity.raise(args, request.principal.as_ref());
    }
    // An empty body has no content type.
    Ok(Response::new(Body::empty()))
}

/// `/files/browse`, `/files/read`, `/files/download` and `/files/debug`.
pub(crate) async fn files(
    app: &App,
    request: &ApiRequest,
    endpoint: Endpoint,
) -> Result<Response, ApiError> {
    if endpoint == Endpoint::Debug {
        authorize_endpoint(app, request, "/files/debug")?;
    }
    if let (Endpoint::Download, Some(call)) = (endpoint, request.capacity()) {
        let (reason, retry_after) = ("too many files are open", std::time::Duration::from_secs(1));
        call.hold_file().await.map_err(|_| ApiError::Overloaded { reason, retry_after })?;
    }
    let (exposed, query) = (exposed_files(app, request), request.query()?.clone());
    match run_blocking(move || serve_query(&exposed, endpoint, &query)).await? {
        FileResponse::Value(value) => respond::json(request, &value),
        FileResponse::File(response) => Ok(response),
    }
}

/// LIST_FILES and READ_FILE.
pub(crate) async fn call(
    app: &App,
    request: &ApiRequest,
    call: Call,
) -> Result<master::Response, ApiError> {
    let response_of =
        |kind: Type| master::Response { r#type: Some(kind.into()), ..Default::default() };
    let exposed = exposed_files(app, request);
    match call {
        Call { list_files: Some(args), .. } => {
            let file_infos = run_blocking(move || exposed.list(&args.path)).await?;
            let list_files = Some(ListFiles { file_infos });
            Ok(master::Response { list_files, ..response_of(Type::ListFiles) })
        }
        Call { read_file: Some(args), .. } => {
            let read = move || exposed.read(&args.path, args.offset, args.length);
            let FileChunk { size, data } = run_blocking(read).await?;
            let read_file = Some(ReadFile { size, data: data.into() });
            Ok(master::Response { read_file, ..response_of(Type::ReadFile) })
        }
        _ => Err(ApiError::bad_request("Expecting the member that 'type' names to be present")),
    }
}

/// Checks the ACLs on an endpoint path.
fn authorize_endpoint(app: &App, request: &ApiRequest, path: &str) -> Result<(), ApiError> {
    if app.viewer(request).can_read_endpoint(path) {
        Ok(())
    } else {
        Err(ApiError::Forbidden(format!("not authorized to read {path}")))
    }
}

/// Returns the files that this process exposes, with the caller's permission.
fn exposed_files(app: &App, request: &ApiRequest) -> Files {
    let is_permitted = app.viewer(request).can_read_log();
    let log = app.config.log_file.clone();
    let log = log.map(|path| Attachment {
        name: LOG.to_owned(),
        path,
        link_targets: Vec::new(),
        is_permitted,
    });
    Files { attachments: log.into_iter().collect() }
}

/// Runs a file operation on a blocking thread.
async fn run_blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, FileError> + Send + 'static,
) -> Result<T, ApiError> {
    let result = tokio::task::spawn_blocking(job).await;
    let result = result.map_err(|error| ApiError::Internal(error.to_string()))?;
    result.map_err(|error| match error {
        FileError::NotFound => ApiError::NotFound(error.to_string()),
        FileError::Forbidden => ApiError::Forbidden(error.to_string()),
        FileError::Invalid(reason) => ApiError::bad_request(reason),
    })
}
