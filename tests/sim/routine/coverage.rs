//! Counts the operations that took effect, because a scenario whose requests were all refused would
//! pass every check.

use std::collections::{BTreeMap, BTreeSet};

use master::state::command::backup::JobError;
use master::state::jobs::backups::JobPhase;
use master::state::{Activation, Agent, State};
use resources::types::id::TaskId;

use super::{Parameters, SERVICE, index_of, revision_of};

/// The counters that the seeds of `corpus/data.txt` must reach together.
pub(crate) const REQUIRED: [&str; 29] = [
    "stops within the budget",
    "starts after a move",
    "starts after an update",
    "stops for a restart",
    "starts of the added instance",
    "restarts in place",
    "scale-downs",
    "resizes",
    "failed resizes",
    "finished drains",
    "overlaps of drain and drain",
    "overlaps of move and move",
    "overlaps of move and update",
    "restores",
    "steps reconcile",
    "steps keep_copy",
    "restore jobs FINISHED",
    "recover jobs FINISHED",
    "removals of backups",
    "overlaps of move and backup",
    "overlaps of update and switching job",
    "lost disks",
    "repaired machines",
    "choices against a task on a broken machine",
    "steps finish_restore by force",
    "steps recover",
    "steps keep_recovered",
    "steps replace by force",
    "steps mark_gone",
];

/// The same for the seeds of the replicated database that run by default.
pub(crate) const REQUIRED_OF_DATABASE: [&str; 9] = [
    "joins",
    "leaves",
    "stops of a voter",
    "advice without a quorum",
    "steps replace by force",
    "late steps refused",
    "clusters founded on backups",
    "backups after a replacement",
    "removals of backups",
];

/// The same for the seeds of absences that run by default.
pub(crate) const REQUIRED_OF_ABSENCES: [&str; 15] = [
    "returns within the timeout",
    "absences in maintenance",
    "absences after a drain",
    "absences beyond the timeout",
    "silent agents",
    "early steps refused",
    "reinstalls",
    "late mounts",
    "advice before a late mount",
    "hardware changes",
    "reported shortfalls",
    "refusals of gone agents",
    "adoptions",
    "steps recover",
    "steps keep_recovered",
];

/// The same for the seeds of healing that run by default.
pub(crate) const REQUIRED_OF_HEALING: [&str; 11] = [
    "cured machines",
    "rescues of Dead from Backup",
    "rescues of Dead from Members",
    "rescues of Partitioned from Backup",
    "failed for Swapped",
    "runs killed in a cycle",
    "faults of a master in a cycle",
    "faults of a master in a report",
    "faults of a master in a rescue",
    "second absences",
    "refused for the limit of cycles",
];

#[derive(Debug)]
pub(crate) struct Coverage {
    members: u64,
    pub(crate) counts: BTreeMap<String, u64>,
    /// The machine and revision of each instance's last start.
    starts: BTreeMap<u64, (u64, u64)>,
    /// The tasks that had to restart in the last state.
    restarts: BTreeSet<TaskId>,
    /// The conditions that held in the last state. Each counts when it begins to hold.
    conditions: BTreeSet<String>,
}

impl Coverage {
    pub(super) const fn new(parameters: Parameters) -> Self {
        Self {
            members: parameters.members,
            counts: BTreeMap::new(),
            starts: BTreeMap::new(),
            restarts: BTreeSet::new(),
            conditions: BTreeSet::new(),
        }
    }

    pub(crate) fn count(&mut self, name: &str) {
        self.count_if(true, name);
    }

    fn count_if(&mut self, condition: bool, name: &str) {
        if condition {
            *self.counts.entry(name.to_owned()).or_default() += 1;
        }
    }

    pub(super) fn machine_of(&self, index: u64) -> Option<u64> {
        self.starts.get(&index).map(|(machine, _)| *machine)
    }

    pub(crate) fn record_start(&mut self, machine: u64, task_id: &TaskId) {
        let (index, revision) = (index_of(task_id.as_str()), revision_of(task_id));
        let last = self.starts.insert(index, (machine, revision));
        self.count_if(last.is_some_and(|it| it.0 != machine), "starts after a move");
        self.count_if(last.is_some_and(|it| it.1 < revision), "starts after an update");
        self.count_if(index == self.members, "starts of the added instance");
    }

    pub(crate) fn record_stop(&mut self, task_id: &TaskId, needs_budget: bool) {
        self.count_if(needs_budget, "stops within the budget");
        self.count_if(self.restarts.contains(task_id), "stops for a restart");
    }

    pub(super) fn record_jobs(&mut self, state: &State) {
        let Some(service) = state.service(SERVICE) else { return };
        self.restarts.clone_from(&service.restarts);
        let tasks = state.live_tasks(service);
        let is_draining = |it: &&Agent| {
            state.is_evacuating(it) || matches!(it.activation, Activation::Draining(_))
        };
        let mut jobs: Vec<&str> = state.agents().filter(is_draining).map(|_| "drain").collect();
        jobs.extend(state.running_moves().map(|_| "move"));
        let restarting = tasks.values().find(|it| self.restarts.contains(&it.task_id));
        jobs.extend(restarting.map(|_| "restart"));
        jobs.extend(state.is_restore_open().then_some("restore"));
        jobs.extend(service.rollout.as_ref().map(|_| "update"));
        jobs.extend(state.running_jobs().any(|it| it.kind.switches()).then_some("switching job"));
        jobs.extend(state.running_jobs().any(|it| !it.kind.switches()).then_some("backup"));
        let mut conditions = BTreeSet::new();
        if state.jobs().any(|it| it.phase == JobPhase::Failed(JobError::InstanceChanged))
            && service.desired() == 0
        {
            conditions.insert("jobs ended by a deletion".to_owned());
        }
        for (at, one) in jobs.iter().enumerate() {
            conditions
                .extend(jobs[at + 1..].iter().map(|it| format!("overlaps of {one} and {it}")));
        }
        if state.agents().any(|it| matches!(it.activation, Activation::Drained(_))) {
            conditions.insert("finished drains".to_owned());
        }
        if tasks.range(service.desired()..).any(|(_, task)| task.kill.is_some()) {
            conditions.insert("scale-downs".to_owned());
        }
        (&conditions - &self.conditions).iter().for_each(|name| self.count(name));
        self.conditions = conditions;
    }
}
