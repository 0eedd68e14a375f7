//! Tries all addresses of a name with overlapping attempts, as in RFC 8305.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::sleep;

use super::cache::Cache;

/// The head start of each attempt. It is well below an agent's first connect timeout of 100 ms.
pub(super) const STAGGER: Duration = Duration::from_millis(25);

/// Returns the first connection, and records its address as the good one.
///
/// A refusal from the good address shows that the process has died, which a filtered address must
/// not hide. The others then get only their head start, and their full time from the next call on.
pub(super) async fn connect<T, F: Future<Output = io::Result<T>>>(
    cache: &Cache,
    name: &str,
    addresses: &[SocketAddr],
    open: impl Fn(SocketAddr) -> F,
) -> io::Result<(SocketAddr, T)> {
    let (good, mut waiting, mut attempts) = (cache.good(name), addresses.iter(), Vec::new());
    let (mut failure, mut has_died) = (None, false);
    loop {
        if let Some(&address) = waiting.next() {
            attempts.push((address, Box::pin(open(address))));
        } else if attempts.is_empty() {
            break;
        }
        let is_last = waiting.as_slice().is_empty();
        let finished = tokio::select! {
            biased;
            finished = first_finished(&mut attempts) => Some(finished),
            () = sleep(STAGGER), if has_died || !is_last => None,
        };
        match finished {
            Some((address, Ok(stream))) => {
                cache.set_good(name, Some(address.ip()));
                return Ok((address, stream));
            }
            Some((address, Err(error))) if error.kind() == ErrorKind::ConnectionRefused => {
                has_died |= good == Some(address.ip());
                failure = Some(error);
            }
            Some((_, Err(error))) => failure = failure.or(Some(error)),
            None if is_last => break,
            None => {}
        }
    }
    cache.set_good(name, None);
    Err(failure.unwrap_or_else(|| ErrorKind::AddrNotAvailable.into()))
}

/// Removes the attempt that ends first.
async fn first_finished<F: Future>(
    attempts: &mut Vec<(SocketAddr, Pin<Box<F>>)>,
) -> (SocketAddr, F::Output) {
    poll_fn(|context| {
        for index in 0..attempts.len() {
            if let Poll::Ready(result) = attempts[index].1.as_mut().poll(context) {
                return Poll::Ready((attempts.remove(index).0, result));
            }
        }
        Poll::Pending
    })
    .await
}
