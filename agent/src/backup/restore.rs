//! Fills volumes from a backup. This takes no lock, so that of a lost machine cannot delay a
//! recovery.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{PermissionsExt as _, chown};

use agent_protocol::backup::{Method, RestoreCommand, Snapshot};
use agent_protocol::usage::{MEGABYTE, size_bytes};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe::{Receiver, Sender};

use super::catalog::{Listed, OUTPUT};
use super::command::{self, Sandbox};
use super::job::Volume;
use super::restic::{Call, Restic};
use super::{fail, holes, within};
use crate::archive::import::empty;
use crate::archive::mirror::measure;
use crate::exec::helper::null;
use crate::exec::runner::volume_plan::fill_paths;
use crate::secrets::JobInputs;

/// Volumes that are filled at the same time, each by its own restic.
const PARALLEL_MAX: usize = 2;
const BUFFER_BYTES: usize = 64 << 10;
/// The bits of Go's `FileMode` for set-user-id, set-group-id and sticky, with those of Unix.
const SPECIAL_BITS: [(u32, u32); 3] = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];

/// A complete snapshot with its top-level entries.
pub(super) struct Contents {
    snapshot: Snapshot,
    listed: Listed,
    entries: Vec<Value>,
}

pub(super) async fn inspect(restic: &Restic<'_>, id: &str) -> io::Result<Contents> {
    if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return fail(format!("'{id:.64}' is not the id of a snapshot"));
    }
    let output = restic.output(&Call::new(["ls", "--json", "--no-lock", id, "/"])).await;
    let output = output.map_err(within(format!("cannot read snapshot {id:.8}")))?;
    let mut lines = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let listed = Listed(lines.next().unwrap_or_default());
    let Some(snapshot) = listed.complete() else {
        return fail(format!("snapshot {id:.8} is not a complete backup"));
    };
    restic.job.set_total(snapshot.bytes);
    Ok(Contents { snapshot, listed, entries: lines.collect() })
}

/// Reads a path of a snapshot to its end, and passes it on for as long as `sink` is open.
pub(super) async fn dump(
    restic: &Restic<'_>,
    id: &str,
    path: &str,
    mut sink: Option<&mut Sender>,
) -> io::Result<()> {
    let call = Call {
        has_command: sink.is_some(),
        ..Call::new(["dump", "--json", "--no-lock", "--no-cache", id, path])
    };
    let read = async |mut output: Receiver| {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let length @ 1.. = output.read(&mut buffer).await? {
            restic.job.advance(length as u64);
            let Some(open) = &mut sink else { continue };
            match open.write_all(&buffer[..length]).await {
                // tar does not read an archive's padding. The command's exit status decides.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => sink = None,
                written => written?,
            }
        }
        Ok(())
    };
    restic.run(&call, read).await
}

pub(super) async fn run(
    restic: &Restic<'_>,
    id: &str,
    command: Option<&RestoreCommand>,
    inputs: &JobInputs,
) -> io::Result<()> {
    let contents = inspect(restic, id).await?;
    let volumes = restic.job.volumes()?;
    if restic.job.launches() > 0 {
        return fail("a task uses the volumes that the backup should replace");
    }
    if contents.snapshot.method == Method::Command {
        let Some(command) = command else {
            return fail("a command made this backup; set backup.restore_command to read it");
        };
        volumes.iter().try_for_each(|volume| empty(&volume.root))?;
        run_command(restic, id, command, &volumes, inputs).await?;
    } else {
        for volume in &volumes {
            let Some((bytes, _)) = contents.listed.volume(&volume.name) else {
                return fail(format!(
                    "the backup has no volume '{}'; choose another backup",
                    volume.name
                ));
            };
            check_fits(volume, bytes)?;
        }
        let fills = stream::iter(&volumes).map(|volume| fill(restic, &contents, volume));
        fills.buffer_unordered(PARALLEL_MAX).try_collect::<()>().await?;
    }
    Ok(volumes.iter().try_for_each(|volume| rustix::fs::syncfs(&volume.root))?)
}

