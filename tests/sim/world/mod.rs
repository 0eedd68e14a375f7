//! The simulation loop: forms a cluster, injects faults, waits for quiescence and checks the final
//! state. Stepping the hosts takes half of the CPU time, even when they are idle, so a host runs
//! only while it is needed.
//!
//! - `faults.rs`: injects random faults
//! - `triggered_faults.rs`: injects faults at specific moments
//! - `late_acks.rs`, `delayed_acks.rs`: the late acknowledgement fault, and its network wrapper
//! - `liveness.rs`: checks that the cluster serves under a degraded network
//! - `power.rs`: power cuts, kills and restarts
//! - `restored.rs`: agents that start with an old disk copy
//! - `members.rs`: replacement of a master

pub(crate) mod delayed_acks;
mod faults;
mod late_acks;
mod liveness;
mod members;
mod power;
mod restored;
mod triggered_faults;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{try_join, try_join_all};
use parking_lot::Mutex;
use raft::adapter::runtime::Seeded;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use turmoil::Sim;

use self::faults::Apart;
use self::late_acks::LateAcks;
use self::members::Replacing;
use self::restored::Restored;
use self::triggered_faults::Before;
use crate::checks::{self, Broken, Rest, Watch};
use crate::clients::operator::{Operator, Shared};
use crate::clients::scheduler::Scheduler;
use crate::clients::{leadership_probe, operator};
use crate::disk::SimDisk;
use crate::fault_profile::{Climate, Fault, Size, Trial};
use crate::network::Refusing;
use crate::nodes::agent::Rooms;
use crate::nodes::master::Masters;
use crate::nodes::processes::ProcessTable;
use crate::nodes::threads::BusyThreads;
use crate::nodes::{agent, master};
use crate::observations::Notes;
use crate::recorder::Recorder;

/// Simulated time within which the cluster must become quiescent after the last fault.
const CALM: Duration = Duration::from_secs(60);
/// Number of consecutive idle steps that count as quiescence.
const STILL: u32 = 300;
/// Message latency without faults, in milliseconds.
const LATENCY_MS: std::ops::RangeInclusive<u64> = 1..=5;

pub(crate) struct World {
    sim: Sim<'static>,
    random: StdRng,
    climate: Climate,
    masters: BTreeMap<u64, master::Machine>,
    agents: BTreeMap<u64, agent::Machine>,
    running: Arc<Mutex<Masters>>,
    notes: Arc<Mutex<Notes>>,
    refusing: Refusing,
    shared: Shared,
    watch: Watch,
    trace: Vec<String>,
    /// Machines that are down, with their restart times.
    down: BTreeMap<String, Duration>,
    /// Active partitions, with their end times.
    apart: Vec<(Apart, Duration)>,
    /// Paused masters, with their resume times.
    stopped: BTreeMap<u64, Duration>,
    restored: Restored,
    before: Before,
    late_acks: Option<LateAcks>,
    replacing: Option<Replacing>,
    /// Machines that have been replaced.
    retired: BTreeSet<String>,
    _seeded: Seeded,
}

impl World {
    pub(crate) fn new(seed: u64, climate: Climate) -> Self {
        let seeded = Seeded::new(seed);
        let mut random = StdRng::seed_from_u64(seed);
        let mut sim = simulator(seed);
        let (running, notes) = (Arc::<Mutex<Masters>>::default(), Arc::<Mutex<Notes>>::default());
        let (refusing, size) = (Refusing::default(), climate.size);
        let mut masters = BTreeMap::new();
        for id in 1..=size.masters + 1 {
            let machine = master::Machine {
                id,
                disk: SimDisk::default().slow(random.random()),
                threads: Arc::new(BusyThreads::new(random.random())),
                faults: Arc::default(),
                acks: Arc::default(),
                fatal: Recorder::default(),
                skew: Arc::default(),
                refusing: refusing.clone(),
                masters: running.clone(),
                is_wanted: Arc::new((id <= size.masters).into()),
            };
            masters.insert(id, machine.clone());
            sim.host(master::name(id), move || machine.clone().live(size.masters));
        }
        let agents = agents(&mut sim, &mut random, &climate, (&refusing, &notes));
        let is_idle = matches!(
            climate.trial,
            Some(Trial::SlowLinks { .. } | Trial::Bridge { is_idle: true })
        );
        let shared = Shared {
            notes: notes.clone(),
            is_over: Arc::new(AtomicBool::new(false)),
            is_idle: Arc::new(is_idle.into()),
            plots: Arc::default(),
            masters: size.masters,
            has_spare: masters[&(size.masters + 1)].is_wanted.clone(),
            agents: size.agents,
            disks_are_restored: climate.faults.contains(&Fault::AgentRestored),
        };
        clients(&mut sim, &mut random, size, &shared);
        Self {
            sim,
            random,
            masters,
            agents,
            running,
            notes,
            refusing,
            shared,
            watch: Watch::new(climate.faults.contains(&Fault::AgentRestored)),
            trace: Vec::new(),
            down: BTreeMap::new(),
            apart: Vec::new(),
            stopped: BTreeMap::new(),
            restored: Restored::default(),
            before: Before::default(),
            late_acks: None,
            replacing: None,
            retired: BTreeSet::new(),
            climate,
            _seeded: seeded,
        }
    }

