//! Snapshot encoding: MessagePack rows with field names, packed into chunks. Equal states encode to
//! equal bytes. This is a versioned storage format, so rows and fields may only be added.
//!
//! - `decode.rs`: validates rows and rebuilds the state
//! - `frameworks.rs`: rows of frameworks and tasks
//! - `ownership.rs`: rows of owners, leases and purge claims
//! - `sections.rs`: packs the rows into chunks
//!
//! Rows appear in this order, under their serialized names:
//!
//! ```text
//! Head (version, level, cluster, clock, counters, drills, elections)
//! per agent, by id:  Agent · Confirmed (resource, count)* · Pending (record)* · Executor*
//!     · Tenure* · Stopping*
//! Settled (number, record)*, oldest first
//! Transaction*, by id
//! Key*, oldest first
//! Move*, the running ones first; Drain*, by work directory
//! Backup*: the last id, the jobs, and each catalog with its backups
//! per framework, by id:  Framework · Task* · CompletedTask (number, task)*
//!     · Unacknowledged (record)*, by framework-assigned id
//! the same for each retained removed framework, oldest first, with its number
//! Tombstone (id, number)*, by id
//! Quota*, Weight*, by role; Maintenance, Acls and Accounts if set
//! DriverSecret*, by principal; Settings if set; Guarded*, by role; Placement*, by key
//! Loss*, by name and uid
//! Service*, Events*, by name; Secret*, the earlier versions first
//! Token*, by id; Rotation if there was one; Purge*, MemberOperation*, by id
//! per gone agent, oldest first:  Gone · GoneHeld (resource, count)* · GoneRetained*
//! Forgotten (work directory, id, last order)*, by work directory
//! Alarm*
//! End (number of preceding rows)
//! ```

mod decode;
mod frameworks;
mod ownership;
mod sections;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_protocol::account::Accounts;
use agent_protocol::disk::FailedDisk;
use agent_protocol::message::AgentInfo;
use resources::cluster::quota::QuotaConfig;
use resources::cluster::weight::Weight;
use resources::resource::Resource;
use resources::types::id::{
    AgentId, CheckpointId, ClusterId, FrameworkId, Incarnation, MasterId, Principal, Seq, Term,
};
use resources::types::role::Role;
use resources::types::shared_str::SharedStr;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::addons::events::EventLog;
use super::addons::healing::Healing;
use super::addons::jobs::Move;
use super::addons::jobs::backups::BackupRow;
use super::addons::jobs::drains::DrainJob;
use super::addons::restore::RestorePhase;
use super::addons::services::Service;
use super::addons::services::secrets::{Encrypted, Secret, SecretId};
use super::agents::activation::Activation;
use super::agents::adoption::Retained;
use super::agents::gc::ForgottenAgent;
use super::agents::gone::GoneAgent;
use super::agents::presence::Presence;
use super::agents::reconcile::DiskState;
use super::agents::tokens::{RotationStep, Token};
use super::agents::{Agent, AgentStatus};
use super::cluster::clients::Clients;
use super::cluster::drill_log::DrillLog;
use super::cluster::drills::Drill;
use super::cluster::elections::ElectionLog;
use super::cluster::maintenance::Maintenance;
use super::cluster::members::MemberOperation;
use super::cluster::settings::Settings;
use super::frameworks::tasks::{Executor, Hold, Process, TaskRow};
use super::operations::OperationRecord;
use super::operations::idempotency::KeyEntry;
use super::operations::transactions::TransactionRecord;
use super::reservations::ownership::purges::Purge;
use super::reservations::safeguards::{Safeguard, VolumeName};
use super::values::{DeclaredPlacement, Loss, PlacementKey};
use super::{Alarm, LEVEL, LeaderRecord, RivalStatus, State};

pub use self::decode::from_chunks;
use self::frameworks::FrameworkRow;
use self::ownership::OwnershipRow;
pub use self::sections::{Section, chunks, sections, serializable_rows};
pub use crate::values::encoded_bytes;

/// Version of the row format.
const VERSION: u32 = 1;

