//! The agent's event loop: handles all inputs in order on the driver's thread.

use std::collections::BTreeSet;
use std::sync::{Arc, mpsc as thread_channel};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use tokio::sync::{mpsc, watch};
use tracing::{debug, error};

use agent_protocol::message::{AgentMessage, Fence, Instruction, MasterMessage, Order};
use agent_protocol::usage::HostCondition;
use proto::mesos::v1::executor::Event as ExecutorEvent;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::task::ExecutorName;
use resources::types::id::Seq;
use resources::types::time::Timestamp;

use super::counters::Counters;
use super::handle::{
    ExecutorCallError, Input, SharedFence, Signal, State, Stream, StreamId, Subscription,
};
use super::reporting::{changes_executors, changes_volumes, ends_executor};
use super::task_monitor::TaskMonitor;
use super::usage_monitor::UsageMonitor;
use super::view::{ExecutorView, TaskView, View};
use super::volume_monitor::{UnavailableVolumes, VolumeMonitor};
use super::{abort, agent_info, volume_monitor};
use crate::backup::{Backups, Inventory};
use crate::core::Core;
use crate::core::event::{Action, Event, Pause, VolumeKey, VolumeStep, Write};
use crate::core::tasks::event::{Clock, RunnerAction, TaskEvent};
use crate::core::tasks::row::{ExecutorRow, TaskName};
use crate::exec::runner::gc::SandboxGc;
use crate::exec::runner::{Runner, executor_stream, is_custom, plan};
use crate::storage::checkpoint::Checkpoint;
use crate::storage::checkpoint::free_space::Headroom;
use crate::storage::usage;
use crate::storage::volumes::Volumes;
use crate::transfer::Transfers;
use crate::watchdog::{Subject, Watchdog};

/// Stop merging queued order messages once a batch has this many orders.
const ORDERS_MAX: usize = 1_024;
/// Maximum number of executor events per checkpoint.
const EVENTS_MAX: usize = 256;

/// The state of the driver's thread.
pub(super) struct EventLoop {
    pub(super) core: Core,
    pub(super) checkpoint: Checkpoint,
    pub(super) headroom: Headroom,
    pub(super) volumes: Volumes,
    pub(super) transfers: Transfers,
    pub(super) backups: Backups,
    pub(super) guards: super::volume_locks::Guards,
    pub(super) stream: Option<Stream>,
    pub(super) fence: SharedFence,
    pub(super) is_registered: bool,
    pub(super) counters: Counters,
    pub(super) steps: thread_channel::Sender<VolumeStep>,
    pub(super) trash: thread_channel::Sender<Seq>,
    pub(super) state: watch::Sender<State>,
    pub(super) masters: watch::Sender<Vec<String>>,
    pub(super) runner: Runner,
    pub(super) watchdog: Arc<Watchdog>,
    /// The start of recovery, and the origin of the core's monotonic clock.
    pub(super) started_at: Instant,
    pub(super) timer: thread_channel::Sender<Option<Instant>>,
    /// The deadline last sent to the timer thread.
    pub(super) alarm_at: Option<Instant>,
    pub(super) usage_monitor: UsageMonitor,
    pub(super) host: Option<HostCondition>,
    pub(super) task_monitor: TaskMonitor,
    pub(super) sandbox_gc: SandboxGc,
    pub(super) volume_monitor: VolumeMonitor,
    /// Tasks whose terminal state has been logged.
    pub(super) logged_ends: BTreeSet<TaskName>,
}

