//! Binds TCP listeners. `[::]` means all addresses of both IP versions, whatever the host's
//! defaults, and also on a kernel without IPv6.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use rustix::io::Errno;
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};

/// All agents connect at once after a failover. The kernel may cap it.
const BACKLOG: u32 = 16_384;

/// Listens on the first usable address of `host:port`.
///
/// # Errors
/// Fails if the address does not resolve, is in use or may not be bound.
pub async fn listen(address: &str) -> io::Result<TcpListener> {
    let mut failure =
        io::Error::new(io::ErrorKind::InvalidInput, "the host name resolves to no address");
    for address in lookup_host(address).await? {
        match bind(address) {
            Ok(listener) => return Ok(listener),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let is_dual_stack = address.is_ipv6() && address.ip().is_unspecified();
    let socket = match if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() } {
        Err(error) if is_dual_stack && Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) => {
            return bind((Ipv4Addr::UNSPECIFIED, address.port()).into());
        }
        socket => socket?,
    };
    if is_dual_stack {
        rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
    }
    // Let a restarted process bind while its old connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Accepts a connection. An IPv4 client has its IPv4 address, also on `[::]`. Cancel-safe.
///
/// # Errors
/// Any I/O error.
pub async fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (stream, mut peer) = listener.accept().await?;
    peer.set_ip(peer.ip().to_canonical());
    Ok((stream, peer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_ipv6_wildcard_serves_ipv4_clients() {
        let listener = listen("[::]:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let client = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
        assert_eq!(accept(&listener).await.unwrap().1, client.local_addr().unwrap());
    }
}
