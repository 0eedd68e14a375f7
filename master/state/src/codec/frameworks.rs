//! Snapshot rows of frameworks and their tasks. The agents' task indexes and usage are not stored;
//! decoding rebuilds them from the tasks.

use std::collections::BTreeSet;
use std::sync::Arc;

use resources::containers::persistent::PersistentMap;
use resources::containers::trie::Trie;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{FrameworkId, OperationId};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Row, SnapshotError};
use crate::State;
use crate::frameworks::tasks::{Task, TaskRow};
use crate::frameworks::{Connection, Framework};

/// A framework without its tasks and operations, which have their own rows.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FrameworkRow {
    /// The removal number, if the framework was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    number: Option<u64>,
    id: FrameworkId,
    info: Arc<FrameworkInfo>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    suppressed: BTreeSet<Role>,
    #[serde(default, skip_serializing_if = "RawMessage::is_empty")]
    constraints: RawMessage,
    epoch: u64,
    connection: Connection,
    subscribed_at: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    resubscribed_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    disconnected_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    removed_at: Option<Timestamp>,
}

/// Returns the rows of all frameworks and tombstones.
pub(super) fn rows(state: &State) -> impl Iterator<Item = Row> + '_ {
    let live = state.frameworks.by_id.values().map(|framework| (None, framework));
    let removed = state.frameworks.completed.iter().map(|(number, of)| (Some(*number), of));
    let tombstones = state.frameworks.tombstones.iter();
    live.chain(removed)
        .flat_map(|(number, framework)| framework_rows(state, number, framework))
        .chain(tombstones.map(|(id, number)| Row::Tombstone { id: id.clone(), number: *number }))
}

fn framework_rows<'a>(
    state: &'a State,
    number: Option<u64>,
    framework: &'a Framework,
) -> impl Iterator<Item = Row> + 'a {
    let row = FrameworkRow {
        number,
        id: framework.id.clone(),
        info: Arc::clone(&framework.info),
        suppressed: framework.suppressed.clone(),
        constraints: framework.constraints.clone(),
        epoch: framework.epoch,
        connection: framework.connection,
        subscribed_at: framework.subscribed_at,
        resubscribed_at: framework.resubscribed_at,
        disconnected_at: framework.disconnected_at,
        removed_at: framework.removed_at,
    };
    let to_row = |task: &Arc<Task>| Box::new(task.row());
    let tasks = framework.tasks.values().map(move |task| Row::Task(to_row(task)));
    let completed = framework.completed_tasks.iter();
    let completed = completed
        .map(move |(number, task)| Row::CompletedTask { number: *number, task: to_row(task) });
    let records = framework.operations.values().filter_map(|id| state.operation(id));
    let unacknowledged = records
        .filter(|record| record.is_settled())
        .map(|record| Row::Unacknowledged(Box::new(record.clone())));
    std::iter::once(Row::Framework(Box::new(row)))
        .chain(tasks)
        .chain(completed)
        .chain(unacknowledged)
}

/// Rebuilds frameworks from their rows.
#[derive(Default)]
pub(super) struct FrameworkReader {
    current: Option<(Option<u64>, Framework)>,
    /// Settled operations, each with the framework that has yet to acknowledge it.
    unacknowledged: Vec<(FrameworkId, OperationId)>,
}

impl FrameworkReader {
    /// Reads a framework row. Returns `false` if the row is out of place.
    pub(super) fn read_row(&mut self, state: &mut State, row: Row) -> Result<bool, SnapshotError> {
        match row {
            Row::Framework(row) => {
                self.finish_framework(state)?;
                self.current = Some(row.into_framework());
            }
            Row::Tombstone { id, number } => {
                self.finish_framework(state)?;
                state.frameworks.tombstones.insert_mut(id, number);
            }
            Row::Task(task) => match &mut self.current {
                Some((None, framework)) => read_task(state, framework, *task)?,
                Some((Some(_), _)) | None => return Ok(false),
            },
            Row::CompletedTask { number, task } => match &mut self.current {
                Some((_, framework)) => {
                    framework.completed_tasks.insert_mut(number, Arc::new(Task::from(*task)));
                }
                None => return Ok(false),
            },
            Row::Unacknowledged(record) => {
                let Some((_, framework)) = &self.current else { return Ok(false) };
                self.unacknowledged.push((framework.id.clone(), record.operation_id.clone()));
                state.operations.records.put(Arc::new(*record));
            }
            Row::Head(_)
            | Row::Agent(_)
            | Row::Confirmed { .. }
            | Row::Pending(_)
            | Row::Executor(_)
            | Row::Settled { .. }
            | Row::Transaction(_)
            | Row::Key(_)
            | Row::Move(_)
            | Row::Backup(_)
            | Row::Drain(_)
            | Row::Quota(_)
            | Row::Weight { .. }
            | Row::Gone(_)
            | Row::GoneHeld { .. }
            | Row::GoneRetained(_)
            | Row::Placement(_)
            | Row::Loss(_)
            | Row::Forgotten { .. }
            | Row::Maintenance(_)
            | Row::Acls(_)
            | Row::Accounts(_)
            | Row::DriverSecret(_)
            | Row::Settings(_)
            | Row::Service(_)
            | Row::Events(_)
            | Row::Secret(_)
            | Row::Alarm(_)
            | Row::Guarded(_)
            | Row::Token(_)
            | Row::Rotation(_)
            | Row::Ownership(_)
            | Row::Stopping(_)
            | Row::Purge(_)
            | Row::MemberOperation(_)
            | Row::End { .. } => return Ok(false),
        }
        Ok(true)
    }

