//! Runs an agent with the real driver, supervisors and files. The test acts as the master.

use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message as _;
use tokio::sync::mpsc;

use agent_protocol::message::{
    AgentMessage, ExecutorExit, Fence, Instruction, MasterMessage, Order,
};
use proto::mesos::v1;
use resources::format::parse;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::task::{ExecutorInfo, ExecutorName, Launch, StatusUpdate, TaskInfo, TaskState};
use resources::types::id::{
    AgentId, ClusterId, ExecutorId, FrameworkId, Incarnation, OperationId, Seq, TaskId, Term,
};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;

use super::harness;
use super::harness::Fixture;
use crate::driver::{Driver, Handle, State, Stream, StreamId};
use crate::startup::progress::Progress;
use crate::startup::recovery::recover;

/// The timeout of every wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A running agent and the messages it has sent.
pub(crate) struct LiveAgent {
    driver: Driver,
    pub(crate) handle: Handle,
    outbox: mpsc::Receiver<AgentMessage>,
    stream: StreamId,
    pub(crate) statuses: Vec<StatusUpdate>,
    pub(crate) exits: Vec<ExecutorExit>,
    pub(crate) messages: Vec<AgentMessage>,
}

impl LiveAgent {
    /// Starts the agent, and registers it.
    pub(crate) async fn start(fixture: &Fixture, flags: &[&str]) -> Self {
        let driver = Driver::start(
            recover(&fixture.config(flags), &Progress::default()).unwrap(),
            harness::supervisor_command(),
        )
        .unwrap();
        let handle = driver.handle();
        let stream = StreamId(1);
        let (outbox_tx, outbox) = mpsc::channel(1_000);
        // The core's signals are discarded.
        let (signals, _) = mpsc::unbounded_channel();
        handle
            .opened(Stream { id: stream, outbox: outbox_tx, signals, accepts_usage: false })
            .await;
        let (statuses, exits, messages) = (Vec::new(), Vec::new(), Vec::new());
        let mut agent = Self { driver, handle, outbox, stream, statuses, exits, messages };
        let is_register = |message: &AgentMessage| matches!(message, AgentMessage::Register(_));
        agent.wait_until(|agent| agent.messages.iter().any(is_register)).await;
        let welcome = MasterMessage::Welcome {
            agent_id: AgentId::parse("S0").unwrap(),
            ping_interval: Duration::from_secs(15),
            pings_missed_max: 5,
        };
        agent.send(welcome).await;
        agent
    }

    /// Stops the agent and leaves its tasks running.
    pub(crate) async fn stop_keeping_tasks(self) {
        self.driver.stop().await;
    }

    /// Stops the agent and all its executors.
    pub(crate) async fn stop(self) {
        let mut state = self.handle.state();
        self.handle.retire().await;
        // Unresponsive executors are killed after their grace period. The result of `wait_for`
        // holds a lock that the driver needs, so it must be dropped at once.
        let retired = state.wait_for(|state| *state == State::Retired);
        let is_retired = tokio::time::timeout(WAIT_TIMEOUT, retired).await.is_ok();
        assert!(is_retired, "an executor is left");
        self.driver.stop().await;
    }

    pub(crate) async fn send(&self, message: MasterMessage) {
        let cluster_id = ClusterId::parse("c").unwrap();
        let fence = Fence { cluster_id, incarnation: Incarnation(0), term: Term(1) };
        self.handle.received(self.stream, fence, message).await;
    }

    pub(crate) async fn instruct(&self, instruction: Instruction) {
        self.send(MasterMessage::Instruct(instruction)).await;
    }

    pub(crate) async fn kill(&self, task: &str, grace: Option<Duration>) {
        let (framework_id, task_id) = (framework_id(), TaskId::parse(task).unwrap());
        self.instruct(Instruction::Kill { framework_id, task_id, grace, stop: None }).await;
    }

    /// Receives messages and acknowledges statuses until the condition holds.
    pub(crate) async fn wait_until(&mut self, condition: impl Fn(&Self) -> bool) {
        let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
        while !condition(self) {
            let message = tokio::time::timeout_at(deadline, self.outbox.recv()).await;
            let message =
                message.unwrap_or_else(|_| panic!("{:?} {:?}", self.statuses, self.exits));
            match message.expect("the agent runs") {
                AgentMessage::Statuses(updates) => {
                    for StatusUpdate { framework_id, status, .. } in &updates {
                        self.instruct(Instruction::AcknowledgeStatus {
                            framework_id: framework_id.clone(),
                            task_id: status.task_id.clone(),
                            uuid: status.uuid.unwrap(),
                        })
                        .await;
                    }
                    self.statuses.extend(updates);
                }
                AgentMessage::Exited(exits) => self.exits.extend(exits),
                message => self.messages.push(message),
            }
        }
    }

    /// Waits until nothing is left to be acknowledged.
    pub(crate) async fn until_no_task(&self) {
        let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
        while !self.handle.view().await.unwrap().tasks.is_empty() {
            assert!(tokio::time::Instant::now() < deadline, "a task is left");
            tokio::task::yield_now().await;
        }
    }

