//! Serves the executors' sandboxes, the volumes that they use, and the agent's log.

use std::path::{Path, PathBuf};

use axum::http::{StatusCode, Uri};
use axum::response::Response;
use edge::auth::{Action, Viewer};
use edge::files::{Attachment, Endpoint, FileError, FileResponse, Files, serve_query};
use edge::form;

use super::access::Users;
use super::{Server, api, current_view, json_response, plain, recovering};
use crate::driver::{ExecutorView, View};
use crate::storage::volumes::enforcement::possible_paths;

/// The virtual path of the log in Mesos.
const LOG: &str = "/slave/log";

/// `/files/*`.
pub(super) async fn serve_files(
    server: &Server,
    endpoint: Endpoint,
    uri: &Uri,
    viewer: &Viewer<'_>,
) -> Response {
    let Some(view) = current_view(server).await else { return recovering() };
    let query = match form::parse(uri.query().unwrap_or_default()) {
        Ok(query) => query,
        Err(error) => return api::bad_request(error.to_string()),
    };
    let files = served_files(&view, server, viewer);
    match run_blocking(move || serve_query(&files, endpoint, &query)).await {
        Ok(FileResponse::Value(value)) => json_response(&value),
        Ok(FileResponse::File(response)) => response,
        Err(rejection) => *rejection,
    }
}

/// Lists the served paths, each with whether this viewer may access it.
pub(super) fn served_files(view: &View, server: &Server, viewer: &Viewer<'_>) -> Files {
    let is_permitted = viewer.can_read_log();
    let log = server.log_file.clone();
    let log = log.map(|path| Attachment {
        name: LOG.to_owned(),
        path,
        link_targets: Vec::new(),
        is_permitted,
    });
    let mut attachments: Vec<Attachment> = log.into_iter().collect();
    let users = Users::of(view);
    let completed = view.completed_executors.iter().map(|executor| (executor, Vec::new()));
    let live = view.executors.iter();
    let live = live.map(|executor| (executor, volumes(view, executor, &server.work_dir)));
    // If an executor has several runs, the latest one gets the alias.
    for (executor, link_targets) in completed.chain(live) {
        let ExecutorView { name, directory, .. } = executor;
        let alias =
            format!("/framework/{}/executor/{}/latest", name.framework_id, name.executor_id);
        attachments.retain(|other| other.name != alias);
        let is_permitted = viewer.may(Action::AccessSandbox, users.executor(executor));
        let attachment = |name| Attachment {
            name,
            path: directory.clone(),
            link_targets: link_targets.clone(),
            is_permitted,
        };
        attachments.extend([directory.display().to_string(), alias].map(attachment));
    }
    Files { attachments }
}

/// Returns the paths of the volumes that the executor currently uses. Only links to these are
/// followed: a task can create other links, and an ended task's volume may have a new owner.
fn volumes(view: &View, executor: &ExecutorView, work_dir: &Path) -> Vec<PathBuf> {
    let tasks = view.tasks.iter().filter(|task| executor.owns(task));
    let tasks = tasks.filter(|task| !task.status.state.is_terminal());
    let used = tasks.flat_map(|task| &task.row.info.resources);
    let used = used.chain(executor.row.info.iter().flat_map(|info| &info.resources));
    used.flat_map(|resource| possible_paths(work_dir, resource)).collect()
}

/// Runs a file operation on a blocking thread and maps its error to a response.
pub(super) async fn run_blocking<T: Send + 'static>(
    operation: impl FnOnce() -> Result<T, FileError> + Send + 'static,
) -> Result<T, Box<Response>> {
    let to_response = |error: FileError| {
        let status = match error {
            FileError::NotFound => StatusCode::NOT_FOUND,
            FileError::Forbidden => StatusCode::FORBIDDEN,
            FileError::Invalid(_) => StatusCode::BAD_REQUEST,
        };
        Box::new(plain(status, error.to_string()))
    };
    match tokio::task::spawn_blocking(operation).await {
        Ok(result) => result.map_err(to_response),
        Err(error) => Err(Box::new(plain(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))),
    }
}
