//! The event loop that owns the core, the checkpoint and the volumes. It takes inputs in order,
//! steps the core and executes its actions in order. All decisions are the core's.
//!
//! The loop has its own thread because checkpoints block on the disk. A second thread changes
//! volume directories and reports back, so that pings are answered while a large mount is emptied.
//! A third empties the trash, and a fourth wakes the loop at deadlines.
//!
//! - `event_loop.rs`: the loop
//! - `handle.rs`: the interface for sessions, the HTTP server and the runner
//! - `principals.rs`: follows the principals, and reports commands for the audit log
//! - `view.rs`: a snapshot of the agent for readers
//! - `agent_info.rs`: the `AgentInfo` message for executors and the HTTP API
//! - `reporting.rs`, `counters.rs`: log and count checkpointed changes
//! - `volume_locks.rs`: locks volumes for copies, and rolls back interrupted imports
//! - `hints.rs`: hints that another master leads
//! - `host_monitor.rs`: measures the disks and checks the certificate
//! - `disk_probe.rs`: finds disks that hang or have failed
//! - `task_monitor.rs`: measures the CPU and memory use of instances
//! - `usage_monitor.rs`: measures how full the volumes are
//! - `volume_monitor.rs`: checks the volumes periodically
//!
//! At most 1,024 inputs are queued. A failure to write the checkpoint aborts the process.

mod agent_info;
mod counters;
mod disk_probe;
mod event_loop;
mod handle;
mod hints;
mod host_monitor;
pub(crate) mod principals;
mod reporting;
mod task_monitor;
mod usage_monitor;
mod view;
mod volume_locks;
pub(crate) mod volume_monitor;

use std::collections::BTreeSet;
use std::sync::{Arc, mpsc as thread_channel};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use tokio::sync::{mpsc, watch};
use tracing::error;

use agent_protocol::usage::Enforcement;
use resources::types::id::Seq;

pub(crate) use self::agent_info::agent_info;
pub(crate) use self::counters::Counters;
use self::event_loop::EventLoop;
pub(crate) use self::event_loop::decode_facts;
pub(crate) use self::handle::{
    ExecutorCallError, Handle, Input, SharedFence, Signal, State, Stream, StreamId, Subscription,
};
pub(crate) use self::view::{ExecutorView, TaskView, View};
pub(crate) use self::volume_locks::VolumeLock;
use crate::backup::{self, Backups};
use crate::core::event::{Event, RecordedVolumes, VolumeStep};
use crate::exec::program::SupervisorCommand;
use crate::exec::runner::events::EventSender;
use crate::exec::runner::{Runner, gc};
use crate::secrets::Secrets;
use crate::startup::recovery::Recovered;
use crate::storage::checkpoint::free_space::Headroom;
use crate::storage::volumes::Volumes;
use crate::transfer::Transfers;
use crate::watchdog::Watchdog;

/// Capacity of the input queue. Senders wait when it is full.
const INPUTS_MAX: usize = 1_024;

/// The driver's thread.
#[derive(Debug)]
pub(crate) struct Driver {
    thread: JoinHandle<()>,
    handle: Handle,
}

