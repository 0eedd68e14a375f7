//! Makes the pieces of one answer on threads that serve no connection. Those go from one piece to
//! the next: with a thread woken for each, processors idle an eighth of the time. They end where no
//! piece waits, so that a slow reader holds none. Next: `../ahead.rs`.

use std::collections::VecDeque;
use std::num::NonZero;
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;

use axum::body::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Piece;

/// Room for most pieces. One that grew to it would leave a block of each size with its thread.
const PIECE_BYTES: usize = 1 << 20;
/// Bytes that stay empty before a piece. The library copies it behind the few bytes of a chunk's
/// head, and AMD's Zen copies at a tenth of its speed to a little further on in another page.
const LEAD_BYTES: usize = 256;
/// More threads make more than one connection carries.
const THREADS_MAX: usize = 4;

/// Threads for one answer.
static THREADS: LazyLock<usize> =
    LazyLock::new(|| available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX));

/// What the threads of an answer share.
#[derive(Default)]
pub(super) struct Press {
    work: Mutex<Work>,
    /// The room of pieces that were sent, for those that follow.
    spare: Mutex<Vec<Vec<u8>>>,
}

#[derive(Default)]
struct Work {
    waiting: VecDeque<Order>,
    /// Those that will look at `waiting` before they end.
    threads: usize,
}

/// A piece, and who waits for it.
type Order = (Piece, oneshot::Sender<Bytes>);

impl Press {
    /// Has a piece made. Pieces are begun in the order of these calls.
    pub(super) fn order(self: &Arc<Self>, piece: Piece) -> oneshot::Receiver<Bytes> {
        let (done, made) = oneshot::channel();
        let mut work = self.work.lock();
        work.waiting.push_back((piece, done));
        if work.threads < *THREADS {
            work.threads += 1;
            drop(work);
            let press = Arc::clone(self);
            tokio::task::spawn_blocking(move || press.run());
        }
        made
    }

    fn run(self: Arc<Self>) {
        while let Some((piece, done)) = self.next_or_end() {
            let mut bytes =
                self.spare.lock().pop().unwrap_or_else(|| Vec::with_capacity(PIECE_BYTES));
            bytes.resize(LEAD_BYTES, 0);
            piece.into_iter().for_each(|part| part(&mut bytes));
            // The reader may be gone.
            let _ = done.send(Bytes::from_owner(Made(bytes, Arc::clone(&self))));
        }
    }

    fn next_or_end(&self) -> Option<Order> {
        let mut work = self.work.lock();
        let next = work.waiting.pop_front();
        if next.is_none() {
            work.threads -= 1;
        }
        next
    }
}

/// A piece on its way.
struct Made(Vec<u8>, Arc<Press>);

impl AsRef<[u8]> for Made {
    fn as_ref(&self) -> &[u8] {
        &self.0[LEAD_BYTES..]
    }
}

impl Drop for Made {
    fn drop(&mut self) {
        self.1.spare.lock().push(std::mem::take(&mut self.0));
    }
}
