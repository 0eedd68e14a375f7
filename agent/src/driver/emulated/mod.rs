//! An agent without real processes, for benchmarks and simulations. It uses the real core and
//! session. In a benchmark, checkpoints, volumes and tasks succeed immediately. A simulation adds:
//!
//! - `storage.rs`: a checkpoint and volume directories that survive restarts
//! - `processes.rs`: simulated executors and tasks
//!
//! An emulated agent has no HTTP server and no custom executors.

mod processes;
mod storage;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use resources::cluster::message::{AgentInfo, AgentMessage, Fence, MasterMessage, Settled};
use resources::task::{ExecutorName, StatusSource, TaskState, TaskStatus};
use resources::types::id::{CheckpointId, Seq, TaskId};
use resources::types::raw_message::Opaque;
use resources::types::time::Timestamp;

use self::processes::Runner;
pub use self::processes::{ProcessEvent, Processes};
use self::storage::Ground;
pub use self::storage::{Directories, Held, Home};
use super::event_loop::described;
use super::handle::Input;
use super::{Handle, Signal, State, Stream, StreamId};
use crate::config::{Address, Config};
use crate::core::Core;
use crate::core::event::{Action, Event, Identity, Marker, Memory, VolumeStep, Write};
use crate::core::tasks::event::{Clock, Run, Said, Start, TaskEvent, Word};
use crate::session::Lines;
use crate::startup::recovery;

/// Capacity of the input queue. It is small because one process runs many agents.
const INPUTS_MAX: usize = 16;

/// An event that an emulated agent reports to its observer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Told {
    /// The agent registered with the leader.
    Registered,
    /// The agent lost its session.
    Lost,
    /// This fence was checkpointed.
    Fenced(Fence),
    /// This outcome was checkpointed.
    Ended(Settled),
    /// The agent reported all orders up to this one to a master.
    Reported(Seq),
}

/// The settings that differ between emulated agents.
pub struct Place {
    /// Name shown to users.
    pub hostname: String,
    /// The advertised address. Nothing needs to listen on it.
    pub advertise: Address,
    /// The connection pool, which several agents may share.
    pub lines: Arc<Lines>,
    /// The simulated machine. With `None`, nothing is stored.
    pub home: Option<Home>,
}

/// Runs an emulated agent until `stop` becomes true, passing its events to `observer`.
///
/// # Errors
///
/// Returns the reason if a master rejects the agent permanently or its disk fails.
pub async fn emulate(
    config: Arc<Config>,
    place: Place,
    tell: impl Fn(Told) + Send + 'static,
    stop: watch::Receiver<bool>,
) -> Result<(), String> {
    let (inputs, inbox) = mpsc::channel(INPUTS_MAX);
    let (state_tx, state) = watch::channel(State::Recovering);
    let (masters_tx, masters) = watch::channel(Vec::new());
    let handle = Handle { inputs, state, masters };
    let Place { hostname, advertise, lines, home } = place;
    let seed = home.as_ref().map_or_else(rand::random, |home| home.seed);
    let info = AgentInfo {
        hostname,
        host: advertise.host,
        port: advertise.port,
        version: recovery::MESOS_VERSION.to_owned(),
        attributes: config.attributes.clone(),
        resources: config.resources.iter().cloned().collect(),
    };
    let runner = home.as_ref().map(|home| Runner::new(home.processes.clone()));
    let (core, ground) = match home {
        None => (fresh(&config, info), None),
        Some(home) => {
            let (ground, core) = Ground::open(home, info, &config)?;
            (core, Some(ground))
        }
    };
    let desk = Desk { runner, ..Desk::new(core, ground, tell, (state_tx, masters_tx)) };
    let mut over = handle.state();
    let session = async {
        tokio::select! {
            result = crate::sessions(&config, &lines, seed, handle, stop) => {
                result.map_err(|stop| stop.to_string())
            }
            reason = crate::exit_reason(&mut over) => Err(reason),
        }
    };
    // The loop ends when the session drops the last handle. Both share one task because there are
    // many agents.
    let (result, ()) = tokio::join!(Box::pin(session), desk.run(inbox));
    result
}

/// Creates the core of a new agent that stores nothing.
fn fresh(config: &Config, info: AgentInfo) -> Core {
    let checkpoint_id = CheckpointId::parse(recovery::random_hex());
    let checkpoint_id = checkpoint_id.expect("hexadecimal digits are an id");
    let identity = Identity { checkpoint_id, boot_counter: 1, info };
    let settings = recovery::settings(config, rand::random());
    let total = config.resources.clone();
    Core::new(identity, settings, Memory::default(), total, BTreeMap::new())
}

