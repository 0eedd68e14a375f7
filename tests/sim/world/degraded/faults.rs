//! Degrades and cures the disks, threads, links and ports of masters.

use std::time::Duration;

use raft_test_support::faulty::{ClosedPort, LinkFault};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::checks::Violation;
use crate::nodes::master;
use crate::world::World;

/// The limit of a slow sync, and of the period of a starved thread.
pub(super) const DELAY_MAX_MS: u64 = 4_000;

#[derive(Debug, Clone, Copy)]
enum Degradation {
    SlowDisk,
    Hung(&'static str),
    Starved(&'static str),
    OneWay,
    Lossy,
    DropsLarge,
    Dead,
    ClosedPort(u16),
    FullDisks,
    FreedDisk,
    Damage,
}

const DEGRADATIONS: [Degradation; 20] = [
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
    Degradation::ClosedPort(master::PORT),
    Degradation::ClosedPort(master::PORT),
    Degradation::ClosedPort(master::PEER_PORT),
    Degradation::FullDisks,
    Degradation::FullDisks,
    Degradation::FreedDisk,
    Degradation::Damage,
    Degradation::Damage,
    Degradation::Damage,
];

impl World {
    pub(super) fn degrade(&mut self, id: u64) -> Result<(), Violation> {
        let kind = *DEGRADATIONS.choose(&mut self.random).unwrap();
        let (time, machine) = (self.random_duration(200..DELAY_MAX_MS), self.masters[&id].clone());
        let (is_outbound, is_partial) =
            (self.random.random_bool(0.7), self.random.random_bool(0.3));
        let peers = (1..=self.profile.size.masters).filter(|peer| *peer != id);
        let peers = peers.filter(|_| !is_partial || self.random.random());
        let links = Vec::from_iter(peers.map(|it| if is_outbound { (id, it) } else { (it, id) }));
        self.trace_event(&format!("{kind:?} m{id}, with {time:?} or the links {links:?}"));
        let starve = |name, period| machine.threads.starved.lock().extend([(name, period)]);
        let share = self.random.random_range(0.05..0.6);
        let impaired = &mut self.degradations.impaired;
        match kind {
            Degradation::FullDisks | Degradation::FreedDisk | Degradation::Damage => {}
            Degradation::OneWay | Degradation::Lossy | Degradation::DropsLarge => {
                impaired.extend(links.iter().flat_map(|(from, to)| [from, to]));
            }
            _ => impaired.extend([id]),
        }
        match kind {
            Degradation::ClosedPort(port) => self.close_port(id, port),
            Degradation::FullDisks => self.fill_disks(id),
            Degradation::FreedDisk => self.free_disks(&[id]),
            Degradation::Damage => self.damage(id, time)?,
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
        Ok(())
    }

    pub(super) fn close_port(&mut self, id: u64, port: u16) {
        let closed = *[ClosedPort::Refuses, ClosedPort::Drops].choose(&mut self.random).unwrap();
        self.masters[&id].faults.set_port(port, Some(closed));
        self.degradations.impaired.insert(id);
        self.trace_event(&format!("port {port} of m{id} {closed:?} new connections"));
    }

    /// Kills a process, or cuts the power of its machine.
    pub(super) fn stop_at_random(&mut self, machine: &str, until: Duration) {
        if self.random.random() {
            self.kill(machine, until)
        } else {
            self.power_off(machine, until)
        }
    }

    pub(super) fn start_if_down(&mut self, id: u64) {
        let name = master::name(id);
        if self.down.remove(&name).is_some() {
            self.start(&name);
        }
    }

    /// Ends the faults of some masters, and of the links between them. Full disks and damage stay.
    pub(super) fn cure(&mut self, ids: &[u64]) {
        self.trace_event(&format!("{ids:?} become healthy"));
        for id in ids {
            let (machine, name) = (&self.masters[id], master::name(*id));
            machine.disk.set_commit_delay(Duration::ZERO);
            machine.threads.starved.lock().clear();
            machine.faults.set_port(master::PORT, None);
            machine.faults.set_port(master::PEER_PORT, None);
            for peer in ids.iter().filter(|peer| *peer != id) {
                machine.faults.set_link(master::peer_address(*peer), None);
                self.sim.repair_oneway(name.as_str(), master::name(*peer));
            }
            self.degradations.impaired.remove(id);
            self.start_if_down(*id);
        }
    }
}