/// The reason that a snapshot cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SnapshotError {
    /// A row that cannot be decoded.
    #[error("row {row} cannot be decoded: {reason}")]
    Undecodable {
        /// Position of the row, from 0.
        row: u64,
        /// The decoder's error message.
        reason: String,
    },
    /// The snapshot was written by a newer build.
    #[error(
        "the snapshot has format version {version} and feature level {level}, but this build \
         supports only {VERSION} and {LEVEL}; upgrade this master"
    )]
    TooNew {
        /// The snapshot's format version.
        version: u32,
        /// The snapshot's feature level.
        level: u32,
    },
    /// A row of a kind that is not allowed at its position.
    #[error("row {row} is out of place")]
    OutOfPlace {
        /// Position of the row, from 0.
        row: u64,
    },
    /// The snapshot is truncated or lacks a row.
    #[error("the snapshot is incomplete: read {rows} rows, end marker count {expected:?}")]
    Incomplete {
        /// Number of rows read.
        rows: u64,
        /// The row count in the `End` row, if there is one.
        expected: Option<u64>,
    },
    /// The rows of a framework contradict each other.
    #[error("framework {framework_id}: {reason}")]
    FrameworkInconsistent {
        framework_id: FrameworkId,
        /// Description of the inconsistency.
        reason: String,
    },
    /// The rows of an agent contradict each other.
    #[error("agent {agent_id}: {reason}")]
    Inconsistent {
        agent_id: AgentId,
        /// Description of the inconsistency.
        reason: String,
    },
}

#[derive(Debug, Serialize, Deserialize)]
enum Row {
    Head(Box<Head>),
    Agent(Box<AgentRow>),
    Confirmed {
        resource: Box<Resource>,
        count: u64,
    },
    Pending(Box<OperationRecord>),
    Settled {
        number: u64,
        record: Arc<OperationRecord>,
    },
    Transaction(Box<TransactionRecord>),
    Key(Box<KeyEntry>),
    Move(Box<Move>),
    Alarm(Alarm),
    End {
        rows: u64,
    },
    Executor(Box<Executor>),
    Framework(Box<FrameworkRow>),
    Task(Box<TaskRow>),
    CompletedTask {
        number: u64,
        task: Box<TaskRow>,
    },
    Unacknowledged(Box<OperationRecord>),
    Tombstone {
        id: FrameworkId,
        number: u64,
    },
    Quota(Box<QuotaConfig>),
    Weight {
        role: Role,
        weight: Weight,
    },
    Gone(Box<GoneRow>),
    GoneHeld {
        resource: Box<Resource>,
        count: u64,
    },
    Maintenance(Box<Maintenance>),
    Acls(SharedStr),
    Accounts(Box<Accounts>),
    DriverSecret(Box<(SecretId, Encrypted)>),
    Settings(Arc<Settings>),
    Service(Box<Service>),
    Events(Arc<EventLog>),
    Secret(Box<Secret>),
    Forgotten {
        checkpoint_id: CheckpointId,
        forgotten: ForgottenAgent,
    },
    Guarded(Role),
    Token(Box<Token>),
    Rotation(RotationStep),
    #[serde(rename = "Tenure")]
    Ownership(Box<OwnershipRow>),
    Purge(Box<Purge>),
    MemberOperation(Box<MemberOperation>),
    Stopping(Box<StoppingRow>),
    Drain(Arc<DrainJob>),
    Backup(BackupRow),
    GoneRetained(Box<Retained>),
    Placement(Box<(PlacementKey, DeclaredPlacement)>),
    Loss(Arc<Loss>),
}

