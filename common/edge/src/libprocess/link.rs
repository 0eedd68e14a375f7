//! An outgoing connection to a driver. It has no queue: a send waits until the socket has taken the
//! message.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use proto::v0::{Message, Pid};
use tls::{Stream, Tls};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::capacity::Slot;
use crate::keepalive;

/// Timeout for connecting.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
/// Time that a driver may take to read one message.
const SEND_TIME_MAX: Duration = Duration::from_secs(20);
/// How long to wait for the driver to close its side after the last message.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);

/// A connection for messages to the actors at one address.
pub struct Link {
    sender: String,
    writer: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    /// Discards the responses, and ends with the connection.
    reader: JoinSet<io::Result<u64>>,
    _slot: Slot,
}

impl Link {
    /// Connects to `address`, for messages from the pid `sender`.
    ///
    /// # Errors
    /// Fails if the address is unreachable or has no valid certificate.
    pub async fn open(sender: &str, address: SocketAddr, tls: Option<&Tls>) -> io::Result<Self> {
        let slot = Slot::open().await?;
        let socket = timeout(CONNECT_TIME_MAX, TcpStream::connect(address)).await??;
        socket.set_nodelay(true)?;
        keepalive::enable(&socket)?;
        let stream = match tls {
            Some(tls) => Box::pin(tls.connect(socket, &address.ip().to_string())).await?,
            None => Stream::from(socket),
        };
        Ok(Self { _slot: slot, ..Self::new(sender, stream) })
    }

    fn new(sender: &str, stream: impl AsyncRead + AsyncWrite + Send + Sync + 'static) -> Self {
        let (mut responses, writer) = tokio::io::split(stream);
        let mut reader = JoinSet::new();
        reader.spawn(async move { tokio::io::copy(&mut responses, &mut tokio::io::sink()).await });
        Self { sender: sender.to_owned(), writer: Box::new(writer), reader, _slot: Slot::default() }
    }

    /// Sends a message.
    ///
    /// # Errors
    /// Fails if the connection is closed or the driver does not read. The link is then unusable.
    pub async fn send(&mut self, receiver: &Pid, message: &Message) -> io::Result<()> {
        let request = message.to_request(&self.sender, receiver);
        let write = async {
            self.writer.write_all(&request).await?;
            self.writer.flush().await
        };
        timeout(SEND_TIME_MAX, write).await.map_err(|_| {
            let reason = format!("the driver did not read a message within {SEND_TIME_MAX:?}");
            io::Error::new(io::ErrorKind::TimedOut, reason)
        })?
    }

    /// Waits until the driver has closed the connection. Cancel-safe.
    pub async fn closed(&mut self) {
        self.reader.join_next().await;
    }

    /// Closes the connection without a reset, which could discard the last message.
    pub async fn close(mut self) {
        let closing = async {
            if self.writer.shutdown().await.is_ok() {
                self.closed().await;
            }
        };
        let _ = timeout(CLOSE_TIME_MAX, closing).await;
    }

    /// Tries to deliver one message on a connection of its own.
    pub async fn notify(sender: &str, receiver: &Pid, tls: Option<&Tls>, message: &Message) {
        if let Ok(mut link) = Self::open(sender, receiver.address, tls).await
            && link.send(receiver, message).await.is_ok()
        {
            link.close().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_driver_that_never_reads_fails_the_send() {
        let (ours, driver) = tokio::io::duplex(1024);
        let mut link = Link::new("master@127.0.0.1:1", ours);
        let receiver = "scheduler@127.0.0.1:2".parse().unwrap();
        let message = proto::v0::scheduler::error("x".repeat(500));
        link.send(&receiver, &message).await.unwrap();
        let error = link.send(&receiver, &message).await.unwrap_err();
        assert_eq!(error.to_string(), "the driver did not read a message within 20s");
        timeout(Duration::from_secs(3600), link.closed()).await.expect_err("it is only idle");
        drop(driver);
        link.closed().await;
    }
}
