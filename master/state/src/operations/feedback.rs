//! Settles operations: updates their records, notifies their frameworks and evicts old records. An
//! operation with a framework-assigned id is not evicted until its final status is acknowledged, so
//! ACCEPT limits the number of such operations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::Resource;
use resources::task::{ExecutorName, Launch, StatusReason, TaskState};
use resources::types::id::{AgentId, FrameworkId, OperationId, UpdateId};

use super::{OperationRecord, OperationState};
use crate::State;
use crate::command::{
    Change, Effect, FeedbackState, Message, Notice, OperationStatus, Response, level,
};
use crate::frameworks::Framework;
use crate::frameworks::tasks::{Process, TaskName};

impl OperationRecord {
    /// Returns whether the status is resent until acknowledged. OPERATION_GONE_BY_OPERATOR is sent
    /// once.
    const fn needs_acknowledgement(&self) -> bool {
        match self.state {
            OperationState::Finished | OperationState::Failed => true,
            OperationState::Pending | OperationState::GoneByOperator => false,
        }
    }

    /// Builds the status update, if the framework assigned an id. A finished or failed status has a
    /// UUID and is resent until it is acknowledged.
    #[must_use]
    pub fn status(&self) -> Option<OperationStatus> {
        let converted = match self.state {
            OperationState::Finished => self.operation.converted(),
            OperationState::Pending | OperationState::Failed | OperationState::GoneByOperator => {
                Vec::new()
            }
        };
        Some(OperationStatus {
            framework_operation_id: self.framework_operation_id.clone()?,
            state: FeedbackState::Recorded(self.state),
            message: self.message.as_ref().map(Message::to_string),
            converted,
            agent_id: Some(self.agent_id.clone()),
            uuid: self.needs_acknowledgement().then(|| UpdateId(self.uuid())),
        })
    }
}

impl State {
    /// Stores settled operations, returns their effects, and evicts the oldest beyond the limit.
    pub(crate) fn record_settled(&mut self, settled: Vec<Arc<OperationRecord>>) -> Vec<Effect> {
        let mut effects = Vec::with_capacity(settled.len() + 1);
        let mut changed: BTreeSet<AgentId> = BTreeSet::new();
        let mut failed_creates = BTreeMap::new();
        for record in settled {
            let key = |it: &Resource| {
                (record.agent_id.clone(), it.reservation_role().cloned(), it.volume_id().cloned())
            };
            if !changed.contains(&record.agent_id) {
                changed.insert(record.agent_id.clone());
            }
            if let Operation::Launch(launch) = &record.operation {
                // The agent says only that a volume is missing. Its failed CREATE says why.
                let is_reported = matches!(record.message, Some(Message::Verbatim(_)));
                let mut volumes = launch.volumes().filter(|_| is_reported);
                let cause = volumes.find_map(|it| failed_creates.get(&key(it)));
                let mut explained = Arc::clone(&record);
                if let Some(cause) = cause {
                    Arc::make_mut(&mut explained).message = Some(Message::clone(cause));
                }
                effects.extend(self.launch_settled(&explained, launch));
                continue;
            }
            if let Operation::Create { volumes } = &record.operation
                && record.state == OperationState::Failed
                && self.level >= level::REAL_DISKS
            {
                failed_creates.extend(volumes.iter().map(|it| (key(it), record.failure())));
            }
            let id = record.operation_id.clone();
            effects.push(Effect::Change(Change::OperationSettled(id.clone(), record.state)));
            effects.extend(self.settle_member(&record));
            effects.extend(self.settle_tags(&record));
            self.operations.records.put(Arc::clone(&record));
            match self.awaited_status(&record) {
                Some((framework_id, status)) => {
                    if status.uuid.is_none() {
                        self.free_framework_operation_id(
                            &framework_id,
                            &status.framework_operation_id,
                        );
                        self.mark_acknowledged(&id);
                    }
                    effects.push(Effect::Notify(framework_id, Box::new(Notice::Operation(status))));
                }
                None => self.make_evictable(id),
            }
        }
        effects.extend(changed.into_iter().map(Effect::CapacityChanged));
        crate::frameworks::tasks::dedup_capacity_changes(effects)
    }

    /// Frees a framework-assigned operation id for reuse.
    fn free_framework_operation_id(
        &mut self,
        framework_id: &FrameworkId,
        framework_operation_id: &OperationId,
    ) {
        if let Some(framework) = self.frameworks.by_id.get_mut(framework_id) {
            Arc::make_mut(framework).operations.remove_mut(framework_operation_id);
        }
    }

    /// Returns the framework that awaits this operation's status, and the status.
    pub(crate) fn awaited_status(
        &self,
        record: &OperationRecord,
    ) -> Option<(FrameworkId, OperationStatus)> {
        let framework_id = record.framework_id.as_ref().filter(|_| !record.is_acknowledged)?;
        let framework = self.framework(framework_id)?;
        let is_match = framework.operations.get(record.framework_operation_id.as_ref()?)?
            == &record.operation_id;
        Some((framework_id.clone(), record.status().filter(|_| is_match)?))
    }

    /// Makes a settled operation evictable, and evicts the oldest beyond the limit.
    fn make_evictable(&mut self, id: OperationId) {
        self.operations.records.make_evictable(id);
        while let Some(record) = self.operations.records.evict() {
            self.evict_member(&record);
        }
    }

