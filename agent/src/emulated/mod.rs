//! An agent without real processes, for benchmarks and simulations. It uses the real core and
//! session. In a benchmark, checkpoints, volumes and tasks succeed immediately. A simulation adds:
//!
//! - `storage.rs`: a checkpoint and volume directories that survive restarts
//! - `processes.rs`: simulated executors and tasks
//! - `transfers.rs`: simulated copies for moves and backups
//!
//! An emulated agent has no HTTP server and no custom executors.

mod processes;
mod storage;
mod transfers;

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use agent_protocol::backup::WorkStatus;
use agent_protocol::heartbeat::Disk;
use agent_protocol::message::{AgentInfo, AgentMessage, Fence, MasterMessage, OrderResult};
use agent_protocol::transfer::TransferStatus;
use agent_protocol::usage::Measurements;
use resources::task::{ExecutorName, StatusSource, TaskState, TaskStatus};
use resources::types::id::{CheckpointId, Seq, TaskId};
use resources::types::raw_message::RawMessage;
use resources::types::time::Timestamp;

use self::processes::Runner;
pub use self::processes::{ProcessEvent, Processes};
use self::storage::EmulatedStorage;
pub use self::storage::{CheckpointSummary, Directories, SimulatedMachine};
use self::transfers::{Backups, Transfers};
use crate::config::{Address, Config};
use crate::core::Core;
use crate::core::event::{Action, DurableState, Event, Identity, Marker, VolumeStep, Write};
use crate::core::tasks::event::{
    Clock, ExecutorLaunch, RunnerAction, SupervisorEvent, SupervisorEventKind, TaskEvent,
};
use crate::driver::{Handle, Input, SharedFence, Signal, State, Stream, StreamId, decode_facts};
use crate::session::ConnectionPool;
use crate::startup::recovery;

/// Capacity of the input queue. It is small because one process runs many agents.
const INPUTS_MAX: usize = 16;

/// An event that an emulated agent reports to its observer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EmulatedEvent {
    /// The agent registered with the leader.
    Registered,
    /// The agent lost its session.
    Lost,
    /// This fence was checkpointed.
    Fenced(Fence),
    /// This outcome was checkpointed.
    Completed(OrderResult),
    /// The agent reported all orders up to this one to a master.
    Reported(Seq),
}

/// The settings that differ between emulated agents.
pub struct EmulatedAgent {
    /// Name shown to users.
    pub hostname: String,
    /// The advertised address. Nothing needs to listen on it.
    pub advertise: Address,
    /// The connection pool, which several agents may share.
    pub pool: Arc<ConnectionPool>,
    /// The simulated machine. With `None`, nothing is stored.
    pub machine: Option<SimulatedMachine>,
}

/// Runs an emulated agent until `stop` becomes true, passing its events to `observer`.
///
/// # Errors
///
/// Returns the reason if a master rejects the agent permanently or its disk fails.
pub async fn emulate(
    config: Arc<Config>,
    agent: EmulatedAgent,
    observer: impl Fn(EmulatedEvent) + Send + 'static,
    stop: watch::Receiver<bool>,
) -> Result<(), String> {
    let (inputs, inbox) = mpsc::channel(INPUTS_MAX);
    let (state_tx, state) = watch::channel(State::Recovering);
    let (masters_tx, masters) = watch::channel(Vec::new());
    let handle = Handle::new(inputs, state, masters);
    let EmulatedAgent { hostname, advertise, pool, mut machine } = agent;
    let hints = machine.as_mut().and_then(|machine| machine.hints.take());
    let seed = machine.as_ref().map_or_else(rand::random, |machine| machine.seed);
    let info = AgentInfo {
        hostname,
        host: advertise.host,
        port: advertise.port,
        version: edge::version::MESOS_VERSION.to_owned(),
        attributes: config.attributes.clone(),
        resources: config.resources.iter().cloned().collect(),
        shortfall: Vec::new(),
        domain: config.domain.clone().map(Box::new),
    };
    let runner = machine.as_ref().map(|machine| Runner::new(machine.processes.clone()));
    let (core, storage) = match machine {
        None => (new_core(&config, info), None),
        Some(machine) => {
            let (storage, core) = EmulatedStorage::open(machine, info, &config)?;
            (core, Some(storage))
        }
    };
    let fence = handle.fence.clone();
    fence.publish(&core);
    let event_loop = EventLoop::new(core, storage, observer, state_tx, masters_tx);
    let event_loop = EventLoop { runner, fence, ..event_loop };
    let mut exit_state = handle.state();
    let session = async {
        let forwarding = forward_hints(hints, handle.clone());
        let sessions = crate::run_sessions(&config, &pool, seed, handle, stop);
        let sessions = async {
            tokio::select! {
                biased;
                result = sessions => result,
                never = forwarding => match never {},
            }
        };
        tokio::select! {
            result = sessions => result.map_err(|stop| stop.to_string()),
            reason = crate::exit_reason(&mut exit_state) => Err(reason),
        }
    };
    // The loop ends when the session drops the last handle. Both share one task because there are
    // many agents.
    let (result, ()) = tokio::join!(Box::pin(session), event_loop.run(inbox));
    result
}

