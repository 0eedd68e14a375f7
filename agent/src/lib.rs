//! The agent: carries out the cluster's orders on one machine, checkpoints each before it is
//! reported, owns the volume directories, and follows the leading master.
//!
//! Reading order: [`config`] and `declared` (flags), `core` (the pure agent: events in, actions
//! out), `volumes` (directories), `checkpoint` (durable rows), `detect`, `disks`,
//! `reconfiguration`, `progress` and `recovery` (the start), `driver` (the loop), `runner`
//! (executors, seen from the agent), `supervisor` (the process beside each executor), `session`
//! and its `seeker` (the stream to the leader), `metrics` and `http` (what users see).

pub mod config;
mod core;
mod driver;
mod exec;
mod http;
mod metrics;
mod session;
mod startup;
mod storage;

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{info, warn};

use resources::operation::conversion::Incompatible;

use self::exec::runner;
use self::startup::duplicate;
use self::startup::recovery;
use self::storage::checkpoint;
pub use crate::config::{Config, ConfigError, Flags};
pub use crate::core::event::Attempt;
pub use crate::driver::emulated::{
    Directories, Held, Home, Place, ProcessEvent, Processes, Told, emulate,
};
use crate::driver::{Driver, Handle, State};
use crate::exec::runner::Program;
pub use crate::exec::supervisor::supervise;
use crate::session::Stop;
pub use crate::session::{Lines, Wire};
pub use crate::startup::disks::Conflict;
use crate::startup::progress::Progress;
pub use crate::startup::reconfiguration::Difference;
pub use crate::storage::checkpoint::Storage;

/// Name of the signal for the orderly end.
const SIGUSR1: &str = "SIGUSR1";
/// Longest time of the orderly end, and of the end of an agent that was given up.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(14);
/// Longest time from the end of the last executor until nobody is waited for who has not
/// acknowledged that.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// Kept of the whole for saying goodbye.
const FAREWELL: Duration = Duration::from_secs(2);

/// Why the agent ended. The process ends with status 1 and this line.
#[derive(Debug, Error)]
pub enum RunError {
    /// The port of the HTTP server is taken, or the address is not ours.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address of `--listen`.
        address: String,
        /// Why.
        source: std::io::Error,
    },
    /// A file or directory cannot be used.
    #[error("{path}: {source}")]
    Io {
        /// Which.
        path: String,
        /// Why.
        source: std::io::Error,
    },
    /// The checkpoint cannot be opened.
    #[error("{0}")]
    Checkpoint(String),
    /// The checkpoint contradicts itself.
    #[error(
        "the checkpoint is corrupt: {0}; keep a copy of the work directory and restore it from a \
         backup; volumes are untouched"
    )]
    Corrupt(String),
    /// A root of a MOUNT disk is no mount point.
    #[error(
        "--resources: MOUNT disk {}: not a mount point, see /proc/self/mountinfo; mount it first",
        root.display()
    )]
    NotMounted {
        /// The root.
        root: PathBuf,
    },
    /// What the machine tells of itself makes no resource.
    #[error("cannot detect the resources of this machine: {0}; name them with --resources")]
    Detection(String),
    /// Disks lie in each other's way.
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
        /// The checkpoint, which holds what was expected.
        path: String,
        /// What was expected and found.
        difference: Difference,
    },
    /// The declared resources cannot hold what is reserved.
    #[error(
        "{path}: {source}; first start again with the --resources of the last start, '{earlier}', \
         which loses nothing, then unreserve or destroy what the new ones cannot hold: a \
         destroyed volume loses its data; another --work-dir starts a new agent, and leaves \
         reservations and volumes of this one behind, unused"
    )]
    IncompatibleResources {
        /// The checkpoint, which holds what was reserved.
        path: String,
        /// What does not fit.
        source: Incompatible,
        /// The resources of the last start.
        earlier: String,
    },
    /// The disk failed at the start.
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
    /// A master sent the agent away for good, or an order cannot be carried out.
    #[error("{0}")]
    Ended(String),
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

/// Runs the agent until a signal stops it, which is no error.
///
/// # Errors
/// When the agent cannot start or may not go on. A storage failure while it runs aborts the
/// process instead.
#[inline(never)]
pub fn run(config: Config) -> BoxFuture<'static, Result<(), RunError>> {
    // A future is compiled where it is polled, with all that it spawns. In a box it is compiled
    // here, beside the code that it uses, of which the caller would get a second copy.
    Box::pin(live(config))
}

async fn live(config: Config) -> Result<(), RunError> {
    for flag in &config.not_in_force {
        info!("--{flag} is not in force yet");
    }
    let listen = config.listen.to_string();
    let failed = |source| RunError::Listen { address: listen.clone(), source };
    let listener = TcpListener::bind((config.listen.host.as_str(), config.listen.port)).await;
    let listener = listener.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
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

    let (stop, stopped) = watch::channel(false);
    let (driver_tx, driver_rx) = watch::channel(None);
    let progress = Arc::<Progress>::default();
    let server = Arc::new(http::Server {
        driver: driver_rx,
        flags: config.flags.clone(),
        access: config.access.clone(),
        progress: Arc::clone(&progress),
        started_at: SystemTime::now(),
        work_dir: config.work_dir.clone(),
        log_file: config.log_file.clone(),
        verbosity: config.verbosity.clone(),
    });
    let identity = config.identity.clone();
    let serving = identity.as_ref().filter(|own| own.serves).map(|own| own.tls.clone());
    let server = tokio::spawn(http::serve(listener, serving, server, stopped.clone()));
    let mut renewals = JoinSet::new();
    if let Some(identity) = identity {
        renewals.spawn(identity.tls.renew());
    }
    let result = serve_orders(config, (&driver_tx, progress), &stop, stopped).await;
    stop.send_replace(true);
    if server.await.is_err() {
        warn!("the HTTP server panicked");
    }
    result
}

