//! The Holdfast agent. It executes the cluster's orders on one machine, checkpoints each order
//! before reporting it, manages persistent volumes, runs tasks and follows the leading master.
//!
//! All decisions are made by a pure state machine (`core`). One event loop (`driver`) feeds it
//! events and executes its actions in order, so nothing is sent before it is durable.
//!
//! - [`config`]: command-line flags
//! - `startup`: resource detection and recovery from the checkpoint
//! - `core`: the state machine, from the crate `agent_core`
//! - `driver`: the event loop
//! - `emulated`: an agent without real disks or processes, for benchmarks and simulations
//! - `session`: leader discovery and the gRPC stream to the leader
//! - `secrets`: fetches the values of secrets from the leader
//! - `watchdog`: notices hung disks and processes, and sends heartbeats
//! - `storage`: the checkpoint and the volumes, from the crate `agent_storage`
//! - `archive`: the contents of a volume as a stream, for backups and moves
//! - `exec`: the supervisor process of each executor, and the agent's side of it
//! - `jobs`: runs the steps of moves and backups that the leader assigns
//! - `transfer`: copies volumes from and to other agents, for moves
//! - `names`: the DNS server for the names of services
//! - `backup`: stores and restores backups with restic
//! - `http`, `metrics`: the HTTP API and the metrics
//!
//! The agent runs on Linux only. Tasks are ordinary processes unless `--isolation` is set.

mod archive;
mod backup;
pub mod config;
mod driver;
mod emulated;
mod exec;
mod http;
mod jobs;
mod metrics;
mod names;
pub mod secrets;
mod session;
mod startup;
mod transfer;
mod watchdog;

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use agent_core as core;
use agent_storage as storage;
use edge::settings::Start;
use futures::future::{BoxFuture, OptionFuture};
use thiserror::Error;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{info, warn};

use resources::operation::conversion::CheckpointMismatch;

use self::startup::duplicate;
use self::startup::recovery;
use self::storage::checkpoint;
pub use crate::config::{Config, ConfigError, Flags};
pub use crate::core::event::CreateSource;
use crate::driver::principals::PrincipalSync;
use crate::driver::{Driver, Handle, State};
pub use crate::emulated::{
    CheckpointSummary, Directories, EmulatedAgent, EmulatedEvent, ProcessEvent, Processes,
    SimulatedMachine, emulate,
};
pub use crate::exec::nested::keep_nested;
use crate::exec::program::SupervisorCommand;
pub use crate::exec::runner::survivors::stop_tasks;
pub use crate::exec::supervisor::supervise;
pub use crate::metrics::DROPPED_LOG_LINES;
use crate::session::Stop;
pub use crate::session::renewal::fetch_shared_settings;
pub use crate::session::{ConnectionPool, Transport};
pub use crate::startup::disks::Conflict;
use crate::startup::progress::Progress;
use crate::startup::rebuild::Rebuild;
pub use crate::startup::reconfiguration::Difference;
use crate::startup::reconfiguration::describe_mismatch;
use crate::startup::reinstall::Reinstall;
pub use crate::storage::checkpoint::{BackendError, Storage};
pub use crate::storage::volumes::presence::release_disk;