    /// Returns the simulated time so far.
    pub(crate) fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }

    /// Returns the trace of the run.
    pub(crate) fn trace(&self) -> &[String] {
        &self.trace
    }

    /// Runs the fault phase, heals all faults, and checks that the cluster recovers.
    pub(crate) fn run(&mut self) -> Result<(), Broken> {
        self.until_formed()?;
        self.run_trial()?;
        let end = self.elapsed() + self.climate.lasts;
        let mut next = self.elapsed();
        while self.elapsed() < end {
            self.tick()?;
            if self.elapsed() >= next {
                next += self.some_time(self.climate.every_ms.clone());
                self.strike();
            }
            self.lie_in_wait();
            self.go_on_delaying_acks();
            self.black_out();
            self.recover(self.elapsed());
            self.go_on_replacing();
        }
        self.clear_up();
        self.shared.is_over.store(true, Ordering::Relaxed);
        self.settle()?;
        self.compare()
    }

    fn some_time(&mut self, range_ms: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(range_ms))
    }

    /// Forms the cluster without faults. Power cuts during file creation are covered by the storage
    /// tests.
    fn until_formed(&mut self) -> Result<(), Broken> {
        while !self.is_quiet() {
            self.tick()?;
            if self.elapsed() > CALM {
                return Err("no cluster was formed".to_owned());
            }
        }
        Ok(())
    }

    /// Advances one step and checks the invariants. Returns whether all clients have finished.
    fn tick(&mut self) -> Result<bool, Broken> {
        let have_ended = self.sim.step().map_err(|error| error.to_string())?;
        if let Some(broken) = self.notes.lock().broken.take() {
            return Err(broken);
        }
        self.no_master_gives_up()?;
        let (running, notes) = (self.running.lock(), self.notes.lock());
        self.watch.look(&running, &notes, self.sim.elapsed())?;
        Ok(have_ended)
    }

    /// Checks that a master exits only after a disk failure or its removal. Any other fatal error
    /// would hit its peers too, and take down the cluster.
    fn no_master_gives_up(&self) -> Result<(), Broken> {
        for (id, machine) in self.masters.iter().filter(|(_, machine)| !machine.disk.is_off()) {
            let is_expected = |reason: &String| self.is_replaced(*id) && master::is_removal(reason);
            if let Some(reason) = machine.fatal.seen().iter().find(|it| !is_expected(it)) {
                return Err(format!("master {id} exited: {reason}"));
            }
        }
        Ok(())
    }

    fn is_quiet(&self) -> bool {
        self.is_settled() && checks::is_quiet(&self.running.lock(), self.climate.size)
    }

    /// Once the schedulers are gone, every task must end and the masters must free what it used.
    fn have_tasks_ended(&self) -> bool {
        self.agents.values().all(|machine| machine.processes.running().is_empty())
            && checks::is_all_free(&self.running.lock())
    }

    /// Runs until the cluster is quiescent.
    fn settle(&mut self) -> Result<(), Broken> {
        let deadline = self.elapsed() + CALM;
        let mut still = 0;
        while still < STILL {
            let have_ended = self.tick()?;
            self.go_on_replacing();
            let is_still = have_ended && self.is_quiet() && self.have_tasks_ended();
            still = if is_still { still + 1 } else { 0 };
            if self.elapsed() > deadline {
                self.note_masters();
                return Err(format!("the cluster is not quiescent {CALM:?} after the last fault"));
            }
        }
        Ok(())
    }

    /// Compares the masters' state, the agents' disks and the operators' models.
    fn compare(&mut self) -> Result<(), Broken> {
        let running = self.running.lock().clone();
        checks::masters_are_equal(&running)?;
        let (index, state) =
            running.values().next().expect("all masters are running").master.node().freeze();
        let mut disks = BTreeMap::new();
        for (id, machine) in &self.agents {
            // Cut the power first, so that only durable state counts.
            machine.disk.cut(self.random.random());
            self.sim.crash(agent::name(*id));
            disks.insert(*id, (machine.held()?, machine.rooms.there()));
        }
        let (notes, plots) = (self.notes.lock(), self.shared.plots.lock());
        checks::hold(&Rest { state: &state, notes: &notes, plots: &plots, disks: &disks })?;
        let end = &mut self.trace;
        end.push(format!("index {index}, {} operations", state.operations().count()));
        end.push(format!("leaders {:?}", self.watch.leaders()));
        for (id, (held, _)) in &disks {
            end.push(format!("a{id} at {}: {}", held.applied_seq, held.total));
            end.push(format!("a{id} ran {} executors", self.agents[id].processes.started()));
        }
        for (id, machine) in &self.masters {
            end.push(format!("m{id} {:?}", machine.disk.counts()));
        }
        end.push(format!("end {:?}", self.sim.elapsed()));
        Ok(())
    }

    /// Adds the status of each master and agent to the trace, for debugging.
    fn note_masters(&mut self) {
        for (id, running) in self.running.lock().iter() {
            let node = running.master.node();
            let change = node.freeze().1.member_operations().next_back().cloned();
            let (status, members) = (node.status(), node.membership());
            self.trace.push(format!("m{id} {status:?} {members:?} {change:?}"));
            let state = node.freeze().1;
            let frameworks: Vec<_> =
                state.frameworks().map(|it| (&it.id, &it.connection)).collect();
            let used: Vec<String> = state.agents().map(|it| it.used.to_string()).collect();
            self.trace.push(format!("m{id} has frameworks {frameworks:?}, which use {used:?}"));
        }
        for (id, machine) in &self.agents {
            self.trace.push(format!("a{id} runs {:?}", machine.processes.running()));
        }
    }

    fn note(&mut self, event: &str) {
        let accepted = self.notes.lock().accepted.len();
        self.trace.push(format!("{:?} {event}, {accepted} accepted", self.sim.elapsed()));
    }
}

