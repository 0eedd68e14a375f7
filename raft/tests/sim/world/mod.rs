//! The simulated cluster: hosts, disks and random fault injection. `actions.rs` has the steps for
//! scripted scenarios.

mod actions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raft::adapter::runtime::SeedGuard;
use raft::{FailoverCounts, Leadership};
use raft_test_support::disk::SimDisk;
use raft_test_support::faulty::{Faults, FaultyNetwork};
use raft_test_support::network::{RefusedAddresses, SimNetwork};
use raft_test_support::recorder::Recorder;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use resources::types::id::Term;
use turmoil::Sim;

use crate::checks::{self, Acknowledged, Nodes, TermChecker, Violation};
use crate::client::Client;
use crate::fault_profile::FaultProfile;
use crate::machine::{self, address};

/// Default number of nodes.
pub(crate) const SIZE: u64 = 3;
/// Simulated time in which the cluster must converge after the faults end.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct World {
    sim: Sim<'static>,
    size: u64,
    random: StdRng,
    disks: BTreeMap<u64, SimDisk>,
    faults: BTreeMap<u64, Arc<Faults>>,
    fatal: BTreeMap<u64, Recorder>,
    refusing: RefusedAddresses,
    nodes: Arc<Mutex<Nodes>>,
    acknowledged: Arc<Mutex<Vec<Acknowledged>>>,
    term_checker: TermChecker,
    trace: Vec<String>,
    /// Crashed hosts and the time at which each restarts.
    crashed: BTreeMap<u64, Duration>,
    /// Partitioned hosts and the time at which each reconnects.
    isolated: BTreeMap<u64, Duration>,
    _seeded: SeedGuard,
}