/// The signal that requests a graceful shutdown.
const SIGUSR1: &str = "SIGUSR1";
/// Time limit for a graceful shutdown, and for killing the tasks of an agent that was marked gone.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(14);
/// How long to wait for final status acknowledgements after the last executor has exited.
const FINAL_ACK_TIMEOUT: Duration = Duration::from_secs(1);
/// The part of `RETIRE_TIMEOUT` that is reserved for unregistering.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the exit waits for the driver, which may be waiting for a backup on a hung mount.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// A fatal error. The process prints it and exits with status 1.
#[derive(Debug, Error)]
pub enum RunError {
    /// The HTTP port is in use, or the address is not local.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address of `--listen`.
        address: String,
        /// The underlying error.
        source: std::io::Error,
    },
    /// A file or directory cannot be used.
    #[error("{path}: {source}")]
    Io {
        /// The path of the file or directory.
        path: String,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The checkpoint cannot be opened.
    #[error("{0}")]
    Checkpoint(String),
    /// The work directory is, or should be, that of a Mesos agent, and cannot be used.
    #[error("{}: {reason}", path.display())]
    Mesos {
        /// The file or directory.
        path: PathBuf,
        /// The problem and its remedy.
        reason: String,
    },
    /// The checkpoint is inconsistent.
    #[error(
        "the checkpoint is corrupt: {0}; move meta/agent.redb away and start the agent with \
         --rebuild-checkpoint; volumes are untouched"
    )]
    Corrupt(String),
    /// The checkpoint cannot be rebuilt.
    #[error("--rebuild-checkpoint: {0}; nothing was changed")]
    Rebuild(String),
    /// The root of a MOUNT disk is not a mount point.
    #[error(
        "--resources: MOUNT disk {}: not a mount point, see /proc/self/mountinfo; mount it first",
        root.display()
    )]
    NotMounted {
        /// The root of the disk.
        root: PathBuf,
    },
    /// The detected amounts do not form valid resources.
    #[error("cannot detect the resources of this machine: {0}; name them with --resources")]
    Detection(String),
    /// The roots of two disks overlap.
    #[error("--resources: {0}")]
    Disks(Conflict),
    /// The flags differ from those of the last start.
    #[error(
        "{path}: incompatible agent configuration: {difference}; after a reboot the agent starts \
         with the new flags under a new id, which loses its tasks and keeps reservations and \
         volumes; another --work-dir starts a new agent, and leaves reservations and volumes of \
         this one behind, unused"
    )]
    IncompatibleInfo {
        /// The path of the checkpoint.
        path: String,
        /// The flag with its previous and current value.
        difference: Difference,
    },
    /// The declared resources cannot hold what is reserved.
    #[error(
        "{path}: {}; first start again with the --resources of the last start, '{earlier}', \
         which loses nothing, then unreserve or destroy what the new ones cannot hold: a \
         destroyed volume loses its data; another --work-dir starts a new agent, and leaves \
         reservations and volumes of this one behind, unused",
        describe_mismatch(.source)
    )]
    IncompatibleResources {
        /// The path of the checkpoint.
        path: String,
        /// The reservation or volume that does not fit.
        source: CheckpointMismatch,
        /// The resources of the last start.
        earlier: String,
    },
    /// The host lacks an isolator that the flags name.
    #[error("{0}")]
    Isolation(String),
    /// A storage operation failed during startup.
    #[error("{0}")]
    Storage(String),
    /// Another agent serves a copy of the work directory. Restarting does not help.
    #[error(
        "{reason}; this one stays down. For a new agent, use an empty --work-dir. To run this copy \
         instead of the other, stop the other agent and delete {}",
        marker.display()
    )]
    Duplicate {
        /// The master's reason.
        reason: String,
        /// The file that keeps the agent from starting.
        marker: PathBuf,
    },
    /// A master rejected the agent permanently, or an order cannot be applied.
    #[error("{0}")]
    Fatal(String),
}

impl RunError {
    pub(crate) fn io(path: &Path, source: std::io::Error) -> Self {
        Self::Io { path: path.display().to_string(), source }
    }
}

impl From<checkpoint::OpenError> for RunError {
    fn from(error: checkpoint::OpenError) -> Self {
        Self::Checkpoint(error.to_string())
    }
}

/// Runs the agent until a signal stops it.
///
/// # Errors
///
/// Fails if the agent cannot start or must not continue. A storage failure at run time aborts the
/// process instead.
#[inline(never)]
pub fn run(config: Config) -> BoxFuture<'static, Result<(), RunError>> {
    // A future is compiled in the crate that polls it, with everything it spawns. Boxing compiles
    // it here and avoids a second copy of that code in the caller.
    Box::pin(run_agent(config))
}

async fn run_agent(config: Config) -> Result<(), RunError> {
    for flag in &config.ignored_flags {
        warn!("--{flag} is accepted but ignored");
    }
    for warning in &config.warnings {
        warn!("{warning}");
    }
    let listen = config.listen.to_string();
    let listen_error = |source| RunError::Listen { address: listen.clone(), source };
    let listener = tls::connect::listen(&listen).await.map_err(listen_error)?;
    let bound = listener.local_addr().map_err(listen_error)?;
    let config = with_bound_port(config, bound.port());
    info!(listen = %config.listen, advertise = %config.advertise, "agent starts");
    if !bound.ip().to_canonical().is_loopback() {
        for exposure in config.exposures() {
            warn!(listen = %config.listen, "open to the network: {exposure}");
        }
    }
    if !rustix::process::geteuid().is_root() {
        warn!("the agent is not root: all tasks run as its own user, whichever user they name");
    }
    if !storage::volumes::directory::detects_mount_roots() {
        warn!(
            "this kernel does not report mount points, so a disk that is not mounted can go \
             unnoticed, and volumes can land below its mount point; use Linux 5.8 or later"
        );
    }

    let (stop, stopped) = watch::channel(false);
    let (driver_tx, driver_rx) = watch::channel(None);
    let progress = Arc::<Progress>::default();
    let applied = config.start.as_ref().map(|it| &it.applied);
    let principals =
        PrincipalSync::open(&config.work_dir, config.access.authenticator.principals(), applied);
    let server = Arc::new(http::Server {
        driver: driver_rx,
        flags: config.flags.clone(),
        access: config.access.clone(),
        masters: session::MasterClient::new(&config),
        probes: Default::default(),
        progress: Arc::clone(&progress),
        started_at: SystemTime::now(),
        work_dir: config.work_dir.clone(),
        log_file: config.log_file.clone(),
        verbosity: config.verbosity.clone(),
        nested: exec::nested::Containers::new(config.logs),
        images: Some(config.images.clone()),
    });
    let identity = config.identity.clone();
    let server_tls = identity.as_ref().filter(|own| own.serves_https).map(|own| own.tls.clone());
    let server = tokio::spawn(http::serve(listener, server_tls, server, stopped.clone()));
    let mut renewals = JoinSet::new();
    if let Some(identity) = identity {
        let masters = session::MasterClient::new(&config);
        renewals.spawn(session::renewal::run(identity.tls.clone(), masters, driver_tx.subscribe()));
        renewals.spawn(identity.tls.renew());
    }
    let result = serve_orders(config, principals, &driver_tx, progress, &stop, stopped).await;
    stop.send_replace(true);
    if server.await.is_err() {
        warn!("the HTTP server panicked");
    }
    result
}

