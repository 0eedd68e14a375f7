//! Checks the disruption budget at the moment at which an agent stops a process. The masters can
//! only act on status updates that have reached them, so the check reads those from the log.

use std::collections::BTreeMap;

use master::state::State;
use resources::task::TaskState;
use resources::types::id::{LogIndex, TaskId};
use resources::types::time::Timestamp;

use super::{Parameters, SERVICE, index_of};
use crate::checks::Violation;

/// The availability of the instances that are never scaled away, by index.
#[derive(Debug)]
pub(crate) struct Budget {
    parameters: Parameters,
    members: BTreeMap<u64, Member>,
}

/// An instance and its latest task.
#[derive(Debug)]
struct Member {
    task_id: TaskId,
    /// When the task passes its health check, unless it has ended or was told to stop.
    healthy_at: Option<Timestamp>,
    /// The last log position at which the task was reported healthy and had no kill.
    serving_at: Option<LogIndex>,
    /// The log position from which the masters know of the outage that ends at `healthy_at`.
    down_from: Option<LogIndex>,
}

impl Member {
    fn outage(&self, now: Timestamp) -> Option<LogIndex> {
        self.down_from.filter(|_| self.healthy_at.is_none_or(|at| now < at))
    }
}

impl Budget {
    pub(super) const fn new(parameters: Parameters) -> Self {
        Self { parameters, members: BTreeMap::new() }
    }

    pub(crate) fn record_start(&mut self, task_id: &TaskId, now: Timestamp, healthy_at: Timestamp) {
        let index = index_of(task_id.as_str());
        if index < self.parameters.members {
            let down_from = self.members.get(&index).and_then(|it| it.outage(now));
            let (task_id, healthy_at) = (task_id.clone(), Some(healthy_at));
            self.members.insert(index, Member { task_id, healthy_at, serving_at: None, down_from });
        }
    }

    /// Records which tasks the agents have reported as healthy or ended.
    pub(super) fn record_reports(&mut self, applied: LogIndex, state: &State) {
        let Some(service) = state.service(SERVICE) else { return };
        // A deletion needs no budget.
        self.members.retain(|_, _| service.desired() > 0);
        for member in self.members.values_mut() {
            let Some(task) = state.task(&service.framework_id, &member.task_id) else { continue };
            let is_healthy = task.status().is_some_and(|it| it.healthy == Some(true));
            if task.is_ended() && member.healthy_at.take().is_some() {
                member.down_from = Some(applied);
            } else if task.kill.is_none()
                && (task.state == TaskState::Killing
                    || task.state == TaskState::Running && !is_healthy)
            {
                // It is starting or has crashed, and may have been restarted in place since.
                member.serving_at = None;
            } else if is_healthy && task.kill.is_none() {
                member.serving_at = Some(applied);
            }
        }
    }

    /// Checks the stop of a task, and returns whether the budget applied to it.
    pub(crate) fn check_stop(&mut self, id: &TaskId, now: Timestamp) -> Result<bool, Violation> {
        let index = index_of(id.as_str());
        let member = self.members.get_mut(&index).filter(|it| it.task_id == *id);
        let Some(member) = member else { return Ok(false) };
        // The stop of an instance that is down needs no permission.
        let Some(decided_after) = member.serving_at else { return Ok(false) };
        // Kills may arrive in any order, but the masters knew of one when they decided the other.
        (member.healthy_at, member.down_from) = (None, Some(LogIndex(0)));
        let others = self.members.iter().filter(|(other, member)| {
            **other != index && member.outage(now).is_some_and(|from| from <= decided_after)
        });
        let down: Vec<String> = others.map(|(other, _)| format!("{SERVICE}-{other}")).collect();
        if down.len() >= self.parameters.max_unavailable {
            return Err(format!("{id} is stopped during the outage of {}", down.join(" and ")));
        }
        Ok(true)
    }

    /// Forgets the reports, as the masters have. A reconciliation stops the tasks that the backup
    /// lacks regardless of the budget.
    pub(super) fn record_restore(&mut self) {
        for member in self.members.values_mut() {
            (member.serving_at, member.down_from) = (None, None);
        }
    }
}
