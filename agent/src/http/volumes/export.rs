//! Streams a volume as a tar archive. One blocking thread owns the lock and the frozen tasks, so
//! they are released however the export ends. If the agent dies, the supervisors thaw their tasks.
//!
//! A volume in use is read from a capture. If none can be made, as on a disk without room, it is
//! read in place, and its tasks stay frozen until the end.
//!
//! That needs cgroups. An export also ends if the volumes come to need the space of its capture. It
//! fails if a file changes while it is read, or if another file system is mounted inside the
//! volume.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use resources::resource::Resource;
use tokio::runtime::Handle as Runtime;
use tokio::sync::oneshot;
use tracing::{info, warn};

use super::freeze::Lease;
use super::{Admitted, Server, plain, status_of};
use crate::archive::{self, Summary, pipe};
use crate::core::event::VolumeKey;
use crate::driver::{View, VolumeLock};
use crate::exec::isolation::entry::Entry;
use crate::exec::isolation::freeze::Frozen;

/// The response header with the approximate size of the archive.
const ESTIMATED_BYTES: &str = "holdfast-estimated-bytes";
/// The response header with the length of the capture's pause.
const PAUSE_MS: &str = "holdfast-pause-ms";
/// The response header which says that the tasks are frozen until the response ends.
const FROZEN: &str = "holdfast-frozen";
/// How long a client that accepts no data may keep tasks frozen, or a capture on the disk.
const FROZEN_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// An executor whose processes can write to the volume.
struct User {
    container: String,
    /// Its tasks that have not ended.
    task_ids: Vec<String>,
}

/// An export that is ready to stream from the volume itself.
struct Prepared {
    root: OwnedFd,
    estimate: u64,
    frozen: Vec<Frozen>,
}

pub(super) async fn respond(server: &Server, admitted: Admitted) -> Response {
    let (key, may_freeze) = (admitted.key.clone(), admitted.has_option);
    if let Some(user) = admitted.lock.user.as_ref().filter(|_| !may_freeze) {
        let text = format!(
            "Volume {key} is in use by {user}; stop it, or pause it for the export with --freeze"
        );
        return plain(StatusCode::CONFLICT, text);
    }
    let ((mut writer, body), (started, start)) = (pipe::writer(), oneshot::channel());
    let (volume, work_dir) = (key.clone(), server.work_dir.clone());
    // The body ends last, so that the client finds the volume usable again.
    tokio::task::spawn_blocking(move || match export(admitted, &work_dir, started, &mut writer) {
        None => {}
        Some(Ok(Summary { entries, bytes, .. })) => {
            info!(%volume, entries, bytes, "export finished")
        }
        Some(Err(error)) => {
            warn!(%volume, %error, "export failed");
            writer.abort();
        }
    });
    match start.await.map_err(io::Error::other).flatten() {
        Ok(headers) => {
            let mut response = Response::new(body);
            *response.headers_mut() = headers;
            response
        }
        Err(error) => plain(status_of(&error), format!("Cannot export volume {key}: {error}")),
    }
}