impl EventLoop {
    pub(super) fn run(&mut self, mut inbox: mpsc::Receiver<Input>) {
        self.fence.publish(&self.core);
        self.roll_back_imports();
        self.step(Event::Started);
        self.check_disk();
        let mut next_input = None;
        while let Some(input) = next_input.take().or_else(|| inbox.blocking_recv()) {
            let _watch = self.watchdog.watch(Subject::EventLoop);
            match input {
                Input::Event(event @ (Event::VolumesChecked(_) | Event::DiskChanged(..))) => {
                    self.check_disk();
                    self.note_volumes(event);
                }
                Input::Event(event) => self.step(event),
                Input::Tasks(event) => {
                    let mut events = vec![event];
                    next_input = coalesce_events(&mut inbox, &mut events);
                    self.step(Event::Tasks(events));
                }
                Input::Subscribe(subscription, reply) => {
                    // An error means that the executor has disconnected.
                    let _ignored = reply.send(self.subscribe(*subscription));
                }
                Input::Call(name, event, reply) => drop(reply.send(self.call(&name, event))),
                Input::UsageChanged => self.report_usage(),
                Input::HostChanged(host) => self.set_host(host),
                Input::Tick => {
                    self.alarm_at = None;
                    self.step(Event::Tasks(Vec::new()));
                }
                Input::Opened(stream) => {
                    self.drop_stream();
                    self.stream = Some(stream);
                    self.step(Event::Opened);
                }
                Input::Received(id, fence, mut message) => {
                    // A new fault closes the stream, so the masters get no answer.
                    if let MasterMessage::CheckVolumes(volumes) = &message {
                        self.check_volumes(volumes);
                    }
                    if self.is_current(id) {
                        if let MasterMessage::Orders(orders) = &mut message {
                            next_input = coalesce_orders(&mut inbox, id, &fence, orders);
                            self.check_disk();
                        }
                        self.receive(fence, message);
                    }
                }
                Input::Closed(id) => {
                    if self.is_current(id) {
                        self.drop_stream();
                        self.step(Event::Closed);
                    }
                }
                Input::View(reply) => {
                    self.check_disk();
                    // An error means that the caller has dropped the receiver.
                    let _unread = reply.send(self.view());
                }
                Input::Lock(key, kind, reply) => drop(reply.send(self.lock_volume(key, kind))),
                Input::Stop => {
                    self.step(Event::Tasks(vec![TaskEvent::FlushAll]));
                    return;
                }
            }
        }
    }

    fn receive(&mut self, fence: Fence, message: MasterMessage) {
        self.decode_for_core(&message);
        // Only a new fence can make volumes unavailable, by abandoning restores.
        if self.core.fence() == Some(&fence) {
            self.step(Event::Received(fence, message));
        } else {
            self.note_volumes(Event::Received(fence, message));
            self.fence.publish(&self.core);
        }
    }

    fn check_volumes(&mut self, volumes: &[Resource]) {
        let recorded =
            volumes.iter().filter_map(|it| Some((it.clone(), *self.core.record_of(it)?)));
        let checks = recorded.filter_map(|it| volume_monitor::check_volume(&self.volumes, &it));
        let checks = checks.collect();
        self.note_volumes(Event::VolumesChecked(checks));
    }

    fn note_volumes(&mut self, event: Event) {
        let before = self.unavailable_volumes();
        self.step(event);
        volume_monitor::log_changes(&before, &self.unavailable_volumes());
    }

    /// Passes on the call of a subscribed executor.
    fn call(&mut self, name: &ExecutorName, event: TaskEvent) -> Result<(), ExecutorCallError> {
        self.find_executor(name)?;
        if !self.runner.has_stream(name) {
            return Err(ExecutorCallError::NotSubscribed);
        }
        self.step(Event::Tasks(vec![event]));
        Ok(())
    }

    /// Notifies the core when the disk becomes full or has space again.
    fn check_disk(&mut self) {
        let was_full = self.headroom.is_full();
        self.headroom.check();
        if self.headroom.is_full() != was_full {
            self.step(Event::DiskFull(!was_full));
            self.report_usage();
        }
    }

    fn drop_stream(&mut self) {
        self.stream = None;
        self.is_registered = false;
    }