/// Replaces port 0 with the port that was actually bound.
fn with_bound_port(mut config: Config, port: u16) -> Config {
    if config.advertise.port == 0 {
        config.advertise.port = port;
    }
    config.listen.port = port;
    config
}

async fn serve_orders(
    config: Config,
    principals: Arc<PrincipalSync>,
    driver_tx: &watch::Sender<Option<Handle>>,
    progress: Arc<Progress>,
    stop: &watch::Sender<bool>,
    stopped: watch::Receiver<bool>,
) -> Result<(), RunError> {
    let config = Arc::new(config);
    let mut signals = pin!(wait_for_signal()?);
    tokio::select! {
        biased;
        rebuilt = rebuild_checkpoint(&config) => rebuilt?,
        _ = &mut signals => return Ok(()),
    }
    let mut recovered = on_disk(&config, move |it| recovery::recover(it, &progress)).await?;
    let work_dir = config.work_dir.clone();
    if let Some(tokens) = &config.access.executor_tokens {
        let path = work_dir.join(config::token::KEY_FILE);
        tokens.load_key(&path).map_err(|source| RunError::io(&path, source))?;
        // Admit tokens before serving any call: an executor may reconnect before recovery has
        // reached it.
        recovered.core.executors().for_each(|(name, row)| tokens.admit(name, &row.container));
    }
    let names = std::mem::take(&mut recovered.dns).serve(&config);
    let (names, _dns_jobs) = names.map_err(|source| RunError::io(&work_dir, source))?;
    let _image_gc = exec::image::start_gc(config.images.clone())
        .map_err(|source| RunError::io(&config.images.store_dir, source))?;
    let driver = Driver::start(recovered, SupervisorCommand::current_exe())
        .map_err(|source| RunError::io(&work_dir, source))?;
    OptionFuture::from(config.start.as_ref().map(Start::confirm)).await;
    let mut handle = driver.handle();
    handle.names = names;
    handle.principals = Some(principals);
    driver_tx.send_replace(Some(handle.clone()));

    let mut session = {
        let handle = handle.clone();
        tokio::spawn(async move {
            run_sessions(&config, &connection_pool(&config), rand::random(), handle, stopped).await
        })
    };
    let mut state = handle.state();
    let mut retire_state = handle.state();
    let result = tokio::select! {
        name = signals => {
            info!(signal = name, "the agent stops");
            if name == SIGUSR1 {
                retire(&handle).await;
            }
            Ok(())
        }
        () = wait_until_retired(&mut retire_state) => {
            info!("cleanup finished: the executors of earlier runs have exited");
            Ok(())
        }
        reason = exit_reason(&mut state) => Err(RunError::Fatal(reason)),
        ended = &mut session => match ended {
            Ok(Err(Stop::Refused(reason))) => Err(RunError::Fatal(reason)),
            Ok(Err(Stop::Duplicate(reason))) => Err(duplicate::mark(&work_dir, reason)),
            Ok(Ok(())) => Ok(()),
            Err(error) => Err(RunError::Fatal(error.to_string())),
        },
    };
    stop.send_replace(true);
    let stopping = async {
        if !session.is_finished() && session.await.is_err() {
            warn!("the session panicked");
        }
        driver_tx.send_replace(None);
        driver.stop().await;
    };
    if timeout(STOP_TIMEOUT, stopping).await.is_err() {
        warn!("work on a disk has not ended within {STOP_TIMEOUT:?}; the next start resumes it");
    }
    result
}

fn connection_pool(config: &Config) -> ConnectionPool {
    let tls = config.identity.as_ref().map(|identity| identity.tls.clone());
    tls.map_or_else(ConnectionPool::default, ConnectionPool::with_tls)
}

