//! The events that the core consumes and the actions that it returns. Logs and golden scripts share
//! their one-line `Display`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::display::MessageDisplay;
use super::tasks::DurableTasks;
use super::tasks::event::{RunnerAction, TaskEvent, TaskWrite};
use agent_protocol::backup::{BackupReport, BackupWork};
use agent_protocol::copy::{CopyStamp, Flaw};
use agent_protocol::heartbeat::Disk;
use agent_protocol::message::{
    AgentInfo, AgentMessage, Fence, MasterMessage, Order, OrderResult, Outcome, Retry,
};
use agent_protocol::transfer::{Transfer, TransferReport};
use resources::containers::persistent::PersistentMap;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{AgentId, OperationId, Seq, VolumeId, VolumeUid};
use resources::types::role::Role;

/// An input to the core.
#[derive(Debug, Clone)]
pub enum Event {
    /// The checkpoint is loaded; unfinished orders must be replayed.
    Started,
    /// A stream to a master is open.
    Opened,
    /// A message arrived on the open stream.
    Received(Fence, MasterMessage),
    /// The stream ended.
    Closed,
    /// The result of a CREATE: one marker per volume, or an error if no directory was created.
    VolumesCreated(Seq, Result<Vec<Marker>, String>),
    /// The directories of a DESTROY are durably moved or emptied, or their removal has failed.
    VolumesRemoved(Seq),
    /// The directory of a destroyed volume is still there. Precedes `VolumesRemoved`.
    RemovalFailed(Box<Removal>),
    /// A removal that had failed is complete, or no longer possible.
    RemovalEnded(Box<Removal>),
    /// A disk has failed with this error, or works again.
    DiskChanged(Disk, Option<String>),
    /// The result of changing a volume's hard limit. After an error the limit is unchanged.
    VolumeResized(Seq, Result<(), String>),
    /// The result of a periodic volume check.
    VolumesChecked(Vec<VolumeCheck>),
    /// An archive is durably extracted into this locked volume.
    VolumeImported(VolumeKey),
    /// The progress of a transfer, for the leader.
    Transfer(TransferReport),
    /// The progress of backup work, for the leader.
    Backup(Box<BackupReport>),
    /// The work directory's disk became full, or has space again.
    DiskFull(bool),
    /// Unregister now, without waiting for status acknowledgements.
    Unregister,
    /// Executor and task events, in order.
    Tasks(Vec<TaskEvent>),
}

/// A side effect for the driver. The actions of one step must be executed in order.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Make all of these durable in one transaction before the next action.
    Checkpoint(Vec<Write>),
    /// Change volume directories, then report back with an event.
    Volumes(VolumeStep),
    /// Send on the open stream.
    Send(AgentMessage),
    /// Recovery is complete; sessions may be opened.
    Recovered,
    /// The master accepted the registration.
    Registered {
        agent_id: AgentId,
        /// The interval between the master's pings.
        ping_interval: Duration,
        /// The number of pings that may be missed.
        pings_missed_max: u32,
    },
    /// The latest list of masters from the cluster.
    Masters(Vec<String>),
    /// Run these transfers, and stop all others.
    Transfers(Vec<Transfer>),
    /// Run this backup work, and stop all other.
    Backups(Vec<BackupWork>),
    /// Close the stream and search for the leader again.
    Close {
        /// The reason, for the log.
        reason: String,
        /// The delay before reconnecting.
        pause: Pause,
    },
    /// Delete the trash of all orders up to this one, in the background.
    EmptyTrash(Seq),
    /// The master and the agent have different operations under one sequence number. An operator
    /// must investigate.
    Discrepancy {
        seq: Seq,
        /// The operation that the agent executed.
        local: OperationId,
        /// The operation that the master sent.
        remote: OperationId,
    },
    /// An action for the executor runner.
    Run(RunnerAction),
    /// The agent was removed for this reason, and exits once its tasks have ended.
    Removed(String),
    /// The master confirmed the unregistration; the process may exit.
    Unregistered,
    /// End the process with this reason.
    Exit(String),
}

/// The delay before reconnecting after a closed stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pause {
    /// Another master may serve at once.
    Short,
    /// The agent was rejected, and probably will be until an operator acts.
    Long,
    /// At least the delay that the master requested.
    Told(Duration),
    /// This master belongs to another cluster: the other masters may be the right ones.
    Foreign,
}

