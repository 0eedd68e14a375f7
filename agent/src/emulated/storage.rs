//! The simulated storage of an emulated agent: a checkpoint file and volume directories with
//! latency. The agent recovers from them as a real one does; the simulation injects the faults.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep_until};

use agent_protocol::backup::{BackupWork, WorkStatus};
use agent_protocol::message::{AgentInfo, AgentRecord, Fence};
use agent_protocol::transfer::{Transfer, TransferStatus};
use agent_protocol::usage::HostCondition;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{CheckpointId, OperationId, Seq};

use super::{EmulatedEvent, Processes};
use crate::config::Config;
use crate::core::Core;
use crate::core::event::{
    CreateSource, Event, Identity, Marker, VolumeCheck, VolumeKey, VolumeRecord, VolumeStep, Write,
};
use crate::startup::progress::Progress;
use crate::startup::{hardware, reconfiguration, recovery};
use crate::storage::checkpoint::{Checkpoint, StartRecord, Storage, Stored, path_of};

const BOOT_ID: &str = "simulated";

/// The simulated machine of an agent. All its behaviour is determined by a seed.
pub struct SimulatedMachine {
    pub(super) seed: u64,
    pub(super) processes: Arc<dyn Processes>,
    pub(super) hints: Option<tokio::sync::mpsc::Receiver<String>>,
    checkpoint: Checkpoint,
    stored: Stored,
    directories: Arc<dyn Directories>,
}

impl SimulatedMachine {
    /// Opens or creates the checkpoint in `file`. All randomness derives from `seed`.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error or if the file is not a checkpoint.
    pub fn open(
        seed: u64,
        file: impl Storage,
        directories: Arc<dyn Directories>,
        processes: Arc<dyn Processes>,
    ) -> Result<Self, String> {
        let new_id = || {
            let name = format!("{:032x}", StdRng::seed_from_u64(seed).random::<u128>());
            CheckpointId::parse(name).expect("hexadecimal digits are an id")
        };
        let opened =
            Checkpoint::open_backend(file, new_id).map_err(|failure| failure.to_string())?;
        let (checkpoint, stored) = opened;
        Ok(Self { seed, processes, hints: None, checkpoint, stored, directories })
    }

    /// Gives the agent the addresses of the leaders that introduce themselves at its port.
    #[must_use]
    pub fn with_hints(self, hints: tokio::sync::mpsc::Receiver<String>) -> Self {
        Self { hints: Some(hints), ..self }
    }

    /// Returns the checkpoint file of a reinstalled host. It is built in the real directory
    /// `scratch`.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn rebuilt_file(record: &AgentRecord, scratch: &Path) -> Result<Vec<u8>, String> {
        let total: Resources = record.total.iter().collect();
        Checkpoint::rebuild(scratch, record, &total, BOOT_ID, None)
            .map_err(|error| error.to_string())?;
        std::fs::read(path_of(scratch)).map_err(|error| error.to_string())
    }
}

/// Volume directories that outlive their agent.
pub trait Directories: Send + Sync + 'static {
    /// Returns the duration of the next change.
    fn latency(&self) -> Duration;
    /// Returns for how long from now the disk returns errors or is not mounted. A starting agent
    /// asks once.
    fn failure_time(&self) -> Option<Duration>;
    /// Returns what to report about the disks, after a registration and after each order.
    fn condition(&self) -> Option<HostCondition> {
        None
    }
    /// Durably creates a volume's directory and returns its inode number. An existing one is kept.
    ///
    /// # Errors
    ///
    /// Returns the reason for the user. Nothing has changed in that case.
    fn make(&self, seq: Seq, source: CreateSource, volume: &Resource) -> Result<u64, String>;
    /// Durably removes a volume's directory if it has this inode number.
    ///
    /// # Errors
    ///
    /// Fails if the machine has lost power, which ends the agent.
    fn remove(&self, volume: &Resource, inode: Option<u64>) -> Result<(), String>;
    /// Returns whether the volume's directory was created by an order after `seq`.
    fn is_created_after(&self, volume: &Resource, seq: Seq) -> bool;
    /// Returns the inode number of the volume's directory, if it exists.
    fn find(&self, volume: &Resource) -> Option<u64>;
    /// Changes the hard limit of a volume.
    ///
    /// # Errors
    ///
    /// Returns the reason for the user.
    fn resize(&self, bytes: u64) -> Result<(), String>;
    /// Replaces the transfers that this machine serves or receives.
    fn assign(&self, transfers: &[Transfer]);
    /// Continues to copy the volumes of a transfer to this machine, and returns its status.
    fn copy(&self, transfer: &Transfer) -> TransferStatus;
    /// Continues work on a repository, and returns its status.
    fn work(&self, work: &BackupWork) -> WorkStatus;
}

