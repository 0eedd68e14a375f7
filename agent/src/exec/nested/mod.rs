//! Nested containers: additional commands inside a running task or custom executor. They share its
//! cgroup, namespaces, environment and directory.
//!
//! Each runs below a keeper process, which kills the command and its descendants when the task or
//! the agent ends. Nothing is checkpointed: a restarted agent knows no nested containers.
//!
//! - `keeper.rs`: the keeper process, and the agent's connection to it
//! - `streams.rs`: pipes and terminals, and the distribution of output
//! - `log_files.rs`: the output files of containers that are not sessions

mod keeper;
mod log_files;
mod streams;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use edge::auth::Revocation;
use parking_lot::Mutex;
use resources::types::role::Role;
use rustix::process::Signal;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tracing::info;

pub(crate) use self::keeper::Exit;
pub use self::keeper::keep_nested;
use self::keeper::{Keeper, Plan};
use self::streams::Output;
pub(crate) use self::streams::{Chunk, Input, Stream, Subscription, WindowSize};
use super::isolation::enter::Streams;
use super::isolation::entry::Entry;
use super::program::Program;
use crate::config::logs::LogConfig;

/// Maximum number of running nested containers. Each takes up to nine of the agent's descriptors.
const RUNNING_MAX: usize = 64;
/// Maximum number of ended containers whose exit status is kept. The oldest is forgotten first.
const ENDED_MAX: usize = 256;
/// Maximum number of signals that wait for delivery to one container.
const SIGNALS_MAX: usize = 16;

/// The values of a `ContainerID`, from the executor's container down.
pub(crate) type Name = Vec<String>;

/// The settings that a nested container inherits from its parent.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    /// The task or executor that it runs in.
    pub(crate) entry: Entry,
    /// The name of that task's user.
    pub(crate) owner: Option<String>,
    /// The role of that task.
    pub(crate) role: Role,
    /// The user to run as instead of the owner.
    pub(crate) user: Option<String>,
    /// The users of other teams than that of the role.
    pub(crate) foreign_users: Vec<String>,
    /// For a team's role, the directories of a master.
    pub(crate) master_dirs: Vec<PathBuf>,
    /// Variables in addition to the task's.
    pub(crate) environment: BTreeMap<String, String>,
    /// The directory whose `containers/` holds the output files of children.
    pub(crate) directory: PathBuf,
}

/// A request to start a nested container.
#[derive(Debug)]
pub(crate) struct Launch {
    pub(crate) name: Name,
    /// The container's own context, which its children inherit.
    pub(crate) context: Context,
    pub(crate) program: Program,
    /// The initial size of its terminal, if it has one.
    pub(crate) terminal: Option<WindowSize>,
    /// Whether it ends with the connection that launched it.
    pub(crate) is_session: bool,
    /// The revocation of the caller's credential, which kills it.
    pub(crate) revocation: Option<Revocation>,
}

/// A nested container did not start.
#[derive(Debug, Error)]
pub(crate) enum LaunchError {
    #[error("the container id is in use")]
    Exists,
    #[error("its parent container has ended")]
    NoParent,
    #[error("{RUNNING_MAX} nested containers are running on this agent, which is the limit")]
    TooMany,
    #[error("{0}")]
    Failed(#[from] io::Error),
}

/// A running or ended nested container.
#[derive(Debug)]
pub(crate) struct Container {
    pub(crate) context: Context,
    /// Locked by the one client that is attached to it; `None` after the end of input.
    pub(crate) input: tokio::sync::Mutex<Option<Input>>,
    output: Arc<Output>,
    is_session: bool,
    launched_at: Instant,
    signals: mpsc::Sender<Signal>,
    kill: tokio::sync::Notify,
    exit: watch::Sender<Option<Exit>>,
}

impl Container {
    /// Sends a signal to the command, unless it has ended.
    pub(crate) async fn signal(&self, signal: Signal) {
        let _ended = self.signals.send(signal).await;
    }

    /// Waits until the command and its descendants have exited.
    pub(crate) async fn wait(&self) -> Exit {
        let mut exit = self.exit.subscribe();
        let exit = exit.wait_for(Option::is_some).await.ok().and_then(|exit| exit.clone());
        exit.expect("the container holds the sender")
    }

    async fn kill_at(self: Arc<Self>, revocation: Revocation) {
        tokio::select! {
            () = revocation.wait() => self.kill.notify_one(),
            _ = self.wait() => {}
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.exit.borrow().is_none()
    }

    /// Returns the recent and the future output, or `None` if too many clients read it.
    pub(crate) fn subscribe(&self) -> Option<Subscription> {
        self.output.subscribe()
    }
}

/// The output of a session. Dropping it kills the container.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) output: Subscription,
    container: Arc<Container>,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.container.kill.notify_one();
    }
}

/// The nested containers of an agent. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Containers {
    all: Arc<Mutex<BTreeMap<Name, Arc<Container>>>>,
    logs: LogConfig,
}

impl Containers {
    pub(crate) fn new(logs: LogConfig) -> Self {
        Self { all: Arc::default(), logs }
    }

