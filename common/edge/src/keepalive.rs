//! TCP keepalive, to detect peers that vanish without closing the connection (power loss, network
//! partition). HTTP/1.1 has no pings, so without it a dead scheduler would hold its offers for
//! about 15 minutes.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::net::sockopt;

/// Idle time before the first keepalive probe, and the interval between probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time that data or probes may stay unacknowledged (`TCP_USER_TIMEOUT`). Also disconnects
/// clients that stop reading.
const USER_TIMEOUT: Duration = Duration::from_secs(20);

/// Enables keepalive and the user timeout on a socket.
///
/// # Errors
/// Fails if the kernel rejects a socket option.
pub fn enable(connection: &impl AsFd) -> io::Result<()> {
    sockopt::set_socket_keepalive(connection, true)?;
    sockopt::set_tcp_keepidle(connection, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(connection, PROBE_INTERVAL)?;
    let user_timeout_ms = u32::try_from(USER_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
    sockopt::set_tcp_user_timeout(connection, user_timeout_ms)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// L25: the socket options are in effect on an accepted connection.
    #[test]
    fn l25_keepalive_options_are_set() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _other = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        enable(&accepted).unwrap();
        assert!(sockopt::socket_keepalive(&accepted).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&accepted).unwrap(), PROBE_INTERVAL);
        assert_eq!(sockopt::tcp_keepintvl(&accepted).unwrap(), PROBE_INTERVAL);
        assert_eq!(sockopt::tcp_user_timeout(&accepted).unwrap(), 20_000);
    }
}
