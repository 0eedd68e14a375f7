//! A simulated agent machine. The core, session and checkpoint are the real ones. Volumes are
//! in-memory entries, and tasks run in `processes.rs`.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agent::config::Address;
use agent::{Attempt, Directories, Held, Home, Lines, Place, Storage, Told, Wire};
use clap::Parser;
use parking_lot::Mutex;
use raft::adapter::env::{Disk, File, Network};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use resources::resource::Resource;
use resources::types::id::Seq;
use tokio::sync::watch;

use crate::disk::SimDisk;
use crate::network::{Refusing, SimNetwork};
use crate::nodes::master::public_address;
use crate::nodes::processes::ProcessTable;
use crate::observations::{Notes, Removal};

/// The resources of every agent.
const RESOURCES: &str = "cpus:16;mem:4096;disk:8192";
const CHECKPOINT: &str = "checkpoint";

pub(crate) fn name(id: u64) -> String {
    format!("a{id}")
}

/// The state of a machine, which survives agent restarts.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) id: u64,
    pub(crate) disk: SimDisk,
    pub(crate) rooms: Arc<Rooms>,
    pub(crate) processes: Arc<ProcessTable>,
    pub(crate) refusing: Refusing,
    pub(crate) notes: Arc<Mutex<Notes>>,
}

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    flags: agent::Flags,
}

fn config(id: u64, masters: u64) -> agent::Config {
    let masters: Vec<String> = (1..=masters).map(public_address).collect();
    let line = Line::parse_from([
        "agent",
        &format!("--master={}", masters.join(",")),
        &format!("--listen={}:5051", name(id)),
        "--work-dir=agent",
        &format!("--resources={RESOURCES}"),
    ]);
    line.flags.into_config().unwrap()
}

impl Machine {
    /// Runs the agent process. After a power cut it hangs until the simulation crashes the host.
    pub(crate) async fn live(self, masters: u64) -> turmoil::Result {
        self.note_survivors();
        let (rooms, processes) = (self.rooms.clone(), self.processes.clone());
        let opened = Home::open(self.rooms.seed(), self.file(), rooms, processes);
        let home = match opened {
            Ok(home) => home,
            Err(_) if self.disk.is_off() => return std::future::pending().await,
            Err(reason) => return Err(format!("agent {}: {reason}", self.id).into()),
        };
        let network = SimNetwork { refusing: self.refusing.clone() };
        let connect = move |address: String| {
            let connecting = network.connect(address);
            let connected = async { Ok(Box::new(connecting.await?) as Box<dyn Wire>) };
            Box::pin(connected) as futures::future::BoxFuture<'static, _>
        };
        let place = Place {
            hostname: name(self.id),
            advertise: Address { host: name(self.id), port: 5051 },
            lines: Arc::new(Lines::over(connect)),
            home: Some(home),
        };
        let (id, notes) = (self.id, self.notes.clone());
        let tell = move |told: Told| notes.lock().agent_told(id, told);
        let (_stop, stopped) = watch::channel(false);
        let end = agent::emulate(Arc::new(config(id, masters)), place, tell, stopped).await;
        if self.disk.is_off() {
            return std::future::pending().await;
        }
        Err(format!("agent {id} ended: {end:?}").into())
    }

    /// Records commits that survived a power cut by chance, although they were never reported.
    fn note_survivors(&self) {
        // If the checkpoint is unreadable, the agent reports that at startup.
        if let Ok(held) = self.held_by_a_copy() {
            self.notes.lock().found(self.id, held.unacknowledged);
        }
    }

    /// Reads the checkpoint from a copy of the disk, so that the agent finds the original
    /// unchanged.
    pub(crate) fn held_by_a_copy(&self) -> Result<Held, String> {
        let copy = Self { disk: SimDisk::default(), ..self.clone() };
        copy.disk.put_back(self.disk.image());
        copy.held()
    }

    fn file(&self) -> Checkpoint {
        Checkpoint(self.disk.open(Path::new(CHECKPOINT)).expect("simulated files open"))
    }

    /// Reads the checkpoint. The agent must not be running.
    pub(crate) fn held(&self) -> Result<Held, String> {
        Held::read(self.file())
    }
}

