//! Tells a framework that a volume of its running task is on a failed disk. The stored status stays
//! the agent's own: the leader marks each TASK_RUNNING as unhealthy when it sends it.

use std::collections::BTreeMap;

use resources::task::{TaskState, TaskStatus};
use resources::types::id::{AgentId, FrameworkId};

use super::frameworks::{BacklogItem, Frameworks};
use crate::hooks;
use crate::state::frameworks::Framework;
use crate::state::{Agent, State, TaskName};

/// The message for each task on a failed disk, by agent. Services read the state instead.
#[derive(Debug, Default)]
pub(super) struct DiskFaults(BTreeMap<AgentId, BTreeMap<TaskName, String>>);

impl DiskFaults {
    /// Queues a status for each task of an agent whose disk has failed or recovered.
    pub(super) fn agent_changed(&mut self, state: &State, id: &AgentId, streams: &mut Frameworks) {
        let old = self.0.remove(id).unwrap_or_default();
        let agent = state.agent(id).filter(|it| !it.failed_disks.is_empty());
        let new = agent.map(|it| affected(state, it)).unwrap_or_default();
        for name in old.keys().chain(new.keys()) {
            if old.contains_key(name) != new.contains_key(name) {
                queue(streams, name);
            }
        }
        if !new.is_empty() {
            self.0.insert(id.clone(), new);
        }
    }

    /// Repeats the statuses for a new stream, because nobody acknowledges them.
    pub(super) fn subscribed(
        &mut self,
        state: &State,
        framework: &Framework,
        streams: &mut Frameworks,
    ) {
        for id in framework.agents.keys() {
            if let Some(tasks) = self.0.get_mut(id) {
                tasks.retain(|name, _| name.framework_id != framework.id);
            }
            self.agent_changed(state, id, streams);
        }
    }

    /// Adds the fault, if there is one, to a status that is about to be sent.
    pub(super) fn mark(&mut self, framework_id: &FrameworkId, status: &mut TaskStatus) {
        let Some(tasks) = status.agent_id.as_ref().and_then(|id| self.0.get_mut(id)) else {
            return;
        };
        let name = TaskName { framework_id: framework_id.clone(), task_id: status.task_id.clone() };
        if status.state.is_terminal() {
            // A later task may have the same id.
            tasks.remove(&name);
        } else if status.state == TaskState::Running
            && let Some(message) = tasks.get(&name)
        {
            (status.healthy, status.message) = (Some(false), Some(message.clone()));
        }
    }
}

fn queue(streams: &mut Frameworks, name: &TaskName) {
    if let Some(stream) = streams.stream_mut(&name.framework_id) {
        stream.backlog.extend([BacklogItem::TaskHealth(name.task_id.clone())]);
    }
}

fn affected(state: &State, agent: &Agent) -> BTreeMap<TaskName, String> {
    let names = agent.tasks.keys().filter(|it| !hooks::is_service(state, &it.framework_id));
    let faults = names.filter_map(|name| {
        let task = state.task(&name.framework_id, &name.task_id).filter(|it| !it.is_ended())?;
        // The tasks of a group share the volumes of their executor.
        let executor = agent.executors.get(&task.executor_name());
        let shared = executor.into_iter().flat_map(|it| &it.info.resources);
        let message = task.resources.iter().chain(shared).find_map(|it| {
            let volume = it.volume_id()?;
            let disk = agent.failed_disks.iter().find(|disk| disk.holds(it))?;
            Some(format!("volume {volume} is on the failed disk {}: {}", disk.path, disk.error))
        })?;
        Some((name.clone(), message))
    });
    faults.collect()
}