/// Port 0 means any free one, which is known only now.
fn with_bound_port(mut config: Config, port: u16) -> Config {
    if config.advertise.port == 0 {
        config.advertise.port = port;
    }
    config.listen.port = port;
    config
}

async fn serve_orders(
    config: Config,
    (driver_tx, progress): (&watch::Sender<Option<Handle>>, Arc<Progress>),
    stop: &watch::Sender<bool>,
    stopped: watch::Receiver<bool>,
) -> Result<(), RunError> {
    let config = Arc::new(config);
    let signals = wait_for_signal()?;
    let recovered = {
        let config = config.clone();
        tokio::task::spawn_blocking(move || recovery::recover(&config, &progress)).await
    };
    let recovered = recovered.map_err(|error| RunError::Corrupt(error.to_string()))??;
    let work_dir = config.work_dir.clone();
    if let Some(tokens) = &config.access.executor_tokens {
        let path = work_dir.join(runner::token::KEY_FILE);
        tokens.load_key(&path).map_err(|source| RunError::io(&path, source))?;
        // Before any call is served: an executor may be back before it has been looked for.
        recovered.core.executors().for_each(|(name, row)| tokens.admit(name, &row.container));
    }
    let driver = Driver::start(recovered, Program::own())
        .map_err(|source| RunError::io(&work_dir, source))?;
    let handle = driver.handle();
    driver_tx.send_replace(Some(handle.clone()));

    let mut session = {
        let handle = handle.clone();
        let identity = config.identity.as_ref().map(|identity| identity.tls.clone());
        tokio::spawn(async move {
            let lines = identity.map_or_else(Lines::default, Lines::secure);
            sessions(&config, &lines, rand::random(), handle, stopped).await
        })
    };
    let mut state = handle.state();
    let mut over = handle.state();
    let result = tokio::select! {
        name = signals => {
            info!(signal = name, "the agent stops");
            if name == SIGUSR1 {
                retire(&handle).await;
            }
            Ok(())
        }
        () = retired(&mut over) => {
            info!("the executors of earlier runs have ended");
            Ok(())
        }
        reason = exit_reason(&mut state) => Err(RunError::Ended(reason)),
        ended = &mut session => match ended {
            Ok(Err(Stop::Refused(reason))) => Err(RunError::Ended(reason)),
            Ok(Err(Stop::Duplicate(reason))) => Err(duplicate::mark(&work_dir, reason)),
            Ok(Ok(())) => Ok(()),
            Err(error) => Err(RunError::Ended(error.to_string())),
        },
    };
    stop.send_replace(true);
    if !session.is_finished() && session.await.is_err() {
        warn!("the session panicked");
    }
    driver_tx.send_replace(None);
    driver.stop().await;
    result
}

/// Sessions begin when everything of an earlier run is finished.
async fn sessions(
    config: &Config,
    lines: &Lines,
    seed: u64,
    handle: Handle,
    mut stopped: watch::Receiver<bool>,
) -> Result<(), Stop> {
    let mut state = handle.state();
    tokio::select! {
        ready = state.wait_for(|state| *state == State::Ready) => {
            if ready.is_err() {
                return Ok(());
            }
        }
        _ = stopped.wait_for(|is_stopped| *is_stopped) => return Ok(()),
    }
    session::run(config, lines, seed, handle, stopped).await
}

async fn exit_reason(state: &mut watch::Receiver<State>) -> String {
    let is_last = |state: &State| matches!(state, State::Exit(_) | State::Doomed(_));
    let last = state.wait_for(is_last).await.map(|state| state.clone());
    match last {
        Ok(State::Exit(reason)) => reason,
        Ok(State::Doomed(reason)) => {
            let is_over = |state: &State| matches!(state, State::Exit(_));
            if timeout(RETIRE_TIMEOUT, state.wait_for(is_over)).await.is_err() {
                warn!("executors are still there");
            }
            reason
        }
        Ok(State::Recovering | State::Ready | State::Retired | State::Left) | Err(_) => {
            "the agent's core has ended".to_owned()
        }
    }
}

/// The orderly end: every task is killed, and the cluster hears that the agent goes. Nobody is
/// waited for beyond the time: what was not said is said at the next start.
async fn retire(handle: &Handle) {
    let deadline = Instant::now() + RETIRE_TIMEOUT;
    let mut state = handle.state();
    handle.retire().await;
    if timeout_at(deadline - FAREWELL, retired(&mut state)).await.is_err() {
        warn!("executors are still there");
        return;
    }
    let mut left = handle.state();
    let mut left = pin!(left.wait_for(|state| *state == State::Left));
    if timeout(LAST_WORDS, &mut left).await.is_ok() {
        return;
    }
    handle.part().await;
    if timeout_at(deadline, &mut left).await.is_err() {
        warn!("no master has heard that this agent leaves: it counts as lost until it is back");
    }
}

/// Returns when no executor is left, as was asked.
async fn retired(state: &mut watch::Receiver<State>) {
    let is_retired = |state: &State| matches!(state, State::Retired | State::Left);
    if state.wait_for(is_retired).await.is_err() {
        // The driver's own end is told elsewhere.
        std::future::pending::<()>().await;
    }
}

/// SIGUSR1 is the orderly end; the others leave tasks running.
fn wait_for_signal() -> Result<impl Future<Output = &'static str>, RunError> {
    let listen = |kind| signal(kind).map_err(|source| RunError::io(Path::new("signals"), source));
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut user = listen(SignalKind::user_defined1())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
            _ = user.recv() => SIGUSR1,
        }
    })
}

#[cfg(test)]
mod tests;
