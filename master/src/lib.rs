//! The Holdfast master: a Raft-replicated, Mesos-compatible cluster master.
//!
//! A mutating call goes from the API to the leader's event loop, which proposes it to the Raft log.
//! Every replica applies it to its state, and the leader sends the effects to agents and
//! schedulers. This file starts and stops the process.
//!
//! - [`state`], [`allocator`], [`jobs`]: the pure core, from the `master_leader` crate
//! - [`history`], [`machine`], [`leader`]: the running replica, from the `master_replica` crate
//! - [`services`]: the scheduler of services and the format of their files (pure)
//! - `advice`: findings and the steps against them, from the `master_advice` crate (pure)
//! - [`api`]: HTTP, gRPC and ZooKeeper endpoints
//! - [`config`]: flags and their validation
//! - [`keyring`]: the key file, and the encryption of secrets
//! - [`offline`]: backup, recovery and dumps of a stopped master
//! - `rotated_secrets`: this master's copy of the secrets that replace its credentials file's
//! - `authorities`: renews this master's certificates, and rotates their authorities
//! - `background`: the tasks that run beside the API
//! - `recovery_report`: the report that `holdfast recover` leaves
//! - `fitness`: tests whether each master could lead
//! - `metrics`: metric names and values
//! - `process`: threads, startup wiring and `--join`

mod authorities;
mod background;
pub mod config;
mod fitness;
pub mod keyring;
pub mod offline;
mod process;
mod recovery_report;
mod rotated_secrets;

pub mod api;
mod metrics;

use std::io;
use std::sync::Arc;
use std::time::Duration;

pub use edge::auth;
use futures::future::BoxFuture;
use master_advice as advice;
pub use master_leader::{allocator, jobs, state};
pub use master_replica::{history, leader, machine};
pub use master_services as services;
use raft::adapter::env::TlsNetwork;
use raft::{Leadership, Node, StartError};
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::runtime::Handle as Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;

use self::api::zk;
use self::process::acl_sync;
use self::process::join;
use crate::api::{App, Runtimes, Server, dns};
use crate::config::Address;
pub use crate::config::{Config, ConfigError, Flags};
pub use crate::fitness::AskAgent;
use crate::leader::Handle;
use crate::machine::Replica;
pub use crate::metrics::process::DROPPED_LOG_LINES;
pub use crate::process::assembly::{Master, World};
use crate::process::assembly::{leader_config, service, start_node};
use crate::process::threads::Thread;
pub use raft::{LOG_FILTER as CONSENSUS_LOG_FILTER, file_in_use};

/// Maximum time to wait for a leadership transfer at shutdown.
const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason why a master failed to start. The exit status is 1.
#[derive(Debug, Error)]
pub enum RunError {
    /// The port is already in use.
    #[error("--{flag} {address}: the port is already in use")]
    PortTaken {
        /// The flag that names the address.
        flag: &'static str,
        /// The address.
        address: String,
    },
    /// Binding an address failed for another reason.
    #[error("--{flag} {address}: cannot listen")]
    Listen {
        /// The flag that names the address.
        flag: &'static str,
        /// The address.
        address: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The Raft node cannot start, for example because its data belongs to another cluster or id.
    #[error(transparent)]
    Start(StartError),
    /// A file in the work directory is damaged.
    #[error(
        "{0}. Nothing was deleted. If a newer version wrote the file, run that version. Otherwise, \
         while a majority of the masters is intact, replace this one \
         (see docs/operate/hosts.md). Without a majority use \
         'holdfast recover' (with --cut-journal for a damaged journal) or 'holdfast snapshot \
         restore'"
    )]
    Damaged(StartError),
    /// Threads or signal handlers cannot be created.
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

