//! The threads on which a master writes snapshots and its trail. Their jobs begin late and are
//! heard of late, so that entries are applied and the power fails in between.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft::adapter::env::{Executor, InTasks};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

/// Longest wait before a job, and after it.
const WAIT_MAX_MS: u64 = 15;

pub(crate) struct BusyThreads(Mutex<StdRng>);

impl BusyThreads {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Mutex::new(StdRng::seed_from_u64(seed)))
    }
}

impl Executor for BusyThreads {
    fn spawn_writer(&self, name: &str, writer: BoxFuture<'static, ()>) -> io::Result<()> {
        InTasks.spawn_writer(name, writer)
    }

    fn blocking(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let wait = || Duration::from_millis(self.0.lock().random_range(0..=WAIT_MAX_MS));
        let (before, after) = (wait(), wait());
        // As on a thread, it goes on when nobody waits for it any more.
        let running = tokio::spawn(async move {
            tokio::time::sleep(before).await;
            job();
            tokio::time::sleep(after).await;
        });
        Box::pin(async { drop(running.await) })
    }
}
