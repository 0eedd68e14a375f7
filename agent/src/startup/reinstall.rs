//! Keeps a host with an empty work directory from becoming a new agent while its disks have the
//! volumes of an earlier one. It rebuilds that agent's checkpoint if this is clearly the same
//! machine, and otherwise refuses to start.

use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::path::PathBuf;

use agent_protocol::message::AgentRecord;
use resources::types::id::CheckpointId;

use super::rebuild::Rebuild;
use crate::RunError;
use crate::config::Config;
use crate::storage::checkpoint::{self, Checkpoint};
use crate::storage::volumes::presence::is_released;
use crate::storage::volumes::rebuilt::{FoundVolume, find_volumes};

/// An empty work directory whose disks have volumes.
#[derive(Debug)]
pub(crate) struct Reinstall {
    work_dir: PathBuf,
    found: Vec<FoundVolume>,
}

impl Reinstall {
    /// Returns `None` if the usual start applies.
    pub(crate) fn detect(config: &Config) -> Option<Self> {
        // An interrupted import leaves stamps too, and a cleanup needs no master.
        if config.imports_mesos || config.executors.is_cleanup {
            return None;
        }
        // The usual start reports the errors.
        durable::create_dir_all(&config.work_dir, 0o777).ok()?;
        let work_dir = config.work_dir.canonicalize().ok()?;
        if checkpoint::path_of(&work_dir).exists() || Checkpoint::inspect(&work_dir).is_err() {
            return None;
        }
        let mut found = find_volumes(&work_dir, &config.resources);
        found.retain(|it| !is_released(&it.root));
        (!found.is_empty()).then_some(Self { work_dir, found })
    }

    /// Returns the agents to ask the masters for. A reused disk has the stamps of several.
    pub(crate) fn owners(&self) -> BTreeSet<CheckpointId> {
        self.found.iter().map(|it| it.owner.clone()).collect()
    }

    /// Rebuilds the checkpoint, given the masters' answer for each owner.
    pub(crate) fn finish(
        &self,
        config: &Config,
        answers: &[Result<AgentRecord, String>],
    ) -> Result<(), RunError> {
        let records: Vec<&AgentRecord> = answers.iter().flatten().collect();
        let Some(record) = records.first() else {
            let reasons: Vec<String> = answers.iter().filter_map(|it| it.clone().err()).collect();
            return Err(self.refusal(&reasons.join("; ")));
        };
        let several = (records.len() > 1).then(|| "they belong to several agents".to_owned());
        if let Some(doubt) = several.or_else(|| self.doubt(config, record)) {
            let advice = "to take them over here, start the agent with --rebuild-checkpoint";
            return Err(self.refusal(&format!("{doubt}; {advice}")));
        }
        let rebuild = Rebuild::begin_as(config, Some(record.registration.checkpoint_id.clone()))?;
        rebuild.map_or(Ok(()), |it| it.finish(config, record))
    }

    /// Returns why only an operator can tell whether this process should become the agent.
    fn doubt(&self, config: &Config, record: &AgentRecord) -> Option<String> {
        let (last, host) = (&record.registration.info, config.advertise.host.as_str());
        // A clone must not take over while the original restarts, even with a copied configuration.
        let is_local = || UdpSocket::bind((host.trim_matches(['[', ']']), 0)).is_ok();
        if last.hostname != config.hostname || last.host != host || !is_local() {
            let (name, host) = (&last.hostname, &last.host);
            return Some(format!("their agent ran on {name} at {host}, so this may be a clone"));
        }
        let mut paths = self.found.iter().filter_map(|it| it.work_dir.as_ref());
        if let Some(other) = paths.find(|it| **it != self.work_dir) {
            return Some(format!("their agent had the work directory {}", other.display()));
        }
        let mut on_root = record.total.iter().filter(|it| it.disk_source().is_none());
        let id = on_root.find_map(|it| it.volume_id())?;
        Some(format!("volume {id} was in the work directory, whose disk may not be mounted"))
    }

    fn refusal(&self, reason: &str) -> RunError {
        let roots: BTreeSet<_> = self.found.iter().map(|it| it.root.to_string_lossy()).collect();
        let roots = Vec::from_iter(roots);
        RunError::Fatal(format!(
            "{} is empty, but there are volumes on {}: {reason}; nothing was changed; for a new \
             agent without them, run `holdfast agent release-disk {}`",
            self.work_dir.display(),
            roots.join(" and "),
            roots.join("` and `holdfast agent release-disk ")
        ))
    }
}
