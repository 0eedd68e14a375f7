//! A master's threads. Jobs of the blocking pool start late and report late, so that entries are
//! applied and power cuts happen in between. A named thread can be starved or hung.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::ready;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft::adapter::env::{Executor, TaskExecutor};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep};

/// Longest delay before a job, and after it.
const WAIT_MAX_MS: u64 = 15;
/// The time for which a starved thread runs in each period.
const TIME_SLICE: Duration = Duration::from_millis(20);

pub(crate) struct DelayedThreadPool {
    random: Mutex<StdRng>,
    /// The period of each starved thread, by name. It is `Duration::MAX` for a hung one.
    pub(crate) starved: Arc<Mutex<BTreeMap<&'static str, Duration>>>,
}

impl DelayedThreadPool {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: Mutex::new(StdRng::seed_from_u64(seed)), starved: Arc::default() }
    }

    /// Returns a task that runs only when its thread may.
    pub(crate) fn schedule(
        &self,
        name: &str,
        mut task: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        let (starved, name) = (self.starved.clone(), name.to_owned());
        let may_run = move || {
            let Some(period) = starved.lock().get(name.as_str()).copied() else { return true };
            let now = turmoil::sim_elapsed().unwrap_or_default();
            now.as_millis() % period.as_millis() < TIME_SLICE.as_millis()
        };
        let mut pause = Box::pin(sleep(Duration::ZERO));
        Box::pin(poll_fn(move |context| {
            while !may_run() {
                ready!(pause.as_mut().poll(context));
                pause.as_mut().reset(Instant::now() + TIME_SLICE / 2);
            }
            task.as_mut().poll(context)
        }))
    }
}

impl Executor for DelayedThreadPool {
    fn spawn_writer(&self, name: &str, writer: BoxFuture<'static, ()>) -> io::Result<()> {
        TaskExecutor.spawn_writer(name, self.schedule(name, writer))
    }

    fn blocking(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let wait = || Duration::from_millis(self.random.lock().random_range(0..=WAIT_MAX_MS));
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