/// Runs a master until SIGTERM or SIGINT.
///
/// # Errors
/// Fails if the master cannot start. A storage failure at run time aborts the process instead.
#[inline(never)]
pub fn run(config: Config, ui: Option<api::WebUi>) -> BoxFuture<'static, Result<(), RunError>> {
    // A future is compiled in the crate that polls it. Boxing it keeps the code in this crate and
    // saves the caller a second copy.
    Box::pin(serve(config, ui))
}

/// Logs the warnings of a configuration, and resolves its address.
async fn prepare(mut config: Config) -> Arc<Config> {
    for flag in &config.ignored {
        tracing::warn!("{}", crate::config::IgnoredFlags::warning(flag));
    }
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    // Some clients use only the IP address.
    if config.ip.is_none() {
        config.ip = dns::ip(&config.advertise).await;
    }
    Arc::new(config)
}

async fn serve(config: Config, ui: Option<api::WebUi>) -> Result<(), RunError> {
    let config = prepare(config).await;
    // Bind first, so that a port conflict leaves the data untouched.
    let listener = listen("listen", &config.listen).await?;
    let zk_listener = match &config.zk_listen {
        Some(address) => Some(listen("zk-listen", address).await?),
        None => None,
    };
    renew_certificates(&config).await;
    let signals = Signals::new().map_err(RunError::System)?;
    let consensus = Thread::start("consensus").map_err(RunError::System)?;
    let leader = Thread::start("leader").map_err(RunError::System)?;
    let handshakes = Thread::start("handshakes").map_err(RunError::System)?;
    let (node, handle) = start(&consensus, &leader, &handshakes, &config).await?;
    // The Raft port is open by now, so of two masters that start together, one finds the other.
    if let Err(error) = offline::guards::check_left_behind(&config.work_dir) {
        handle.shutdown().await;
        node.shutdown().await;
        return Err(RunError::System(error));
    }

    let mut tasks = JoinSet::new();
    for identity in [&config.identities.public, &config.identities.peer].into_iter().flatten() {
        tasks.spawn(identity.clone().renew());
    }
    api::apply_acls(&config.authorizer, handle.acls().borrow().as_ref());
    let principals = config.authenticator.principals().clone();
    principals.replace(&handle.accounts().borrow());
    // Without a leader, the state may lack a rotation. A background task reports a damaged copy.
    principals
        .add_rotated(&rotated_secrets::read(&config.identities.issuer_dir).unwrap_or_default());
    tasks.spawn(acl_sync::watch_principals(handle.clone(), principals));
    tasks.spawn(acl_sync::watch_acls(handle.clone(), config.authorizer.clone()));
    tasks.spawn(handle.clone().run_membership_worker());
    tasks.spawn(handle.clone().watch_loop());
    tasks.spawn(fitness::port::watch(node.clone(), raft::adapter::env::Environment::os().network));
    tasks.spawn(process::lookups::run(node.clone()));
    tasks.spawn(process::hints::run(handle.clone(), config.identities.public.clone()));
    let app = Arc::new(App::new(handle.clone(), Arc::clone(&config)));
    let service = service(&app).with_ui(ui);
    config.start.confirm().await;
    background::start(&app, &mut tasks);
    tasks.spawn(keep_backups(app));
    let threads = Runtimes { leader: leader.runtime().clone(), general: Runtime::current() };
    let server = Server::start(listener, config.identities.public.clone(), service, threads);
    let zk_tls = config.identities.public.clone().filter(|_| config.identities.zk_uses_tls);
    let zk = zk_listener.map(|listener| zk::Server::start(listener, zk_tls, handle.clone()));
    tracing::info!(id = config.id.0, listen = %config.listen, "master is listening");

    let joining = config.join.clone().map(|join| {
        let (node, config) = (node.clone(), Arc::clone(&config));
        tokio::spawn(async move { join::join_cluster(node, join, &config).await })
    });

    let signal = signals.recv().await;
    joining.inspect(tokio::task::JoinHandle::abort);
    tracing::info!(signal, "master is shutting down");
    handle.plan_election(state::values::ElectionCause::Stop).await;
    if transfer_leadership(&node).await {
        server.begin_drain().await;
    }
    // Close ZooKeeper sessions before the leader stops, so that clients learn the next leader from
    // another master.
    if let Some(zk) = zk {
        zk.shutdown().await;
    }
    handle.shutdown().await;
    server.shutdown().await;
    node.shutdown().await;
    Ok(())
}