/// Stands in for the HTTP server's route for hints.
async fn forward_hints(hints: Option<mpsc::Receiver<String>>, handle: Handle) -> Infallible {
    if let Some(mut hints) = hints {
        while let Some(leader) = hints.recv().await {
            handle.hint(&leader, true);
        }
    }
    std::future::pending().await
}

/// Creates the core of a new agent that stores nothing.
fn new_core(config: &Config, info: AgentInfo) -> Core {
    let checkpoint_id = CheckpointId::parse(recovery::random_hex());
    let checkpoint_id = checkpoint_id.expect("hexadecimal digits are an id");
    let identity = Identity { checkpoint_id, boot_counter: 1, info };
    let settings = recovery::settings(config, rand::random());
    let total = config.resources.clone();
    Core::new(identity, settings, DurableState::default(), total, BTreeMap::new())
}

struct EventLoop<T> {
    core: Core,
    storage: Option<EmulatedStorage>,
    /// Only in a simulation; without it tasks start and end at once.
    runner: Option<Runner>,
    transfers: Transfers,
    backups: Backups,
    /// Whether the disk has failed, after which nothing may be sent.
    is_aborted: bool,
    stream: Option<Stream>,
    fence: SharedFence,
    is_registered: bool,
    state: watch::Sender<State>,
    masters: watch::Sender<Vec<String>>,
    started_at: Instant,
    /// Follow-up events produced by the current step.
    follow_ups: VecDeque<Event>,
    /// The number of each executor's last event.
    event_numbers: BTreeMap<ExecutorName, u64>,
    observer: T,
}

impl<T: Fn(EmulatedEvent) + Send> EventLoop<T> {
    fn new(
        core: Core,
        storage: Option<EmulatedStorage>,
        observer: T,
        state: watch::Sender<State>,
        masters: watch::Sender<Vec<String>>,
    ) -> Self {
        Self {
            core,
            storage,
            runner: None,
            transfers: Transfers::new(TransferStatus::Running),
            backups: Backups::new(WorkStatus::Running),
            is_aborted: false,
            stream: None,
            fence: SharedFence::default(),
            is_registered: false,
            state,
            masters,
            started_at: Instant::now(),
            follow_ups: VecDeque::new(),
            event_numbers: BTreeMap::new(),
            observer,
        }
    }

    async fn run(mut self, mut inbox: mpsc::Receiver<Input>) {
        let failure_time = self.storage.as_ref().and_then(|it| it.directories.failure_time());
        let mut repair_at = failure_time.map(|time| Instant::now() + time);
        if repair_at.is_some() {
            self.step(disk_changed(Some("Input/output error")));
        }
        self.step(Event::Started);
        loop {
            if repair_at.take_if(|at| *at <= Instant::now()).is_some() {
                self.step(disk_changed(None));
            }
            // The core ignores checks during a batch, so they are repeated after every input.
            let is_repaired = failure_time.is_some() && repair_at.is_none();
            if let Some(storage) = self.storage.as_ref().filter(|_| is_repaired) {
                let checks = storage.find_returned(&self.core);
                if !checks.is_empty() {
                    self.step(Event::VolumesChecked(checks));
                }
            }
            let tick = self.core.next_tick().and_then(|at| self.started_at.checked_add(at));
            let end = self.runner.as_ref().and_then(|runner| runner.processes.next_event());
            let end = end.map(|wait| Instant::now() + wait);
            let due = [tick, end, self.transfers.due_at(), self.backups.due_at(), repair_at];
            let tick = due.into_iter().flatten().min();
            // All arms are cancel-safe: a directory change takes effect only when its arm
            // completes.
            let input = tokio::select! {
                input = inbox.recv() => input,
                done = next_volume_change(&mut self.storage) => match done {
                    Ok(event) => Some(Input::Event(event)),
                    Err(reason) => {
                        self.abort(reason);
                        continue;
                    }
                },
                () = sleep_until(tick.unwrap_or_else(Instant::now)), if tick.is_some() => {
                    Some(Input::Tick)
                }
            };
            match input {
                Some(input) => self.handle(input),
                None => return,
            }
        }
    }

