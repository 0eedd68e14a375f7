//! A simulated agent machine. The core, session and checkpoint are the real ones. Volumes are
//! in-memory entries, and tasks run in `processes.rs`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agent::config::Address;
use agent::{
    BackendError, CheckpointSummary, ConnectionPool, CreateSource, Directories, EmulatedAgent,
    EmulatedEvent, SimulatedMachine, Storage, Transport,
};
use agent_protocol::backup::{BackupWork, WorkStatus};
use agent_protocol::transfer::{Transfer, TransferStatus};
use agent_protocol::usage::{DiskCondition, HostCondition};
use clap::Parser;
use parking_lot::Mutex;
use raft::adapter::env::{Disk, File, Network};
use raft_test_support::disk::SimDisk;
use raft_test_support::network::{RefusedAddresses, SimNetwork};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt, SeedableRng};
use resources::resource::Resource;
use resources::types::id::Seq;
use tokio::sync::watch;

use crate::nodes::master::public_address;
use crate::nodes::processes::ProcessTable;
use crate::observations::{Observations, Removal};

/// The resources of every agent, until its hardware changes.
const RESOURCES: &str = "cpus:16;mem:4096;disk:8192;ports:[31000-31099]";
const CHECKPOINT: &str = "checkpoint";

pub(crate) fn name(id: u64) -> String {
    format!("a{id}")
}

/// The state of a machine, which survives agent restarts.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) id: u64,
    pub(crate) disk: SimDisk,
    pub(crate) volume_dirs: Arc<VolumeDirs>,
    pub(crate) processes: Arc<ProcessTable>,
    pub(crate) refused_addresses: RefusedAddresses,
    pub(crate) observations: Arc<Mutex<Observations>>,
    pub(crate) takes_hints: bool,
    pub(crate) answers_probes: bool,
}

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    flags: agent::Flags,
}

fn config(id: u64, masters: u64, resources: &str) -> agent::Config {
    let masters: Vec<String> = (1..=masters).map(public_address).collect();
    let command_line = CommandLine::parse_from([
        "agent",
        &format!("--master={}", masters.join(",")),
        &format!("--listen={}:5051", name(id)),
        "--work-dir=agent",
        &format!("--resources={resources}"),
    ]);
    let mut config = command_line.flags.into_config().unwrap();
    // The amounts count as detected, so they may change.
    config.resource_names.clear();
    config
}

impl Machine {
    /// Runs the agent process. After a power cut it hangs until the simulation crashes the host.
    pub(crate) async fn run(self, masters: u64) -> turmoil::Result {
        self.rebuild_checkpoint()?;
        self.record_recovered_commits();
        let resources = self.observations.lock().host(self.id).and_then(|it| it.resources.clone());
        let config = config(self.id, masters, resources.as_deref().unwrap_or(RESOURCES));
        let (volume_dirs, processes) = (self.volume_dirs.clone(), self.processes.clone());
        let opened =
            SimulatedMachine::open(self.volume_dirs.seed(), self.file(), volume_dirs, processes);
        let machine = match opened {
            Ok(machine) if self.takes_hints => machine.with_hints(super::hints::receive().await),
            Ok(machine) => machine,
            Err(_) if self.disk.is_off() => return std::future::pending().await,
            Err(reason) => return Err(format!("agent {}: {reason}", self.id).into()),
        };
        if self.answers_probes {
            tokio::spawn(super::probes::answer());
        }
        let network = SimNetwork { refused_addresses: self.refused_addresses.clone() };
        let connect = move |address: String| {
            let connecting = network.connect(address);
            let connected = async { Ok(Box::new(connecting.await?) as Box<dyn Transport>) };
            Box::pin(connected) as futures::future::BoxFuture<'static, _>
        };
        let setup = EmulatedAgent {
            hostname: name(self.id),
            advertise: Address { host: name(self.id), port: 5051 },
            pool: Arc::new(ConnectionPool::with_connector(connect)),
            machine: Some(machine),
        };
        let (id, observations) = (self.id, self.observations.clone());
        let on_event =
            move |event: EmulatedEvent| observations.lock().record_agent_event(id, event);
        let (_stop, stopped) = watch::channel(false);
        let exit = agent::emulate(Arc::new(config), setup, on_event, stopped).await;
        if self.disk.is_off() || exit.as_ref().is_err_and(|it| self.take_refusal(it)) {
            return std::future::pending().await;
        }
        Err(format!("agent {id} ended: {exit:?}").into())
    }

    /// Replaces the work directory if the host was reinstalled. The volumes are on another disk.
    fn rebuild_checkpoint(&self) -> Result<(), String> {
        let mut observations = self.observations.lock();
        let record = observations.host(self.id).and_then(|it| it.record.take());
        let Some(record) = record else { return Ok(()) };
        let file = SimulatedMachine::rebuilt_file(&record, tempfile::tempdir().unwrap().path())?;
        self.disk.restore_image(BTreeMap::from([(CHECKPOINT.into(), file)]));
        observations.record_reinstall(self.id, &record.registration);
        Ok(())
    }