/// Runs the schedule of backups, and records which cluster's backups belong to this host.
async fn keep_backups(app: Arc<App>) {
    let (handle, config) = (app.handle.clone(), Arc::clone(&app.config));
    let report = &app.snapshots;
    let (node, own) = (handle.node().clone(), config.identities.clone());
    let record = async {
        let id = loop {
            match node.read_at(|index, replica| (index, replica.state().cluster_id().cloned())) {
                _ if !own.is_self_managed => return,
                (_, Some(id)) => break id.to_string(),
                (index, None) => node.applied_after(index).await,
            }
        };
        let write = move || offline::guards::record_cluster(&own.issuer_dir, &id);
        match tokio::task::spawn_blocking(write).await.unwrap_or(Ok(None)) {
            Ok(earlier) => report.lock().earlier_cluster = earlier,
            Err(error) => tracing::warn!(%error, "cannot record the cluster's id in --issuer-dir"),
        }
    };
    tokio::join!(record, process::snapshots::run(handle, config, Arc::clone(report)));
}

/// Runs before the first connection, because the certificates may have expired meanwhile.
async fn renew_certificates(config: &Config) {
    if let Some(manager) = config.certificate_manager() {
        // The background task repeats this, and logs a failure.
        drop(manager.update(None).await);
    }
}

/// Binds the address of a flag.
async fn listen(flag: &'static str, address: &Address) -> Result<TcpListener, RunError> {
    api::bind(address).await.map_err(|source| {
        let address = address.to_string();
        match source.kind() {
            io::ErrorKind::AddrInUse => RunError::PortTaken { flag, address },
            _ => RunError::Listen { flag, address, source },
        }
    })
}

/// Transfers leadership before the streams close, which takes milliseconds instead of an election
/// timeout. Returns whether another master is known to lead.
async fn transfer_leadership(node: &Node<Replica>) -> bool {
    let transfer = async {
        let mut leadership = node.leadership();
        let is_known = |now: &Leadership| matches!(now, Leadership::Following { .. });
        match node.transfer_leadership(None).await {
            Ok(()) => {
                tracing::info!("transferred leadership");
                leadership.wait_for(is_known).await.is_ok()
            }
            Err(error) => {
                tracing::debug!(%error, "did not transfer leadership");
                is_known(&leadership.borrow_and_update())
            }
        }
    };
    let result = tokio::time::timeout(LEADERSHIP_TRANSFER_TIMEOUT, transfer).await;
    result.unwrap_or_else(|_| {
        tracing::info!("leadership transfer timed out");
        false
    })
}

/// Starts the replica and the leader's event loop, each on its own thread.
async fn start(
    consensus: &Thread,
    leader: &Thread,
    handshakes: &Thread,
    config: &Arc<Config>,
) -> Result<(Node<Replica>, Handle), StartError> {
    let (mut world, config) = (World::os(), config.clone());
    if let Some(identity) = &config.identities.peer {
        let network = TlsNetwork::new(
            identity.clone(),
            config.identities.has_separate_peer_ca,
            handshakes.runtime().clone(),
        );
        world.environment.network = Arc::new(network);
    }
    world.limits.audit_log_bytes = config.audit_bytes;
    let leader_config = leader_config(&config, world.wall.clone());
    let started = consensus.run(async move { start_node(&config, world).await });
    let node = started.await?;
    let replica = node.clone();
    let handle = leader.run(async move { Handle::start(replica, leader_config) }).await;
    Ok((node, handle))
}

/// The signals that stop a master.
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
        // Both branches are cancel-safe, and only the first signal matters.
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}
