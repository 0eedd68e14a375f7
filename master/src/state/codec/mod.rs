//! Snapshots of the state as bytes: rows in MessagePack with field names, packed into chunks of
//! at most [`CHUNK_BYTES_MAX`]. The same state gives the same bytes. A wire format: versioned,
//! rows and fields are only added. Next: `codec/books.rs`.
//!
//! ```text
//! Head (version, level, cluster, clock, counters)
//! per agent, by id:  Agent · Confirmed (resource, count)* · Pending (record)* · Executor*
//!     · Tenure* · Stopping*
//! Settled (number, record)*, oldest first
//! Transaction*, by id
//! Key*, oldest first
//! per framework, by id:  Framework · Task* · CompletedTask (number, task)* · Unacknowledged
//!     (record)*, by the framework's own names
//! the same of each removed framework that is kept, oldest first, with its number
//! Tombstone (id, number)*, by id
//! Quota*, Weight*, by role, Maintenance and Acls when there are any, Guarded*, by role
//! Purge*, MemberOperation*, by id
//! per gone agent, oldest first:  Gone · GoneHeld (resource, count)*
//! Forgotten (work directory, id, last order)*, by work directory
//! Alarm*
//! End (number of rows before it)
//! ```

mod decode;
mod frameworks;
mod ownership;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use resources::cluster::message::AgentInfo;
use resources::cluster::quota::QuotaConfig;
use resources::cluster::weight::Weight;
use resources::resource::Resource;
use resources::types::id::{
    AgentId, CheckpointId, ClusterId, FrameworkId, Incarnation, MasterId, Principal, Seq,
};
use resources::types::role::Role;
use resources::types::shared_str::Text;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use thiserror::Error;

use super::agents::activation::Activation;
use super::agents::gc::Forgotten;
use super::agents::gone::Gone;
use super::agents::presence::Presence;
use super::agents::reconcile::Held;
use super::agents::{Agent, AgentStatus};
use super::cluster::maintenance::Maintenance;
use super::cluster::members::MemberOperation;
use super::frameworks::tasks::{Executor, Hold, Process, TaskRow};
use super::operations::OperationRecord;
use super::operations::idempotency::KeyEntry;
use super::operations::transactions::TransactionRecord;
use super::reservations::ownership::purges::Purge;
use super::reservations::safeguards::{Safeguard, VolumeName};
use super::{Alarm, Announcement, Frozen, LEVEL, State};

pub use self::decode::thaw;
use self::frameworks::FrameworkRow;
use self::ownership::TenureRow;

/// Largest chunk. Rows are far smaller, because commands are bounded.
pub const CHUNK_BYTES_MAX: usize = 1 << 20;
/// Version of the rows.
const VERSION: u32 = 1;

/// Bytes that are no snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Corrupt {
    /// A row that cannot be decoded.
    #[error("row {row} cannot be decoded: {reason}")]
    Undecodable {
        /// Its position.
        row: u64,
        /// The decoder's words.
        reason: String,
    },
    /// Written by a newer program.
    #[error(
        "it needs version ≥ {version} and level ≥ {level}, and this program knows {VERSION} and \
         {LEVEL}"
    )]
    TooNew {
        /// Of the rows.
        version: u32,
        /// Of the state.
        level: u32,
    },
    /// A row where none of its kind may stand.
    #[error("row {row} is out of place")]
    OutOfPlace {
        /// Its position.
        row: u64,
    },
    /// The rows end too early, or one is missing.
    #[error("{rows} rows, the last one says {said:?}")]
    Incomplete {
        /// How many there are.
        rows: u64,
        /// How many there should be, if the last row is there.
        said: Option<u64>,
    },
    /// The rows of a framework contradict each other.
    #[error("framework {framework_id}: {reason}")]
    FrameworkInconsistent {
        /// The framework.
        framework_id: FrameworkId,
        /// What does not fit.
        reason: String,
    },
    /// Rows that contradict each other.
    #[error("agent {agent_id}: {reason}")]
    Inconsistent {
        /// The agent.
        agent_id: AgentId,
        /// What does not fit.
        reason: String,
    },
}

