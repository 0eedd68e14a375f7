//! Imports the work directory of a stopped Mesos agent. See `docs/mesos/migration.md`.
//!
//! The import adds only `meta/agent.redb`, `meta/checkpoint_id`, `volumes/stamps/` and an extended
//! attribute on each volume's directory.
//!
//! Mesos keeps volumes at the same paths, so the import only stamps their directories and creates a
//! checkpoint in which order 1 has made everything. The checkpoint appears with one rename; until
//! then, each start begins the import anew. The masters learn the result from the registration.
//!
//! - `files.rs`: reads Mesos' files, and never writes them
//! - `processes.rs`: detects a running Mesos agent or task

mod files;
mod processes;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::path::Path;

use agent_protocol::message::AgentInfo;
use proto::convert::mesos_checkpoint::SlaveInfo;
use tracing::{info, warn};

use resources::operation::conversion::apply_imported;
use resources::resource::Resource;
use resources::resource::volume_path::volume_path;
use resources::set::Resources;
use resources::types::id::Seq;

use super::{detect, disks, reconfiguration, recovery};
use crate::RunError;
use crate::config::Config;
use crate::core::event::{VolumeKey, VolumeRecord, Write};
use crate::storage::checkpoint::{self, Checkpoint, MesosOrigin};
use crate::storage::volumes::Volumes;

/// The order that the import counts as.
const IMPORT_SEQ: Seq = Seq(1);

/// Imports a Mesos work directory that has no checkpoint yet, or refuses it without the flag.
pub(super) fn import(config: &Config, work_dir: &Path) -> Result<(), RunError> {
    if !files::exist(work_dir) {
        return Ok(());
    }
    // A concurrent import would overwrite the stamps of this one.
    let lock = File::open(work_dir).map_err(|source| RunError::io(work_dir, source))?;
    lock.lock().map_err(|source| RunError::io(work_dir, source))?;
    if !checkpoint::is_new(work_dir)? {
        return Ok(());
    }
    if !config.imports_mesos {
        let reason = "this is the work directory of a Mesos agent; stop that agent and add \
                      --import-mesos to take over its reservations and volumes, or use another \
                      --work-dir; nothing was changed";
        return Err(refusal(work_dir, reason));
    }
    processes::check_no_agent(work_dir)?;
    processes::check_no_tasks(work_dir)?;
    let imported = files::reservations_and_volumes(work_dir)?.unwrap_or_default();
    let digest = digest_of(&imported);
    let mut rows = vec![Write::Applied { seq: IMPORT_SEQ, failed: Seq(0) }];
    let origin = match files::slave_info(work_dir)? {
        Some(SlaveInfo { id, hostname, attributes, resources }) => {
            rows.push(Write::AgentId(id));
            MesosOrigin { hostname: Some(hostname), attributes, resources, digest }
        }
        None => {
            warn!("Mesos has discarded this agent's id (meta/slaves/latest); it gets a new one");
            MesosOrigin { digest, ..MesosOrigin::default() }
        }
    };
    let declared = detect::resources(&with_defaults(config, &origin))?;
    disks::check(work_dir, &declared, &[])?;
    let declared: Resources = declared.iter().collect();
    let total = apply_imported(&declared, &imported).map_err(|reason| {
        let declared = reconfiguration::describe(&declared);
        refusal(work_dir, format!("{reason} ({declared}); use the --resources of the Mesos agent"))
    })?;
    let volumes: Vec<&Resource> = total.volumes().collect();
    check_all_recorded(work_dir, &volumes)?;

    let checkpoint_id = recovery::random_id();
    let markers = Volumes::new(work_dir, &checkpoint_id, declared.iter(), |_| false)
        .adopt(IMPORT_SEQ, &volumes)
        .map_err(|reason| refusal(work_dir, reason))?;
    rows.extend(volumes.iter().zip(markers).filter_map(|(volume, marker)| {
        let record = VolumeRecord { create_seq: IMPORT_SEQ, marker, uid: None };
        Some(Write::Volume(VolumeKey::of(volume)?, record))
    }));
    Checkpoint::create_imported(work_dir, &checkpoint_id, &origin, &total, &rows)?;
    let (reserved_resources, volumes) = (imported.len() - volumes.len(), volumes.len());
    info!(reserved_resources, volumes, "imported the work directory from Mesos");
    Ok(())
}