/// Adapts a file on the simulated disk to the agent's `Storage` trait.
#[derive(Debug)]
struct Checkpoint(Box<dyn File>);

impl Storage for Checkpoint {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read(offset, out)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write(offset, data)
    }
}

/// The volume directories of one machine. Changes are durable immediately.
pub(crate) struct Rooms {
    id: u64,
    disk: SimDisk,
    processes: Arc<ProcessTable>,
    notes: Arc<Mutex<Notes>>,
    /// Whether some creations fail for lack of space.
    is_short: bool,
    state: Mutex<Directory>,
}

struct Directory {
    random: StdRng,
    /// The existing directories, by volume name.
    there: BTreeMap<String, Room>,
    made: u64,
}

struct Room {
    number: u64,
    /// The order in the directory's stamp.
    made_by: Seq,
    /// Whether the directory was created by an old disk copy that replayed its CREATE. Such a
    /// directory is empty.
    is_stray: bool,
}

impl Rooms {
    pub(crate) fn new(
        (id, disk, processes): (u64, SimDisk, Arc<ProcessTable>),
        notes: Arc<Mutex<Notes>>,
        is_short: bool,
        seed: u64,
    ) -> Self {
        let random = StdRng::seed_from_u64(seed);
        let state = Mutex::new(Directory { random, there: BTreeMap::new(), made: 0 });
        Self { id, disk, processes, notes, is_short, state }
    }

    /// Returns a seed for the next agent process.
    fn seed(&self) -> u64 {
        self.state.lock().random.random()
    }

    /// Returns the names of the volumes that have a directory, excluding strays.
    pub(crate) fn there(&self) -> Vec<String> {
        let state = self.state.lock();
        let known = state.there.iter().filter(|(_, room)| !room.is_stray);
        known.map(|(volume, _)| volume.clone()).collect()
    }
}

/// Returns the name of a volume on its machine: `role/id`.
pub(crate) fn volume_name(volume: &Resource) -> String {
    let role = volume.reservation_role().map(ToString::to_string).unwrap_or_default();
    let id = volume.volume_id().map(ToString::to_string).unwrap_or_default();
    format!("{role}/{id}")
}

impl Directories for Rooms {
    fn latency(&self) -> Duration {
        Duration::from_millis(self.state.lock().random.random_range(0..40))
    }

    fn make(&self, (seq, attempt): (Seq, Attempt), volume: &Resource) -> Result<u64, String> {
        let mut state = self.state.lock();
        let needs_room = !state.there.contains_key(&volume_name(volume));
        if self.is_short && state.random.random_bool(0.2) && needs_room {
            self.notes.lock().failures += 1;
            return Err("no space left on device".to_owned());
        }
        state.made += 1;
        let is_stray = self.notes.lock().is_restored(self.id);
        let fresh = Room { number: state.made, made_by: seq, is_stray };
        let room = state.there.entry(volume_name(volume)).or_insert(fresh);
        room.is_stray &= is_stray;
        room.made_by = if attempt == Attempt::Replayed { room.made_by.max(seq) } else { seq };
        Ok(room.number)
    }

    fn remove(&self, volume: &Resource, number: Option<u64>) -> Result<(), String> {
        if self.disk.is_off() {
            return Err("the power is off".to_owned());
        }
        let (name, mut state) = (volume_name(volume), self.state.lock());
        if state.there.get(&name).is_some_and(|room| Some(room.number) == number)
            && state.there.remove(&name).is_some_and(|room| !room.is_stray)
        {
            self.processes.expect_unused(&name, "its removal");
            let mut notes = self.notes.lock();
            let after = notes.last_ended(self.id);
            notes.removals.push(Removal { agent: self.id, volume: name, after });
        }
        Ok(())
    }

    fn is_made_since(&self, volume: &Resource, seq: Seq) -> bool {
        self.state.lock().there.get(&volume_name(volume)).is_some_and(|room| room.made_by > seq)
    }

    fn find(&self, volume: &Resource) -> Option<u64> {
        self.state.lock().there.get(&volume_name(volume)).map(|room| room.number)
    }
}