    fn is_current(&self, id: StreamId) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.id == id)
    }

    pub(super) fn step(&mut self, event: Event) {
        self.release_volumes();
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let clock = Clock { elapsed: self.started_at.elapsed(), wall: Timestamp::default() + wall };
        self.step_core(Event::Tasks(vec![TaskEvent::Tick(clock)]));
        self.counters.record(&event, &self.core, &self.runner, self.is_registered);
        self.step_core(event);
        let alarm_at = self.core.next_tick().and_then(|at| self.started_at.checked_add(at));
        if alarm_at != self.alarm_at {
            self.alarm_at = alarm_at;
            if self.timer.send(alarm_at).is_err() {
                abort("the thread of the timer has ended");
            }
        }
    }

    fn step_core(&mut self, event: Event) {
        for action in self.core.step(event) {
            debug!(%action, "agent");
            self.execute(action);
        }
    }

    /// Decodes the protobuf fields that the core needs, and passes them ahead of the message.
    fn decode_for_core(&mut self, message: &MasterMessage) {
        let events = decode_facts(message);
        if !events.is_empty() {
            self.step_core(Event::Tasks(events));
        }
    }

    fn find_executor(&self, name: &ExecutorName) -> Result<(), ExecutorCallError> {
        if !self.core.frameworks().contains_key(&name.framework_id) {
            return Err(ExecutorCallError::UnknownFramework);
        }
        let is_match =
            |(other, row): (&ExecutorName, &ExecutorRow)| other == name && is_custom(row);
        let exists = self.core.executors().any(is_match);
        if exists { Ok(()) } else { Err(ExecutorCallError::UnknownExecutor) }
    }

    fn subscribe(
        &mut self,
        subscription: Subscription,
    ) -> Result<mpsc::Receiver<ExecutorEvent>, ExecutorCallError> {
        let Subscription { executor, tasks, updates } = subscription;
        self.find_executor(&executor)?;
        let agent = agent_info(self.core.identity(), self.core.agent_id());
        let (stream, events) = executor_stream::Stream::new(&executor, agent);
        self.runner.open_stream(executor.clone(), stream);
        self.step(Event::Tasks(vec![TaskEvent::Subscribed { executor, tasks, updates }]));
        Ok(events)
    }

    /// Returns the volumes that the core considers unavailable.
    fn unavailable_volumes(&self) -> UnavailableVolumes {
        let unavailable = self.core.unavailable();
        unavailable.filter_map(|it| Some((VolumeKey::of(&it.volume)?, it.reason.clone()))).collect()
    }

    /// Sends the current volumes to the background threads.
    pub(super) fn publish_volumes(&self) {
        self.backups.observe(|| Inventory::of(&self.core));
        self.volume_monitor.set(self.core.recorded_volumes());
    }

    /// Sends the current executors to the background threads.
    pub(super) fn publish_executors(&self) {
        let rows = || self.core.executors().map(|(_, row)| row);
        self.usage_monitor.set_runs(rows().map(|row| self.runner.run_directory(row)).collect());
        self.sandbox_gc.set(rows().map(|row| row.container.clone()).collect());
        self.backups.observe(|| Inventory::of(&self.core));
        self.update_task_monitor();
    }

    fn commit(&mut self, writes: &[Write]) {
        // Links go first: after a crash in between, the end of their task is handled again.
        writes.iter().for_each(|write| self.runner.unlink_ended(write, &self.core));
        let started_at = Instant::now();
        if let Err(failure) = self.checkpoint.commit(writes) {
            abort(&failure.to_string());
        }
        self.counters.checkpoints += 1;
        self.counters.checkpoint_time += started_at.elapsed();
        self.report_writes(writes);
        writes.iter().for_each(|write| self.usage_monitor.observe(write, &self.core));
        if writes.iter().any(changes_volumes) {
            self.publish_volumes();
        }
        if writes.iter().any(changes_executors) {
            self.publish_executors();
        }
        if writes.iter().any(ends_executor) {
            let core = &self.core;
            self.runner.retain_streams(|name| core.executors().any(|(other, _)| other == name));
        }
    }

    fn execute(&mut self, action: Action) {
        match action {
            Action::Checkpoint(writes) => self.commit(&writes),
            Action::Volumes(step) => {
                if self.steps.send(step).is_err() {
                    abort("the thread that changes volumes has ended");
                }
            }
            Action::Send(message) => self.send(message),
            Action::Recovered => {
                self.counters.recovery_time = self.started_at.elapsed();
                self.set_state(State::Ready);
            }
            Action::Registered { agent_id, ping_interval, .. } => {
                self.is_registered = true;
                self.counters.registrations += 1;
                self.runner.set_agent_id(agent_id.as_str());
                self.signal(Signal::Registered { agent_id, ping_interval });
                // The leader keeps usage only as long as the session.
                self.report_usage();
            }
            Action::Masters(masters) => drop(self.masters.send_replace(masters)),
            Action::Backups(all) => self.backups.assign(all, Inventory::of(&self.core)),
            Action::Transfers(all) => self.transfers.assign(all, &self.core.recorded_volumes()),
            Action::Close { reason, pause } => {
                self.signal(Signal::Close { reason, pause });
                self.drop_stream();
            }
            Action::EmptyTrash(upto) => {
                if self.trash.send(upto).is_err() {
                    abort("the thread that empties the trash has ended");
                }
            }
            Action::Discrepancy { seq, local, remote } => {
                error!(
                    %seq, operation_id = %local, there = %remote,
                    "master and agent have different operations under one sequence number"
                );
            }
            Action::Run(RunnerAction::Retired) => self.set_state(State::Retired),
            Action::Removed(reason) => self.set_state(State::Removed(reason)),
            Action::Unregistered => self.set_state(State::Unregistered),
            Action::Run(run) => self.runner.run(run, &self.core),
            Action::Exit(reason) => self.set_state(State::Exit(reason)),
        }
    }

    /// Publishes a new driver state, unless it would undo a shutdown.
    fn set_state(&self, next: State) {
        self.state.send_if_modified(|state| {
            let is_change = match &next {
                State::Recovering | State::Ready => *state == State::Recovering,
                State::Retired => !matches!(state, State::Removed(_) | State::Exit(_)),
                State::Unregistered | State::Removed(_) | State::Exit(_) => true,
            };
            if is_change {
                *state = next;
            }
            is_change
        });
    }

    fn send(&mut self, message: AgentMessage) {
        let Some(stream) = &self.stream else { return };
        // Never block the loop on a slow master. Registering again recovers the dropped state.
        if let Err(mpsc::error::TrySendError::Full(_)) = stream.outbox.try_send(message) {
            let reason = "the master does not read its messages".to_owned();
            self.signal(Signal::Close { reason, pause: Pause::Short });
            self.drop_stream();
            self.step(Event::Closed);
        }
    }

    fn set_host(&mut self, host: HostCondition) {
        self.host = Some(host);
        self.report_usage();
    }

    /// Sends the latest measurements. If the queue is full the report is dropped, since
    /// the next message of the core closes the stream and a new session gets the report again.
    fn report_usage(&self) {
        let stream = self.stream.as_ref().filter(|it| it.accepts_usage && self.is_registered);
        if let Some(stream) = stream {
            let mut host = self.host.clone();
            // Releasing the headroom frees some space, but new tasks are still refused.
            let work_dir = host.as_mut().and_then(|host| host.disks.first_mut());
            if let Some(disk) = work_dir.filter(|_| self.headroom.is_full()) {
                disk.used_percent = Some(100);
            }
            let tasks = self.task_monitor.usage.borrow().clone();
            let report = usage::report(&self.usage_monitor.usage.borrow(), host, tasks);
            drop(stream.outbox.try_send(AgentMessage::Usage(report)));
        }
    }

    fn signal(&self, signal: Signal) {
        if let Some(stream) = &self.stream {
            // An error means that the stream has ended, which arrives as a separate input.
            let _ignored = stream.signals.send(signal);
        }
    }

    fn view(&self) -> View {
        View {
            identity: self.core.identity().clone(),
            agent_id: self.core.agent_id().cloned(),
            total: self.core.total().clone(),
            applied_seq: self.core.applied_seq(),
            unavailable: self.core.unavailable().cloned().collect(),
            completed: self.core.ended().cloned().collect(),
            pending: self.core.pending().cloned().collect(),
            is_registered: self.is_registered,
            counters: self.counters,
            frameworks: self.core.frameworks().clone(),
            executors: self.core.executors().map(|(name, row)| self.executor(name, row)).collect(),
            completed_executors: self
                .core
                .completed_executors()
                .map(|(name, row)| self.executor(name, row))
                .collect(),
            tasks: self
                .core
                .tasks()
                .map(|(name, row, status)| TaskView {
                    name: name.clone(),
                    row: row.clone(),
                    status: status.clone(),
                })
                .collect(),
            completed_tasks: self.core.completed_tasks().map(TaskView::from).collect(),
            disk_usage: self.usage_monitor.usage.borrow().clone(),
            is_disk_full: self.headroom.is_full(),
            leftovers: self.volumes.leftovers(),
            gc: *self.sandbox_gc.counts.borrow(),
            gc_delay: self.sandbox_gc.policy.delay,
            fetcher: self.runner.fetcher().clone(),
        }
    }

    fn executor(&self, name: &ExecutorName, row: &ExecutorRow) -> ExecutorView {
        let directory = self.runner.sandbox(name, row);
        let run_dir = self.runner.run_directory(row);
        let phase = self.core.executor_phase(name);
        ExecutorView { name: name.clone(), row: row.clone(), directory, run_dir, phase }
    }
}

