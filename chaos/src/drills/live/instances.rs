//! Compares the instances of all services before and after a fault.

use std::collections::{BTreeMap, BTreeSet};

use client::latest::{DrillInstance, InstanceState, routes};
use client::{Client, Error};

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
    fn reason(&self, instance: &DrillInstance) -> Option<&'static str> {
        if self.crashing.contains(&instance.name) {
            return Some("it was crashing before the drill");
        }
        self.agents.contains(instance.agent_id.as_ref()?).then_some("its agent stopped responding")
    }
}

pub(super) async fn read(client: &Client) -> Result<Vec<DrillInstance>, Error> {
    match client.call(routes::list_drill_instances()).send().await {
        // Masters up to 0.4.0 lack the route.
        Err(Error::Refused(it)) if matches!(it.status.as_u16(), 404 | 405) => {}
        result => return result,
    }
    let services = client.call(routes::list_services()).send().await?.services;
    let moves = client.moves(&[]).await?.into_iter().filter(|it| it.ended_at.is_none());
    let moving: Vec<String> = moves.filter_map(|it| it.instance).collect();
    let crashing = client.diagnostics().await?.crashing_instances;
    Ok(services.iter().flat_map(|it| DrillInstance::all(it, &moving, &crashing)).collect())
}

pub(super) fn compare(
    before: &[DrillInstance],
    after: &[DrillInstance],
    excluded: &Excluded,
) -> Comparison {
    let after: BTreeMap<&String, &DrillInstance> = after.iter().map(|it| (&it.name, it)).collect();
    let mut found = Comparison::default();
    for old in before {
        let name = &old.name;
        let reason = excluded.reason(old);
        found.skipped.extend(reason.map(|reason| format!("{name}: {reason}")));
        if reason.is_some() || old.state != InstanceState::Running {
            continue;
        }
        match after.get(name).and_then(|new| has_restarted(old, new)) {
            Some(has_restarted) => {
                found.checked += 1;
                found.restarts.extend(has_restarted.then(|| format!("{name} was restarted")));
            }
            None => found.skipped.push(format!("{name}: an operator changed it meanwhile")),
        }
    }
    found
}

/// Returns `None` if an operator has ended the instance's process.
fn has_restarted(old: &DrillInstance, new: &DrillInstance) -> Option<bool> {
    // An agent without a leader restarts an instance as the same task.
    let has_failed = new.failed_task_id == old.task_id
        && (new.failed_task_id != old.failed_task_id || new.failures > old.failures);
    let is_same = new.task_id == old.task_id && !has_failed && new.state != InstanceState::Stopping;
    // Only an operator takes an instance to another agent.
    let is_ordered = old.changing
        || new.changing
        || new.revision != old.revision
        || new.agent_id != old.agent_id;
    (is_same || !is_ordered).then_some(!is_same)
}

#[cfg(test)]
mod tests {
    use client::latest::build;

    use super::*;

    #[test]
    fn only_restarts_that_nobody_ordered_count() {
        let instance = |task: &str, agent: &str, crashed: &str, changing: bool| {
            build!(DrillInstance {
                state: InstanceState::Running,
                agent_id: Some(agent.to_owned()),
                task_id: Some(task.to_owned()),
                failed_task_id: Some(crashed.to_owned()),
                changing,
            })
        };
        let old = instance("t1", "S0", "t0", false);
        for (new, expected) in [
            (instance("t1", "S0", "t0", true), Some(false)),
            (instance("t1", "S0", "t1", false), Some(true)),
            (instance("t2", "S0", "t0", false), Some(true)),
            (instance("t2", "S0", "t0", true), None),
            (instance("t2", "S1", "t0", false), None),
        ] {
            assert_eq!(has_restarted(&old, &new), expected, "{new:?}");
        }
    }
}
