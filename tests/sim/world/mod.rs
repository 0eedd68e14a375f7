//! The simulation loop: forms a cluster, injects faults, waits for quiescence and checks the final
//! state. Stepping the hosts takes half of the CPU time, even when they are idle, so a host runs
//! only while it is needed.
//!
//! - `faults.rs`: injects random faults
//! - `triggered_faults.rs`: injects faults at specific moments
//! - `late_acks.rs`, `delayed_acks.rs`: the late acknowledgement fault, and its network wrapper
//! - `liveness.rs`: checks that the cluster serves under a degraded network
//! - `degraded/`: the liveness mode, in which the faults of a minority last
//! - `power.rs`: power cuts, kills and restarts
//! - `restored.rs`: agents that start with an old disk copy
//! - `rollback.rs`: masters that all start with old disk copies
//! - `rivals/`: a restored copy beside the live masters, and former masters that return
//! - `members.rs`: replacement of a master
//! - `routine.rs`: the loop of routine operations, and restores of the masters

pub(crate) mod degraded;
pub(crate) mod delayed_acks;
mod faults;
mod late_acks;
mod liveness;
mod members;
mod power;
mod restored;
pub(crate) mod rivals;
pub(crate) mod rollback;
mod routine;
mod triggered_faults;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{try_join_all, try_join4, try_join5};
use parking_lot::Mutex;
use raft::adapter::runtime::SeedGuard;
use raft_test_support::disk::SimDisk;
use raft_test_support::network::RefusedAddresses;
use raft_test_support::recorder::Recorder;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use self::degraded::Degradations;
use self::faults::Partition;
use self::late_acks::LateAcks;
use self::members::Replacement;
use self::restored::DiskSwaps;
use self::triggered_faults::PreviousStep;
use crate::checks::{self, FinalState, InvariantChecker, Violation};
use crate::clients::driller::{self, Driller};
use crate::clients::mover::Mover;
use crate::clients::operator::{ClientContext, Operator};
use crate::clients::scheduler::Scheduler;
use crate::clients::services::ServiceOperator;
use crate::clients::{administrator, leadership_probe, operator};
use crate::clients::{borrower, declarer};
use crate::fault_profile::{ClusterSize, Fault, FaultProfile, Rivals};
use crate::nodes::agent::VolumeDirs;
use crate::nodes::master::Masters;
use crate::nodes::processes::ProcessTable;
use crate::nodes::threads::DelayedThreadPool;
use crate::nodes::{agent, master};
use crate::observations::Observations;
use crate::routine::operator::RoutineOperator;
use crate::routine::{FIRST_ABSENCE_SEED, FIRST_CRASH_SEED, FIRST_LOSS_SEED, FIRST_SEED, Routine};

/// Simulated time within which the cluster must become quiescent after the last fault.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of consecutive idle steps that count as quiescence.
const QUIESCENT_STEPS: u32 = 300;
/// Message latency without faults, in milliseconds.
const LATENCY_MS: std::ops::RangeInclusive<u64> = 1..=5;

pub(crate) struct World {
    sim: Sim<'static>,
    random: StdRng,
    profile: FaultProfile,
    masters: BTreeMap<u64, master::Machine>,
    agents: BTreeMap<u64, agent::Machine>,
    running: Arc<Mutex<Masters>>,
    observations: Arc<Mutex<Observations>>,
    refused_addresses: RefusedAddresses,
    shared: ClientContext,
    checker: InvariantChecker,
    trace: Vec<String>,
    /// Machines that are down, with their restart times.
    down: BTreeMap<String, Duration>,
    /// Active partitions, with their end times.
    partitions: Vec<(Partition, Duration)>,
    /// Paused masters, with their resume times.
    paused: BTreeMap<u64, Duration>,
    disk_swaps: DiskSwaps,
    degradations: Degradations,
    previous: PreviousStep,
    late_acks: Option<LateAcks>,
    replacement: Option<Replacement>,
    /// Machines that have been replaced, or are broken.
    retired: BTreeSet<String>,
    _seed_guard: SeedGuard,
}

