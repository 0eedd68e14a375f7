//! The threads of a master, apart from the public ones: one for consensus and one for the calls
//! that wait for it. Must not know what runs on them. Next: `lib.rs`.
//!
//! | Thread | Runs | Never runs |
//! |---|---|---|
//! | `consensus` | Raft, its peers' gRPC, `apply` | anything that a client can make slow |
//! | `leader` | the leader's loop, mutating calls, agents' messages | reads, any stream's socket |
//! | the public ones | all other requests, agents' and schedulers' streams | |
//!
//! Each of the first two is one thread, because its work is a few microseconds a piece and what
//! would be won by a second one is lost in waking it. Between them a whole batch crosses at a
//! time, so a storm of calls delays no heartbeat and costs no switch of threads for each call.
//! The log's writer (`raft`) has a thread of its own.

use std::io;
use std::thread;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;

/// One thread with a runtime of its own. Dropped, it ends without waiting.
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

    /// Where tasks of this thread are spawned.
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
