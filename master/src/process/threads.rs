//! Dedicated threads for consensus and for the leader, separate from the main runtime.
//!
//! - `consensus` runs Raft and peer gRPC. It never waits for the state's lock or for a client.
//! - `leader` runs the event loop, mutating calls and agent messages, but no reads or stream
//!   sockets.
//! - `handshakes` sets up TLS with peers. A vote may need a new connection while every thread of
//!   the main runtime waits for the state's lock.
//! - The main runtime runs all other requests, and the streams of agents and schedulers.
//!
//! The first two are single threads, because each piece of their work takes microseconds and waking
//! a second thread would cost more than it gains. They exchange whole batches, so a burst of calls
//! delays no heartbeat and needs no context switch per call. `raft` starts further threads, which
//! write the log and apply its entries.

use std::io;
use std::thread;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;

/// A thread with its own runtime. Dropping it stops the thread without waiting.
pub(crate) struct Thread {
    runtime: Handle,
    stop: CancellationToken,
}

impl Thread {
    /// Starts the thread.
    pub(crate) fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (handle, stop) = (runtime.handle().clone(), CancellationToken::new());
        let stopped = stop.clone();
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            runtime.block_on(stopped.cancelled());
            runtime.shutdown_background();
        })?;
        Ok(Self { runtime: handle, stop })
    }

    /// Returns the handle for spawning tasks on this thread.
    pub(crate) const fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Runs a job on this thread and waits for it.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl Future<Output = T> + Send + 'static,
    ) -> T {
        match self.runtime.spawn(job).await {
            Ok(done) => done,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
