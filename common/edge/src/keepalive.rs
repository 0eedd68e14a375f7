//! TCP keepalive, to detect peers that vanish without closing the connection (power loss, network
//! partition). HTTP/1.1 has no pings, so without it a dead scheduler would hold its offers for
//! about 15 minutes.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::net::sockopt;

/// Idle time before the first keepalive probe, and the interval between probes.
const ASK_AFTER: Duration = Duration::from_secs(5);
/// Maximum time that data or probes may stay unacknowledged (`TCP_USER_TIMEOUT`). Also disconnects
/// clients that stop reading.
const UNDELIVERED_MAX: Duration = Duration::from_secs(20);

/// Enables keepalive and the user timeout on a socket.
///
/// # Errors
/// Fails if the kernel rejects a socket option.
pub fn watch(connection: &impl AsFd) -> io::Result<()> {
    sockopt::set_socket_keepalive(connection, true)?;
    sockopt::set_tcp_keepidle(connection, ASK_AFTER)?;
    sockopt::set_tcp_keepintvl(connection, ASK_AFTER)?;
    let undelivered_max_ms = u32::try_from(UNDELIVERED_MAX.as_millis()).unwrap_or(u32::MAX);
    sockopt::set_tcp_user_timeout(connection, undelivered_max_ms)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// L25: the socket options are in effect on an accepted connection.
    #[test]
    fn l25_the_kernel_watches_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _other = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        watch(&accepted).unwrap();
        assert!(sockopt::socket_keepalive(&accepted).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&accepted).unwrap(), ASK_AFTER);
        assert_eq!(sockopt::tcp_keepintvl(&accepted).unwrap(), ASK_AFTER);
        assert_eq!(sockopt::tcp_user_timeout(&accepted).unwrap(), 20_000);
    }
}