    /// Returns whether the agent had to exit, because it was marked gone.
    fn take_refusal(&self, reason: &str) -> bool {
        let mut observations = self.observations.lock();
        let host = observations.host(self.id).filter(|_| reason.contains("gone"));
        let is_expected = host.is_some_and(|it| std::mem::take(&mut it.expects_refusal));
        if is_expected {
            observations.count(format!("a{} exits: {reason}", self.id), "refusals of gone agents");
        }
        is_expected
    }

    /// Records commits that survived a power cut by chance, although they were never reported.
    fn record_recovered_commits(&self) {
        // If the checkpoint is unreadable, the agent reports that at startup.
        if let Ok(checkpoint) = self.read_checkpoint_copy() {
            self.observations.lock().record_recovered(self.id, checkpoint.unacknowledged);
        }
    }

    /// Reads the checkpoint from a copy of the disk, so that the agent finds the original
    /// unchanged.
    pub(crate) fn read_checkpoint_copy(&self) -> Result<CheckpointSummary, String> {
        let copy = Self { disk: SimDisk::default(), ..self.clone() };
        copy.disk.restore_image(self.disk.image());
        copy.read_checkpoint()
    }

    fn file(&self) -> Checkpoint {
        Checkpoint(self.disk.open(Path::new(CHECKPOINT)).expect("simulated files open"))
    }

    /// Reads the checkpoint. The agent must not be running.
    pub(crate) fn read_checkpoint(&self) -> Result<CheckpointSummary, String> {
        CheckpointSummary::read(self.file())
    }
}

/// Adapts a file on the simulated disk to the agent's `Storage` trait.
#[derive(Debug)]
struct Checkpoint(Box<dyn File>);

impl Storage for Checkpoint {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.len()?)
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read(offset, out)?)
    }
    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync_data()?)
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write(offset, data)?)
    }
}

/// The volume directories of one machine. Changes are durable immediately.
pub(crate) struct VolumeDirs {
    id: u64,
    disk: SimDisk,
    processes: Arc<ProcessTable>,
    observations: Arc<Mutex<Observations>>,
    /// Whether some creations fail for lack of space.
    is_low_on_disk: bool,
    state: Mutex<VolumeDirsState>,
}

struct VolumeDirsState {
    random: StdRng,
    /// For the reports of the disk, so that their number does not change which steps fail.
    reports: StdRng,
    /// The existing directories, by volume name.
    dirs: BTreeMap<String, VolumeDir>,
    created_count: u64,
    /// Whether the next agent finds a failed disk, which is then replaced while it runs.
    is_failing: bool,
}

struct VolumeDir {
    number: u64,
    /// The order in the directory's stamp.
    created_by: Seq,
    /// Whether the directory was created by an old disk copy that replayed its CREATE. Such a
    /// directory is empty.
    is_stray: bool,
}

impl VolumeDirs {
    pub(crate) fn new(
        id: u64,
        disk: SimDisk,
        processes: Arc<ProcessTable>,
        observations: Arc<Mutex<Observations>>,
        is_low_on_disk: bool,
        seed: u64,
    ) -> Self {
        let random = StdRng::seed_from_u64(seed);
        let state = Mutex::new(VolumeDirsState {
            random,
            reports: StdRng::seed_from_u64(!seed),
            dirs: BTreeMap::new(),
            created_count: 0,
            is_failing: false,
        });
        Self { id, disk, processes, observations, is_low_on_disk, state }
    }

    /// Returns a seed for the next agent process.
    fn seed(&self) -> u64 {
        self.state.lock().random.random()
    }

    /// Replaces the disk with an empty one. The old one first returns errors for a while.
    pub(crate) fn erase(&self) {
        let mut state = self.state.lock();
        state.dirs.clear();
        state.is_failing = true;
    }

    /// Returns the names of the volumes that have a directory, excluding strays.
    pub(crate) fn list(&self) -> Vec<String> {
        let state = self.state.lock();
        let known = state.dirs.iter().filter(|(_, dir)| !dir.is_stray);
        known.map(|(volume, _)| volume.clone()).collect()
    }
}

/// Returns the name of a volume on its machine: `role/id`.
pub(crate) fn volume_name(volume: &Resource) -> String {
    let role = volume.reservation_role().map(ToString::to_string).unwrap_or_default();
    let id = volume.volume_id().map(ToString::to_string).unwrap_or_default();
    format!("{role}/{id}")
}

impl Directories for VolumeDirs {
    fn latency(&self) -> Duration {
        Duration::from_millis(self.state.lock().random.random_range(0..40))
    }

    fn failure_time(&self) -> Option<Duration> {
        let delay = self.observations.lock().host(self.id).and_then(|it| it.mount_delay.take());
        if let Some(delay) = delay {
            let mut observations = self.observations.lock();
            observations.routine.as_mut().unwrap().late_mounts.insert(self.id);
            observations.count(format!("a{} mounts its disk in {delay:?}", self.id), "late mounts");
            return Some(delay);
        }
        let mut state = self.state.lock();
        let is_failing = std::mem::take(&mut state.is_failing);
        is_failing.then(|| Duration::from_millis(state.random.random_range(0..1_500)))
    }

