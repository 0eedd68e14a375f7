//! Encodes checkpoint rows and writes them into a transaction. `mod.rs` describes the layout.

use std::sync::Arc;

use agent_core::event::{CompletedOrder, Marker, VolumeRecord, Write};
use agent_core::tasks::event::TaskWrite;
use msgpack::encode;
use redb::{Table, WriteTransaction};
use serde::{Deserialize, Serialize};

use agent_protocol::message::{OrderResult, Outcome};
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::value::{ItemSet, Ranges, Scalar, Value};
use resources::types::id::{OperationId, Seq, VolumeUid};

use super::{
    EXECUTORS, FRAMEWORKS, INTENTS, LAST_EVENTS, META, RESOURCES, SETTLED, STAMPS, STATUSES,
    StorageFailure, TASKS, VOLUMES,
};

/// Value of the table `volumes`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct VolumeRow {
    create_seq: Seq,
    device: u64,
    inode: u64,
    /// Older agents neither write nor read this field.
    #[serde(default)]
    birth: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    uid: Option<VolumeUid>,
}

impl From<&VolumeRecord> for VolumeRow {
    fn from(record: &VolumeRecord) -> Self {
        let VolumeRecord { create_seq, marker: Marker { device, inode, birth }, uid } = *record;
        Self { create_seq, device, inode, birth, uid }
    }
}

impl From<VolumeRow> for VolumeRecord {
    fn from(row: VolumeRow) -> Self {
        let VolumeRow { create_seq, device, inode, birth, uid } = row;
        Self { create_seq, marker: Marker { device, inode, birth }, uid }
    }
}

/// Value of the table `settled`. Format 2 added the operation.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SettledRow {
    seq: Seq,
    operation_id: OperationId,
    outcome: Outcome,
    #[serde(default)]
    operation: Option<Operation>,
}

impl From<&CompletedOrder> for SettledRow {
    fn from(order: &CompletedOrder) -> Self {
        let OrderResult { seq, operation_id, outcome } = order.result.clone();
        Self { seq, operation_id, outcome, operation: order.operation.clone() }
    }
}

impl From<SettledRow> for CompletedOrder {
    fn from(row: SettledRow) -> Self {
        let SettledRow { seq, operation_id, outcome, operation } = row;
        Self { result: OrderResult { seq, operation_id, outcome }, operation }
    }
}

/// Returns a resource's key in the table `resources`. It omits what can change within one entry:
/// the amount and, for a volume, its mount and creator.
pub(super) fn key(resource: &Resource) -> Vec<u8> {
    let mut resource = resource.clone();
    if !resource.shared && !resource.is_indivisible() {
        resource.value = match resource.value {
            Value::Scalar(_) => Value::Scalar(Scalar::from_milli(0)),
            Value::Ranges(_) => Value::Ranges(Ranges::default()),
            Value::Set(_) => Value::Set(ItemSet::default()),
        };
    }
    if let Some(disk) = resource.disk.as_mut().map(Arc::make_mut) {
        disk.volume = None;
        if let Some(persistence) = &mut disk.persistence {
            persistence.principal = None;
        }
    }
    encode(&resource)
}

/// Applies writes to the transaction, in order.
pub(super) fn write(transaction: &WriteTransaction, rows: &[Write]) -> Result<(), StorageFailure> {
    // A batch writes to this table once for each order.
    let mut settled = transaction.open_table(SETTLED)?;
    rows.iter().try_for_each(|row| write_row(transaction, &mut settled, row))
}

fn write_row(
    transaction: &WriteTransaction,
    settled: &mut Table<'_, u64, &'static [u8]>,
    row: &Write,
) -> Result<(), StorageFailure> {
    let put = |key: &str, value: &[u8]| -> Result<(), StorageFailure> {
        transaction.open_table(META)?.insert(key, value)?;
        Ok(())
    };
    match row {
        Write::Fence(fence) => put("fence", &encode(fence))?,
        Write::SeenVersion(fence, version) => put("seen_version", &encode(&(fence, version)))?,
        Write::AgentId(agent_id) => put("agent_id", &encode(agent_id))?,
        Write::Masters(masters) => put("masters", &encode(masters))?,
        Write::Removals(removals) => put("removals", &encode(removals))?,
        Write::Applied { seq, failed } => {
            put("applied", &encode(seq))?;
            put("failed", &encode(failed))?;
        }
        Write::Entries { removed, put } => {
            let mut table = transaction.open_table(RESOURCES)?;
            for resource in removed {
                table.remove(key(resource).as_slice())?;
            }
            for entry in put {
                table.insert(key(&entry.0).as_slice(), encode(entry).as_slice())?;
            }
        }
        Write::Intents(orders) => {
            let mut table = transaction.open_table(INTENTS)?;
            table.retain(|_, _| false)?;
            for order in orders {
                table.insert(order.seq.0, encode(order).as_slice())?;
            }
        }
        Write::Complete(ended) => {
            let row = encode(&SettledRow::from(&**ended));
            settled.insert(ended.result.seq.0, row.as_slice())?;
        }
        Write::Forget(upto) => settled.retain_in(..=upto.0, |_, _| false)?,
        Write::Volume(key, record) | Write::VolumeUid(key, record) => {
            let mut table = transaction.open_table(VOLUMES)?;
            let row = encode(&VolumeRow::from(record));
            table.insert((key.role.as_str(), key.id.as_str()), row.as_slice())?;
        }
        Write::Stamp(key, stamp) => {
            let mut table = transaction.open_table(STAMPS)?;
            table.insert((key.role.as_str(), key.id.as_str()), encode(stamp).as_slice())?;
        }
        Write::RemoveVolume(key) => {
            transaction.open_table(STAMPS)?.remove((key.role.as_str(), key.id.as_str()))?;
            let mut table = transaction.open_table(VOLUMES)?;
            table.remove((key.role.as_str(), key.id.as_str()))?;
        }
        Write::Tasks(row) => write_task(transaction, row)?,
    }
    Ok(())
}

fn write_task(transaction: &WriteTransaction, row: &TaskWrite) -> Result<(), StorageFailure> {
    match row {
        TaskWrite::Framework(id, row) => {
            let mut table = transaction.open_table(FRAMEWORKS)?;
            match row {
                Some(row) => table.insert(id.as_str(), encode(row).as_slice())?,
                None => table.remove(id.as_str())?,
            };
        }
        TaskWrite::Executor(name, row) => {
            let key = (name.framework_id.as_str(), name.executor_id.as_str());
            let mut table = transaction.open_table(EXECUTORS)?;
            match row {
                Some(row) => {
                    table.insert(key, encode(row).as_slice())?;
                }
                None => {
                    table.remove(key)?;
                    transaction.open_table(LAST_EVENTS)?.remove(key)?;
                }
            }
        }
        TaskWrite::LastEvent(name, number) => {
            let key = (name.framework_id.as_str(), name.executor_id.as_str());
            transaction.open_table(LAST_EVENTS)?.insert(key, *number)?;
        }
        TaskWrite::Task(name, row) => {
            let key = (name.framework_id.as_str(), name.task_id.as_str());
            let mut table = transaction.open_table(TASKS)?;
            match row {
                Some(row) => {
                    table.insert(key, encode(row).as_slice())?;
                }
                None => {
                    table.remove(key)?;
                    transaction.open_table(STATUSES)?.remove(key)?;
                }
            }
        }
        TaskWrite::Status(name, row) => {
            let key = (name.framework_id.as_str(), name.task_id.as_str());
            transaction.open_table(STATUSES)?.insert(key, encode(row).as_slice())?;
        }
    }
    Ok(())
}