#[derive(Debug, Serialize, Deserialize)]
enum Row {
    Head(Box<Head>),
    Agent(Box<AgentRow>),
    Confirmed { resource: Box<Resource>, count: u64 },
    Pending(Box<OperationRecord>),
    Settled { number: u64, record: Box<OperationRecord> },
    Transaction(Box<TransactionRecord>),
    Key(Box<KeyEntry>),
    Alarm(Alarm),
    End { rows: u64 },
    Executor(Box<Executor>),
    Framework(Box<FrameworkRow>),
    Task(Box<TaskRow>),
    CompletedTask { number: u64, task: Box<TaskRow> },
    Unacknowledged(Box<OperationRecord>),
    Tombstone { id: FrameworkId, number: u64 },
    Quota(Box<QuotaConfig>),
    Weight { role: Role, weight: Weight },
    Gone(Box<GoneRow>),
    GoneHeld { resource: Box<Resource>, count: u64 },
    Maintenance(Box<Maintenance>),
    Acls(Text),
    Forgotten { checkpoint_id: CheckpointId, forgotten: Forgotten },
    Guarded(Role),
    Tenure(Box<TenureRow>),
    Purge(Box<Purge>),
    MemberOperation(Box<MemberOperation>),
    Stopping(Box<StoppingRow>),
}

/// One hold of a stopping process. A process without holds has one row without.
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
    clock: Timestamp,
    leader: Option<Announcement>,
    masters: BTreeMap<MasterId, String>,
    agents_made: u64,
    settled_next: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    keys_next: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    frameworks_made: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    member_changes_made: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands it over like this")]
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
    #[serde(default, skip_serializing_if = "Presence::is_here")]
    presence: Presence,
    #[serde(default, skip_serializing_if = "is_zero")]
    absences: u64,
    #[serde(default, skip_serializing_if = "Activation::is_active")]
    activation: Activation,
    registered_at: Timestamp,
    reregistered_at: Option<Timestamp>,
    confirmed_seq: Seq,
    next_seq: Seq,
    resource_version: u64,
    unavailable: Vec<Resource>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    adopts: Option<Held>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    safeguards: Vec<(VolumeName, Safeguard)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    principal: Option<Principal>,
}

/// A gone agent without what it held.
#[derive(Debug, Serialize, Deserialize)]
struct GoneRow {
    id: AgentId,
    checkpoint_id: CheckpointId,
    info: Arc<AgentInfo>,
    at: Timestamp,
}

/// The rows of the image, for those who only read.
pub fn lines(frozen: &Frozen) -> impl Iterator<Item = impl Serialize> + '_ {
    rows(frozen)
}

/// The image as chunks of bytes, made one at a time.
pub fn chunks(frozen: &Frozen) -> impl Iterator<Item = Vec<u8>> + '_ {
    Chunks { rows: rows(frozen), count: 0, carried: None, is_ended: false }
}

struct Chunks<I: Iterator<Item = Row>> {
    rows: I,
    count: u64,
    carried: Option<Vec<u8>>,
    is_ended: bool,
}

impl<I: Iterator<Item = Row>> Chunks<I> {
    fn next_row(&mut self) -> Option<Vec<u8>> {
        if let Some(carried) = self.carried.take() {
            return Some(carried);
        }
        let row = match self.rows.next() {
            Some(row) => {
                self.count += 1;
                row
            }
            None if self.is_ended => return None,
            None => {
                self.is_ended = true;
                Row::End { rows: self.count }
            }
        };
        Some(rmp_serde::to_vec_named(&row).expect("rows hold nothing that has no encoding"))
    }
}

impl<I: Iterator<Item = Row>> Iterator for Chunks<I> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut chunk = self.next_row()?;
        while let Some(row) = self.next_row() {
            if chunk.len() + row.len() > CHUNK_BYTES_MAX {
                self.carried = Some(row);
                break;
            }
            chunk.extend_from_slice(&row);
        }
        Some(chunk)
    }
}