    /// The values are random, and so mostly wrong. They may change only the order of candidates.
    fn condition(&self) -> Option<HostCondition> {
        let mut state = self.is_low_on_disk.then(|| self.state.lock())?;
        let random = &mut state.reports;
        let disk = DiskCondition {
            path: "agent".to_owned(),
            used_percent: *[None, Some(0), Some(98), Some(100)].choose(random)?,
            free_bytes: *[None, Some(0), Some(10 << 20), Some(u64::MAX)].choose(random)?,
            is_read_only: random.random_ratio(1, 8),
        };
        Some(HostCondition { disks: vec![disk], ..HostCondition::default() })
    }

    fn make(&self, seq: Seq, source: CreateSource, volume: &Resource) -> Result<u64, String> {
        let mut state = self.state.lock();
        let needs_space = !state.dirs.contains_key(&volume_name(volume));
        if self.is_low_on_disk && state.random.random_bool(0.2) && needs_space {
            self.observations.lock().create_failures += 1;
            return Err("no space left on device".to_owned());
        }
        if needs_space {
            let (name, mut observations) = (volume_name(volume), self.observations.lock());
            observations.moves.created(self.id, name.clone());
            observations.record_routine(format!("a{} creates {name}", self.id), |it| {
                it.copies.create((self.id, name));
                Ok(())
            });
        }
        state.created_count += 1;
        let is_stray = self.observations.lock().is_restored(self.id);
        let fresh = VolumeDir { number: state.created_count, created_by: seq, is_stray };
        let dir = state.dirs.entry(volume_name(volume)).or_insert(fresh);
        dir.is_stray &= is_stray;
        dir.created_by =
            if source == CreateSource::Replayed { dir.created_by.max(seq) } else { seq };
        Ok(dir.number)
    }

    fn remove(&self, volume: &Resource, number: Option<u64>) -> Result<(), String> {
        if self.disk.is_off() {
            return Err("the power is off".to_owned());
        }
        let (name, mut state) = (volume_name(volume), self.state.lock());
        if state.dirs.get(&name).is_some_and(|dir| Some(dir.number) == number)
            && state.dirs.remove(&name).is_some_and(|dir| !dir.is_stray)
        {
            self.processes.expect_unused(&name, "its removal");
            let mut observations = self.observations.lock();
            observations.record_routine(format!("a{} removes {name}", self.id), |it| {
                let directory = (self.id, name.clone());
                it.copies.remove(&directory);
                it.database.as_mut().map_or(Ok(()), |it| it.remove(&directory))
            });
            let last_completed = observations.last_completed(self.id);
            observations.removals.push(Removal { agent: self.id, volume: name, last_completed });
        }
        Ok(())
    }

    fn is_created_after(&self, volume: &Resource, seq: Seq) -> bool {
        self.state.lock().dirs.get(&volume_name(volume)).is_some_and(|dir| dir.created_by > seq)
    }

    /// In the scenario of routine operations, a machine fails every resize to one size in three.
    fn resize(&self, bytes: u64) -> Result<(), String> {
        let mut observations = self.observations.lock();
        let (id, mb) = (self.id, bytes >> 20);
        let fails = observations.routine.is_some() && (id + mb).is_multiple_of(3);
        observations.record_routine(format!("a{id} resizes to {mb} MiB, fails: {fails}"), |it| {
            it.coverage.count(if fails { "failed resizes" } else { "resizes" });
            Ok(())
        });
        if fails { Err("no space left on device".to_owned()) } else { Ok(()) }
    }

    fn assign(&self, transfers: &[Transfer]) {
        if let Some(routine) = &mut self.observations.lock().routine {
            routine.copies.transfers.insert(self.id, transfers.to_vec());
        }
    }

    fn copy(&self, transfer: &Transfer) -> TransferStatus {
        let roll = self.state.lock().random.random_range(0..20);
        match roll {
            0 if self.is_low_on_disk => {
                TransferStatus::Failed("no space left on device".to_owned())
            }
            0..6 => TransferStatus::Retrying("the connection was reset".to_owned()),
            _ => self.observations.lock().copy(self.id, transfer),
        }
    }

    fn work(&self, work: &BackupWork) -> WorkStatus {
        let (roll, mut status) =
            (self.state.lock().random.random_range(0..20), WorkStatus::Running);
        match roll {
            0 => status = WorkStatus::Failed("the target is full".to_owned()),
            1..7 => {}
            _ => {
                self.observations.lock().record_routine(format!("a{} does {work}", self.id), |it| {
                    status = match &mut it.database {
                        Some(database) => database.work(self.id, work)?,
                        None => it.work(self.id, work),
                    };
                    Ok(())
                })
            }
        }
        status
    }

    fn find(&self, volume: &Resource) -> Option<u64> {
        self.state.lock().dirs.get(&volume_name(volume)).map(|dir| dir.number)
    }
}
