//! The runtime that serves a connection. A connection stays on the leader's runtime only while all
//! its requests take the fast path, because any other may have a large or endless response.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::Poll;

use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use tokio::runtime::Handle as Runtime;
use tokio::task::JoinSet;

/// The runtimes that handle requests.
#[derive(Clone)]
pub(crate) struct Runtimes {
    /// The runtime of the leader's event loop, for mutating calls.
    pub(crate) leader: Runtime,
    /// The runtime for all other requests.
    pub(crate) general: Runtime,
}

/// The places of a connection, in the only order in which it moves.
#[derive(Clone, Copy)]
pub(super) enum Place {
    /// The general runtime, until a request decides.
    Undecided,
    Leader,
    General,
}

/// The place of one connection.
pub(super) struct Placement {
    runtimes: Runtimes,
    place: AtomicU8,
    moved: AtomicWaker,
}

type Serving = BoxFuture<'static, ()>;

impl Placement {
    pub(super) fn new(runtimes: Runtimes, place: Place) -> Arc<Self> {
        Arc::new(Self { runtimes, place: AtomicU8::new(place as u8), moved: AtomicWaker::new() })
    }

    pub(super) fn advance(&self, place: Place) {
        if self.place.fetch_max(place as u8, Ordering::AcqRel) < place as u8 {
            self.moved.wake();
        }
    }

    /// Runs a request on the general runtime, and makes its connection follow.
    pub(super) async fn run_general<T: Send + 'static>(&self, job: BoxFuture<'static, T>) -> T {
        self.advance(Place::General);
        let general = &self.runtimes.general;
        if Runtime::current().id() == general.id() { job.await } else { run_on(job, general).await }
    }

    /// Serves a connection to its end. The caller must be on the general runtime.
    pub(super) async fn drive(self: Arc<Self>, serving: Serving) {
        let mut rest = Arc::clone(&self).serve_in(Place::Undecided, serving).await;
        if let Some(serving) = rest.take_if(|_| self.is_in(Place::Leader)) {
            let job = Arc::clone(&self).serve_in(Place::Leader, serving);
            rest = run_on(job, &self.runtimes.leader).await;
        }
        if let Some(serving) = rest {
            serving.await;
        }
    }

    fn is_in(&self, place: Place) -> bool {
        self.place.load(Ordering::Acquire) == place as u8
    }

    /// Serves a connection until it ends, or returns it once it has left `place`.
    async fn serve_in(self: Arc<Self>, place: Place, mut serving: Serving) -> Option<Serving> {
        let has_moved = poll_fn(|context| {
            self.moved.register(context.waker());
            if !self.is_in(place) {
                return Poll::Ready(true);
            }
            serving.as_mut().poll(context).map(|()| false)
        });
        has_moved.await.then_some(serving)
    }
}

/// Runs a job on another runtime. Dropping the future aborts the job.
async fn run_on<T: Send + 'static>(
    job: impl Future<Output = T> + Send + 'static,
    runtime: &Runtime,
) -> T {
    let mut jobs = JoinSet::new();
    jobs.spawn_on(job, runtime);
    match jobs.join_next().await.expect("one job was spawned") {
        Ok(done) => done,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The other runtime has shut down, so the process is exiting.
            Err(_) => std::future::pending().await,
        },
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn a_connection_never_returns_to_the_leader() {
        let leader = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let general = Builder::new_current_thread().build().unwrap();
        let runtimes =
            Runtimes { leader: leader.handle().clone(), general: general.handle().clone() };
        let placement = Placement::new(runtimes, Place::Undecided);
        let (sender, on_leader) = std::sync::mpsc::channel();
        general.block_on(Arc::clone(&placement).drive(Box::pin(async move {
            for place in [Place::Undecided, Place::Leader, Place::General, Place::Leader] {
                placement.advance(place);
                tokio::task::yield_now().await;
                sender.send(Runtime::current().id() == placement.runtimes.leader.id()).unwrap();
            }
        })));
        assert_eq!(on_leader.try_iter().collect::<Vec<_>>(), [false, true, false, false]);
    }
}