    fn handle(&mut self, input: Input) {
        match input {
            Input::Event(event) => self.step(event),
            Input::Tasks(event) => self.step(Event::Tasks(vec![event])),
            Input::Opened(stream) => {
                self.drop_stream();
                self.stream = Some(stream);
                self.step(Event::Opened);
            }
            Input::Received(id, fence, message) if self.is_current(id) => {
                self.decode_for_core(&message);
                let is_new = self.core.fence() != Some(&fence);
                self.step(Event::Received(fence, message));
                if is_new {
                    self.fence.publish(&self.core);
                }
            }
            Input::Closed(id) if self.is_current(id) => {
                self.drop_stream();
                self.step(Event::Closed);
            }
            Input::Tick => {
                let events = self.runner.as_mut().map(Runner::poll_events).unwrap_or_default();
                self.step(Event::Tasks(events));
                let storage = self.storage.as_ref();
                let reports = self.transfers.poll(|transfer| {
                    storage.map_or(TransferStatus::Done, |it| it.directories.copy(transfer))
                });
                let backups = self.backups.poll(|work| match storage {
                    Some(storage) => storage.directories.work(work),
                    None => WorkStatus::Failed("an emulated agent has no data".to_owned()),
                });
                reports.into_iter().for_each(|report| self.step(Event::Transfer(report)));
                backups.into_iter().for_each(|report| self.step(Event::Backup(Box::new(report))));
            }
            // These are stale, or come only from the real agent's HTTP server and driver.
            Input::Received(..)
            | Input::Closed(_)
            | Input::Subscribe(..)
            | Input::Call(..)
            | Input::View(_)
            | Input::UsageChanged
            | Input::Lock(..)
            | Input::HostChanged(_)
            | Input::Stop => {}
        }
    }

    fn drop_stream(&mut self) {
        if self.stream.take().is_some() && std::mem::take(&mut self.is_registered) {
            (self.observer)(EmulatedEvent::Lost);
        }
    }