    pub(crate) fn get(&self, name: &[String]) -> Option<Arc<Container>> {
        self.all.lock().get(name).cloned()
    }

    /// Starts a container, and returns its session if it is one. Cancelling this kills a session.
    pub(crate) async fn launch(&self, launch: Launch) -> Result<Option<Session>, LaunchError> {
        let Launch { name, context, program, terminal, is_session, revocation } = launch;
        let (input, readers, stdio) = streams::open(terminal, context.entry.user.owner().uid)?;
        let (output, first_subscription) = Output::new();
        let (signals, signal_queue) = mpsc::channel(SIGNALS_MAX);
        let plan = Plan {
            entry: context.entry.clone(),
            user: context.user.clone(),
            foreign_users: context.foreign_users.clone(),
            master_dirs: context.master_dirs.clone(),
            environment: context.environment.clone(),
            program,
            has_terminal: terminal.is_some(),
        };
        let container = Arc::new(Container {
            context,
            input: tokio::sync::Mutex::new(Some(input)),
            output,
            is_session,
            launched_at: Instant::now(),
            signals,
            kill: tokio::sync::Notify::new(),
            exit: watch::Sender::new(None),
        });
        self.insert(&name, &container)?;
        if let Some(revocation) = revocation {
            tokio::spawn(Arc::clone(&container).kill_at(revocation));
        }
        let (session, logged) = if is_session {
            (Some(Session { output: first_subscription, container: container.clone() }), None)
        } else {
            (None, Some(first_subscription))
        };
        let (report, started) = oneshot::channel();
        let containers = self.clone();
        tokio::spawn(async move {
            let start = async {
                if let Some(output) = logged {
                    log_files::start(&container.context, containers.logs, output).await?;
                }
                Keeper::start(plan, stdio).await
            };
            let exit = match start.await {
                Ok(keeper) => {
                    let _cancelled = report.send(Ok(()));
                    container.output.pump(readers, &container.exit);
                    keeper.run(signal_queue, &container.kill).await
                }
                Err(error) => {
                    containers.all.lock().remove(&name);
                    container.output.pump(Vec::new(), &container.exit);
                    let exit = Exit::killed(&error.to_string());
                    let _cancelled = report.send(Err(error));
                    exit
                }
            };
            containers.record_exit(&name, &container, exit).await;
        });
        started.await.map_err(io::Error::other)??;
        Ok(session)
    }

    fn insert(&self, name: &Name, container: &Arc<Container>) -> Result<(), LaunchError> {
        let mut all = self.all.lock();
        if all.contains_key(name) {
            return Err(LaunchError::Exists);
        }
        let parent = name.split_last().and_then(|(_, parent)| all.get(parent));
        if parent.is_some_and(|parent| !parent.is_running()) {
            return Err(LaunchError::NoParent);
        }
        if all.values().filter(|other| other.is_running()).count() >= RUNNING_MAX {
            return Err(LaunchError::TooMany);
        }
        let ended = || all.iter().filter(|(_, other)| !other.is_running());
        if ended().count() >= ENDED_MAX {
            // Sessions go first: their client has usually read the status.
            let oldest = ended().min_by_key(|(_, other)| (!other.is_session, other.launched_at));
            if let Some(oldest) = oldest.map(|(name, _)| name.clone()) {
                all.remove(&oldest);
            }
        }
        all.insert(name.clone(), Arc::clone(container));
        Ok(())
    }

    async fn record_exit(&self, name: &Name, container: &Container, exit: Exit) {
        info!(container = name.join("."), status = exit.status, "nested container ended");
        container.exit.send_replace(Some(exit));
        for (other, child) in self.all.lock().iter() {
            if other.starts_with(name) && other != name {
                child.kill.notify_one();
            }
        }
        // An attached client releases the input when it sees the exit.
        container.input.lock().await.take();
    }

    /// Forgets an ended container and its children, and deletes their output files.
    pub(crate) async fn remove(&self, name: &[String], container: &Container) -> io::Result<()> {
        if !container.is_session {
            log_files::remove(&container.context).await?;
        }
        self.all.lock().retain(|other, child| !other.starts_with(name) || child.is_running());
        Ok(())
    }
}

/// Runs a command of the agent's own inside a task. Cancelling this kills it.
pub(crate) async fn run(
    entry: Entry,
    program: Program,
    environment: BTreeMap<String, String>,
    streams: Streams,
) -> io::Result<Exit> {
    let plan = Plan {
        entry,
        user: None,
        foreign_users: Vec::new(),
        master_dirs: Vec::new(),
        environment,
        program,
        has_terminal: false,
    };
    let (mut report, exit) = oneshot::channel();
    // A task of its own reaps the keeper even after a cancellation.
    tokio::spawn(async move {
        let kill = tokio::sync::Notify::new();
        let mut running = std::pin::pin!(async {
            io::Result::Ok(Keeper::start(plan, streams).await?.run(mpsc::channel(1).1, &kill).await)
        });
        tokio::select! {
            exit = &mut running => drop(report.send(exit)),
            () = report.closed() => {
                kill.notify_one();
                drop(running.await);
            }
        }
    });
    exit.await.map_err(io::Error::other)?
}
