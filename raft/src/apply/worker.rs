//! The `apply` thread. The consensus thread sends it all work that needs the state's lock, so that
//! neither a slow entry nor a slow reader delays a heartbeat or a vote.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{mpsc, oneshot};

use crate::adapter::env::Executor;

/// Maximum number of queued jobs. Further callers wait.
const QUEUE_MAX: usize = 16;
/// How long a reader keeps its runtime's other tasks waiting.
const READER_WAIT_MAX: Duration = Duration::from_millis(200);

type Job = Box<dyn FnOnce() + Send>;

/// Takes the state's lock. If `apply` holds it for long, the runtime's other tasks move to a new
/// thread, so that the master can still report the stall.
pub(super) fn lock_for_read<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.try_lock_for(READER_WAIT_MAX).unwrap_or_else(|| {
        match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
            Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(|| state.lock()),
            _ => state.lock(),
        }
    })
}

/// Runs jobs one at a time, in order. The thread ends when this is dropped.
pub(super) struct Worker {
    jobs: mpsc::Sender<Job>,
    progress: Arc<Progress>,
}

#[derive(Default)]
struct Progress {
    is_busy: AtomicBool,
    steps: AtomicU64,
}

impl Worker {
    pub(super) fn start(executor: &dyn Executor) -> io::Result<Self> {
        let (jobs, mut queue) = mpsc::channel::<Job>(QUEUE_MAX);
        let worker = Self { jobs, progress: Arc::default() };
        let progress = worker.progress.clone();
        let working = async move {
            while let Some(job) = queue.recv().await {
                progress.is_busy.store(true, Ordering::Relaxed);
                job();
                progress.is_busy.store(false, Ordering::Relaxed);
                progress.steps.fetch_add(1, Ordering::Relaxed);
            }
        };
        executor.spawn_writer("apply", Box::pin(working))?;
        Ok(worker)
    }

    /// Runs a job and returns its result. Once queued, it runs even if the caller stops waiting.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let stopped = || io::Error::other("the apply thread has stopped");
        let (done, result) = oneshot::channel();
        let job: Job = Box::new(move || drop(done.send(job())));
        self.jobs.send(job).await.map_err(|_| stopped())?;
        result.await.map_err(|_| stopped())
    }

    /// Records that the running job has made progress.
    pub(super) fn finish_step(&self) {
        self.progress.steps.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn current_step(&self) -> Option<u64> {
        let Progress { is_busy, steps } = self.progress.as_ref();
        let has_jobs = is_busy.load(Ordering::Relaxed) || self.jobs.capacity() < QUEUE_MAX;
        has_jobs.then(|| steps.load(Ordering::Relaxed))
    }
}
