//! Reads all rows of the checkpoint at startup and rejects any that it cannot decode. `mod.rs`
//! describes the layout.

use agent_core::event::{CompletedOrder, DurableState, VolumeKey};
use agent_core::tasks::DurableTasks;
use agent_core::tasks::row::TaskName;
use redb::{Database, ReadTransaction, ReadableDatabase, ReadableTable, TableError};
use serde::de::DeserializeOwned;

use agent_protocol::message::Order;
use resources::resource::Resource;
use resources::set::Resources;
use resources::task::ExecutorName;
use resources::types::id::{ExecutorId, FrameworkId, TaskId, VolumeId};
use resources::types::role::Role;

use super::row::{SettledRow, VolumeRow};
use super::{
    EXECUTORS, FORMAT_VERSION, FRAMEWORKS, INTENTS, JOURNAL, LAST_EVENTS, META, RESOURCES, SETTLED,
    STAMPS, STATUSES, Stored, TASKS, VOLUMES,
};

/// The last version without a table of resources.
pub(super) const VERSION_WITH_JOURNAL: u64 = 1;
/// The last version without tables of tasks.
const VERSION_WITHOUT_TASKS: u64 = 2;

/// A failure to load the checkpoint's rows.
pub(super) enum LoadError {
    /// A newer program wrote them, in this format version.
    Newer(u64),
    /// They do not match the layout.
    Corrupt(String),
}

impl<E: Into<redb::Error>> From<E> for LoadError {
    fn from(error: E) -> Self {
        Self::Corrupt(error.into().to_string())
    }
}

/// Loads the whole checkpoint.
pub(super) fn load(database: &Database) -> Result<Stored, LoadError> {
    let transaction = database.begin_read()?;
    let meta = transaction.open_table(META)?;
    let row = |key: &str| -> Result<Option<Vec<u8>>, LoadError> {
        Ok(meta.get(key)?.map(|value| value.value().to_vec()))
    };
    let version: u64 = required("version", row("version")?)?;
    if version > FORMAT_VERSION {
        return Err(LoadError::Newer(version));
    }
    let mut durable = DurableState {
        seen_version: optional("seen_version", row("seen_version")?)?,
        agent_id: optional("agent_id", row("agent_id")?)?,
        fence: optional("fence", row("fence")?)?,
        masters: optional("masters", row("masters")?)?.unwrap_or_default(),
        applied_seq: optional("applied", row("applied")?)?.unwrap_or_default(),
        failed_seq: optional("failed", row("failed")?)?.unwrap_or_default(),
        rebuilt_seq: optional("rebuilt", row("rebuilt")?)?.unwrap_or_default(),
        removals: optional("removals", row("removals")?)?.unwrap_or_default(),
        ..DurableState::default()
    };
    for entry in transaction.open_table(SETTLED)?.iter()? {
        let row: SettledRow = decode("settled", entry?.1.value())?;
        let order = CompletedOrder::from(row);
        durable.completed.insert(order.result.seq, order);
    }
    for entry in transaction.open_table(INTENTS)?.iter()? {
        durable.intents.push(decode("intents", entry?.1.value())?);
    }
    for entry in transaction.open_table(VOLUMES)?.iter()? {
        let (key, value) = entry?;
        let (role, id) = key.value();
        let invalid = |context: String| LoadError::Corrupt(format!("volumes: {context}"));
        let role = Role::parse(role).map_err(|error| invalid(error.to_string()))?;
        let id = VolumeId::parse(id).map_err(|error| invalid(error.to_string()))?;
        let row: VolumeRow = decode("volumes", value.value())?;
        durable.volumes.insert(VolumeKey { role, id }, row.into());
    }
    // An older release that has run since has used volumes without updating their stamps.
    let stamped_boot = row("stamped_boot")?;
    if stamped_boot.is_some() && stamped_boot == row("boot_counter")? {
        let table = transaction.open_table(STAMPS)?;
        for key in durable.volumes.keys() {
            if let Some(row) = table.get((key.role.as_str(), key.id.as_str()))? {
                durable.stamps.insert(key.clone(), decode("stamps", row.value())?);
            }
        }
    }
    if version > VERSION_WITHOUT_TASKS {
        durable.tasks = tasks(&transaction)?;
    }
    let total = if version > VERSION_WITH_JOURNAL {
        resources(&transaction)?
    } else {
        let total = optional("total", row("total")?)?.unwrap_or_default();
        with_journal(total, &transaction)?
    };
    let boot_id = optional("boot_id", row("boot_id")?)?;
    let info = optional("info", row("info")?)?;
    Ok(Stored {
        checkpoint_id: required("checkpoint_id", row("checkpoint_id")?)?,
        boot_counter: optional("boot_counter", row("boot_counter")?)?.unwrap_or_default(),
        last_start: boot_id.zip(info),
        explicit_names: optional("explicit", row("explicit")?)?.unwrap_or_default(),
        origin: optional("mesos", row("mesos")?)?,
        durable,
        total,
        version,
    })
}

