//! Stores the output of a nested container in the sandbox. The task controls that directory, so
//! the files are created and deleted as its user.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::thread;

use tokio::task::spawn_blocking;

use super::Context;
use super::streams::{Chunk, Stream, Subscription};
use crate::config::logs::LogConfig;
use crate::exec::logs;

/// Creates the container's directory, and copies `output` to the files in it until it ends.
pub(super) async fn start(
    context: &Context,
    config: LogConfig,
    mut output: Subscription,
) -> io::Result<()> {
    let (directory, user) = (context.directory.clone(), context.entry.user.clone());
    let open = move || {
        user.run_as(|| fs::create_dir_all(&directory))?;
        logs::start(&directory, "", &user, config)
    };
    let (logs, streams) = spawn_blocking(open).await?.map_err(|error| {
        io::Error::other(format!("cannot create {}: {error}", context.directory.display()))
    })?;
    let (mut stdout, mut stderr) = (File::from(streams.stdout), File::from(streams.stderr));
    thread::Builder::new().name("nested-logs".to_owned()).spawn(move || {
        while let Some(Chunk { stream, bytes }) = output.blocking_next() {
            let file = if stream == Stream::Stdout { &mut stdout } else { &mut stderr };
            // On a full disk the output is dropped, as for tasks.
            let _dropped = file.write_all(&bytes);
        }
        drop(logs);
    })?;
    Ok(())
}

/// Deletes the container's directory.
pub(super) async fn remove(context: &Context) -> io::Result<()> {
    let (directory, user) = (context.directory.clone(), context.entry.user.clone());
    match spawn_blocking(move || user.run_as(|| fs::remove_dir_all(&directory))).await? {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
