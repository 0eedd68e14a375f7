//! The executors and tasks of one simulated machine. Most take a while to exit. This table is the
//! ground truth for which process uses a volume, independent of master and agent state.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use agent::{ProcessEvent, Processes};
use agent_protocol::message::MemberCommand;
use master::state::TaskName;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use resources::resource::Resource;
use resources::task::{ExecutorName, TaskInfo, TaskState};
use resources::types::id::TaskId;
use resources::types::time::Timestamp;

use crate::nodes::agent::volume_name;
use crate::nodes::master::wall_time;
use crate::observations::Observations;
use crate::routine::database;

/// The processes of one machine. They survive an agent restart, but not a reboot.
pub(crate) struct ProcessTable {
    machine: u64,
    observations: Arc<Mutex<Observations>>,
    random: Mutex<StdRng>,
    executors: Mutex<BTreeMap<ExecutorName, Executor>>,
    started_count: Mutex<u64>,
    /// Whether instances crash often, and then wait for their agent's decision.
    has_restarts: bool,
}

#[derive(Default)]
struct Executor {
    volumes: Vec<String>,
    /// The live tasks.
    tasks: BTreeMap<TaskId, Task>,
    /// How long the executor keeps running after its last task.
    exit_delay: Duration,
    ends_at: Option<Timestamp>,
    history: Vec<ProcessEvent>,
    /// Whether it runs an instance that may restart in place and was not told to stop.
    may_restart: bool,
    crashes: u32,
    /// Whether its task has crashed. The checks still count it as running, because it may restart.
    is_waiting: bool,
}

struct Task {
    volumes: Vec<String>,
    /// The time and state in which the task ends, or `None` if it runs until it is killed.
    end: Option<(Timestamp, TaskState)>,
    /// When its health check passes, if it has one that has not passed yet.
    healthy_at: Option<Timestamp>,
}

fn volumes(resources: &[Resource]) -> Vec<String> {
    resources.iter().filter(|it| it.volume_id().is_some()).map(volume_name).collect()
}

impl Executor {
    fn is_alive(&self) -> bool {
        self.history.last() != Some(&ProcessEvent::Ended)
    }

    fn uses(&self, volume: &str) -> bool {
        let from_tasks = self.tasks.values().flat_map(|task| &task.volumes);
        self.is_alive() && self.volumes.iter().chain(from_tasks).any(|used| used == volume)
    }

    /// Makes the next exit final, or the one that has happened.
    fn forbid_restarts(&mut self, now: Timestamp) {
        self.may_restart = false;
        if std::mem::take(&mut self.is_waiting) {
            self.tasks.values_mut().for_each(|task| task.end = Some((now, TaskState::Failed)));
        }
    }

    /// Ends the processes and passes the health checks that are due at `now`.
    fn advance(&mut self, now: Timestamp) {
        for (id, task) in self.tasks.iter_mut().filter(|_| self.may_restart) {
            if task.end.take_if(|(at, _)| *at <= now).is_some() {
                (self.is_waiting, task.healthy_at) = (true, None);
                self.crashes += 1;
                self.history.push(ProcessEvent::Crashed(id.clone(), self.crashes));
            }
        }
        let is_due = |_: &TaskId, task: &mut Task| task.end.is_some_and(|(at, _)| at <= now);
        for (id, task) in self.tasks.extract_if(.., is_due) {
            self.history.extend(task.end.map(|(_, state)| ProcessEvent::Task(id, state)));
        }
        for (id, task) in &mut self.tasks {
            if task.healthy_at.take_if(|at| *at <= now).is_some() {
                self.history.push(ProcessEvent::Healthy(id.clone()));
            }
        }
        if self.is_alive()
            && self.tasks.is_empty()
            && *self.ends_at.get_or_insert(now + self.exit_delay) <= now
        {
            self.history.push(ProcessEvent::Ended);
        }
    }
}

