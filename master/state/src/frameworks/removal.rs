//! Framework removal. The framework's tasks and executors are stopped, its reservations and volumes
//! are kept, and its id can never be used again.

use std::sync::Arc;

use resources::containers::persistent::PersistentMap;
use resources::containers::trie::Trie;
use resources::task::{ExecutorName, StatusReason, TaskState};
use resources::types::id::FrameworkId;

use super::super::agents::Agent;
use super::super::command::{Absence, Change, Effect, Response};
use super::super::{Moment, State};
use super::tasks::{dedup_capacity_changes, master_status};
use super::{Connection, Framework};
use crate::command::{Code, Message, level, limits};

impl State {
    /// Removes a framework. If `expected` is set, does so only while that absence is still current.
    pub(crate) fn remove_framework(
        &mut self,
        now: Moment,
        id: &FrameworkId,
        expected: Option<Absence>,
    ) -> (Response, Vec<Effect>) {
        let Some(framework) = self.framework(id) else { return (Response::Done, Vec::new()) };
        let is_current =
            expected.is_none_or(|absence| framework.connection == Connection::Absent(absence));
        if !is_current {
            return (Response::Done, Vec::new());
        }
        (Response::Done, dedup_capacity_changes(self.discard_framework(now, id)))
    }

    pub(super) fn discard_framework(&mut self, now: Moment, id: &FrameworkId) -> Vec<Effect> {
        let Some(framework) = self.frameworks.by_id.get(id).cloned() else { return Vec::new() };
        let number = self.frameworks.completed.last().map_or(0, |(last, _)| last + 1);
        self.frameworks.tombstones.insert_mut(id.clone(), number);
        let mut effects = Vec::new();
        for agent_id in framework.agents.keys() {
            let processes = self.processes_on(agent_id, |owner| owner == id);
            if let Some(agent) = self.agent_mut(agent_id) {
                agent.remove_framework_usage(id);
            }
            effects.extend(self.stop_processes(agent_id, processes));
            let shutdown = self.framework_shutdown(agent_id, id);
            effects.extend(shutdown.map(|it| Effect::Instruct(agent_id.clone(), Box::new(it))));
            effects.push(Effect::CapacityChanged(agent_id.clone()));
        }
        self.frameworks.by_id.remove_mut(id);
        for framework_operation_id in framework.operations.keys() {
            self.orphan_operation(&framework, framework_operation_id);
        }
        let mut framework = Arc::unwrap_or_clone(framework);
        effects.extend(framework.end_tasks(now, self.level));
        framework.removed_at = Some(now.wall);
        effects.push(Effect::Change(Change::FrameworkRemoved(id.clone())));
        self.frameworks.completed.insert_mut(number, Arc::new(framework));
        while self.frameworks.completed.size() > limits::COMPLETED_FRAMEWORKS_MAX {
            let Some((oldest, framework)) = self.frameworks.completed.first() else { break };
            let (oldest, id) = (*oldest, framework.id.clone());
            self.frameworks.completed.remove_mut(&oldest);
            if self.level >= level::HARDENING && self.was_issued(&id) {
                self.frameworks.tombstones.remove_mut(&id);
            }
        }
        effects
    }

    /// Returns whether the framework id counter has passed this id. Every such id belonged to a
    /// framework, so one that is not live was removed and needs no tombstone.
    pub(crate) fn was_issued(&self, id: &FrameworkId) -> bool {
        let number = || {
            let digits =
                id.as_str().strip_prefix(self.cluster_id()?.as_str())?.strip_prefix('-')?;
            digits.parse::<u64>().ok().filter(|number| format!("{number:04}") == digits)
        };
        number().is_some_and(|number| number < self.frameworks.next_number)
    }
}

impl Framework {
    /// Completes all tasks, marking the live ones TASK_KILLED.
    fn end_tasks(&mut self, now: Moment, level: u32) -> Vec<Effect> {
        let message = Message::from(Code::FrameworkRemoved).at_level(level);
        let mut effects = Vec::new();
        for task in std::mem::take(&mut self.tasks).values() {
            let mut task = Arc::clone(task);
            if !task.is_ended() {
                let ended = Arc::make_mut(&mut task);
                ended.state = TaskState::Killed;
                let mut status = master_status(
                    ended.task_id.clone(),
                    ended.state,
                    StatusReason::FrameworkRemoved,
                    message.to_string(),
                    now.wall,
                );
                status.agent_id = Some(ended.agent_id.clone());
                ended.set_master_status(&status, Some(message.clone()));
                effects.push(Effect::Change(Change::TaskUpdated(Arc::clone(&task))));
            }
            self.add_completed_task(task);
        }
        self.unreachable_tasks = 0;
        self.agents = Trie::default();
        self.operations = PersistentMap::default();
        effects
    }
}

impl Agent {
    /// Drops a framework's tasks and executors and frees their resources. Those of processes that
    /// are stopping already stay in use.
    fn remove_framework_usage(&mut self, id: &FrameworkId) {
        let shares = self.used_by.iter().filter(|((framework_id, _), _)| framework_id == id);
        let shares: Vec<_> = shares.map(|(key, used)| (key.clone(), used.clone())).collect();
        for (key, used) in shares {
            self.used.subtract_all(&used);
            self.used_by.remove_mut(&key);
        }
        for (process, entry) in self.stopping.clone().iter() {
            for hold in entry.holds.iter().filter(|_| process.framework_id() == id) {
                self.add_usage((id, &hold.role), &hold.resources);
            }
        }
        let tasks = self.tasks.keys().filter(|name| name.framework_id == *id);
        for name in tasks.cloned().collect::<Vec<_>>() {
            self.tasks.remove(&name);
        }
        let executors = self.executors.keys().filter(|name| name.framework_id == *id);
        for name in executors.cloned().collect::<Vec<ExecutorName>>() {
            self.executors.remove_mut(&name);
        }
    }
}
