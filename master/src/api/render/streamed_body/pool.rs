//! Renders the chunks of one response on blocking threads. A worker takes chunk after chunk,
//! because waking a thread for each leaves the CPUs idle an eighth of the time. It exits when the
//! queue is empty, so a slow client holds no thread.

use std::collections::VecDeque;
use std::num::NonZero;
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;

use axum::body::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::Chunk;

/// The initial buffer capacity, enough for most chunks. Growing to it would leave a freed block of
/// each size in the thread's allocator cache.
const CHUNK_BYTES: usize = 1 << 20;
/// Padding before a chunk. hyper copies the chunk to just after a short chunk header, and AMD Zen
/// copies ten times slower when the destination's page offset is slightly above the source's.
const PADDING_BYTES: usize = 256;
/// More threads would render faster than one connection can send.
const THREADS_MAX: usize = 4;

static CPUS: LazyLock<usize> = LazyLock::new(|| available_parallelism().map_or(1, NonZero::get));
/// The workers of all responses. More than one for each CPU would only take time from Raft.
static WORKERS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(*CPUS));

/// The state shared by the workers of one response.
#[derive(Default)]
pub(super) struct RenderPool {
    work: Mutex<Work>,
    /// Buffers of sent chunks, for reuse.
    spare_buffers: Mutex<Vec<Vec<u8>>>,
}

#[derive(Default)]
struct Work {
    waiting: VecDeque<Job>,
    /// The number of workers that will check `waiting` again before they exit.
    threads: usize,
}

/// A chunk and the channel for its bytes.
type Job = (Chunk, oneshot::Sender<Bytes>);

impl RenderPool {
    /// Queues a chunk for rendering. Chunks start in submission order.
    pub(super) fn submit(self: &Arc<Self>, chunk: Chunk) -> oneshot::Receiver<Bytes> {
        let (done, rendered) = oneshot::channel();
        let mut work = self.work.lock();
        work.waiting.push_back((chunk, done));
        if work.threads < THREADS_MAX.min(*CPUS) {
            work.threads += 1;
            drop(work);
            let pool = Arc::clone(self);
            tokio::spawn(async move {
                let permit = WORKERS.acquire().await;
                tokio::task::spawn_blocking(move || {
                    pool.run();
                    drop(permit);
                });
            });
        }
        rendered
    }

    fn run(self: Arc<Self>) {
        while let Some((chunk, done)) = self.next_job_or_exit() {
            if done.is_closed() {
                continue;
            }
            let mut bytes =
                self.spare_buffers.lock().pop().unwrap_or_else(|| Vec::with_capacity(CHUNK_BYTES));
            bytes.resize(PADDING_BYTES, 0);
            chunk.into_iter().for_each(|part| part(&mut bytes));
            // The client may have disconnected.
            let _ = done.send(Bytes::from_owner(RenderedChunk(bytes, Arc::clone(&self))));
        }
    }

    fn next_job_or_exit(&self) -> Option<Job> {
        let mut work = self.work.lock();
        let next = work.waiting.pop_front();
        if next.is_none() {
            work.threads -= 1;
        }
        next
    }
}

/// A rendered chunk. Its buffer returns to the pool on drop.
struct RenderedChunk(Vec<u8>, Arc<RenderPool>);

impl AsRef<[u8]> for RenderedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.0[PADDING_BYTES..]
    }
}

impl Drop for RenderedChunk {
    fn drop(&mut self) {
        self.1.spare_buffers.lock().push(std::mem::take(&mut self.0));
    }
}