/// Adds the hosts for the operators, the schedulers and the leadership probe.
fn clients(sim: &mut Sim<'static>, random: &mut StdRng, size: Size, shared: &Shared) {
    let operators =
        (1..=size.operators).map(|id| Operator::new(id, random.random(), shared.clone()).run());
    let operators = try_join_all(operators);
    let schedulers =
        (1..=size.schedulers).map(|id| Scheduler::new(id, random.random(), shared.clone()).run());
    let all = try_join(operators, try_join_all(schedulers));
    sim.client(operator::MACHINE, async { all.await.map(drop) });
    let witnessed = shared.clone();
    sim.host(leadership_probe::MACHINE, move || leadership_probe::run(witnessed.clone()));
}

/// Adds the agent hosts.
fn agents(
    sim: &mut Sim<'static>,
    random: &mut StdRng,
    climate: &Climate,
    (refusing, notes): (&Refusing, &Arc<Mutex<Notes>>),
) -> BTreeMap<u64, agent::Machine> {
    let (masters, is_short) = (climate.size.masters + 1, climate.is_short_of_room);
    let machines = (1..=climate.size.agents).map(|id| {
        let disk = SimDisk::default();
        let processes = Arc::new(ProcessTable::new(id, random.random(), notes.clone()));
        let place = (id, disk.clone(), processes.clone());
        let rooms = Arc::new(Rooms::new(place, notes.clone(), is_short, random.random()));
        let (refusing, notes) = (refusing.clone(), notes.clone());
        let machine = agent::Machine { id, disk, rooms, processes, refusing, notes };
        let living = machine.clone();
        sim.host(agent::name(id), move || living.clone().live(masters));
        (id, machine)
    });
    machines.collect()
}

/// Builds the simulated clock and network for `seed`.
fn simulator(seed: u64) -> Sim<'static> {
    turmoil::Builder::new()
        .rng_seed(seed)
        .simulation_duration(Duration::from_secs(3_600))
        .tick_duration(Duration::from_millis(1))
        .tcp_capacity(1 << 16)
        .min_message_latency(Duration::from_millis(*LATENCY_MS.start()))
        .max_message_latency(Duration::from_millis(*LATENCY_MS.end()))
        .build()
}
