//! The accept loop, and peer sockets that close when the node stops and report a disconnect before
//! HTTP/2 notices it.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use super::CALL_TIMEOUT;
use crate::adapter::env::{Accepted, BoxFuture, Listener, Socket};
use crate::leadership::failover::{Line, Lines};
use crate::membership::peers::Members;

/// Pause after a failed accept, so that a process without free descriptors does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts connections until the stream is dropped. Errors are logged and retried.
pub(super) fn incoming(
    listener: Box<dyn Listener>,
    members: Arc<Members>,
    lines: Arc<Lines>,
    closing: CancellationToken,
) -> impl Stream<Item = Result<PeerSocket, Infallible>> {
    let known = move || members.seen_addresses();
    let state = (listener, known, lines, closing);
    stream::unfold(state, |(listener, known, lines, closing)| async move {
        loop {
            match listener.accept_known(&known).await {
                Ok(accepted) => {
                    let peer = PeerSocket::new(accepted, lines.accept(), closing.clone());
                    return Some((Ok(peer), (listener, known, lines, closing)));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a peer connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    })
}

/// The connection on which a call arrived.
#[derive(Debug, Clone)]
pub(super) struct Origin {
    pub(super) line: Line,
    /// Whether the caller is a known master.
    pub(super) is_known: bool,
}

/// A connection from a peer. Its streams are long-lived, so it must be closed when the node stops.
pub(super) struct PeerSocket {
    socket: Box<dyn Socket>,
    origin: Origin,
    closing: BoxFuture<'static, ()>,
    is_closed: bool,
}

impl PeerSocket {
    fn new(accepted: Accepted, line: Line, closing: CancellationToken) -> Self {
        let Accepted { socket, is_known } = accepted;
        let closing: BoxFuture<'static, ()> = match is_known {
            true => Box::pin(closing.cancelled_owned()),
            // Allow time for one call. The peer may be known by the time it reconnects.
            false => Box::pin(async move {
                let _ = tokio::time::timeout(CALL_TIMEOUT, closing.cancelled()).await;
            }),
        };
        Self { socket, origin: Origin { line, is_known }, closing, is_closed: false }
    }

    fn poll_closed(&mut self, context: &mut Context<'_>) -> bool {
        self.is_closed = self.is_closed || self.closing.as_mut().poll(context).is_ready();
        self.is_closed
    }
}

impl Connected for PeerSocket {
    type ConnectInfo = Origin;
    fn connect_info(&self) -> Origin {
        self.origin.clone()
    }
}

impl Drop for PeerSocket {
    fn drop(&mut self) {
        self.origin.line.close();
    }
}

impl AsyncRead for PeerSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.poll_closed(context) {
            return Poll::Ready(Ok(()));
        }
        let (had, room) = (buffer.filled().len(), buffer.remaining());
        let read = Pin::new(&mut self.socket).poll_read(context, buffer);
        let is_end = match &read {
            Poll::Ready(Ok(())) => buffer.filled().len() == had && room > 0,
            Poll::Ready(Err(_)) => true,
            Poll::Pending => false,
        };
        if is_end {
            self.origin.line.close();
        }
        read
    }
}

impl AsyncWrite for PeerSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