    fn finish_framework(&mut self, state: &mut State) -> Result<(), SnapshotError> {
        let Some((number, framework)) = self.current.take() else { return Ok(()) };
        let (framework_id, reason) = (framework.id.clone(), "duplicate framework".to_owned());
        let is_known = match number {
            None => state.frameworks.by_id.contains_key(&framework.id),
            Some(number) => state.frameworks.completed.contains_key(&number),
        };
        if is_known {
            return Err(SnapshotError::FrameworkInconsistent { framework_id, reason });
        }
        match number {
            None => state.frameworks.by_id.insert_mut(framework.id.clone(), Arc::new(framework)),
            Some(number) => state.frameworks.completed.insert_mut(number, Arc::new(framework)),
        }
        Ok(())
    }

    /// Rebuilds the indexes that are not stored, after the last row.
    pub(super) fn finish(&mut self, state: &mut State) -> Result<(), SnapshotError> {
        self.finish_framework(state)?;
        let executors: Vec<_> = state
            .agents()
            .flat_map(|agent| agent.executors.keys().map(|name| (agent.id.clone(), name.clone())))
            .collect();
        for (agent_id, name) in executors {
            let framework_id = name.framework_id;
            let Some(framework) = state.frameworks.by_id.get_mut(&framework_id) else {
                let reason = format!("unknown, but has an executor on agent {agent_id}");
                return Err(SnapshotError::FrameworkInconsistent { framework_id, reason });
            };
            Arc::make_mut(framework).add_agent_ref(&agent_id);
        }
        let named: Vec<_> = state
            .operations()
            .filter(|record| !record.is_acknowledged)
            .filter_map(|record| {
                let names = (record.framework_operation_id.clone()?, record.operation_id.clone());
                Some((record.framework_id.clone()?, names))
            })
            .collect();
        for (framework_id, (framework_operation_id, id)) in named {
            if let Some(framework) = state.frameworks.by_id.get_mut(&framework_id) {
                Arc::make_mut(framework).operations.insert_mut(framework_operation_id, id);
            }
        }
        match self.unacknowledged.drain(..).find(|(owner, id)| !is_awaited(state, owner, id)) {
            Some((framework_id, id)) => {
                let reason = format!("unexpected unacknowledged operation {id}");
                Err(SnapshotError::FrameworkInconsistent { framework_id, reason })
            }
            None => Ok(()),
        }
    }
}

/// Returns whether an operation is settled and the framework still has an id for it.
fn is_awaited(state: &State, framework_id: &FrameworkId, id: &OperationId) -> bool {
    let named = || {
        let record = state.operation(id).filter(|record| record.is_settled())?;
        state.framework(framework_id)?.operations.get(record.framework_operation_id.as_ref()?)
    };
    named() == Some(id)
}

fn read_task(
    state: &mut State,
    framework: &mut Framework,
    mut task: TaskRow,
) -> Result<(), SnapshotError> {
    let inconsistent = |reason: String| {
        Err(SnapshotError::FrameworkInconsistent { framework_id: framework.id.clone(), reason })
    };
    if task.framework_id != framework.id {
        return inconsistent(format!("foreign task {}/{}", task.framework_id, task.task_id));
    }
    if framework.tasks.contains_key(&task.task_id) {
        return inconsistent(format!("duplicate task {}", task.task_id));
    }
    let Some(agent) = state.agent_mut(&task.agent_id) else {
        return inconsistent(format!("task {} is on an unknown agent", task.task_id));
    };
    // Share the id's allocation with the agent record.
    task.agent_id = agent.id.clone();
    agent.add_task(&framework.add_task(task));
    Ok(())
}

impl FrameworkRow {
    fn into_framework(self) -> (Option<u64>, Framework) {
        let framework = Framework {
            id: self.id,
            info: self.info,
            suppressed: self.suppressed,
            constraints: self.constraints,
            epoch: self.epoch,
            connection: self.connection,
            subscribed_at: self.subscribed_at,
            resubscribed_at: self.resubscribed_at,
            disconnected_at: self.disconnected_at,
            removed_at: self.removed_at,
            tasks: Trie::default(),
            unreachable_tasks: 0,
            completed_tasks: PersistentMap::default(),
            operations: PersistentMap::default(),
            agents: Trie::default(),
        };
        (self.number, framework)
    }
}
