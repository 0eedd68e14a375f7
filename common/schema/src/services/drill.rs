//! The instances as a live drill sees them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{InstanceState, InstanceStatus, ServiceState, ServiceStatus};

/// The role of a live drill's canaries.
pub const DRILL_ROLE: &str = "holdfast-drill";

/// The part of an instance's status that shows whether a failover has restarted it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DrillInstance {
    /// `<service>-<index>`.
    pub name: String,
    /// Its state.
    pub state: InstanceState,
    /// The revision of its service.
    pub revision: u64,
    /// Its agent, once it is placed.
    pub agent_id: Option<String>,
    /// Its current task.
    pub task_id: Option<String>,
    /// Its last task that ended without being asked to.
    pub failed_task_id: Option<String>,
    /// The number of its recent failures.
    pub failures: u32,
    /// Whether it has failed recently, or is in a crash loop.
    pub crashing: bool,
    /// Whether an operator is updating, moving, stopping or removing it.
    pub changing: bool,
}

impl DrillInstance {
    /// Describes a service's instances, given the names of those that move or are in a crash loop.
    #[must_use]
    pub fn all(service: &ServiceStatus, moving: &[String], crashing: &[String]) -> Vec<Self> {
        let describe = |it: &InstanceStatus| Self {
            name: it.name.clone(),
            state: it.state,
            revision: service.revision,
            agent_id: it.agent_id.clone(),
            task_id: it.task_id.clone(),
            failed_task_id: it.last_exit.as_ref().map(|exit| exit.task_id.clone()),
            failures: it.failures,
            crashing: it.failures > 0 || crashing.contains(&it.name),
            changing: matches!(service.state, ServiceState::Updating | ServiceState::Deleting)
                || it.stopped
                || it.index >= service.desired
                || moving.contains(&it.name),
        };
        service.instances.iter().map(describe).collect()
    }
}
