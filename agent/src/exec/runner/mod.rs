//! Executes the core's executor actions: starts supervisors, forwards their events to the core, and
//! sends events to custom executors. All decisions are the core's.
//!
//! - `plan/`, `check.rs`, `volume_plan.rs`: translate a framework's messages into plans
//! - `context.rs`: the inputs of plans
//! - `allocation.rs`: the limits of tasks and executors
//! - `monitor.rs`: one async task per executor
//! - `events.rs`: the queue from those tasks to the core
//! - `executor_stream.rs`: the event streams of custom executors
//! - `links.rs`: removes the links to volumes that are no longer used
//! - `survivors.rs`: finds executors in the process table, and stops them
//! - `gc.rs`: removes old sandboxes

pub(crate) mod allocation;
mod check;
pub(crate) mod context;
pub(crate) mod events;
pub(crate) mod executor_stream;
pub(crate) mod gc;
mod links;
pub(crate) mod monitor;
pub(crate) mod plan;
pub(crate) mod survivors;
pub(crate) mod volume_plan;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::runtime::Handle as Runtime;
use tokio::sync::mpsc;
use tracing::{debug, warn};

use proto::holdfast::task::Extras;
use resources::resource::Resource;
use resources::task::{ExecutorName, StatusReason, StatusSource, TaskInfo, TaskState, TaskStatus};
use resources::types::id::{TaskId, UpdateId};
use resources::types::raw_message::RawMessage;
use resources::types::time::Timestamp;

use self::context::LaunchContext;
use self::events::EventSender;
use self::monitor::ExecutorMonitor;
use crate::config::fetcher::FetcherConfig;
use crate::core::Core;
use crate::core::event::VolumeKey;
use crate::core::tasks::event::{ExecutorCommand, ExecutorLaunch, RunnerAction, TaskEvent};
use crate::core::tasks::row::{CrashOutcome, ExecutorKind, ExecutorRow};
use crate::exec::isolation::entry::Entry;
use crate::exec::isolation::host::Isolation;
use crate::exec::program::SupervisorCommand;
use crate::exec::protocol::JobOrder;
use crate::exec::run_dir::run_directory;
use crate::exec::volumes::access;
use crate::secrets::Secrets;
use crate::watchdog::Watchdog;

/// The connections to all supervisors and custom executors.
pub(crate) struct Runner {
    runtime: Runtime,
    events: EventSender,
    program: SupervisorCommand,
    secrets: Secrets,
    watchdog: Arc<Watchdog>,
    context: LaunchContext,
    executors: BTreeMap<ExecutorName, mpsc::UnboundedSender<JobOrder>>,
    streams: BTreeMap<ExecutorName, executor_stream::Stream>,
}

impl Runner {
    pub(crate) fn new(
        runtime: Runtime,
        events: EventSender,
        program: SupervisorCommand,
        context: LaunchContext,
        secrets: Secrets,
        watchdog: &Arc<Watchdog>,
    ) -> Self {
        let (executors, streams, watchdog) =
            (BTreeMap::new(), BTreeMap::new(), Arc::clone(watchdog));
        Self { runtime, events, program, secrets, watchdog, context, executors, streams }
    }

    /// Sets the agent id used in sandbox paths and task environments.
    pub(crate) fn set_agent_id(&mut self, agent_id: &str) {
        agent_id.clone_into(&mut self.context.agent_id);
    }

    /// Returns the settings of the fetcher.
    pub(crate) fn fetcher(&self) -> &FetcherConfig {
        &self.context.fetcher
    }

