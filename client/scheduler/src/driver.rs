//! Keeps a framework subscribed, acknowledges statuses, and reconciles tasks and operations.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use client::Client;
use proto::convert::status::state_from_wire;
use proto::mesos::v1::scheduler::call::reconcile_operations::Operation;
use proto::mesos::v1::scheduler::{Call, Event, event};
use proto::mesos::v1::{FrameworkInfo, OperationState, OperationStatus, TaskState, TaskStatus};

use crate::calls::{self, Task};
use crate::session::{Error, Session};

/// Time without a leader after which the caller is told.
const PATIENCE: Duration = Duration::from_secs(10);

/// A framework's connection to whichever master leads.
///
/// Each task that it launches gets a status, and so does each operation with an id, even if the
/// call is lost. A status may arrive more than once. SUBSCRIBED invalidates all earlier offers, and
/// ends a SUPPRESS.
///
/// Set `failover_timeout` in the framework's info. With the default of 0, the masters kill all its
/// tasks as soon as its stream breaks.
#[derive(Debug)]
pub struct Driver {
    client: Client,
    info: FrameworkInfo,
    session: Option<Session>,
    /// A session whose call has failed. It stays open until the next one replaces it, because a
    /// closed stream starts the failover timeout.
    previous: Option<Session>,
    /// The calls that follow from the last event.
    due: VecDeque<Call>,
    /// The tasks and operations that are not known to have ended, by id.
    tasks: BTreeMap<String, Task>,
    operations: BTreeMap<String, Operation>,
    /// The tasks that are unknown or unreachable, or have had no status in this session.
    unconfirmed: BTreeSet<String>,
}

impl Driver {
    /// Creates a driver, which subscribes in [`Self::next`]. With an id in `info`, it takes over
    /// that framework and learns its tasks.
    #[must_use]
    pub fn new(client: Client, info: FrameworkInfo) -> Self {
        let (due, tasks, operations, unconfirmed) = Default::default();
        Self { client, info, session: None, previous: None, due, tasks, operations, unconfirmed }
    }

    /// Returns the tasks that may be running. Unreachable and unknown ones stay until they get a
    /// terminal status.
    pub fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.values()
    }

    /// Acknowledges the previous event and returns the next one. A caller that crashes while it
    /// handles a status therefore gets it again. Cancel-safe once the framework has an id.
    ///
    /// # Errors
    /// After [`Error::Request`], such as 10 s without a leader, call it again to keep trying.
    pub async fn next(&mut self) -> Result<Event, Error> {
        loop {
            while let Some(call) = self.due.front().cloned() {
                let sent = Box::pin(self.send(call)).await;
                self.due.pop_front();
                sent?;
            }
            let Some(session) = &mut self.session else {
                self.session = Some(Session::open(&self.client, &self.info, PATIENCE).await?);
                drop(self.previous.take());
                continue;
            };
            if let Some(event) = session.next().await? {
                self.observe(&event);
                return Ok(event);
            }
            self.session = None;
        }
    }

    /// Sends a call, and repeats it once after a timeout or a 5xx, unless it is a MESSAGE or a
    /// TEARDOWN. Returns `false` if there is no subscription or the outcome is unknown. The next
    /// event is then SUBSCRIBED.
    ///
    /// # Errors
    /// Fails if the leader refuses the call. The subscription stays open.
    pub async fn send(&mut self, call: Call) -> Result<bool, Error> {
        let accept = call.accept.clone();
        let is_delivered = match &self.session {
            Some(session) => Box::pin(session.call_or_repeat(call)).await?,
            None => false,
        };
        if !is_delivered && self.session.is_some() {
            self.previous = self.session.take();
        }
        for operation in accept.into_iter().flat_map(|it| it.operations) {
            let single = operation.launch.into_iter().flat_map(|it| it.task_infos);
            let grouped = operation.launch_group.into_iter().flat_map(|it| it.task_group.tasks);
            for info in single.chain(grouped) {
                let task = Task { task_id: info.task_id, agent_id: Some(info.agent_id) };
                self.tasks.insert(task.task_id.value.clone(), task);
            }
            if let Some(operation_id) = operation.id {
                let operation = Operation { operation_id, ..Operation::default() };
                self.operations.insert(operation.operation_id.value.clone(), operation);
            }
        }
        Ok(is_delivered)
    }

    fn observe(&mut self, event: &Event) {
        if let Some(subscribed) = &event.subscribed {
            self.info.id = Some(subscribed.framework_id.clone());
            self.unconfirmed = self.tasks.keys().cloned().collect();
            // This finds the tasks that only the masters know.
            self.due.push_back(calls::reconcile(Vec::new()));
        }
        // The first heartbeat follows SUBSCRIBED at once, and later ones repeat what is unanswered.
        if event.r#type() == event::Type::Heartbeat {
            if !self.unconfirmed.is_empty() {
                let tasks = self.unconfirmed.iter().filter_map(|id| self.tasks.get(id));
                self.due.push_back(calls::reconcile(tasks.cloned().collect()));
            }
            if !self.operations.is_empty() {
                let operations = self.operations.values().cloned().collect();
                self.due.push_back(calls::reconcile_operations(operations));
            }
        }
        if let Some(update) = &event.update {
            self.observe_task(&update.status);
        }
        if let Some(update) = &event.update_operation_status {
            self.observe_operation(&update.status);
        }
    }

    fn observe_task(&mut self, status: &TaskStatus) {
        self.due.extend(calls::acknowledge(status));
        let id = &status.task_id.value;
        if matches!(status.state(), TaskState::TaskUnknown | TaskState::TaskUnreachable) {
            self.unconfirmed.insert(id.clone());
        } else {
            self.unconfirmed.remove(id);
        }
        if state_from_wire("state", status.state).is_ok_and(|it| it.is_terminal()) {
            self.tasks.remove(id);
        } else {
            let task = Task { task_id: status.task_id.clone(), agent_id: status.agent_id.clone() };
            self.tasks.entry(id.clone()).or_insert(task);
        }
    }

    fn observe_operation(&mut self, status: &OperationStatus) {
        use OperationState::{OperationPending, OperationRecovering, OperationUnreachable};
        self.due.extend(calls::acknowledge_operation(status.clone()));
        let open = [OperationPending, OperationRecovering, OperationUnreachable];
        if let Some(id) = status.operation_id.as_ref().filter(|_| !open.contains(&status.state())) {
            self.operations.remove(&id.value);
        }
    }
}