impl ProcessTable {
    pub(crate) fn new(machine: u64, seed: u64, observations: Arc<Mutex<Observations>>) -> Self {
        let random = Mutex::new(StdRng::seed_from_u64(seed));
        let has_restarts = observations.lock().services.has_restarts;
        Self {
            machine,
            has_restarts,
            observations,
            random,
            executors: Mutex::default(),
            started_count: Mutex::default(),
        }
    }

    /// Removes all processes without reporting their exit.
    pub(crate) fn reboot(&self) {
        self.executors.lock().clear();
        if let Some(database) = self.observations.lock().database() {
            database.cut_power(self.machine);
        }
    }

    /// Returns the executors whose exit has not been observed.
    pub(crate) fn running(&self) -> Vec<String> {
        let executors = self.executors.lock();
        executors.iter().filter(|(_, it)| it.is_alive()).map(|(name, _)| name.to_string()).collect()
    }

    /// Returns the tasks whose end has not been observed, each with this machine's number.
    pub(crate) fn live_tasks(&self) -> Vec<(u64, TaskName)> {
        let mut tasks = Vec::new();
        for (name, executor) in self.executors.lock().iter() {
            for task_id in executor.tasks.keys() {
                let (framework_id, task_id) = (name.framework_id.clone(), task_id.clone());
                tasks.push((self.machine, TaskName { framework_id, task_id }));
            }
        }
        tasks
    }

    /// Returns whether this is the table of `machine`, and a process there may write to `volume`.
    pub(crate) fn has_user(&self, machine: u64, volume: &str) -> bool {
        self.machine == machine && self.executors.lock().values().any(|it| it.uses(volume))
    }

    /// Returns how many executors were ever started.
    pub(crate) fn started_count(&self) -> u64 {
        *self.started_count.lock()
    }

    /// Records a violation if a live process uses `volume`: two writers would corrupt its data.
    /// `action` describes what is about to happen to the volume.
    pub(crate) fn expect_unused(&self, volume: &str, action: &str) {
        let mut executors = self.executors.lock();
        executors.values_mut().for_each(|executor| executor.advance(self.now()));
        if let Some((user, _)) = executors.iter().find(|(_, executor)| executor.uses(volume)) {
            let machine = self.machine;
            let violation =
                format!("volume {volume} of a{machine} is in use by {user} at {action}");
            self.observations.lock().violation.get_or_insert(violation);
        }
    }

    /// Records a violation if any machine runs another task of the same instance of a service. The
    /// id of such a task is the instance's name, a dot and more.
    fn expect_instance_stopped(&self, task_id: &TaskId) {
        let Some((instance, _)) = task_id.as_str().split_once('.') else { return };
        self.observations.lock().services.starts += 1;
        let machines = self.observations.lock().services.machines.clone();
        for table in machines.iter().filter_map(Weak::upgrade) {
            let executors = table.executors.lock();
            let mut tasks = executors.values().flat_map(|executor| &executor.tasks);
            let other = tasks.find(|(id, task)| {
                id.as_str().split('.').next() == Some(instance)
                    && task.end.is_none_or(|(at, _)| at > self.now())
            });
            if let Some((other, _)) = other {
                let (here, there) = (self.machine, table.machine);
                let violation =
                    format!("{task_id} starts on a{here} while {other} runs on a{there}");
                self.observations.lock().violation.get_or_insert(violation);
            }
        }
    }

    fn is_routine(&self) -> bool {
        self.observations.lock().routine.is_some()
    }

    fn has_database(&self) -> bool {
        self.observations.lock().database().is_some()
    }

    /// Starts a member of the replicated database, which reports its own checks.
    fn run_member(&self, executor: &mut Executor, info: &TaskInfo) {
        let (id, volumes) = (&info.task_id, volumes(&info.resources));
        let directory = (self.machine, volumes[0].clone());
        self.observations.lock().record_routine(format!("{id} starts on {directory:?}"), |it| {
            it.coverage.record_start(self.machine, id);
            it.database.as_mut().unwrap().start(info, directory)
        });
        executor.tasks.insert(id.clone(), Task { volumes, end: None, healthy_at: None });
    }

