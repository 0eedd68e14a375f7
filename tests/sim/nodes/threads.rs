//! The blocking pool on which a master writes snapshots and the audit log. Jobs start late and
//! report late, so that entries are applied and power cuts happen in between.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft::adapter::env::{Executor, TaskExecutor};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// Longest delay before a job, and after it.
const WAIT_MAX_MS: u64 = 15;

pub(crate) struct DelayedThreadPool(Mutex<StdRng>);

impl DelayedThreadPool {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Mutex::new(StdRng::seed_from_u64(seed)))
    }
}

impl Executor for DelayedThreadPool {
    fn spawn_writer(&self, name: &str, writer: BoxFuture<'static, ()>) -> io::Result<()> {
        TaskExecutor.spawn_writer(name, writer)
    }

    fn blocking(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let wait = || Duration::from_millis(self.0.lock().random_range(0..=WAIT_MAX_MS));
        let (before, after) = (wait(), wait());
        // As on a real thread, the job continues if its future is dropped.
        let running = tokio::spawn(async move {
            tokio::time::sleep(before).await;
            job();
            tokio::time::sleep(after).await;
        });
        Box::pin(async { drop(running.await) })
    }
}
