//! Implements `Network` on turmoil's simulated TCP.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft::adapter::env::{BoxFuture, Listener, Network, Socket};
use turmoil::net::{TcpListener, TcpStream};

/// Addresses whose process died while the host is up. turmoil would let a connection to them hang,
/// whereas a real host refuses it.
pub type RefusedAddresses = Arc<Mutex<BTreeSet<String>>>;

/// The network of the current simulated host.
#[derive(Debug, Clone)]
pub struct SimNetwork {
    /// The addresses that refuse connections.
    pub refused_addresses: RefusedAddresses,
}

const REFUSAL_DELAY: Duration = Duration::from_millis(1);

impl Network for SimNetwork {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = TcpListener::bind(address).await?;
            Ok(Box::new(SimListener(listener)) as Box<dyn Listener>)
        })
    }
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        let refused = self.refused_addresses.clone();
        Box::pin(async move {
            if refused.lock().contains(&address) {
                tokio::time::sleep(REFUSAL_DELAY).await;
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let stream = TcpStream::connect(address).await?;
            Ok(Box::new(stream) as Box<dyn Socket>)
        })
    }
}

struct SimListener(TcpListener);

impl Listener for SimListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<Box<dyn Socket>>> {
        Box::pin(async move {
            let (stream, _) = self.0.accept().await?;
            Ok(Box::new(stream) as Box<dyn Socket>)
        })
    }
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
