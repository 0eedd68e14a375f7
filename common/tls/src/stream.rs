//! One stream type for plain and TLS connections. A stream is registered with the runtime that
//! created it; [`Stream::park`] detaches it, so that it can move to another runtime after the
//! handshake.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncBufRead as _, AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{client, server};

use crate::silence;

/// A plain or TLS connection.
#[derive(Debug)]
pub struct Stream(Kind);

#[derive(Debug)]
enum Kind {
    Plain(Socket),
    Accepted(Box<server::TlsStream<Socket>>),
    Connected(Box<client::TlsStream<Socket>>),
}

/// A connection that is detached from any runtime.
#[derive(Debug)]
pub struct Parked {
    stream: Stream,
    socket: std::net::TcpStream,
}

/// A TCP socket that can be taken out of its TLS wrapper temporarily.
#[derive(Debug)]
pub(crate) struct Socket(Option<TcpStream>);

impl From<TcpStream> for Socket {
    fn from(stream: TcpStream) -> Self {
        Self(Some(stream))
    }
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Self(Kind::Plain(stream.into()))
    }
}

impl Stream {
    pub(crate) fn accepted(stream: server::TlsStream<Socket>) -> Self {
        Self(Kind::Accepted(Box::new(stream)))
    }

    pub(crate) fn connected(stream: client::TlsStream<Socket>) -> Self {
        Self(Kind::Connected(Box::new(stream)))
    }

    /// Returns whether the peer presented a trusted certificate.
    #[must_use]
    pub fn has_peer_certificate(&self) -> bool {
        self.certificate().is_some()
    }

    /// Returns the peer's verified certificate.
    #[must_use]
    pub fn leaf(&self) -> Option<crate::join::Leaf> {
        crate::join::Leaf::from_der(self.certificate()?)
    }

    /// Returns the peer's certificate if it is that of an agent which the masters renew.
    #[must_use]
    pub fn issued(&self) -> Option<crate::join::Issued> {
        crate::join::Issued::of(&self.leaf()?)
    }

    /// Returns whether the peer's certificate names `host`.
    #[must_use]
    pub fn names_host(&self, host: &str) -> bool {
        self.certificate().is_some_and(|certificate| crate::names_host(certificate, host))
    }

    /// Returns the peer's verified certificate.
    pub(crate) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        match &self.0 {
            Kind::Plain(_) => None,
            Kind::Accepted(stream) => stream.get_ref().1.peer_certificates()?.first(),
            Kind::Connected(stream) => stream.get_ref().1.peer_certificates()?.first(),
        }
    }

    /// Reads the first bytes without consuming them. Waits for at least one; 0 means end of stream.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub async fn peek(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        match &mut self.0 {
            Kind::Plain(socket) => socket.get()?.peek(bytes).await,
            Kind::Accepted(stream) => {
                std::future::poll_fn(|context| {
                    let buffered = ready!(Pin::new(&mut **stream).poll_fill_buf(context))?;
                    Poll::Ready(Ok(copy_prefix(buffered, bytes)))
                })
                .await
            }
            Kind::Connected(stream) => {
                std::future::poll_fn(|context| {
                    let buffered = ready!(Pin::new(&mut **stream).poll_fill_buf(context))?;
                    Poll::Ready(Ok(copy_prefix(buffered, bytes)))
                })
                .await
            }
        }
    }

    /// Detaches the connection from the current runtime.
    ///
    /// # Errors
    /// Returns any I/O error, which closes the connection.
    pub fn park(mut self) -> io::Result<Parked> {
        let socket = self.socket().0.take().ok_or(io::ErrorKind::NotConnected)?;
        Ok(Parked { socket: socket.into_std()?, stream: self })
    }

    fn socket(&mut self) -> &mut Socket {
        match &mut self.0 {
            Kind::Plain(socket) => socket,
            Kind::Accepted(stream) => stream.get_mut().0,
            Kind::Connected(stream) => stream.get_mut().0,
        }
    }
}

impl Parked {
    /// Attaches the connection to the current runtime.
    ///
    /// # Errors
    /// Returns any I/O error, which closes the connection.
    pub fn unpark(self) -> io::Result<Stream> {
        let Self { mut stream, socket } = self;
        *stream.socket() = TcpStream::from_std(socket)?.into();
        Ok(stream)
    }
}

impl Socket {
    fn get(&self) -> io::Result<&TcpStream> {
        self.0.as_ref().ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    fn poll_pinned(&mut self, context: &Context<'_>) -> Poll<io::Result<Pin<&mut TcpStream>>> {
        ready!(silence::poll_ended(context));
        Poll::Ready(self.0.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if let Some(socket) = self.0.take() {
            silence::close(socket);
        }
    }
}

fn copy_prefix(buffered: &[u8], bytes: &mut [u8]) -> usize {
    let length = buffered.len().min(bytes.len());
    bytes[..length].copy_from_slice(&buffered[..length]);
    length
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_pinned(context))?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_pinned(context))?.poll_write(context, bytes)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_pinned(context))?.poll_write_vectored(context, slices)
    }
    fn is_write_vectored(&self) -> bool {
        true
    }
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_pinned(context))?.poll_flush(context)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_pinned(context))?.poll_shutdown(context)
    }
}

/// Delegates a call to the inner stream.
macro_rules! inside {
    ($stream:expr, $inner:ident => $call:expr) => {
        match &mut $stream.get_mut().0 {
            Kind::Plain($inner) => {
                let $inner = Pin::new($inner);
                $call
            }
            Kind::Accepted($inner) => {
                let $inner = Pin::new(&mut **$inner);
                $call
            }
            Kind::Connected($inner) => {
                let $inner = Pin::new(&mut **$inner);
                $call
            }
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        inside!(self, stream => stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        inside!(self, stream => stream.poll_write(context, bytes))
    }
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        inside!(self, stream => stream.poll_write_vectored(context, slices))
    }
    fn is_write_vectored(&self) -> bool {
        true
    }
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        inside!(self, stream => stream.poll_flush(context))
    }
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        inside!(self, stream => stream.poll_shutdown(context))
    }
}
