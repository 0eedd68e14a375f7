//! The facts that `holdfast doctor` needs and that no list has.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The certificate that a process presents.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Certificate {
    /// An agent's id, or a master's listener: `public` or `peer`.
    pub name: String,
    /// The Unix time at which it or one of its issuers expires.
    pub expires_at: u64,
    /// The host at which the process is reached, if the certificate does not name it.
    pub uncertified_host: Option<String>,
}

/// The leader's knowledge of faults. Each list has at most 100 entries of a kind.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Diagnostics {
    /// The agents' certificates that expire first, and those that name the wrong host.
    pub certificates: Vec<Certificate>,
    /// The agents' fullest disks, and those that cannot be measured.
    pub disks: Vec<AgentDisk>,
    /// Connected agents that have reported neither disks nor a certificate.
    pub unreported_agents: Vec<String>,
    /// The number of services that the caller may not view.
    pub services_hidden: usize,
    /// The number of services without a healthy instance, including hidden ones.
    pub services_down: usize,
    /// Services whose principal may no longer start their instances.
    pub unauthorized_services: Vec<UnauthorizedService>,
    /// Instances that keep exiting, even if they are healthy in between.
    pub crashing_instances: Vec<String>,
    /// Services that have reservations but no definition, as after a restore.
    pub undefined_services: Vec<String>,
    /// Instances with two copies of a volume outside the trash.
    pub ambiguous_instances: Vec<String>,
    /// Volumes whose latest resize failed within the last hour.
    pub failed_resizes: Vec<FailedResize>,
    /// Whether a restore or recovery of the masters has yet to be finished.
    pub restore_open: bool,
}

/// The file system of an agent's work directory or of one of its disk roots.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AgentDisk {
    /// The agent.
    pub agent_id: String,
    /// The directory.
    pub path: String,
    /// The share in use, by bytes or by inodes. Null if it cannot be measured.
    pub used_percent: Option<u64>,
}

/// A service whose instances will not start again after they exit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct UnauthorizedService {
    /// The service's name.
    pub name: String,
    /// The missing permission.
    pub reason: String,
}

/// A resize that failed on the agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FailedResize {
    /// The agent.
    pub agent_id: String,
    /// The volume's role.
    pub role: String,
    /// The volume's persistence id.
    pub id: String,
    /// The agent's error.
    pub reason: String,
}