    /// Executes an action of the core.
    pub(crate) fn run(&mut self, run: RunnerAction, core: &Core) {
        match run {
            RunnerAction::Launch(launch) => self.launch(*launch, core),
            RunnerAction::Recover(name, row, last_event) => {
                let monitor = self.new_monitor(name, *row, last_event);
                self.runtime.spawn(monitor.recover());
            }
            RunnerAction::Add { executor, tasks, framework, unshared } => {
                let Some(row) = find_executor(core, &executor).cloned() else { return };
                let launch = ExecutorLaunch { name: executor, row, framework, tasks, unshared };
                let verified = self.verify_volumes(&launch.name, &launch.tasks, core);
                match verified.and_then(|()| plan::group_plans(&self.context, &launch)) {
                    Ok(plans) => self.send_order(&launch.name, JobOrder::Add(plans)),
                    Err(reason) => self.fail(&launch.name, &launch.tasks, &reason),
                }
            }
            RunnerAction::Kill(name, task_id, grace, stop) => {
                self.thaw(&name, Some(&task_id), core);
                self.send_order(
                    &name,
                    JobOrder::Kill { task_id: task_id.to_string(), grace, stop },
                );
            }
            RunnerAction::RunMemberCommand(name, command) => {
                self.send_order(&name, JobOrder::RunMemberCommand(command));
            }
            RunnerAction::ResolveCrash(name, number, mut outcome) => {
                if outcome == CrashOutcome::Restart
                    && let Err(reason) = self.verify_volumes(&name, live_tasks(core, &name), core)
                {
                    warn!(task = %name, reason, "cannot restart a crashed instance");
                    outcome = CrashOutcome::End;
                } else if outcome == CrashOutcome::Restart {
                    warn!(task = %name, number, "no leader answers; restarting a crashed instance");
                }
                self.send_order(&name, JobOrder::ResolveCrash(number, outcome));
            }
            RunnerAction::ShutDown(name) => {
                self.thaw(&name, None, core);
                self.send_order(&name, JobOrder::ShutDown);
            }
            // Without a stream it could not be asked to shut down, so it gets a signal instead.
            RunnerAction::Destroy(name)
                if find_executor(core, &name).is_some_and(is_custom) && !self.has_stream(&name) =>
            {
                self.send_order(&name, JobOrder::ShutDown);
            }
            RunnerAction::Destroy(name) => self.send_order(&name, JobOrder::Destroy),
            RunnerAction::ExecutorCommand(name, command) => self.notify(name, command, core),
            // The driver handles this one.
            RunnerAction::Retired => {}
        }
    }