fn check_fits(volume: &Volume, bytes: u64) -> io::Result<()> {
    let size = size_bytes(&volume.resource);
    if bytes <= size {
        return Ok(());
    }
    fail(format!(
        "the backup is larger than volume '{}': it needs at least {} MiB, and the volume has \
         {} MiB; raise its size in the service file",
        volume.name,
        bytes.div_ceil(MEGABYTE),
        size / MEGABYTE
    ))
}

async fn fill(restic: &Restic<'_>, contents: &Contents, volume: &Volume) -> io::Result<()> {
    // An interrupted attempt may have left files.
    empty(&volume.root)?;
    let source = format!("{}:/{}", contents.snapshot.id, volume.name);
    let mut call =
        Call::new(["restore", "--json", "--no-lock", &source, "--exclude-xattr=security.selinux"]);
    call.arguments.extend(["--target".into(), volume.path.clone().into()]);
    // The flag also turns written zeros into holes, which undoes the preallocation of log files.
    let has_holes = contents.listed.volume(&volume.name).is_some_and(|(_, has_holes)| has_holes);
    if has_holes {
        call.arguments.push("--sparse".into());
    }
    let restored = restic.follow(&call, drop).await;
    restored.map_err(within(format!("cannot restore volume '{}'", volume.name)))?;
    if has_holes {
        holes::punch(restic.job, &volume.path)?;
    }
    // An instance that starts on a volume above its size is killed again and again.
    check_fits(volume, measure(&volume.root)?.bytes)?;

    // restic leaves the top directory as it is. That keeps the stamp, but not owner and mode.
    let top = contents.entries.iter().find(|entry| entry["name"] == volume.name);
    let number = |key: &str| u32::try_from(top?[key].as_u64()?).ok();
    if rustix::process::geteuid().is_root() {
        chown(&volume.path, number("uid"), number("gid"))?;
    }
    let mode = number("mode").unwrap_or(0o700);
    let special = SPECIAL_BITS.iter().filter(|(go, _)| mode & go != 0).map(|(_, unix)| unix);
    // As after an import, the volume is closed to other users.
    fs::set_permissions(&volume.path, Permissions::from_mode((mode & 0o770) | special.sum::<u32>()))
}

async fn run_command(
    restic: &Restic<'_>,
    id: &str,
    command: &RestoreCommand,
    volumes: &[Volume],
    inputs: &JobInputs,
) -> io::Result<()> {
    let failed = within("backup.restore_command");
    let sandbox =
        Sandbox::start(restic.job.host(), &restic.job.work.role, (command, inputs), volumes)
            .map_err(&failed)?;
    let entry = sandbox.entry().await.map_err(&failed)?;
    let mut environment = inputs.environment.clone();
    environment.values_mut().try_for_each(|it| fill_paths(it, &entry.environment)).or_else(fail)?;
    environment.extend(command.environment.clone());
    for (variable, name) in &command.secrets {
        environment.insert(variable.clone(), inputs.secrets.text(name).or_else(fail)?.to_owned());
    }
    let (reader, writer) = io::pipe()?;
    let (streams, mut writer) = ([reader.into(), null()?], Sender::from_owned_fd(writer.into())?);
    let feed = async move { dump(restic, id, OUTPUT, Some(&mut writer)).await };
    let consume =
        async { command::run(entry, &command.script, environment, streams).await.map_err(&failed) };
    // Only the command knows how much it writes, so the volumes are measured while it runs.
    let count_files = || {
        volumes.iter().try_fold(0, |files, volume| {
            let size = measure(&volume.root)?;
            check_fits(volume, size.bytes).map(|()| files + size.files)
        })
    };
    let watch = async {
        loop {
            tokio::time::sleep(restic.job.host().config.timeout / 10).await;
            if let Err(error) = count_files() {
                return error;
            }
        }
    };
    tokio::select! {
        done = async { tokio::try_join!(feed, consume) } => done?,
        error = watch => return Err(error),
    };
    drop(sandbox);
    if count_files()? == 0 {
        return fail("backup.restore_command wrote no file to the volumes; check its paths");
    }
    Ok(())
}