impl Driver {
    /// Starts the threads from recovered state. `program` runs the supervisors. Must be called
    /// within a Tokio runtime.
    pub(crate) fn start(recovered: Recovered, program: SupervisorCommand) -> std::io::Result<Self> {
        let (inputs, inbox) = mpsc::channel(INPUTS_MAX);
        let (state_tx, state) = watch::channel(State::Recovering);
        let (masters_tx, masters) = watch::channel(Vec::new());
        let (secrets, watchdog) = (Secrets::default(), Arc::<Watchdog>::default());
        let backups = start_backups(&recovered, program.clone(), secrets.clone(), inputs.clone())?;
        let Recovered { tls, core, checkpoint, volumes, launch_context, started_at, .. } =
            recovered;
        let work_dir = &launch_context.work_dir;
        host_monitor::start(work_dir, &core.identity().info, tls.clone(), inputs.clone())?;
        disk_probe::start(work_dir, &core.identity().info, &volumes, &watchdog, &inputs)?;
        let reports = inputs.clone();
        let report = move |report| drop(reports.try_send(Input::Event(Event::Transfer(report))));
        let transfers = Transfers::new(&launch_context.work_dir, volumes.clone(), tls, report);
        let handle = Handle {
            transfers: Some(transfers.clone()),
            secrets: Some(secrets.clone()),
            watchdog: Some(Arc::clone(&watchdog)),
            ..Handle::new(inputs.clone(), state, masters)
        };
        let runtime = tokio::runtime::Handle::current();
        let events = EventSender::new(inputs.clone(), Input::Tasks);
        let (timer, deadlines) = thread_channel::channel();
        let ticks = inputs.clone();
        let timer_thread = spawn("agent-timer", move || run_timer(&deadlines, &ticks))?;
        let usage_monitor = usage_monitor::start(&core, volumes.clone(), inputs.clone())?;
        let sandbox_gc = gc::start(&launch_context.work_dir, recovered.gc_policy)?;
        let monitor = volume_monitor::start(volumes.clone(), inputs.clone())?;
        let (steps, worker) =
            spawn_volume_thread(volumes.clone(), transfers.clone(), backups.clone(), inputs)?;
        let (trash, trash_thread) = spawn_trash_thread(volumes.clone())?;
        let mut event_loop = EventLoop {
            core,
            checkpoint,
            headroom: Headroom::new(&launch_context.work_dir),
            volumes,
            guards: volume_locks::Guards::new(launch_context.work_dir.clone()),
            transfers,
            backups,
            stream: None,
            fence: handle.fence.clone(),
            is_registered: false,
            counters: Counters::default(),
            steps,
            trash,
            state: state_tx,
            masters: masters_tx,
            runner: Runner::new(runtime, events, program, launch_context, secrets, &watchdog),
            watchdog,
            started_at,
            timer,
            alarm_at: None,
            usage_monitor,
            host: None,
            task_monitor: task_monitor::start(handle.inputs.clone())?,
            sandbox_gc,
            volume_monitor: monitor,
            logged_ends: BTreeSet::new(),
        };
        if let Some(agent_id) = event_loop.core.agent_id() {
            event_loop.runner.set_agent_id(agent_id.as_str());
        }
        event_loop.publish_volumes();
        event_loop.publish_executors();
        let helpers = [worker, trash_thread, timer_thread];
        let thread = spawn("agent-core", move || run(event_loop, inbox, helpers))?;
        Ok(Self { thread, handle })
    }

    /// Returns a handle to the driver.
    pub(crate) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Stops the threads after they finish their current work.
    pub(crate) async fn stop(self) {
        // An error means that the thread has ended already.
        let _ended = self.handle.inputs.send(Input::Stop).await;
        let joined = tokio::task::spawn_blocking(move || self.thread.join()).await;
        if !matches!(joined, Ok(Ok(()))) {
            error!("the agent's core panicked");
        }
    }
}

/// Runs the event loop, and then ends the threads that serve it.
fn run(mut event_loop: EventLoop, inbox: mpsc::Receiver<Input>, helpers: [JoinHandle<()>; 3]) {
    event_loop.run(inbox);
    event_loop.transfers.assign(Vec::new(), &RecordedVolumes::default());
    event_loop.backups.stop();
    let (volumes, unused) = (event_loop.volumes.clone(), event_loop.core.unused_volumes());
    drop(event_loop);
    helpers.into_iter().for_each(join);
    volumes.unmount_unused(&unused);
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> std::io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.to_owned()).spawn(run)
}

fn join(thread: JoinHandle<()>) {
    if thread.join().is_err() {
        error!("a thread of the agent panicked");
    }
}