/// One hold of a stopping process. A process without holds has a single row with `hold: None`.
#[derive(Debug, Serialize, Deserialize)]
struct StoppingRow {
    process: Process,
    launch: Seq,
    asked_at: Option<Timestamp>,
    hold: Option<Hold>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Head {
    version: u32,
    level: u32,
    cluster_id: Option<ClusterId>,
    incarnation: Incarnation,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_restored: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rival_status: Option<RivalStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restore: Option<RestorePhase>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    lost_terms: BTreeSet<Term>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    reuses_indexes: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    drill: Option<Drill>,
    clock: Timestamp,
    leader: Option<LeaderRecord>,
    masters: BTreeMap<MasterId, String>,
    agents_made: u64,
    settled_next: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    keys_next: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    frameworks_made: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    member_changes_made: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    declarations: u64,
    #[serde(default, skip_serializing_if = "DrillLog::is_empty")]
    drill_log: Arc<DrillLog>,
    #[serde(default, skip_serializing_if = "Healing::is_empty")]
    healing: Arc<Healing>,
    #[serde(default, skip_serializing_if = "ElectionLog::is_empty")]
    elections: Arc<ElectionLog>,
    #[serde(default, skip_serializing_if = "Clients::is_empty")]
    clients: Arc<Clients>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[derive(Debug, Serialize, Deserialize)]
struct AgentRow {
    id: AgentId,
    checkpoint_id: CheckpointId,
    boot_counter: u64,
    info: Arc<AgentInfo>,
    status: AgentStatus,
    #[serde(default, skip_serializing_if = "Presence::is_present")]
    presence: Presence,
    #[serde(default, skip_serializing_if = "is_zero")]
    absences: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    silence: Option<crate::Silence>,
    #[serde(default, skip_serializing_if = "Activation::is_active")]
    activation: Activation,
    registered_at: Timestamp,
    reregistered_at: Option<Timestamp>,
    confirmed_seq: Seq,
    next_seq: Seq,
    resource_version: u64,
    unavailable: Vec<Resource>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    failed_disks: Vec<FailedDisk>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    adopts: Option<DiskState>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    safeguards: Vec<(VolumeName, Safeguard)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    principal: Option<Principal>,
}

/// A gone agent without its resources, which follow in `GoneHeld` rows.
#[derive(Debug, Serialize, Deserialize)]
struct GoneRow {
    id: AgentId,
    checkpoint_id: CheckpointId,
    info: Arc<AgentInfo>,
    at: Timestamp,
}

fn head(state: &State) -> Head {
    Head {
        version: VERSION,
        level: state.level,
        cluster_id: state.cluster_id.clone(),
        incarnation: state.incarnation,
        is_restored: state.is_restored,
        rival_status: state.rival_status.clone(),
        restore: state.addons.restore,
        lost_terms: state.addons.lost_terms.clone(),
        reuses_indexes: state.addons.reuses_indexes,
        drill: state.cluster.drill.clone(),
        clock: state.clock,
        leader: state.leader.clone(),
        masters: state.masters.clone(),
        agents_made: state.agents.next_number,
        settled_next: state.operations.records.next_number,
        keys_next: state.operations.keys.next_number(),
        frameworks_made: state.frameworks.next_number,
        member_changes_made: state.cluster.member_change_count,
        declarations: state.declarations,
        drill_log: Arc::clone(&state.cluster.drill_log),
        healing: Arc::clone(&state.addons.healing),
        elections: Arc::clone(&state.cluster.elections),
        clients: Arc::clone(&state.cluster.clients),
    }
}

/// Returns the rows before the settled operations.
fn first_rows(state: &State) -> impl Iterator<Item = Row> + '_ {
    std::iter::once(Row::Head(Box::new(head(state)))).chain(state.agents().flat_map(agent_rows))
}

/// Returns the rows after the settled operations, without `End`.
fn last_rows(state: &State) -> impl Iterator<Item = Row> + '_ {
    let transactions = state.transactions().map(|t| Row::Transaction(Box::new(t.clone())));
    let keys = state.operations.keys.iter().map(|entry| Row::Key(Box::new(entry.clone())));
    let quotas = state.quotas().map(|(role, quota)| {
        Row::Quota(Box::new(QuotaConfig { role: role.clone(), quota: quota.clone() }))
    });
    let weights = state.weights();
    let weights =
        weights.map(|(role, weight)| Row::Weight { role: role.clone(), weight: weight.clone() });
    let maintenance = Some(state.maintenance()).filter(|value| !value.is_empty());
    let maintenance = maintenance.map(|value| Row::Maintenance(Box::new(value.clone())));
    let forgotten = state.forgotten_agents().map(|(checkpoint_id, forgotten)| {
        let (checkpoint_id, forgotten) = (checkpoint_id.clone(), forgotten.clone());
        Row::Forgotten { checkpoint_id, forgotten }
    });
    let placements = state.reservations.placements.iter();
    transactions
        .chain(keys)
        .chain(state.moves().map(|job| Row::Move(Box::new(job.clone()))))
        .chain(state.addons.jobs.drains.values().cloned().map(Row::Drain))
        .chain(state.addons.jobs.backups.rows().map(Row::Backup))
        .chain(frameworks::rows(state))
        .chain(quotas)
        .chain(weights)
        .chain(maintenance)
        .chain(state.cluster.acls.clone().map(Row::Acls))
        .chain(
            (state.cluster.accounts.version > 0)
                .then(|| Row::Accounts(Accounts::clone(&state.cluster.accounts).into())),
        )
        .chain(
            state
                .driver_secrets()
                .map(|(id, it)| Row::DriverSecret((id.clone(), it.clone()).into())),
        )
        .chain((state.settings().version > 0).then(|| Row::Settings(Arc::clone(state.settings()))))
        .chain(state.reservations.guarded_roles.iter().cloned().map(Row::Guarded))
        .chain(placements.map(|(key, it)| Row::Placement(Box::new((key.clone(), it.clone())))))
        .chain(state.reservations.losses.values().cloned().map(Row::Loss))
        .chain(state.services().map(|service| Row::Service(Box::new(service.clone()))))
        .chain(state.addons.events.values().cloned().map(Row::Events))
        .chain(state.addons.secrets.versions().map(|secret| Row::Secret(Box::new(secret.clone()))))
        .chain(state.tokens().map(|token| Row::Token(Box::new(token.clone()))))
        .chain(Some(state.rotation_step()).filter(|it| it.generation > 0).map(Row::Rotation))
        .chain(state.purges().map(|purge| Row::Purge(Box::new(purge.clone()))))
        .chain(state.member_operations().map(|it| Row::MemberOperation(Box::new(it.clone()))))
        .chain(state.gone_agents().flat_map(gone_rows))
        .chain(forgotten)
        .chain(state.alarms().cloned().map(Row::Alarm))
}

