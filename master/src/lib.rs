//! The master: replicated state, leadership, and the edges that clients and agents speak to.
//!
//! Reading order: [`state`] (pure: commands in, responses and effects out), [`allocator`] (pure:
//! who is offered what), [`history`] (what happened lately), `machine` (the state as what consensus
//! replicates), [`leader`] (sessions, offers, proposals, reads), [`grpc`] (agents), [`auth`] (who
//! asks: agents have the same), [`config`] (flags), `metrics`, `http` (everything else on the
//! public port), `policy` (the lists that they judge by), `zk` (leader detection by `zk://`),
//! `lookup` (addresses behind names), `joining` (`--join`), [`backup`], [`recovery`] and [`dump`]
//! (work directories that no master has open), `threads`, [`assembly`](Master) (the parts), and
//! this file, which makes a process of them.

// The rig that tests of `state` share with the benchmarks knows this crate by its name.
#[cfg(test)]
extern crate self as master;

pub mod allocator;
pub mod config;
pub mod history;
pub mod leader;
pub mod machine;
pub mod offline;
mod process;
pub mod state;

pub mod api;
mod metrics;

use std::io;
use std::sync::Arc;
use std::time::Duration;

pub use edge::auth;
use futures::future::BoxFuture;
use raft::adapter::env::TlsNetwork;
use raft::{Leadership, Node, StartError};
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::runtime::Handle as Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;

use self::api::zk;
use self::process::acl_sync;
use self::process::dns;
use self::process::join;
use crate::api::{Server, Threads};
use crate::config::Address;
pub use crate::config::{Config, ConfigError, Flags};
use crate::leader::{Handle, Leader};
use crate::machine::Replica;
pub use crate::process::assembly::{Master, World};
use crate::process::assembly::{leader_config, service, start_node};
use crate::process::threads::Thread;
pub use raft::LOG_FILTER as CONSENSUS_LOG_FILTER;

/// How long a handover of leadership may take before the process ends all the same.
const HANDOVER_TIME_MAX: Duration = Duration::from_secs(2);

/// Why a master ended. Exit status 1.
#[derive(Debug, Error)]
pub enum RunError {
    /// Another socket has the port.
    #[error("--{flag} {address}: the port is already in use")]
    PortTaken {
        /// The flag that names the address.
        flag: &'static str,
        /// The address.
        address: String,
    },
    /// An address cannot be listened on for another reason.
    #[error("--{flag} {address}: cannot listen")]
    Listen {
        /// The flag that names the address.
        flag: &'static str,
        /// The address.
        address: String,
        /// What the system says.
        #[source]
        source: io::Error,
    },
    /// The node does not start: data of another cluster or id, a taken port.
    #[error(transparent)]
    Start(StartError),
    /// A file in the work directory is damaged.
    #[error(
        "{0}. Nothing was deleted. If a newer version wrote the file, run that version. Otherwise, \
         while a majority of the masters is intact, start one with a new --id, an empty \
         --work-dir and --join, and run 'holdfast server replace'. Without a majority use \
         'holdfast recover' (with --cut-journal for a damaged journal) or 'holdfast snapshot \
         restore'"
    )]
    Damaged(StartError),
    /// The system refuses threads or signal handlers.
    #[error("cannot start")]
    System(#[source] io::Error),
}

impl From<StartError> for RunError {
    fn from(error: StartError) -> Self {
        match error {
            StartError::Corrupt { .. } => Self::Damaged(error),
            other => Self::Start(other),
        }
    }
}

/// Runs a master until SIGTERM or SIGINT, which is no error.
///
/// # Errors
/// When the master cannot start. A storage failure while it runs aborts the process instead.
#[inline(never)]
pub fn run(config: Config) -> BoxFuture<'static, Result<(), RunError>> {
    // A future is compiled where it is polled, with all that it spawns. In a box it is compiled
    // here, beside the code that it uses, of which the caller would get a second copy.
    Box::pin(live(config))
}

