//! The `apply` thread. The consensus thread sends it all work that needs the state's lock, so that
//! neither a slow entry nor a slow reader delays a heartbeat or a vote.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::{mpsc, oneshot};

use crate::adapter::env::Executor;

/// Maximum number of queued jobs. Further callers wait.
const QUEUE_MAX: usize = 16;

type Job = Box<dyn FnOnce() + Send>;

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
        is_busy.load(Ordering::Relaxed).then(|| steps.load(Ordering::Relaxed))
    }
}
