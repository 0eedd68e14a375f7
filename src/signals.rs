//! The signals that stop a foreground command, and SIGHUP for servers. Once a handler is installed,
//! a signal no longer terminates the process, so a command must keep listening.

use std::io;

use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Listens for SIGINT, SIGTERM and SIGHUP.
pub(crate) struct Interrupts([Signal; 3]);

impl Interrupts {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self([
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
            signal(SignalKind::hangup())?,
        ]))
    }

    pub(crate) async fn next(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}

/// Keeps SIGHUP from ending a server, from now on. Other servers reload on it, and systemd takes it
/// for a clean exit and restarts nothing.
///
/// This installs a handler, because children would inherit an ignored signal.
pub(crate) fn survive_hangups() -> io::Result<()> {
    // The handler outlives the runtime and the stream.
    let runtime = Builder::new_current_thread().enable_io().build()?;
    runtime.block_on(async { signal(SignalKind::hangup()).map(drop) })
}

/// Tells an operator who sends SIGHUP that nothing was reloaded.
pub(crate) async fn log_hangups() {
    let Ok(mut hangups) = signal(SignalKind::hangup()) else { return };
    while hangups.recv().await.is_some() {
        tracing::info!("ignoring SIGHUP; a changed config file takes a restart");
    }
}
