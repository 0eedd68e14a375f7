//! Addresses for servers that a test starts later, or never.
//!
//! Binding port 0 and closing the socket is not enough: the kernel can hand that port to any other
//! socket before the server binds it.
#![allow(clippy::unwrap_used, reason = "a failed unwrap should fail the test")]

use std::fs::File;
use std::net::TcpListener;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU16, Ordering};

static PORTS: AtomicU16 = AtomicU16::new(0);
/// Lock files of the ports in use, held until the process exits.
static PORT_LOCKS: Mutex<Vec<File>> = Mutex::new(Vec::new());

/// Returns an unused address below the ports of tasks. A lock file keeps other test processes
/// off the port while nothing listens on it.
pub fn free_address() -> String {
    for _ in 0..4_000 {
        let next = u32::from(PORTS.fetch_add(1, Ordering::Relaxed));
        let port = 29_000 + (std::process::id() * 7 + next) % 2_000;
        let lock = std::env::temp_dir().join(format!("holdfast-test-ports-{port}"));
        let lock = File::create(lock).unwrap();
        let address = format!("127.0.0.1:{port}");
        if lock.try_lock().is_ok() && TcpListener::bind(&address).is_ok() {
            PORT_LOCKS.lock().unwrap().push(lock);
            return address;
        }
    }
    panic!("no free port");
}