struct Desk<T> {
    core: Core,
    ground: Option<Ground>,
    /// Only in a simulation; without it tasks start and end at once.
    runner: Option<Runner>,
    /// Whether the disk has failed, after which nothing may be sent.
    is_dead: bool,
    stream: Option<Stream>,
    is_registered: bool,
    state: watch::Sender<State>,
    masters: watch::Sender<Vec<String>>,
    begun: Instant,
    /// Follow-up events produced by the current step.
    next: VecDeque<Event>,
    /// The number of each executor's last event.
    words: BTreeMap<ExecutorName, u64>,
    tell: T,
}

impl<T: Fn(Told) + Send> Desk<T> {
    fn new(
        core: Core,
        ground: Option<Ground>,
        tell: T,
        (state, masters): (watch::Sender<State>, watch::Sender<Vec<String>>),
    ) -> Self {
        Self {
            core,
            ground,
            runner: None,
            is_dead: false,
            stream: None,
            is_registered: false,
            state,
            masters,
            begun: Instant::now(),
            next: VecDeque::new(),
            words: BTreeMap::new(),
            tell,
        }
    }

    async fn run(mut self, mut inbox: mpsc::Receiver<Input>) {
        self.step(Event::Started);
        loop {
            let tick = self.core.next_tick().and_then(|at| self.begun.checked_add(at));
            let end = self.runner.as_ref().and_then(|runner| runner.processes.next_end());
            let tick = tick.into_iter().chain(end.map(|wait| Instant::now() + wait)).min();
            // All arms are cancel-safe: a directory change takes effect only when its arm
            // completes.
            let input = tokio::select! {
                input = inbox.recv() => input,
                done = changed(&mut self.ground) => match done {
                    Ok(event) => Some(Input::Event(event)),
                    Err(reason) => {
                        self.die(reason);
                        continue;
                    }
                },
                () = sleep_until(tick.unwrap_or_else(Instant::now)), if tick.is_some() => {
                    Some(Input::Tick)
                }
            };
            match input {
                Some(input) => self.take(input),
                None => return,
            }
        }
    }

    fn take(&mut self, input: Input) {
        match input {
            Input::Event(event) => self.step(event),
            Input::Tasks(event) => self.step(Event::Tasks(vec![event])),
            Input::Opened(stream) => {
                self.leave();
                self.stream = Some(stream);
                self.step(Event::Opened);
            }
            Input::Received(id, fence, message) if self.is_current(id) => {
                self.describe(&message);
                self.step(Event::Received(fence, message));
            }
            Input::Closed(id) if self.is_current(id) => {
                self.leave();
                self.step(Event::Closed);
            }
            Input::Tick => {
                let news = self.runner.as_mut().map(Runner::news).unwrap_or_default();
                self.step(Event::Tasks(news));
            }
            // These are stale, or come only from the real agent's HTTP server and driver.
            Input::Received(..)
            | Input::Closed(_)
            | Input::Subscribe(..)
            | Input::Call(..)
            | Input::View(_)
            | Input::Stop => {}
        }
    }

    fn leave(&mut self) {
        if self.stream.take().is_some() && std::mem::take(&mut self.is_registered) {
            (self.tell)(Told::Lost);
        }
    }