/// Runs a step of the startup that blocks on the disk.
async fn on_disk<T: Send + 'static>(
    config: &Arc<Config>,
    step: impl FnOnce(&Config) -> Result<T, RunError> + Send + 'static,
) -> Result<T, RunError> {
    let config = Arc::clone(config);
    let result = tokio::task::spawn_blocking(move || step(&config)).await;
    result.map_err(|error| RunError::Corrupt(error.to_string()))?
}

/// Rebuilds a lost checkpoint if the flags or the disks call for it. Waits for a leader.
async fn rebuild_checkpoint(config: &Arc<Config>) -> Result<(), RunError> {
    if !config.rebuilds_checkpoint {
        let found = on_disk(config, |it| Ok(Reinstall::detect(it))).await?;
        let Some(reinstall) = found else { return Ok(()) };
        let (pool, mut answers) = (connection_pool(config), Vec::new());
        for checkpoint_id in reinstall.owners() {
            info!(%checkpoint_id, "the disks have volumes; asking the masters for their agent");
            answers.push(session::record::fetch(config, &pool, &checkpoint_id).await);
        }
        return on_disk(config, move |config| reinstall.finish(config, &answers)).await;
    }
    let Some(rebuild) = on_disk(config, Rebuild::begin).await? else { return Ok(()) };
    let pool = connection_pool(config);
    let record = session::record::fetch(config, &pool, &rebuild.checkpoint_id).await;
    let record = record.map_err(RunError::Rebuild)?;
    on_disk(config, move |config| rebuild.finish(config, &record)).await
}

/// Waits for recovery to finish, then runs the session loop.
async fn run_sessions(
    config: &Config,
    pool: &ConnectionPool,
    seed: u64,
    handle: Handle,
    mut stopped: watch::Receiver<bool>,
) -> Result<(), Stop> {
    let mut state = handle.state();
    // A cleanup needs no master, and one that has removed this agent would make it fail.
    let may_connect = !config.executors.is_cleanup;
    tokio::select! {
        ready = state.wait_for(|state| *state == State::Ready), if may_connect => {
            if ready.is_err() {
                return Ok(());
            }
        }
        _ = stopped.wait_for(|is_stopped| *is_stopped) => return Ok(()),
    }
    session::run(config, pool, seed, handle, stopped).await
}

async fn exit_reason(state: &mut watch::Receiver<State>) -> String {
    let is_last = |state: &State| matches!(state, State::Exit(_) | State::Removed(_));
    let last = state.wait_for(is_last).await.map(|state| state.clone());
    match last {
        Ok(State::Exit(reason)) => reason,
        Ok(State::Removed(reason)) => {
            let has_exited = |state: &State| matches!(state, State::Exit(_));
            if timeout(RETIRE_TIMEOUT, state.wait_for(has_exited)).await.is_err() {
                warn!("timed out waiting for executors to exit");
            }
            reason
        }
        Ok(State::Recovering | State::Ready | State::Retired | State::Unregistered) | Err(_) => {
            "the agent's event loop has stopped".to_owned()
        }
    }
}

/// Shuts down gracefully: kills all tasks and unregisters. Gives up after `RETIRE_TIMEOUT`; unsent
/// statuses are sent after the next start.
async fn retire(handle: &Handle) {
    let deadline = Instant::now() + RETIRE_TIMEOUT;
    let mut state = handle.state();
    handle.retire().await;
    if timeout_at(deadline - UNREGISTER_TIMEOUT, wait_until_retired(&mut state)).await.is_err() {
        warn!("timed out waiting for executors to exit");
        return;
    }
    let mut unregistered = handle.state();
    let mut unregistered = pin!(unregistered.wait_for(|state| *state == State::Unregistered));
    if timeout(FINAL_ACK_TIMEOUT, &mut unregistered).await.is_ok() {
        return;
    }
    handle.unregister().await;
    if timeout_at(deadline, &mut unregistered).await.is_err() {
        warn!("timed out unregistering; the masters treat this agent as lost until it returns");
    }
}

/// Waits until all executors have exited after a shutdown or cleanup request.
async fn wait_until_retired(state: &mut watch::Receiver<State>) {
    let is_retired = |state: &State| matches!(state, State::Retired | State::Unregistered);
    if state.wait_for(is_retired).await.is_err() {
        // `exit_reason` reports that the driver has stopped.
        std::future::pending::<()>().await;
    }
}

/// Installs the signal handlers. SIGUSR1 shuts down gracefully; the others leave tasks running.
fn wait_for_signal() -> Result<impl Future<Output = &'static str>, RunError> {
    let listen = |kind| signal(kind).map_err(|source| RunError::io(Path::new("signals"), source));
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut sigusr1 = listen(SignalKind::user_defined1())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
            _ = sigusr1.recv() => SIGUSR1,
        }
    })
}

#[cfg(test)]
mod tests;