    /// Records the acknowledgement of an operation's final status.
    pub(crate) fn acknowledge_operation(
        &mut self,
        framework_id: &FrameworkId,
        framework_operation_id: &OperationId,
        uuid: UpdateId,
    ) -> (Response, Vec<Effect>) {
        let record = self.framework_operation(framework_id, framework_operation_id);
        let is_match =
            |record: &&OperationRecord| record.is_settled() && UpdateId(record.uuid()) == uuid;
        let Some(id) = record.filter(is_match).map(|record| record.operation_id.clone()) else {
            return (Response::Done, Vec::new());
        };
        self.free_framework_operation_id(framework_id, framework_operation_id);
        self.mark_acknowledged(&id);
        (Response::Done, Vec::new())
    }

    /// Stops waiting for the acknowledgement of a removed framework's operation.
    pub(crate) fn orphan_operation(
        &mut self,
        framework: &Framework,
        framework_operation_id: &OperationId,
    ) {
        if let Some(id) = framework.operations.get(framework_operation_id) {
            self.mark_acknowledged(id);
        }
    }

    fn mark_acknowledged(&mut self, id: &OperationId) {
        let Some(record) = self.operations.records.get_mut(id) else { return };
        Arc::make_mut(record).is_acknowledged = true;
        let record = Arc::clone(record);
        // Keep the agent's pending order identical to the record.
        if let Some(agent) = self.agent_mut(&record.agent_id)
            && let Some(order) = agent.pending.get_mut(&record.seq)
            && order.operation_id == *id
        {
            *order = Arc::clone(&record);
        }
        if record.is_settled() {
            self.make_evictable(id.clone());
        }
    }

    /// Handles a settled launch. If it failed, on the agent or in the fold, its tasks are dropped.
    fn launch_settled(&mut self, record: &OperationRecord, launch: &Launch) -> Vec<Effect> {
        let (agent_id, framework_id) = (&record.agent_id, &launch.framework_id);
        // The framework may have been removed while the launch was in flight.
        let shutdown = self.framework_shutdown(agent_id, framework_id);
        let shutdown =
            shutdown.map(|instruction| Effect::Instruct(agent_id.clone(), Box::new(instruction)));
        let mut effects = Vec::from_iter(shutdown);
        match record.state {
            // The tasks of a gone agent were ended before its orders.
            OperationState::Pending | OperationState::Finished | OperationState::GoneByOperator => {
            }
            OperationState::Failed if self.may_have_run(record) => {
                effects.extend(self.stop_launched(record, launch));
            }
            OperationState::Failed => {
                effects.extend(self.release_failed_launch(record, launch));
                effects.extend(self.drop_launched(record, launch, TaskState::Dropped));
            }
        }
        effects
    }

    /// Drops the tasks of a launch whose outcome is unknown, and instructs their agent to stop
    /// them.
    fn stop_launched(&mut self, record: &OperationRecord, launch: &Launch) -> Vec<Effect> {
        let agent_id = &record.agent_id;
        let mut processes = self.processes_on(agent_id, |id| *id == launch.framework_id);
        processes.retain(|(_, entry)| entry.launch == record.seq);
        let state = self.unconfirmed_end(TaskState::Dropped);
        let mut effects = self.drop_launched(record, launch, state);
        let Some(agent) = self.agent(agent_id) else { return effects };
        let is_kept = |process: &Process| match process {
            Process::Executor(name) => agent.executors.contains_key(name),
            Process::Task(_) => false,
        };
        // An executor that is still recorded keeps running; only its task is stopped.
        let entries = processes.into_iter().filter_map(|(process, entry)| {
            let process = if is_kept(&process) {
                let task_id = entry.holds.first()?.task_id.clone()?;
                Process::Task(TaskName { framework_id: launch.framework_id.clone(), task_id })
            } else {
                process
            };
            Some((process, entry))
        });
        let entries = entries.collect();
        effects.extend(self.stop_processes(agent_id, entries));
        effects
    }

    /// Drops the tasks of a failed launch, and the executor that it was to start.
    fn drop_launched(
        &mut self,
        record: &OperationRecord,
        launch: &Launch,
        state: TaskState,
    ) -> Vec<Effect> {
        let framework_id = &launch.framework_id;
        let wall = record.settled_at.unwrap_or_default();
        let message = record.failure();
        let mut effects = Vec::new();
        for task in &launch.tasks {
            let name =
                TaskName { framework_id: framework_id.clone(), task_id: task.task_id.clone() };
            // The task id may have been reused by a later launch.
            let is_match = self
                .task(framework_id, &task.task_id)
                .is_some_and(|task| task.launch == record.seq && task.agent_id == record.agent_id);
            if is_match {
                let (reason, message) = (StatusReason::ResourcesUnknown, message.clone());
                effects.extend(self.end_task(&name, state, reason, message, wall));
            }
        }
        effects.extend(self.remove_unused_executor(&record.agent_id, launch));
        effects
    }

    /// Removes the executor that a failed launch would have started, unless another task needs it.
    fn remove_unused_executor(&mut self, agent_id: &AgentId, launch: &Launch) -> Option<Effect> {
        let executor = launch.executor.as_ref().filter(|_| launch.is_executor_new)?;
        let executor_id = &executor.executor_id;
        let agent = self.agent(agent_id)?;
        let is_own = |name: &&TaskName| name.framework_id == launch.framework_id;
        let is_used = agent.tasks.keys().filter(is_own).any(|name| {
            let task = self.task(&name.framework_id, &name.task_id);
            task.is_some_and(|task| {
                !task.is_ended() && task.executor_id.as_ref() == Some(executor_id)
            })
        });
        let name = ExecutorName {
            framework_id: launch.framework_id.clone(),
            executor_id: executor_id.clone(),
        };
        let is_removed = !is_used && self.remove_executor(agent_id, &name);
        is_removed.then(|| Effect::CapacityChanged(agent_id.clone()))
    }
}
