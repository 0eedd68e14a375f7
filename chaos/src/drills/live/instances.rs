//! Compares the instances of all services before and after a fault.

use std::collections::BTreeSet;

use client::schema::{
    FullInstanceStatus, FullServiceStatus, InstanceState, MoveStatus, ServiceState,
};

#[derive(Debug, Default)]
pub(super) struct Comparison {
    pub(super) checked: usize,
    pub(super) restarts: Vec<String>,
    /// The instances whose restart would not be due to the fault.
    pub(super) skipped: Vec<String>,
}

/// What may restart instances whether or not there is a failover.
#[derive(Debug, Default)]
pub(super) struct Excluded {
    /// The instances that were crashing before the drill.
    pub(super) crashing: BTreeSet<String>,
    /// The agents that have stopped responding during it.
    pub(super) agents: BTreeSet<String>,
}

impl Excluded {
    fn reason(&self, instance: &FullInstanceStatus) -> Option<&'static str> {
        if self.crashing.contains(&instance.name) {
            return Some("it was crashing before the drill");
        }
        self.agents.contains(instance.agent_id.as_ref()?).then_some("its agent stopped responding")
    }
}

pub(super) fn compare(
    before: &[FullServiceStatus],
    after: &[FullServiceStatus],
    moves: &[MoveStatus],
    excluded: &Excluded,
) -> Comparison {
    let mut found = Comparison::default();
    for service in before {
        let is_steady = |it: &FullServiceStatus| {
            !matches!(it.state, ServiceState::Updating | ServiceState::Deleting)
        };
        let now = after.iter().find(|it| it.name == service.name);
        let is_updated = !is_steady(service)
            || now.is_none_or(|it| !is_steady(it) || it.revision != service.revision);
        for old in &service.instances {
            let name = &old.name;
            let reason = excluded.reason(old);
            found.skipped.extend(reason.map(|reason| format!("{name}: {reason}")));
            if reason.is_some() || old.state != InstanceState::Running {
                continue;
            }
            let new = now.filter(|it| old.index < it.desired);
            let new = new.and_then(|it| it.instances.iter().find(|it| it.name == *name));
            let is_moving =
                moves.iter().any(|it| it.ended_at.is_none() && it.instance.as_ref() == Some(name));
            match has_restarted(old, new, is_updated || is_moving) {
                Some(has_restarted) => {
                    found.checked += 1;
                    found.restarts.extend(has_restarted.then(|| format!("{name} was restarted")));
                }
                None => found.skipped.push(format!("{name}: an operator changed it meanwhile")),
            }
        }
    }
    found
}

/// Returns `None` if an operator has ended the instance's process.
fn has_restarted(
    old: &FullInstanceStatus,
    new: Option<&FullInstanceStatus>,
    is_changed: bool,
) -> Option<bool> {
    let new = new?;
    // An agent without a leader restarts an instance as the same task.
    let new_exit = new.last_exit.as_ref().filter(|_| new.last_exit != old.last_exit);
    let is_same = new.task_id == old.task_id
        && new_exit.is_none_or(|it| Some(&it.task_id) != old.task_id.as_ref())
        && new.state != InstanceState::Stopping;
    // Only an operator takes an instance to another agent.
    let is_ordered = is_changed || new.stopped || new.agent_id != old.agent_id;
    (is_same || !is_ordered).then_some(!is_same)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_restarts_that_nobody_ordered_count() {
        let instance = |task: &str, agent: &str, crashed: &str| -> FullInstanceStatus {
            let status = json!({
                "name": "db-0", "index": 0, "state": "running", "healthy": true, "up_to_date": true,
                "agent_id": agent, "ports": {}, "task_id": task, "volumes": [], "failures": 0,
                "last_exit": {"task_id": crashed, "agent_id": agent, "state": "", "message": ""},
            });
            serde_json::from_value(status).unwrap()
        };
        let old = instance("t1", "S0", "t0");
        for (new, is_changed, expected) in [
            (instance("t1", "S0", "t0"), true, Some(false)),
            (instance("t1", "S0", "t1"), false, Some(true)),
            (instance("t2", "S0", "t0"), false, Some(true)),
            (instance("t2", "S0", "t0"), true, None),
            (instance("t2", "S1", "t0"), false, None),
        ] {
            assert_eq!(has_restarted(&old, Some(&new), is_changed), expected, "{new:?}");
        }
    }
}