fn rows(state: &State) -> impl Iterator<Item = Row> + '_ {
    let head = Head {
        version: VERSION,
        level: state.level,
        cluster_id: state.cluster_id.clone(),
        incarnation: state.incarnation,
        is_restored: state.is_restored,
        clock: state.clock,
        leader: state.leader.clone(),
        masters: state.masters.clone(),
        agents_made: state.agents_made,
        settled_next: state.settled_next,
        keys_next: state.keys.next(),
        frameworks_made: state.frameworks_made,
        member_changes_made: state.member_changes_made,
    };
    let settled = state.settled.iter().filter_map(|(number, id)| {
        let record = Box::new(state.operation(id)?.clone());
        Some(Row::Settled { number: *number, record })
    });
    let transactions = state.transactions().map(|t| Row::Transaction(Box::new(t.clone())));
    let keys = state.keys.iter().map(|entry| Row::Key(Box::new(entry.clone())));
    let quotas = state.quotas().map(|(role, quota)| {
        Row::Quota(Box::new(QuotaConfig { role: role.clone(), quota: quota.clone() }))
    });
    let weights = state.weights();
    let weights =
        weights.map(|(role, weight)| Row::Weight { role: role.clone(), weight: weight.clone() });
    let maintenance = Some(state.maintenance()).filter(|there| !there.is_empty());
    let maintenance = maintenance.map(|there| Row::Maintenance(Box::new(there.clone())));
    let forgotten = state.forgotten_agents().map(|(checkpoint_id, forgotten)| {
        let (checkpoint_id, forgotten) = (checkpoint_id.clone(), forgotten.clone());
        Row::Forgotten { checkpoint_id, forgotten }
    });
    std::iter::once(Row::Head(Box::new(head)))
        .chain(state.agents().flat_map(agent_rows))
        .chain(settled)
        .chain(transactions)
        .chain(keys)
        .chain(frameworks::rows(state))
        .chain(quotas)
        .chain(weights)
        .chain(maintenance)
        .chain(state.acls.clone().map(Row::Acls))
        .chain(state.guarded_roles.iter().cloned().map(Row::Guarded))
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
        absences: agent.absences,
        activation: agent.activation,
        registered_at: agent.registered_at,
        reregistered_at: agent.reregistered_at,
        confirmed_seq: agent.confirmed_seq,
        next_seq: agent.next_seq,
        resource_version: agent.resource_version,
        unavailable: agent.unavailable.clone(),
        adopts: agent.adopts.as_deref().copied(),
        safeguards: agent
            .tenure
            .safeguards
            .iter()
            .map(|(name, of)| (name.clone(), of.clone()))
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
        .chain(ownership::rows(&agent.tenure).map(|row| Row::Tenure(Box::new(row))))
        .chain(stopping_rows(agent))
}

fn stopping_rows(agent: &Agent) -> impl Iterator<Item = Row> + '_ {
    agent.stopping.iter().flat_map(|(process, entry)| {
        (0..entry.holds.len().max(1)).map(move |at| {
            let (launch, asked_at) = (entry.launch, entry.asked_at);
            let (process, hold) = (process.clone(), entry.holds.get(at).cloned());
            Row::Stopping(Box::new(StoppingRow { process, launch, asked_at, hold }))
        })
    })
}

fn gone_rows(gone: &Gone) -> impl Iterator<Item = Row> + '_ {
    let row = GoneRow {
        id: gone.agent_id.clone(),
        checkpoint_id: gone.checkpoint_id.clone(),
        info: Arc::clone(&gone.info),
        at: gone.at,
    };
    let held = gone.held.entries();
    let held =
        held.map(|(resource, count)| Row::GoneHeld { resource: Box::new(resource.clone()), count });
    std::iter::once(Row::Gone(Box::new(row))).chain(held)
}

/// SHA-256 of a value's encoding.
pub(super) fn digest(value: &impl Serialize) -> [u8; 32] {
    let mut hash = Sha256::new();
    encode_into(&mut hash, value);
    hash.finalize().into()
}

/// Size of a value's encoding, without making it.
pub(crate) fn encoded_bytes(value: &impl Serialize) -> u64 {
    struct Count(u64);
    impl io::Write for Count {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len() as u64;
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut count = Count(0);
    encode_into(&mut count, value);
    count.0
}

fn encode_into(writer: &mut impl io::Write, value: &impl Serialize) {
    rmp_serde::encode::write_named(writer, value)
        .expect("nothing here is without an encoding, and the writers take every byte");
}