/// Starts the thread that empties the trash up to each sequence number that it receives.
fn spawn_trash_thread(
    volumes: Volumes,
) -> std::io::Result<(thread_channel::Sender<Seq>, JoinHandle<()>)> {
    let (sender, receiver) = thread_channel::channel();
    let run = move || receiver.iter().for_each(|upto| volumes.empty_trash(upto));
    Ok((sender, spawn("agent-trash", run)?))
}

fn start_backups(
    recovered: &Recovered,
    helper: SupervisorCommand,
    secrets: Secrets,
    inputs: mpsc::Sender<Input>,
) -> std::io::Result<Backups> {
    Backups::start(backup::Host {
        config: recovered.backups.clone(),
        context: recovered.launch_context.clone(),
        helper,
        secrets: Box::new(move |job| {
            let secrets = secrets.clone();
            Box::pin(async move { secrets.of_job(job).await })
        }),
        report: Box::new(move |it| drop(inputs.try_send(Input::Event(Event::Backup(it.into()))))),
    })
}

fn spawn_volume_thread(
    volumes: Volumes,
    transfers: Transfers,
    backups: Backups,
    inputs: mpsc::Sender<Input>,
) -> std::io::Result<(thread_channel::Sender<VolumeStep>, JoinHandle<()>)> {
    let (sender, steps) = thread_channel::channel();
    let run = move || change_volumes(&volumes, &transfers, &backups, &steps, &inputs);
    Ok((sender, spawn("agent-volumes", run)?))
}

fn change_volumes(
    volumes: &Volumes,
    transfers: &Transfers,
    backups: &Backups,
    steps: &thread_channel::Receiver<VolumeStep>,
    inputs: &mpsc::Sender<Input>,
) {
    while let Ok(step) = steps.recv() {
        let event = match step {
            VolumeStep::Create { seq, volumes: requested, uids, source } => {
                Event::VolumesCreated(seq, volumes.create(seq, &requested, &uids, source))
            }
            VolumeStep::Destroy { seq, volumes: destroyed } => {
                transfers.release(destroyed.iter().map(|(volume, _)| volume));
                backups.release(destroyed.iter().map(|(volume, _)| volume));
                for removal in volumes.destroy_or_defer(seq, &destroyed) {
                    // The send below notices that the loop has ended.
                    drop(inputs.blocking_send(Input::Event(Event::RemovalFailed(removal.into()))));
                }
                Event::VolumesRemoved(seq)
            }
            VolumeStep::Retry(removal) if volumes.retry(&removal) => Event::RemovalEnded(removal),
            VolumeStep::Retry(_) => continue,
            VolumeStep::Resize { seq, resize } => {
                // An image may have to be unmounted.
                if matches!(volumes.space_of(&resize.volume), Some((Enforcement::Image, _))) {
                    backups.release([&resize.volume].into_iter());
                }
                Event::VolumeResized(seq, volumes.resize(&resize))
            }
        };
        if inputs.blocking_send(Input::Event(event)).is_err() {
            return;
        }
    }
}

/// Sends a tick to the loop when its most recent deadline expires.
fn run_timer(deadlines: &thread_channel::Receiver<Option<Instant>>, inputs: &mpsc::Sender<Input>) {
    let mut deadline: Option<Instant> = None;
    loop {
        let next = match deadline {
            None => deadlines.recv().map_err(|_| thread_channel::RecvTimeoutError::Disconnected),
            Some(at) => deadlines.recv_timeout(at.saturating_duration_since(Instant::now())),
        };
        match next {
            Ok(next) => deadline = next,
            Err(thread_channel::RecvTimeoutError::Timeout) => {
                deadline = None;
                if inputs.blocking_send(Input::Tick).is_err() {
                    return;
                }
            }
            Err(thread_channel::RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Aborts the process. Nothing may be reported after a failed write; the next start resumes from
/// the durable state.
fn abort(reason: &str) -> ! {
    // The name tells the subscriber to write its queued lines.
    error!(name: "fatal", reason, "storage failed: the agent aborts");
    std::process::abort()
}