/// Sends the response's headers to `started`, and then writes the archive. Returns `None` if it has
/// sent an error instead.
fn export(
    admitted: Admitted,
    work_dir: &Path,
    started: oneshot::Sender<io::Result<HeaderMap>>,
    writer: &mut pipe::Writer,
) -> Option<io::Result<Summary>> {
    let Admitted { driver, key, mut lock, lease, .. } = admitted;
    let check = || {
        if started.is_closed() {
            return Err(io::Error::other("the client has closed the connection"));
        }
        check_lease(lease.as_ref())
    };
    if let Some(exporter) = lock.exporter.take() {
        writer.stall_timeout = FROZEN_STALL_TIMEOUT;
        let captured = exporter.capture(&check);
        match captured.and_then(|copy| Ok((archive::estimate_tar_bytes(&copy.root)?, copy))) {
            Ok((estimate, copy)) => {
                // The volume is no longer needed, so a task that ends can start on it again.
                drop((lock, lease));
                info!(volume = %key, pause_ms = copy.pause_ms(), "export started from a capture");
                let mut headers = archive_headers(estimate);
                headers.insert(PAUSE_MS, copy.pause_ms().into());
                // If the client has gone, the first write fails.
                drop(started.send(Ok(headers)));
                return Some(copy.write_tar(writer));
            }
            Err(error) => warn!(volume = %key, %error, "cannot capture the volume for an export"),
        }
    }
    let prepared = check().and_then(|()| {
        let view = Runtime::current().block_on(driver.view());
        let view = view.ok_or_else(|| io::Error::other("the agent is stopping"))?;
        prepare(&lock, &users_of(&view, &key), work_dir)
    });
    let Prepared { root, estimate, frozen } = match prepared {
        Ok(prepared) => prepared,
        Err(error) => {
            drop(lock);
            drop(started.send(Err(error)));
            return None;
        }
    };
    info!(volume = %key, frozen_tasks = frozen.len(), "export started");
    let mut headers = archive_headers(estimate);
    if !frozen.is_empty() {
        headers.insert(FROZEN, HeaderValue::from_static("true"));
    }
    drop(started.send(Ok(headers)));
    Some(archive::write_tar(&root, writer, || {
        check_lease(lease.as_ref())?;
        let is_consistent = frozen.iter().all(Frozen::is_intact);
        if is_consistent { Ok(()) } else { Err(io::Error::other("a frozen task was ended")) }
    }))
}

fn archive_headers(estimate: u64) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-tar"));
    headers.insert(ESTIMATED_BYTES, estimate.into());
    headers
}

fn check_lease(lease: Option<&Lease>) -> io::Result<()> {
    if lease.is_some_and(Lease::has_expired) {
        return Err(io::Error::other("the masters no longer count the freeze"));
    }
    Ok(())
}

fn users_of(view: &View, key: &VolumeKey) -> Vec<User> {
    let holds = |all: &[Resource]| all.iter().any(|it| VolumeKey::of(it).as_ref() == Some(key));
    let users = view.executors.iter().filter_map(|executor| {
        let live = view.tasks.iter().filter(|task| !task.status.state.is_terminal());
        let tasks: Vec<_> = live.filter(|task| executor.owns(task)).collect();
        let is_user = executor.row.info.as_ref().is_some_and(|info| holds(&info.resources))
            || tasks.iter().any(|task| holds(&task.row.info.resources));
        is_user.then(|| User {
            container: executor.row.container.clone(),
            task_ids: tasks.iter().map(|task| task.name.task_id.to_string()).collect(),
        })
    });
    users.collect()
}

fn prepare(lock: &VolumeLock, users: &[User], work_dir: &Path) -> io::Result<Prepared> {
    let busy = |text: String| io::Error::new(io::ErrorKind::ResourceBusy, text);
    let root = lock.open()?;
    let estimate = archive::estimate_tar_bytes(&root)?;
    let mut frozen = Vec::new();
    for user in users {
        let entries = Entry::list(work_dir, &user.container)?;
        // The entry of a custom executor has no task id, and covers all its tasks.
        let has_entry = |id: &&String| {
            entries.iter().any(|it| it.task_id.as_ref().is_none_or(|own| own == *id))
        };
        if let Some(task_id) = user.task_ids.iter().find(|id| !has_entry(id)) {
            return Err(busy(format!(
                "task {task_id} cannot be frozen, because it is starting or ending, or was started \
                 by an earlier version; try again, or restart the task"
            )));
        }
        for entry in &entries {
            frozen.push(entry.freeze().map_err(busy)?);
        }
        if Entry::list(work_dir, &user.container)?.iter().any(|it| !entries.contains(it)) {
            return Err(busy("a process of the task started during the freeze; try again".into()));
        }
    }
    Ok(Prepared { root, estimate, frozen })
}
