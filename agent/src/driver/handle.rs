//! The interface through which sessions and the HTTP server reach the event loop.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::debug;

use agent_protocol::message::{AgentMessage, Fence, MasterMessage};
use agent_protocol::usage::HostCondition;
use proto::mesos::v1::executor::Event as ExecutorEvent;
use resources::task::{ExecutorName, TaskStatus};
use resources::types::id::{AgentId, CheckpointId, TaskId};

use super::hints::Hints;
use super::principals::PrincipalSync;
use super::{View, VolumeLock};
use crate::core::Core;
use crate::core::event::{Event, Pause, VolumeKey};
use crate::core::tasks::event::TaskEvent;
use crate::core::volume_locks::Activity;
use crate::names::Directory;
use crate::secrets::Secrets;
use crate::transfer::Transfers;
use crate::watchdog::Watchdog;

/// Distinguishes a stream from earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StreamId(pub(crate) u64);

/// The sending side of an open stream to a master.
#[derive(Debug)]
pub(crate) struct Stream {
    /// The stream's id.
    pub(crate) id: StreamId,
    /// Messages to the master. If the queue fills up, the stream is closed.
    pub(crate) outbox: mpsc::Sender<AgentMessage>,
    /// Signals from the core to the session.
    pub(crate) signals: mpsc::UnboundedSender<Signal>,
    /// Whether the master understands reports of volume usage.
    pub(crate) accepts_usage: bool,
}

/// A signal from the core to the session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Signal {
    /// The master accepted the registration.
    Registered {
        /// The agent id.
        agent_id: AgentId,
        /// The interval between the master's pings.
        ping_interval: Duration,
    },
    /// Close the stream.
    Close {
        /// The reason, for the log.
        reason: String,
        /// The delay before reconnecting.
        pause: Pause,
    },
}

/// The lifecycle state of the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum State {
    /// The unfinished orders of an earlier run are being replayed.
    Recovering,
    /// Sessions may be opened.
    Ready,
    /// All executors have exited after a shutdown or cleanup request.
    Retired,
    /// The master confirmed the unregistration.
    Unregistered,
    /// The agent was removed for this reason, and exits once its tasks have ended.
    Removed(String),
    /// The agent must end, for this reason.
    Exit(String),
}

/// The reason for rejecting an executor's call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExecutorCallError {
    /// The framework is unknown.
    UnknownFramework,
    /// The executor is unknown, or is not a custom executor.
    UnknownExecutor,
    /// The executor has no open stream.
    NotSubscribed,
    /// The agent is shutting down.
    ShuttingDown,
}

/// The content of an executor's SUBSCRIBE call.
#[derive(Debug)]
pub(crate) struct Subscription {
    /// The executor.
    pub(crate) executor: ExecutorName,
    /// The unacknowledged tasks that it knows.
    pub(crate) tasks: Vec<TaskId>,
    /// Its unacknowledged status updates.
    pub(crate) updates: Vec<TaskStatus>,
}

type ReplySender<T> = oneshot::Sender<Result<T, ExecutorCallError>>;

pub(crate) enum Input {
    Event(Event),
    Tasks(TaskEvent),
    Opened(Stream),
    Received(StreamId, Fence, MasterMessage),
    Closed(StreamId),
    Subscribe(Box<Subscription>, ReplySender<mpsc::Receiver<ExecutorEvent>>),
    Call(ExecutorName, TaskEvent, ReplySender<()>),
    View(oneshot::Sender<View>),
    UsageChanged,
    /// The usage of a disk or the certificate has changed.
    HostChanged(HostCondition),
    Tick,
    Lock(VolumeKey, Activity, oneshot::Sender<Result<VolumeLock, String>>),
    Stop,
}

/// The agent's identity and stored fence, which the event loop publishes for the session.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedFence(Arc<Mutex<Option<(CheckpointId, Fence)>>>);

impl SharedFence {
    pub(crate) fn publish(&self, core: &Core) {
        *self.0.lock() = core.fence().map(|it| (core.identity().checkpoint_id.clone(), it.clone()));
    }

    pub(crate) fn get(&self) -> Option<(CheckpointId, Fence)> {
        self.0.lock().clone()
    }
}

/// A cloneable handle to the event loop.
#[derive(Debug, Clone)]
pub(crate) struct Handle {
    /// `None` in an emulated agent.
    pub(crate) transfers: Option<Transfers>,
    /// `None` in an emulated agent.
    pub(crate) secrets: Option<Secrets>,
    /// `None` in an emulated agent.
    pub(crate) watchdog: Option<Arc<Watchdog>>,
    /// `None` if the agent has no DNS server.
    pub(crate) names: Option<Arc<Directory>>,
    /// `None` in an emulated agent.
    pub(crate) principals: Option<Arc<PrincipalSync>>,
    /// The name of the master that last accepted a stream.
    pub(crate) master_hostname: Arc<Mutex<Option<String>>>,
    pub(crate) hints: Arc<Hints>,
    pub(crate) fence: SharedFence,
    /// Held by the running scrape of each format of the metrics.
    pub(crate) scrapes: [Arc<tokio::sync::Mutex<()>>; 2],
    pub(super) inputs: mpsc::Sender<Input>,
    pub(super) state: watch::Receiver<State>,
    pub(super) masters: watch::Receiver<Vec<String>>,
}

