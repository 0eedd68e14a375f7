//! The fields of Mesos' unversioned endpoints that the CLI and the web UI read. Mesos defines their
//! meaning. Times are in seconds since 1970. Calls and events of the v1 API have protobuf types.

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::{DurationInfo, Id, Label, Resource, Scalar};

/// Amounts by resource name: a number, or a text such as `[31000-32000]`.
pub type Amounts = serde_json::Map<String, Value>;

/// An object with the JSON that it was read from. It serializes as that JSON, so that keys and
/// states that this build does not know are kept.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Raw<T> {
    /// The known fields.
    #[serde(skip)]
    pub value: T,
    /// The object as it was sent.
    pub json: Value,
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Raw<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        Ok(Self { value: T::deserialize(&json).map_err(D::Error::custom)?, json })
    }
}

impl<T> std::ops::Deref for Raw<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

views! {
    /// The response of `/slaves`.
    Slaves at "/slaves" { slaves: Vec<Raw<Slave>>, unreachable_slaves: Vec<Raw<Slave>> }
    /// An agent.
    Slave {
        id: String, hostname: String, pid: String, active: bool,
        resource_version: Option<u64>, resources: Amounts, unreserved_resources: Amounts,
        reserved_resources_full: BTreeMap<String, Vec<Resource>>,
        unreserved_resources_full: Vec<Resource>,
    }

    /// The response of `/frameworks`.
    Frameworks at "/frameworks" {
        frameworks: Vec<Raw<Framework>>, completed_frameworks: Vec<Raw<Framework>>,
    }
    /// A framework. It has `roles` with the capability `MULTI_ROLE`, and otherwise `role`.
    Framework {
        id: String, name: String, active: bool, user: String, principal: String, hostname: String,
        role: Option<String>, roles: Vec<String>, capabilities: Vec<String>,
        registered_time: Option<f64>, failover_timeout: f64,
        used_resources: Amounts, offered_resources: Amounts,
        tasks: Vec<Task>, executors: Vec<Executor>, offers: Vec<Offer>,
    }
    /// A running executor.
    Executor { executor_id: String, slave_id: String }
    /// An outstanding offer.
    Offer { id: String, resources: Amounts }

    /// The response of `/tasks`.
    Tasks at "/tasks" { tasks: Vec<Raw<Task>> }
    /// A task. `executor_id` is empty for a command task, and `statuses` holds the latest status.
    Task {
        id: String, name: String, state: String, role: String, user: String,
        framework_id: String, executor_id: String, slave_id: String,
        resources: Amounts, limits: Amounts, labels: Vec<Label>, statuses: Vec<TaskStatus>,
    }
    /// A status update.
    TaskStatus { timestamp: f64, healthy: Option<bool>, container_status: ContainerStatus }
    /// The container of a task.
    ContainerStatus { container_id: Option<ContainerId> }
    /// The id of a container. A nested container has a parent.
    ContainerId { value: String, parent: Option<Box<ContainerId>> }

    /// The response of `/roles`.
    Roles at "/roles" { roles: Vec<Raw<Role>> }
    /// A role. Its amounts include those of its descendants.
    Role {
        name: String, weight: f64, guarded: bool, frameworks: Vec<String>, quota: RoleQuota,
        reserved: Amounts, allocated: Amounts, offered: Amounts,
    }
    /// The quota of a role and its consumption.
    RoleQuota { guarantee: Amounts, limit: Amounts, consumed: Amounts }
    /// The response of `/quota`. Mesos before 1.9 sends only `infos`.
    Quotas at "/quota" { configs: Option<Vec<Raw<QuotaConfig>>>, infos: Vec<QuotaInfo> }
    /// A quota.
    QuotaConfig {
        role: String, guarantees: BTreeMap<String, Scalar>, limits: BTreeMap<String, Scalar>,
    }
    /// A quota whose guarantee is also its limit.
    QuotaInfo { role: String, guarantee: Vec<Guarantee> }
    /// The guaranteed amount of one resource.
    Guarantee { name: String, scalar: Option<Scalar> }
    /// An element of the response of `/weights`.
    Weight at "/weights" { role: String, weight: f64 }

    /// The response of `/maintenance/schedule`.
    Schedule at "/maintenance/schedule" { windows: Vec<Raw<Window>> }
    /// A maintenance window.
    Window { machine_ids: Vec<Raw<MachineId>>, unavailability: Unavailability }
    /// An interval, which has no end without `duration`.
    Unavailability { start: Option<DurationInfo>, duration: Option<DurationInfo> }
    /// A machine.
    MachineId { hostname: Option<String>, ip: Option<String> }
    /// The response of `/maintenance/status`.
    MaintenanceStatus at "/maintenance/status" {
        draining_machines: Vec<DrainingMachine>, down_machines: Vec<Raw<MachineId>>,
    }
    /// A machine that is scheduled for maintenance.
    DrainingMachine { id: MachineId, statuses: Vec<InverseOfferStatus> }
    /// A framework's response to an inverse offer.
    InverseOfferStatus { framework_id: Option<Id>, status: String }

    /// The response of an agent's `/state`.
    AgentState at "/state" { id: Option<String>, applied_seq: Option<u64> }
    /// An element of the response of an agent's `/files/browse`.
    File at "/files/browse" { path: String, size: f64, mode: String, uid: String, mtime: f64 }
    /// The response of an agent's `/files/read`. Without a requested offset, `offset` is the size.
    FilePart at "/files/read" { data: String, offset: u64 }
}

impl Task {
    /// The agent's endpoint that streams a task's output.
    pub const LOG_PATH: &str = "/files/log";

    /// Returns the task's container, if its latest status names one.
    #[must_use]
    pub fn container_id(&self) -> Option<&ContainerId> {
        self.statuses.first()?.container_status.container_id.as_ref()
    }

    /// Returns the parameters of [`Self::LOG_PATH`] that select this task.
    #[must_use]
    pub fn log_query(&self) -> [(&'static str, &str); 4] {
        let root = std::iter::successors(self.container_id(), |it| it.parent.as_deref()).last();
        [
            ("framework_id", &self.framework_id),
            ("task_id", &self.id),
            ("executor_id", &self.executor_id),
            ("container_id", root.map_or("", |it| &it.value)),
        ]
    }
}
