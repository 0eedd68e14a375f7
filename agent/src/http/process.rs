//! Handles the v1 calls for files and the log level, and `/logging/toggle`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response as Answer};
use edge::auth::Viewer;
use edge::files::FileChunk;
use edge::form;
use edge::verbosity::LevelChange;
use proto::mesos::v1::agent::call::Type;
use proto::mesos::v1::agent::{Call, Response, response};

use super::api::bad_request;
use super::files::{run_blocking, served_files};
use super::{Server, access, plain};
use crate::driver::View;

/// Handles a call. Returns `None` if the response has no body.
pub(super) async fn call(
    kind: Type,
    call: Call,
    query: Option<&str>,
    view: &View,
    server: &Server,
    viewer: &Viewer<'_>,
) -> Result<Option<Response>, Box<Answer>> {
    let of_type =
        |kind: response::Type| Response { r#type: Some(kind.into()), ..Response::default() };
    match call {
        Call { set_logging_level: Some(request), .. } if kind == Type::SetLoggingLevel => {
            let nanoseconds = u64::try_from(request.duration.nanoseconds);
            let nanoseconds = nanoseconds
                .map_err(|_| Box::new(bad_request("Expecting 'duration' not to be negative")))?;
            let duration = Duration::from_nanos(nanoseconds);
            raise_log_level(
                server,
                LevelChange { level: request.level, duration },
                &parse_query(query)?,
                viewer,
            )?;
            Ok(None)
        }
        Call { list_files: Some(request), .. } if kind == Type::ListFiles => {
            let files = served_files(view, server, viewer);
            let file_infos = run_blocking(move || files.list(&request.path)).await?;
            let list_files = Some(response::ListFiles { file_infos });
            Ok(Some(Response { list_files, ..of_type(response::Type::ListFiles) }))
        }
        Call { read_file: Some(request), .. } if kind == Type::ReadFile => {
            let files = served_files(view, server, viewer);
            let read = move || files.read(&request.path, request.offset, request.length);
            let FileChunk { size, data } = run_blocking(read).await?;
            let read_file = Some(response::ReadFile { size, data: data.into() });
            Ok(Some(Response { read_file, ..of_type(response::Type::ReadFile) }))
        }
        _ => {
            let member = kind.as_str_name().to_lowercase();
            let text =
                format!("Failed to validate agent::Call: Expecting '{member}' to be present");
            Err(Box::new(bad_request(text)))
        }
    }
}

/// `/logging/toggle`: returns the log level, or raises it temporarily.
pub(super) fn toggle(server: &Server, query: Option<&str>, viewer: &Viewer<'_>) -> Answer {
    let response = parse_query(query).and_then(|query| {
        match LevelChange::from_query(&query).map_err(bad_request)? {
            None => Ok(plain(StatusCode::OK, format!("{}\n", server.verbosity.level()))),
            Some(request) => {
                raise_log_level(server, request, &query, viewer).map(|()| ().into_response())
            }
        }
    });
    response.unwrap_or_else(|rejection| *rejection)
}

fn raise_log_level(
    server: &Server,
    request: LevelChange,
    query: &BTreeMap<String, String>,
    viewer: &Viewer<'_>,
) -> Result<(), Box<Answer>> {
    if !viewer.can_set_log_level() {
        return Err(Box::new(access::forbidden("set the log level")));
    }
    if !form::is_dry_run(query).map_err(bad_request)? {
        server.verbosity.raise(request, viewer.principal());
    }
    Ok(())
}

fn parse_query(query: Option<&str>) -> Result<BTreeMap<String, String>, Box<Answer>> {
    Ok(form::parse(query.unwrap_or_default()).map_err(|error| bad_request(error.to_string()))?)
}
