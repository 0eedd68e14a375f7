//! Connections whose other end is gone without a word: a machine without power, a line that drops
//! everything. HTTP/1.1 has no pings of its own, so the kernel asks, and gives up what it cannot
//! deliver: without that a scheduler that is gone would keep its offers for a quarter of an hour.
//! Must not know what travels. Next: `given.rs`.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::net::sockopt;

/// Silence after which the kernel asks, and how often from then on.
const ASK_AFTER: Duration = Duration::from_secs(5);
/// How long bytes may stay undelivered, questions too. Also ends clients that do not read.
const UNDELIVERED_MAX: Duration = Duration::from_secs(20);

/// Lets the kernel watch a connection.
///
/// # Errors
/// When the kernel does not take the options.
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

    /// L25: what the kernel was told is what it does.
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
