//! The facts that `holdfast doctor` needs and that no list has.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::advice::{Step, Steps};

/// The settings of one master that all masters should share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct MasterSettings {
    /// The effective value of each flag, for comparison with other masters. A path or an address is
    /// `set` or `unset`. ACLs, hosts and the names of principals are digests. Secrets are left out.
    pub values: BTreeMap<String, String>,
    /// The version of the shared settings that it has stored for its next start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_version: Option<u64>,
    /// The shared settings that it does not use yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending: Option<crate::PendingSettings>,
}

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

versioned! {
    mod released_diagnostics {}

    /// The leader's knowledge of faults. Each list has at most 100 entries of a kind.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct Diagnostics {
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
    } + {
        /// The steps against faults that concern data. Absent in earlier releases.
        pub remedies: Option<Vec<Remedy>>,
        /// The instances whose health is misleading, by their names. At most 1,000.
        #[serde(default)]
        pub causes: BTreeMap<String, InstanceCause>,
        /// The disks that return errors or are read-only.
        #[serde(default)]
        pub failed_disks: Vec<FailedDisk>,
        /// The signs that frameworks are stuck.
        #[serde(default)]
        pub frameworks: Vec<FrameworkFault>,
        /// The copies in the trash, as `AGENT/ROLE/ID`, of volumes whose current copy is lost.
        #[serde(default)]
        pub last_copies: Vec<Remedy>,
        /// The phase of an unfinished rotation of the certificate authorities.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub ca_rotation: Option<String>,
        /// The generation of the masters' certificate authorities, if the log has recorded a later
        /// one. A restore with old keys has then made the cluster trust them again.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub retired_ca: Option<u64>,
        /// The cluster that these masters served before, while the current one has no agent.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub earlier_cluster: Option<String>,
        /// The masters' alarms of the last day, newest first, for callers who may manage masters.
        #[serde(default)]
        pub alarms: Vec<String>,
        /// Whether the open restore rests only on agents that say they are ahead of the masters.
        #[serde(default)]
        pub rollback_claimed: bool,
        /// Whether an agent was ahead during an unfinished upgrade, so this leader deletes nothing.
        #[serde(default)]
        pub deletions_paused: bool,
        /// The masters of other incarnations that run, or that agents follow. Empty for a team.
        #[serde(default)]
        pub rivals: Vec<crate::RivalMasters>,
        /// The pause, refusal and losses of `holdfast heal`. Empty for a team.
        #[serde(default)]
        pub healing: crate::HealingReport,
        /// The timers that are overdue or cut off. Empty for a team.
        #[serde(default)]
        pub stopped_timers: Vec<crate::TimerStatus>,
        /// The gone agents with volumes that have called this master in the last ten minutes.
        #[serde(default)]
        pub returned_agents: Vec<Remedy>,
        /// The agents that do not serve, at most 100 of each kind. Absent in earlier releases.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub absences: Option<Vec<crate::Absence>>,
        /// The host names of the agents in this report, by their ids.
        #[serde(default)]
        pub hostnames: BTreeMap<String, String>,
        /// The old copies, as `AGENT/ROLE/ID`, that the trash keeps because the current copy cannot
        /// be used. Those in `last_copies` are left out.
        #[serde(default)]
        pub kept_copies: Vec<Remedy>,
        /// The agents whose machine has less CPU, memory or disk than is reserved or in use.
        #[serde(default)]
        pub shortfalls: Vec<Remedy>,
        /// The lifetime in seconds of this master's certificate, if the master renews it.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub certificate_ttl_seconds: Option<u64>,
        /// The volumes, as `ROLE/ID`, whose loss nobody has confirmed. Those of instances and those
        /// in `last_copies` are left out.
        #[serde(default)]
        pub lost_volumes: Vec<Remedy>,
        /// The declared reservations and volumes that have a part or a copy on a second agent.
        #[serde(default)]
        pub declared_twice: Vec<Remedy>,
        /// The hosts that accept retired secrets or authorities. Only administrators get them.
        #[serde(default)]
        pub credentials: CredentialFaults,
        /// The last refusal of each agent in `absences` that has had one. Empty for a team.
        #[serde(default)]
        pub refused_agents: Vec<RefusedAgent>,
        /// The masters that have joined by token and are not members, each with its host.
        #[serde(default)]
        pub pending_masters: Vec<Remedy>,
        /// The connected agents that are deactivated, each with its host. Empty for a team.
        #[serde(default)]
        pub deactivated_agents: Vec<Remedy>,
        /// The disks that are mounted read-only under a writable volume, each under its agent's id.
        #[serde(default)]
        pub read_only_disks: Vec<Remedy>,
        /// The connected agents that run an earlier release than the leader. Empty for a team.
        #[serde(default)]
        pub outdated_agents: Vec<OutdatedAgent>,
    }
}

/// An agent that has yet to be upgraded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct OutdatedAgent {
    /// Its id.
    pub agent_id: String,
    /// Its host name.
    pub hostname: String,
    /// Its release, such as `0.7.0` or `0.6.0 or earlier`.
    pub release: String,
}

/// The leader's last refusal of an agent, since their last contact.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct RefusedAgent {
    /// The agent.
    pub agent_id: String,
    /// The reason.
    pub reason: String,
    /// The age of the refusal in seconds.
    pub seconds: f64,
    /// Whether the caller had not identified itself, and only had the agent's IP address.
    pub by_address: bool,
}

