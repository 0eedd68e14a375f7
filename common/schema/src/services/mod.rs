//! Services: their definitions, their status and the calls that change them.
//!
//! - `keys.rs`: the values of a definition's keys for processes, files and backups
//! - `extended.rs`: definitions and statuses with the keys that are newer than 0.3.0
//! - `history.rs`: earlier definitions, and files with several services
//! - `activity.rs`: usage, events and targets for Prometheus
//! - `secrets.rs`: secrets and their keys

mod activity;
mod extended;
mod history;
mod keys;
mod secrets;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Number;
use utoipa::ToSchema;

pub use self::activity::*;
pub use self::extended::*;
pub use self::history::*;
pub use self::keys::*;
pub use self::secrets::*;

/// A service file in its canonical form. Requests may also use YAML and the file's short forms.
/// In Rust, [`ExtendedDefinition`] has the keys that are newer than 0.3.0.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceDefinition {
    /// The service's name.
    pub name: String,
    /// The role that its resources are reserved for.
    pub role: String,
    /// The number of instances. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instances: Option<u32>,
    /// The user that runs the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// A container image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// A shell command. Required without `argv` and `image`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Environment variables.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Files to fetch into the sandbox.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uris: Vec<ServiceUri>,
    /// The resources of each instance.
    pub resources: ServiceResources,
    /// The names of the ports that each instance gets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<String>,
    /// The volumes of each instance.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<ServiceVolume>,
    /// The health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub health: Option<HealthCheck>,
    /// Constraints on the agents.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub placement: Option<Placement>,
    /// Whether instances start only once all are placed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wait_for_peers: bool,
    /// The time between SIGTERM and SIGKILL.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(examples("30s"))]
    pub stop_grace: Option<String>,
    /// Voluntary stops wait while this many instances are down or unhealthy. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1)]
    pub max_unavailable: Option<u32>,
    /// A command that runs without a shell. A file writes it as a list under `command`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub argv: Vec<ServiceValue>,
    /// Arguments for the command, or for the entry point of the image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<ServiceValue>,
    /// Variables from secrets and templates. A file writes them under `env`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env_from: BTreeMap<String, ServiceValue>,
    /// The fixed numbers of `ports`. A file writes `ports` as a mapping.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub port_numbers: BTreeMap<String, u16>,
    /// The disks of `volumes` by name. A file writes `disk` in the volume.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volume_disks: BTreeMap<String, String>,
    /// Files to write before each start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<ServiceFile>,
    /// Steps that run in order before each start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub init: Vec<ServiceProcess>,
    /// Processes that run beside the command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sidecars: Vec<ServiceProcess>,
    /// The readiness check.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub ready: Option<ReadyCheck>,
    /// How an instance is stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub stop: Option<ServiceStop>,
    /// `serial`, or by default `parallel`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<String>,
    /// The services that must be ready before this one starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// Limits such as `nofile`, each a number or `unlimited`, and the size `shm`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, String>,
    /// Additional Linux capabilities, such as `IPC_LOCK`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capabilities: Vec<String>,
    /// Backups of the instances.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub backup: Option<ServiceBackup>,
}

/// A file to fetch.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceUri {
    /// A URL, or a path on the agent.
    pub value: String,
    /// Whether to make it executable. The default is false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub executable: Option<bool>,
    /// Whether to unpack an archive. The default is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extract: Option<bool>,
    /// Whether to use the agent's cache. The default is false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<bool>,
    /// Its name in the sandbox.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_file: Option<String>,
}

/// The resources of one instance. At least one is required.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceResources {
    /// The number of CPUs.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<f64>)]
    pub cpus: Option<Number>,
    /// Memory, such as `256MiB`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mem: Option<String>,
    /// Space for the sandbox, such as `1GiB`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
    /// A whole number of GPUs.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<f64>)]
    pub gpus: Option<Number>,
    /// Other scalar resources.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, f64>)]
    pub custom: BTreeMap<String, Number>,
}

/// A volume of each instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceVolume {
    /// Its name within the service.
    pub name: String,
    /// The path at which the task sees it. The default is its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// A size such as `1GiB`.
    pub size: String,
}

/// A health check with exactly one of `tcp`, `http` and `command`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HealthCheck {
    /// The name of a port that must accept connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp: Option<String>,
    /// A request that must succeed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub http: Option<HttpProbe>,
    /// A shell command that must succeed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The time between checks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(examples("30s"))]
    pub interval: Option<String>,
    /// The time limit of one check.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(examples("30s"))]
    pub timeout: Option<String>,
    /// The time after the start in which failures do not count.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(examples("30s"))]
    pub grace: Option<String>,
    /// The number of consecutive failures that ends the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failures: Option<u32>,
}

/// The request of a health check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HttpProbe {
    /// The name of a port.
    pub port: String,
    /// The default is `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// Constraints on the agents of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Placement {
    /// `agent`, or the attribute over whose values the instances are spread.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<String>,
    /// Attributes that an agent must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
}

/// The services that the caller may view.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceList {
    /// The services.
    pub services: Vec<ServiceStatus>,
}

/// A service with its instances. [`ServiceReport`] has the keys that are newer than 0.3.0.
pub type ServiceStatus = ServiceStatusWith<ServiceDefinition>;

/// A service with its instances.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = ServiceStatus)]
pub struct ServiceStatusWith<D> {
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
    #[schema(value_type = ServiceDefinition)]
    pub definition: D,
    /// The instances that are desired or still have a task.
    pub instances: Vec<InstanceStatus>,
    /// Volumes that no desired instance uses.
    pub kept_volumes: Vec<KeptVolume>,
}

impl<D> ServiceStatusWith<D> {
    /// Returns the state to display: `stopped`, or else `state`.
    #[must_use]
    pub const fn shown_state(&self) -> &'static str {
        if self.stopped { "stopped" } else { self.state.as_str() }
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

/// An instance of a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct InstanceStatus {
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

impl InstanceStatus {
    /// The end of `reason` while the instance's agent has yet to find a new leader.
    pub const RECONNECTING: &str = "is reconnecting after a change of leader";

    /// Returns the state to display: `stopped`, or else `state`.
    #[must_use]
    pub const fn shown_state(&self) -> &'static str {
        if self.stopped { "stopped" } else { self.state.as_str() }
    }
}

/// The last task of an instance that ended without being asked to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct InstanceExit {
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
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct KeptVolume {
    /// Its persistence id.
    pub id: String,
    /// Its agent.
    pub agent_id: String,
    /// Its size.
    pub size_mb: i64,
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
