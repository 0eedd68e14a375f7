//! Endpoints local to this process: its log level (`/logging/toggle`), its log file (`/files/*`)
//! and the equivalent v1 calls.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use edge::files::{Endpoint, FileError, Files, Found, Part, Shown, look};
use edge::verbosity::Raise;
use proto::mesos::v1::master::call::SetLoggingLevel;
use proto::mesos::v1::master::response::{ListFiles, ReadFile, Type};
use proto::mesos::v1::master::{self, Call};

use crate::api::App;
use crate::api::request::Incoming;
use crate::api::request::error::Failure;
use crate::api::request::options::{Earnest, Options};
use crate::api::unversioned::read;

/// The virtual path at which Mesos clients expect the log.
const LOG: &str = "/master/log";

/// Handles `/logging/toggle`: returns the log level, or raises it temporarily.
pub(crate) fn toggle(app: &App, incoming: &Incoming) -> Result<Response, Failure> {
    may_read(app, incoming, "/logging/toggle")?;
    match Raise::asked(incoming.query()?).map_err(Failure::bad_request)? {
        Some(asked) => raise(app, incoming, asked),
        None => Ok(Response::new(Body::from(format!("{}\n", app.config.verbosity.level())))),
    }
}

/// SET_LOGGING_LEVEL.
pub(super) fn set_level(
    app: &App,
    incoming: &Incoming,
    asked: &SetLoggingLevel,
) -> Result<Response, Failure> {
    let nanoseconds = u64::try_from(asked.duration.nanoseconds);
    let nanoseconds =
        nanoseconds.map_err(|_| Failure::bad_request("Expecting 'duration' not to be negative"))?;
    let duration = Duration::from_nanos(nanoseconds);
    raise(app, incoming, Raise { level: asked.level, duration })
}

fn raise(app: &App, incoming: &Incoming, asked: Raise) -> Result<Response, Failure> {
    if !app.viewer(incoming).sets_log_level() {
        let text = "not authorized to set the log level";
        return Err(Failure::Forbidden(text.to_owned()));
    }
    if Options::of(incoming)?.earnest == Earnest::Real {
        app.config.verbosity.raise(asked, incoming.principal.as_ref());
    }
    // An empty body has no content type.
    Ok(Response::new(Body::empty()))
}

/// `/files/browse`, `/files/read`, `/files/download` and `/files/debug`.
pub(crate) async fn files(
    app: &App,
    incoming: &Incoming,
    endpoint: Endpoint,
) -> Result<Response, Failure> {
    if endpoint == Endpoint::Debug {
        may_read(app, incoming, "/files/debug")?;
    }
    let (shown, query) = (shown(app, incoming), incoming.query()?.clone());
    match on_disk(move || look(&shown, endpoint, &query)).await? {
        Found::Value(value) => read::json(incoming, &value),
        Found::File(response) => Ok(response),
    }
}

/// LIST_FILES and READ_FILE.
pub(crate) async fn call(
    app: &App,
    incoming: &Incoming,
    call: Call,
) -> Result<master::Response, Failure> {
    let of = |kind: Type| master::Response { r#type: Some(kind.into()), ..Default::default() };
    let shown = shown(app, incoming);
    match call {
        Call { list_files: Some(asked), .. } => {
            let file_infos = on_disk(move || shown.list(&asked.path)).await?;
            let list_files = Some(ListFiles { file_infos });
            Ok(master::Response { list_files, ..of(Type::ListFiles) })
        }
        Call { read_file: Some(asked), .. } => {
            let read = move || shown.read(&asked.path, asked.offset, asked.length);
            let Part { size, data } = on_disk(read).await?;
            let read_file = Some(ReadFile { size, data: data.into() });
            Ok(master::Response { read_file, ..of(Type::ReadFile) })
        }
        _ => Err(Failure::bad_request("Expecting the member that 'type' names to be present")),
    }
}

/// Checks the ACLs on an endpoint path.
fn may_read(app: &App, incoming: &Incoming, path: &str) -> Result<(), Failure> {
    match app.viewer(incoming).reads(path) {
        true => Ok(()),
        false => Err(Failure::Forbidden(format!("not authorized to read {path}"))),
    }
}

/// Returns the files that this process exposes, with the caller's permission.
fn shown(app: &App, incoming: &Incoming) -> Files {
    let is_permitted = app.viewer(incoming).reads_log();
    let log = app.config.log_file.clone();
    let log =
        log.map(|place| Shown { name: LOG.to_owned(), place, linked: Vec::new(), is_permitted });
    Files { shown: log.into_iter().collect() }
}

/// Runs a file operation on a blocking thread.
async fn on_disk<T: Send + 'static>(
    look: impl FnOnce() -> Result<T, FileError> + Send + 'static,
) -> Result<T, Failure> {
    let found = tokio::task::spawn_blocking(look).await;
    let found = found.map_err(|error| Failure::Internal(error.to_string()))?;
    found.map_err(|error| match error {
        FileError::NotFound => Failure::NotFound(error.to_string()),
        FileError::Forbidden => Failure::Forbidden(error.to_string()),
        FileError::Invalid(reason) => Failure::bad_request(reason),
    })
}
