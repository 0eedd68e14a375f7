//! Starts a restored master without a network. Only its replica and its leader's loop run: it binds
//! no port, and starts none of the tasks that call masters or agents.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use raft::adapter::env::{BoxFuture, FatalHook, Listener, Network, Socket};
use raft::{FatalError, StartError};
use thiserror::Error;
use tokio::time::{sleep, timeout};

use crate::config::Config;
use crate::leader::{Consistency, Handle};
use crate::process::assembly::{World, leader_config, start_node};

/// The time to take the lead, besides the election timeout.
const LEAD_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The reason why a restored master does not lead.
#[derive(Debug, Error)]
pub enum RehearsalError {
    /// Its certificates do not fit its authorities.
    #[error("the master cannot use its certificates: {0}")]
    Certificates(String),
    /// Its files cannot be opened or written.
    #[error("the master cannot use its work directory: {0}")]
    Storage(String),
    /// It cannot go on from the restored state.
    #[error("the master does not take the lead: {0}")]
    State(String),
}

/// Runs the master of a restored work directory until it has committed the start of its new
/// incarnation. This changes the directory, so it must be a private copy.
///
/// # Errors
/// Fails if the master does not get that far.
#[inline(never)]
pub fn rehearse(config: Config) -> BoxFuture<'static, Result<(), RehearsalError>> {
    Box::pin(async move {
        if let Some(manager) = config.certificate_manager() {
            let fault = manager.update(None).await.map_or_else(Some, |it| it.fault);
            fault.map(RehearsalError::Certificates).map_or(Ok(()), Err)?;
        }
        let (mut world, fatal) = (World::os(), Arc::new(FirstFatal::default()));
        (world.environment.network, world.environment.fatal) = (Arc::new(NoNetwork), fatal.clone());
        let leader = leader_config(&config, world.wall.clone());
        let node = start_node(&config, world).await.map_err(|error| match error {
            StartError::Io { path, source } => {
                RehearsalError::Storage(format!("{}: {source}", path.display()))
            }
            other => RehearsalError::State(other.to_string()),
        })?;
        let handle = Handle::start(node.clone(), leader);
        let limit = LEAD_TIMEOUT + 2 * config.election_timeout;
        let result = timeout(limit, await_lead(&handle, &fatal)).await;
        let is_disk_full = node.status().is_disk_full;
        handle.shutdown().await;
        node.shutdown().await;
        if result.is_err() && is_disk_full {
            return Err(RehearsalError::Storage("the disk is full".to_owned()));
        }
        result.map_err(|_| RehearsalError::State(format!("gave up after {limit:?}")))?
    })
}

async fn await_lead(handle: &Handle, fatal: &FirstFatal) -> Result<(), RehearsalError> {
    while !handle.view(Consistency::Linearizable).await.is_ok_and(|it| !it.state.is_restored()) {
        match fatal.0.get() {
            Some((true, text)) => return Err(RehearsalError::Storage(text.clone())),
            Some((false, text)) => return Err(RehearsalError::State(text.clone())),
            None => sleep(POLL_INTERVAL).await,
        }
    }
    Ok(())
}

/// Keeps the first error that would abort a real master, and whether the disk has caused it.
#[derive(Default)]
struct FirstFatal(OnceLock<(bool, String)>);

impl FatalHook for FirstFatal {
    fn fatal(&self, error: &FatalError) {
        self.0.get_or_init(|| match error {
            FatalError::Log(cause) | FatalError::Snapshot(cause) => {
                (true, format!("{error}: {cause}"))
            }
            other => (false, other.to_string()),
        });
    }
}

/// A network without sockets.
struct NoNetwork;

impl Network for NoNetwork {
    fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Ok(Box::new(Self) as Box<dyn Listener>) })
    }

    fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        Box::pin(async { Err(io::ErrorKind::NetworkUnreachable.into()) })
    }
}

impl Listener for NoNetwork {
    fn accept(&self) -> BoxFuture<'_, io::Result<Box<dyn Socket>>> {
        Box::pin(std::future::pending())
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok((Ipv4Addr::LOCALHOST, 0).into())
    }
}