    /// The states of a task in their order.
    pub(crate) fn states(&self, task: &str) -> Vec<TaskState> {
        let matching = self.statuses.iter().filter(|update| update.status.task_id.as_str() == task);
        matching.map(|update| update.status.state).collect()
    }

    pub(crate) async fn until_state(&mut self, task: &str, state: TaskState) {
        self.wait_until(|agent| agent.states(task).contains(&state)).await;
    }

    /// Waits for the end of a task.
    pub(crate) async fn terminal_state(&mut self, task: &str) -> TaskState {
        self.wait_until(|agent| agent.states(task).iter().any(|state| state.is_terminal())).await;
        *self.states(task).last().unwrap()
    }

    /// Returns the message of a task's last status.
    pub(crate) fn message_of(&self, task: &str) -> String {
        let matching = self.statuses.iter().rev();
        let last = matching.into_iter().find(|update| update.status.task_id.as_str() == task);
        last.unwrap().status.message.clone().unwrap_or_default()
    }
}

pub(crate) fn framework_id() -> FrameworkId {
    FrameworkId::parse("f").unwrap()
}

pub(crate) fn executor_name(id: &str) -> ExecutorName {
    ExecutorName { framework_id: framework_id(), executor_id: ExecutorId::parse(id).unwrap() }
}

/// The sandbox of the newest run of an executor.
pub(crate) fn sandbox(fixture: &Fixture, executor: &str) -> PathBuf {
    let runs =
        fixture.work_dir().join("slaves/S0/frameworks/f/executors").join(executor).join("runs");
    std::fs::read_link(runs.join("latest")).unwrap()
}

pub(crate) async fn wait_for(path: &Path) {
    wait_until(path, Path::exists).await;
}

pub(crate) async fn wait_until(path: &Path, is_complete: impl Fn(&Path) -> bool) {
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while !is_complete(path) {
        assert!(tokio::time::Instant::now() < deadline, "waiting for {}", path.display());
        tokio::task::yield_now().await;
    }
}

pub(crate) fn default_executor(id: &str) -> v1::ExecutorInfo {
    v1::ExecutorInfo {
        executor_id: v1::ExecutorId { value: id.to_owned() },
        r#type: Some(v1::executor_info::Type::Default.into()),
        ..Default::default()
    }
}

/// A builder for a task to launch.
pub(crate) struct Task {
    pub(crate) info: v1::TaskInfo,
    pub(crate) resources: Vec<Resource>,
}

impl Task {
    pub(crate) fn shell(id: &str, line: &str) -> Self {
        let command =
            v1::CommandInfo { value: Some(line.to_owned()), ..v1::CommandInfo::default() };
        let info = v1::TaskInfo {
            name: id.to_owned(),
            task_id: v1::TaskId { value: id.to_owned() },
            agent_id: v1::AgentId { value: "S0".to_owned() },
            command: Some(command),
            ..v1::TaskInfo::default()
        };
        Self { info, resources: cpus() }
    }
    pub(crate) fn with(mut self, resource: Resource) -> Self {
        self.resources.push(resource);
        self
    }
    pub(crate) fn change(mut self, change: impl FnOnce(&mut v1::TaskInfo)) -> Self {
        change(&mut self.info);
        self
    }
    pub(crate) fn run_as(self, user: &str) -> Self {
        self.change(|info| info.command.as_mut().unwrap().user = Some(user.to_owned()))
    }
    fn info(&self) -> TaskInfo {
        TaskInfo {
            task_id: TaskId::parse(self.info.task_id.value.as_str()).unwrap(),
            name: self.info.name.clone(),
            resources: self.resources.clone(),
            wire: RawMessage::from(self.info.encode_to_vec()),
        }
    }
}

fn cpus() -> Vec<Resource> {
    parse::resources_text("cpus:0.1", &Role::star()).unwrap().iter().cloned().collect()
}

/// Builds a launch order. Command tasks have no executor.
pub(crate) fn launch(
    seq: u64,
    tasks: &[Task],
    executor: Option<(v1::ExecutorInfo, bool)>,
    checkpoint: bool,
) -> Order {
    let framework = v1::FrameworkInfo {
        name: "tests".to_owned(),
        user: "root".to_owned(),
        checkpoint: Some(checkpoint),
        ..v1::FrameworkInfo::default()
    };
    let is_group = executor
        .as_ref()
        .is_some_and(|(info, _)| info.r#type() == v1::executor_info::Type::Default);
    let launch = Launch {
        framework_id: framework_id(),
        framework: RawMessage::from(framework.encode_to_vec()),
        role: Role::parse("ads").unwrap(),
        is_executor_new: executor.as_ref().is_some_and(|(_, is_new)| *is_new),
        executor: executor.map(|(info, _)| ExecutorInfo {
            executor_id: ExecutorId::parse(info.executor_id.value.as_str()).unwrap(),
            resources: cpus(),
            wire: RawMessage::from(info.encode_to_vec()),
        }),
        tasks: tasks.iter().map(Task::info).collect(),
        is_group,
    };
    let operation = Operation::Launch(Box::new(launch));
    Order::new(Seq(seq), OperationId::parse(format!("o{seq}")).unwrap(), operation)
}