/// The hosts that do not accept the same credentials as the leader. A host is written as
/// `agent HOSTNAME` or `master ID`, and each list has at most 100.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct CredentialFaults {
    /// The hosts that are not known to have a rotated secret, by principal.
    pub retired_secrets: BTreeMap<String, Vec<String>>,
    /// The agents that know a later secret than the masters, as after a restore, by principal.
    pub lost_rotations: BTreeMap<String, Vec<String>>,
    /// The hosts whose credentials file may have another secret than the leader's, by principal.
    pub differing_secrets: BTreeMap<String, Vec<String>>,
    /// The agents that have missed the last rotation of the certificate authorities.
    pub retired_authority: Vec<String>,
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

/// A sign that a framework is stuck.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct FrameworkFault {
    /// The framework's id, or empty for a refused scheduler that has none.
    pub framework_id: String,
    /// The framework's name.
    pub name: String,
    /// The kind of fault.
    pub kind: FrameworkFaultKind,
    /// The evidence, for people.
    pub detail: String,
    /// The ways to end it.
    pub steps: Vec<Step>,
    /// Present if the fault is that the framework is not subscribed. The kind is then `other`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<FrameworkOutage>,
}

/// The stakes of a framework that is not subscribed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct FrameworkOutage {
    /// The Unix time of its disconnection.
    pub since: f64,
    /// The seconds until its failover timeout removes it and kills its tasks.
    pub removed_in: f64,
    /// Its tasks, including those that have ended without its knowledge.
    pub tasks: usize,
    /// Its volumes outside the trash.
    pub volumes: usize,
}

impl FrameworkFault {
    /// Creates a fault that names no framework yet.
    #[must_use]
    pub const fn new(kind: FrameworkFaultKind, detail: String, steps: Vec<Step>) -> Self {
        Self { framework_id: String::new(), name: String::new(), kind, detail, steps, outage: None }
    }
}

string_enum! {
    /// The way in which a framework is stuck.
    FrameworkFaultKind {
        /// It repeats an operation, a subscription or an update that is refused.
        Refused = "refused",
        /// It has not answered an offer for long.
        OffersHeld = "offers_held",
        /// Its volume is on one agent, and the rest or a duplicate of that reservation on another.
        ReservationSplit = "reservation_split",
        Other = "other",
    } else Other
}

/// A disk of an agent on which writes fail.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct FailedDisk {
    /// The agent's id.
    pub agent_id: String,
    /// The work directory, or the root of a PATH or MOUNT disk.
    pub path: String,
    /// The error of the operating system.
    pub error: String,
    /// The steps that bring the disk back.
    pub steps: Vec<Step>,
}

/// The steps against one fault. The leader has checked that the state accepts their commands.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Remedy {
    /// The kind of fault.
    pub topic: RemedyTopic,
    /// The id or name of what it affects.
    pub subject: String,
    /// The evidence, for people. It may be empty.
    pub detail: String,
    /// Alternatives, of which those that keep all data come first.
    #[schema(value_type = Vec<Step>)]
    pub steps: Steps,
}

impl Remedy {
    /// Creates a remedy without a detail.
    pub fn new(topic: RemedyTopic, subject: impl ToString, steps: impl Into<Steps>) -> Self {
        Self { topic, subject: subject.to_string(), detail: String::new(), steps: steps.into() }
    }

    /// Adds the evidence.
    #[must_use]
    pub fn because(self, detail: String) -> Self {
        Self { detail, ..self }
    }
}

string_enum! {
    /// The fault that a remedy is for.
    RemedyTopic {
        /// An instance cannot start, or could not restart.
        Instance = "instance",
        /// An agent is not connected.
        AbsentAgent = "absent_agent",
        /// A disk of an agent completes no writes. The detail is its path.
        HungDisk = "hung_disk",
        /// An agent whose clock differs from the leader's.
        AgentClock = "agent_clock",
        /// An agent differs from the masters' state.
        DifferingAgent = "differing_agent",
        /// A volume, given as `AGENT/ROLE/ID`, is unavailable and was not given up.
        LostVolume = "lost_volume",
        /// An instance has volumes from before its recovery.
        Superseded = "superseded",
        /// An instance has two usable copies of a volume.
        Duplicate = "duplicate",
        /// The current copy of a volume, given as `ROLE/ID`, is in doubt.
        Doubt = "doubt",
        /// A restore of the masters is unfinished. The subject is empty.
        Restore = "restore",
        /// An instance's backup has failed or is overdue.
        Backup = "backup",
        /// A backup of an instance could not be read back.
        DamagedBackup = "damaged_backup",
        /// An instance whose newest backup no other agent has read.
        UnprovenBackup = "unproven_backup",
        /// A service's list of backups may be outdated.
        Scan = "scan",
        /// A move or a backup job waits.
        Job = "job",
        /// The drain of an agent waits.
        Drain = "drain",
        /// The team of a role is not kept apart from others on the agents.
        UnconfinedTeam = "unconfined_team",
        /// A role consumes more than its quota limit.
        OverQuota = "over_quota",
        Other = "other",
    } else Other
}

string_enum! {
    /// A condition in which an instance's health is misleading. New versions add values.
    InstanceCause {
        /// Its agent has yet to find a new leader.
        AgentReconnecting = "agent_reconnecting",
        /// A requested restart or update is under way, and nothing has failed.
        Restarting = "restarting",
        /// It runs on a deactivated agent, and would stay down after a crash.
        CannotRestart = "cannot_restart",
        /// It passes its checks, but a sidecar keeps failing.
        SidecarFailing = "sidecar_failing",
        Other = "other",
    } else Other
}
