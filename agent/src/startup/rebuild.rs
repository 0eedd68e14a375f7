//! Replaces a corrupt or missing checkpoint with one that is built from the masters' record of the
//! agent. It changes no volume. The usual start follows, which stops the executors that the new
//! checkpoint lacks and recognises the directories (`agent/storage/src/volumes/rebuilt.rs`).
//!
//! The old file stays as `meta/agent.redb.damaged-N`, and an interrupted rebuild can be repeated.
//! After a power cut, the masters refuse until the agent's old session has timed out.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use agent_protocol::message::AgentRecord;
use resources::resource::volume_path::volume_path;
use resources::set::Resources;
use resources::types::id::CheckpointId;
use tracing::{info, warn};

use super::{detect, duplicate, mesos};
use crate::RunError;
use crate::config::Config;
use crate::storage::checkpoint::{self, Checkpoint, OpenError};
use crate::storage::volumes::rebuilt::{FoundVolume, find_volumes};

const ID_ADVICE: &str = "write the `checkpoint_id` that `holdfast agent inspect AGENT -o json` \
                         shows to meta/checkpoint_id";

/// A work directory whose checkpoint has to be rebuilt.
#[derive(Debug)]
pub(crate) struct Rebuild {
    pub(crate) checkpoint_id: CheckpointId,
    work_dir: PathBuf,
    found: Vec<FoundVolume>,
    /// Keeps a concurrent rebuild from replacing the checkpoint of this one.
    _lock: Lock,
}

/// Unlocks explicitly, because a child that is being started shares the descriptor for a moment.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        drop(self.0.unlock());
    }
}

impl Rebuild {
    /// Finds out which agent the work directory belongs to, and changes nothing. Returns `None` if
    /// its checkpoint is sound.
    pub(crate) fn begin(config: &Config) -> Result<Option<Self>, RunError> {
        Self::begin_as(config, None)
    }

    /// Like [`Self::begin`], for a caller that may know the agent already.
    pub(super) fn begin_as(
        config: &Config,
        known: Option<CheckpointId>,
    ) -> Result<Option<Self>, RunError> {
        let io_error = |source| RunError::io(&config.work_dir, source);
        durable::create_dir_all(&config.work_dir, 0o777).map_err(io_error)?;
        let work_dir = config.work_dir.canonicalize().map_err(io_error)?;
        duplicate::check(&work_dir)?;
        let lock = Lock(File::open(&work_dir).map_err(io_error)?);
        lock.0
            .try_lock()
            .map_err(|_| OpenError::Locked { path: work_dir.display().to_string() })?;
        match Checkpoint::inspect(&work_dir) {
            Ok(Some(_)) => {
                info!("the checkpoint is sound, so --rebuild-checkpoint changes nothing");
                return Ok(None);
            }
            Ok(None) | Err(OpenError::Corrupt { .. } | OpenError::Missing { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let found = find_volumes(&work_dir, &config.resources);
        let checkpoint_id = known.map_or_else(|| identify(&work_dir, &found), Ok)?;
        info!(%checkpoint_id, "rebuilding the checkpoint from the masters' record");
        Ok(Some(Self { checkpoint_id, work_dir, found, _lock: lock }))
    }

    /// Writes the new checkpoint.
    pub(crate) fn finish(self, config: &Config, record: &AgentRecord) -> Result<(), RunError> {
        self.check_none_is_newer(record)?;
        let (work_dir, last) = (&self.work_dir, &record.registration);
        let total: Resources = record.total.iter().collect();
        let origin = mesos::rebuild_origin(config, work_dir, &last.info);
        // With the current boot id, changed flags are refused instead of giving the agent a new id.
        let boot_id = detect::boot_id(config);
        let kept = Checkpoint::rebuild(work_dir, record, &total, &boot_id, origin.as_ref())?;
        info!(
            agent_id = last.agent_id.as_ref().map(|it| it.as_str()),
            volumes = total.volumes().count(),
            old_file = kept.as_deref().and_then(Path::to_str),
            "rebuilt the checkpoint"
        );
        let root = work_dir.to_string_lossy();
        let paths = total.volumes().filter_map(|it| volume_path(&root, it));
        let paths: BTreeSet<PathBuf> = paths.map(PathBuf::from).collect();
        for FoundVolume { path, .. } in self.found.iter().filter(|it| !paths.contains(&it.path)) {
            warn!(path = %path.display(), "the masters have confirmed no such volume; it is kept");
        }
        Ok(())
    }

    /// Refuses a record that is older than the disks. A volume that it lacks may be the current
    /// copy of an instance, which restored masters would then start on an earlier one.
    fn check_none_is_newer(&self, record: &AgentRecord) -> Result<(), RunError> {
        let own = self.found.iter().filter(|it| it.owner == self.checkpoint_id);
        let newer = own.filter(|it| it.seq > record.issued_seq);
        let newer: Vec<_> = newer.map(|it| it.path.to_string_lossy()).collect();
        if newer.is_empty() {
            return Ok(());
        }
        Err(RunError::Rebuild(format!(
            "the masters run on a state from before these volumes were created, which may hold the \
             newest data: {}; move them aside, rebuild, and then copy their files into volumes \
             that the masters know",
            newer.join(", ")
        )))
    }
}

/// Returns the id in `meta/checkpoint_id`, or else that in the stamps of the volumes.
fn identify(work_dir: &Path, found: &[FoundVolume]) -> Result<CheckpointId, RunError> {
    let recorded = checkpoint::read_id_file(work_dir)?;
    let recorded = recorded.filter(|it| it.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let owners: BTreeSet<&CheckpointId> = found.iter().map(|it| &it.owner).collect();
    if let Some(id) = recorded.and_then(|it| CheckpointId::parse(it).ok()) {
        // Agents may share a credential, so the masters would serve another agent's record too.
        let other = found.iter().find(|it| it.work_dir.as_deref() == Some(work_dir));
        let Some(other) = other.filter(|_| !owners.contains(&id)) else { return Ok(id) };
        return Err(RunError::Rebuild(format!(
            "meta/checkpoint_id names {id}, but {} was created by {}; remove that file if it is \
             wrong, or else move the volumes of the earlier agent aside",
            other.path.display(),
            other.owner
        )));
    }
    let path = work_dir.display();
    Err(RunError::Rebuild(match Vec::from_iter(owners)[..] {
        [only] => return Ok(only.clone()),
        [] => format!(
            "{path} has neither a checkpoint id nor a volume; check that its disk is mounted, or \
             {ID_ADVICE}; a new agent starts without this flag"
        ),
        [first, second, ..] => format!(
            "several agents have created volumes from {path}, among them {first} and {second}; \
             {ID_ADVICE}"
        ),
    }))
}
