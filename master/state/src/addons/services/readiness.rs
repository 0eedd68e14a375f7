//! Records the tasks that have been ready and no longer pass their checks. Such a task may still
//! vote and serve: its check may fail during an election, or after a change of password. So its
//! stop needs the disruption budget, unlike that of a task that was never ready.

use std::sync::Arc;

use resources::task::TaskState;
use serde::{Deserialize, Serialize};

use super::Service;
use super::cycle::task_number;
use super::roster::claims_primary;
use crate::command::level;
use crate::{State, Task};

/// The task of an instance that has lost its readiness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unready {
    /// The number at the end of the task's id.
    task: u64,
    /// Whether another instance was stopped while none was available. The first one that this
    /// repairs must not end the repair of the rest.
    pub(super) awaits_repair: bool,
}

impl Service {
    pub(super) fn unready_record(&self, index: u32, task: &Task) -> Option<Unready> {
        self.unready.get(&index).copied().filter(|it| Some(it.task) == task_number(task))
    }

    /// Returns whether a task has been ready, and now runs without passing its checks.
    #[must_use]
    pub fn has_lost_readiness(&self, index: u32, task: &Task) -> bool {
        task.state == TaskState::Running
            && task.kill.is_none()
            && self.unready_record(index, task).is_some()
    }
}

impl State {
    /// Records the instance of a changed task if that reports itself as the primary.
    pub(crate) fn note_primary(&mut self, task: &Task) -> Option<()> {
        let service = self.service_of(&task.framework_id).filter(|_| self.has_one_view())?;
        let is_staying = task.state == TaskState::Running && task.kill.is_none();
        if is_staying && claims_primary(task) {
            let (name, index) =
                (service.name().to_owned(), service.parse_task_id(&task.task_id)?.0);
            Arc::make_mut(self.addons.services.get_mut(&name)?).last_primary = Some(index);
        }
        Some(())
    }

    /// Records the difference between two versions of an instance's task.
    pub(crate) fn note_readiness(&mut self, old: &Task, new: &Task) {
        let service =
            self.service_of(&new.framework_id).filter(|_| self.level >= level::LOST_READINESS);
        let Some((service, task)) = service.zip(task_number(new)) else { return };
        let Some((index, _)) = service.parse_task_id(&new.task_id) else { return };
        // An unreachable task is recorded too, because it returns without its checks' results.
        let is_ending = new.is_ended() || new.kill.is_some() || new.state == TaskState::Killing;
        let is_settled = is_ending || service.is_passing(new);
        let is_changed = if is_settled {
            service.unready_record(index, new).is_some()
        } else {
            service.is_passing(old)
        };
        let name = is_changed.then(|| service.name().to_owned());
        let Some(service) =
            name.and_then(|it| self.addons.services.get_mut(&it)).map(Arc::make_mut)
        else {
            return;
        };
        if is_settled {
            service.unready.remove(&index);
        } else {
            service.unready.insert(index, Unready { task, awaits_repair: false });
        }
    }
}
