//! Addresses for servers that a test starts later, or never.
//!
//! Binding port 0 and closing the socket is not enough: the kernel can hand that port to any other
//! socket before the server binds it.
#![allow(clippy::unwrap_used, reason = "a failed unwrap should fail the test")]

use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU16, Ordering};

static PORTS: AtomicU16 = AtomicU16::new(0);
/// Locks of the ports in use, held until the process exits.
static PORT_LOCKS: Mutex<Vec<PortLock>> = Mutex::new(Vec::new());

/// Keeps other tests off a port until it is dropped.
#[derive(Debug)]
pub struct PortLock {
    /// A name in the abstract socket namespace. Unlike a lock file, it has no owner and ends with
    /// the process, so a run by one user leaves nothing in the way of another.
    _name: UnixDatagram,
}

impl PortLock {
    /// Locks a port. Returns `None` if another test holds it.
    #[must_use]
    pub fn acquire(port: impl Into<u32>) -> Option<Self> {
        let name = SocketAddr::from_abstract_name(format!("holdfast-test-port-{}", port.into()));
        UnixDatagram::bind_addr(&name.unwrap()).ok().map(|name| Self { _name: name })
    }
}

/// Returns an unused address below the ports of tasks. A lock keeps other test processes
/// off the port while nothing listens on it.
pub fn free_address() -> String {
    for _ in 0..4_000 {
        let next = u32::from(PORTS.fetch_add(1, Ordering::Relaxed));
        let port = 29_000 + (std::process::id() * 7 + next) % 2_000;
        let address = format!("127.0.0.1:{port}");
        if let Some(lock) = PortLock::acquire(port)
            && TcpListener::bind(&address).is_ok()
        {
            PORT_LOCKS.lock().unwrap().push(lock);
            return address;
        }
    }
    panic!("no free port");
}