    /// Checks the volumes of an executor and of tasks that are about to start. The periodic check
    /// is too late: a database crashes when its disk goes, and would restart on the mount point.
    fn verify_volumes<'a>(
        &self,
        name: &ExecutorName,
        tasks: impl IntoIterator<Item = &'a TaskInfo>,
        core: &'a Core,
    ) -> Result<(), String> {
        let own = find_executor(core, name).and_then(|row| row.info.as_ref());
        let own = own.into_iter().flat_map(|info| info.resources.iter());
        for volume in own.chain(tasks.into_iter().flat_map(|task| task.resources.iter())) {
            if let Some(record) = core.record_of(volume) {
                let verified = self.context.volumes.verify(volume, record);
                verified.map_err(|reason| format!("volume {volume} is unavailable: {reason}"))?;
            }
        }
        Ok(())
    }

    /// Thaws what is about to be stopped by a custom executor or by the supervisor of an older
    /// release, neither of which does that itself.
    fn thaw(&self, name: &ExecutorName, task_id: Option<&TaskId>, core: &Core) {
        let Some(row) = find_executor(core, name) else { return };
        for entry in Entry::list(&self.context.work_dir, &row.container).unwrap_or_default() {
            if task_id.is_none_or(|id| entry.task_id.as_deref() == Some(id.as_str())) {
                entry.break_freeze();
            }
        }
    }

    /// Sends an event to a custom executor, after adjusting its isolation to its tasks.
    fn notify(&mut self, name: ExecutorName, command: ExecutorCommand, core: &Core) {
        let tasks = match &command {
            ExecutorCommand::Launch(task) => std::slice::from_ref(&**task),
            ExecutorCommand::LaunchGroup(tasks) => tasks.as_slice(),
            ExecutorCommand::Acknowledged(task_id, _) => {
                let is_live = live_tasks(core, &name).any(|task| task.task_id == *task_id);
                if !is_live && let Err(reason) = self.update_allocation(&name, core) {
                    debug!(executor = %name, reason, "the executor keeps its limits");
                }
                &[]
            }
            ExecutorCommand::Kill(..) | ExecutorCommand::ShutDown => {
                self.thaw(&name, None, core);
                &[]
            }
            ExecutorCommand::Disconnect => {
                self.streams.remove(&name);
                return;
            }
            _ => &[],
        };
        let prepared = tasks.iter().try_for_each(|task| self.prepare(&name, task, core));
        if let Err(reason) = prepared {
            return self.fail(&name, tasks, &reason);
        }
        let Some(stream) = self.streams.get_mut(&name) else { return };
        if stream.send(command, &self.context) == executor_stream::Sent::Overflowed {
            let events = self.events.clone();
            self.runtime.spawn(async move { events.send(TaskEvent::StreamOverflowed(name)).await });
        }
    }

    /// Checks a task of a custom executor, and gives the executor its resources and volumes.
    fn prepare(&self, name: &ExecutorName, task: &TaskInfo, core: &Core) -> Result<(), String> {
        plan::check_forwarded(task)?;
        self.verify_volumes(name, [task], core)?;
        let Some(row) = find_executor(core, name) else { return Ok(()) };
        let (run_dir, sandbox) = (self.run_directory(row), self.sandbox(name, row));
        let limits = allocation::of_task(&self.context, task).limits;
        Isolation::recorded(&run_dir).check_limits(&limits)?;
        self.update_allocation(name, core)?;
        for resource in task.resources.iter().filter(|it| it.is_persistent_volume()) {
            let is_free = !resource.shared || !is_in_use(core, resource);
            if let Some(plan) = volume_plan::persistent(&self.context, resource, &sandbox, is_free)?
            {
                let entry = allocation::mounting_entry(&run_dir)?;
                access::attach_to_sandbox(&run_dir, &sandbox, &plan, entry.as_ref())?;
            }
        }
        Ok(())
    }

    fn update_allocation(&self, name: &ExecutorName, core: &Core) -> Result<(), String> {
        let Some(row) = find_executor(core, name) else { return Ok(()) };
        let own = row.info.as_ref().map_or(&[][..], |info| &info.resources[..]);
        let tasks = live_tasks(core, name);
        allocation::update(&self.context, &self.run_directory(row), own, tasks)
            .map_err(|error| format!("cannot change the limits of the executor: {error}"))
    }

    /// Fails tasks that cannot start. Their executor and its other tasks run on.
    fn fail(&self, name: &ExecutorName, tasks: &[TaskInfo], reason: &str) {
        warn!(executor = %name, reason, "launch failed");
        let failures = tasks.iter().map(|task| launch_failure(name, task.task_id.clone(), reason));
        let (events, failures) = (self.events.clone(), failures.collect::<Vec<_>>());
        self.runtime.spawn(async move {
            for failure in failures {
                events.send(failure).await;
            }
        });
    }

    fn launch(&mut self, launch: ExecutorLaunch, core: &Core) {
        if let Some(tokens) = &self.context.tokens {
            tokens.admit(&launch.name, &launch.row.container);
        }
        self.executors.retain(|_, orders| !orders.is_closed());
        let verified = self.verify_volumes(&launch.name, &launch.tasks, core);
        match verified.and_then(|()| plan::job(&self.context, &launch)) {
            Ok(job) => {
                let with_secrets =
                    launch.tasks.into_iter().find(has_secrets).map(|task| task.task_id);
                let monitor = self.new_monitor(launch.name, launch.row, 0);
                self.runtime.spawn(monitor.launch(job, with_secrets, self.secrets.clone()));
            }
            Err(reason) => {
                let (events, name) = (self.events.clone(), launch.name);
                self.runtime.spawn(async move {
                    events.send(TaskEvent::LaunchFailed(name, reason)).await;
                });
            }
        }
    }

    fn new_monitor(
        &mut self,
        name: ExecutorName,
        row: ExecutorRow,
        last_event: u64,
    ) -> ExecutorMonitor {
        let (orders_tx, orders) = mpsc::unbounded_channel();
        self.executors.insert(name.clone(), orders_tx);
        ExecutorMonitor {
            run_dir: self.run_directory(&row),
            boot_id: self.context.boot_id.clone(),
            program: self.program.clone(),
            endpoint: self.context.endpoint.clone(),
            addresses: Arc::clone(&self.context.addresses),
            events: self.events.clone(),
            watchdog: Arc::clone(&self.watchdog),
            name,
            row,
            last_event,
            orders,
        }
    }

    fn send_order(&self, name: &ExecutorName, order: JobOrder) {
        match self.executors.get(name) {
            Some(orders) if orders.send(order).is_ok() => {}
            _ => debug!(executor = %name, "the executor has ended already"),
        }
    }

    /// Registers a custom executor's stream, replacing any earlier one.
    pub(crate) fn open_stream(&mut self, name: ExecutorName, stream: executor_stream::Stream) {
        self.streams.insert(name, stream);
    }

    /// Returns whether a custom executor has an open stream.
    pub(crate) fn has_stream(&self, name: &ExecutorName) -> bool {
        self.streams.get(name).is_some_and(executor_stream::Stream::is_open)
    }

    /// Closes the streams and revokes the tokens of executors that have ended.
    pub(crate) fn retain_streams(&mut self, is_live: impl Fn(&ExecutorName) -> bool) {
        self.streams.retain(|name, _| is_live(name));
        if let Some(tokens) = &self.context.tokens {
            tokens.retain(is_live);
        }
    }

    /// Returns the directory that the agent shares with the supervisor of this run.
    pub(crate) fn run_directory(&self, row: &ExecutorRow) -> PathBuf {
        run_directory(&self.context.work_dir, &row.container)
    }

    /// Returns the sandbox of this run of the executor.
    pub(crate) fn sandbox(&self, name: &ExecutorName, row: &ExecutorRow) -> PathBuf {
        let (framework, executor) = (name.framework_id.as_str(), name.executor_id.as_str());
        let context = &self.context;
        plan::runs_directory(&context.work_dir, &context.agent_id, framework, executor)
            .join(&row.container)
    }
}