/// Returns events with the decoded protobuf fields that the core needs from a message.
pub(crate) fn decode_facts(message: &MasterMessage) -> Vec<TaskEvent> {
    match message {
        MasterMessage::Orders(orders) => {
            let launches = orders.iter().filter_map(|order| match &order.operation {
                Operation::Launch(launch) => {
                    Some(TaskEvent::LaunchDescribed(order.seq, plan::facts(launch)))
                }
                _ => None,
            });
            launches.collect()
        }
        MasterMessage::Instruct(Instruction::UpdateFramework { framework_id, info }) => {
            vec![TaskEvent::FrameworkDescribed(framework_id.clone(), plan::traits(info))]
        }
        _ => Vec::new(),
    }
}

/// Merges consecutive queued orders of the same stream, so that they share a checkpoint. Returns
/// the first other input.
fn coalesce_orders(
    inbox: &mut mpsc::Receiver<Input>,
    id: StreamId,
    fence: &Fence,
    orders: &mut Vec<Order>,
) -> Option<Input> {
    while orders.len() < ORDERS_MAX {
        match inbox.try_recv().ok()? {
            Input::Received(of, other_fence, MasterMessage::Orders(more))
                if of == id && other_fence == *fence && is_contiguous(orders, &more) =>
            {
                orders.extend(more);
            }
            other => return Some(other),
        }
    }
    None
}

/// Merges queued executor events, so that they share a checkpoint. Returns the first other input.
fn coalesce_events(
    inbox: &mut mpsc::Receiver<Input>,
    events: &mut Vec<TaskEvent>,
) -> Option<Input> {
    while events.len() < EVENTS_MAX {
        match inbox.try_recv().ok()? {
            Input::Tasks(event) => events.push(event),
            other => return Some(other),
        }
    }
    None
}

/// Returns whether `more` continues `orders` without a gap.
fn is_contiguous(orders: &[Order], more: &[Order]) -> bool {
    orders.last().zip(more.first()).is_some_and(|(last, first)| last.seq.next() == first.seq)
}
