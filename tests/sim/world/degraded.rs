//! The liveness mode. Masters half fail until a random time. Then a majority becomes healthy, and
//! all other faults stay, so that no restart or repair can end a livelock by chance. Writes and the
//! agents' confirmations must resume, and the leadership must settle.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft::NodeConfig;
use raft_test_support::faulty::LinkFault;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::World;
use crate::checks::Violation;
use crate::clients::probe;
use crate::nodes::master;

/// The counters that the seeds of the test must reach.
pub(crate) const REQUIRED: [&str; 5] = [
    "slow disks on all masters",
    "gave way for disk",
    "gave way for apply",
    "gave way for event_loop",
    "gave way for large_packets",
];
/// A leader has settled once it has served for this long, which exceeds every limit of a stage.
const SETTLED_AFTER: Duration = Duration::from_secs(6);
/// Each faulty master may lead a few times before a healthy one does.
const LEADERS_MAX: usize = 6;
/// The syncs that a confirmed write may take: two elections, with the truncation of a log, an
/// agent's registration, and the commits of the write and its confirmation.
const SYNCS_MAX: u32 = 30;

#[derive(Debug, Clone, Copy)]
enum Degradation {
    SlowDisk,
    Hung(&'static str),
    Starved(&'static str),
    OneWay,
    Lossy,
    DropsLarge,
    Dead,
}

const DEGRADATIONS: [Degradation; 11] = [
    Degradation::SlowDisk,
    Degradation::Hung("raft-log"),
    Degradation::Hung("leader"),
    Degradation::Hung("apply"),
    Degradation::Starved("leader"),
    Degradation::Starved("apply"),
    Degradation::OneWay,
    Degradation::Lossy,
    Degradation::DropsLarge,
    Degradation::DropsLarge,
    Degradation::Dead,
];

impl World {
    pub(super) fn run_degraded(&mut self) -> Result<(), Violation> {
        let mut all = Vec::from_iter(1..=self.profile.size.masters);
        let end = self.elapsed() + self.profile.duration;
        while self.elapsed() < end {
            if self.random.random_ratio(1, 4) {
                self.inject_fault();
            } else {
                let any = *all.choose(&mut self.random).unwrap();
                let id = self.leader().filter(|_| self.random.random()).unwrap_or(any);
                self.degrade(id);
            }
            let interval = self.random_duration(self.profile.fault_interval_ms.clone());
            self.run_for(interval)?;
            self.recover(self.elapsed());
        }
        // Mostly the leader is outside the majority, and has a fault.
        all.shuffle(&mut self.random);
        if let Some(leader) = self.leader().filter(|_| self.random.random_ratio(4, 5)) {
            all.sort_by_key(|id| *id == leader);
            self.degrade(leader);
        }
        let majority = &all[..=all.len() / 2];
        self.cure(majority);
        let mut sync = Duration::ZERO;
        if self.random.random_ratio(1, 5) {
            sync = self.random_duration(300..2_001);
            self.masters.values().for_each(|machine| machine.disk.set_commit_delay(sync));
            self.trace_event(&format!("all syncs take {sync:?}"));
            self.trace.push(format!("covered {}: 1", REQUIRED[0]));
        }
        self.expect_settled(majority, probe::DEADLINE + sync * SYNCS_MAX)?;
        self.trace_resignations();
        self.cure(&all);
        self.heal_all();
        self.shared.should_stop.store(true, Ordering::Relaxed);
        self.settle()?;
        let running = self.running.lock();
        let mut timings = running.values().map(|it| it.master.node().status().timing);
        match timings.find(|it| it.election_timeout != NodeConfig::ELECTION_TIMEOUT) {
            Some(timing) => Err(format!("the election timeout stays raised: {timing:?}")),
            None => Ok(()),
        }
    }

    fn degrade(&mut self, id: u64) {
        let kind = *DEGRADATIONS.choose(&mut self.random).unwrap();
        let (time, machine) = (self.random_duration(200..4_000), self.masters[&id].clone());
        let (is_outbound, is_partial) =
            (self.random.random_bool(0.7), self.random.random_bool(0.3));
        let peers = (1..=self.profile.size.masters).filter(|peer| *peer != id);
        let peers = peers.filter(|_| !is_partial || self.random.random());
        let links = Vec::from_iter(peers.map(|it| if is_outbound { (id, it) } else { (it, id) }));
        self.trace_event(&format!("{kind:?} m{id}, with {time:?} or the links {links:?}"));
        let starve = |name, period| machine.threads.starved.lock().extend([(name, period)]);
        let share = self.random.random_range(0.05..0.6);
        match kind {
            Degradation::SlowDisk => machine.disk.set_commit_delay(time),
            Degradation::Hung(name) => starve(name, Duration::MAX),
            Degradation::Starved(name) => starve(name, time),
            Degradation::Dead => self.power_off(&master::name(id), Duration::MAX),
            Degradation::OneWay => {
                for (from, to) in links {
                    self.sim.partition_oneway(master::name(from), master::name(to));
                }
            }
            Degradation::Lossy | Degradation::DropsLarge => {
                for (from, to) in links {
                    let random = Box::new(StdRng::seed_from_u64(self.random.random()));
                    let fault = match kind {
                        Degradation::Lossy => LinkFault::Lossy(share, random),
                        _ => LinkFault::DropsLarge,
                    };
                    self.masters[&from].faults.set_link(master::peer_address(to), Some(fault));
                }
            }
        }
    }

    /// Ends the faults of some masters, and of the links between them.
    fn cure(&mut self, ids: &[u64]) {
        self.trace_event(&format!("{ids:?} become healthy"));
        for id in ids {
            let (machine, name) = (&self.masters[id], master::name(*id));
            machine.disk.set_commit_delay(Duration::ZERO);
            machine.threads.starved.lock().clear();
            for peer in ids.iter().filter(|peer| *peer != id) {
                machine.faults.set_link(master::peer_address(*peer), None);
                self.sim.repair_oneway(name.as_str(), master::name(*peer));
            }
            if self.down.remove(&name).is_some() {
                self.start(&name);
            }
        }
    }

    /// Has the agents confirm writes, each within `limit`, until the majority's term has lasted.
    fn expect_settled(&mut self, majority: &[u64], limit: Duration) -> Result<(), Violation> {
        let (mut terms, mut since) = (BTreeSet::new(), self.elapsed());
        loop {
            let (majority_ids, agents) = (majority.to_vec(), self.profile.size.agents);
            self.run_probe(limit, "beside lasting faults", move || {
                probe::confirm_on_all(majority_ids.clone(), agents)
            })?;
            let running = self.running.lock().clone();
            let nodes = majority.iter().filter_map(|id| running.get(id));
            if terms.insert(nodes.map(|it| it.master.node().status().term).max()) {
                since = self.elapsed();
            }
            if terms.len() > LEADERS_MAX {
                return Err(format!("the leadership does not settle: {terms:?}"));
            }
            if self.elapsed() >= since + SETTLED_AFTER {
                return Ok(());
            }
            self.run_for(SETTLED_AFTER / 3)?;
        }
    }

    fn trace_resignations(&mut self) {
        for running in self.running.lock().values() {
            let counts = running.master.node().progress().resignations().into_iter();
            for (stage, count) in counts.filter(|(_, count)| *count > 0) {
                self.trace.push(format!("covered gave way for {}: {count}", stage.name()));
            }
        }
    }
}
