//! Serves the executors' sandboxes, the volumes that they use, and the agent's log.

use std::path::{Path, PathBuf};

use axum::http::{StatusCode, Uri};
use axum::response::Response;
use edge::auth::{Action, Viewer};
use edge::files::{Attachment, Endpoint, FileError, FileResponse, Files, serve_query};
use edge::form;

use super::access::Users;
use super::{Server, api, current_view, json_response, plain, recovering};
use crate::core::tasks::row::ExecutorKind;
use crate::driver::{ExecutorView, View};
use crate::exec::isolation::host::Isolation;
use crate::exec::protocol::TASKS;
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
    let completed =
        view.completed_executors.iter().map(|executor| (executor, Vec::<PathBuf>::new()));
    let live = view.executors.iter();
    let live = live.map(|executor| {
        // A read-only principal gets no volume data, here or by an export.
        let may_read = !viewer.is_confined()
            || viewer.may(Action::ExportVolume, Some(executor.row.role.as_str()));
        let volumes = volumes(view, executor, &server.work_dir);
        (executor, volumes.into_iter().filter(|_| may_read).map(|(_, path)| path).collect())
    });
    // If an executor has several runs, the latest one gets the alias.
    for (executor, link_targets) in completed.chain(live) {
        let ExecutorView { name, directory, .. } = executor;
        let alias =
            format!("/framework/{}/executor/{}/latest", name.framework_id, name.executor_id);
        attachments.retain(|other| other.name != alias);
        let is_permitted = viewer.may_in(
            Action::AccessSandbox,
            users.executor(executor),
            Some(&executor.row.role),
        );
        let attachment = |name| Attachment {
            name,
            path: directory.clone(),
            link_targets: link_targets.clone(),
            is_permitted,
        };
        let names = [directory.display().to_string(), alias];
        // On the host, the mount point of a volume is an empty directory.
        if !link_targets.is_empty() && Isolation::recorded(&executor.run_dir).hidden.is_some() {
            // Of two paths of a volume, the later one is served.
            let volumes = volumes(view, executor, &server.work_dir).into_iter();
            for (place, path) in volumes.filter(|(_, path)| path.is_dir()) {
                attachments.extend(names.iter().map(|name| Attachment {
                    path: path.clone(),
                    ..attachment(format!("{name}/{place}"))
                }));
            }
        }
        attachments.extend(names.map(attachment));
    }
    Files { attachments }
}

/// Returns the volumes that the executor currently uses: the place of each in the sandbox, and its
/// directory. Only links to these are followed: a task can create other links, and an ended task's
/// volume may have a new owner.
fn volumes(view: &View, executor: &ExecutorView, work_dir: &Path) -> Vec<(String, PathBuf)> {
    let tasks = view.tasks.iter().filter(|task| executor.owns(task));
    let tasks = tasks.filter(|task| !task.status.state.is_terminal()).map(|task| {
        let has_directory = executor.row.kind == ExecutorKind::Default;
        let prefix = has_directory.then(|| format!("{TASKS}/{}/", task.name.task_id));
        (prefix.unwrap_or_default(), &task.row.info.resources)
    });
    let own = executor.row.info.iter().map(|info| (String::new(), &info.resources));
    let mut found = Vec::new();
    for (prefix, resources) in tasks.chain(own) {
        for resource in resources {
            let mount = resource.disk.as_ref().and_then(|disk| disk.volume.as_ref());
            let Some(mount) = mount else { continue };
            let paths = possible_paths(work_dir, resource).into_iter();
            found.extend(paths.map(|path| (format!("{prefix}{}", mount.container_path), path)));
        }
    }
    found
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
