//! What readers are shown of the messages that are kept as they came. These types have only those
//! fields, so that the others are skipped and cost nothing. Next: `resource.rs`.

use std::collections::BTreeMap;

use prost::Message;
use resources::task::TaskStatus;

use crate::mesos::v1;

/// A part of `mesos.v1.TaskInfo`.
#[derive(Message)]
pub struct GivenTask {
    #[prost(message, optional, tag = "5")]
    executor: Option<Executor>,
    #[prost(message, optional, tag = "7")]
    command: Option<Command>,
    /// How its health is checked.
    #[prost(message, optional, boxed, tag = "8")]
    pub health_check: Option<Box<v1::HealthCheck>>,
    /// What it runs in.
    #[prost(message, optional, boxed, tag = "9")]
    pub container: Option<Box<v1::ContainerInfo>>,
    /// Its framework's marks.
    #[prost(message, optional, tag = "10")]
    pub labels: Option<v1::Labels>,
    /// How it is found.
    #[prost(message, optional, boxed, tag = "11")]
    pub discovery: Option<Box<v1::DiscoveryInfo>>,
    /// How it is ended.
    #[prost(message, optional, tag = "12")]
    pub kill_policy: Option<v1::KillPolicy>,
    /// The most that it may use, by resource.
    #[prost(btree_map = "string, message", tag = "15")]
    pub limits: BTreeMap<String, v1::value::Scalar>,
}

#[derive(Message)]
struct Executor {
    #[prost(message, optional, tag = "7")]
    command: Option<Command>,
}

#[derive(Message)]
struct Command {
    #[prost(string, optional, tag = "5")]
    user: Option<String>,
}

impl GivenTask {
    /// Of a stored message. One that cannot be read is empty: it was checked when it came.
    #[must_use]
    pub fn of(stored: &[u8]) -> Self {
        Self::decode(stored).unwrap_or_default()
    }

    /// Whom it says that it runs as; as its framework's user when nobody.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        let of_executor = self.executor.as_ref().and_then(|executor| executor.command.as_ref());
        self.command.iter().chain(of_executor).find_map(|command| command.user.as_deref())
    }
}

/// A part of `mesos.v1.TaskStatus`.
#[derive(Message)]
pub(super) struct GivenStatus {
    #[prost(message, optional, tag = "12")]
    pub(super) labels: Option<v1::Labels>,
    #[prost(message, optional, boxed, tag = "13")]
    pub(super) container_status: Option<Box<v1::ContainerStatus>>,
    #[prost(message, optional, tag = "15")]
    pub(super) check_status: Option<v1::CheckStatusInfo>,
    #[prost(message, optional, tag = "16")]
    pub(super) limitation: Option<v1::TaskResourceLimitation>,
}

impl GivenStatus {
    /// Of a status on record.
    pub(super) fn of(status: &TaskStatus) -> Self {
        Self::decode(status.wire.as_bytes()).unwrap_or_default()
    }
}