pub(crate) fn name(id: u64) -> String {
    format!("n{id}")
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self::of_size(seed, SIZE)
    }

    pub(crate) fn of_size(seed: u64, size: u64) -> Self {
        let seeded = SeedGuard::new(seed);
        let mut random = StdRng::seed_from_u64(seed);
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .simulation_duration(Duration::from_secs(600))
            .tick_duration(Duration::from_millis(1))
            .tcp_capacity(1 << 16)
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(Duration::from_millis(5))
            .build();
        let nodes = Arc::new(Mutex::new(Nodes::new()));
        let (mut disks, mut faults, mut fatal) =
            (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let refusing = RefusedAddresses::default();
        for id in 1..=size {
            let disk = SimDisk::default().with_latency(random.random());
            disks.insert(id, disk.clone());
            let network = SimNetwork { refused_addresses: refusing.clone() };
            let network = Arc::new(FaultyNetwork::new(network, faults.entry(id).or_default()));
            let nodes = nodes.clone();
            let fatal = fatal.entry(id).or_insert_with(Recorder::default).clone();
            sim.host(name(id), move || {
                machine::run(id, size, disk.clone(), network.clone(), nodes.clone(), fatal.clone())
            });
        }
        Self {
            sim,
            size,
            random,
            disks,
            faults,
            fatal,
            refusing,
            nodes,
            acknowledged: Arc::default(),
            term_checker: TermChecker::default(),
            trace: Vec::new(),
            crashed: BTreeMap::new(),
            isolated: BTreeMap::new(),
            _seeded: seeded,
        }
    }

    /// Injects faults while a client writes, then waits for convergence and checks the invariants.
    /// Returns the trace.
    pub(crate) fn run_with_faults(
        mut self,
        profile: &FaultProfile,
    ) -> Result<Vec<String>, Violation> {
        if profile.ignores_fsync {
            self.disks.values().for_each(SimDisk::ignore_syncs);
        }
        if profile.falsifies_probes {
            for faults in self.faults.values() {
                faults.randomize_probes(self.random.random());
            }
        }
        let seed = self.random.random();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let client = Client {
            nodes: self.nodes.clone(),
            acknowledged: self.acknowledged.clone(),
            is_stopped: is_stopped.clone(),
        };
        self.sim.client("client", client.run(seed));
        let mut next = profile.interval;
        while self.sim.elapsed() < profile.duration {
            self.tick()?;
            if self.sim.elapsed() >= next {
                next += profile.interval;
                if profile.falsifies_probes && self.random.random_bool(0.85) {
                    self.cut_connections();
                } else {
                    self.inject_fault();
                }
            }
            self.crash_unpowered();
            self.recover(self.sim.elapsed());
        }
        for disk in self.disks.values() {
            disk.cancel_power_failure();
        }
        for faults in self.faults.values() {
            faults.restore_probes();
        }
        self.crash_unpowered();
        self.recover(Duration::MAX);
        is_stopped.store(true, Ordering::Relaxed);
        let deadline = self.sim.elapsed() + CONVERGENCE_TIMEOUT;
        while !self.is_converged() {
            if self.sim.elapsed() > deadline {
                return Err("the nodes did not converge".to_owned());
            }
            self.tick()?;
        }
        let nodes = self.nodes.lock();
        checks::check_durability(&self.acknowledged.lock(), &nodes)?;
        checks::check_consistency(&nodes)?;
        drop(nodes);
        self.finish_trace();
        if self.acknowledged.lock().len() < 100 {
            return Err("fewer than 100 writes were acknowledged".to_owned());
        }
        Ok(std::mem::take(&mut self.trace))
    }

    /// Advances simulated time by one step and checks the terms and leaders.
    fn tick(&mut self) -> Result<(), Violation> {
        self.sim.step().map_err(|error| error.to_string())?;
        self.term_checker.check(&self.nodes.lock())
    }

    pub(crate) fn run(&mut self, time: Duration) {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.tick().unwrap();
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }

    pub(crate) fn faults(&self, id: u64) -> &Faults {
        &self.faults[&id]
    }

    /// Returns a node's failover counters.
    pub(crate) fn failover(&self, id: u64) -> FailoverCounts {
        self.nodes.lock()[&id].status().failover
    }

    fn is_converged(&self) -> bool {
        let nodes = self.nodes.lock();
        nodes.len() as u64 == self.size && checks::is_converged(&nodes)
    }

    /// Runs until all nodes follow one leader.
    pub(crate) fn settle(&mut self) -> (u64, Term) {
        while !self.is_converged() {
            self.tick().unwrap();
        }
        self.leader_without(None).unwrap()
    }

    /// Runs until a node other than `id` leads.
    pub(crate) fn settle_without(&mut self, id: u64) -> (u64, Term) {
        loop {
            if let Some(found) = self.leader_without(Some(id)) {
                return found;
            }
            self.tick().unwrap();
        }
    }

    pub(crate) fn leader_without(&self, without: Option<u64>) -> Option<(u64, Term)> {
        self.nodes.lock().iter().filter(|(id, _)| Some(**id) != without).find_map(|(id, node)| {
            match *node.leadership().borrow() {
                Leadership::Leading { term } => Some((*id, term)),
                Leadership::Following { .. } | Leadership::Unknown { .. } => None,
            }
        })
    }

    pub(crate) fn isolate(&mut self, id: u64) {
        self.trace_event(&format!("isolate {id}"));
        for other in (1..=self.size).filter(|other| *other != id) {
            self.sim.partition(name(id), name(other));
        }
    }

    pub(crate) fn heal(&mut self, id: u64) {
        self.trace_event(&format!("heal {id}"));
        for other in (1..=self.size).filter(|other| *other != id) {
            self.sim.repair(name(id), name(other));
        }
    }

    /// Cuts the accepted connections of some nodes. Sometimes also partitions the leader while its
    /// lease is valid, so that false probe results can elect a successor without its knowledge.
    fn cut_connections(&mut self) {
        if self.isolated.is_empty()
            && self.random.random_bool(0.3)
            && let Some((leader, _)) = self.leader_without(None)
        {
            let time = Duration::from_millis(self.random.random_range(200..1500));
            self.isolate(leader);
            self.isolated.insert(leader, self.sim.elapsed() + time);
        }
        for (id, faults) in &self.faults {
            if self.random.random_bool(0.8) {
                self.trace.push(format!("{:?} cut {id}", self.sim.elapsed()));
                faults.close_connections();
            }
        }
    }

    /// Injects a crash, power failure or partition, preferably on the leader.
    fn inject_fault(&mut self) {
        let leader = self.leader_without(None).map(|(id, _)| id);
        let victim = match leader {
            Some(leader) if self.random.random_bool(0.6) => leader,
            _ => self.random.random_range(1..=self.size),
        };
        let until = self.sim.elapsed() + Duration::from_millis(self.random.random_range(200..3000));
        if self.random.random_bool(0.6) {
            if !self.crashed.contains_key(&victim) && self.random.random_bool(0.3) {
                self.crash(victim);
                self.crashed.insert(victim, until);
            } else if !self.crashed.contains_key(&victim) {
                // Fail in the middle of one of the next dozen or so commits.
                self.disks[&victim].fail_power_after(self.random.random_range(0..100));
            }
        } else if self.isolated.is_empty() {
            self.isolate(victim);
            self.isolated.insert(victim, until);
        }
    }

    /// Crashes the hosts whose power has failed, losing their unsynced writes.
    fn crash_unpowered(&mut self) {
        let off: Vec<u64> =
            self.disks.iter().filter(|(_, disk)| disk.is_off()).map(|(id, _)| *id).collect();
        for id in off {
            self.crash(id);
            let time = Duration::from_millis(self.random.random_range(200..3000));
            self.crashed.insert(id, self.sim.elapsed() + time);
        }
    }

    pub(crate) fn crash(&mut self, id: u64) {
        self.trace_event(&format!("crash {id}"));
        // Cut the power first, because dropping the process would still write.
        self.disks[&id].cut_power(self.random.random());
        if self.random.random_bool(0.7) {
            self.refusing.lock().insert(address(id));
        }
        self.stop_host(id);
    }

    fn stop_host(&mut self, id: u64) {
        self.sim.crash(name(id));
        self.nodes.lock().remove(&id);
    }

    /// Kills the process but keeps its host and disk.
    pub(crate) fn kill(&mut self, id: u64) {
        self.trace_event(&format!("kill {id}"));
        self.refusing.lock().insert(address(id));
        self.stop_host(id);
    }

    fn recover(&mut self, now: Duration) {
        let due = |times: &BTreeMap<u64, Duration>| -> Vec<u64> {
            times.iter().filter(|(_, until)| **until <= now).map(|(id, _)| *id).collect()
        };
        for id in due(&self.crashed) {
            self.crashed.remove(&id);
            self.restart(id);
        }
        for id in due(&self.isolated) {
            self.isolated.remove(&id);
            self.heal(id);
        }
    }

    pub(crate) fn restart(&mut self, id: u64) {
        self.trace_event(&format!("restart {id}"));
        self.refusing.lock().remove(&address(id));
        self.sim.bounce(name(id));
    }

    fn trace_event(&mut self, event: &str) {
        let acknowledged = self.acknowledged.lock().len();
        self.trace.push(format!("{:?} {event}, {acknowledged} writes", self.sim.elapsed()));
    }

    /// Appends to the trace all final state in which two runs could differ.
    fn finish_trace(&mut self) {
        let nodes = self.nodes.lock();
        for (id, node) in nodes.iter() {
            let status = node.status();
            let digest = hex::encode(&status.digest.1[..8]);
            self.trace.push(format!(
                "node {id}: {}, log {:?}, applied {:?}, snapshot {:?}, purged {:?}, disk {:?}, {}",
                status.leadership,
                status.last_log,
                status.applied,
                status.snapshot,
                status.purged,
                self.disks[id].counts(),
                digest,
            ));
        }
        for (id, node) in nodes.iter() {
            let (failover, lies) = (node.status().failover, self.faults[id].falsified_probes());
            self.trace.push(format!("failover {id}: {failover:?}, {lies} lies"));
        }
        self.trace.push(format!("leaders {:?}", self.term_checker.leaders()));
        for write in self.acknowledged.lock().iter() {
            self.trace.push(format!("acknowledged {} at {}", write.key, write.index));
        }
        self.trace.push(format!("end {:?}", self.sim.elapsed()));
    }
}