/// A summary of a checkpoint, for a simulation's invariant checks.
#[derive(Debug, Clone)]
pub struct CheckpointSummary {
    /// The id of the work directory.
    pub checkpoint_id: CheckpointId,
    /// The last executed order.
    pub applied_seq: Seq,
    /// The last order that was executed or started.
    pub begun_seq: Seq,
    /// The highest fence.
    pub fence: Option<Fence>,
    /// All resources with operations applied.
    pub total: Resources,
    /// The orders whose outcome no master has acknowledged.
    pub unacknowledged: Vec<(Seq, OperationId)>,
}

impl CheckpointSummary {
    /// Reads a checkpoint that no agent has open.
    ///
    /// # Errors
    ///
    /// Fails if the file is not a readable checkpoint.
    pub fn read(file: impl Storage) -> Result<Self, String> {
        let placeholder_id = || CheckpointId::parse("nobody").expect("letters are an id");
        let opened = Checkpoint::open_backend(file, placeholder_id)
            .map_err(|failure| failure.to_string())?;
        let stored = opened.1;
        let last_intent = stored.durable.intents.last().map(|order| order.seq);
        let results = stored.durable.completed.into_values().map(|completed| completed.result);
        Ok(Self {
            checkpoint_id: stored.checkpoint_id,
            applied_seq: stored.durable.applied_seq,
            begun_seq: last_intent.unwrap_or(stored.durable.applied_seq),
            fence: stored.durable.fence,
            total: stored.total,
            unacknowledged: results.map(|result| (result.seq, result.operation_id)).collect(),
        })
    }
}

/// The open checkpoint and the directory changes in progress.
pub(super) struct EmulatedStorage {
    checkpoint: Checkpoint,
    pub(super) directories: Arc<dyn Directories>,
    /// Pending changes with their completion times. They run concurrently.
    steps: Vec<(Instant, VolumeStep)>,
}

impl EmulatedStorage {
    /// Recovers a core from the simulated machine.
    pub(super) fn open(
        machine: SimulatedMachine,
        info: AgentInfo,
        config: &Config,
    ) -> Result<(Self, Core), String> {
        let SimulatedMachine { seed, checkpoint, mut stored, directories, .. } = machine;
        let (info, path) =
            (hardware::cover(config, &stored, BOOT_ID, info), Path::new("checkpoint"));
        let total = recovery::apply_to_declared(&stored, &info, path);
        let total = total.map_err(|error| error.to_string())?;
        // With one boot id, a change that would need a new agent id is an error.
        reconfiguration::compare(config, &stored, &info, BOOT_ID, path)
            .map_err(|error| error.to_string())?;
        let last = stored.last_start.as_ref().map(|(_, info)| info);
        hardware::expect_failures(last, &info, &mut stored.durable, &checkpoint)
            .map_err(|error| error.to_string())?;
        let boot_counter = stored.boot_counter + 1;
        let start = StartRecord {
            stored: &stored,
            boot_counter,
            boot_id: BOOT_ID,
            info: &info,
            total: &total,
            forgets_agent_id: false,
            explicit_names: Vec::new(),
        };
        checkpoint.start(&start).map_err(|failure| failure.to_string())?;
        let (checkpoint_id, mut durable) = (stored.checkpoint_id, stored.durable);
        let is_created_after = |volume: &Resource, seq| directories.is_created_after(volume, seq);
        recovery::drop_stale_intents(is_created_after, &mut durable, &checkpoint)
            .map_err(|error| error.to_string())?;
        // A rebuilt checkpoint lacks the inodes.
        for (key, record) in &mut durable.volumes {
            if record.marker == Marker::UNKNOWN
                && let Some(volume) = total.find_volume(&key.role, &key.id)
                && let Some(inode) = directories.find(volume)
            {
                record.marker = Marker::new(1, inode);
            }
        }
        let check = |volume: &Resource, record: &VolumeRecord| match directories.find(volume) {
            Some(inode) if inode == record.marker.inode => Ok(()),
            Some(_) => Err("another directory than the one made".to_owned()),
            None => Err("missing".to_owned()),
        };
        let progress = Progress::default();
        let unavailable = recovery::find_unavailable(check, &durable, &total, &progress);
        recovery::decode_launch_facts(&mut durable);
        let identity = Identity { checkpoint_id, boot_counter, info };
        let mut settings = recovery::settings(config, seed);
        // Short enough that restarts in place race with acknowledgements and kills.
        settings.leader_timeout = std::time::Duration::from_millis(seed % 100);
        let core = Core::new(identity, settings, durable, total, unavailable);
        Ok((Self { checkpoint, directories, steps: Vec::new() }, core))
    }