    fn record_stop(&self, id: &TaskId) {
        self.observations.lock().record_routine(format!("a{} stops {id}", self.machine), |it| {
            if let Some(database) = &mut it.database {
                return database.stop(id);
            }
            it.coverage.record_stop(id, it.budget.check_stop(id, self.now())?);
            Ok(())
        });
    }

    /// Starts an instance in the scenario of routine operations, whose service has a health check
    /// and `spread: agent`. Returns when the instance becomes healthy.
    fn start_routine_instance(&self, id: &TaskId) -> Timestamp {
        let (machine, healthy_at) = (self.machine, self.now() + self.random_delay(300));
        let other = self.executors.lock().values().find_map(|it| it.tasks.keys().next().cloned());
        self.observations.lock().record_routine(format!("a{machine} starts {id}"), |it| {
            it.budget.record_start(id, self.now(), healthy_at);
            it.coverage.record_start(machine, id);
            other.map_or(Ok(()), |it| Err(format!("{id} starts beside {it}, against `spread`")))
        });
        healthy_at
    }

    fn run_task(&self, executor: &mut Executor, id: &TaskId, volumes: Vec<String>) {
        let healthy_at = self.is_routine().then(|| self.start_routine_instance(id));
        executor.tasks.insert(id.clone(), Task { volumes, end: self.natural_end(), healthy_at });
        executor.history.push(ProcessEvent::Task(id.clone(), TaskState::Running));
    }

    /// Runs a crashed instance again, with the checks of a launch.
    fn restart(&self, executor: &mut Executor) {
        let Some((id, task)) = executor.tasks.pop_first() else { return };
        for volume in &task.volumes {
            self.expect_unused(volume, &format!("the restart of {id}"));
            self.observations.lock().record_launch_on(self.machine, volume.clone());
        }
        self.expect_instance_stopped(&id);
        self.observations.lock().services.restarts += 1;
        executor.is_waiting = false;
        self.run_task(executor, &id, task.volumes);
    }

    /// Returns zero one time in five, and otherwise a random delay below `max_ms`.
    fn random_delay(&self, max_ms: u64) -> Duration {
        let mut random = self.random.lock();
        let is_prompt = random.random_ratio(1, 5);
        Duration::from_millis(if is_prompt { 0 } else { random.random_range(1..max_ms) })
    }

    /// Decides whether and when a task exits without being killed.
    fn natural_end(&self) -> Option<(Timestamp, TaskState)> {
        // A long series of crashes would have a backoff that outlasts the run.
        let crashes_often = self.has_restarts && self.started_count() <= 4;
        // Frequent crashes would leave no disruption budget for routine operations.
        let (outcomes, delay_max_ms) = match (self.is_routine(), crashes_often) {
            (true, true) => (4, 2_000),
            (true, false) => (40, 600),
            (false, _) => (6, 600),
        };
        let state = match self.random.lock().random_range(0..outcomes) {
            0 => TaskState::Finished,
            1 => TaskState::Failed,
            _ => return None,
        };
        Some((self.now() + self.random_delay(delay_max_ms), state))
    }
}

impl Processes for ProcessTable {
    fn now(&self) -> Timestamp {
        wall_time(0)
    }

