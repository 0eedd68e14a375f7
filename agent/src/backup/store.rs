//! Stores a backup: a capture of the volumes, or the output of the service's command.

use std::cell::Cell;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::time::Duration;

use agent_protocol::backup::{Capture, Method, Repository, Snapshot, WorkStatus};
use jiff::Timestamp;
use serde_json::Value;
use tracing::warn;

use super::catalog::{self, MANIFEST, MANIFEST_TAG, OUTPUT};
use super::locks::unlocking;
use super::restic::{Call, Restic};
use super::target::Place;
use super::{capture, command, fail, within};
use crate::exec::helper::null;
use crate::exec::isolation::entry::Entry;

/// The file that the agent creates in restic's directory once the command has succeeded.
const SUCCEEDED: &str = "succeeded";

pub(super) fn check_outside_volumes(restic: &Restic<'_>) -> io::Result<()> {
    let Place::Directory { path, .. } = &restic.target.place else { return Ok(()) };
    restic.job.volume_around(path).map_or(Ok(()), |volume| {
        fail(format!(
            "the target is inside volume {volume} and would be lost with it; change `backup.to`"
        ))
    })
}

pub(super) fn repository_is_missing<T>(repository: &Repository) -> io::Result<T> {
    fail(format!(
        "the repository of the earlier backups is missing at {repository}; mount its storage on \
         this agent, or if they are lost, remove them with `holdfast backup delete`"
    ))
}

pub(super) async fn run(restic: &Restic<'_>, request: &Capture) -> io::Result<Snapshot> {
    check_outside_volumes(restic)?;
    if let Place::Directory { device, .. } = &restic.target.place {
        restic.space.watch_if_shared(*device);
    }
    // A stopped instance cannot run its command, but its files can be copied without a pause.
    if let Some(script) = &request.command
        && let Some(entry) = command::main_process(restic.job).await?
    {
        return store_output(restic, request, script, entry).await;
    }
    let limit = Duration::from_millis(request.max_pause_ms);
    let captured = capture::run(restic.job, restic.job.volumes()?, &restic.space, limit).await?;
    restic.job.release_volumes();
    fs::write(captured.tree.0.join(MANIFEST), &request.manifest)?;
    let sizes = || captured.sizes.iter().map(|(_, size)| size);
    restic.job.begin(WorkStatus::Running, sizes().map(|it| it.bytes).sum());
    let files = 1 + sizes().map(|it| it.files).sum::<u64>();
    let snapshot = describe(captured.at, captured.method, captured.pause);
    let tags = catalog::tags(&snapshot, files, &captured.sizes);
    let paths = request.volumes.keys().map(String::as_str).chain([MANIFEST]);
    let call = Call {
        directory: Some(&captured.tree.0),
        ..backup_call(request, captured.at, &tags, paths)
    };
    upload(restic, request, &call, files, snapshot).await
}

async fn store_output(
    restic: &Restic<'_>,
    request: &Capture,
    script: &str,
    entry: Entry,
) -> io::Result<Snapshot> {
    restic.job.release_volumes();
    // This comes first, so that the command runs only if the repository is usable. Its earlier time
    // keeps `restic restore latest` from choosing it.
    fs::write(restic.home.0.join(MANIFEST), &request.manifest)?;
    let at = Timestamp::now() - Duration::from_secs(1);
    let call = backup_call(request, at, MANIFEST_TAG, [MANIFEST]);
    upload(restic, request, &call, 1, describe(at, Method::Command, Duration::ZERO)).await?;

    restic.job.begin(WorkStatus::Running, 0);
    let at = Timestamp::now();
    let snapshot = describe(at, Method::Command, Duration::ZERO);
    // With `--stdin`, restic would take any end of the stream for a success, also the one at the
    // agent's death. With this relay it saves a snapshot only after the command has succeeded.
    let relay = format!("cat /proc/$PPID/fd/0 && test -e {SUCCEEDED}");
    let source =
        ["--stdin-filename", OUTPUT, "--stdin-from-command", "--", "/bin/sh", "-c", &relay];
    let (reader, writer) = io::pipe()?;
    let reader = OwnedFd::from(reader);
    let call = backup_call(request, at, &catalog::tags(&snapshot, 1, &[]), source);
    let call = Call { input: Some(&reader), has_command: true, ..call };
    let produce = async {
        let streams = [null()?, writer.try_clone()?.into()];
        command::run(entry, script, [].into(), streams).await.map_err(within("backup.command"))?;
        fs::write(restic.home.0.join(SUCCEEDED), "")?;
        drop(writer);
        Ok(())
    };
    Ok(tokio::try_join!(produce, upload(restic, request, &call, 1, snapshot))?.1)
}

fn describe(at: Timestamp, method: Method, pause: Duration) -> Snapshot {
    Snapshot {
        id: String::new(),
        captured_at_ms: u64::try_from(at.as_millisecond()).unwrap_or_default(),
        method,
        pause_ms: u64::try_from(pause.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX),
        bytes: 0,
        added_bytes: 0,
        origin: None,
    }
}

/// The previous snapshot is found by host alone, because the copy's path changes. restic then skips
/// the unchanged files of a btrfs snapshot. It reads all of any other copy, whose inodes are new:
/// `--ignore-inode` would miss a change that keeps size and modification time.
fn backup_call<'a>(
    request: &Capture,
    at: Timestamp,
    tags: &str,
    source: impl IntoIterator<Item = &'a str>,
) -> Call<'static> {
    let mut call = Call::new([
        "backup",
        "--json",
        "--no-scan",
        "--cleanup-cache",
        "--group-by=host",
        &format!("--host={}", request.instance),
        &format!("--time={}", at.strftime("%Y-%m-%d %H:%M:%S%.3f")),
        &format!("--tag={},{tags}", catalog::job_tags(request)),
    ]);
    call.arguments.extend(source.into_iter().map(Into::into));
    call
}

/// Runs a backup of this many files, and completes its description.
async fn upload(
    restic: &Restic<'_>,
    request: &Capture,
    call: &Call<'_>,
    files: u64,
    snapshot: Snapshot,
) -> io::Result<Snapshot> {
    let summary = Cell::new(Value::Null);
    let keep_summary = |message: Value| {
        if message["message_type"] == "summary" {
            summary.set(message);
        }
    };
    let attempt = async || restic.follow(call, keep_summary).await;
    let mut result = unlocking(restic, &attempt).await;
    if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        // A new repository would hide the loss, or land below the mount point of absent storage.
        if request.has_backups {
            return repository_is_missing(&restic.repository);
        }
        match restic.output(&Call::new(["init", "--json"])).await {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                return fail(format!("{error}; back up again, which starts a new repository"));
            }
            created => created?,
        };
        result = attempt().await;
    }
    let summary = summary.take();
    let number = |key: &str| summary[key].as_u64().unwrap_or_default();
    let Some(id) = summary["snapshot_id"].as_str() else {
        return result.and(fail("restic saved no snapshot"));
    };
    // restic skips a missing path with only a warning.
    let stored = number("total_files_processed");
    if stored != files {
        result = result.and(fail(format!("restic stored {stored} of {files} files")));
    }
    if result.is_err()
        && let Err(error) = restic.output(&Call::new(["forget", "--json", id])).await
    {
        warn!(id, %error, "a partial snapshot stays until old backups are removed");
    }
    let (bytes, added_bytes) = (number("total_bytes_processed"), number("data_added_packed"));
    result.map(|()| Snapshot { id: id.to_owned(), bytes, added_bytes, ..snapshot })
}