    /// Commits the writes and returns the events to report to the simulation.
    pub(super) fn store(&self, writes: &[Write]) -> Result<Vec<EmulatedEvent>, String> {
        self.checkpoint.commit(writes).map_err(|failure| failure.to_string())?;
        let events = writes.iter().filter_map(|row| match row {
            Write::Fence(fence) => Some(EmulatedEvent::Fenced(fence.clone())),
            Write::Complete(completed) => Some(EmulatedEvent::Completed(completed.result.clone())),
            _ => None,
        });
        Ok(events.collect())
    }

    /// Returns a passed check for each unavailable volume whose directory is there.
    pub(super) fn find_returned(&self, core: &Core) -> Vec<VolumeCheck> {
        let recorded = core.recorded_volumes();
        let checks = core.unavailable().filter_map(|it| {
            let key = VolumeKey::of(&it.volume)?;
            let record = recorded.get(&key)?.1;
            let is_back = self.directories.find(&it.volume) == Some(record.marker.inode);
            is_back.then_some(VolumeCheck { key, record, problem: None, flaw: None })
        });
        checks.collect()
    }

    /// Starts a directory change.
    pub(super) fn begin(&mut self, step: VolumeStep) {
        self.steps.push((Instant::now() + self.directories.latency(), step));
    }

    /// Waits for the next change to complete. An error ends the agent. Cancel-safe.
    pub(super) async fn next_completion(&mut self) -> Result<Event, String> {
        let first = self.steps.iter().enumerate().min_by_key(|(_, (at, _))| *at);
        let Some((index, at)) = first.map(|(index, (at, _))| (index, *at)) else {
            return std::future::pending().await;
        };
        sleep_until(at).await;
        let (_, step) = self.steps.remove(index);
        match step {
            VolumeStep::Create { seq, volumes, source, .. } => {
                let markers = volumes.iter().map(|volume| {
                    let inode = self.directories.make(seq, source, volume)?;
                    Ok(Marker::new(1, inode))
                });
                Ok(Event::VolumesCreated(seq, markers.collect()))
            }
            VolumeStep::Destroy { seq, volumes } => {
                for (volume, record) in &volumes {
                    let record = record
                        .filter(|it| !self.directories.is_created_after(volume, it.create_seq));
                    self.directories.remove(volume, record.map(|record| record.marker.inode))?;
                }
                Ok(Event::VolumesRemoved(seq))
            }
            VolumeStep::Retry(removal) => Ok(Event::RemovalEnded(removal)),
            VolumeStep::Resize { seq, resize } => {
                Ok(Event::VolumeResized(seq, self.directories.resize(resize.bytes)))
            }
        }
    }
}