/// One row of the checkpoint to be written or removed.
#[derive(Debug, Clone, PartialEq)]
pub enum Write {
    /// The highest fence seen.
    Fence(Fence),
    /// The resource version that the leader with this fence has sent.
    SeenVersion(Fence, u64),
    /// The agent id.
    AgentId(AgentId),
    /// The masters' public addresses.
    Masters(Vec<String>),
    /// Orders that are started but not settled. Replaces the previous intents.
    Intents(Vec<Order>),
    /// The entries of the total that a batch changed. The cost is independent of the number of
    /// reservations.
    Entries {
        /// Entries to delete.
        removed: Vec<Resource>,
        /// Entries to insert or replace, with their share or copy count.
        put: Vec<(Resource, u64)>,
    },
    /// The outcome of an order.
    Complete(Box<CompletedOrder>),
    /// Deletes the outcomes up to this number, which the master has replicated.
    Forget(Seq),
    /// The last executed order and the last failure that later orders may depend on.
    Applied {
        /// The last order that succeeded or failed.
        seq: Seq,
        /// Last CREATE that failed.
        failed: Seq,
    },
    /// The record of a newly created volume directory.
    Volume(VolumeKey, VolumeRecord),
    /// The record of an older volume, which has learned its uid.
    VolumeUid(VolumeKey, VolumeRecord),
    /// The history of a volume.
    Stamp(VolumeKey, CopyStamp),
    /// Deletes the record and the stamp of a destroyed volume.
    RemoveVolume(VolumeKey),
    /// The removals to retry. Replaces the previous ones.
    Removals(Vec<Removal>),
    /// A framework, executor or task row.
    Tasks(TaskWrite),
}

/// An executed order whose outcome the master has not acknowledged.
#[derive(Debug, Clone, PartialEq)]
pub struct CompletedOrder {
    pub result: OrderResult,
    /// The operation; `None` in rows of checkpoint format 1.
    pub operation: Option<Operation>,
}

/// A volume whose directory cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnavailableVolume {
    pub volume: Resource,
    /// The cause, for the operator.
    pub reason: String,
}

/// The removal of a destroyed volume's directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// The DESTROY order.
    pub seq: Seq,
    pub volume: Resource,
    pub record: VolumeRecord,
}

/// The result of checking one volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeCheck {
    pub key: VolumeKey,
    /// The record that the directory was checked against.
    pub record: VolumeRecord,
    /// The reason why the volume is unavailable, if it is.
    pub problem: Option<String>,
    /// What is wrong with the stamp of an available directory.
    pub flaw: Option<Flaw>,
}

/// Identifies a volume on one agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct VolumeKey {
    /// Reservation role.
    pub role: Role,
    /// Persistence id.
    pub id: VolumeId,
}

impl VolumeKey {
    /// Returns the key, or `None` if the resource is not a reserved volume.
    pub fn of(volume: &Resource) -> Option<Self> {
        let persistence = volume.disk.as_ref()?.persistence.as_ref()?;
        let role = &volume.reservations.last()?.role;
        Some(Self { role: role.clone(), id: persistence.id.clone() })
    }
}

/// Identifies a directory on its file system. It is stored outside the volume, so that users see an
/// empty directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// Device number of the file system; a reboot may change it.
    pub device: u64,
    /// Inode number of the directory.
    pub inode: u64,
    /// Hash of the directory's creation time and the file system's UUID, where either is known.
    pub birth: Option<u64>,
}

impl Marker {
    /// The marker in a rebuilt checkpoint, until the directory's stamp has been read.
    pub const UNKNOWN: Self = Self { device: 0, inode: 0, birth: None };

    /// Creates a marker without a creation time.
    pub fn new(device: u64, inode: u64) -> Self {
        Self { device, inode, birth: None }
    }

    /// Returns whether both identify the same directory. Compares device numbers only if a `birth`
    /// is missing.
    pub fn is_same(self, other: Self) -> bool {
        let births = self.birth.zip(other.birth);
        self.inode == other.inode && births.map_or(self.device == other.device, |(a, b)| a == b)
    }
}

/// The checkpoint's record of one volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeRecord {
    /// The order that created it. With [`Marker::UNKNOWN`], the last order that may have.
    pub create_seq: Seq,
    /// The identity of its directory.
    pub marker: Marker,
    /// The volume's identity. It never changes once it is set, because the directory's stamp is
    /// compared with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<VolumeUid>,
}

/// The uids that an order gives its volumes.
pub type VolumeUids = BTreeMap<VolumeKey, VolumeUid>;