fn resources(transaction: &ReadTransaction) -> Result<Resources, LoadError> {
    let mut entries: Vec<(Resource, u64)> = Vec::new();
    for entry in transaction.open_table(RESOURCES)?.iter()? {
        entries.push(decode("resources", entry?.1.value())?);
    }
    let count = entries.len();
    let total = Resources::from(entries);
    if total.entries().count() != count {
        return Err(LoadError::Corrupt("resources: two rows for one resource".to_owned()));
    }
    Ok(total)
}

/// Loads frameworks, executors and tasks. Their tables do not exist before the first start.
fn tasks(transaction: &ReadTransaction) -> Result<DurableTasks, LoadError> {
    let mut durable = DurableTasks::default();
    let table = match transaction.open_table(FRAMEWORKS) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) => return Ok(durable),
        Err(error) => return Err(error.into()),
    };
    for entry in table.iter()? {
        let (key, value) = entry?;
        let id = framework_id("frameworks", key.value())?;
        durable.frameworks.insert(id, decode("frameworks", value.value())?);
    }
    let last_events = transaction.open_table(LAST_EVENTS)?;
    for entry in transaction.open_table(EXECUTORS)?.iter()? {
        let (key, value) = entry?;
        let (framework, executor) = key.value();
        let name = ExecutorName {
            framework_id: framework_id("executors", framework)?,
            executor_id: ExecutorId::parse(executor)
                .map_err(|error| corrupt("executors", &error))?,
        };
        let last_event = last_events.get((framework, executor))?.map_or(0, |number| number.value());
        durable.executors.insert(name, (decode("executors", value.value())?, last_event));
    }
    let statuses = transaction.open_table(STATUSES)?;
    for entry in transaction.open_table(TASKS)?.iter()? {
        let (key, value) = entry?;
        let (framework, task) = key.value();
        let name = TaskName {
            framework_id: framework_id("tasks", framework)?,
            task_id: TaskId::parse(task).map_err(|error| corrupt("tasks", &error))?,
        };
        let status = statuses.get((framework, task))?;
        let status = status.map(|row| decode("statuses", row.value())).transpose()?;
        let status = status.unwrap_or_default();
        durable.tasks.insert(name, (decode("tasks", value.value())?, status));
    }
    Ok(durable)
}

fn framework_id(table: &str, text: &str) -> Result<FrameworkId, LoadError> {
    FrameworkId::parse(text).map_err(|error| corrupt(table, &error))
}

fn corrupt(table: &str, error: &dyn std::fmt::Display) -> LoadError {
    LoadError::Corrupt(format!("{table}: {error}"))
}

/// Computes the total of format 1 by applying its journal.
fn with_journal(
    mut total: Resources,
    transaction: &ReadTransaction,
) -> Result<Resources, LoadError> {
    let journal = match transaction.open_table(JOURNAL) {
        Ok(journal) => journal,
        Err(TableError::TableDoesNotExist(_)) => return Ok(total),
        Err(error) => return Err(error.into()),
    };
    for entry in journal.iter()? {
        let order: Order = decode("journal", entry?.1.value())?;
        total.apply(&order.operation).map_err(|why| {
            LoadError::Corrupt(format!("journal: order {} does not apply: {why}", order.seq))
        })?;
    }
    Ok(total)
}

pub(super) fn decode<T: DeserializeOwned>(context: &str, bytes: &[u8]) -> Result<T, LoadError> {
    msgpack::decode(bytes).map_err(|error| LoadError::Corrupt(format!("{context}: {error}")))
}

fn optional<T: DeserializeOwned>(
    context: &str,
    bytes: Option<Vec<u8>>,
) -> Result<Option<T>, LoadError> {
    bytes.map(|bytes| decode(context, &bytes)).transpose()
}

fn required<T: DeserializeOwned>(context: &str, bytes: Option<Vec<u8>>) -> Result<T, LoadError> {
    optional(context, bytes)?
        .ok_or_else(|| LoadError::Corrupt(format!("row '{context}' is missing")))
}