    fn is_current(&self, id: StreamId) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.id == id)
    }

    fn decode_for_core(&mut self, message: &MasterMessage) {
        let events = decode_facts(message);
        if !events.is_empty() {
            self.step(Event::Tasks(events));
        }
    }

    fn step(&mut self, event: Event) {
        let wall = self.runner.as_ref().map_or_else(wall_time, |runner| runner.processes.now());
        let clock = Clock { elapsed: self.started_at.elapsed(), wall };
        self.follow_ups.push_back(Event::Tasks(vec![TaskEvent::Tick(clock)]));
        self.follow_ups.push_back(event);
        while let Some(event) = self.follow_ups.pop_front() {
            for action in self.core.step(event) {
                if !self.is_aborted {
                    self.execute(action);
                }
            }
        }
    }

    /// Emulates an abort. Messages that were already sent may still arrive.
    fn abort(&mut self, reason: String) {
        self.is_aborted = true;
        self.storage = None;
        self.state.send_replace(State::Exit(reason));
    }

    fn store(&mut self, writes: &[Write]) {
        let Some(storage) = &self.storage else { return };
        match storage.store(writes) {
            Ok(events) => events.into_iter().for_each(&self.observer),
            Err(reason) => self.abort(reason),
        }
    }

    fn execute(&mut self, action: Action) {
        match action {
            Action::Checkpoint(writes) => self.store(&writes),
            Action::Volumes(step) => self.change_volumes(step),
            Action::Send(message) => {
                let Some(stream) = &self.stream else { return };
                if let AgentMessage::Report { upto, .. } = message {
                    (self.observer)(EmulatedEvent::Reported(upto));
                    self.report_usage();
                }
                if stream.outbox.try_send(message).is_err() {
                    warn!(
                        "the outbox of an emulated agent is full or closed; dropping the session"
                    );
                    self.drop_stream();
                    self.follow_ups.push_back(Event::Closed);
                }
            }
            Action::Registered { agent_id, ping_interval, .. } => {
                self.is_registered = true;
                self.signal(Signal::Registered { agent_id, ping_interval });
                (self.observer)(EmulatedEvent::Registered);
                self.report_usage();
            }
            Action::Masters(masters) => drop(self.masters.send_replace(masters)),
            Action::Backups(work) => self.backups.assign(work),
            Action::Transfers(transfers) => {
                self.storage.iter().for_each(|it| it.directories.assign(&transfers));
                self.transfers.assign(transfers);
            }
            Action::Close { reason, pause } => {
                self.signal(Signal::Close { reason, pause });
                self.drop_stream();
            }
            Action::Exit(reason) => {
                self.state.send_replace(State::Exit(reason));
            }
            Action::Removed(reason) => {
                self.state.send_replace(State::Removed(reason));
            }
            Action::Unregistered => {
                self.state.send_replace(State::Unregistered);
            }
            Action::Run(run) => match &mut self.runner {
                Some(runner) => self.follow_ups.push_back(Event::Tasks(runner.run(run))),
                None => self.fake_supervisor(run),
            },
            Action::Recovered => {
                self.state.send_replace(State::Ready);
            }
            Action::EmptyTrash(_) | Action::Discrepancy { .. } => {}
        }
    }

    fn change_volumes(&mut self, step: VolumeStep) {
        if let Some(storage) = &mut self.storage {
            return storage.begin(step);
        }
        self.follow_ups.push_back(match step {
            VolumeStep::Create { seq, volumes, .. } => {
                let marker = Marker::new(0, 0);
                Event::VolumesCreated(seq, Ok(volumes.iter().map(|_| marker).collect()))
            }
            VolumeStep::Destroy { seq, .. } => Event::VolumesRemoved(seq),
            VolumeStep::Retry(removal) => Event::RemovalEnded(removal),
            VolumeStep::Resize { seq, .. } => Event::VolumeResized(seq, Ok(())),
        });
    }

    fn report_usage(&self) {
        if let Some(stream) =
            self.stream.as_ref().filter(|it| it.accepts_usage && self.is_registered)
            && let Some(host) = self.storage.as_ref().and_then(|it| it.directories.condition())
        {
            let report = Measurements { host: Some(host), ..Measurements::default() };
            // As in a real agent, a full queue drops the report.
            drop(stream.outbox.try_send(AgentMessage::Usage(Arc::new(report))));
        }
    }

    fn signal(&self, signal: Signal) {
        if let Some(stream) = &self.stream {
            // An error means that the stream has ended, which arrives as a separate input.
            let _ended = stream.signals.send(signal);
        }
    }

    /// Generates the events of a supervisor that always succeeds immediately.
    fn fake_supervisor(&mut self, run: RunnerAction) {
        match run {
            RunnerAction::Launch(launch) => {
                let ExecutorLaunch { name, tasks, .. } = *launch;
                self.accept(&name, tasks.into_iter().map(|task| task.task_id).collect());
            }
            RunnerAction::Add { executor, tasks, .. } => {
                self.accept(&executor, tasks.into_iter().map(|task| task.task_id).collect());
            }
            RunnerAction::Kill(name, task_id, ..) => {
                let killed = status(task_id, TaskState::Killed, wall_time());
                self.emit(&name, SupervisorEventKind::Status(Box::new(killed)));
                self.emit(&name, SupervisorEventKind::Ended(0));
            }
            RunnerAction::ShutDown(name) | RunnerAction::Destroy(name) => {
                self.emit(&name, SupervisorEventKind::Ended(0))
            }
            // No custom executors, and nothing survives the process.
            RunnerAction::ExecutorCommand(..)
            | RunnerAction::RunMemberCommand(..)
            | RunnerAction::Recover(..)
            | RunnerAction::ResolveCrash(..)
            | RunnerAction::Retired => {}
        }
    }

    fn accept(&mut self, name: &ExecutorName, task_ids: Vec<TaskId>) {
        self.emit(name, SupervisorEventKind::Accepted(task_ids.clone()));
        for task_id in task_ids {
            let running = status(task_id, TaskState::Running, wall_time());
            self.emit(name, SupervisorEventKind::Status(Box::new(running)));
        }
    }

    fn emit(&mut self, name: &ExecutorName, kind: SupervisorEventKind) {
        let number = self.event_numbers.entry(name.clone()).or_default();
        *number += 1;
        let event = SupervisorEvent { number: *number, kind };
        if matches!(event.kind, SupervisorEventKind::Ended(_)) {
            self.event_numbers.remove(name);
        }
        self.follow_ups
            .push_back(Event::Tasks(vec![TaskEvent::SupervisorEvents(name.clone(), vec![event])]));
    }
}

/// Waits for the next directory change to complete; never returns without storage.
async fn next_volume_change(storage: &mut Option<EmulatedStorage>) -> Result<Event, String> {
    match storage {
        Some(storage) => storage.next_completion().await,
        None => std::future::pending().await,
    }
}

fn disk_changed(error: Option<&str>) -> Event {
    Event::DiskChanged(Disk { root: None, path: "agent".to_owned() }, error.map(str::to_owned))
}

fn wall_time() -> Timestamp {
    Timestamp::default() + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn status(task_id: TaskId, state: TaskState, at: Timestamp) -> TaskStatus {
    TaskStatus {
        task_id,
        state,
        agent_id: None,
        executor_id: None,
        source: StatusSource::Executor,
        reason: None,
        message: None,
        uuid: None,
        at,
        unreachable_at: None,
        healthy: None,
        data: RawMessage::default(),
        wire: RawMessage::default(),
    }
}
