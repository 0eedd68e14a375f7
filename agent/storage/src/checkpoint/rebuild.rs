//! Writes a checkpoint from the masters' record of the agent, and keeps the damaged file.

use std::path::{Path, PathBuf};

use agent_core::event::{Marker, VolumeKey, VolumeRecord, Write};
use agent_protocol::message::{AgentRecord, Registration};
use msgpack::encode;
use resources::set::Resources;
use resources::types::id::Seq;

use super::row::write;
use super::{
    Checkpoint, META, MesosOrigin, OpenError, STAMPS, create, diff_totals, initialize, io_error,
    is_absent, path_of, write_id_file,
};
use crate::failpoint;

impl Checkpoint {
    /// Replaces the checkpoint, and returns the new path of the old file. After a crash at any
    /// point, the checkpoint is still damaged, missing or complete.
    pub fn rebuild(
        work_dir: &Path,
        record: &AgentRecord,
        total: &Resources,
        boot_id: &str,
        origin: Option<&MesosOrigin>,
    ) -> Result<Option<PathBuf>, OpenError> {
        let (path, last, meta) = (path_of(work_dir), &record.registration, work_dir.join("meta"));
        durable::create_dir_all(&meta, 0o777).map_err(|source| io_error(&meta, source))?;
        // First, because a work directory that has neither file may count as new.
        write_id_file(work_dir, &last.checkpoint_id)?;
        let kept = set_aside(&path)?;
        create(work_dir, &path, |database| {
            initialize(database, &last.checkpoint_id)?;
            let transaction = database.begin_write()?;
            let values = [
                ("boot_counter", encode(&last.boot_counter)),
                ("stamped_boot", encode(&last.boot_counter)),
                ("boot_id", encode(boot_id)),
                ("info", encode(&last.info)),
                ("rebuilt", encode(&record.issued_seq)),
            ];
            for (key, value) in values.into_iter().chain(origin.map(|it| ("mesos", encode(it)))) {
                transaction.open_table(META)?.insert(key, value.as_slice())?;
            }
            transaction.open_table(STAMPS)?;
            write(&transaction, &rows(last, total))?;
            Ok(transaction.commit()?)
        })?;
        Ok(kept)
    }
}

fn rows(last: &Registration, total: &Resources) -> Vec<Write> {
    let applied = Write::Applied { seq: last.applied_seq, failed: Seq(0) };
    let mut rows = vec![applied, diff_totals(&Resources::new(), total)];
    rows.extend(last.agent_id.clone().map(Write::AgentId));
    rows.extend(last.fence.clone().map(Write::Fence));
    let record = VolumeRecord { create_seq: last.applied_seq, marker: Marker::UNKNOWN, uid: None };
    rows.extend(total.volumes().filter_map(VolumeKey::of).map(|key| Write::Volume(key, record)));
    rows.extend(
        last.copies.iter().cloned().map(|copy| {
            Write::Stamp(VolumeKey { role: copy.role, id: copy.volume_id }, copy.stamp)
        }),
    );
    rows
}

/// Gives the file the first free name `agent.redb.damaged-N`.
fn set_aside(path: &Path) -> Result<Option<PathBuf>, OpenError> {
    if is_absent(path)? {
        return Ok(None);
    }
    let mut number = 1;
    let name = |number: u32| path.with_extension(format!("redb.damaged-{number}"));
    while !is_absent(&name(number))? {
        number += 1;
    }
    durable::rename(path, name(number)).map_err(|source| io_error(path, source))?;
    failpoint::pass("the damaged checkpoint is set aside");
    Ok(Some(name(number)))
}
