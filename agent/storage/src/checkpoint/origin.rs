//! Creates the checkpoint of a work directory that comes from Mesos.

use std::path::Path;

use agent_core::event::Write;
use msgpack::encode;
use serde::{Deserialize, Serialize};

use resources::cluster::attribute::Attribute;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::CheckpointId;

use super::row::write;
use super::{
    Checkpoint, ID_FILE, META, OpenError, create, diff_totals, initialize, is_absent, path_of,
};

/// The state of the Mesos agent at the time of the import.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct MesosOrigin {
    pub hostname: Option<String>,
    pub attributes: Vec<Attribute>,
    /// The declared and detected resources.
    pub resources: Vec<Resource>,
    /// The digest of the reservations and volumes.
    pub digest: u128,
}

/// Returns whether a work directory has never had a checkpoint.
pub fn is_new(work_dir: &Path) -> Result<bool, OpenError> {
    Ok(is_absent(&path_of(work_dir))? && is_absent(&work_dir.join(ID_FILE))?)
}

impl Checkpoint {
    /// Creates a checkpoint with all imported rows, or none at all.
    pub fn create_imported(
        work_dir: &Path,
        checkpoint_id: &CheckpointId,
        origin: &MesosOrigin,
        total: &Resources,
        rows: &[Write],
    ) -> Result<(), OpenError> {
        create(work_dir, &path_of(work_dir), |database| {
            initialize(database, checkpoint_id)?;
            let transaction = database.begin_write()?;
            transaction.open_table(META)?.insert("mesos", encode(origin).as_slice())?;
            write(&transaction, &[diff_totals(&Resources::new(), total)])?;
            write(&transaction, rows)?;
            Ok(transaction.commit()?)
        })
    }
}