impl Handle {
    /// Follows the principals on the current session until the result is dropped.
    pub(crate) fn follow_principals(&self) -> Option<tokio::task::JoinSet<()>> {
        Some([self.principals.clone()?.follow(self.link()?)].into_iter().collect())
    }

    /// Returns the connection of the current session.
    pub(crate) fn link(&self) -> Option<crate::secrets::Link> {
        self.secrets.as_ref()?.link()
    }

    /// Creates the handle of an event loop from the outer ends of its channels.
    pub(crate) fn new(
        inputs: mpsc::Sender<Input>,
        state: watch::Receiver<State>,
        masters: watch::Receiver<Vec<String>>,
    ) -> Self {
        Self {
            transfers: None,
            secrets: None,
            watchdog: None,
            names: None,
            principals: None,
            master_hostname: Arc::default(),
            hints: Arc::default(),
            fence: SharedFence::default(),
            scrapes: Default::default(),
            inputs,
            state,
            masters,
        }
    }
    /// Replaces the current stream. The core then registers on the new one.
    pub(crate) async fn opened(&self, stream: Stream) {
        self.send(Input::Opened(stream)).await;
    }
    /// Delivers a message from the master.
    pub(crate) async fn received(&self, id: StreamId, fence: Fence, message: MasterMessage) {
        self.send(Input::Received(id, fence, message)).await;
    }
    /// Reports that the stream has ended.
    pub(crate) async fn closed(&self, id: StreamId) {
        self.send(Input::Closed(id)).await;
    }
    /// Returns a snapshot of the agent, or `None` if the loop has stopped.
    pub(crate) async fn view(&self) -> Option<View> {
        let (reply, view) = oneshot::channel();
        self.send(Input::View(reply)).await;
        view.await.ok()
    }
    /// Locks a volume without waiting. The error is the reason why that is not possible now.
    pub(crate) async fn lock_volume(
        &self,
        key: VolumeKey,
        activity: Activity,
    ) -> Result<VolumeLock, String> {
        let (reply, lock) = oneshot::channel();
        self.send(Input::Lock(key, activity, reply)).await;
        lock.await.unwrap_or_else(|_| Err("the agent is stopping".to_owned()))
    }
    /// Records an import in the volume's stamp, durably unless the agent is stopping.
    pub(crate) async fn record_import(&self, key: VolumeKey) -> std::io::Result<()> {
        self.send(Input::Event(Event::VolumeImported(key))).await;
        // The loop answers only after it has handled all earlier inputs.
        self.view().await.map(drop).ok_or_else(|| std::io::Error::other("the agent is stopping"))
    }
    /// Shuts down all executors. The state becomes `Retired` when none is left.
    pub(crate) async fn retire(&self) {
        self.send(Input::Tasks(TaskEvent::Retire)).await;
    }
    /// Unregisters without waiting for acknowledgements. The state becomes `Unregistered` when the
    /// master confirms.
    pub(crate) async fn unregister(&self) {
        self.send(Input::Event(Event::Unregister)).await;
    }
    /// Opens the stream of a custom executor.
    pub(crate) async fn subscribe(
        &self,
        subscription: Subscription,
    ) -> Result<mpsc::Receiver<ExecutorEvent>, ExecutorCallError> {
        let (reply, stream) = oneshot::channel();
        self.send(Input::Subscribe(Box::new(subscription), reply)).await;
        stream.await.unwrap_or(Err(ExecutorCallError::ShuttingDown))
    }
    /// Delivers a call from a subscribed executor.
    pub(crate) async fn call(
        &self,
        executor: ExecutorName,
        event: TaskEvent,
    ) -> Result<(), ExecutorCallError> {
        let (reply, done) = oneshot::channel();
        self.send(Input::Call(executor, event, reply)).await;
        done.await.unwrap_or(Err(ExecutorCallError::ShuttingDown))
    }
    /// Returns the latest list of masters, which may come from the checkpoint or a master's hint.
    pub(crate) fn masters(&self) -> Vec<String> {
        self.hints.with_introduced(self.masters.borrow().clone())
    }
    /// Takes a hint that `leader` leads. Only a caller that has proved to be a master may name an
    /// unknown address.
    pub(crate) fn hint(&self, leader: &str, is_from_master: bool) {
        if is_from_master {
            self.hints.introduce(leader);
        }
        self.hints.add(leader, &self.masters());
    }
    /// Returns a receiver for the driver's state.
    pub(crate) fn state(&self) -> watch::Receiver<State> {
        self.state.clone()
    }

    async fn send(&self, input: Input) {
        if self.inputs.send(input).await.is_err() {
            debug!("the agent's event loop has stopped");
        }
    }
}