/// Volumes with their records. A clone takes constant time.
pub type RecordedVolumes = PersistentMap<VolumeKey, (Resource, VolumeRecord)>;

/// The directory changes of one order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeStep {
    /// Create the directories, all or none.
    Create {
        /// The order's sequence number.
        seq: Seq,
        /// The volumes to create.
        volumes: Vec<Resource>,
        /// The uids for their stamps.
        uids: VolumeUids,
        /// The source of the order.
        source: CreateSource,
    },
    /// Remove each directory, but only if it matches its record.
    Destroy {
        /// The order's sequence number.
        seq: Seq,
        /// The volumes with their checkpoint records. One without a record keeps its files.
        volumes: Vec<(Resource, Option<VolumeRecord>)>,
    },
    /// Repeat a removal that has failed. No batch waits for it.
    Retry(Box<Removal>),
    /// Change the volume's hard limit, if it has one.
    Resize {
        /// The order's sequence number.
        seq: Seq,
        /// The volume and its new size.
        resize: Box<VolumeResize>,
    },
}

/// A change of a volume's size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeResize {
    /// The volume at its old size.
    pub volume: Resource,
    /// Its checkpoint record.
    pub record: Option<VolumeRecord>,
    /// The new size.
    pub bytes: u64,
    /// Whether an earlier run of the process may have executed this order and later ones.
    pub is_replayed: bool,
}

/// The source of a CREATE, which determines how an existing directory is treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CreateSource {
    /// A master, which has compared the agent with its log.
    Ordered,
    /// A replay from the checkpoint, which may be a stale copy. Directories of later orders are
    /// left untouched.
    Replayed,
    /// An operator who restores a volume that the checkpoint has lost. The volume keeps its data.
    Recreated,
}

/// The checkpointed state from which the core resumes after a restart.
#[derive(Debug, Clone, Default)]
pub struct DurableState {
    /// The id assigned by the cluster.
    pub agent_id: Option<AgentId>,
    /// Highest fence seen.
    pub fence: Option<Fence>,
    /// The last resource version that a leader has sent, with its fence.
    pub seen_version: Option<(Fence, u64)>,
    /// The masters' public addresses, as the cluster last listed them.
    pub masters: Vec<String>,
    /// The last order that succeeded or failed.
    pub applied_seq: Seq,
    /// Last CREATE that failed.
    pub failed_seq: Seq,
    /// The last order that may have been executed before the checkpoint was rebuilt.
    pub rebuilt_seq: Seq,
    /// Removals that have failed.
    pub removals: Vec<Removal>,
    /// Outcomes not acknowledged.
    pub completed: BTreeMap<Seq, CompletedOrder>,
    /// Orders that are started but not settled.
    pub intents: Vec<Order>,
    /// The records of all volume directories.
    pub volumes: BTreeMap<VolumeKey, VolumeRecord>,
    /// The history of each volume.
    pub stamps: BTreeMap<VolumeKey, CopyStamp>,
    /// Executors and tasks.
    pub tasks: DurableTasks,
}

/// Returns whether an operation creates, resizes or removes volumes on disk.
pub(crate) fn touches_directories(operation: &Operation) -> bool {
    match operation {
        Operation::Create { .. }
        | Operation::Destroy { .. }
        | Operation::Grow { .. }
        | Operation::Shrink { .. } => true,
        Operation::Reserve { .. } | Operation::Unreserve { .. } | Operation::Launch(_) => false,
    }
}

/// Returns the Mesos name of an operation's type.
pub(crate) fn operation_name(operation: &Operation) -> &'static str {
    match operation {
        Operation::Reserve { .. } => "RESERVE",
        Operation::Unreserve { .. } => "UNRESERVE",
        Operation::Create { .. } => "CREATE",
        Operation::Destroy { .. } => "DESTROY",
        Operation::Grow { .. } => "GROW_VOLUME",
        Operation::Shrink { .. } => "SHRINK_VOLUME",
        Operation::Launch(launch) if launch.is_group => "LAUNCH_GROUP",
        Operation::Launch(_) => "LAUNCH",
    }
}

pub(super) fn list<T: fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if texts.is_empty() { "none".to_owned() } else { texts.join("; ") }
}

fn outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Finished => "FINISHED".to_owned(),
        Outcome::Failed { reason } => format!("FAILED({reason})"),
    }
}

pub(super) fn settled(result: &OrderResult) -> String {
    format!("{}={}={}", result.seq, result.operation_id, outcome(&result.outcome))
}

