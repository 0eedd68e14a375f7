//! Converts heartbeats. Entries beyond their limits are dropped.

use agent_protocol::heartbeat::{Disk, Heartbeat};
use agent_protocol::usage::{REPORTED_DISKS_MAX, REPORTED_TASKS_MAX};
use resources::task::ExecutorName;
use resources::types::id::{ExecutorId, FrameworkId};

use super::id;
use crate::convert::InvalidWire;
use crate::holdfast::agent as wire;

pub(super) fn to_wire(heartbeat: &Heartbeat) -> wire::Heartbeat {
    let disks = heartbeat.hung_disks.iter().take(REPORTED_DISKS_MAX).cloned();
    let instances = heartbeat.stalled_instances.iter().take(REPORTED_TASKS_MAX);
    let instances = instances.map(|name| wire::heartbeat::Instance {
        framework_id: name.framework_id.to_string(),
        executor_id: name.executor_id.to_string(),
    });
    wire::Heartbeat {
        hung_disks: disks.map(|Disk { root, path }| wire::heartbeat::Disk { root, path }).collect(),
        is_stalled: heartbeat.is_stalled,
        sent_at_ms: heartbeat.sent_at_ms,
        stalled_instances: instances.collect(),
    }
}

pub(super) fn from_wire(heartbeat: wire::Heartbeat) -> Result<Heartbeat, InvalidWire> {
    let disks = heartbeat.hung_disks.into_iter().take(REPORTED_DISKS_MAX);
    let instances = heartbeat.stalled_instances.into_iter().take(REPORTED_TASKS_MAX).map(|it| {
        let framework_id = id("framework_id", FrameworkId::parse(it.framework_id))?;
        let executor_id = id("executor_id", ExecutorId::parse(it.executor_id))?;
        Ok(ExecutorName { framework_id, executor_id })
    });
    Ok(Heartbeat {
        hung_disks: disks.map(|it| Disk { root: it.root, path: it.path }).collect(),
        is_stalled: heartbeat.is_stalled,
        sent_at_ms: heartbeat.sent_at_ms,
        stalled_instances: instances.collect::<Result<_, InvalidWire>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_round_trip() {
        let disks = [None, Some("ssd".to_owned())].map(|root| Disk { root, path: "/w".to_owned() });
        let instance = ExecutorName {
            framework_id: FrameworkId::parse("f").unwrap(),
            executor_id: ExecutorId::parse("db-0.1.7").unwrap(),
        };
        let (hung_disks, stalled_instances) = (disks.into(), [instance].into());
        for it in [
            Heartbeat::default(),
            Heartbeat { hung_disks, is_stalled: true, stalled_instances, sent_at_ms: Some(1) },
        ] {
            assert_eq!(from_wire(to_wire(&it)), Ok(it));
        }
    }
}