impl World {
    pub(crate) fn new(seed: u64, profile: FaultProfile) -> Self {
        let seed_guard = SeedGuard::new(seed).with_system_clock(master::system_time);
        let mut random = StdRng::seed_from_u64(seed);
        let mut sim = simulator(seed, &profile);
        let (running, observations) =
            (Arc::<Mutex<Masters>>::default(), Arc::<Mutex<Observations>>::default());
        let (refused_addresses, size) = (RefusedAddresses::default(), profile.size);
        let masters = masters(&mut sim, &mut random, seed, &profile, &refused_addresses, &running);
        observations.lock().services.has_restarts =
            seed < FIRST_SEED || (FIRST_CRASH_SEED..FIRST_LOSS_SEED).contains(&seed);
        let agents = agents(&mut sim, &mut random, &profile, &refused_addresses, &observations);
        let shared = ClientContext {
            observations: observations.clone(),
            should_stop: Arc::new(AtomicBool::new(false)),
            is_idle: Arc::new(profile.starts_idle().into()),
            models: Arc::default(),
            masters: size.masters,
            has_spare: masters[&(size.masters + 1)].is_enabled.clone(),
            agents: size.agents,
            disks_are_restored: profile.faults.contains(&Fault::AgentRestored),
            disks_fill: profile.is_degraded,
        };
        if let Some(parameters) = profile.routine {
            observations.lock().routine = Some(Routine::new(parameters));
            let client =
                RoutineOperator::new(random.random(), parameters, shared.clone(), running.clone());
            sim.client(operator::MACHINE, client.run());
        } else if !profile.has_rollback && profile.rivals.is_none() {
            clients(&mut sim, &mut random, size, &shared, &running);
        }
        Self {
            sim,
            random,
            masters,
            agents,
            running,
            observations,
            refused_addresses,
            shared,
            checker: InvariantChecker::new(profile.faults.contains(&Fault::AgentRestored)),
            trace: Vec::new(),
            down: BTreeMap::new(),
            partitions: Vec::new(),
            paused: BTreeMap::new(),
            disk_swaps: DiskSwaps::default(),
            degradations: Degradations::default(),
            previous: PreviousStep::default(),
            late_acks: None,
            replacement: None,
            retired: BTreeSet::new(),
            profile,
            _seed_guard: seed_guard,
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
    pub(crate) fn run(&mut self) -> Result<(), Violation> {
        self.form_cluster()?;
        if let Some(scenario) = self.profile.rivals {
            return self.run_rivals(scenario == Rivals::Copy).inspect_err(|_| self.trace_status());
        }
        if self.profile.has_rollback {
            return self.run_rollback().inspect_err(|_| self.trace_status());
        }
        let result = if self.profile.routine.is_some() {
            self.run_routine()
        } else if self.profile.is_degraded {
            self.run_degraded()
        } else {
            self.run_faults()
        };
        result.inspect_err(|_| self.trace_status())?;
        self.check_final_state()
    }

    fn run_faults(&mut self) -> Result<(), Violation> {
        self.run_liveness_scenario()?;
        let end = self.elapsed() + self.profile.duration;
        let mut next = self.elapsed();
        while self.elapsed() < end {
            self.tick()?;
            if self.elapsed() >= next {
                next += self.random_duration(self.profile.fault_interval_ms.clone());
                self.inject_fault();
            }
            self.inject_triggered_fault();
            self.advance_late_acks();
            self.crash_unpowered();
            self.recover(self.elapsed());
            self.advance_replacement();
        }
        self.heal_all();
        self.shared.should_stop.store(true, Ordering::Relaxed);
        self.settle()
    }

    fn random_duration(&mut self, range_ms: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(range_ms))
    }

    /// Forms the cluster without faults. Power cuts during file creation are covered by the storage
    /// tests.
    fn form_cluster(&mut self) -> Result<(), Violation> {
        while !self.is_quiescent() {
            self.tick()?;
            if self.elapsed() > SETTLE_TIMEOUT {
                return Err("no cluster was formed".to_owned());
            }
        }
        Ok(())
    }

    /// Advances one step, and checks what the hosts have reported. Returns whether all clients have
    /// finished.
    fn step_hosts(&mut self) -> Result<bool, Violation> {
        let clients_done = self.sim.step().map_err(|error| error.to_string())?;
        let events = std::mem::take(&mut self.observations.lock().events);
        self.trace.extend(events.iter().map(|it| format!("{:?} {it}", self.sim.elapsed())));
        if let Some(violation) = self.observations.lock().violation.take() {
            return Err(violation);
        }
        self.stop_damaged_master()?;
        self.no_master_exits().map(|()| clients_done)
    }

    /// Like `step_hosts`, and checks the invariants.
    fn tick(&mut self) -> Result<bool, Violation> {
        let clients_done = self.step_hosts()?;
        let (running, mut observations) = (self.running.lock(), self.observations.lock());
        self.checker.check(&running, &observations, self.sim.elapsed())?;
        if let Some(routine) = &mut observations.routine {
            routine.check(&running, self.sim.elapsed())?;
        } else {
            checks::moves::check(&running, &mut observations)?;
            checks::services::check(&running, &mut observations.services)?;
        }
        Ok(clients_done)
    }

    /// Checks that a master exits only after a disk failure or its removal. Any other fatal error
    /// would hit its peers too, and take down the cluster.
    fn no_master_exits(&self) -> Result<(), Violation> {
        for (id, machine) in self.masters.iter().filter(|(_, machine)| !machine.disk.is_off()) {
            let is_expected = |reason: &String| self.is_replaced(*id) && master::is_removal(reason);
            if let Some(reason) = machine.fatal.errors().iter().find(|it| !is_expected(it)) {
                return Err(format!("master {id} exited: {reason}"));
            }
        }
        Ok(())
    }

    fn is_quiescent(&self) -> bool {
        let working = self.agents.keys().filter(|id| !self.retired.contains(&agent::name(**id)));
        let size = ClusterSize { agents: working.count() as u64, ..self.profile.size };
        self.is_membership_stable() && checks::is_quiescent(&self.running.lock(), size)
    }

    /// Once the schedulers are gone, every task must end and the masters must free what it used.
    fn have_tasks_ended(&self) -> bool {
        self.agents.values().all(|machine| machine.processes.running().is_empty())
            && checks::are_all_resources_free(&self.running.lock())
    }

    /// Runs until the cluster is quiescent.
    fn settle(&mut self) -> Result<(), Violation> {
        let deadline = self.elapsed() + SETTLE_TIMEOUT;
        let mut idle_steps = 0;
        while idle_steps < QUIESCENT_STEPS {
            let clients_done = self.tick()?;
            self.replace_damaged_master();
            self.advance_replacement();
            let is_idle = clients_done && self.is_quiescent() && self.have_tasks_ended();
            idle_steps = if is_idle { idle_steps + 1 } else { 0 };
            if self.elapsed() > deadline {
                return Err(format!(
                    "the cluster is not quiescent {SETTLE_TIMEOUT:?} after the last fault"
                ));
            }
        }
        Ok(())
    }

    /// Compares the masters' state, the agents' disks and the operators' models.
    fn check_final_state(&mut self) -> Result<(), Violation> {
        let running = self.running.lock().clone();
        checks::masters_are_equal(&running)?;
        let (index, state) = running
            .values()
            .next()
            .expect("all masters are running")
            .master
            .node()
            .state_snapshot();
        let mut disks = BTreeMap::new();
        for (id, machine) in &self.agents {
            if self.retired.contains(&agent::name(*id)) {
                continue;
            }
            // Cut the power first, so that only durable state counts.
            machine.disk.cut_power(self.random.random());
            self.sim.crash(agent::name(*id));
            disks.insert(*id, (machine.read_checkpoint()?, machine.volume_dirs.list()));
        }
        let (observations, models) = (self.observations.lock(), self.shared.models.lock());
        checks::check_final_state(&FinalState {
            state: &state,
            observations: &observations,
            models: &models,
            disks: &disks,
        })?;
        let end = &mut self.trace;
        end.push(format!("index {index}, {} operations", state.operations().count()));
        if let Some(routine) = &observations.routine {
            end.extend(
                routine.coverage.counts.iter().map(|(it, count)| format!("covered {it}: {count}")),
            );
        } else {
            let (finished, undone) = observations.moves.outcomes();
            end.push(format!("covered moves finished: {finished}"));
            end.push(format!("covered moves undone: {undone}"));
        }
        end.extend(observations.drills.coverage());
        end.extend(observations.admin.coverage());
        end.extend(observations.services.reached.iter().map(|it| format!("covered {it}: 1")));
        end.push(format!("covered starts of instances: {}", observations.services.starts));
        let restarts = Some(observations.services.restarts).filter(|it| *it > 0);
        end.extend(restarts.map(|it| format!("covered restarts in place: {it}")));
        end.push(format!("leaders {:?}", self.checker.leaders()));
        for (id, (checkpoint, _)) in &disks {
            end.push(format!("a{id} at {}: {}", checkpoint.applied_seq, checkpoint.total));
            end.push(format!("a{id} ran {} executors", self.agents[id].processes.started_count()));
        }
        for (id, machine) in &self.masters {
            end.push(format!("m{id} {:?}", machine.disk.counts()));
        }
        end.push(format!("end {:?}", self.sim.elapsed()));
        Ok(())
    }

    /// Adds the status of each master and agent to the trace, for debugging.
    fn trace_status(&mut self) {
        for (id, running) in self.running.lock().iter() {
            let node = running.master.node();
            let change = node.state_snapshot().1.member_operations().next_back().cloned();
            let (status, members) = (node.status(), node.membership());
            self.trace.push(format!("m{id} {status:?} {members:?} {change:?}"));
            let state = node.state_snapshot().1;
            let frameworks: Vec<_> =
                state.frameworks().map(|it| (&it.id, &it.connection)).collect();
            let used: Vec<String> = state.agents().map(|it| it.used.to_string()).collect();
            self.trace.push(format!("m{id} has frameworks {frameworks:?}, which use {used:?}"));
            self.trace.extend(
                state
                    .agents()
                    .map(|it| format!("m{id} has {} on {}: {}", it.id, it.info.hostname, it.total)),
            );
            let tasks = state.frameworks().flat_map(|it| it.tasks.iter());
            let tasks = Vec::from_iter(tasks.map(|(id, it)| format!("{id} {:?}", it.state)));
            self.trace.push(format!("m{id} has tasks {tasks:?}"));
            self.trace.extend(state.alarms().map(|it| format!("m{id} has alarm {}", it.text)));
            self.trace.extend(state.moves().map(|it| format!("m{id} has {it}")));
            self.trace.extend(state.services().map(|it| format!("m{id} has {it:?}")));
        }
        for (id, machine) in &self.agents {
            self.trace.push(format!("a{id} runs {:?}", machine.processes.running()));
        }
    }

    fn trace_event(&mut self, event: &str) {
        let accepted = self.observations.lock().accepted.len();
        self.trace.push(format!("{:?} {event}, {accepted} accepted", self.sim.elapsed()));
    }
}

/// Adds the hosts for the operators, the schedulers and the leadership probe.
fn clients(
    sim: &mut Sim<'static>,
    random: &mut StdRng,
    size: ClusterSize,
    shared: &ClientContext,
    masters: &Arc<Mutex<Masters>>,
) {
    let operators =
        (1..=size.operators).map(|id| Operator::new(id, random.random(), shared.clone()).run());
    let operators = try_join_all(operators);
    let schedulers =
        (1..=size.schedulers).map(|id| Scheduler::new(id, random.random(), shared.clone()).run());
    let schedulers = try_join_all(schedulers);
    let services = size.has_services.then(|| ServiceOperator::new(random.random(), shared.clone()));
    let mover = size
        .has_moves
        .then(|| Mover::new(random.random(), shared.clone(), size.has_borrower).run());
    let names = declarer::NAMES.into_iter().filter(|_| size.has_declarers);
    let declarers = names.map(|name| declarer::run(name, random.random(), shared.clone()));
    let (mover, declarers) = (try_join_all(mover), try_join_all(declarers));
    let names = driller::NAMES.into_iter().take(size.drillers);
    let drillers =
        names.map(|it| Driller::new(it, random.random(), shared.clone(), masters.clone()).run());
    let drillers = try_join_all(drillers);
    let admin = size.has_administrator.then(|| administrator::run(shared.clone(), masters.clone()));
    let borrower = size.has_borrower.then(|| borrower::run(random.random(), shared.clone()));
    let all = try_join5(
        operators,
        schedulers,
        try_join_all(services.map(ServiceOperator::run)),
        mover,
        try_join4(declarers, drillers, try_join_all(admin), try_join_all(borrower)),
    );
    sim.client(operator::MACHINE, async { all.await.map(drop) });
    let probe_context = shared.clone();
    sim.host(leadership_probe::MACHINE, move || leadership_probe::run(probe_context.clone()));
}

/// Adds the master hosts, and the spare one.
fn masters(
    sim: &mut Sim<'static>,
    random: &mut StdRng,
    seed: u64,
    profile: &FaultProfile,
    refused_addresses: &RefusedAddresses,
    running: &Arc<Mutex<Masters>>,
) -> BTreeMap<u64, master::Machine> {
    let size = profile.size;
    let mut masters = BTreeMap::new();
    for id in 1..=size.masters + 1 {
        let machine = master::Machine {
            id,
            disk: master::disk(profile).with_latency(random.random()),
            limits: master::limits(profile, seed),
            is_degraded: profile.is_degraded,
            threads: Arc::new(DelayedThreadPool::new(random.random())),
            faults: Arc::default(),
            ack_gate: Arc::default(),
            fatal: Recorder::default(),
            skew: Arc::default(),
            refused_addresses: refused_addresses.clone(),
            masters: running.clone(),
            is_enabled: Arc::new((id <= size.masters).into()),
            has_losses: seed >= FIRST_LOSS_SEED,
            spans_elections: seed >= FIRST_ABSENCE_SEED && !seed.is_multiple_of(4),
            has_rivals: profile.rivals.is_some(),
        };
        masters.insert(id, machine.clone());
        sim.host(master::name(id), move || machine.clone().run(size.masters));
    }
    masters
}

/// Adds the agent hosts.
fn agents(
    sim: &mut Sim<'static>,
    random: &mut StdRng,
    profile: &FaultProfile,
    refused_addresses: &RefusedAddresses,
    observations: &Arc<Mutex<Observations>>,
) -> BTreeMap<u64, agent::Machine> {
    let takes_hints = profile.rivals.is_some();
    let spares = u64::from(profile.routine.is_none() && !takes_hints);
    let (masters, is_low_on_disk) = (profile.size.masters + spares, profile.is_low_on_disk);
    let machines = (1..=profile.size.agents).map(|id| {
        let disk = SimDisk::default();
        let processes = Arc::new(ProcessTable::new(id, random.random(), observations.clone()));
        observations.lock().services.machines.push(Arc::downgrade(&processes));
        let volume_dirs = Arc::new(VolumeDirs::new(
            id,
            disk.clone(),
            processes.clone(),
            observations.clone(),
            is_low_on_disk,
            random.random(),
        ));
        let (refused_addresses, observations) = (refused_addresses.clone(), observations.clone());
        let machine = agent::Machine {
            id,
            disk,
            volume_dirs,
            processes,
            refused_addresses,
            observations,
            takes_hints,
            answers_probes: profile.is_degraded,
        };
        let host = machine.clone();
        sim.host(agent::name(id), move || host.clone().run(masters));
        (id, machine)
    });
    machines.collect()
}

/// Builds the simulated clock and network for `seed`.
fn simulator(seed: u64, profile: &FaultProfile) -> Sim<'static> {
    // Routine operations and stalls take hundreds of milliseconds, so longer steps suffice.
    let has_scenario = profile.routine.is_some() || profile.rivals.is_some();
    let step_ms = if has_scenario || profile.is_degraded || profile.has_rollback { 10 } else { 1 };
    turmoil::Builder::new()
        .rng_seed(seed)
        .simulation_duration(Duration::from_secs(3_600))
        .tick_duration(Duration::from_millis(step_ms))
        .tcp_capacity(1 << 16)
        .min_message_latency(Duration::from_millis(*LATENCY_MS.start()))
        .max_message_latency(Duration::from_millis(*LATENCY_MS.end()))
        .build()
}
