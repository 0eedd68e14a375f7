//! Stalls every [`Stream`](crate::Stream) of this process until a deadline, for failover drills.
//! Peers get no data and see no connection close, as if the process were frozen. The state is
//! global so that no listener or dialer can be left out.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};

/// Whether `UNTIL` is set. It keeps the lock and the clock out of ordinary reads and writes.
static IS_SET: AtomicBool = AtomicBool::new(false);
static UNTIL: Mutex<Option<Instant>> = Mutex::new(None);

/// Starts a silence. Only the passing of `time` ends it.
pub fn begin(time: Duration) {
    let mut until = UNTIL.lock();
    *until = Some(Instant::now() + time);
    IS_SET.store(true, Ordering::Relaxed);
}

/// Waits until the current silence, if any, is over.
pub async fn ended() {
    if let Some(deadline) = deadline() {
        sleep_until(deadline).await;
    }
}

fn deadline() -> Option<Instant> {
    if !IS_SET.load(Ordering::Relaxed) {
        return None;
    }
    let mut until = UNTIL.lock();
    *until = until.filter(|it| *it > Instant::now());
    IS_SET.store(until.is_some(), Ordering::Relaxed);
    *until
}

pub(crate) fn poll_ended(context: &Context<'_>) -> Poll<()> {
    let Some(deadline) = deadline() else { return Poll::Ready(()) };
    let waker = context.waker().clone();
    run_at(deadline, move || waker.wake());
    Poll::Pending
}

/// Closes a socket, but not during a silence: its peer would learn of the fault at once.
pub(crate) fn close(socket: TcpStream) {
    if let Some(deadline) = deadline() {
        run_at(deadline, move || drop(socket));
    }
}

fn run_at(deadline: Instant, job: impl FnOnce() + Send + 'static) {
    // A socket may be dropped outside a runtime when the process exits.
    if let Ok(runtime) = Handle::try_current() {
        runtime.spawn(async move {
            sleep_until(deadline).await;
            job();
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::Stream;

    async fn pair() -> (Stream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (listener.accept().await.unwrap().0.into(), peer)
    }

    async fn end_of<T>(job: impl Future<Output = std::io::Result<T>>) -> Instant {
        job.await.unwrap();
        Instant::now()
    }

    #[tokio::test]
    async fn reads_writes_and_closes_wait_for_the_deadline() {
        let (mut reading, mut writing, mut closing) = (pair().await, pair().await, pair().await);
        reading.1.write_u8(1).await.unwrap();
        let (start, time, mut rest) = (Instant::now(), Duration::from_millis(100), Vec::new());
        begin(time);
        drop(closing.0);
        let (read, written, closed) = tokio::join!(
            end_of(reading.0.read_u8()),
            end_of(writing.0.write_u8(2)),
            end_of(closing.1.read_to_end(&mut rest))
        );
        assert!(read.min(written).min(closed) >= start + time);
        assert_eq!(writing.1.read_u8().await.unwrap(), 2);
    }
}