    fn is_current(&self, id: StreamId) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.id == id)
    }

    fn describe(&mut self, message: &MasterMessage) {
        let events = described(message);
        if !events.is_empty() {
            self.step(Event::Tasks(events));
        }
    }

    fn step(&mut self, event: Event) {
        let wall = self.runner.as_ref().map_or_else(wall_time, |runner| runner.processes.now());
        let clock = Clock { elapsed: self.begun.elapsed(), wall };
        self.next.push_back(Event::Tasks(vec![TaskEvent::Tick(clock)]));
        self.next.push_back(event);
        while let Some(event) = self.next.pop_front() {
            for action in self.core.step(event) {
                if !self.is_dead {
                    self.act(action);
                }
            }
        }
    }

    /// Emulates an abort. Messages that were already sent may still arrive.
    fn die(&mut self, reason: String) {
        self.is_dead = true;
        self.ground = None;
        self.state.send_replace(State::Exit(reason));
    }

    fn store(&mut self, writes: &[Write]) {
        let Some(ground) = &self.ground else { return };
        match ground.store(writes) {
            Ok(told) => told.into_iter().for_each(&self.tell),
            Err(reason) => self.die(reason),
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Checkpoint(writes) => self.store(&writes),
            Action::Volumes(step) => self.change_volumes(step),
            Action::Send(message) => {
                let Some(stream) = &self.stream else { return };
                if let AgentMessage::Report { upto, .. } = message {
                    (self.tell)(Told::Reported(upto));
                }
                if stream.outbox.try_send(message).is_err() {
                    warn!(
                        "the outbox of an emulated agent is full or closed; dropping the session"
                    );
                    self.leave();
                    self.next.push_back(Event::Closed);
                }
            }
            Action::Registered { agent_id, ping_interval, .. } => {
                self.is_registered = true;
                self.signal(Signal::Registered { agent_id, ping_interval });
                (self.tell)(Told::Registered);
            }
            Action::Masters(masters) => drop(self.masters.send_replace(masters)),
            Action::Close { reason, pause } => {
                self.signal(Signal::Close { reason, pause });
                self.leave();
            }
            Action::Exit(reason) => {
                self.state.send_replace(State::Exit(reason));
            }
            Action::Doomed(reason) => {
                self.state.send_replace(State::Doomed(reason));
            }
            Action::Left => {
                self.state.send_replace(State::Left);
            }
            Action::Run(run) => match &mut self.runner {
                Some(runner) => self.next.push_back(Event::Tasks(runner.run(run))),
                None => self.pretend(run),
            },
            Action::Recovered => {
                self.state.send_replace(State::Ready);
            }
            Action::EmptyTrash(_) | Action::Discrepancy { .. } => {}
        }
    }

    fn change_volumes(&mut self, step: VolumeStep) {
        if let Some(ground) = &mut self.ground {
            return ground.begin(step);
        }
        self.next.push_back(match step {
            VolumeStep::Create { seq, volumes, .. } => {
                let marker = Marker::new(0, 0);
                Event::VolumesMade(seq, Ok(volumes.iter().map(|_| marker).collect()))
            }
            VolumeStep::Destroy { seq, .. } => Event::VolumesRemoved(seq),
        });
    }

    fn signal(&self, signal: Signal) {
        if let Some(stream) = &self.stream {
            // An error means that the stream has ended, which arrives as a separate input.
            let _ended = stream.signals.send(signal);
        }
    }

    /// Generates the events of a supervisor that always succeeds immediately.
    fn pretend(&mut self, run: Run) {
        match run {
            Run::Launch(start) => {
                let Start { name, tasks, .. } = *start;
                self.accept(&name, tasks.into_iter().map(|task| task.task_id).collect());
            }
            Run::Add { executor, tasks, .. } => {
                self.accept(&executor, tasks.into_iter().map(|task| task.task_id).collect());
            }
            Run::Kill(name, task_id, _) => {
                let killed = status(task_id, TaskState::Killed, wall_time());
                self.say(&name, Said::Status(Box::new(killed)));
                self.say(&name, Said::Ended(0));
            }
            Run::ShutDown(name) | Run::Destroy(name) => self.say(&name, Said::Ended(0)),
            // No custom executors, and nothing survives the process.
            Run::Tell(..) | Run::Find(..) | Run::Retired => {}
        }
    }

    fn accept(&mut self, name: &ExecutorName, task_ids: Vec<TaskId>) {
        self.say(name, Said::Accepted(task_ids.clone()));
        for task_id in task_ids {
            let running = status(task_id, TaskState::Running, wall_time());
            self.say(name, Said::Status(Box::new(running)));
        }
    }

    fn say(&mut self, name: &ExecutorName, said: Said) {
        let number = self.words.entry(name.clone()).or_default();
        *number += 1;
        let word = Word { number: *number, said };
        if matches!(word.said, Said::Ended(_)) {
            self.words.remove(name);
        }
        self.next.push_back(Event::Tasks(vec![TaskEvent::Heard(name.clone(), vec![word])]));
    }
}

/// Waits for the next directory change to complete; never returns without storage.
async fn changed(ground: &mut Option<Ground>) -> Result<Event, String> {
    match ground {
        Some(ground) => ground.done().await,
        None => std::future::pending().await,
    }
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
        data: Opaque::default(),
        wire: Opaque::default(),
    }
}