    fn start(&self, name: &ExecutorName, resources: &[Resource], tasks: &[TaskInfo]) {
        let from_tasks = tasks.iter().flat_map(|task| volumes(&task.resources));
        for volume in volumes(resources).into_iter().chain(from_tasks) {
            self.expect_unused(&volume, &format!("the launch of {name}"));
            self.observations.lock().record_launch_on(self.machine, volume);
        }
        tasks.iter().for_each(|task| self.expect_instance_stopped(&task.task_id));
        *self.started_count.lock() += 1;
        // Schedulers use each executor id for one launch.
        let mut executor = Executor { volumes: volumes(resources), ..Executor::default() };
        if !resources.is_empty() {
            executor.exit_delay = self.random_delay(500);
        }
        let ids = tasks.iter().map(|task| task.task_id.clone());
        executor.history.push(ProcessEvent::Accepted(ids.collect()));
        for info in tasks {
            executor.may_restart = self.has_restarts && info.task_id.as_str().contains('.');
            if self.has_database() {
                self.run_member(&mut executor, info);
            } else {
                self.run_task(&mut executor, &info.task_id, volumes(&info.resources));
            }
        }
        self.executors.lock().insert(name.clone(), executor);
    }

    fn terminate(&self, name: &ExecutorName, target: Option<&TaskId>) {
        let mut executors = self.executors.lock();
        executors.get_mut(name).into_iter().for_each(|it| it.forbid_restarts(self.now()));
        let tasks = executors.get_mut(name).into_iter().flat_map(|executor| &mut executor.tasks);
        let delay_max_ms = if self.is_routine() { 300 } else { 1_000 };
        for (id, task) in tasks.filter(|(id, _)| target.is_none_or(|target| target == *id)) {
            if task.end.is_none() {
                self.record_stop(id);
            }
            task.end
                .get_or_insert((self.now() + self.random_delay(delay_max_ms), TaskState::Killed));
        }
    }

    fn resolve_crash(&self, name: &ExecutorName, number: u32, restarts: bool) {
        let Some(mut executor) = self.executors.lock().remove(name) else { return };
        if executor.is_waiting && executor.crashes == number {
            if restarts {
                self.restart(&mut executor)
            } else {
                executor.forbid_restarts(self.now())
            }
        }
        self.executors.lock().insert(name.clone(), executor);
    }

    fn run_member_command(&self, name: &ExecutorName, command: &MemberCommand) {
        let executors = self.executors.lock();
        for id in executors.get(name).into_iter().flat_map(|it| it.tasks.keys()) {
            let subject = command.environment.get("HOLDFAST_MEMBER");
            let mut observations = self.observations.lock();
            observations.events.push(format!("{id} runs {} for {subject:?}", command.script));
            observations.database().unwrap().run_command(id, command);
        }
    }

    fn destroy(&self, name: &ExecutorName) {
        if let Some(executor) = self.executors.lock().get_mut(name) {
            executor
                .tasks
                .keys()
                .filter(|_| self.has_database())
                .for_each(|it| self.record_stop(it));
            executor.tasks.clear();
            executor.ends_at = Some(self.now());
        }
    }

    fn history(&self, name: &ExecutorName) -> Option<Vec<ProcessEvent>> {
        let mut executors = self.executors.lock();
        let executor = executors.get_mut(name)?;
        executor.advance(self.now());
        if let Some(database) = self.observations.lock().database() {
            let report =
                |id: &TaskId| Some(ProcessEvent::Checked(id.clone(), database.report(id)?));
            executor.history.extend(executor.tasks.keys().filter_map(report));
        }
        Some(executor.history.clone())
    }

    fn next_event(&self) -> Option<Duration> {
        let executors = self.executors.lock();
        if self.has_database() && executors.values().any(Executor::is_alive) {
            // Other machines change the results of a member's checks.
            let interval = u64::try_from(database::INTERVAL.as_nanos()).unwrap();
            return Some(Duration::from_nanos(interval - self.now().as_nanos() % interval));
        }
        let ends = executors.values().filter(|it| it.is_alive()).flat_map(|executor| {
            let from_tasks = executor.tasks.values().filter_map(|task| Some(task.end?.0));
            let checks = executor.tasks.values().filter_map(|task| task.healthy_at);
            from_tasks.chain(checks).chain(executor.ends_at)
        });
        ends.min().map(|at| at.since(self.now()))
    }
}