fn find_executor<'c>(core: &'c Core, name: &ExecutorName) -> Option<&'c ExecutorRow> {
    core.executors().find(|(other, _)| *other == name).map(|(_, row)| row)
}

fn live_tasks<'c>(
    core: &'c Core,
    executor: &'c ExecutorName,
) -> impl Iterator<Item = &'c TaskInfo> {
    let own = core.tasks().filter(move |(name, row, status)| {
        name.framework_id == executor.framework_id
            && row.executor_id == executor.executor_id
            && !status.state.is_terminal()
    });
    own.map(|(_, row, _)| &row.info)
}

/// Returns whether a started task uses this volume.
fn is_in_use(core: &Core, volume: &Resource) -> bool {
    let key = VolumeKey::of(volume);
    core.tasks().any(|(_, row, status)| {
        status.state != TaskState::Staging
            && !status.state.is_terminal()
            && row.info.resources.iter().any(|used| VolumeKey::of(used) == key)
    })
}

/// The event that fails one task of a running executor before it has started.
pub(crate) fn launch_failure(executor: &ExecutorName, task_id: TaskId, reason: &str) -> TaskEvent {
    TaskEvent::Updated(executor.clone(), Box::new(failed_status(task_id, reason)))
}

fn failed_status(task_id: TaskId, reason: &str) -> TaskStatus {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    TaskStatus {
        task_id,
        state: TaskState::Failed,
        agent_id: None,
        executor_id: None,
        source: StatusSource::Agent,
        reason: Some(StatusReason::ContainerLaunchFailed),
        message: Some(reason.to_owned()),
        uuid: Some(UpdateId(random_uuid())),
        at: Timestamp::default() + now,
        unreachable_at: None,
        healthy: None,
        data: RawMessage::default(),
        wire: RawMessage::default(),
    }
}

/// A version 4 UUID; some clients check the version.
fn random_uuid() -> [u8; 16] {
    let mut bytes: [u8; 16] = rand::random();
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    bytes
}

/// Returns whether this is a custom executor.
pub(crate) fn is_custom(row: &ExecutorRow) -> bool {
    row.kind == ExecutorKind::Custom
}

fn has_secrets(task: &TaskInfo) -> bool {
    matches!(Extras::of(&task.wire), Ok(Some(extras)) if !extras.secrets().is_empty())
}