async fn live(mut config: Config) -> Result<(), RunError> {
    for flag in &config.dormant {
        tracing::warn!("{}", crate::config::DormantFlags::warning(flag));
    }
    // Some clients go by the IP address alone.
    if config.ip.is_none() {
        config.ip = dns::ip(&config.advertise).await;
    }
    let config = Arc::new(config);
    // A port that is taken changes no data.
    let listener = listen("listen", &config.listen).await?;
    let zk_listener = match &config.zk_listen {
        Some(address) => Some(listen("zk-listen", address).await?),
        None => None,
    };
    let signals = Signals::new().map_err(RunError::System)?;
    let consensus = Thread::start("consensus").map_err(RunError::System)?;
    let leader = Thread::start("leader").map_err(RunError::System)?;
    let (node, handle) = start(&consensus, &leader, &config).await?;

    let mut upkeep = JoinSet::new();
    for identity in [&config.identities.public, &config.identities.peer].into_iter().flatten() {
        upkeep.spawn(identity.clone().renew());
    }
    acl_sync::adopt(&config.authorizer, handle.acls().borrow().as_ref());
    upkeep.spawn(acl_sync::follow(handle.clone(), config.authorizer.clone()));
    upkeep.spawn(handle.clone().steward());
    let service = service(&handle, &config);
    if config.audit_bytes > 0 {
        upkeep.spawn(service.tell_of_refusals());
    }
    let threads = Threads { calls: leader.runtime().clone(), others: Runtime::current() };
    let server = Server::start(listener, config.identities.public.clone(), service, threads);
    let zk_tls = config.identities.public.clone().filter(|_| config.identities.covers_zk);
    let zk = zk_listener.map(|listener| zk::Server::start(listener, zk_tls, handle.clone()));
    tracing::info!(id = config.id.0, listen = %config.listen, "master serves");

    let joining = config.join.clone().map(|join| {
        let (node, config) = (node.clone(), Arc::clone(&config));
        tokio::spawn(async move { join::ask(node, join, &config).await })
    });

    let signal = signals.recv().await;
    joining.inspect(tokio::task::JoinHandle::abort);
    tracing::info!(signal, "the master stops");
    if hand_over(&node).await {
        server.part().await;
    }
    // Before the last leadership ends here: its clients then learn of the next from others.
    if let Some(zk) = zk {
        zk.shutdown().await;
    }
    handle.shutdown().await;
    server.shutdown().await;
    node.shutdown().await;
    Ok(())
}

/// Takes the port that a flag names.
async fn listen(flag: &'static str, address: &Address) -> Result<TcpListener, RunError> {
    api::bind(address).await.map_err(|source| {
        let address = address.to_string();
        match source.kind() {
            io::ErrorKind::AddrInUse => RunError::PortTaken { flag, address },
            _ => RunError::Listen { flag, address, source },
        }
    })
}

/// Gives leadership away before the streams end: a few milliseconds without a leader instead of
/// an election timeout. Says whether somebody else is known to lead then.
async fn hand_over(node: &Node<Replica>) -> bool {
    let handing = async {
        let mut leadership = node.leadership();
        let is_known = |now: &Leadership| matches!(now, Leadership::Following { .. });
        match node.transfer_leadership(None).await {
            Ok(()) => {
                tracing::info!("leadership was handed over");
                leadership.wait_for(is_known).await.is_ok()
            }
            Err(error) => {
                tracing::debug!(%error, "leadership was not handed over");
                is_known(&leadership.borrow_and_update())
            }
        }
    };
    let handed = tokio::time::timeout(HANDOVER_TIME_MAX, handing).await;
    handed.unwrap_or_else(|_| {
        tracing::info!("nobody took leadership over in time");
        false
    })
}

/// Starts the replica, and the leader's loop on a thread of its own.
async fn start(
    consensus: &Thread,
    leader: &Thread,
    config: &Arc<Config>,
) -> Result<(Node<Replica>, Handle), StartError> {
    let (mut world, config) = (World::os(), config.clone());
    if let Some(identity) = &config.identities.peer {
        let network = TlsNetwork::new(
            identity.clone(),
            config.identities.has_peer_authority,
            Runtime::current(),
        );
        world.environment.network = Arc::new(network);
    }
    world.limits.trail_bytes = config.audit_bytes;
    let leader_config = leader_config(&config, world.wall.clone());
    let started = consensus.run(async move { start_node(&config, world).await });
    let node = started.await?;
    let replica = node.clone();
    let handle = leader.run(async move { Leader::start(replica, leader_config) }).await;
    Ok((node, handle))
}

/// The signals that end a master.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    async fn recv(mut self) -> &'static str {
        // Either arm may be dropped: a signal that came meanwhile is not needed any more.
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}
