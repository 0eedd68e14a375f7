//! The JSON objects of the unversioned endpoints. See docs/mesos/operator-api.md.
//!
//! - `slave.rs`, `framework.rs`, `executor.rs`: one object type each
//! - `task.rs`: task counts by state
//! - `stored_info.rs`: decodes the stored protobuf messages of frameworks

mod executor;
pub(crate) mod framework;
mod slave;
pub(crate) mod stored_info;
pub(crate) mod task;

use resources::format::wire::ResourceForm;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{ClusterId, MasterId};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Serialize, Serializer};

use crate::config::Address;
use crate::state::agents::Agent;

pub(crate) use proto::convert::render::{Amount, Summary};
pub(crate) use slave::{Detail, RecoveredSlave, Slave};

/// Serializes an iterator as a list without collecting it.
pub(crate) fn lazily<I>(elements: impl Fn() -> I) -> impl Serialize
where
    I: IntoIterator<Item: Serialize>,
{
    Lazily(elements)
}

struct Lazily<F>(F);

impl<F: Fn() -> I, I: IntoIterator<Item: Serialize>> Serialize for Lazily<F> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq((self.0)())
    }
}

/// Returns an agent's libprocess PID, from which Mesos tools parse host and port.
pub(crate) fn pid(agent: &Agent) -> String {
    format!("slave(1)@{}", authority(&agent.info.host, agent.info.port))
}

/// Returns `<cluster id>-M<id>`, or an empty string until the cluster is formed.
pub(crate) fn master_id(cluster_id: Option<&ClusterId>, master_id: MasterId) -> String {
    cluster_id.map(|cluster_id| format!("{cluster_id}-M{master_id}")).unwrap_or_default()
}

/// Returns a master's libprocess PID.
pub(crate) fn master_pid(advertise: &Address) -> String {
    format!("master@{advertise}")
}

/// Returns `host:port`, with brackets around an IPv6 address.
pub(crate) fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Converts resources to the endpoint format.
pub(crate) fn to_forms(resources: &Resources) -> Vec<ResourceForm> {
    resources.iter().map(super::typed::resource).collect()
}

/// Returns a resource allocated to a role.
pub(crate) fn allocated(resource: &Resource, role: &Role) -> Resource {
    resource.clone().allocated_to(role)
}

/// Converts a wall time to seconds since the Unix epoch.
pub(crate) fn seconds(at: Timestamp) -> f64 {
    at.since(Timestamp::default()).as_secs_f64()
}

#[cfg(test)]
pub(crate) mod tests;