fn order(order: &Order) -> String {
    format!("{}={}={}", order.seq, order.operation_id, operation_name(&order.operation))
}

impl fmt::Display for VolumeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.role, self.id)
    }
}

impl fmt::Display for VolumeRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Marker { device, inode, .. } = self.marker;
        write!(f, "made by {} as {device}:{inode}", self.create_seq)?;
        self.uid.map_or(Ok(()), |uid| write!(f, ", uid {uid}"))
    }
}

impl fmt::Display for VolumeStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { seq, volumes, .. } => write!(f, "make {seq} [{}]", list(volumes)),
            Self::Destroy { seq, volumes } => {
                let volumes = volumes.iter().map(|(volume, record)| match record {
                    Some(record) => format!("{volume} {record}"),
                    None => format!("{volume} without a record"),
                });
                write!(f, "remove {seq} [{}]", list(volumes))
            }
            Self::Retry(it) => write!(f, "remove {} [{}] again", it.seq, it.volume),
            Self::Resize { seq, resize } => {
                write!(f, "resize {seq} [{}] to {} bytes", resize.volume, resize.bytes)
            }
        }
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fence(fence) => write!(f, "fence {fence}"),
            Self::SeenVersion(_, version) => write!(f, "seen version {version}"),
            Self::AgentId(agent_id) => write!(f, "agent_id {agent_id}"),
            Self::Masters(masters) => write!(f, "masters {}", masters.join(",")),
            Self::Intents(orders) => write!(f, "intents {}", list(orders.iter().map(order))),
            Self::Entries { removed, put } => {
                let put = put.iter().map(|(resource, count)| match count {
                    1 => resource.to_string(),
                    count => format!("{resource}<{count}>"),
                });
                write!(f, "entries less ({}) plus ({})", list(removed), list(put))
            }
            Self::Complete(completed) => write!(f, "settled {}", settled(&completed.result)),
            Self::Forget(upto) => write!(f, "forget up to {upto}"),
            Self::Applied { seq, failed } => write!(f, "applied {seq}, last failed {failed}"),
            Self::Volume(key, record) | Self::VolumeUid(key, record) => {
                write!(f, "volume {key} {record}")
            }
            Self::Stamp(key, stamp) => {
                write!(f, "stamp {key} {:?}, used by {}", stamp.contents, stamp.used_seq)
            }
            Self::RemoveVolume(key) => write!(f, "volume {key} removed"),
            Self::Removals(all) => write!(f, "removals {}", list(all.iter().map(|it| &it.volume))),
            Self::Tasks(row) => row.fmt(f),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Checkpoint(writes) => write!(f, "checkpoint [{}]", list(writes)),
            Self::Volumes(step) => write!(f, "volumes: {step}"),
            Self::Send(message) => write!(f, "send {}", MessageDisplay(message)),
            Self::Recovered => f.write_str("recovered"),
            Self::Registered { agent_id, ping_interval, pings_missed_max } => {
                write!(f, "registered as {agent_id}, ping every {ping_interval:?}, ")?;
                write!(f, "{pings_missed_max} may be missed")
            }
            Self::Masters(masters) => write!(f, "use masters {}", masters.join(",")),
            Self::Backups(work) => write!(f, "backups {}", list(work)),
            Self::Transfers(transfers) => write!(f, "transfers {}", list(transfers)),
            Self::Close { reason, pause } => write!(f, "close, {pause:?} pause: {reason}"),
            Self::EmptyTrash(upto) => write!(f, "empty the trash up to {upto}"),
            Self::Discrepancy { seq, local, remote } => {
                write!(f, "discrepancy: order {seq} is {local} here and {remote} there")
            }
            Self::Run(run) => run.fmt(f),
            Self::Removed(reason) => write!(f, "doomed: {reason}"),
            Self::Unregistered => f.write_str("left"),
            Self::Exit(reason) => write!(f, "exit: {reason}"),
        }
    }
}

/// The agent's identity, fixed for the lifetime of the process.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The random id of the work directory.
    pub checkpoint_id: resources::types::id::CheckpointId,
    /// Incremented at each start.
    pub boot_counter: u64,
    /// The description sent at registration.
    pub info: AgentInfo,
}

/// Returns the delay that a rejection asks for, or `None` if the agent must not retry.
pub fn pause(retry: Retry, retry_after: Option<Duration>) -> Option<Pause> {
    match retry {
        Retry::Later => Some(retry_after.map_or(Pause::Long, Pause::Told)),
        Retry::Never | Retry::Duplicate => None,
    }
}
