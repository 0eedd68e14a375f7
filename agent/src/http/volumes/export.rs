//! Streams a volume as a tar archive. One blocking thread owns the lock and the frozen tasks, so
//! they are released however the export ends. If the agent dies, the supervisors thaw their tasks.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use resources::resource::Resource;
use tokio::sync::oneshot;
use tracing::{info, warn};

use super::freeze::Lease;
use super::{Admitted, Server, plain, recovering, status_of};
use crate::archive::{self, pipe};
use crate::core::event::VolumeKey;
use crate::driver::{View, VolumeLock};
use crate::exec::isolation::entry::Entry;
use crate::exec::isolation::freeze::Frozen;

/// The response header with the approximate size of the archive.
const ESTIMATED_BYTES: &str = "holdfast-estimated-bytes";
/// How long a client that accepts no data may keep tasks frozen.
const FROZEN_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// An executor whose processes can write to the volume.
struct User {
    container: String,
    /// Its tasks that have not ended.
    task_ids: Vec<String>,
}

/// An export that is ready to stream.
struct Prepared {
    root: OwnedFd,
    estimate: u64,
    frozen: Vec<Frozen>,
}

pub(super) async fn respond(server: &Server, admitted: Admitted) -> Response {
    let Admitted { driver, key, lock, has_option: may_freeze, lease } = admitted;
    if let Some(user) = lock.user.as_ref().filter(|_| !may_freeze) {
        let text = format!(
            "Volume {key} is in use by {user}; stop it, or pause it for the export with --freeze"
        );
        return plain(StatusCode::CONFLICT, text);
    }
    let Some(view) = driver.view().await else { return recovering() };
    let (users, work_dir) = (users_of(&view, &key), server.work_dir.clone());
    let ((writer, body), (started, start)) = (pipe::writer(), oneshot::channel());
    let volume = key.clone();
    tokio::task::spawn_blocking(move || match prepare(&lock, &users, &work_dir) {
        // If the client has gone, the first write fails.
        Ok(prepared) => {
            drop(started.send(Ok(prepared.estimate)));
            stream(&volume, lock, lease.as_ref(), prepared, writer);
        }
        Err(error) => {
            drop(lock);
            drop(started.send(Err(error)));
        }
    });
    match start.await.map_err(io::Error::other).flatten() {
        Ok(estimate) => {
            let mut response = Response::new(body);
            let headers = response.headers_mut();
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-tar"));
            headers.insert(ESTIMATED_BYTES, estimate.into());
            response
        }
        Err(error) => plain(status_of(&error), format!("Cannot export volume {key}: {error}")),
    }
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

fn stream(
    key: &VolumeKey,
    lock: VolumeLock,
    lease: Option<&Lease>,
    prepared: Prepared,
    mut writer: pipe::Writer,
) {
    let Prepared { root, frozen, .. } = prepared;
    if !frozen.is_empty() {
        writer.stall_timeout = FROZEN_STALL_TIMEOUT;
    }
    info!(volume = %key, frozen_tasks = frozen.len(), "export started");
    let written = archive::write_tar(&root, &mut writer, || {
        if lease.is_some_and(Lease::has_expired) {
            return Err(io::Error::other("the masters no longer count the freeze"));
        }
        let is_consistent = frozen.iter().all(Frozen::is_intact);
        if is_consistent { Ok(()) } else { Err(io::Error::other("a frozen task was ended")) }
    });
    // The body ends last, so that the client finds the volume usable again.
    drop((root, frozen, lock));
    match written {
        Ok(archive::Summary { entries, bytes, .. }) => {
            info!(volume = %key, entries, bytes, "export finished");
        }
        Err(error) => {
            warn!(volume = %key, %error, "export failed");
            writer.abort();
        }
    }
}
