//! Services: their definitions, their status and the calls that change them.
//!
//! - `definition.rs`: the keys of a definition
//! - `history.rs`: earlier definitions, and files with several services
//! - `activity.rs`: usage, events and targets for Prometheus
//! - `drill.rs`: the instances as a live drill sees them
//! - `secrets.rs`: secrets and their keys

mod activity;
mod definition;
mod drill;
mod history;
mod secrets;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

pub use self::activity::*;
pub use self::definition::*;
pub use self::drill::*;
pub use self::history::*;
pub use self::secrets::*;

/// A service with its instances.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ServiceStatus {
    /// The service's name.
    pub name: String,
    /// The DNS name of its ready instances.
    pub dns_name: Option<String>,
    /// Its role.
    pub role: String,
    /// The principal that its scheduler acts as.
    pub principal: Option<String>,
    /// Grows with each update that restarts instances.
    pub revision: u64,
    /// The framework of its tasks.
    pub framework_id: String,
    /// Its overall state.
    pub state: ServiceState,
    /// The cause of a state other than `ready`.
    pub reason: Option<String>,
    /// Whether an operator has stopped all instances, and their tasks have ended.
    #[serde(default)]
    pub stopped: bool,
    /// Whether it is ready, apart from the instances that an operator has stopped.
    #[serde(default)]
    pub settled: bool,
    /// The number of instances wanted.
    pub desired: u32,
    /// The number of instances that run.
    pub running: usize,
    /// The number of healthy instances.
    pub ready: usize,
    /// The current definition.
    pub definition: ServiceDefinition,
    /// The instances that are desired or still have a task.
    pub instances: Vec<InstanceStatus>,
    /// Volumes that no desired instance uses.
    pub kept_volumes: Vec<KeptVolume>,
    /// The instances that pass the `primary` check, if the service has one. The primary's name has
    /// an address only if there is exactly one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primaries: Option<Vec<String>>,
    /// The keys of a newer release.
    #[serde(flatten)]
    #[schema(ignore)]
    pub unknown: BTreeMap<String, Value>,
}

impl ServiceStatus {
    /// Returns the state to display: `stopped`, or else `state`.
    #[must_use]
    pub const fn shown_state(&self) -> &'static str {
        if self.stopped { "stopped" } else { self.state.as_str() }
    }

    /// Describes the primary, if the service has a check for it.
    #[must_use]
    pub fn shown_primary(&self) -> Option<String> {
        Some(match &self.primaries.as_ref()?[..] {
            [] => "none passes the check".to_owned(),
            [one] => format!("{one}, as primary.{}.holdfast", self.name),
            all => format!("none, because several pass the check: {}", all.join(", ")),
        })
    }
}

string_enum! {
    /// The state of a service.
    ServiceState {
        /// All desired instances are healthy on the current revision, and no other runs.
        Ready = "ready",
        /// Instances are being placed, started or removed.
        Deploying = "deploying",
        /// Instances are restarting in turn on a new revision.
        Updating = "updating",
        /// An update has stopped, because an instance fails on the new revision.
        Halted = "halted",
        /// An instance fails, is stopped or waits for its agent.
        Degraded = "degraded",
        /// The service is being deleted.
        Deleting = "deleting",
    } else Deploying
}

string_enum! {
    /// The state of an instance.
    InstanceState {
        /// It needs an offer.
        Pending = "pending",
        /// Its task is launched and does not run yet.
        Starting = "starting",
        /// Its task runs.
        Running = "running",
        /// Its task is being stopped.
        Stopping = "stopping",
        /// It has failed repeatedly and restarts after a delay.
        Backoff = "backoff",
        /// It waits for its agent, its previous task, other instances or an operator.
        Waiting = "waiting",
    } else Waiting
}

versioned! {
    mod released_services { use crate::released::ServiceStatus; }

    /// An instance of a service.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct InstanceStatus {
        /// `<service>-<index>`.
        pub name: String,
        /// Its number, from 0.
        pub index: u32,
        /// Its state.
        pub state: InstanceState,
        /// Whether an operator has stopped it, and its task has ended.
        #[serde(default)]
        pub stopped: bool,
        /// Whether it runs and passes its health and readiness checks.
        pub healthy: bool,
        /// Whether it is on the current revision.
        pub up_to_date: bool,
        /// Its agent, once it is placed.
        pub agent_id: Option<String>,
        /// The host at which its ports are reached.
        pub host: Option<String>,
        /// Its DNS name, once it is placed.
        pub dns_name: Option<String>,
        /// Its port numbers by name.
        pub ports: BTreeMap<String, u64>,
        /// Its current task.
        pub task_id: Option<String>,
        /// The ids of its volumes.
        pub volumes: Vec<String>,
        /// The cause of a delay or failure.
        pub reason: Option<String>,
        /// The number of its recent failures.
        pub failures: u32,
        /// The starts that its health check has cut short. Each has doubled its grace period.
        #[serde(default)]
        pub slow_starts: u32,
        /// Its last failure.
        pub last_exit: Option<InstanceExit>,
    }

    /// The last task of an instance that ended without being asked to.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct InstanceExit {
        /// The task.
        pub task_id: String,
        /// The agent that has its sandbox.
        pub agent_id: String,
        /// Its final state, such as `TASK_FAILED`.
        pub state: String,
        /// The message of its last status update.
        pub message: String,
    }

    /// A volume that no desired instance uses.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct KeptVolume {
        /// Its persistence id.
        pub id: String,
        /// Its agent.
        pub agent_id: String,
        /// Its size.
        pub size_mb: i64,
    }

    /// The services that the caller may view.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct ServiceList {
        /// The services.
        pub services: Vec<ServiceStatus>,
    }
}

impl InstanceStatus {
    /// The end of `reason` while the instance's agent has yet to find a new leader.
    pub const RECONNECTING: &str = "is reconnecting after a change of leader";

    /// Returns the state to display: `stopped`, or else `state`.
    #[must_use]
    pub const fn shown_state(&self) -> &'static str {
        if self.stopped { "stopped" } else { self.state.as_str() }
    }
}

/// Changes the number of instances.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScaleService {
    /// The new number.
    pub instances: u32,
}

/// Restarts instances in turn.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestartService {
    /// One instance, such as `cache-0`. By default all restart.
    pub instance: Option<String>,
}

/// The instances to stop or start.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct InstanceChoice {
    /// One instance, such as `cache-0`. The default is the whole service.
    pub instance: Option<String>,
}

/// Gives up an instance's reservations and volumes, and places it again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceInstance {
    /// The instance, such as `cache-0`.
    pub instance: String,
}

/// The result of a change to a service, or of its dry run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceResponse {
    /// The service's name.
    pub name: String,
    /// The effect on the service.
    pub change: ServiceChange,
    /// The revision after the change.
    pub revision: u64,
    /// One line for each difference, without the values of environment variables.
    pub differences: Vec<String>,
    /// Whether nothing was changed.
    pub dry_run: bool,
}

string_enum! {
    /// The effect of a call on a service.
    ServiceChange {
        Created = "created",
        Updated = "updated",
        Unchanged = "unchanged",
        Deleted = "deleted",
    } else Updated
}