fn agent_rows(agent: &Agent) -> impl Iterator<Item = Row> + '_ {
    let row = AgentRow {
        id: agent.id.clone(),
        checkpoint_id: agent.checkpoint_id.clone(),
        principal: agent.principal.clone(),
        boot_counter: agent.boot_counter,
        info: agent.info.clone(),
        status: agent.status.clone(),
        presence: agent.presence,
        absences: agent.absences.count,
        silence: agent.absences.silence,
        activation: agent.activation,
        registered_at: agent.registered_at,
        reregistered_at: agent.reregistered_at,
        confirmed_seq: agent.confirmed_seq,
        next_seq: agent.next_seq,
        resource_version: agent.resource_version,
        unavailable: agent.unavailable.to_vec(),
        failed_disks: agent.failed_disks.to_vec(),
        adopts: agent.adopted.as_deref().copied(),
        safeguards: agent
            .ownership
            .safeguards
            .iter()
            .map(|(name, safeguard)| (name.clone(), safeguard.clone()))
            .collect(),
    };
    let confirmed = agent
        .confirmed
        .entries(&agent.total)
        .map(|(resource, count)| Row::Confirmed { resource: Box::new(resource.clone()), count });
    let pending = agent.pending.values().map(|record| Row::Pending(Box::new((**record).clone())));
    let executors = agent.executors.values().map(|e| Row::Executor(Box::new((**e).clone())));
    std::iter::once(Row::Agent(Box::new(row)))
        .chain(confirmed)
        .chain(pending)
        .chain(executors)
        .chain(ownership::rows(&agent.ownership).map(|row| Row::Ownership(Box::new(row))))
        .chain(stopping_rows(agent))
}

fn stopping_rows(agent: &Agent) -> impl Iterator<Item = Row> + '_ {
    agent.stopping.iter().flat_map(|(process, entry)| {
        (0..entry.holds.len().max(1)).map(move |index| {
            let (launch, asked_at) = (entry.launch, entry.requested_at);
            let (process, hold) = (process.clone(), entry.holds.get(index).cloned());
            Row::Stopping(Box::new(StoppingRow { process, launch, asked_at, hold }))
        })
    })
}

fn gone_rows(gone: &GoneAgent) -> impl Iterator<Item = Row> + '_ {
    let row = GoneRow {
        id: gone.agent_id.clone(),
        checkpoint_id: gone.checkpoint_id.clone(),
        info: Arc::clone(&gone.info),
        at: gone.at,
    };
    let resources = gone.resources.entries();
    let resources = resources
        .map(|(resource, count)| Row::GoneHeld { resource: Box::new(resource.clone()), count });
    let retained = gone.retained.iter().cloned().map(Box::new).map(Row::GoneRetained);
    std::iter::once(Row::Gone(Box::new(row))).chain(resources).chain(retained)
}