/// Checks that Mesos has not taken an imported work directory back, and returns the settings for
/// this start.
pub(super) fn resume(
    config: &Config,
    work_dir: &Path,
    origin: Option<&MesosOrigin>,
) -> Result<Config, RunError> {
    let Some(origin) = origin else {
        if config.imports_mesos {
            let reason = "this is not the work directory of a Mesos agent; correct --work-dir, or \
                          remove --import-mesos";
            return Err(refusal(work_dir, reason));
        }
        return Ok(config.clone());
    };
    processes::check_no_agent(work_dir)?;
    // The agent no longer needs these files, so they may be missing or damaged.
    if let Ok(Some(current)) = files::reservations_and_volumes(work_dir)
        && digest_of(&current) != origin.digest
    {
        let reason = "Mesos has changed its reservations or volumes since the import; to import \
                      again, move meta/agent.redb and meta/checkpoint_id away; to ignore the \
                      changes, move meta/resources away";
        return Err(refusal(work_dir, reason));
    }
    Ok(with_defaults(config, origin))
}

/// Returns the origin for the rebuilt checkpoint of a work directory, if it came from Mesos.
pub(super) fn rebuild_origin(
    config: &Config,
    work_dir: &Path,
    last: &AgentInfo,
) -> Option<MesosOrigin> {
    (config.imports_mesos || files::exist(work_dir)).then(|| {
        let imported = files::reservations_and_volumes(work_dir).ok().flatten();
        MesosOrigin {
            hostname: Some(last.hostname.clone()),
            attributes: last.attributes.clone(),
            resources: last.resources.to_vec(),
            digest: digest_of(&imported.unwrap_or_default()),
        }
    })
}

/// Takes the host name, attributes and resources that the flags omit from the Mesos agent.
fn with_defaults(config: &Config, origin: &MesosOrigin) -> Config {
    let mut merged = config.clone();
    let is_omitted = |flag: &str| !config.flags.contains_key(flag);
    if let Some(hostname) = origin.hostname.as_ref().filter(|_| is_omitted("hostname")) {
        merged.hostname.clone_from(hostname);
    }
    if is_omitted("attributes") {
        merged.attributes.clone_from(&origin.attributes);
    }
    for resource in &origin.resources {
        if !config.resource_names.contains(resource.name.as_str()) {
            merged.resources.add(resource);
            merged.resource_names.insert(resource.name.to_string());
        }
    }
    merged
}

/// Refuses data without a record, which suggests that Mesos' files are incomplete. PATH disks are
/// not checked, because other agents may share them.
fn check_all_recorded(work_dir: &Path, volumes: &[&Resource]) -> Result<(), RunError> {
    let root = work_dir.to_string_lossy();
    let recorded = volumes.iter().filter_map(|volume| volume_path(&root, volume));
    let recorded: BTreeSet<_> = recorded.filter_map(|it| std::fs::canonicalize(it).ok()).collect();
    let is_recorded = |path: &Path| path.canonicalize().is_ok_and(|it| recorded.contains(&it));
    let roles = files::entries(&work_dir.join("volumes/roles"));
    let mut directories = roles.flat_map(|role| files::entries(&role));
    let unknown = directories.find(|it| !is_recorded(it) && files::entries(it).next().is_some());
    let reason = "it holds files, but Mesos has no record of this volume; restore meta/resources \
                  from a backup, or move the directory away";
    unknown.map_or(Ok(()), |path| Err(refusal(&path, reason)))
}

fn digest_of(resources: &[Resource]) -> u128 {
    resources.iter().collect::<Resources>().digest()
}

fn refusal(path: &Path, reason: impl fmt::Display) -> RunError {
    RunError::Mesos { path: path.to_owned(), reason: reason.to_string() }
}
